import restate
from providers import send_mail

mailer = restate.Service("Mailer")


@mailer.handler()
async def mail(ctx: restate.Context, text: str) -> None:
    await ctx.run_typed("mail", send_mail, key=str(ctx.uuid()), text=text)
