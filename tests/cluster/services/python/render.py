"""The handlers `job` and `echo` of `../typescript/render.js` in Python, for `python -m restate connect`."""

import asyncio
import os

import restate

service = restate.Service("Render")


@service.handler()
async def job(ctx, task):
    async def render():
        print(f"start {task['name']} 0", flush=True)
        while "until" in task and not os.path.exists(task["until"]):
            await asyncio.sleep(0.02)
        await asyncio.sleep(task.get("ms", 0) / 1000)

    await ctx.run_typed("render", render)
    return f"{task['name']} by v1"


@service.handler()
async def echo(ctx, text):
    return await ctx.run_typed("copy", lambda: text)


app = restate.app([service])
