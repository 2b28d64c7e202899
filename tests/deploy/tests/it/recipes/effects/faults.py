"""Serves the Python recipes, and wraps each `ctx.run_typed` so that a test can fail it. `shop.rs` describes the faults."""

import asyncio
import functools
import inspect
import json
import os
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

from restate import TerminalError
from restate.server_context import ServerInvocationContext
from server import serve

run_typed = ServerInvocationContext.run_typed


def fault_of(step: str) -> str | None:
    faults: dict[str, str] = json.loads(Path(os.environ["TMPDIR"], "faults.json").read_text())
    return faults.get(step)


def with_faults(step: str, action: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(action)
    async def execute(*args: Any, **kwargs: Any) -> Any:
        fault = fault_of(step)
        print("step", step, flush=True)
        if fault == "Refused":
            raise TerminalError("the provider has refused")
        result = action(*args, **kwargs)
        if inspect.isawaitable(result):
            result = await result
        if fault in ("FailsAfterEffect", "Unanswered"):
            print("lost", step, flush=True)
        if fault == "FailsAfterEffect":
            raise TerminalError("the provider has sent an invalid response")
        if fault == "Unanswered":
            raise ConnectionError("the provider does not answer")
        while fault_of(step) == "Held":
            await asyncio.sleep(0.02)
        return result

    return execute


def run_with_faults(
    ctx: ServerInvocationContext, name: str, action: Callable[..., Any], /, *args: Any, **kwargs: Any
) -> Any:
    counts = vars(ctx).setdefault("step_counts", Counter())
    counts[name] += 1
    return run_typed(ctx, name, with_faults(f"{name} {counts[name]}", action), *args, **kwargs)


# The worker of Granian either inherits this patch or imports this file again.
patch.object(ServerInvocationContext, "run_typed", run_with_faults).start()

if __name__ == "__main__":
    serve("serve:app")
