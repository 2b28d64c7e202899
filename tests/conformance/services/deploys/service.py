import asyncio
import os

import restate
from version import version

order = restate.Service("Order", metadata={"abide.version": os.environ["VERSION"]})


async def effect(name: str, step: str) -> bool:
    print(f"effect {name} {step}\n", end="", flush=True)
    await asyncio.sleep(1)
    return os.path.exists("done")


@order.handler()
async def place(ctx: restate.Context, name: str) -> int:
    if version(ctx) >= 2:
        await ctx.run_typed("check fraud", effect, name=name, step="fraud")
    parcel = 0
    while not await ctx.run_typed("pack", effect, name=name, step=str(parcel)):
        parcel += 1
    return version(ctx)


app = restate.app([order])
