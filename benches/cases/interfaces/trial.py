"""What the rows of one size share, and the form in which each module lists its rows."""

import json
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from harness.figures import Failure

from cases.interfaces.application import Application
from cases.interfaces.client import Client, Command
from cases.interfaces.history import History
from cases.interfaces.meter import Meter, Row

# Rows state the size of their input for this many stored invocations.
BASE_SIZE = 5000


class Trial(NamedTuple):
    """A node with stored invocations."""

    client: Client
    application: Application
    meter: Meter
    history: History

    def scaled(self, base: int) -> int:
        return base * self.meter.stored // BASE_SIZE

    def measure_query(self, row: Row, query: str) -> None:
        self.meter.repeated(row, partial(self.client.sql, query), count_rows)

    def measure_command(self, row: Row, command: Command) -> None:
        """Measures a command that can be repeated. Its lines are comparable only if both servers answer the same program."""
        if line := self.client.line_of(command):
            count = count_lines if command.abide == command.peer else None
            self.meter.repeated(row, partial(self.client.run, line), count)


class Group(NamedTuple):
    """Rows that run together, because one prepares the next."""

    rows: list[str]
    measure: Callable[[Trial], None]


def count_rows(answer: bytes) -> int:
    """A query that fails after its first rows has the status 200, and invalid JSON or a member `error`."""
    try:
        result = json.loads(answer, object_hook=without_columns)
    except ValueError as error:
        raise Failure(f"the answer is incomplete: {error}") from error
    if "error" in result or "rows" not in result:
        raise Failure(f"the query has failed: {answer[-300:]!r}")
    return len(result["rows"])


def without_columns(members: dict[str, Any]) -> dict[str, Any]:
    """The columns of a large answer would take gigabytes."""
    return {name: members[name] for name in ("rows", "error") if name in members}


def count_lines(output: bytes) -> int:
    return len(output.splitlines())
