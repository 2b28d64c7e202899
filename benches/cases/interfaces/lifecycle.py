"""The rows that start, stop and copy a node. The cost of a start is all that the new processes have used."""

import os
import shlex
import signal
import time
from contextlib import closing, suppress
from functools import partial

from harness.cluster import Cluster, Setup
from harness.connections import in_parallel
from harness.figures import Failure
from harness.usage import exact_processor_seconds

from cases.interfaces.client import Client
from cases.interfaces.meter import Cost, Row
from cases.interfaces.queries import QUERIES
from cases.interfaces.trial import Group, Trial

# This many keys reach nearly all partitions.
KEYS = 100
KEYS_IN_FLIGHT = 16
# A node does part of the work of its start after its first calls.
AFTER_START_SECONDS = 2
SCANS_AFTER_RESTART = {f"restarted-{name}": QUERIES[name] for name in ("sql-group-by-handler", "sql-journal-scan", "sql-state-like")}


def measure_restarts(trial: Trial) -> None:
    cluster = trial.client.cluster
    cluster.kill(0)
    trial.meter.note_cost(Row("restart-after-kill"), start(trial.client))
    time.sleep(AFTER_START_SECONDS)
    trial.meter.note_cost(Row("stop"), stop(trial.client))
    trial.meter.note_cost(Row("restart"), start(trial.client))


def measure_scans_after_restart(trial: Trial) -> None:
    """All rows are then in files, like most rows of an older store. The peer reads those faster than rows in memory."""
    stop(trial.client)
    start(trial.client)
    trial.meter.settle()
    for name, query in SCANS_AFTER_RESTART.items():
        trial.measure_query(Row(name), query)


def measure_backup(trial: Trial) -> None:
    """The peer has no backups."""
    if not trial.client.cluster.side.is_abide:
        return
    measuring = trial.meter.round
    backups = shlex.quote(str(trial.client.cluster.folder / "backups"))
    trial.meter.settle()
    trial.meter.once(Row("backup"), partial(trial.client.run, f"abidectl backup create --to {backups}"))
    if not trial.meter.wants("restore"):
        return
    with (
        measuring.folder() as folder,
        measuring.cluster(Setup(nodes=1, settings={"ABIDE_AUTO_PROVISION": "false"}), folder) as copy,
        closing(Client(copy, measuring.programs, trial.client.timeout)) as client,
    ):
        trial.meter.note_cost(Row("restore"), start(client, f"abidectl backup restore --from {backups} --resume --yes"))


def measure_snapshot(trial: Trial) -> None:
    """The peer accepts no folder as the destination."""
    cluster = trial.client.cluster
    if not cluster.side.is_abide:
        return
    stop(trial.client)
    cluster.environment["ABIDE_WORKER__SNAPSHOTS__DESTINATION"] = (cluster.folder / "snapshots").as_uri()
    start(trial.client)
    trial.meter.settle()
    trial.meter.once(Row("snapshot"), partial(trial.client.run, "abidectl snapshots create"))


def first_start(cluster: Cluster, endpoint: str) -> Cost:
    """Starts new nodes, registers a deployment, and calls it through each node."""
    seconds = cluster.start(endpoint)
    return Cost(exact_processor_seconds(cluster.running), seconds)


def start(client: Client, command: str | None = None) -> Cost:
    """Starts the node, and waits until its partitions serve. The node may need a command for that."""
    cluster = client.cluster
    # `Cluster.start` would wait for the ingress before the command, and for only a minute.
    cluster.environment["ABIDE_START_SECONDS"] = str(round(client.timeout))
    with cluster.script("start", "1") as script:
        try:
            if command:
                client.insist(partial(client.node.get, "/health/live"))
                client.run(command)
            client.insist(partial(client.ingress.get, "/restate/health"))
            client.insist(partial(in_parallel, lambda key: client.call(f"Lazy/r{key}/keys"), KEYS, KEYS_IN_FLIGHT))
        except BaseException:
            script.kill()
            raise
        seconds = time.time() - cluster.pid_file(0).stat().st_mtime
        cluster.running = [int(cluster.pid_file(0).read_text())]
        return Cost(exact_processor_seconds(cluster.running), seconds)


def stop(client: Client) -> Cost:
    """Stops the node gracefully. Its CPU cannot be read after its exit, so the last sample counts."""
    pids = client.cluster.running
    if not pids:
        raise Failure("the node has not started again")
    client.close()
    before = exact_processor_seconds(pids)
    cost = Cost(cpu=0, time=0)
    began = time.monotonic()
    os.kill(pids[0], signal.SIGTERM)
    with suppress(OSError):
        while not has_exited(pids[0]):
            cost = Cost(exact_processor_seconds(pids) - before, time.monotonic() - began)
            if cost.time > client.timeout:
                raise Failure(f"timed out after {client.timeout} s waiting for the node to stop")
            time.sleep(0.001)
    return cost


def has_exited(pid: int) -> bool:
    """An orphan remains a zombie until the init process collects it."""
    with open(f"/proc/{pid}/status", encoding="utf-8") as status:
        return "State:\tZ" in status.read()


GROUPS = [
    Group(["restart-after-kill", "stop", "restart"], measure_restarts),
    Group(list(SCANS_AFTER_RESTART), measure_scans_after_restart),
    Group(["backup", "restore"], measure_backup),
    Group(["snapshot"], measure_snapshot),
]
