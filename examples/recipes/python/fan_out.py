import restate
from providers import ship

AT_ONCE = 10

parcel = restate.Service("Parcel")
campaign = restate.Service("Campaign")


@parcel.handler()
async def deliver(ctx: restate.Context, address: str) -> None:
    await ctx.run_typed("ship", ship, key=str(ctx.uuid()), address=address)


@campaign.handler()
async def launch(ctx: restate.Context, addresses: list[str]) -> list[str]:
    """Returns the addresses that have failed."""
    failed = []
    for start in range(0, len(addresses), AT_ONCE):
        batch = addresses[start : start + AT_ONCE]
        # A call starts when it is made, not when it is awaited.
        calls = [ctx.service_call(deliver, address) for address in batch]
        await restate.gather(*calls)
        for address, call in zip(batch, calls):
            try:
                await call
            except restate.TerminalError:
                failed.append(address)
    return failed
