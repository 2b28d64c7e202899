"""Starts and stops the nodes of one server on loopback, and sends requests to them. Start at `Cluster.start`."""

import json
import os
import random
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from harness.figures import Failure
from harness.programs import ROOT
from harness.usage import Metrics

# Otherwise busy servers starve the load generator, which then cannot offer an overload and measures its own delay.
BELOW_THE_LOAD = ["nice", "-n", "10"]
# cluster.sh passes these options in variables with the prefix of Abide. The peer has the same ones under its own prefix.
SHAPE_OPTIONS = [
    "NODE_NAME",
    "CLUSTER_NAME",
    "BASE_DIR",
    "AUTO_PROVISION",
    "METADATA_CLIENT__ADDRESSES",
    *(f"{section}{option}" for section in ("", "INGRESS__", "ADMIN__") for option in ("BIND_PORT", "ADVERTISED_ADDRESS")),
]


class Side(NamedTuple):
    """A server to measure. A secure one has TLS and requires tokens."""

    name: str
    server: Path
    ctl: Path
    is_secure: bool = False

    @property
    def is_abide(self) -> bool:
        return self.name not in ("peer", "dbos", "ursula")


@dataclass(frozen=True)
class Setup:
    """What a case needs of its cluster."""

    nodes: int = 3
    # There are ports for this many nodes.
    nodes_max: int = 3
    typescript: bool = False
    snapshots: bool = False
    # Environment variables. Each server reads those with its own prefix.
    settings: dict[str, str] = field(default_factory=dict)
    # Unless it is 0, the nodes reach each other through a relay.
    round_trip_ms: float = 0
    # A command that runs each server, such as valgrind.
    wrapper: list[str] = field(default_factory=list)


class Cluster:
    """The nodes of one side, which a copy of cluster.sh runs in the empty `folder`."""

    def __init__(self, side: Side, folder: Path, setup: Setup):
        self.side = side
        self.nodes, nodes_max = range(setup.nodes), setup.nodes_max
        self.folder = folder
        self.state = folder / ".cluster"
        (folder / "bin").mkdir()
        shutil.copy(ROOT / "cluster.sh", folder)
        server = folder / "bin/abide-server"
        server.write_text(launcher(side, setup.wrapper))
        server.chmod(0o755)
        # The script requires the file, and runs it only for a secure side.
        (folder / "bin/abidectl").symlink_to(side.ctl if side.is_secure else shutil.which("false") or "/bin/false")
        first = free_ports(4 * nodes_max)
        self.ports = {"INGRESS": first, "ADMIN": first + nodes_max, "NODE": first + 2 * nodes_max}
        self.relay = None
        if setup.round_trip_ms:
            self.ports["RELAY"] = first + 3 * nodes_max
            pairs = [f"{self.ports['RELAY'] + index}:{self.ports['NODE'] + index}" for index in range(nodes_max)]
            relay = [sys.executable, str(ROOT / "benches/harness/relay.py"), str(setup.round_trip_ms / 2), *pairs]
            self.relay = subprocess.Popen(relay, stdin=subprocess.PIPE, text=True)
        ports = {f"ABIDE_{kind}_BASE_PORT": str(port) for kind, port in self.ports.items()}
        self.environment = {**os.environ, "DO_NOT_TRACK": "1", "ABIDE_BIN": "bin", **ports, **setup.settings}
        if not side.is_abide and setup.nodes >= 3:
            # By default, the peer keeps one copy, and Abide three.
            self.environment.setdefault("RESTATE_DEFAULT_REPLICATION", "2")
        self.token: str | None = None
        self.http = opener(None)
        self.running: list[int] = []

    def start(self, endpoint: str | None = None) -> float:
        """Starts the nodes that do not run, and registers a new endpoint. Returns the seconds from the start of the first
        node until every node has handled a call."""
        script = self.script("start", *(["--secure"] if self.side.is_secure else []), str(len(self.nodes)))
        try:
            # Otherwise this does not wait for the script, whose checks are no part of the time.
            if self.side.is_secure and not self.token and script.wait() == 0:
                self.read_credentials()
            for index in self.nodes:
                self.wait_until("the ingress", f"{self.ingress(index)}/restate/health")
            if endpoint:
                self.wait_until("the registration", f"{self.admin(0)}/deployments", {"uri": endpoint})
            for index in self.nodes:
                self.wait_until("a first call", f"{self.ingress(index)}/Bench/echo", 1)
            seconds = time.time() - self.pid_file(0).stat().st_mtime
        finally:
            status = script.wait()
        if status != 0:
            raise Failure("cannot start the nodes")
        self.running = [int(self.pid_file(index).read_text()) for index in self.nodes]
        return seconds

    def set_round_trip(self, milliseconds: float) -> None:
        """Makes the links slower."""
        assert self.relay, "the cluster has started with a round trip"
        print(milliseconds / 2, file=self.relay.stdin, flush=True)

    def restart(self) -> float:
        """Kills all nodes and starts them again. Returns the seconds until every node has handled a call."""
        self.kill(*self.nodes)
        return self.start()

    def kill(self, *indexes: int) -> None:
        for script in [self.script("kill", str(index + 1)) for index in indexes]:
            script.wait()
        self.running = [pid for index, pid in enumerate(self.running) if index not in indexes]

    def stop(self) -> None:
        # Servers that collect a profile for scripts/optimize write it when they exit.
        if "LLVM_PROFILE_FILE" in os.environ:
            self.script("stop").wait()
        self.kill(*self.nodes)
        if self.relay:
            self.relay.kill()
            self.relay.wait()

    def request(self, url: str, body: object = None, method: str | None = None, timeout: float = 5, key: str | None = None) -> bytes:
        """Sends bytes as they are, and any other body as JSON. `key` is an idempotency key."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"content-type": "application/octet-stream" if isinstance(body, bytes) else "application/json"}
        if key:
            headers["idempotency-key"] = key
        if self.token:
            headers["authorization"] = f"Bearer {self.token}"
        with self.http.open(urllib.request.Request(url, data, headers, method=method), timeout=timeout) as response:
            return bytes(response.read())

    def ctl(self, *arguments: str) -> str:
        """Runs abidectl against the first node, which has no TLS, and returns its lines of JSON."""
        command: list[str | Path] = [self.side.ctl, "--address", self.url("NODE", 0), "--json", "--yes", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failure(f"abidectl {' '.join(arguments)} failed: {done.stderr}")
        return done.stdout

    def metrics(self) -> Metrics:
        """The metrics of all nodes, which must run. Other servers than Abide have none."""
        urls = [f"{self.url('NODE', index)}/metrics" for index in self.nodes if self.side.is_abide]
        return Metrics([self.request(url, timeout=60).decode() for url in urls])

    def disk_mib(self) -> float:
        """The size of the data of all nodes."""
        # Files that are deleted meanwhile cause an error, but the sum is printed.
        usage = subprocess.run(["du", "-sk", self.state / "data"], capture_output=True, text=True, check=False)
        return int(usage.stdout.split()[0]) / 1024

    def credentials(self) -> list[str]:
        """Options of abide-load."""
        return ["--cacert", str(self.state / "certificates/ca.pem"), "--token", self.token] if self.token else []

    def ingress(self, index: int) -> str:
        return self.url("INGRESS", index)

    def admin(self, index: int) -> str:
        return self.url("ADMIN", index)

    def url(self, kind: str, index: int) -> str:
        return f"{'https' if self.token else 'http'}://127.0.0.1:{self.ports[kind] + index}"

    def script(self, *arguments: str) -> subprocess.Popen[bytes]:
        with open(self.folder / "cluster.log", "ab") as log:
            command = [*BELOW_THE_LOAD, "./cluster.sh", *arguments]
            return subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=log, stderr=log)

    def pid_file(self, index: int) -> Path:
        return self.state / f"pids/node{index + 1}.pid"

    def read_credentials(self) -> None:
        certificates = self.state / "certificates"
        tls = ssl.create_default_context(cafile=certificates / "ca.pem")
        tls.load_cert_chain(certificates / "operator.pem", certificates / "operator.key")
        self.http = opener(tls)
        self.token = (self.state / "admin-token").read_text().strip()

    def wait_until(self, what: str, url: str, body: object = None, seconds: float = 60) -> None:
        """Repeats a request until it succeeds."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            with suppress(OSError):
                self.request(url, body)
                return
            time.sleep(0.01)
        raise Failure(f"timed out after {seconds} s waiting for {what}")


def launcher(side: Side, wrapper: list[str]) -> str:
    """The script that cluster.sh runs in place of abide-server."""
    lines = ["#!/bin/sh"]
    if not side.is_abide:
        lines += [f'[ -z "$ABIDE_{option}" ] || export RESTATE_{option}="$ABIDE_{option}"' for option in SHAPE_OPTIONS]
        lines.append("export RESTATE_INGRESS__BIND_IP=127.0.0.1 RESTATE_ADMIN__BIND_IP=127.0.0.1")
    lines.append(f'exec {shlex.join([*wrapper, str(side.server)])} "$@"')
    return "\n".join(lines) + "\n"


def require(program: str) -> str:
    """The path of a program that a case needs."""
    found = shutil.which(program)
    if not found:
        raise Failure(f"{program} is not installed")
    return found


def opener(tls: ssl.SSLContext | None) -> urllib.request.OpenerDirector:
    """An HTTP client that ignores the proxies of the environment."""
    return urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))


def free_ports(count: int) -> int:
    """The first of `count` consecutive free ports, below those that the kernel takes for outgoing connections."""
    while True:
        first = random.randrange(11_000, 31_000)
        with suppress(OSError):
            for port in range(first, first + count):
                socket.create_server(("127.0.0.1", port)).close()
            return first
