"""Stands in for a language model with one tool. It needs no network and no API key."""

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Literal, TypedDict


class Message(TypedDict):
    role: Literal["user", "assistant", "tool-call", "tool-result"]
    text: str


async def generate(messages: list[Message], on_text: Callable[[str], Awaitable[None]]) -> Message:
    """Calls the tool for a question about the "stock of" an item. Otherwise it answers word by word, and passes the
    text so far to `on_text`."""
    await on_text("")
    last = messages[-1]
    if last["role"] == "user" and (item := re.search(r"stock of (\w+)", last["text"])):
        return {"role": "tool-call", "text": item[1]}

    is_result = last["role"] == "tool-result"
    answer = f"We have {last['text']}." if is_result else f"I have read {len(messages)} of our messages."
    words = answer.split(" ")
    for count in range(1, len(words) + 1):
        await asyncio.sleep(0.1)
        await on_text(" ".join(words[:count]))
    return {"role": "assistant", "text": answer}


def look_up_stock(item: str) -> str:
    return f"7 {item} in stock"
