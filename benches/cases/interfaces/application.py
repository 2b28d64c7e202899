"""Runs the services of services/interfaces.js, and follows their progress without a request to the measured server."""

import json
import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any

from harness.bench import Round, service, wait_for
from harness.cluster import free_ports
from harness.connections import Connections
from harness.programs import node_command, typescript_packages

from cases.workflows import is_listening

HANDLERS_OF_WIDE_SERVICE = 10
POLL_SECONDS = 0.01


class Application:
    """The running services."""

    def __init__(self, url: str, controls: Connections):
        self.url = url
        self.controls = controls

    def until_ended(self, count: int, job: Callable[[], object]) -> None:
        """Runs a job, and waits until this many more handlers have ended."""
        goal = self.control("progress")["ended"] + count
        job()
        self.wait_for_progress("ended", goal)

    def wait_for_awakeable(self) -> None:
        self.wait_for_progress("awakeables", 1)

    def take_awakeables(self) -> list[str]:
        """The ids of the awakeables that handlers have awaited since the last call."""
        return list(self.control("take-awakeables"))

    def set_broken(self, is_broken: bool) -> None:
        """Decides whether the service `Flaky` fails."""
        self.control("set-broken", is_broken)

    def serve_wide(self, handlers: int) -> str:
        """Starts another deployment with this many handlers, and returns its URL."""
        port = free_ports(1)
        self.control("serve-wide", {"handlers": handlers, "port": port})
        wait_for("the wide deployment", lambda: is_listening(port), 60)
        return f"http://127.0.0.1:{port}"

    def wait_for_progress(self, counter: str, goal: int) -> None:
        def is_reached() -> bool:
            return bool(self.control("progress")[counter] >= goal)

        wait_for(f"the counter `{counter}` of the services to reach {goal}", is_reached, self.controls.timeout, POLL_SECONDS)

    def control(self, name: str, argument: object = None) -> Any:
        return json.loads(self.controls.post(f"/{name}", argument))


@contextmanager
def running_application(measuring: Round, timeout: float) -> Iterator[Application]:
    with measuring.folder() as folder:
        command = node_command("interfaces.js", typescript_packages(), folder)
        port = free_ports(2)
        controls = Connections(f"http://127.0.0.1:{port + 1}", timeout)
        with service(command, {"PATH": os.environ["PATH"], "PORT": str(port)}), closing(controls):
            wait_for("the services", lambda: is_listening(port + 1), 60)
            yield Application(f"http://127.0.0.1:{port}", controls)
