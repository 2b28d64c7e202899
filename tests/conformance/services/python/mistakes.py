"""Handlers with the mistakes that `abide dev` and `abide test` find."""

import asyncio
import random
from datetime import timedelta

import restate

shop = restate.Service("Shop")
account = restate.VirtualObject("Acct")

# The idempotency keys of the charges of each customer.
charges: dict[str, set[str]] = {}


def charge_card(customer: str, key: str) -> int:
    """Charges once for each key, and returns the number of charges."""
    charges.setdefault(customer, set()).add(key)
    return len(charges[customer])


@shop.handler()
async def unstable(ctx: restate.Context) -> int:
    return await ctx.run_typed(f"draw {random.random()}", lambda: 1)


@shop.handler()
async def charge(ctx: restate.Context, customer: str) -> int:
    return await ctx.run_typed("charge", lambda: charge_card(customer, str(random.random())))


@shop.handler("chargeOnce")
async def charge_once(ctx: restate.Context, customer: str) -> int:
    key = str(ctx.uuid())
    return await ctx.run_typed("charge", lambda: charge_card(customer, key))


async def identity(number: int) -> int:
    return number


@shop.handler()
async def both(ctx: restate.Context) -> list[int]:
    return list(await asyncio.gather(ctx.run_typed("a", identity, number=1), ctx.run_typed("b", identity, number=2)))


@shop.handler()
async def nap(ctx: restate.Context) -> str:
    await ctx.sleep(timedelta(days=30))
    return "awake"


@shop.handler()
async def broken(ctx: restate.Context) -> None:
    raise RuntimeError("out of stock")


@account.handler()
async def get(ctx: restate.ObjectContext) -> int:
    return 0


@account.handler()
async def total(ctx: restate.ObjectContext) -> int:
    return await ctx.object_call(get, key=ctx.key(), arg=None)


app = restate.app([shop, account])
