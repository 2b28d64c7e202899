"""A plugin of pytest that starts Abide as a process wherever the SDK's tests start a container of Restate.

It also judges the run: each test must pass, except those in REFUSED, which must fail for their known reason.
"""

import os
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Generator
from contextlib import ExitStack
from typing import Any

import pytest
from restate.harness import RestateContainer

TESTS = 282
# These attach to an invocation of a private service through the ingress; see docs/reference/compatibility.md.
REFUSED = {
    "tests/agents_signals.py::test_a_wait_returns_the_value_of_the_signal_that_resolves_it",
    "tests/agents_signals.py::test_a_signal_resolves_the_oldest_wait_of_its_name_or_is_dropped_or_kept",
}
REFUSAL = "'code': 404"
HOST = "127.0.0.1"
INGRESS, ADMIN, NODE = 8080, 9070, 5122
START_TIMEOUT_SECONDS = 120

as_expected: set[str] = set()


class Server:
    """A node with the variables that the harness has set for its container."""

    def __init__(self, variables: dict[str, str]) -> None:
        with ExitStack() as stack:
            sockets = {port: stack.enter_context(socket.create_server((HOST, 0))) for port in (INGRESS, ADMIN, NODE)}
            self.ports: dict[int, int] = {port: it.getsockname()[1] for port, it in sockets.items()}
        self.folder = tempfile.TemporaryDirectory()
        own = {
            "ABIDE_BIND_ADDRESS": f"{HOST}:{self.ports[NODE]}",
            "ABIDE_ADVERTISED_ADDRESS": f"{HOST}:{self.ports[NODE]}",
            "ABIDE_INGRESS__BIND_ADDRESS": f"{HOST}:{self.ports[INGRESS]}",
            "ABIDE_ADMIN__BIND_ADDRESS": f"{HOST}:{self.ports[ADMIN]}",
        }
        command = [os.environ["ABIDE_TEST_SERVER"], "--restate-variables"]
        self.process = subprocess.Popen(command, cwd=self.folder.name, env=variables | own)
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        while not (self.responds(INGRESS, "/restate/health") and self.responds(ADMIN, "/health")):
            if self.process.poll() is not None or deadline < time.monotonic():
                self.stop()
                raise RuntimeError("cannot start abide-server; see its output")
            time.sleep(0.05)

    def responds(self, port: int, path: str) -> bool:
        try:
            with urllib.request.urlopen(f"http://{HOST}:{self.ports[port]}{path}", timeout=10):
                return True
        except OSError:
            return False

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self.folder.cleanup()


def start(container: Any, stream_logs: bool = False) -> Any:
    container.server = Server(container.env)
    return container


def pytest_configure() -> None:
    # A job in the background ignores SIGINT. Its children would inherit that, and one test interrupts a child.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    patch = pytest.MonkeyPatch()
    patch.setattr("testcontainers.core.container.DockerClient", lambda **_: None)
    patch.setattr(RestateContainer, "start", start)
    patch.setattr(RestateContainer, "stop", lambda container: container.server.stop())
    patch.setattr(RestateContainer, "get_container_host_ip", lambda _: HOST)
    patch.setattr(RestateContainer, "get_exposed_port", lambda container, port: container.server.ports[port])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if call.when != "call":
        return report
    if item.nodeid not in REFUSED:
        if report.passed:
            as_expected.add(item.nodeid)
    elif call.excinfo is None:
        report.outcome, report.longrepr = "failed", "Abide must refuse to attach to a private service"
    elif REFUSAL in str(call.excinfo.value):
        report.outcome, report.wasxfail = "skipped", "attaches to a private service"
        as_expected.add(item.nodeid)
    return report


def pytest_sessionfinish(session: pytest.Session) -> None:
    # The SDK skips tests whose libraries are missing.
    expected = session.testscollected if session.config.option.keyword else TESTS
    if len(as_expected) != expected:
        print(f"\n{len(as_expected)} tests have their expected result, instead of {expected}")
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
