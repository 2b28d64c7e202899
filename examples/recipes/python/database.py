from collections.abc import Callable
from typing import TypedDict, TypeVar

import psycopg
import restate
from psycopg.types.json import Jsonb

T = TypeVar("T")

CREDIT = """insert into accounts values (%s, %s)
    on conflict (name) do update set balance = accounts.balance + excluded.balance returning balance"""

ledger = restate.Service("Ledger")


class Payment(TypedDict):
    id: str
    account: str
    amount: int


def once(key: str, write: Callable[[psycopg.Connection], T]) -> T:
    """Commits `write` once for each key. A later attempt gets the result of the first."""
    # The variables PGHOST, PGUSER and so on name the database. The block is one transaction.
    with psycopg.connect() as database:
        # This waits while another attempt with the same key is in its transaction.
        if database.execute("insert into applied_steps (key) values (%s) on conflict do nothing", [key]).rowcount == 1:
            database.execute("update applied_steps set result = %s where key = %s", [Jsonb(write(database)), key])
        result: T = database.execute("select result from applied_steps where key = %s", [key]).fetchall()[0][0]
        return result


def add(key: str, account: str, amount: int) -> int:
    return once(key, lambda database: int(database.execute(CREDIT, [account, amount]).fetchall()[0][0]))


@ledger.handler()
async def credit(ctx: restate.Context, payment: Payment) -> int:
    if not payment.get("id"):
        raise restate.TerminalError("the ID is missing", status_code=400)
    # The key is the same in each attempt, and in each request for this payment.
    key = f"credit {payment['id']}"
    return await ctx.run_typed("credit", add, key=key, account=payment["account"], amount=payment["amount"])
