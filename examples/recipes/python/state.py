import restate

cart = restate.VirtualObject("Cart")


# One such handler runs at a time for each key, so no addition is lost.
@cart.handler()
async def add(ctx: restate.ObjectContext, item: str) -> int:
    items = [*(await ctx.get("items", type_hint=list[str]) or []), item]
    ctx.set("items", items)
    return len(items)


@cart.handler()
async def clear(ctx: restate.ObjectContext) -> None:
    ctx.clear_all()


# A shared handler only reads, and does not wait for the others.
@cart.handler(kind="shared")
async def items(ctx: restate.ObjectSharedContext) -> list[str]:
    return await ctx.get("items", type_hint=list[str]) or []
