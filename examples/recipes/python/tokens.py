"""Writes to a stream from inside a step, where the SDK allows no calls. See docs/streams.md, "Write inside a step"."""

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable

import httpx2
import restate
from restate.context import Request

INGRESS = os.environ.get("ABIDE_INGRESS_URL", "http://localhost:8080")
TOKEN = os.environ.get("ABIDE_TOKEN")
TRIES_MAX = 20

Write = Callable[[object], Awaitable[None]]


@contextlib.asynccontextmanager
async def attempt(stream: str, request: Request, marker: object) -> AsyncIterator[Write]:
    """Begins one attempt of a step by appending `marker`. `request` is `ctx.request()`. From then on, the stream rejects
    the earlier attempts of that invocation. Await each write, so that nothing is unsent when the step returns."""
    epoch, seq = time.time_ns() // 1_000_000, 0
    scope = f"/scope/{request.scope}" if request.scope else ""
    url = f"{INGRESS}/api/v1{scope}/streams/{stream}"
    access = {"authorization": f"Bearer {TOKEN}"} if TOKEN else {}
    async with httpx2.AsyncClient(timeout=60, headers=access) as client:

        async def post(message: object) -> httpx2.Response:
            # The same numbers make a repeated request harmless. An array would count as several messages.
            headers = {"producer-id": request.id, "producer-epoch": str(epoch), "producer-seq": str(seq)}
            for _ in range(1, TRIES_MAX):
                with contextlib.suppress(httpx2.TransportError):
                    response = await client.post(url, headers=headers, json=[message])
                    if response.status_code not in (429, 503):
                        return response
                await asyncio.sleep(0.5)
            return await client.post(url, headers=headers, json=[message])

        def check(response: httpx2.Response) -> None:
            nonlocal seq
            if not response.is_success:
                message = f"cannot append to {stream}: {response.status_code} {response.text}"
                # A retry would call the model again, although the stream stays closed or full.
                is_final = "stream-closed" in response.headers or response.status_code == 413
                raise restate.TerminalError(message) if is_final else RuntimeError(message)
            seq += 1

        async def write(message: object) -> None:
            check(await post(message))

        first = await post(marker)
        # An earlier attempt has used this epoch or a higher one, perhaps on a machine whose clock is ahead.
        while first.status_code in (204, 403) and "producer-epoch" in first.headers:
            epoch = int(first.headers["producer-epoch"]) + 1
            first = await post(marker)
        check(first)
        yield write
