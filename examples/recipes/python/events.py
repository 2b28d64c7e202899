import restate
from providers import render

album = restate.VirtualObject("Album")


@album.handler()
async def add(ctx: restate.ObjectContext, page: str) -> None:
    file = await ctx.run_typed("render", render, name=page)
    ctx.set("files", [*(await ctx.get("files", type_hint=list[str]) or []), file])


@album.handler()
async def finish(ctx: restate.ObjectContext) -> list[str]:
    files = await ctx.get("files", type_hint=list[str]) or []
    ctx.clear_all()
    return files
