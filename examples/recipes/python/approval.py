from datetime import timedelta
from typing import TypedDict

import restate
from providers import send_mail, ship

order = restate.Workflow("Order")


class Answer(TypedDict):
    code: str
    approved: bool


@order.main()
async def run(ctx: restate.WorkflowContext, address: str) -> str:
    key = str(ctx.uuid())
    code = str(ctx.uuid())
    ctx.set("code", code)
    await ctx.run_typed("ask for approval", send_mail, key=key, text=f"please approve {ctx.key()} with the code {code}")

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


@order.handler()
async def decide(ctx: restate.WorkflowSharedContext, answer: Answer) -> None:
    if not isinstance(answer, dict) or not answer.get("code") or not isinstance(answer.get("approved"), bool):
        raise restate.TerminalError("send a code, and true or false", status_code=400)
    if answer["code"] != await ctx.get("code", type_hint=str):
        raise restate.TerminalError("no order has asked for this answer", status_code=404)
    # A promise is resolved once. A second answer, or one after the timeout, fails with status 409.
    await ctx.promise("decision", type_hint=str).resolve("approved" if answer["approved"] else "rejected")


@order.handler()
async def status(ctx: restate.WorkflowSharedContext) -> str:
    return await ctx.promise("decision", type_hint=str).peek() or "undecided"
