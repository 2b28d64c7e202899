"""The cases of benches/compare that count work, which varies far less between runs than a rate does."""

import re
import signal
import subprocess
import tempfile
from pathlib import Path

from harness.bench import IN_FLIGHT, UNLIMITED, WARMUP, Round
from harness.cluster import Setup, require
from harness.figures import Failure
from harness.programs import WORK

from cases.loads import in_flight

COUNTED_CALLS = 1500
SYSTEM_CALLS = "raw_syscalls:sys_enter"


def measure_instructions(measuring: Round) -> None:
    """Counts the instructions outside the kernel, on one node with one partition. The profile of each load stays in .bench."""
    control = require("callgrind_control")
    with tempfile.TemporaryDirectory() as folder:
        callgrind = [require("valgrind"), "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={folder}/profile"]
        with measuring.bench(Setup(nodes=1, settings={"ABIDE_DEFAULT_NUM_PARTITIONS": "1"}, wrapper=callgrind)) as bench:

            def tell(command: str) -> None:
                subprocess.run([control, command, str(bench.cluster.running[0])], check=True, capture_output=True)

            tell("--instr=on")
            for number, workload in enumerate(["steps", "echo"], 1):
                bench.load(workload, [*in_flight(64), "--count", "300"], UNLIMITED, 0)
                tell("--zero")
                calls = bench.load(workload, [*in_flight(64), "--count", str(COUNTED_CALLS)], UNLIMITED, 0)["succeeded"]
                tell("--dump")
                profile = Path(f"{folder}/profile.{number}").read_text()
                (WORK / f"callgrind.{measuring.side.name}.{workload}").write_text(profile)
                bench.note(f"{workload} instructions", "per call", find_count(r"^totals: (\d+)", profile) / calls)


def measure_system_calls(measuring: Round) -> None:
    perf = [require("perf"), "stat", "--field-separator", ",", "--event", SYSTEM_CALLS]
    with measuring.bench() as bench:
        for name, options in {"steps-1": in_flight(1), "steps-256": IN_FLIGHT}.items():
            bench.load("steps", options, WARMUP, 0)
            pids = ",".join(map(str, bench.cluster.running))
            with subprocess.Popen([*perf, "--pid", pids], stderr=subprocess.PIPE, text=True) as counting:
                try:
                    calls = bench.load("steps", options, measuring.arguments.duration, 0)["succeeded"]
                finally:
                    counting.send_signal(signal.SIGINT)
                count = find_count(rf"^(\d+),,{SYSTEM_CALLS}", counting.communicate()[1])
            bench.note(f"{name} system calls", "per call", count / calls)


def find_count(pattern: str, output: str) -> int:
    found = re.search(pattern, output, re.MULTILINE)
    if not found:
        raise Failure(f"the tool has counted nothing: {output[:1000]}")
    return int(found[1])
