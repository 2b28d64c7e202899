"""The cases of benches/compare with many completed invocations, and others that expire."""

import json
import time
from collections.abc import Iterator

from harness.bench import (
    IN_FLIGHT,
    UNLIMITED,
    Bench,
    Round,
    result_of,
    wait_for,
    without_errors,
)
from harness.figures import Failure, quotient
from harness.usage import Metrics, resident_mib

from cases.loads import LOADS

EXPIRED = "abide_partition_expired_invocations_total"
EXPIRY_ROWS = "abide_partition_expiry_rows_read_total"
EXPIRY_LAG = "abide_partition_expiry_lag_seconds"
COUNTS_ROWS = "abide_partition_counts_rows_read_total"
COMPLETED = "abide_partition_invocations_completed_total"
COMPACTED_ROWS = "abide_partition_store_compacted_rows"
SHORT_RETENTION = {"idempotency_retention": "1s", "journal_retention": "1s"}
# Results are kept for at least a minute.
RETENTION_SECONDS = 60
# After this time, a load deletes as many invocations as it creates.
STEADY_SECONDS = RETENTION_SECONDS + 10
# The number of invocations that `expiry` deletes, by workload. All calls of `hot` have one key.
EXPIRING = {"counter": 2000, "hot": 1000}
PERIODS = 8
SUMMARY = "/api/v1/invocations/summary"
QUERIES: dict[str, tuple[str, str, object]] = {
    "counts by status": ("GET", SUMMARY, None),
    "counts by status in SQL": ("POST", "/query", {"query": "select status, count(*) from sys_invocation group by status"}),
    "newest invocations": ("POST", "/query", {"query": "select id from sys_invocation order by created_at desc limit 2"}),
    "idempotency key": ("POST", "/query", {"query": "select id from sys_invocation where idempotency_key = 'needle'"}),
    "search for an idempotency key": ("GET", "/api/v1/invocations?q=needle", None),
}


def measure_expiry(measuring: Round) -> None:
    """Counts the rows that deletions and new leaders read, beside a tenth of the stored invocations and beside all."""
    tenth = measuring.arguments.stored // 10
    with measuring.bench() as bench:
        bench.admin("PATCH", "/services/BenchCounter", SHORT_RETENTION)
        for added, stored in ((tenth, tenth), (9 * tenth, 10 * tenth)):
            case = f"expiry beside {stored:,}"
            bench.fill("echo", added)
            bench.note(f"{case}: rows read for a deletion", "", rows_for_a_deletion(bench))
            bench.cluster.restart()
            note_counts(bench, case, stored)


def rows_for_a_deletion(bench: Bench) -> float | None:
    before = bench.cluster.metrics()
    if all(before.total(name) is None for name in (EXPIRED, EXPIRY_ROWS, EXPIRY_LAG)):
        return None
    for workload, count in EXPIRING.items():
        bench.load(workload, [*IN_FLIGHT, "--count", str(count)], UNLIMITED, 0)
    time.sleep(RETENTION_SECONDS)
    # Leaders can miss deletions in their counters when they change.
    most = 0.9 * sum(EXPIRING.values())
    wait_for("the deletions", lambda: (bench.cluster.metrics().since(before, EXPIRED) or 0) >= most, 120)
    after = bench.cluster.metrics()
    return quotient(after.since(before, EXPIRY_ROWS), after.since(before, EXPIRED))


def note_counts(bench: Bench, case: str, stored: int) -> None:
    """Records what the leaders have read for their counts since the nodes started."""
    wait_for("complete counts", lambda: json.loads(bench.admin("GET", SUMMARY))["complete"], 600)
    counted = sum(entry["count"] for entry in json.loads(bench.admin("GET", SUMMARY))["counts"])
    if counted < stored:
        raise Failure(f"the leaders count {counted} invocations, but at least {stored} are stored")
    metrics = bench.cluster.metrics()
    leaders = metrics.total("abide_partition_takeovers_total", 'outcome="done"')
    bench.note(f"{case}: rows that a new leader reads for its counts", "", quotient(metrics.total(COUNTS_ROWS), leaders))


def measure_history(measuring: Round) -> None:
    """Compares a cluster that stores many invocations with an empty one. Both delete new invocations as fast as they arrive.

    Afterwards the first load runs alone, so that its compactions are those of the full rate."""
    stored, names = measuring.arguments.stored, measuring.arguments.history_loads
    with measuring.bench() as bench:
        bench.call("Bench/echo", 1, key="needle")
        bench.fill("echo", stored)
        for what, (method, path, body) in QUERIES.items() if measuring.side.is_abide else ():
            bench.note(f"history: {what}", "ms", bench.admin_ms(method, path, body))
        shorten_retention(bench)
        with measuring.bench() as empty:
            shorten_retention(empty)
            for name in names:
                compare_with_empty(bench, empty, name)
        measure_alone(bench, names[0])
        bench.note("history: first call after all nodes were killed", "s", bench.cluster.restart())
        if measuring.side.is_abide:
            note_counts(bench, "history", stored)


def shorten_retention(bench: Bench) -> None:
    """Lets new invocations expire soon. The stored ones keep their retention."""
    bench.admin("PATCH", "/services/Bench", SHORT_RETENTION)
    if not bench.round.arguments.typescript:
        bench.admin("PATCH", "/services/BenchCounter", SHORT_RETENTION)
    bench.admin("PATCH", "/services/BenchWorkflow", {"workflow_completion_retention": "1s", **SHORT_RETENTION})


def compare_with_empty(bench: Bench, empty: Bench, name: str) -> None:
    """Runs a load on both clusters at once. They share the cores, so a change of the machine's speed affects both alike."""
    load = (LOADS[name].workload, LOADS[name].options, bench.round.arguments.duration, STEADY_SECONDS)
    with bench.start_load(*load) as of_history, empty.start_load(*load) as of_empty:
        line, empty_line = without_errors(result_of(of_history)), without_errors(result_of(of_empty))
    for what, figure in {"rate": "rate", "CPU": "cpu_s_per_1000", "written": "written_bytes_per_request"}.items():
        bench.note(f"history, {name}: {what} / empty cluster", "", quotient(line[figure], empty_line[figure]))


def measure_alone(bench: Bench, name: str) -> None:
    case, seconds = f"history, {name}", bench.round.arguments.history_seconds
    samples: list[Metrics] = []
    with bench.start_load(LOADS[name].workload, LOADS[name].options, seconds, STEADY_SECONDS) as load:
        for elapsed in times(STEADY_SECONDS, seconds):
            samples.append(bench.cluster.metrics())
            bench.note(f"{case}: disk of all nodes after {elapsed:.0f} s", "MiB", bench.cluster.disk_mib())
        line = without_errors(result_of(load))
    before, after = samples[0], samples[-1]
    bench.note(f"{case}: memory", "MiB per node", resident_mib(bench.cluster.running))
    expired, completed = after.since(before, EXPIRED), after.since(before, COMPLETED)
    lags = [lag for sample in samples if (lag := sample.highest(EXPIRY_LAG)) is not None]
    rewritten = quotient(after.since(before, COMPACTED_ROWS), len(bench.cluster.nodes))
    bench.note(f"{case}: rows that a replica rewrites for an invocation", "", quotient(rewritten, completed))
    bench.note(f"{case}: deleted / completed invocations", "", quotient(expired, completed))
    bench.note(f"{case}: rows read for a deletion", "", quotient(after.since(before, EXPIRY_ROWS), expired))
    bench.note(f"{case}: highest lag of deletions", "s", max(lags, default=None))
    bench.note(f"{case}: rate", "per s", line["rate"])
    bench.note(f"{case}: CPU", "ms per call", line["cpu_s_per_1000"])
    bench.note(f"{case}: written", "bytes per call", line["written_bytes_per_request"])


def times(warmup: float, seconds: float) -> Iterator[float]:
    """Yields the measured seconds of a load that has just started, at the start and after each period."""
    start = time.monotonic() + warmup
    for period in range(PERIODS + 1):
        elapsed = seconds * period / PERIODS
        time.sleep(max(0, start + elapsed - time.monotonic()))
        yield elapsed
