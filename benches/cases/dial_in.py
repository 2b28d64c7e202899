"""The case `dial-in` of benches/compare: what a tunnel costs. Start at `measure_dial_in`."""

import json
import os
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from harness.bench import IN_FLIGHT, Bench, Line, Round, service, wait_for
from harness.cluster import free_ports
from harness.figures import Failure
from harness.programs import node_command, typescript_packages
from harness.usage import resident_mib

from cases.workflows import is_listening

IDLE_TUNNELS = 1000
# Long enough for Node.js to compile the hot code, and for a registration to reach all nodes.
WARMUP = 4
# Each kind runs first once, so that a steady drift of the machine or the cluster affects both alike.
ORDER = ["direct", "runner", "runner", "direct"]


class Key(NamedTuple):
    """The output of `abidectl access token create --connect-key`."""

    connect_key: str
    token: str
    environment_id: str
    signing_public_key: str
    tunnel_servers: list[str]


def measure_dial_in(measuring: Round) -> None:
    if measuring.side.is_secure:
        raise Failure("the case does not support TLS")
    packages = typescript_packages()
    with measuring.bench() as bench:
        key = create_key(bench)
        folder = bench.cluster.folder / "typescript"
        folder.mkdir()
        typescript = node_command("services.js", packages, folder)
        # After a load, the tunnels would reuse the memory that it has freed.
        measure_idle_tunnels(bench, typescript, key)

        port = free_ports(1)
        with service(rust_service(bench, port), environment()), rust_runner(bench, key, "rust"):
            compare(bench, "Rust", port, "rust")
        port = free_ports(1)
        with service(typescript, environment(PORT=str(port))), typescript_runners(typescript, key, "typescript", 1):
            compare(bench, "TypeScript", port, "typescript")


def create_key(bench: Bench) -> Key:
    """A new cluster supports runners shortly after its start."""
    deadline = time.monotonic() + 30
    while True:
        try:
            created = json.loads(bench.cluster.ctl("access", "token", "create", "bench", "--grant", "runner on *", "--connect-key"))
            return Key(*(created[field] for field in Key._fields))
        except Failure:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def measure_idle_tunnels(bench: Bench, typescript: list[str | Path], key: Key) -> None:
    """Reports the growth of the node with the tunnels, and that of the other nodes in the same time."""
    pids = bench.cluster.running
    time.sleep(bench.round.arguments.idle)
    before = [resident_mib([pid]) for pid in pids]
    with typescript_runners(typescript, key._replace(tunnel_servers=key.tunnel_servers[:1]), "idle", IDLE_TUNNELS):
        what = f"{IDLE_TUNNELS} tunnels, which need a limit of 16,000 open files and 512 MiB for each node"
        wait_for(what, lambda: len(ready_tunnels(bench, "idle")) == IDLE_TUNNELS, 180)
        time.sleep(bench.round.arguments.idle)
        growth = [resident_mib([pid]) - mib for pid, mib in zip(pids, before, strict=True)]
        holders = ready_tunnels(bench, "idle")
    if len(holders) != IDLE_TUNNELS:
        raise Failure(f"only {len(holders)} of {IDLE_TUNNELS} tunnels have stayed ready")
    # Nodes get their ids in the order in which they join.
    members = map(json.loads, bench.cluster.ctl("nodes", "list").splitlines())
    name = next(member["name"] for member in members if member["node"] == holders[0])
    bench.note("dial-in, 1,000 idle tunnels: added memory of their node", "MiB", growth.pop(int(name.removeprefix("node")) - 1))
    bench.note("dial-in, 1,000 idle tunnels: added memory of the others", "MiB per node", statistics.mean(growth))


def compare(bench: Bench, language: str, port: int, name: str) -> None:
    """Loads the service at `port` and the runner `name` in turn."""
    wait_for(f"the {language} service and its runner", lambda: is_listening(port) and ready_tunnels(bench, name), 60)
    uris = {"direct": f"http://127.0.0.1:{port}", "runner": f"connect://{name}"}
    lines: dict[str, list[Line]] = {kind: [] for kind in uris}
    for kind in ORDER:
        make_current(bench, uris[kind])
        lines[kind].append(bench.load("steps", IN_FLIGHT, bench.round.arguments.duration, WARMUP))
    rates = {kind: statistics.mean(line["rate"] for line in lines[kind]) for kind in uris}
    for kind in uris:
        bench.note(f"dial-in, {language}, {kind}: rate", "per second", rates[kind])
        bench.note(f"dial-in, {language}, {kind}: CPU of the nodes", "ms per call", statistics.mean(it["cpu_s_per_1000"] for it in lines[kind]))
    bench.note(f"dial-in, {language}: rate of the runner / direct", "", rates["runner"] / rates["direct"])


def make_current(bench: Bench, uri: str) -> None:
    """Sends all new calls to this deployment."""
    deployment = json.loads(bench.admin("POST", "/deployments", {"uri": uri, "force": True}))["id"]
    wait_for(f"calls to go to {uri}", lambda: json.loads(bench.admin("GET", "/services/Bench"))["deployment_id"] == deployment, 10)


def ready_tunnels(bench: Bench, name: str) -> list[str]:
    """The node of each tunnel that takes attempts."""
    names = json.loads(bench.admin("GET", "/api/v1/runners"))["names"]
    return [runner["node"] for it in names if it["name"] == name for runner in it["runners"] if runner["state"] == "ready"]


def rust_service(bench: Bench, port: int) -> list[str | Path]:
    return [bench.round.programs.endpoint, "--listen", f"127.0.0.1:{port}"]


@contextmanager
def rust_runner(bench: Bench, key: Key, name: str) -> Iterator[None]:
    port = free_ports(1)
    command: list[str | Path] = [bench.round.programs.cli, "run", "--connect", name, "--port", str(port), "--drain-timeout", "1s"]
    with service([*command, "--", *rust_service(bench, port)], environment(RESTATE_CONNECT_KEY=key.connect_key)) as runner:
        try:
            yield
        finally:
            # Its service has a process group of its own.
            runner.terminate()
            with suppress(subprocess.TimeoutExpired):
                runner.wait(10)


def typescript_runners(command: list[str | Path], key: Key, name: str, count: int) -> AbstractContextManager[object]:
    """One process with this many runners, each with a tunnel to each server of the key."""
    options = {
        "count": count,
        "tunnelName": name,
        "tunnelServers": key.tunnel_servers,
        "authToken": key.token,
        "environmentId": key.environment_id,
        "signingPublicKey": key.signing_public_key,
    }
    return service(command, environment(RUNNERS=json.dumps(options)))


def environment(**variables: str) -> dict[str, str]:
    """Without the variables of the user, which could name another cluster."""
    return {"PATH": os.environ["PATH"], "RESTATE_LOGGING": "ERROR", **variables}
