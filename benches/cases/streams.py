"""The cases of benches/compare for streams. Start at `measure_streams`, which also runs on Ursula."""

import math
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from harness.bench import LOW_RATE, WARMUP, Bench, Line, Round, result_of
from harness.figures import quotient
from harness.ursula import ursula_cluster

from cases.loads import COSTS


def measure_streams(measuring: Round) -> None:
    """Measures the rate of appends to 500 streams, and the delay from an append to 100 readers."""
    with stream_urls(measuring) as urls:
        delay = run_load(measuring, urls, "delay", "--readers", "100")
        measuring.note("from an append to 100 readers, median", "ms", delay["p50_ms"])
        measuring.note("from an append to 100 readers, p99", "ms", delay["p99_ms"])
        appends = run_load(measuring, urls, "appends")
        measuring.note("appends to 500 streams", "per second", appends["rate"])
        measuring.note("refused appends to 500 streams", "", appends["refused"])


def measure_tokens(measuring: Round) -> None:
    """Counts what an append of 100 bytes costs, with one reader and with a thousand."""
    with measuring.bench() as bench:
        urls = enable_streams(bench)
        for readers in (1, 1000):
            # A reader also costs a record when it connects, so only the difference between a short and a long run counts.
            short, long = (costs_of_tokens(measuring, bench, urls, readers, seconds) for seconds in (1, 11))
            for what, unit, _ in COSTS:
                cost = quotient(long[what] - short[what], long["appends"] - short["appends"])
                bench.note(f"{what} with {readers} readers", unit.replace("call", "append"), cost)


def costs_of_tokens(measuring: Round, bench: Bench, urls: list[str], readers: int, seconds: int) -> dict[str, float]:
    before = bench.cluster.metrics()
    with start_load(measuring, urls, seconds, "delay", "--readers", str(readers)) as running:
        appends = result_of(running)["appends"]
    after = bench.cluster.metrics()
    return {"appends": appends} | {what: after.since(before, counter) or math.nan for what, _, counter in COSTS}


def measure_flood(measuring: Round) -> None:
    """Measures small calls without and with 256 writers of one stream."""
    with measuring.bench() as bench:
        urls, seconds = enable_streams(bench), measuring.arguments.duration
        usual = bench.load("echo", LOW_RATE, seconds, WARMUP)
        with start_load(measuring, urls, seconds, "appends", "--writers", "256", "--streams", "1") as flood:
            beside = bench.load("echo", LOW_RATE, seconds, WARMUP)
            bench.note("appends to a flooded stream", "per second", result_of(flood)["rate"])
        bench.note("small calls beside a flooded stream: median / usual median", "", quotient(beside["p50_ms"], usual["p50_ms"]))
        bench.note("small calls beside a flooded stream: refused", "calls", beside["refused"])


@contextmanager
def stream_urls(measuring: Round) -> Iterator[list[str]]:
    """Runs a cluster of the side. The name of a stream is appended to one of the URLs, in which `{key}` becomes a number."""
    if measuring.side.name == "ursula":
        with measuring.folder() as folder, ursula_cluster(measuring.side.server, folder) as buckets:
            yield [f"{bucket}/{{key}}-" for bucket in buckets]
    else:
        with measuring.bench() as bench:
            yield enable_streams(bench)


def enable_streams(bench: Bench) -> list[str]:
    bench.admin("PATCH", "/services/Bench", {"streams": True, "stream_size_limit": 0})
    return [f"{bench.cluster.ingress(index)}/api/v1/streams/Bench/{{key}}/" for index in bench.cluster.nodes]


def run_load(measuring: Round, urls: list[str], *load: str) -> Line:
    with start_load(measuring, urls, measuring.arguments.duration, *load) as running:
        return result_of(running)


@contextmanager
def start_load(measuring: Round, urls: list[str], seconds: float, *load: str) -> Iterator[subprocess.Popen[bytes]]:
    options = ["--urls", ",".join(urls), "--seconds", str(int(seconds))]
    with measuring.start_generator([measuring.programs.stream_load, *options, *load]) as running:
        yield running
