"""The cases of benches/compare that put a cluster under pressure: a large backlog, overload, and a release."""

import json
import resource
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from urllib.error import HTTPError

from harness.bench import IN_FLIGHT, LOW_RATE, MANY_IN_FLIGHT, UNLIMITED, Bench, Round
from harness.cluster import Setup
from harness.figures import Failure
from harness.usage import peak_mib

# The workload that creates each kind of backlog.
BACKLOGS = {"retrying": "flaky", "sleeping": "wake", "delayed": "finish", "queued": "queued", "held": "finish"}
# The workload of each overload.
OVERLOADS = {"overload": "steps", "overload-echo": "echo", "overload-counter": "counter", "overload-hot": "hot"}
OVERLOAD_PERIODS = 5
# Long enough to include compactions.
DRAIN_SECONDS = 60
JOURNALS = 10_000
INCIDENTS = "/api/v1/incidents"
HELD = "service:Bench/finish"
# With the default, all calls that the load generator can have in flight would wait, and none would be refused.
REFUSING = Setup(settings={"ABIDE_WORKER__INVOKER__WAITING_CALLS_LIMIT": "512"})


def measure_backlog(measuring: Round, kind: str) -> None:
    arguments = measuring.arguments
    with measuring.bench() as bench:
        Backlog(bench, kind, arguments.backlog, arguments.duration, arguments.input_bytes).measure()


@dataclass
class Backlog:
    """Measures a healthy handler beside `size` waiting invocations of one kind, and how fast these drain."""

    bench: Bench
    kind: str
    size: int
    seconds: float
    input_bytes: int

    def measure(self) -> None:
        workload = BACKLOGS[self.kind]
        self.bench.call("Bench/recover", True)
        normal_rate = self.bench.load(workload, self.options(), self.seconds, 2)["rate"]
        self.bench.call("Bench/recover", False)
        alone = self.bench.load("steps", LOW_RATE, self.seconds, 2)
        release = self.fill(workload)
        beside = self.bench.load("steps", LOW_RATE, self.seconds, 2)
        self.note("median beside / alone", "", beside["p50_ms"] / alone["p50_ms"])
        self.note("p99 beside / alone", "", beside["p99_ms"] / alone["p99_ms"])
        self.note("memory before the kill", "MiB", peak_mib(self.bench.cluster.running))
        if self.kind == "retrying":
            self.measure_incidents()
        killed = self.bench.load_with_kill("steps", LOW_RATE)
        self.bench.cluster.start()
        self.note("slowest call after a kill", "ms", killed["max_ms"])
        self.note("errors after a kill", "calls", killed["errors"] + killed["refused"])
        release()
        drain_rate = self.drain_rate()
        self.note("normal rate", "per s", normal_rate)
        self.note("drain", "per s", drain_rate)
        self.note("drain / normal rate", "", drain_rate / normal_rate)
        self.note("memory", "MiB", peak_mib(self.bench.cluster.running))

    def measure_incidents(self) -> None:
        try:
            incidents = json.loads(self.bench.admin("GET", INCIDENTS))["incidents"]
        except HTTPError as error:
            if error.code != HTTPStatus.NOT_FOUND:
                raise
            # The peer lacks the route.
            print(f"not measured: this server has no {INCIDENTS}", file=sys.stderr)
            return
        self.note("counted in incidents / backlog", "", sum(incident["count"] for incident in incidents) / self.size)
        self.note("list of incidents", "ms", self.bench.admin_ms("GET", INCIDENTS))

    def options(self) -> list[str]:
        return [*IN_FLIGHT, "--padding", str(self.input_bytes)]

    def fill(self, workload: str) -> Callable[[], object]:
        """Creates the backlog, and returns what ends its wait."""
        if self.kind == "held":
            self.bench.admin("PATCH", "/limits/rules", [{"pattern": HELD, "paused": True}])
            self.send(workload, self.size, [])
            return lambda: self.bench.admin("POST", "/limits/rules/bulk-delete", [{"pattern": HELD}])
        if self.kind in ("retrying", "queued"):
            self.send(workload, self.size, [])
            return self.recover
        # A sample that waits for a day shows how long the others need. They are all due at once.
        sample = self.size // 20
        took = self.send(workload, sample, until(time.time() + 24 * 3600))
        due = time.time() + 23 * took + self.seconds + 40
        self.send(workload, self.size, until(due))
        if due < time.time() + self.seconds + 20:
            raise Failure("the backlog took too long to create; use a quieter machine")
        return lambda: time.sleep(max(0, due - time.time()))

    def recover(self) -> None:
        self.bench.call("Bench/recover", True)

    def send(self, workload: str, count: int, options: list[str]) -> float:
        """Sends invocations. Returns the seconds until the cluster has done all that it can do for them."""
        start = time.monotonic()
        line = self.bench.load_with_errors(workload, [*self.options(), "--send", "--count", str(count), *options], UNLIMITED, 0)
        if line["errors"]:
            self.note("errors of sends", "calls", line["errors"])
        # First attempts can be up to ten seconds behind.
        while self.bench.load_with_errors("echo", LOW_RATE, 1, 0)["cpu_s"] > 0.5 and time.monotonic() < start + 2 * line["duration_s"]:
            pass
        return time.monotonic() - start

    def drain_rate(self) -> float:
        """Waits until invocations end, and measures their rate until the time is over or half have ended."""
        before = self.bench.call("Bench/finished", 0)
        while (first := self.bench.call("Bench/finished", 0)) < before + self.size // 100:
            time.sleep(0.1)
        start = time.monotonic()
        while (last := self.bench.call("Bench/finished", 0)) < before + self.size // 2:
            if time.monotonic() > start + DRAIN_SECONDS:
                break
            time.sleep(0.5)
        return float(last - first) / (time.monotonic() - start)

    def note(self, what: str, unit: str, value: float) -> None:
        self.bench.note(f"{self.kind}: {what}", unit, value)


def until(seconds: float) -> list[str]:
    return ["--until", str(int(seconds * 1000))]


def measure_overload(measuring: Round, name: str) -> None:
    with measuring.bench(REFUSING) as bench:
        overload(bench, OVERLOADS[name], measuring.arguments.duration)


def overload(bench: Bench, workload: str, seconds: float) -> None:
    """Offers three times the best rate of a workload. Both loads alternate, because the speed of a machine varies."""

    def rate(options: list[str]) -> float:
        return bench.load_with_errors(workload, options, seconds / 2, 1)["rate"]

    fastest = max(IN_FLIGHT, MANY_IN_FLIGHT, key=rate)
    rates, lines = [rate(fastest)], []
    epochs = sum_of_epochs(bench)
    for _ in range(OVERLOAD_PERIODS):
        lines.append(bench.load_with_errors(workload, ["--rate", str(3 * statistics.mean(rates))], seconds, 5))
        rates.append(rate(fastest))
    case, best = f"overload of {workload}", statistics.mean(rates)
    bench.note(f"{case}: best rate", "per s", best)
    bench.note(f"{case}: completed / best rate", "", statistics.mean(line["rate"] for line in lines) / best)
    bench.note(f"{case}: the same in the worst period", "", min(line["rate"] for line in lines) / best)
    bench.note(f"{case}: median of completed calls", "ms", statistics.median(line["p50_ms"] for line in lines))
    bench.note(f"{case}: p99 of refusals, worst period", "ms", max(line["refused_p99_ms"] for line in lines))
    bench.note(f"{case}: errors", "calls", sum(line["errors"] for line in lines))
    after = sum_of_epochs(bench)
    if epochs is not None and after is not None:
        bench.note(f"{case}: moved leaders", "", after - epochs)


def measure_lasting_overload(measuring: Round, workload: str) -> None:
    """Offers three times the best rate for a minute, on the defaults, with clients that wait ten seconds."""
    with measuring.bench() as bench:
        best = max(bench.load(workload, options, 5, 2)["rate"] for options in (IN_FLIGHT, MANY_IN_FLIGHT))
        # Each client needs a file and a port, and some connections to other nodes are idle.
        clients = min(resource.getrlimit(resource.RLIMIT_NOFILE)[0] * 9 // 10, 60_000)
        line = bench.load_with_errors(workload, ["--rate", str(3 * best), "--impatient", str(clients), "--deadline", "10"], 60, 0)
        case = f"lasting overload of {workload}"
        bench.note(f"{case}: best rate", "per s", best)
        for period in range(6):
            bench.note(f"{case}: completed / best rate, from {10 * period} s", "", line[f"rate_{period}"] / best)
        for figure in ("left", "refused", "errors"):
            bench.note(f"{case}: {figure}", "calls", line[figure])


def sum_of_epochs(bench: Bench) -> int | None:
    if not bench.cluster.side.is_abide:
        return None
    stats = json.loads(bench.admin("GET", "/api/v1/cluster/stats"))
    return sum(int(partition["epoch"]) for partition in stats["partitions"])


def measure_release(measuring: Round) -> None:
    with measuring.bench() as bench:
        check_and_search(bench, measuring.arguments.stored)


def check_and_search(bench: Bench, stored: int) -> None:
    """Checks journals with three steps, in pages as `abide` does, and searches among many invocations."""
    bench.load("steps", [*IN_FLIGHT, "--count", str(JOURNALS)], UNLIMITED, 0)
    deployment = json.loads(bench.admin("GET", "/services/Bench"))["deployment_id"]
    path, after, compatible = "/api/v1/invocations?handler=steps&order=id&limit=100", "", 0
    start = time.monotonic()
    while True:
        page = json.loads(bench.admin("GET", path + after))
        body = {"invocation_ids": [found["id"] for found in page["invocations"]]}
        results = json.loads(bench.admin("POST", f"/api/v1/deployments/{deployment}/replays", body))["results"]
        compatible += sum(result["verdict"] == "compatible" for result in results)
        if not page["next"]:
            break
        after = f"&after={page['next']}"
    bench.note("release: checked journals", "per s", compatible / (time.monotonic() - start))
    bench.note("release: compatible / all journals", "", compatible / JOURNALS)
    bench.call("Bench/echo", 1, key="needle")
    bench.load("counter", [*IN_FLIGHT, "--count", str(stored)], UNLIMITED, 0)
    for what, name in {"an idempotency key": "needle", "one of 1,000 object keys": "key-7"}.items():
        path = f"/api/v1/invocations?q={name}"
        if not json.loads(bench.admin("GET", path))["invocations"]:
            raise Failure(f"the search for {what} found nothing")
        bench.note(f"release: search for {what}", "ms", bench.admin_ms("GET", path))
