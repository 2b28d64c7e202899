"""The cases of benches/compare that grow a loaded cluster from three nodes to nine, and shrink it again."""

import hashlib
import json
import os
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from threading import Event

from harness.bench import LOW_RATE, Bench, Round, result_of, wait_for, without_errors
from harness.cluster import Setup
from harness.figures import Failure

SMALL, LARGE = 3, 9
NEW_NODES = [f"node{number}" for number in range(SMALL + 1, LARGE + 1)]
VALUE_BYTES = 1 << 20
COPIED = "abide_partition_copied_bytes_total"
# The node that `growth-kill` kills. It sends copies while the cluster grows, and receives them while it shrinks.
VICTIM = 2


def measure_growth(measuring: Round, name: str) -> None:
    with measuring.bench(Setup(nodes=SMALL, nodes_max=LARGE)) as bench, ThreadPoolExecutor(4) as clients:
        cluster, keys = bench.cluster, range(measuring.arguments.state_mib)
        digests = list(clients.map(partial(write_value, bench), keys))
        if measuring.side.name == "snapshots":
            cluster.ctl("snapshots", "create", "--trim-log")
        with loaded(bench, f"{name}: slowest call while growing"):
            start = time.monotonic()
            cluster.nodes = range(LARGE)
            cluster.start()
            wait_until_balanced(bench, LARGE, kills=name == "growth-kill")
            bench.note(f"{name}: from 3 to 9 nodes", "s", time.monotonic() - start)
        bench.note(f"{name}: copied while growing", "MiB", (cluster.metrics().total(COPIED) or 0) / VALUE_BYTES)
        with loaded(bench, f"{name}: slowest call while shrinking"):
            start = time.monotonic()
            cluster.ctl("nodes", "drain", *NEW_NODES)
            wait_until_balanced(bench, SMALL, kills=name == "growth-kill")
            cluster.ctl("nodes", "drain", *NEW_NODES, "--wait")
            cluster.ctl("nodes", "remove", *NEW_NODES)
            bench.note(f"{name}: from 9 to 3 nodes", "s", time.monotonic() - start)
        if list(clients.map(partial(read_digest, bench), keys)) != digests:
            raise Failure("the state has changed")


def value_path(key: int) -> str:
    return f"/api/v1/state/BenchDocument/{key}/value"


def write_value(bench: Bench, key: int) -> bytes:
    value = os.urandom(VALUE_BYTES)
    bench.admin("PUT", value_path(key), value)
    return hashlib.sha256(value).digest()


def read_digest(bench: Bench, key: int) -> bytes:
    return hashlib.sha256(bench.admin("GET", value_path(key))).digest()


@contextmanager
def loaded(bench: Bench, figure: str) -> Iterator[None]:
    """Sends calls to the first two nodes meanwhile, and records the slowest. Fails if a call fails."""
    options, done = [*LOW_RATE, *(f"--url={bench.cluster.ingress(index)}" for index in range(VICTIM))], Event()

    def slowest_call() -> float:
        slowest = 0.0
        while not done.is_set():
            with bench.round.start_load("steps", options, 3, 0) as load:
                slowest = max(slowest, without_errors(result_of(load))["max_ms"])
        return slowest

    with ThreadPoolExecutor(1) as thread:
        slowest = thread.submit(slowest_call)
        try:
            yield
        finally:
            done.set()
        bench.note(figure, "ms", slowest.result())


def wait_until_balanced(bench: Bench, nodes: int, kills: bool) -> None:
    """Waits until the leaders, and the replicas, of `nodes` nodes differ by at most one."""
    if kills:
        wait_for("a move", lambda: any(len(replicas) > SMALL for _, replicas in placement(bench)), 60)
        bench.cluster.kill(VICTIM)
        bench.cluster.start()

    def is_balanced() -> bool:
        partitions = placement(bench)
        led = Counter(leader for leader, _ in partitions)
        held = Counter(node for _, replicas in partitions for node in replicas)
        is_even = all(len(counts) == nodes and max(counts.values()) - min(counts.values()) <= 1 for counts in (led, held))
        return is_even and all(leader and len(replicas) == SMALL for leader, replicas in partitions)

    wait_for(f"a balance of {nodes} nodes", is_balanced, 600)


def placement(bench: Bench) -> list[tuple[str | None, list[str]]]:
    """The leader of each partition, if it serves, and its replicas."""
    rows = [json.loads(line) for line in bench.cluster.ctl("partitions", "list").splitlines()]
    if any(len(row["replicas"]) < SMALL for row in rows):
        raise Failure("a partition has too few replicas")
    return [(row["leader"] if row["state"] == "active" else None, row["replicas"]) for row in rows]
