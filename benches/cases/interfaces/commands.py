"""The rows that run a command beside the stored invocations.

The rows `restate-*` run the official command line on both servers. The rows `own-*` run each server's own.
"""

from functools import partial

from cases.interfaces.client import Command
from cases.interfaces.meter import Row
from cases.interfaces.trial import Group, Trial

ADD_NOTE = """--patch '[{"op":"add","path":"/note","value":1}]'"""
# `ORDER` stands for the id of a completed invocation, and `PAUSED` for that of a paused one.
COMMANDS = {
    "restate-invocations-list": Command.official("restate invocations list"),
    "restate-invocations-all": Command.official("restate invocations list --all"),
    "restate-services-status": Command.official("restate services status"),
    "restate-describe": Command.official("restate invocations describe ORDER"),
    "restate-deployments-list": Command.official("restate deployments list --extra"),
    "own-list": Command("abide invocations list", "restate invocations list --all --limit 50"),
    "own-list-failed": Command("abide invocations list --status failed"),
    "own-list-handler": Command(
        "abide invocations list --service Order --handler put",
        "restate invocations list --all --service Order --handler put --limit 50",
    ),
    "own-list-5000": Command("abide invocations list --limit 5000", "restate invocations list --all --limit 5000"),
    "own-search-key": Command("abide invocations list k7", "restate invocations list --all --key k7"),
    "own-show": Command("abide invocations show ORDER", "restate invocations describe ORDER"),
    "own-why": Command("abide invocations why PAUSED"),
    "own-incidents": Command("abide incidents"),
    "own-services": Command("abide services list", "restate services list"),
    "own-deployments": Command("abide deployments list", "restate deployments list --extra"),
    "own-state-keys": Command("abide state get Order"),
    "own-state-get": Command("abide state get Order k7", "restate state get Order k7"),
    "own-state-set": Command("abide state set Order k8 note 1 --yes", f"restate state patch Order k8 {ADD_NOTE} --yes"),
    "own-sql-1000": Command("abide sql 'select * from state limit 1000'", "restate sql 'select * from state limit 1000'"),
    "own-status": Command("abidectl status", "restatectl status"),
}


def measure_command(trial: Trial, name: str) -> None:
    def with_ids(line: str) -> str:
        return line.replace("ORDER", trial.history.order).replace("PAUSED", trial.history.paused[0])

    abide, peer = COMMANDS[name]
    trial.measure_command(Row(name), Command(with_ids(abide), with_ids(peer) if peer else None))


GROUPS = [Group([name], partial(measure_command, name=name)) for name in COMMANDS]
