from datetime import timedelta

import restate
from providers import charge, refund, send_mail

CANCELLED = 409

# This policy applies to all errors that have no other.
policy = restate.InvocationRetryPolicy(initial_interval=timedelta(seconds=1), max_attempts=10, on_max_attempts="pause")
billing = restate.Service("Billing", invocation_retry_policy=policy)


@billing.handler()
async def collect(ctx: restate.Context, card: str) -> str:
    # An invalid input stays invalid, so a retry cannot help.
    if not card:
        raise restate.TerminalError("the card is missing", status_code=400)

    # The key is the same in each attempt, so the provider charges once.
    key = str(ctx.uuid())
    try:
        # After its last attempt, a step with a policy raises a TerminalError.
        interval = timedelta(milliseconds=100)
        options: restate.RunOptions[None] = restate.RunOptions(max_attempts=5, initial_retry_interval=interval)
        await ctx.run_typed("charge", charge, options, key=key, card=card)
        return "paid"
    except restate.TerminalError as error:
        if error.status_code == CANCELLED:
            raise
        # The bank may have charged the card without answering.
        await ctx.run_typed("refund", refund, key=key)
        await ctx.run_typed("send an invoice", send_mail, key=key, text=f"invoice for {card}")
        return "invoiced"
