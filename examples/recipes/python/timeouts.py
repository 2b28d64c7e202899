import asyncio
from datetime import timedelta

import restate
from providers import render
from tasks import build

timeouts = restate.Service("Timeouts")


@timeouts.handler()
async def step(ctx: restate.Context, name: str) -> str:
    async def attempt() -> str:
        async with asyncio.timeout(2):
            return await render(name)

    return await ctx.run_typed("render", attempt, restate.RunOptions(max_attempts=2))


@timeouts.handler()
async def deadline(ctx: restate.Context, name: str) -> str:
    task = ctx.service_call(build, name)
    first, _ = await restate.select(task=task, timeout=ctx.sleep(timedelta(seconds=5)))
    if first == "timeout":
        await task.cancel_invocation()
        raise restate.TerminalError("the deadline has passed", status_code=408)
    return await task
