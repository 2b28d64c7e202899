from typing import TypedDict

import restate
from providers import charge
from rate_limit import mail

renewals = restate.Service("Renewals")


class Renewal(TypedDict):
    invoice: str
    card: str


@renewals.handler()
async def renew(ctx: restate.Context, renewal: Renewal) -> None:
    if not renewal.get("invoice") or not renewal.get("card"):
        raise restate.TerminalError("a field is missing", status_code=400)
    options: restate.RunOptions[None] = restate.RunOptions(max_attempts=3)
    try:
        await ctx.run_typed("charge", charge, options, key=renewal["invoice"], card=renewal["card"])
    except restate.TerminalError as error:
        ctx.service_send(mail, f"{ctx.request().id} failed: {error.message}")
        raise
