"""Reads what servers have used, from their metrics and from /proc."""

import os
import re
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

SAMPLE = re.compile(r"^(\w+)(\{.*\})? (\S+)$", re.MULTILINE)


class Metrics:
    """The metrics of several nodes at one time. A metric that no node reports is None, never 0."""

    def __init__(self, pages: list[str]):
        self.samples = [SAMPLE.findall(page) for page in pages]

    def series(self, name: str) -> dict[tuple[int, str], float]:
        """The values by node and labels."""
        return {
            (node, labels): float(value) for node, samples in enumerate(self.samples) for found, labels, value in samples if found == name
        }

    def total(self, name: str, label: str = "") -> float | None:
        """The sum of the series that have a label such as `db="log"`."""
        values = [value for (_, labels), value in self.series(name).items() if label in labels]
        return sum(values) if values else None

    def highest(self, name: str) -> float | None:
        return max(self.series(name).values(), default=None)

    def since(self, earlier: "Metrics", name: str, label: str = "") -> float | None:
        """The increase of a total. Some counters appear only with their first increment."""
        total = self.total(name, label)
        return None if total is None else total - (earlier.total(name, label) or 0)

    def since_by_node(self, earlier: "Metrics", name: str) -> list[float]:
        increases, before = [0.0] * len(self.samples), earlier.series(name)
        for (node, labels), value in self.series(name).items():
            increases[node] += value - before.get((node, labels), 0)
        return increases


def processor_seconds(pids: list[int]) -> float:
    ticks = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def exact_processor_seconds(pids: list[int]) -> float:
    """The same to the nanosecond, instead of in ticks of 10 ms."""
    # Python lacks clock_getcpuclockid(3), which returns this id on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def written_bytes(pids: list[int]) -> int:
    return sum(int(Path(f"/proc/{pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0]) for pid in pids)


def reads_by_thread(pids: list[int]) -> Counter[str]:
    """The system calls that have read from files, by the names of the threads."""
    return by_thread(pids, lambda thread: io_counter(thread, "syscr"))


def writes_by_thread(pids: list[int]) -> Counter[str]:
    """The bytes that system calls have written, by the names of the threads."""
    return by_thread(pids, lambda thread: io_counter(thread, "wchar"))


def nanoseconds_by_thread(pids: list[int]) -> Counter[str]:
    """The CPU time by the names of the threads."""
    return by_thread(pids, lambda thread: int((thread / "schedstat").read_text().split()[0]))


def by_thread(pids: list[int], read: Callable[[Path], int]) -> Counter[str]:
    sums: Counter[str] = Counter()
    for thread in [thread for pid in pids for thread in Path(f"/proc/{pid}/task").iterdir()]:
        # The thread may have ended.
        with suppress(OSError):
            sums[(thread / "comm").read_text().strip()] += read(thread)
    return sums


def io_counter(thread: Path, name: str) -> int:
    return int((thread / "io").read_text().split(f"{name}:")[1].split()[0])


def of_threads(counts: Counter[str], prefix: str) -> int:
    """The sum for the threads whose names begin with `prefix`."""
    return sum(count for name, count in counts.items() if name.startswith(prefix))


def written_until_quiet(pids: list[int]) -> int:
    """The written bytes when less than a MiB was added in four seconds."""
    while True:
        before = written_bytes(pids)
        time.sleep(4)
        if (after := written_bytes(pids)) < before + 2**20:
            return after


def resident_mib(pids: list[int]) -> float:
    """The mean resident memory."""
    pages = sum(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20 / len(pids)


def peak_mib(pids: list[int]) -> float:
    """The highest resident memory that a process has had."""
    statuses = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return max(int(status.split("VmHWM:")[1].split()[0]) for status in statuses) / 1024
