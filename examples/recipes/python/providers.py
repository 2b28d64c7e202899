"""Stands in for the APIs of other companies. Like a real API, each function ignores a repeated request with the same
idempotency key, and has inputs for tests that make it fail."""

import asyncio
import uuid
from collections import Counter

import restate

providers = restate.Service("Providers")
performed: dict[tuple[str, str], str] = {}
outages: Counter[str] = Counter()


@providers.handler()
async def effects(ctx: restate.Context, word: str) -> list[str]:
    """Lets tests see what has happened."""

    def find() -> list[str]:
        lines = [f"{action} {subject}" for (action, _), subject in performed.copy().items()]
        return [line for line in lines if word in line]

    return await ctx.run_typed("list", find)


def send_mail(key: str, text: str) -> None:
    perform("mail", key, text)


def request_signature(callback_id: str, contract: str) -> None:
    perform("sign", callback_id, f"{contract} {callback_id}")


def reserve(key: str, item: str) -> None:
    perform("reserve", key, item)


def release(key: str) -> None:
    revert("reserve", "release", key)


def charge(key: str, card: str) -> None:
    """A card that starts with "declined" is refused. "flaky" fails twice, and "offline" always."""
    if card.startswith("declined"):
        raise restate.TerminalError("the card was declined", status_code=402)
    if card.startswith("offline") or (card.startswith("flaky") and outages[key] < 2):
        outages[key] += 1
        raise ConnectionError("the bank does not answer")
    perform("charge", key, card)


def refund(key: str) -> None:
    revert("charge", "refund", key)


def ship(key: str, address: str) -> None:
    """An address that starts with "nowhere" is refused."""
    if address.startswith("nowhere"):
        raise restate.TerminalError(f"cannot ship to {address}", status_code=422)
    perform("ship", key, address)


def recall(key: str) -> None:
    revert("ship", "recall", key)


async def render(name: str) -> str:
    """Has no idempotency key, so tests see each execution. A name that starts with "endless" takes an hour."""
    key = str(uuid.uuid4())
    perform("begin", key, name)
    try:
        await asyncio.sleep(3600 if name.startswith("endless") else 0.2)
    finally:
        perform("end", key, name)
    return f"{name}.pdf"


def perform(action: str, key: str, subject: str) -> None:
    if (action, key) not in performed:
        performed[action, key] = subject
        print(action, subject, flush=True)


def revert(action: str, opposite: str, key: str) -> None:
    """Does nothing if the action has not happened."""
    if (action, key) in performed:
        perform(opposite, key, performed[action, key])
