import restate
from providers import request_signature

contracts = restate.Service("Contracts")


@contracts.handler()
async def sign(ctx: restate.Context, contract: str) -> str:
    callback_id, signature = ctx.awakeable(type_hint=str)
    # The provider posts its answer to /restate/awakeables/ID/resolve.
    await ctx.run_typed("request a signature", request_signature, callback_id=callback_id, contract=contract)
    return f"{contract} was signed by {await signature}"
