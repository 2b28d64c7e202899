"""Stores the invocations beside which all rows run. Start at `fill`."""

import secrets
from typing import NamedTuple

from harness.connections import in_parallel

from cases.interfaces.client import Client

# With fewer, no invocation would be paused or suspended.
STORED_MIN = 100
# This many of the first orders succeed.
SUCCESSFUL_ORDERS = 50
SENDS_IN_FLIGHT = 64


class History(NamedTuple):
    """The ids of stored invocations. Order `n` has the key `k{n}` and the idempotency key `i{n}`."""

    orders: list[str]
    paused: list[str]

    @property
    def order(self) -> str:
        """The order with the key `k7`, which rows look up."""
        return self.orders[7]


def fill(client: Client, stored: int) -> History:
    """Each order is an object and a retained invocation. One in a hundred fails. As many other invocations pause, and as many suspend."""
    orders = in_parallel(lambda number: client.send(f"Order/k{number}/put", order(number), f"i{number}"), stored, 2 * SENDS_IN_FLIGHT)
    paused = send_until(client, "Stuck/run", stored // 100, "paused")
    send_until(client, "Approval/wait", stored // 100, "suspended")
    client.wait_for_status(stored, "Order", "completed")
    return History(orders, paused)


def send_until(client: Client, target: str, count: int, status: str) -> list[str]:
    """Starts invocations, and returns their ids when all have a status."""
    ids = in_parallel(lambda _: client.send(target), count, SENDS_IN_FLIGHT)
    service, _handler = target.split("/")
    client.wait_for_status(count, service, status)
    return ids


def order(number: int) -> dict[str, object]:
    city = "Oslo" if number % 100 else "Lima"
    return {"customer": f"c{number}", "city": city, "total": number % 1000, "note": secrets.token_hex(60)}
