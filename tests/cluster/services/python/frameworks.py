"""The kinds `agent` and `rounds` of `../typescript/frameworks.js` in FastAPI. The argument is the version."""

import asyncio
import itertools
import os
import sys
from datetime import timedelta

import restate
import uvicorn
from fastapi import FastAPI

VERSION = sys.argv[1]
service = restate.Service("Render", inactivity_timeout=timedelta(hours=1))


def step(
    ctx: restate.Context, name: str, until: str | None = None, seconds: float = 0
) -> restate.RestateDurableFuture[str]:
    async def work() -> str:
        print(f"start {name} 0", flush=True)
        while until and not os.path.exists(until):
            await asyncio.sleep(0.02)
        await asyncio.sleep(seconds)
        return VERSION

    return ctx.run_typed(name, work)


async def rounds(ctx: restate.Context, task: dict[str, str]) -> None:
    for number in itertools.count():
        name = f"{task['name']}-{number}"
        slow = step(ctx, f"{name}-slow", task.get("until"), 0.7)
        await restate.wait_completed(slow, step(ctx, f"{name}-quick"))
        await step(ctx, f"{name}-save", task.get("until"), 0.2)
        if await slow == task["last"]:
            return


@service.handler()
async def job(ctx: restate.Context, task: dict[str, str]) -> str:
    print(f"attempt at {os.getpid()}", flush=True)
    if task["kind"] == "agent":
        for index in range(100):
            await step(ctx, f"{task['name']}-{index}")
    else:
        await rounds(ctx, task)
    return f"{task['name']} by {VERSION}"


app = FastAPI()
app.mount("/", restate.app([service], protocol="bidi"))
uvicorn.run(app, host="127.0.0.1", port=int(os.environ["PORT"]), access_log=False)
