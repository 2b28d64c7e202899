"""The case `workflow` of benches/compare: a TypeScript workflow of three steps on one node, or on DBOS with PostgreSQL."""

import os
import socket
from contextlib import suppress

from harness.bench import Round, result_of, service, wait_for, without_errors
from harness.cluster import Setup, free_ports
from harness.figures import Failure
from harness.postgres import postgres
from harness.programs import dbos_packages, node_command

from cases.loads import Load, in_flight, measure_load, note_speed

# The order lets Node.js compile the hot code before single calls are timed.
LOADS = {"workflow-64": Load("workflow", in_flight(64)), "workflow-1": Load("workflow", in_flight(1))}
WARMUP = 4


def measure_workflow(measuring: Round) -> None:
    if measuring.side.name == "dbos":
        measure_dbos(measuring)
        return
    with measuring.bench(Setup(nodes=1, typescript=True)) as bench:
        for name, load in LOADS.items():
            measure_load(bench, name, load, WARMUP)


def measure_dbos(measuring: Round) -> None:
    with measuring.folder() as folder, postgres(folder) as database:
        port = free_ports(1)
        # Other variables could name another database, a collector of traces, or the cloud service of DBOS.
        environment = {"PATH": os.environ["PATH"], "PORT": str(port), "DATABASE_URL": database}
        with service(node_command("dbos.js", dbos_packages(), folder), environment) as application:
            wait_for("DBOS", lambda: application.poll() is not None or is_listening(port), 60)
            if application.poll() is not None:
                raise Failure("cannot start DBOS")
            for name, load in LOADS.items():
                options = [*load.options, f"--url=http://127.0.0.1:{port}"]
                with measuring.start_load(load.workload, options, measuring.arguments.duration, WARMUP) as running:
                    note_speed(measuring, name, without_errors(result_of(running)))


def is_listening(port: int) -> bool:
    with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False
