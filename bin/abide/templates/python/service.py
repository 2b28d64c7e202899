"""A service with one durable handler."""

import random
from datetime import timedelta

import restate

greeter = restate.Service("Greeter")


def draw_ticket() -> int:
    return random.randrange(1000)


@greeter.handler()
async def greet(ctx: restate.Context, name: str) -> str:
    # Put side effects into steps. Once the result of a step is stored, the step never runs again.
    ticket = await ctx.run_typed("draw a ticket", draw_ticket)
    # Kill this process during the sleep: the handler continues with the same ticket.
    await ctx.sleep(timedelta(seconds=1))
    return f"Hello {name}, your ticket is {ticket}."


app = restate.app([greeter])
