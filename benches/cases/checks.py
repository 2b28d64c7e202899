"""The case of benches/compare that checks a build, to show that the time grows only with the number of journals."""

import subprocess
import time
from pathlib import Path

from harness.bench import Bench, Round
from harness.cluster import Setup
from harness.figures import Failure
from harness.programs import node_command, typescript_packages
from harness.usage import resident_mib

SIZES = (1_000, 10_000)
# Ten times as many journals may take this many times as long.
RATIO_MAX = 12
SAMPLE_SECONDS = 0.05


def measure_checks(measuring: Round) -> None:
    with measuring.bench(Setup(typescript=True)) as bench, measuring.folder() as folder:
        build = node_command("services.js", typescript_packages(), folder)
        seconds = []
        for before, size in zip((0, *SIZES), SIZES, strict=False):
            bench.fill("steps", size - before)
            seconds.append(check(bench, build, size))
        ratio = seconds[1] / seconds[0]
        bench.note("check of ten times as many journals", "times as long", ratio)
        if ratio > RATIO_MAX:
            raise Failure(f"the check of ten times as many journals takes {ratio:.1f} times as long")


def check(bench: Bench, build: list[str | Path], size: int) -> float:
    """Runs the whole command, which includes the start of the build. Returns the time in seconds."""
    target = ["--admin", bench.cluster.admin(0), *bench.cluster.credentials()]
    command = [bench.round.programs.cli, *target, "deployments", "check", "--", *build]
    peak_mib = 0.0
    start = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        while process.poll() is None:
            peak_mib = max(peak_mib, resident_mib([process.pid]))
            time.sleep(SAMPLE_SECONDS)
        summary, _ = process.communicate()
    seconds = time.monotonic() - start
    # The start of the cluster has added a few calls.
    if process.returncode != 0 or int(summary.split()[0]) < size:
        raise Failure(f"the check has not passed {size} journals: {summary}")
    bench.note(f"check of {size:,} journals", "s", seconds)
    bench.note(f"check of {size:,} journals: peak memory of the command", "MiB", peak_mib)
    return seconds
