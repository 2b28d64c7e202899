from datetime import timedelta

import restate
from providers import render

preview = restate.VirtualObject("Preview")


@preview.handler()
async def refresh(ctx: restate.ObjectContext) -> str:
    return await ctx.run_typed("render", render, name=ctx.key())


@preview.handler()
async def changed(ctx: restate.ObjectContext) -> None:
    if previous := await ctx.get("task", type_hint=str):
        ctx.cancel_invocation(previous)
    task = ctx.object_send(refresh, ctx.key(), None, send_delay=timedelta(seconds=3))
    ctx.set("task", await task.invocation_id())
