"""Stands in for a language model with one tool. It needs no network and no API key."""

import asyncio
import os
import re
from collections.abc import Awaitable, Callable
from typing import Literal, TypedDict

# The time for each word, in milliseconds. Raise it to have time for a kill in the middle of an answer.
WORD_MS = int(os.environ.get("WORD_MS", "100"))


class Message(TypedDict):
    role: Literal["user", "assistant", "tool-call", "tool-result"]
    text: str


async def generate(messages: list[Message], on_token: Callable[[str], Awaitable[None]]) -> Message:
    """Calls the tool for a question about the "stock of" an item. Otherwise it answers word by word, and passes each
    word to `on_token`. "Count to N" gets a long answer."""
    last = messages[-1]
    if last["role"] == "user" and (item := re.search(r"stock of (\w+)", last["text"])):
        return {"role": "tool-call", "text": item[1]}

    is_result = last["role"] == "tool-result"
    answer = f"We have {last['text']}." if is_result else f"I have read {len(messages)} of our messages."
    if length := re.search(r"(?i)count to (\d{1,4})", last["text"]):
        answer = " ".join(str(index + 1) for index in range(int(length[1])))
    try:
        for word in re.split(r"(?= )", answer):
            await asyncio.sleep(WORD_MS / 1000)
            await on_token(word)
    except asyncio.CancelledError:
        print("the model was stopped", flush=True)
        raise
    return {"role": "assistant", "text": answer}


def look_up_stock(item: str) -> str:
    return f"7 {item} in stock"
