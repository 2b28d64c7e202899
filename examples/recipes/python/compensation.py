from collections.abc import Awaitable, Callable
from typing import TypedDict

import restate
from providers import charge, recall, refund, release, reserve, ship

checkout = restate.Service("Checkout")


class Purchase(TypedDict):
    item: str
    card: str
    address: str


@checkout.handler()
async def buy(ctx: restate.Context, purchase: Purchase) -> str:
    if not all(purchase.get(field) for field in ("item", "card", "address")):
        raise restate.TerminalError("a field is missing", status_code=400)
    key = str(ctx.uuid())
    undo: list[Callable[[], Awaitable[None]]] = []
    try:
        # Add each compensation before its step: a step that fails can still have had its effect.
        undo.append(lambda: ctx.run_typed("release", release, key=key))
        await ctx.run_typed("reserve", reserve, key=key, item=purchase["item"])

        undo.append(lambda: ctx.run_typed("refund", refund, key=key))
        await ctx.run_typed("charge", charge, key=key, card=purchase["card"])

        undo.append(lambda: ctx.run_typed("recall", recall, key=key))
        await ctx.run_typed("ship", ship, key=key, address=purchase["address"])
        return f"{purchase['item']} is on its way"
    # Abide retries other errors, so they must not undo anything.
    except restate.TerminalError:
        for compensate in reversed(undo):
            await compensate()
        raise
