"""The cases of benches/compare that count the bytes of large payloads and state.

Each runs on a single node, which has the whole log and all state, with the TypeScript service of services.js.
"""

import base64
import hashlib
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness.bench import Bench, Round, wait_for
from harness.cluster import Setup
from harness.figures import Failure, quotient
from harness.usage import Metrics, written_until_quiet

PAYLOAD_BYTES = 100_000
READS = 500
TURN_BYTES = 20_000
LOG_BYTES = "abide_log_server_commit_bytes_total"
# By default, a case would wait a minute for the flush.
FLUSHING = Setup(nodes=1, typescript=True, settings={"ABIDE_WORKER__STORAGE__FLUSH_INTERVAL": "10s"})
# For a history of a length: the index of the new message, and that of an old message that the turn also changes.
CHATS: dict[str, Callable[[int], tuple[int, int | None]]] = {
    "chat": lambda length: (length, None),
    "chat-prepend": lambda length: (0, None),
    "chat-insert": lambda length: (length // 2, None),
    "chat-edit": lambda length: (length, length // 2 if length else None),
}


def measure_copies(measuring: Round) -> None:
    """Counts how often a node with snapshots writes random inputs. The second half shows whether that number rises."""
    calls = max(1, measuring.arguments.payload_mb * 1_000_000 // PAYLOAD_BYTES // 2)
    half = calls * PAYLOAD_BYTES
    with measuring.bench(Setup(nodes=1, typescript=True, snapshots=True)) as bench, ThreadPoolExecutor(8) as callers:
        # The bytes that the node has written to its own disk, and to the snapshot store.
        own: list[float] = []
        uploaded: list[float] = []
        for count in (0, calls, calls):
            list(callers.map(send_payload, [bench] * count))
            if count:
                wait_for_flush(bench)
            written = written_until_quiet(bench.cluster.running)
            uploaded.append(bench.cluster.metrics().total("abide_partition_snapshot_sent_bytes_total") or 0)
            # /proc also counts the writes to a store of files.
            own.append(written - uploaded[-1])
        metrics = bench.cluster.metrics()
        if not metrics.total("abide_partition_snapshots_total"):
            raise Failure("the node has stored no snapshot: lower --snapshot-interval")
        bench.note("copies: written to the node's disk / payload", "", (own[2] - own[0]) / (2 * half))
        bench.note("copies: the same in the second half", "", (own[2] - own[1]) / half)
        bench.note("copies: log / payload", "", quotient(metrics.total(LOG_BYTES), 2 * half))
        bench.note("copies: uploaded / payload", "", (uploaded[2] - uploaded[0]) / (2 * half))


def send_payload(bench: Bench) -> None:
    payload = os.urandom(PAYLOAD_BYTES)
    if bench.call("Bench/digest", payload) != hashlib.sha256(payload).hexdigest():
        raise Failure("the service received a different payload")


def measure_read(measuring: Round) -> None:
    """Counts the bytes of a call that reads and returns a large value."""
    value = random_text(PAYLOAD_BYTES)
    with measuring.bench(FLUSHING) as bench:
        bench.call("BenchValue/key/write", value)
        before = wait_for_flush(bench)
        written = written_until_quiet(bench.cluster.running)
        for _ in range(READS):
            if bench.call("BenchValue/key/read", {}) != value:
                raise Failure("a call returned a different value")
        after = wait_for_flush(bench)
        written = written_until_quiet(bench.cluster.running) - written
        bench.note("read-100k: written", "bytes per call", written / READS)
        bench.note("read-100k: log", "bytes per call", quotient(after.since(before, LOG_BYTES), READS))
        bench.note("read-100k: retained", "bytes per call", quotient(store_growth(before, after), READS))


def measure_chat(measuring: Round, name: str) -> None:
    """Grows a history in one value, and counts its bytes in the log and in the partition store, which retains all journals."""
    history: list[str] = []
    with measuring.bench(FLUSHING) as bench:
        before = bench.cluster.metrics()
        for turn in range(measuring.arguments.turns):
            index, changed = CHATS[name](turn)
            text = random_text(TURN_BYTES)
            if changed is not None:
                history[changed] = f"{turn}{history[changed]}"
            history.insert(index, text)
            if bench.call("BenchChat/key/say", {"text": text, "index": index, "changed": changed}) != len(history):
                raise Failure("a turn saw a history of a wrong length")
        after = wait_for_flush(bench)
        bench.cluster.restart()
        if bench.call("BenchChat/key/history", {}) != history:
            raise Failure("the history differs after a kill")
        size = sum(map(len, history))
        bench.note(f"{name}: log / history", "", quotient(after.since(before, LOG_BYTES), size))
        bench.note(f"{name}: partition store / history", "", quotient(store_growth(before, after), size))


def wait_for_flush(bench: Bench) -> Metrics:
    """Returns the metrics when the partition store has flushed all records that are applied now."""
    applied = bench.cluster.metrics().series("abide_partition_applied_lsn")
    if not applied:
        raise Failure("the server does not report its applied records")

    def is_flushed() -> bool:
        metrics = bench.cluster.metrics()
        now, lags = metrics.series("abide_partition_applied_lsn"), metrics.series("abide_partition_durable_lsn_lag")
        return all(now[partition] - lags[partition] >= lsn for partition, lsn in applied.items())

    wait_for("a flush", is_flushed, 180)
    return bench.cluster.metrics()


def store_growth(before: Metrics, after: Metrics) -> float | None:
    tables, values = (after.since(before, f"abide_rocksdb_{kind}_files_bytes", 'db="partitions"') for kind in ("sst", "blob"))
    return None if tables is None or values is None else tables + values


def random_text(size: int) -> str:
    """Text that LZ4 cannot compress."""
    return base64.b64encode(os.urandom(size * 3 // 4)).decode()
