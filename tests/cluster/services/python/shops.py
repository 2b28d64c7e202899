"""The services of `../typescript/shops.js` in Python."""

import asyncio
import json
import socket
from datetime import timedelta

import hypercorn.asyncio
import restate


def request(task):
    return task["service"], "run", json.dumps(task).encode(), task.get("key")


def endpoint(is_fixed):
    async def work(step, key):
        print(f"note key {step['run']} {key}")
        if step.get("bug") and not is_fixed:
            raise restate.TerminalError("a bug in a step")
        print(f"note done {step['run']}")

    async def take(ctx, step):
        if "run" in step:
            await ctx.run_typed(step.get("name", "work"), work, step=step, key=ctx.uuid())
        elif "calls" in step:
            for call in [ctx.generic_call(*request(task)) for task in step["calls"]]:
                await call
        elif "send" in step:
            ctx.generic_send(*request(step["send"]))
        elif "count" in step:
            ctx.set("count", (await ctx.get("count") or 0) + 1)
        elif "sleep" in step:
            await ctx.sleep(timedelta(milliseconds=step["sleep"]))
        elif not is_fixed:
            raise restate.TerminalError("a bug in a handler")

    async def run(ctx, task):
        try:
            for step in task["steps"]:
                await take(ctx, step)
        except restate.TerminalError:
            if task.get("refund"):
                await take(ctx, {"run": task["refund"], "name": "refund"})
            raise
        return "done"

    service, keyed, workflow = restate.Service("Service"), restate.VirtualObject("Object"), restate.Workflow("Workflow")
    for define in service.handler, keyed.handler, workflow.main:
        define()(run)
    return restate.app([service, keyed, workflow])


broken, fixed = endpoint(False), endpoint(True)


async def app(scope, receive, send):
    await (fixed if scope.get("path", "").startswith("/changed") else broken)(scope, receive, send)


listener = socket.create_server(("127.0.0.1", 0))
config = hypercorn.Config()
config.bind = [f"fd://{listener.fileno()}"]
config.h2_max_concurrent_streams = config.keep_alive_max_requests = 1_000_000
print(f"listening on 127.0.0.1:{listener.getsockname()[1]}")
asyncio.run(hypercorn.asyncio.serve(app, config))
