from datetime import timedelta

import restate
from providers import render

reports = restate.Service("Reports")


@reports.handler()
async def build(ctx: restate.Context, name: str) -> str:
    return await ctx.run_typed("render", render, name=name)


@reports.handler()
async def plan(ctx: restate.Context) -> str:
    ctx.service_send(build, "final", send_delay=timedelta(days=1))
    task = ctx.service_send(build, "draft")
    return await ctx.attach_invocation(await task.invocation_id(), type_hint=str)
