"""The ordinary loads of benches/compare, which share a cluster, and what each of their calls costs. Start at `measure_loads`."""

import time
from typing import NamedTuple

from harness.bench import (
    IN_FLIGHT,
    LOW_RATE,
    WARMUP,
    Bench,
    Line,
    Round,
    rate_of,
    result_of,
    without_errors,
)
from harness.figures import quotient
from harness.usage import processor_seconds, resident_mib, written_until_quiet


class Load(NamedTuple):
    """A workload of abide-load, its options, and the size of its large values."""

    workload: str
    options: list[str]
    value_bytes: int = 0


def in_flight(calls: int) -> list[str]:
    return ["--in-flight", str(calls)]


STATE_OF_1_KB = ["--bytes", "1000"]
LOADS = {
    "echo-1": Load("echo", in_flight(1)),
    "echo-256": Load("echo", IN_FLIGHT),
    "steps-1": Load("steps", in_flight(1)),
    "steps-256": Load("steps", IN_FLIGHT),
    "workflow-256": Load("workflow", IN_FLIGHT),
    "order-256": Load("order", [*IN_FLIGHT, *STATE_OF_1_KB]),
    "order-rate": Load("order", [*rate_of(300), *STATE_OF_1_KB]),
    "slow-steps-1": Load("slow-steps", in_flight(1)),
    "low-rate": Load("steps", LOW_RATE),
    "counter-256": Load("counter", IN_FLIGHT),
    "hot-256": Load("hot", IN_FLIGHT),
    "fanout-1": Load("fanout", in_flight(1)),
    "fanout-32": Load("fanout", in_flight(32)),
    "sleep-256": Load("sleep", IN_FLIGHT),
    "results-10k": Load("results", in_flight(16), 10_000),
    "results-100k": Load("results", in_flight(16), 100_000),
    "results-1m": Load("results", in_flight(16), 1_000_000),
    "state-100k": Load("document", in_flight(16), 100_000),
}
# The name, the unit and the counter of each cost. A record counts once; syncs and bytes are sums over all nodes.
COSTS = [
    ("records", "per call", "abide_partition_record_commands_count"),
    ("syncs of the log", "per call", "abide_log_server_commits_total"),
    ("log", "bytes per call", "abide_log_server_commit_bytes_total"),
]
ROUTED = "abide_invocations_routed_total"


def measure_loads(measuring: Round, names: list[str]) -> None:
    with measuring.bench() as bench:
        bench.note("start until the first calls", "s", bench.start_seconds)
        measure_idle(bench, measuring.arguments.idle)
        if measuring.arguments.prefill:
            bench.fill("echo", measuring.arguments.prefill)
        for name in names:
            measure_load(bench, name, LOADS[name], WARMUP)
        bench.note("memory after the loads", "MiB per node", resident_mib(bench.cluster.running))
        if measuring.side.name == "snapshots":
            bench.note("snapshots during the loads", "", bench.cluster.metrics().total("abide_partition_snapshots_total"))
        if not measuring.arguments.no_kill:
            line = bench.load_with_kill("counter", ["--rate", "100"])
            bench.note("slowest call after a kill", "ms", line["max_ms"])
            bench.note("errors after a kill", "calls", line["errors"] + line["refused"])


def measure_idle(bench: Bench, seconds: float) -> None:
    pids = bench.cluster.running
    time.sleep(2)
    before = processor_seconds(pids)
    time.sleep(seconds)
    bench.note("idle CPU", "% of a core per node", (processor_seconds(pids) - before) / seconds / len(pids) * 100)
    bench.note("idle memory", "MiB per node", resident_mib(pids))


def measure_load(bench: Bench, name: str, load: Load, warmup: float) -> None:
    pids = bench.cluster.running
    size = ["--bytes", str(load.value_bytes)] if load.value_bytes else []
    written = written_until_quiet(pids) if size else 0
    before = bench.cluster.metrics()
    line = bench.compared_load(name, load.workload, [*load.options, *size], bench.round.arguments.duration, warmup)
    memory = resident_mib(pids)
    after = bench.cluster.metrics()
    note_speed(bench.round, name, line)
    bench.note(f"{name} CPU", "ms per call", line["cpu_s_per_1000"])
    bench.note(f"{name} memory", "MiB per node", memory)
    for what, unit, counter in COSTS:
        bench.note(f"{name} {what}", unit, quotient(after.since(before, counter), line["succeeded"]))
    # Flushes and compactions of large values continue after the load.
    per_call = (written_until_quiet(pids) - written) / line["succeeded"] if size else line["written_bytes_per_request"]
    bench.note(f"{name} written", "bytes per call", per_call)


def note_speed(measuring: Round, name: str, line: Line) -> None:
    if line["refused"]:
        measuring.note(f"{name} refused", "calls", line["refused"])
    measuring.note(f"{name} rate", "per second", line["rate"])
    measuring.note(f"{name} median", "ms", line["p50_ms"])
    measuring.note(f"{name} p99", "ms", line["p99_ms"])


def measure_restart(measuring: Round) -> None:
    """Measures calls to objects through the other nodes, while the first one stops and starts again."""
    with measuring.bench() as bench:
        # Leaders are balanced shortly after the start.
        time.sleep(5)
        with bench.start_load("counter", rate_of(100), 15, 1, bench.cluster.nodes[1:]) as load:
            time.sleep(1 + 2)
            bench.cluster.script("restart", "node1").wait()
            line = without_errors(result_of(load))
        note_speed(measuring, "restart", line)
        bench.note("restart slowest call", "ms", line["max_ms"])


def measure_forwarding(measuring: Round) -> None:
    """Measures where calls without a key run, with even load and with load through one node."""
    with measuring.bench() as bench:
        # Leaders are balanced shortly after the start.
        time.sleep(5)
        # The low rate comes first. After a high one, it would be too small a part of the recent load to be forwarded.
        for rate, options in {"50 per second": LOW_RATE, "256 in flight": IN_FLIGHT}.items():
            for entry, through in {"even": [0, 1, 2], "one node": [0]}.items():
                before = bench.cluster.metrics()
                bench.load("echo", options, measuring.arguments.duration, 0, through)
                after = bench.cluster.metrics()
                calls = after.since_by_node(before, "abide_partition_invocations_completed_total")
                # A label appears only with its first call.
                forwarded = after.since(before, ROUTED, 'leader="remote"') or 0
                case = f"forwarding, {entry}, {rate}"
                bench.note(f"{case}: forwarded / all calls", "", quotient(forwarded, after.since(before, ROUTED)))
                bench.note(f"{case}: calls of the busiest node / mean", "", quotient(max(calls) * len(calls), sum(calls)))
