"""The services of `tests/it/agents.rs`. Most do not replay. Each piece of work prints its name on a line."""

import asyncio
import socket

import hypercorn.asyncio
import restate
from restate import sessions


async def work(name, seconds=0.0):
    print(name)
    await asyncio.sleep(seconds)


mail = restate.Service("Mail")
chat = sessions.SessionObject("Chat", migrations=["CREATE TABLE said (line TEXT)"])
declared = restate.Service("Declared", explicit_recovery=True, metadata={"abide.replay": "false"})
undeclared = restate.Service("Undeclared", explicit_recovery=True)


@mail.handler()
async def deliver(ctx: restate.Context, job: dict):
    await ctx.run_typed("deliver", work, **job)


@mail.handler()
async def spread(ctx: restate.Context, job: dict):
    """Calls `deliver` many times, through one more level of calls."""
    if job.pop("is_outer", True):
        return await ctx.service_call(spread, {**job, "is_outer": False})
    for _ in range(job.pop("count")):
        ctx.service_send(deliver, job)


@mail.handler()
async def order(ctx: restate.Context, _input: int):
    name, callback = ctx.awakeable()
    await ctx.run_typed("order", work, name=f"order {name}")
    ctx.service_call(deliver, {"name": "audit", "seconds": 3})
    await callback


@chat.handler
async def invite(ctx: sessions.SessionContext, _input: int):
    await ctx.call(deliver, {"name": "mail", "seconds": 1})


@chat.handler
async def ask(ctx: sessions.SessionContext, _input: int) -> int:
    async with ctx.working():
        await work("model", 1)
    await ctx.db.execute("INSERT INTO said VALUES ('answer')")
    return len(await ctx.db.query("SELECT line FROM said"))


async def notify(ctx: restate.Context, _input: int):
    await ctx.service_call(deliver, {"name": "mail", "seconds": 1})


async def think(ctx: restate.Context, _input: int):
    await ctx.run_typed("begin", work, name="begin")
    await work("model", 1)
    await ctx.run_typed("end", work, name="end")


async def pay(ctx: restate.Context, cents: int):
    await ctx.run_typed("charge", work, name="charge")
    if cents < 0:
        await ctx.run_typed("receipt", work, name="receipt")
        raise restate.TerminalError("no receipt")


for service in declared, undeclared:
    for handler in notify, think, pay:
        service.handler()(handler)

endpoint = restate.app([mail, chat, declared, undeclared])
listener = socket.create_server(("127.0.0.1", 0))
config = hypercorn.Config()
config.bind = [f"fd://{listener.fileno()}"]
config.h2_max_concurrent_streams = config.keep_alive_max_requests = 1_000_000
print(f"listening on 127.0.0.1:{listener.getsockname()[1]}")
asyncio.run(hypercorn.asyncio.serve(endpoint, config))
