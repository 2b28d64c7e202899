"""Tests a service with the test harness of the Python SDK, and Abide as the server."""

import os
from datetime import timedelta

import pytest
import restate

IMAGE = os.environ.get("ABIDE_IMAGE", "abide:0.9.0-dev")

counter = restate.VirtualObject("counter")
attempts = 0


@counter.handler()
async def add(ctx: restate.ObjectContext, amount: int) -> int:
    total = (await ctx.get("total", type_hint=int) or 0) + amount
    ctx.set("total", total)
    return total


@counter.handler()
async def add_later(ctx: restate.ObjectContext, amount: int) -> int:
    global attempts
    attempts += 1
    await ctx.sleep(timedelta(milliseconds=1))
    return await add(ctx, amount)


@counter.handler()
async def fail(ctx: restate.ObjectContext) -> None:
    raise RuntimeError("always")


app = restate.app([counter])


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.mark.anyio
async def test_calls_a_service():
    async with restate.create_test_harness(app, restate_image=IMAGE) as harness:
        assert await harness.client.object_call(add, key="a", arg=2) == 2
        assert await harness.client.object_call(add, key="a", arg=3) == 5


@pytest.mark.anyio
async def test_the_settings_of_the_harness_apply():
    settings = {"always_replay": True, "disable_retries": True}
    async with restate.create_test_harness(app, restate_image=IMAGE, **settings) as harness:
        assert await harness.client.object_call(add_later, key="a", arg=2) == 2
        assert attempts > 1, "the handler was not replayed"
        with pytest.raises(Exception, match="500"):
            await harness.client.object_call(fail, key="a", arg=None)
