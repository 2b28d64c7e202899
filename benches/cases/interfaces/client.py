"""Uses a node as its users do: through the ingress, the admin API and the command lines."""

import json
import shlex
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from harness.bench import wait_for
from harness.cluster import Cluster
from harness.connections import Connections
from harness.figures import Failure
from harness.programs import Programs, peer_commands


class Command(NamedTuple):
    """The command lines for one purpose. The peer has none for some."""

    abide: str
    peer: str | None = None

    @staticmethod
    def official(line: str) -> "Command":
        """A command of the official command line, which both servers answer."""
        return Command(line, line)


class Client:
    """A client of the first node of a cluster."""

    def __init__(self, cluster: Cluster, programs: Programs, timeout: float):
        self.cluster = cluster
        self.timeout = timeout
        self.ingress = Connections(cluster.ingress(0), timeout)
        self.admin = Connections(cluster.admin(0), timeout)
        self.node = Connections(cluster.url("NODE", 0), timeout)
        self.programs = peer_commands() | {path.name: beside(cluster.side.server, path) for path in (programs.cli, programs.ctl)}

    def call(self, target: str, argument: object = None, key: str | None = None) -> Any:
        """Calls a handler, with an optional idempotency key."""
        answer = self.ingress.post(f"/{target}", argument, key)
        return json.loads(answer) if answer else None

    def expect(self, target: str, argument: object, expected: object) -> None:
        """Calls a handler and checks its result."""
        if self.call(target, argument) != expected:
            raise Failure(f"{target} had a wrong result")

    def send(self, target: str, argument: object = None, key: str | None = None) -> str:
        """Starts an invocation and returns its id."""
        return str(self.call(f"{target}/send", argument, key)["invocationId"])

    def insist(self, job: Callable[[], object]) -> None:
        """Repeats a job until it succeeds, as a client does while a server or a deployment starts."""

        def succeeds() -> bool:
            with suppress(Failure):
                job()
                return True
            return False

        wait_for("a successful call", succeeds, self.timeout, 0.02)

    def sql(self, query: str) -> bytes:
        return self.admin.post("/query", {"query": query})

    def wait_for_status(self, count: int, service: str, status: str) -> None:
        """Waits until exactly this many invocations of a service have a status."""
        query = f"select count(*) as n from sys_invocation_status where target_service_name = '{service}' and status = '{status}'"
        expected = [{"n": count}]
        wait_for(f"{count} {status} invocations of {service}", lambda: json.loads(self.sql(query)).get("rows") == expected, self.timeout)

    def line_of(self, command: Command) -> str | None:
        return command.abide if self.cluster.side.is_abide else command.peer

    def run(self, line: str) -> bytes:
        """Runs a command line and returns its output."""
        name, *arguments = shlex.split(line)
        command: list[str | Path] = [self.programs[name], *arguments]
        try:
            done = subprocess.run(
                command, env=self.environment(), stdin=subprocess.DEVNULL, capture_output=True, timeout=self.timeout, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise Failure(f"`{line}` timed out after {self.timeout} s") from error
        # This command exits with status 1 if it has found an incident.
        has_incidents = arguments == ["incidents"] and done.returncode == 1 and done.stdout
        if done.returncode != 0 and not has_incidents:
            raise Failure(f"`{line}` exited with status {done.returncode}: {(done.stderr + done.stdout)[:300]!r}")
        return done.stdout

    def close(self) -> None:
        for connections in (self.ingress, self.admin, self.node):
            connections.close()

    def environment(self) -> dict[str, str]:
        """The commands see no settings of the user."""
        admin = self.cluster.admin(0)
        node = self.cluster.url("NODE", 0)
        return {
            "HOME": str(self.cluster.folder),
            "DO_NOT_TRACK": "1",
            "ABIDE_ADMIN_URL": admin,
            "RESTATE_ADMIN_URL": admin,
            "ABIDECTL_ADDRESS": node,
            "RESTATECTL_ADDRESS": node,
        }


def beside(server: Path, program: Path) -> Path:
    """An older server is measured with its own command lines, if they are in its folder."""
    own = server.with_name(program.name)
    return own if own.is_file() else program
