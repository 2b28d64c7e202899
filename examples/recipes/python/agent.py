import os
from datetime import timedelta

import restate
from model import Message, generate, look_up_stock

WINDOW = 20
MAX_TURNS = 5
INGRESS = os.environ.get("ABIDE_INGRESS_URL", "http://localhost:8080")

# The text that the model has written so far. Clients read it while the agent works.
draft = restate.VirtualObject("Draft", idempotency_retention=timedelta(minutes=1))
# Abide sends only the entries that a handler reads.
agent = restate.VirtualObject("Agent", state_preload=False)


@draft.handler()
async def write(ctx: restate.ObjectContext, text: str) -> None:
    ctx.set("text", text)


@draft.handler(kind="shared")
async def read(ctx: restate.ObjectSharedContext) -> str:
    return await ctx.get("text", type_hint=str) or ""


# A step must not use the context, so it writes the draft as a client.
async def ask_model(key: str, messages: list[Message]) -> Message:
    async with restate.create_client(INGRESS) as ingress:
        return await generate(messages, lambda text: ingress.object_call(write, key, text))


@agent.handler()
async def ask(ctx: restate.ObjectContext, question: str) -> str:
    count = await ctx.get("count", type_hint=int) or 0
    stored = [await ctx.get(f"message-{index}", type_hint=Message) for index in range(max(0, count - WINDOW), count)]
    messages = [message for message in stored if message]

    def remember(message: Message) -> None:
        nonlocal count
        messages.append(message)
        ctx.set(f"message-{count}", message)
        count += 1
        ctx.set("count", count)

    remember({"role": "user", "text": question})
    for _ in range(MAX_TURNS):
        reply = await ctx.run_typed("ask the model", ask_model, key=ctx.key(), messages=messages)
        remember(reply)
        if reply["role"] == "assistant":
            return reply["text"]
        stock = await ctx.run_typed("look up the stock", look_up_stock, item=reply["text"])
        remember({"role": "tool-result", "text": stock})
    raise restate.TerminalError(f"no answer after {MAX_TURNS} turns")
