"""What all cases of benches/compare use: a `Round` records figures, and starts a `Bench`, which is a cluster with a service."""

import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness.cluster import BELOW_THE_LOAD, Cluster, Setup, Side, free_ports
from harness.figures import Failure, Figures, formatted
from harness.programs import WORK, Programs, node_command, typescript_packages

# The result of abide-load.
Line = dict[str, float]

IN_FLIGHT = ["--in-flight", "256"]
# Larger batches can raise the rate.
MANY_IN_FLIGHT = ["--in-flight", "1024"]
LOW_RATE = ["--rate", "50"]
# The duration of a load that ends with `--count`.
UNLIMITED = 24 * 3600
WARMUP = 2
# The core of the load generator with --apart.
LOAD_CORE = max(os.sched_getaffinity(0))


class Round:
    """Measures one side once."""

    def __init__(self, arguments: Namespace, programs: Programs, side: Side):
        self.arguments = arguments
        self.programs = programs
        self.side = side
        self.figures: Figures = {}

    def note(self, what: str, unit: str, value: float | None) -> None:
        self.figures[what, unit] = value
        print(f"  {self.side.name:6} {what}: {formatted(value)} {'' if value is None else unit}", file=sys.stderr)

    @contextmanager
    def bench(self, setup: Setup | None = None) -> Iterator["Bench"]:
        """Runs a new cluster with a registered service."""
        setup = setup or Setup()
        with self.folder() as folder:
            port = free_ports(1)
            command: list[str | Path] = [self.programs.endpoint, "--listen", f"127.0.0.1:{port}"]
            if setup.typescript or self.arguments.typescript:
                command = node_command("services.js", typescript_packages(), folder)
            environment = {**os.environ, "PORT": str(port), "RESTATE_LOGGING": "ERROR"}
            with service(command, environment), self.cluster(setup, folder) as cluster:
                yield Bench(self, cluster, cluster.start(f"http://127.0.0.1:{port}"))

    @contextmanager
    def cluster(self, setup: Setup, folder: Path) -> Iterator[Cluster]:
        """A new cluster that the caller starts."""
        round_trip_ms = setup.round_trip_ms or self.arguments.round_trip
        cluster = Cluster(self.side, folder, replace(setup, settings=self.settings(setup, folder), round_trip_ms=round_trip_ms))
        try:
            yield cluster
        finally:
            cluster.stop()

    def settings(self, setup: Setup, folder: Path) -> dict[str, str]:
        settings = {"ABIDE_MEMORY_LIMIT": self.arguments.memory, "ABIDE_DEFAULT_NUM_PARTITIONS": self.arguments.partitions}
        if setup.snapshots or self.side.name == "snapshots":
            settings["ABIDE_WORKER__SNAPSHOTS__DESTINATION"] = (folder / "snapshots").as_uri()
            settings["ABIDE_WORKER__SNAPSHOTS__SNAPSHOT_INTERVAL"] = self.arguments.snapshot_interval
        return {name: value for name, value in settings.items() if value} | setup.settings

    @contextmanager
    def folder(self) -> Iterator[Path]:
        """A new folder. After a failure, its logs remain."""
        (WORK / "run").mkdir(parents=True, exist_ok=True)
        folder = Path(tempfile.mkdtemp(prefix=f"{self.side.name}-", dir=WORK / "run"))
        # Releasing the blocks of the last folder would slow the first syncs in this one.
        os.sync()
        try:
            yield folder
        except BaseException:
            for data in ("data", "snapshots", ".cluster/data"):
                shutil.rmtree(folder / data, ignore_errors=True)
            print(f"the logs are in {folder}", file=sys.stderr)
            raise
        shutil.rmtree(folder)

    def start_load(self, workload: str, options: list[str], seconds: float, warmup: float) -> AbstractContextManager[subprocess.Popen[bytes]]:
        command: list[str | Path] = [self.programs.load, "--workload", workload, *options]
        command += ["--duration", str(seconds), "--warmup", str(warmup)]
        if self.arguments.idempotent and workload != "workflow":
            command.append("--idempotent")
        return self.start_generator(command)

    @contextmanager
    def start_generator(self, command: list[str | Path]) -> Iterator[subprocess.Popen[bytes]]:
        if self.arguments.apart:
            command = ["taskset", "--cpu-list", str(LOAD_CORE), *command]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as load:
            try:
                yield load
            finally:
                load.kill()


class Bench:
    """A running cluster with a registered service."""

    def __init__(self, measuring: Round, cluster: Cluster, start_seconds: float):
        self.round = measuring
        self.cluster = cluster
        self.start_seconds = start_seconds
        self.note = measuring.note
        # The node that gets single requests. Unless it is the only one, no case kills it.
        self.node = min(1, len(cluster.nodes) - 1)

    def load(self, workload: str, options: list[str], seconds: float, warmup: float, through: Sequence[int] = ()) -> Line:
        """Runs abide-load, by default through all nodes. Fails if a call fails."""
        with self.start_load(workload, options, seconds, warmup, through) as load:
            return without_errors(result_of(load))

    def load_with_errors(self, workload: str, options: list[str], seconds: float, warmup: float) -> Line:
        """The same for a case in which the number of errors is a figure."""
        with self.start_load(workload, options, seconds, warmup) as load:
            return result_of(load)

    def compared_load(self, name: str, workload: str, options: list[str], seconds: float, warmup: float) -> Line:
        """The same for a load that all sides run. An error of Abide fails the case, and the errors of the peer are a figure."""
        if self.round.side.is_abide:
            return self.load(workload, options, seconds, warmup)
        line = self.load_with_errors(workload, options, seconds, warmup)
        self.note(f"{name} errors", "calls", line["errors"])
        return with_calls(line)

    def load_with_kill(self, workload: str, options: list[str]) -> Line:
        """Kills the first node, under a load through the others."""
        with self.start_load(workload, options, 10, 1, self.cluster.nodes[1:]) as load:
            time.sleep(1 + 3)
            self.cluster.kill(0)
            return result_of(load)

    def fill(self, workload: str, count: int) -> None:
        """Completes this many calls."""
        self.load(workload, [*MANY_IN_FLIGHT, "--count", str(count)], UNLIMITED, 0)

    @contextmanager
    def start_load(
        self, workload: str, options: list[str], seconds: float, warmup: float, through: Sequence[int] = ()
    ) -> Iterator[subprocess.Popen[bytes]]:
        urls = [f"--url={self.cluster.ingress(index)}" for index in through or self.cluster.nodes]
        pids = [f"--pid={pid}" for pid in self.cluster.running]
        with self.round.start_load(workload, [*options, *urls, *pids, *self.cluster.credentials()], seconds, warmup) as load:
            yield load

    def call(self, path: str, argument: object, key: str | None = None) -> Any:
        """Calls a handler, with an optional idempotency key."""
        return json.loads(self.cluster.request(f"{self.cluster.ingress(self.node)}/{path}", argument, timeout=60, key=key))

    def admin(self, method: str, path: str, body: object = None) -> bytes:
        return self.cluster.request(self.cluster.admin(self.node) + path, body, method, timeout=120)

    def admin_ms(self, method: str, path: str, body: object = None) -> float:
        """The median time of a request to the admin API."""
        times = []
        for _ in range(5):
            start = time.monotonic()
            self.admin(method, path, body)
            times.append(time.monotonic() - start)
        return statistics.median(times) * 1000


@contextmanager
def service(command: list[str | Path], environment: dict[str, str]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([*BELOW_THE_LOAD, *command], env=environment, stdout=subprocess.DEVNULL, process_group=0) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def rate_of(calls_a_second: float) -> list[str]:
    return ["--rate", str(calls_a_second)]


def result_of(load: subprocess.Popen[bytes]) -> Line:
    output, _ = load.communicate()
    if load.returncode != 0:
        raise Failure(f"the load generator exited with status {load.returncode}")
    line: Line = json.loads(output)
    return line


def without_errors(line: Line) -> Line:
    if line["errors"]:
        raise Failure(f"{line['errors']} calls of {line['workload']} failed or had a wrong result")
    return with_calls(line)


def with_calls(line: Line) -> Line:
    if not line["requests"]:
        raise Failure(f"no call of {line['workload']} completed in time")
    return line


def wait_for(what: str, is_done: Callable[[], object], seconds: float, pause: float = 0.5) -> None:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {seconds} s waiting for {what}")
        time.sleep(pause)
