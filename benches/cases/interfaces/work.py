"""The rows for kinds of work: results, waits, long journals, large state and wide deployments."""

import secrets
from collections.abc import Callable
from functools import partial

from harness.connections import in_parallel

from cases.interfaces.application import HANDLERS_OF_WIDE_SERVICE
from cases.interfaces.client import Command
from cases.interfaces.commands import ADD_NOTE
from cases.interfaces.history import SENDS_IN_FLIGHT, SUCCESSFUL_ORDERS, send_until
from cases.interfaces.meter import Row
from cases.interfaces.trial import BASE_SIZE, Group, Trial

# The inputs beside `BASE_SIZE` stored invocations.
REQUESTS = 200
FAN_OUT = 100
STEPS = 1000
ENTRIES = 1000
INPUT_BYTES = 100_000

READS_IN_FLIGHT = 16
RESULT_PATHS = {
    "attach": "/restate/invocation/{id}/attach",
    "output": "/restate/invocation/{id}/output",
    "output-by-key": "/restate/invocation/Order/k{number}/put/i{number}/output",
}


def measure_results(trial: Trial, name: str) -> None:
    def read(request: int) -> None:
        number = request % SUCCESSFUL_ORDERS
        trial.client.ingress.get(RESULT_PATHS[name].format(id=trial.history.orders[number], number=number))

    count = trial.scaled(REQUESTS)
    trial.meter.repeated(Row(name, count), partial(in_parallel, read, count, READS_IN_FLIGHT))


def measure_awakeables(trial: Trial) -> None:
    count = trial.scaled(REQUESTS)
    trial.application.take_awakeables()
    send_until(trial.client, "Waiter/wait", count, "suspended")
    ids = trial.application.take_awakeables()
    measure_endings(trial, "awakeables", count, lambda number: resolve(trial, ids[number]))


def measure_promises(trial: Trial) -> None:
    count = trial.scaled(REQUESTS)
    in_parallel(lambda number: trial.client.send(f"Flow/w{number}/run"), count, SENDS_IN_FLIGHT)
    trial.client.wait_for_status(count, "Flow", "suspended")
    measure_endings(trial, "promises", count, lambda number: trial.client.call(f"Flow/w{number}/go"))


def measure_delayed_sends(trial: Trial) -> None:
    measure_endings(trial, "delayed-sends", trial.scaled(REQUESTS), lambda _: trial.client.call("Bench/end/send?delay=1s"))


def measure_timers(trial: Trial) -> None:
    measure_endings(trial, "timers", trial.scaled(REQUESTS), lambda _: trial.client.send("Waiter/nap", 1000))


def measure_fan_out(trial: Trial) -> None:
    count = trial.scaled(FAN_OUT)
    trial.meter.once(Row("fan-out", count), partial(trial.client.expect, "Long/fan", count, count))


def measure_long_journal(trial: Trial) -> None:
    count = trial.scaled(STEPS)
    row = partial(Row, input_size=count)

    def record_steps() -> str:
        started = trial.client.send("Long/steps", count)
        trial.application.wait_for_awakeable()
        return started

    trial.application.take_awakeables()
    invocation = trial.meter.once(row("steps"), record_steps)
    trial.client.wait_for_status(1, "Long", "suspended")
    describe = f"restate invocations describe {invocation}"
    trial.measure_command(row("long-show"), Command(f"abide invocations show {invocation}", describe))
    trial.measure_command(row("long-describe"), Command.official(describe))
    trial.measure_command(row("long-why"), Command(f"abide invocations why {invocation}"))
    trial.measure_query(row("long-sql"), f"select * from sys_journal where id = '{invocation}' order by index")
    wake = partial(resolve, trial, trial.application.take_awakeables()[0])
    trial.meter.once(row("long-wake"), partial(trial.application.until_ended, 1, wake))


def measure_entries(trial: Trial) -> None:
    count = trial.scaled(ENTRIES)
    row = partial(Row, input_size=count)
    call = trial.client.call
    trial.meter.once(row("entries-write"), partial(call, "Eager/a/fill", count))
    call("Lazy/a/fill", count)
    trial.meter.repeated(row("entries-eager"), partial(call, "Eager/a/add"))
    trial.meter.repeated(row("entries-lazy"), partial(call, "Lazy/a/add"))
    trial.meter.repeated(row("entries-keys"), partial(trial.client.expect, "Lazy/a/keys", None, count))
    trial.measure_command(row("entries-own-get"), Command("abide state get Lazy a", "restate state get Lazy a"))
    set_note = Command("abide state set Lazy a note 1 --yes", f"restate state patch Lazy a {ADD_NOTE} --yes")
    trial.measure_command(row("entries-own-set"), set_note)
    trial.meter.once(row("entries-clear"), partial(call, "Eager/a/clear"))


def measure_large_input(trial: Trial) -> None:
    size = trial.scaled(INPUT_BYTES)

    def echo() -> None:
        # A server could store a repeated input only once.
        text = secrets.token_urlsafe(size * 3 // 4)
        trial.client.expect("Bench/echo", text, text)

    trial.meter.repeated(Row("large-input", size), echo)


def measure_wide_deployment(trial: Trial) -> None:
    client = trial.client
    handlers = 10 if trial.meter.stored < 10 * BASE_SIZE else 200
    deployment = {"uri": trial.application.serve_wide(handlers)}
    client.admin.post("/deployments", deployment)
    trial.meter.repeated(Row("register", handlers), partial(client.admin.post, "/deployments", deployment | {"force": True}))
    # A handler has metrics only after its first call.
    for number in range(handlers):
        service, handler = divmod(number, HANDLERS_OF_WIDE_SERVICE)
        client.insist(partial(client.call, f"Wide{service}/h{handler}"))
    trial.meter.repeated(Row("metrics", handlers), partial(client.node.get, "/metrics"))


def measure_endings(trial: Trial, name: str, count: int, request: Callable[[int], object]) -> None:
    """Measures requests, each of which lets one handler end."""
    requests = partial(in_parallel, request, count, SENDS_IN_FLIGHT)
    trial.meter.once(Row(name, count), partial(trial.application.until_ended, count, requests))


def resolve(trial: Trial, awakeable: str) -> None:
    trial.client.call(f"restate/awakeables/{awakeable}/resolve", 1)


GROUPS = [
    *(Group([name], partial(measure_results, name=name)) for name in RESULT_PATHS),
    Group(["awakeables"], measure_awakeables),
    Group(["promises"], measure_promises),
    Group(["delayed-sends"], measure_delayed_sends),
    Group(["timers"], measure_timers),
    Group(["fan-out"], measure_fan_out),
    Group(["steps", "long-show", "long-describe", "long-why", "long-sql", "long-wake"], measure_long_journal),
    Group([f"entries-{name}" for name in ("write", "eager", "lazy", "keys", "own-get", "own-set", "clear")], measure_entries),
    Group(["large-input"], measure_large_input),
    Group(["register", "metrics"], measure_wide_deployment),
]
