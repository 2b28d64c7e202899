"""The case `second-day` of benches/compare: workflows on a slow disk, beside a history that exceeds the cache.

Each workflow has a random key, 1 kB of state and three steps. The cache is scaled down, so that a minute of load stands for a day.
Start at `measure_second_day`.
"""

import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from harness.bench import LOW_RATE, UNLIMITED, WARMUP, Bench, Round, wait_for
from harness.cluster import Setup, require
from harness.figures import quotient
from harness.programs import ROOT, WORK
from harness.usage import of_threads, reads_by_thread

from cases.delays import strace_delay
from cases.history import EXPIRED, EXPIRY_LAG, RETENTION_SECONDS
from cases.loads import LOADS

CASE = "second-day"
ORDERS = LOADS["order-256"].options
READ_MS = 0.6
PARTITIONS = "3"
# The cache of Abide is three quarters of the memory for its stores, which is a share of that for all databases.
CACHE_MIB = 9
DATABASES_MIB = 64
# What Abide stores for one workflow, and how many of them are ten times its cache.
WORKFLOW_BYTES = 2400
STORED = 10 * CACHE_MIB * 2**20 // WORKFLOW_BYTES
# The peer would need many minutes for as many. A smaller history is to its advantage.
STORED_BY_PEER = STORED // 5
RETENTIONS = ["workflow_completion_retention", "idempotency_retention", "journal_retention"]
# The first letters of the names of the threads that run partitions, and of those that compact.
RUNTIME_THREADS = "tokio"
COMPACTION_THREADS = "rocksdb:low"


class Reads(NamedTuple):
    """Reads of files by all nodes. While a thread of the runtime is *blocked* by one, its partition does nothing."""

    blocking: int
    compactions: int
    total: int

    @staticmethod
    def of(bench: Bench) -> "Reads":
        reads = reads_by_thread(bench.cluster.running)
        blocking = of_threads(reads, RUNTIME_THREADS)
        return Reads(blocking, reads[COMPACTION_THREADS], reads.total())


def measure_second_day(measuring: Round) -> None:
    seconds = measuring.arguments.duration
    settings = partition_settings(measuring)
    with measuring.bench(Setup(settings=settings)) as bench:
        empty = bench.compared_load(f"{CASE}: empty store,", "order", ORDERS, seconds, WARMUP)
    measuring.note(f"{CASE}: rate with an empty store", "per s", empty["rate"])

    with measuring.bench(Setup(settings=settings | cache_settings(measuring), wrapper=slow_reads(measuring))) as bench:
        stored = STORED if measuring.side.is_abide else STORED_BY_PEER
        bench.compared_load(f"{CASE}: filling,", "order", [*ORDERS, "--count", str(stored)], UNLIMITED, 0)
        if measuring.side.is_abide:
            measure_creation(bench)
        bench.admin("PATCH", "/services/BenchOrder", dict.fromkeys(RETENTIONS, f"{RETENTION_SECONDS}s"))
        # What a fast minute has begun slows the next one by its expiry, so the rate swings. Two retentions cover a whole swing.
        steady = bench.compared_load(f"{CASE}:", "order", ORDERS, 2 * RETENTION_SECONDS, RETENTION_SECONDS)
        bench.note(f"{CASE}: rate", "per s", steady["rate"])
        bench.note(f"{CASE}: rate / that with an empty store", "", steady["rate"] / empty["rate"])
        bench.note(f"{CASE}: CPU / that with an empty store", "", steady["cpu_s_per_1000"] / empty["cpu_s_per_1000"])
        bench.note(f"{CASE}: p99", "ms", steady["p99_ms"])
        if measuring.side.is_abide:
            bench.note(f"{CASE}: lag of deletions", "s", bench.cluster.metrics().highest(EXPIRY_LAG))
            measure_wave(bench)


def partition_settings(measuring: Round) -> dict[str, str]:
    """Few partitions, so that the share of each in the small cache is not absurdly small."""
    prefix = "ABIDE" if measuring.side.is_abide else "RESTATE"
    return {f"{prefix}_DEFAULT_NUM_PARTITIONS": measuring.arguments.partitions or PARTITIONS}


def cache_settings(measuring: Round) -> dict[str, str]:
    if not measuring.side.is_abide:
        # The peer has one cache for all its databases. By default, it would look for expired invocations once an hour.
        return {"RESTATE_ROCKSDB_TOTAL_MEMORY_SIZE": f"{DATABASES_MIB} MiB", "RESTATE_WORKER__CLEANUP_INTERVAL": "30s"}
    return {
        "ABIDE_ROCKSDB_TOTAL_MEMORY_SIZE": f"{DATABASES_MIB} MiB",
        "ABIDE_WORKER__STORAGE__ROCKSDB_MEMORY_RATIO": str(CACHE_MIB / 0.75 / DATABASES_MIB),
    }


def slow_reads(measuring: Round) -> list[str]:
    """The command that delays the reads of a server. The peer is linked statically, so it cannot load a library."""
    if not measuring.side.is_abide:
        return strace_delay("pread64", READ_MS)
    library = WORK / "slow_reads.so"
    library.parent.mkdir(exist_ok=True)
    options = ["-shared", "-fPIC", "-O2", f"-DREAD_DELAY_NANOSECONDS={round(READ_MS * 1e6)}"]
    command: list[str | Path] = [require("cc"), *options, "-o", library, ROOT / "benches/harness/slow_reads.c"]
    subprocess.run(command, check=True)
    return ["env", f"LD_PRELOAD={library}"]


def measure_creation(bench: Bench) -> None:
    """Counts the reads of new workflows while none expires."""
    before = Reads.of(bench)
    created = bench.load("order", [*ORDERS, "--count", str(STORED // 10)], UNLIMITED, 0)["succeeded"]
    blocking = Reads.of(bench).blocking - before.blocking
    bench.note(f"{CASE}: blocking reads of a new workflow", "per node", blocking / created / len(bench.cluster.nodes))


def measure_wave(bench: Bench) -> None:
    """After a load has ended, its workflows expire as fast as they came. Counts their reads, and measures other calls meanwhile."""
    metrics, before = bench.cluster.metrics(), Reads.of(bench)
    during = bench.load("steps", LOW_RATE, RETENTION_SECONDS - 2 * WARMUP, WARMUP)
    # An idle leader notices within five seconds that more has expired.
    time.sleep(2 * WARMUP + 5)
    wait_for("the deletions", lambda: not bench.cluster.metrics().highest(EXPIRY_LAG), 600)
    after = Reads.of(bench)
    deletions = (bench.cluster.metrics().since(metrics, EXPIRED) or 0) * len(bench.cluster.nodes)
    compactions = after.compactions - before.compactions
    for what, reads in {
        "blocking reads of an expiry": after.blocking - before.blocking,
        "all reads of an expiry, without compactions": after.total - before.total - compactions,
        "reads of compactions for an expiry": compactions,
    }.items():
        bench.note(f"{CASE}: {what}", "per node", quotient(reads, deletions))
    without = bench.load("steps", LOW_RATE, bench.round.arguments.duration, WARMUP)
    bench.note(f"{CASE}: p99 of a neighbour during a wave of expiry", "ms", during["p99_ms"])
    bench.note(f"{CASE}: the same / without the wave", "", during["p99_ms"] / without["p99_ms"])
