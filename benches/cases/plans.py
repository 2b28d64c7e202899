"""The case of benches/compare that plans repairs, to show that the time grows only with the number of invocations."""

import json
import time

from harness.bench import Bench, Round, wait_for
from harness.figures import Failure
from harness.usage import processor_seconds

from cases.applications import Client, Load, registered, run

SIZES = (10_000, 100_000)
# The failed invocations of one tree. Their ids are on different pages of a plan.
TREE = 10


def measure_plans(measuring: Round) -> None:
    with measuring.bench() as bench, registered(bench, "Http2"):
        seconds = []
        cpu = []
        for before, size in zip((0, *SIZES), SIZES, strict=False):
            run(bench, Load("Http2", fail, calls=0, in_flight=32), range((size - before) // TREE))
            wait_for("all failures", lambda: is_idle(bench), 600)
            used = processor_seconds(bench.cluster.running)
            seconds.append(plan(bench, size))
            cpu.append(processor_seconds(bench.cluster.running) - used)
            bench.note(f"plan of {size:,} repairs", "s", seconds[-1])
        bench.note("plan of ten times as many repairs", "times as long", seconds[1] / seconds[0])
        bench.note("plan of ten times as many repairs: CPU of the nodes", "times as much", cpu[1] / cpu[0])


def fail(client: Client, _: int) -> bool:
    try:
        client.call("Tasks/fail", TREE - 1)
    except Failure:
        return True
    return False


def is_idle(bench: Bench) -> bool:
    return not json.loads(bench.admin("GET", "/api/v1/invocations?status=unfinished"))["invocations"]


def plan(bench: Bench, size: int) -> float:
    """Reads all pages of the plan, which includes the replays. Returns the time in seconds."""
    start = time.monotonic()
    planned = 0
    query = ""
    while True:
        page = json.loads(bench.admin("GET", f"/api/v1/plans/repair{query}"))
        planned += page["restarts"] + len(page["left_out"])
        if page["next"] is None:
            break
        query = f"?after={page['next']}"
    if planned != size:
        raise Failure(f"the plan has {planned} of {size} invocations")
    return time.monotonic() - start
