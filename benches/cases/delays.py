"""The cases of benches/compare with slow links or slow syncs.

Each latency is also reported as a multiple of the delay, which does not depend on the machine. A call with three steps waits for
five commits, so five is the least possible figure.
"""

from harness.bench import Bench, Round, rate_of
from harness.cluster import Setup, require

from cases.loads import in_flight

ROUND_TRIP_MS = 70
SYNC_MS = 20
SLOWER_ROUND_TRIP_MS = 200
# How long after a change of the links the calls have to be as fast as if the links had always been slow.
ADAPTING_SECONDS = 15
# Each leader starts with a small congestion window, so latencies settle only after some commits.
WARMUP = 4


def measure_slow_links(measuring: Round) -> None:
    round_trip = measuring.arguments.round_trip or ROUND_TRIP_MS
    with measuring.bench(Setup(round_trip_ms=round_trip)) as bench:
        measure_latencies(bench, "slow-links", "round trips", round_trip, measuring.arguments.rate or 200)


def measure_slow_syncs(measuring: Round) -> None:
    sync = measuring.arguments.sync or SYNC_MS
    # Abide opens the files of its log with O_DSYNC, so each write is a sync.
    call = "pwrite64" if measuring.side.is_abide else "fdatasync"
    with measuring.bench(Setup(wrapper=strace_delay(call, sync))) as bench:
        measure_latencies(bench, "slow-syncs", "syncs", sync, measuring.arguments.rate or 100)


def strace_delay(call: str, milliseconds: float) -> list[str]:
    """The command that delays a system call of a server."""
    # With -D, the server keeps the process ID that cluster.sh has noted.
    strace = [require("strace"), "-D", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", f"trace={call}"]
    return [*strace, "-e", f"inject={call}:delay_exit={round(milliseconds * 1000)}"]


def measure_latencies(bench: Bench, case: str, unit: str, delay_ms: float, rate: float) -> None:
    seconds = bench.round.arguments.duration
    alone = bench.load("steps", in_flight(1), seconds / 2, 1)
    hot = bench.load("hot", in_flight(16), seconds / 2, 1)
    steady = bench.load("steps", rate_of(rate), seconds, WARMUP)
    for what, milliseconds in {
        "median of a single call": alone["p50_ms"],
        "median under load": steady["p50_ms"],
        "p90 under load": steady["p90_ms"],
        "call of a hot object": 1000 / hot["rate"],
    }.items():
        bench.note(f"{case}: {what}", unit, milliseconds / delay_ms)


def measure_slower_links(measuring: Round) -> None:
    """Compares links that become slow under load with links that always were."""
    arguments = measuring.arguments
    round_trip, options = arguments.round_trip or SLOWER_ROUND_TRIP_MS, rate_of(arguments.rate or 60)

    def p90(round_trip_before: float) -> float:
        with measuring.bench(Setup(round_trip_ms=round_trip_before)) as bench:
            # Objects reach all partitions, so each leader sees the earlier delay.
            bench.load("counter", options, 3, 0)
            bench.cluster.set_round_trip(round_trip)
            return bench.load("steps", options, arguments.duration, ADAPTING_SECONDS)["p90_ms"]

    became, always = p90(0.1), p90(round_trip)
    measuring.note("slower-links: p90", "round trips", became / round_trip)
    measuring.note("slower-links: p90 / that of links that always were slow", "", became / always)
