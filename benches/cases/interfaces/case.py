"""Runs the selected rows for each size."""

import sys
from contextlib import closing
from functools import partial

from harness.bench import Round
from harness.cluster import Cluster, Setup
from harness.figures import Failure
from harness.usage import resident_mib

from cases.interfaces import bulk, commands, lifecycle, queries, work
from cases.interfaces.application import Application, running_application
from cases.interfaces.client import Client
from cases.interfaces.history import fill
from cases.interfaces.meter import Meter, Row, note_growth
from cases.interfaces.trial import Trial

GROUPS = [*queries.GROUPS, *commands.GROUPS, *work.GROUPS, *bulk.GROUPS, *lifecycle.GROUPS]
IDLE_ROWS = ["idle-cpu-per-second", "idle-mib"]
ROWS = ["first-start", "three-nodes-start", *IDLE_ROWS, "fill", *(name for group in GROUPS for name in group.rows)]
# An operation may take a second for this many stored invocations, and at least `TIMEOUT_SECONDS_MIN`.
STORED_PER_SECOND = 200
TIMEOUT_SECONDS_MIN = 60


def measure_interfaces(measuring: Round) -> None:
    if measuring.side.is_secure:
        raise Failure("the case does not support TLS")
    sizes: list[int] = measuring.arguments.sizes
    timeout = max(TIMEOUT_SECONDS_MIN, max(sizes) / STORED_PER_SECOND)
    meters: list[Meter] = []
    failures: list[str] = []
    with running_application(measuring, timeout) as application:
        measure_empty_clusters(measuring, application)
        for stored in sizes:
            with (
                measuring.folder() as folder,
                measuring.cluster(Setup(nodes=1), folder) as cluster,
                closing(Client(cluster, measuring.programs, timeout)) as client,
            ):
                cluster.start(application.url)
                meter = Meter(measuring, cluster, stored)
                meters.append(meter)
                failures += measure_size(client, application, meter)
    note_growth(meters)
    if failures:
        raise Failure("; ".join(failures))


def measure_empty_clusters(measuring: Round, application: Application) -> None:
    """Measures the rows that do not depend on the size."""

    def measure_start(cluster: Cluster, name: str) -> Meter:
        meter = Meter(measuring, cluster, stored=0)
        meter.note_cost(Row(name), lifecycle.first_start(cluster, application.url))
        return meter

    selected: set[str] = measuring.arguments.rows
    if selected & {"first-start", *IDLE_ROWS}:
        with measuring.folder() as folder, measuring.cluster(Setup(nodes=1), folder) as cluster:
            meter = measure_start(cluster, "first-start")
            if meter.wants(*IDLE_ROWS):
                measure_idle(meter)
    if "three-nodes-start" in selected:
        with measuring.folder() as folder, measuring.cluster(Setup(nodes=3), folder) as cluster:
            measure_start(cluster, "three-nodes-start")


def measure_size(client: Client, application: Application, meter: Meter) -> list[str]:
    """Returns the failures of rows. A failed row does not cost the figures of the others."""
    if meter.wants("fill"):
        meter.settle()
    history = meter.once(Row("fill"), partial(fill, client, meter.stored))
    measure_idle(meter)
    trial = Trial(client, application, meter, history)
    failures = []
    for group in GROUPS:
        if not meter.wants(*group.rows):
            continue
        try:
            group.measure(trial)
        except (Failure, OSError) as error:
            failures.append(f"{', '.join(group.rows)} beside {meter.stored:,}: {error}")
            print(f"cannot measure {failures[-1]}", file=sys.stderr)
    return failures


def measure_idle(meter: Meter) -> None:
    meter.settle()
    meter.note(Row("idle-cpu-per-second"), "CPU", "ms", meter.idle_cores * 1000)
    meter.note(Row("idle-mib"), "memory", "MiB", resident_mib(meter.cluster.running))
