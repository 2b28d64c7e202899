import restate
from providers import charge
from rate_limit import mail

renewals = restate.Service("Renewals")


@renewals.handler()
async def renew(ctx: restate.Context, card: str) -> None:
    try:
        await ctx.run_typed("charge", charge, restate.RunOptions(max_attempts=3), key=str(ctx.uuid()), card=card)
    except restate.TerminalError as error:
        ctx.service_send(mail, f"{ctx.request().id} failed: {error.message}")
        raise
