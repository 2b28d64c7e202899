"""The cases of benches/compare that run applications as users write them. Start at `measure_applications`.

Each load makes a fixed number of calls and checks their results. It reports what one call costs the servers and the service.
"""

import http.client
import json
import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from typing import NamedTuple

from harness.bench import Bench, Round, service, wait_for
from harness.cluster import free_ports
from harness.figures import Failure
from harness.programs import fastapi_command, hono_packages, node_command
from harness.usage import processor_seconds

from cases.workflows import is_listening

CHATS = 64
IDLE_SECONDS = 3


class Client:
    """A connection to the ingress of one node, for the calls to one deployment."""

    def __init__(self, url: str, prefix: str):
        self.connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=300)
        self.prefix = prefix

    def call(self, path: str, argument: object, key: str | None = None) -> object:
        headers = {"content-type": "application/json"} | ({"idempotency-key": key} if key else {})
        self.connection.request("POST", f"/{self.prefix}{path}", json.dumps(argument), headers)
        response = self.connection.getresponse()
        body = response.read()
        if response.status >= 300:
            raise Failure(f"{path} has answered {response.status}: {body[:200]!r}")
        return json.loads(body)

    def close(self) -> None:
        self.connection.close()


# Makes the call with this number, and returns whether its result is right.
Job = Callable[[Client, int], bool]


def steps(client: Client, number: int) -> bool:
    return client.call("Tasks/steps", number) == number + 3


def keyed_steps(client: Client, number: int) -> bool:
    return client.call("Tasks/steps", number, key=f"key{number}") == number + 3


def approval(client: Client, number: int) -> bool:
    client.call(f"Approval/{number}/approve/send?delay=100ms", number)
    return client.call(f"Approval/{number}/run", None) == number + 2


def chat(client: Client, number: int) -> bool:
    return client.call(f"Chat/{number % CHATS}/add", number) is True


def agent(count: int) -> Job:
    return lambda client, number: client.call("Tasks/agent", {"seed": number, "count": count}) == count


class Load(NamedTuple):
    # `Http2`, `Requests` and `Hono` are in application.js, and `FastApi` is in application.py.
    server: str
    job: Job
    calls: int
    in_flight: int


APPLICATIONS = {
    "app-steps": Load("Http2", steps, 2400, 64),
    "app-idempotent": Load("Http2", keyed_steps, 2400, 64),
    "app-approval": Load("Http2", approval, 640, 32),
    "app-state": Load("Http2", chat, 640, 16),
    "agent": Load("Http2", agent(100), 48, 8),
    "agent-requests": Load("Requests", agent(100), 16, 8),
    "agent-hono": Load("Hono", agent(100), 48, 8),
    "agent-fastapi": Load("FastApi", agent(100), 16, 8),
    "agent-1000": Load("Http2", agent(1000), 8, 8),
    "agent-hono-1000": Load("Hono", agent(1000), 8, 8),
}


class Application(NamedTuple):
    """A running service. `counts` is the URL of the number of its attempts, and of the bytes that it has received."""

    pid: int
    counts: str


def measure_applications(measuring: Round, names: list[str]) -> None:
    if measuring.side.is_secure:
        raise Failure("the applications do not support TLS")
    with measuring.bench() as bench:
        idle = idle_cores(bench)
        first = 0
        for server in dict.fromkeys(APPLICATIONS[name].server for name in names):
            with registered(bench, server) as application:
                for name in (name for name in names if APPLICATIONS[name].server == server):
                    measure(bench, name, application, idle, first)
                    first += 2 * APPLICATIONS[name].calls


def idle_cores(bench: Bench) -> float:
    """The CPU that the servers use without calls, which is not a cost of a call."""
    time.sleep(IDLE_SECONDS)
    before = processor_seconds(bench.cluster.running)
    time.sleep(IDLE_SECONDS)
    return (processor_seconds(bench.cluster.running) - before) / IDLE_SECONDS


@contextmanager
def registered(bench: Bench, server: str) -> Iterator[Application]:
    folder = bench.cluster.folder / server
    folder.mkdir()
    port = free_ports(2)
    is_python = server == "FastApi"
    command = fastapi_command("application:app", port) if is_python else node_command("application.js", hono_packages(), folder)
    with service(command, {"PATH": os.environ["PATH"], "PORT": str(port), "SERVER": server, "RESTATE_LOGGING": "ERROR"}) as process:
        wait_for(f"the service {server}", lambda: is_listening(port), 60)
        # The peer streams whenever the service offers it, and ignores the last field.
        options = {"use_http_11": server != "Http2", "stream_http_11": server in ("Hono", "FastApi")}
        bench.admin("POST", "/deployments", {"uri": f"http://127.0.0.1:{port}/restate", **options})
        wait_for(f"all nodes to know {server}", lambda: is_known(bench, server), 30)
        yield Application(process.pid, f"http://127.0.0.1:{port if is_python else port + 1}/counts")


def is_known(bench: Bench, server: str) -> bool:
    with suppress(Failure):
        run(bench, Load(server, agent(1), calls=0, in_flight=len(bench.cluster.nodes)), bench.cluster.nodes)
        return True
    return False


def measure(bench: Bench, name: str, application: Application, idle: float, first: int) -> None:
    """Measures the calls with the numbers from `first` on. A third as many calls precede them, to warm the service up."""
    load = APPLICATIONS[name]

    def usage() -> dict[tuple[str, str], float]:
        counts = json.loads(bench.cluster.request(application.counts))
        servers = processor_seconds(bench.cluster.running) - idle * time.monotonic()
        own = processor_seconds([application.pid])
        return {
            ("attempts", "per call"): counts["attempts"],
            ("received by the service", "kB per call"): counts["bytes"] / 1000,
            ("CPU of the servers", "ms per call"): servers * 1000,
            ("CPU of the service", "ms per call"): own * 1000,
            ("CPU of both", "ms per call"): (servers + own) * 1000,
        }

    run(bench, load, range(first + load.calls, first + load.calls * 4 // 3))
    before = usage()
    run(bench, load, range(first, first + load.calls))
    for (what, unit), value in usage().items():
        bench.note(f"{name} {what}", unit, (value - before[what, unit]) / load.calls)


def run(bench: Bench, load: Load, numbers: range) -> None:
    def work(index: int) -> bool:
        with closing(Client(bench.cluster.ingress(index % len(bench.cluster.nodes)), load.server)) as client:
            return all(load.job(client, number) for number in numbers[index :: load.in_flight])

    with ThreadPoolExecutor(load.in_flight) as pool:
        if not all(pool.map(work, range(load.in_flight))):
            raise Failure("a call had a wrong result")
    # Followers apply the log later.
    time.sleep(0.3)
