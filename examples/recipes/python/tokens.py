"""Writes to a stream from inside a step, where the SDK allows no calls. See docs/guide/streams.md, "Write inside a step"."""

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable

import httpx2
from restate.context import Request

INGRESS = os.environ.get("ABIDE_INGRESS_URL", "http://localhost:8080")
TOKEN = os.environ.get("ABIDE_TOKEN")
ACCESS = {"authorization": f"Bearer {TOKEN}"} if TOKEN else {}
TRIES_MAX = 20

Write = Callable[[object], Awaitable[None]]


@contextlib.asynccontextmanager
async def attempt(stream: str, request: Request, marker: object, producer: str = "step") -> AsyncIterator[Write]:
    """Begins one attempt of a step by appending `marker`. `request` is `ctx.request()`. From then on, the stream rejects
    the earlier attempts of `producer`, so steps that run in parallel need one each. Await each write, so that nothing is
    unsent when the step returns. A write never fails the step, because a retry would pay for the model again."""
    epoch, seq = time.time_ns() // 1_000_000, 0
    url = url_of(stream, request)
    messages: list[object] = []
    has_failed = False
    async with httpx2.AsyncClient(timeout=60, headers=ACCESS) as client:

        async def send(method: str, headers: dict[str, str], body: list[object]) -> httpx2.Response:
            try:
                return await client.request(method, url, headers=headers, json=body)
            except httpx2.TransportError as error:
                return httpx2.Response(502, text=repr(error))

        async def write(message: object) -> None:
            nonlocal epoch, seq, has_failed
            if has_failed:
                return
            messages.append(message)
            for _ in range(TRIES_MAX):
                # The same numbers make a repeated request harmless.
                headers = {"producer-id": producer, "producer-epoch": str(epoch), "producer-seq": str(seq)}
                response = await send("POST", headers, [message] if seq else messages)
                if seq == 0 and response.status_code in (204, 403) and "producer-epoch" in response.headers:
                    # An earlier attempt has used this epoch or a higher one, perhaps on a machine whose clock is ahead.
                    epoch = int(response.headers["producer-epoch"]) + 1
                elif response.is_success:
                    seq += 1
                    return
                elif response.status_code == 404 or "producer-expected-seq" in response.headers:
                    # The stream has expired or been deleted. Begin again at the marker.
                    await send("PUT", {}, [])
                    seq = 0
                elif response.status_code in (429, 502, 503, 504):
                    await asyncio.sleep(0.5)
                else:
                    break
            has_failed = True
            logging.getLogger(__name__).warning("cannot append to %s: %s %s", stream, response.status_code, response.text)

        await write(marker)
        yield write


async def delete(stream: str, request: Request) -> None:
    """Deletes a stream, if it exists."""
    async with httpx2.AsyncClient(timeout=60, headers=ACCESS) as client:
        response = await client.delete(url_of(stream, request))
    if response.status_code != 404:
        response.raise_for_status()


def url_of(stream: str, request: Request) -> str:
    scope = f"/scope/{request.scope}" if request.scope else ""
    return f"{INGRESS}/api/v1{scope}/streams/{stream}"
