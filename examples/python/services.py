"""Three small services written with the official Python SDK: a plain service, a virtual object and a workflow."""

import os
from datetime import timedelta

import restate
from restate import (
    Context,
    ObjectContext,
    ObjectSharedContext,
    WorkflowContext,
    WorkflowSharedContext,
)
from server import serve

PAUSE = timedelta(milliseconds=int(os.environ.get("PAUSE_MS", "2000")))

# A service: its handlers have no key and run concurrently.
greeter = restate.Service("Greeter")


@greeter.handler()
async def greet(ctx: Context, name: str) -> str:
    return f"Hello {name}!"


@greeter.handler()
async def steps(ctx: Context, order: str) -> str:
    """Runs three steps with a pause after each. If a process is killed in between, completed steps do not run again,
    because their results are in the journal."""
    done = []
    for step in ("reserve", "charge", "ship"):
        done.append(await ctx.run_typed(step, perform, step=step, order=order))
        await ctx.sleep(PAUSE)
    return f"{order}: {', '.join(done)}"


def perform(step: str, order: str) -> str:
    """Stands for a side effect that must not happen twice."""
    print(step, order, flush=True)
    return f"{step} done"


# A virtual object: each key has its own state and one writer at a time.
counter = restate.VirtualObject("Counter")


@counter.handler()
async def add(ctx: ObjectContext, amount: int) -> int:
    count = (await ctx.get("count", type_hint=int) or 0) + amount
    ctx.set("count", count)
    return count


@counter.handler(kind="shared")
async def get(ctx: ObjectSharedContext) -> int:
    """A shared handler reads the state while other handlers run for the same key."""
    return await ctx.get("count", type_hint=int) or 0


# A workflow: `run` runs once for each key. Other handlers can interact with it.
signup = restate.Workflow("Signup")


@signup.main()
async def run(ctx: WorkflowContext, email: str) -> str:
    await ctx.run_typed("send link", print, restate.RunOptions(), f"sending a link to {email}")
    by = await ctx.promise("confirmed", type_hint=str)
    return f"{email} signed up, confirmed by {by}"


@signup.handler()
async def confirm(ctx: WorkflowSharedContext, by: str) -> None:
    await ctx.promise("confirmed", type_hint=str).resolve(by)


app = restate.app([greeter, counter, signup])

if __name__ == "__main__":
    serve("services:app")
