from datetime import timedelta

import restate
from providers import send_mail, ship

order = restate.Workflow("Order")


@order.main()
async def run(ctx: restate.WorkflowContext, address: str) -> str:
    key = str(ctx.uuid())
    await ctx.run_typed("ask for approval", send_mail, key=key, text=f"please approve {ctx.key()}")

    promise = ctx.promise("decision", type_hint=str)
    first, _ = await restate.select(answer=promise.value(), timeout=ctx.sleep(timedelta(days=3)))
    if first == "timeout":
        try:
            await promise.resolve("expired")
        except restate.TerminalError:
            # An answer that has just arrived wins. Any other error, such as a cancellation, ends the workflow.
            if not await promise.peek():
                raise

    decision = await promise.value()
    if decision == "approved":
        await ctx.run_typed("ship", ship, key=key, address=address)
    return decision


# A promise is resolved once. A second or late answer fails with status 409.
@order.handler()
async def decide(ctx: restate.WorkflowSharedContext, approved: bool) -> None:
    if not isinstance(approved, bool):
        raise restate.TerminalError("send true or false", status_code=400)
    await ctx.promise("decision", type_hint=str).resolve("approved" if approved else "rejected")


@order.handler()
async def status(ctx: restate.WorkflowSharedContext) -> str:
    return await ctx.promise("decision", type_hint=str).peek() or "undecided"
