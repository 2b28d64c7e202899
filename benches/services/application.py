"""The FastAPI application of applications.py. Its agent equals that of application.js."""

import random
import string
from typing import Any

import restate
from fastapi import FastAPI

STEP_BYTES = 3000
WORDS = ["".join(random.choices(string.ascii_lowercase, k=3 + index % 7)) for index in range(3000)]
PROSE = " ".join(WORDS[int(len(WORDS) * random.random() ** 3)] for _ in range(1_200_000))

tasks = restate.Service("FastApiTasks")
counts = {"attempts": 0, "bytes": 0}


async def text(number: int) -> str:
    start = number * STEP_BYTES % (len(PROSE) - STEP_BYTES)
    return PROSE[start : start + STEP_BYTES]


@tasks.handler()
async def agent(ctx: restate.Context, request: dict[str, int]) -> int:
    counts["attempts"] += 1
    first = request["seed"] * request["count"]
    right = 0
    for step in range(first, first + request["count"]):
        thought = await ctx.run_typed("think", text, number=step)
        right += thought == await text(step)
    return right


endpoint = restate.app([tasks], protocol="bidi")


async def count_bytes(scope: Any, receive: Any, send: Any) -> None:
    async def counted() -> Any:
        message = await receive()
        counts["bytes"] += len(message.get("body", b""))
        return message

    await endpoint(scope, counted, send)


app = FastAPI()
app.add_api_route("/counts", lambda: counts)
app.mount("/restate", count_bytes)
