"""The rows that change many invocations: `batch-*` through the admin API, and `own-*` with each server's command line."""

import json
from collections.abc import Callable
from functools import partial
from itertools import batched
from typing import Literal

from harness.figures import Failure

from cases.interfaces.client import Client, Command
from cases.interfaces.history import send_until
from cases.interfaces.meter import Row
from cases.interfaces.trial import Group, Trial

Interface = Literal["batch", "own"]

# The input beside `BASE_SIZE` stored invocations.
INVOCATIONS = 1000
BATCH_SIZE = 1000


def measure_cancel_and_purge(trial: Trial, interface: Interface) -> None:
    count = trial.scaled(INVOCATIONS)
    ids = send_until(trial.client, "Bulk/wait", count, "suspended")
    cancel = job(trial.client, interface, "cancel", "Bulk", ids)
    trial.meter.once(Row(f"{interface}-cancel", count), partial(trial.application.until_ended, count, cancel))
    trial.client.wait_for_status(count, "Bulk", "completed")
    trial.meter.once(Row(f"{interface}-purge", count), job(trial.client, interface, "purge", "Bulk", ids))
    trial.client.wait_for_status(0, "Bulk", "completed")


def measure_kill(trial: Trial, interface: Interface) -> None:
    count = trial.scaled(INVOCATIONS)
    ids = send_until(trial.client, "Waiter/wait", count, "suspended")
    trial.meter.once(Row(f"{interface}-kill", count), job(trial.client, interface, "kill", "Waiter", ids))
    trial.client.wait_for_status(0, "Waiter", "suspended")


def measure_resume(trial: Trial, interface: Interface) -> None:
    count = trial.scaled(INVOCATIONS)
    trial.application.set_broken(True)
    ids = send_until(trial.client, "Flaky/run", count, "paused")
    trial.application.set_broken(False)
    if interface == "own":
        trial.measure_command(Row("incidents-paused", count), Command("abide incidents"))
    resume = job(trial.client, interface, "resume", "Flaky", ids)
    trial.meter.once(Row(f"{interface}-resume", count), partial(trial.application.until_ended, count, resume))


def job(client: Client, interface: Interface, operation: str, service: str, ids: list[str]) -> Callable[[], object]:
    """The job that applies an operation to `ids`, which are all invocations of the service."""
    if interface == "batch":
        return partial(send_batches, client, operation, ids)
    if client.cluster.side.is_abide:
        return partial(client.run, f"abide invocations {operation} --service {service} --yes")
    return partial(client.run, f"restate invocations {operation} {service} --limit {len(ids)} --yes")


def send_batches(client: Client, operation: str, ids: list[str]) -> None:
    for batch in batched(ids, BATCH_SIZE, strict=False):
        answer = client.admin.post(f"/internal/invocations_batch_operations/{operation}", {"invocation_ids": batch})
        if failed := json.loads(answer).get("failed"):
            raise Failure(f"cannot {operation} {len(failed)} invocations, such as {failed[0]}")


GROUPS = [
    Group(["batch-cancel", "batch-purge"], partial(measure_cancel_and_purge, interface="batch")),
    Group(["own-cancel", "own-purge"], partial(measure_cancel_and_purge, interface="own")),
    Group(["batch-kill"], partial(measure_kill, interface="batch")),
    Group(["own-kill"], partial(measure_kill, interface="own")),
    Group(["batch-resume"], partial(measure_resume, interface="batch")),
    Group(["incidents-paused", "own-resume"], partial(measure_resume, interface="own")),
]
