"""The handlers `job` and `echo` of `../typescript/render.js` in Python, for `python -m restate connect`."""

import asyncio
import os

import restate

service = restate.Service("Render")


@service.handler()
async def job(ctx, task):
    async def render(name):
        print(f"start {name} 0", flush=True)
        while "until" in task and not os.path.exists(task["until"]):
            await asyncio.sleep(0.02)
        await asyncio.sleep(task.get("ms", 0) / 1000)

    names = [task["name"], f"{task['name']}-twin"] if task.get("twin") else [task["name"]]
    for step in await restate.gather(*(ctx.run_typed("render", render, name=name) for name in names)):
        await step
    return f"{task['name']} by v1"


@service.handler()
async def echo(ctx, text):
    return await ctx.run_typed("copy", lambda: text)


app = restate.app([service])
