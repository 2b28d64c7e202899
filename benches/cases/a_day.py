"""The case `a-day-of-history` of benches/compare: one partition of the smallest cluster, with a whole day of calls.

`second-day` retains calls for a minute, so they die in the first levels of RocksDB. This case has the real number of stored calls,
and the real size of a flush and of the partition's share of the cache. Only the time is compressed: at 1,600 calls a second, a day
takes 450 seconds. Start at `measure_a_day`.
"""

from typing import NamedTuple

from harness.bench import WARMUP, Bench, Round, rate_of
from harness.cluster import Setup
from harness.usage import (
    nanoseconds_by_thread,
    of_threads,
    processor_seconds,
    reads_by_thread,
    resident_mib,
    writes_by_thread,
)

from cases.history import COMPLETED, EXPIRY_LAG
from cases.loads import STATE_OF_1_KB
from cases.second_day import COMPACTION_THREADS, RUNTIME_THREADS

CASE = "a-day-of-history"
RATE = 1600
# The calls arrive together, as in a saturated cluster. The cost of records and syncs would otherwise hide that of the history.
BURST = ["--burst", "256"]
# A machine that is too slow leaves calls out, and then stores fewer. Thousands of waiting calls would change the costs.
LIMIT = ["--impatient", "1024"]
# Short enough that no compaction begins.
EMPTY_SECONDS = 6
SETTINGS = {
    "ABIDE_DEFAULT_NUM_PARTITIONS": "1",
    "ABIDE_ROCKSDB_TOTAL_MEMORY_SIZE": "128 MiB",
    "ABIDE_WORKER__STORAGE__ROCKSDB_MEMORY_RATIO": "0.24",
    "ABIDE_WORKER__STORAGE__FLUSH_AFTER_SIZE": "1400 KiB",
    "ABIDE_WORKER__STORAGE__SPILL_AFTER_SIZE": "1 MiB",
}
# The first letters of the names of the threads that flush and compact, and of those that read expiring rows.
DATABASE_THREADS = "rocksdb"
READ_AHEAD_THREADS = "read-ahead"


class Kind(NamedTuple):
    """A kind of call. Its journal is retained for `journal_share` of the day."""

    workload: str
    options: list[str]
    journal_share: float = 1


KINDS = {
    "workflow": Kind("order", STATE_OF_1_KB),
    "plain": Kind("steps", []),
    "idempotent": Kind("steps", ["--idempotent"]),
    "two-retentions": Kind("order", STATE_OF_1_KB, journal_share=0.25),
    "results-10k": Kind("results", ["--bytes", "10000"]),
}


class Costs(NamedTuple):
    """What the node has used, in total or for one call."""

    cpu_us: float
    compactions_us: float
    written_kb: float
    reads_ahead: float
    blocking_reads: float

    @staticmethod
    def of(bench: Bench) -> "Costs":
        pids = bench.cluster.running
        reads = reads_by_thread(pids)
        return Costs(
            cpu_us=processor_seconds(pids) * 1e6,
            compactions_us=of_threads(nanoseconds_by_thread(pids), COMPACTION_THREADS) / 1e3,
            written_kb=of_threads(writes_by_thread(pids), DATABASE_THREADS) / 1e3,
            reads_ahead=of_threads(reads, READ_AHEAD_THREADS),
            blocking_reads=of_threads(reads, RUNTIME_THREADS),
        )


def measure_a_day(measuring: Round) -> None:
    for name in measuring.arguments.day_kinds:
        with measuring.bench(Setup(nodes=1, settings=SETTINGS)) as bench:
            measure_kind(bench, name)


def measure_kind(bench: Bench, name: str) -> None:
    """Compares the first calls with those of whole retentions, once as many calls expire as begin."""
    arguments, kind, case = bench.round.arguments, KINDS[name], f"{CASE}, {name}"
    retention = round(arguments.day_calls / (arguments.rate or RATE))
    set_retention(bench, kind, retention)
    run(bench, kind, WARMUP)
    empty = run(bench, kind, EMPTY_SECONDS)
    # After the first retention, the deletions need some time to reach the last level.
    run(bench, kind, 1.5 * retention)
    completed = bench.cluster.metrics().total(COMPLETED) or 0
    days = []
    for number in range(1, arguments.days + 1):
        days.append(run(bench, kind, retention))
        bench.note(f"{case}: disk after day {number}", "MiB", bench.cluster.disk_mib())
        bench.note(f"{case}: memory after day {number}", "MiB", resident_mib(bench.cluster.running))
    stored = ((bench.cluster.metrics().total(COMPLETED) or 0) - completed) / len(days)
    bench.note(f"{case}: calls of a day", "", stored)
    steady = Costs(*(sum(values) / len(days) for values in zip(*days, strict=True)))
    bench.note(f"{case}: CPU with an empty store", "µs per call", empty.cpu_us)
    bench.note(f"{case}: CPU after a day", "µs per call", steady.cpu_us)
    bench.note(f"{case}: CPU with an empty store / after a day", "", empty.cpu_us / steady.cpu_us)
    bench.note(f"{case}: CPU of compactions", "µs per call", steady.compactions_us)
    bench.note(f"{case}: flushes and compactions", "kB per call", steady.written_kb)
    bench.note(f"{case}: reads for the expiry", "per call", steady.reads_ahead)
    bench.note(f"{case}: blocking reads", "per call", steady.blocking_reads)
    bench.note(f"{case}: lag of deletions", "s", bench.cluster.metrics().highest(EXPIRY_LAG))


def set_retention(bench: Bench, kind: Kind, seconds: int) -> None:
    retentions = {"idempotency_retention": f"{seconds}s", "journal_retention": f"{round(seconds * kind.journal_share)}s"}
    bench.admin("PATCH", "/services/Bench", retentions)
    bench.admin("PATCH", "/services/BenchOrder", {"workflow_completion_retention": f"{seconds}s", **retentions})


def run(bench: Bench, kind: Kind, seconds: float) -> Costs:
    """Makes calls at the fixed rate, and returns the costs of one."""
    options = [*rate_of(bench.round.arguments.rate or RATE), *BURST, *LIMIT, *kind.options]
    before = Costs.of(bench)
    calls = bench.load(kind.workload, options, seconds, 0)["succeeded"]
    return Costs(*((after - earlier) / calls for after, earlier in zip(Costs.of(bench), before, strict=True)))
