import json
from datetime import timedelta
from urllib.parse import quote

import restate
from model import Message, generate, look_up_stock
from restate.context import Request
from tokens import attempt, delete

WINDOW = 20
MAX_TURNS = 5

# Abide sends only the entries that a handler reads. After the inactivity timeout, a cancellation no longer reaches a
# running step.
agent = restate.VirtualObject("Agent", state_preload=False, inactivity_timeout=timedelta(minutes=15))


# A step must not use the context, so it writes its tokens as a client.
async def ask_model(stream: str, request: Request, index: int, messages: list[Message]) -> Message:
    async with attempt(stream, request, {"index": index, "begins": True}) as write:
        return await generate(messages, lambda token: write({"index": index, "token": token}))


async def append(ctx: restate.ObjectContext, stream: str, event: object) -> None:
    try:
        # The built-in object through which handlers write to streams.
        await ctx.generic_call("restate.streams", "append", json.dumps(event).encode(), key=stream)
    except restate.TerminalError as error:
        if error.status_code != 413:
            raise
        await ctx.run_typed("delete the full stream", delete, stream=stream, request=ctx.request())
        await ctx.generic_call("restate.streams", "append", json.dumps(event).encode(), key=stream)


@agent.handler()
async def ask(ctx: restate.ObjectContext, question: str) -> str:
    count = await ctx.get("count", type_hint=int) or 0
    stored = [await ctx.get(f"message-{index}", type_hint=Message) for index in range(max(0, count - WINDOW), count)]
    messages = [message for message in stored if message]
    stream = f"Agent/{quote(ctx.key(), safe='')}/chat"

    async def remember(message: Message) -> None:
        nonlocal count
        messages.append(message)
        ctx.set(f"message-{count}", message)
        count += 1
        ctx.set("count", count)
        await append(ctx, stream, {"index": count - 1, **message})

    try:
        await remember({"role": "user", "text": question})
        for _ in range(MAX_TURNS):
            reply = await ctx.run_typed(
                "ask the model", ask_model, stream=stream, request=ctx.request(), index=count, messages=messages
            )
            await remember(reply)
            if reply["role"] == "assistant":
                return reply["text"]
            stock = await ctx.run_typed("look up the stock", look_up_stock, item=reply["text"])
            await remember({"role": "tool-result", "text": stock})
        raise restate.TerminalError(f"no answer after {MAX_TURNS} turns")
    except restate.TerminalError:
        # A cancellation arrives here too. The draft keeps its index, and the SDK stops its step when the handler ends.
        ctx.set("count", count + 1)
        await append(ctx, stream, {"index": count, "cut": True})
        raise
