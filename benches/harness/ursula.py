"""Builds and runs Ursula, a server of the Durable Streams protocol that replicates with Raft. Start at `ursula_cluster`."""

import os
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http import HTTPStatus
from pathlib import Path
from urllib.error import HTTPError

from harness.bench import service, wait_for
from harness.cluster import free_ports, opener
from harness.programs import WORK

VERSION = "0.11.5"
NODES = [1, 2, 3]
# Of 1, 2, 4, 16, 32 and 64 Raft groups, this number gives the highest rate on two cores.
GROUPS = 16


def ursula_server() -> Path:
    """Installs the server from crates.io into .bench, which takes long only the first time."""
    subprocess.run(["cargo", "install", "ursula", "--version", VERSION, "--locked", "--root", WORK / "ursula"], check=True)
    return WORK / "ursula/bin/ursula"


@contextmanager
def ursula_cluster(server: Path, folder: Path) -> Iterator[list[str]]:
    """Runs three nodes that sync their logs. Yields the URL of a bucket at each of them."""
    first = free_ports(2 * len(NODES))
    ports = {node: first + index for index, node in enumerate(NODES)}
    with ExitStack() as running:
        for node in NODES:
            file = folder / f"node{node}.toml"
            file.write_text(configuration(node, ports, folder / f"data/{node}"))
            # Other variables could name an object store or a collector of traces.
            running.enter_context(service([server, "server", "--config", file], {"PATH": os.environ["PATH"]}))
        buckets = [f"http://127.0.0.1:{port}/bench" for port in ports.values()]
        wait_for("Ursula", lambda: all(is_created(bucket) for bucket in buckets), 60)
        # Each group elects its leader by itself, and refuses streams until then.
        probes = [f"{buckets[0]}/probe-{number}" for number in range(16 * GROUPS)]
        wait_for("the groups of Ursula", lambda: all(is_created(probe) for probe in probes), 60)
        yield buckets


def configuration(node: int, ports: dict[int, int], data: Path) -> str:
    peers = ", ".join(f'{{ node_id = {peer}, url = "http://127.0.0.1:{port}" }}' for peer, port in ports.items())
    return f"""
        [server]
        listen = "127.0.0.1:{ports[node]}"
        admin_listen = "127.0.0.1:{ports[node] + len(ports)}"
        cluster_id = "bench"
        [raft]
        node_id = {node}
        group_count = {GROUPS}
        peers = [{peers}]
        wal = {{ path = "{data}", fsync = "always" }}
    """


def is_created(url: str) -> bool:
    """Creates a bucket or a stream, at the node to which the request is redirected."""
    try:
        with opener(None).open(urllib.request.Request(url, method="PUT"), timeout=5):
            return True
    except HTTPError as error:
        return error.code == HTTPStatus.TEMPORARY_REDIRECT and is_created(error.headers["location"])
    except OSError:
        return False
