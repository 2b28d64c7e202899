"""Measures the CPU and the time of rows, and records their figures. Start at `Meter.once` and `Meter.repeated`."""

import math
import time
from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

from harness.bench import Round
from harness.cluster import Cluster
from harness.figures import quotient
from harness.usage import exact_processor_seconds

# A server finishes some work after its answer.
TAIL_SECONDS = 0.2
# A row repeats for at least the shorter time and `RUNS_MIN` runs. After the longer time, fewer runs are enough.
REPEAT_SECONDS_MIN = 1
REPEAT_SECONDS_MAX = 5
RUNS_MIN = 5
# The idle rate counts as steady when two samples differ by less than this share of a core.
IDLE_TOLERANCE = 0.01
IDLE_SAMPLE_SECONDS = 3
IDLE_SAMPLES_MAX = 6


class Cost(NamedTuple):
    """The seconds that an operation takes of the server's CPU, and on the clock."""

    cpu: float
    time: float


class Row(NamedTuple):
    """An operation. Some have an input that grows with the number of stored invocations."""

    name: str
    input_size: int | None = None


class Stopwatch:
    """Measures running nodes from its creation on."""

    def __init__(self, cluster: Cluster, idle_cores: float):
        self.pids = cluster.running
        self.idle_cores = idle_cores
        self.cpu = exact_processor_seconds(self.pids)
        self.start = time.monotonic()

    def read(self) -> Cost:
        seconds = time.monotonic() - self.start
        cpu = exact_processor_seconds(self.pids) - self.cpu
        return Cost(max(0, cpu - self.idle_cores * seconds), seconds)


class Meter:
    """Measures the rows that --rows selects, on a node with `stored` invocations."""

    def __init__(self, measuring: Round, cluster: Cluster, stored: int):
        self.round = measuring
        self.cluster = cluster
        self.stored = stored
        self.idle_cores = 0.0
        self.cpu_by_row: dict[str, float] = {}

    def wants(self, *names: str) -> bool:
        return any(name in self.round.arguments.rows for name in names)

    def settle(self) -> None:
        """Waits for background work to end, and measures the idle rate."""
        for _ in range(IDLE_SAMPLES_MAX):
            previous = self.idle_cores
            stopwatch = Stopwatch(self.cluster, idle_cores=0)
            time.sleep(IDLE_SAMPLE_SECONDS)
            sample = stopwatch.read()
            self.idle_cores = sample.cpu / sample.time
            if math.isclose(previous, self.idle_cores, abs_tol=IDLE_TOLERANCE):
                return

    def once[Answer](self, row: Row, job: Callable[[], Answer]) -> Answer:
        """Measures a job that changes the node. It also runs if its row is not selected, because later rows depend on it."""
        stopwatch = Stopwatch(self.cluster, self.idle_cores)
        answer = job()
        seconds = stopwatch.read().time
        time.sleep(TAIL_SECONDS)
        self.note_cost(row, Cost(stopwatch.read().cpu, seconds))
        return answer

    def repeated[Answer](self, row: Row, job: Callable[[], Answer], count: Callable[[Answer], int] | None = None) -> None:
        """Warms a job up, and measures the mean of several runs. `count` checks an answer and returns its rows or lines."""
        if not self.wants(row.name):
            return
        answers = [job()]
        stopwatch = Stopwatch(self.cluster, self.idle_cores)
        runs = 0
        while not is_enough(runs, time.monotonic() - stopwatch.start):
            answers.append(job())
            runs += 1
        total = stopwatch.read()
        # Parsing would add idle time to the measurement.
        counts = [count(answer) for answer in answers] if count else []
        self.note_cost(row, Cost(total.cpu / runs, total.time / runs))
        if counts:
            self.note(row, "answer", "rows or lines", min(counts))

    def note_cost(self, row: Row, cost: Cost) -> None:
        if self.wants(row.name):
            self.cpu_by_row[row.name] = cost.cpu
        self.note(row, "CPU", "ms", cost.cpu * 1000)
        self.note(row, "time", "ms", cost.time * 1000)

    def note(self, row: Row, what: str, unit: str, value: float) -> None:
        if not self.wants(row.name):
            return
        of_input = "" if row.input_size is None else f" of {row.input_size:,}"
        self.round.note(f"{row.name}{of_input} beside {self.stored:,}: {what}", unit, value)


def note_growth(meters: list[Meter]) -> None:
    """Relates the CPU of each row to that at the next smaller size."""
    for smaller, larger in pairwise(meters):
        for name, cpu in larger.cpu_by_row.items():
            if name in smaller.cpu_by_row:
                growth = quotient(cpu, smaller.cpu_by_row[name])
                larger.round.note(f"{name} from {smaller.stored:,} to {larger.stored:,}: growth", "times the CPU", growth)


def is_enough(runs: int, seconds: float) -> bool:
    if runs < RUNS_MIN:
        return runs > 0 and seconds > REPEAT_SECONDS_MAX
    return seconds > REPEAT_SECONDS_MIN
