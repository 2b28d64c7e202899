import logging
from datetime import timedelta

import restate
from fan_out import deliver
from providers import send_mail

logging.basicConfig(level=logging.INFO)
logger = restate.getLogger(__name__)  # type: ignore[no-untyped-call]
signup = restate.Service("Signup")


@signup.handler()
async def welcome(ctx: restate.Context, user: dict[str, str]) -> None:
    if not isinstance(user, dict) or "@" not in str(user.get("email")) or "address" not in user:
        raise restate.TerminalError("send an email and an address", status_code=400)
    logger.info("signup from %s", ctx.request().headers.get("x-source"))
    key = ctx.uuid()
    steps = await restate.gather(
        ctx.run_typed("greet", send_mail, key=f"{key}-user", text=f"welcome {user['email']}"),
        ctx.run_typed("tell sales", send_mail, key=f"{key}-sales", text=f"new user {user['email']}"),
    )
    for step in steps:
        await step  # Returns the result of the step, or raises its error.
    await ctx.sleep(timedelta(seconds=1))
    await ctx.service_call(deliver, user["address"])
