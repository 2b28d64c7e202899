"""Sends the rows of the table `outbox` to Abide. Several copies can run at once."""

import os
import time

import httpx2
import psycopg

INGRESS = os.environ.get("ABIDE_INGRESS_URL", "http://localhost:8080")
DUE = "select id, target, input::text from outbox where next_try <= now() order by next_try limit 100 for update skip locked"
POSTPONE = "update outbox set last_error = %s, next_try = now() + '5s' where id = %s"


def send(client: httpx2.Client, key: str, target: str, body: str | None) -> str | None:
    """Returns the error, if there is one."""
    # The key makes a second send of the same row harmless.
    headers = {"idempotency-key": key}
    if body is not None:
        headers["content-type"] = "application/json"
    if token := os.environ.get("ABIDE_TOKEN"):
        headers["authorization"] = f"Bearer {token}"
    try:
        response = client.post(f"{INGRESS}/{target}/send", headers=headers, content=body)
    except (httpx2.HTTPError, httpx2.InvalidURL) as error:
        return repr(error)
    return None if response.is_success else response.text


# The variables PGHOST, PGUSER and so on name the database.
with psycopg.connect(autocommit=True) as database, httpx2.Client(timeout=30) as ingress:
    while True:
        with database.transaction():
            rows = database.execute(DUE).fetchall()
            for row_id, target, body in rows:
                error = send(ingress, str(row_id), target, body)
                if error is None:
                    database.execute("delete from outbox where id = %s", [row_id])
                else:
                    # The row stays, and does not hold up the others.
                    database.execute(POSTPONE, [error, row_id])
        if not rows:
            time.sleep(0.2)
