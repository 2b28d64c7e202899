"""Erases a customer from Abide. The arguments are the customer's ID and, if you use scopes, the scope."""

import os
import re
import sys
import time

import httpx2

ADMIN = os.environ.get("ABIDE_ADMIN_URL", "http://localhost:9070")
INGRESS = os.environ.get("ABIDE_INGRESS_URL", "http://localhost:8080")
# The objects whose key is the ID of a customer.
OBJECTS = "'Cart', 'Agent'"

client = httpx2.Client(headers={"accept": "application/json"}, timeout=None)
if token := os.environ.get("ABIDE_TOKEN"):
    client.headers["authorization"] = f"Bearer {token}"


def sql(query: str) -> list[dict[str, str]]:
    answer = client.post(f"{ADMIN}/query", json={"query": query}).raise_for_status().json()
    if "error" in answer:
        sys.exit(f"cannot finish a query: {answer['error']}")
    return list(answer["rows"])


def find_invocations(condition: str) -> list[dict[str, str]]:
    """Returns the matching invocations, followed by their callees and restarts at any depth."""
    found: dict[str, dict[str, str]] = {}
    while True:
        rows = sql(f"select id, status from sys_invocation where {condition}")
        added = {row["id"]: row for row in rows if row["id"] not in found}
        if not added:
            return list(found.values())
        found.update(added)
        ids = ", ".join(f"'{invocation}'" for invocation in added)
        condition = f"invoked_by_id in ({ids}) or restarted_from in ({ids})"


def erase(customer: str, scope: str | None = None) -> None:
    # Both names become part of queries.
    for name in (customer, scope):
        if name is not None and not re.fullmatch(r"\w[\w.-]*", name, re.ASCII):
            sys.exit(f"invalid name '{name}': use letters, digits, '_', '.' and '-'")
    in_scope = f"scope = '{scope}'" if scope else "scope is null"
    has_label = f"""strpos(labels, '"customer":"{customer}"') > 0"""
    has_key = f"target_service_name in ({OBJECTS}) and target_service_key = '{customer}'"
    is_owned = f"{in_scope} and service_name in ({OBJECTS}) and service_key = '{customer}'"

    invocations = find_invocations(f"{in_scope} and ({has_label} or {has_key})")
    if unfinished := [row["id"] for row in invocations if row["status"] != "completed"]:
        sys.exit(f"cannot erase {customer}: wait for or cancel {' '.join(unfinished)}")

    # Callees go first, so that an interrupted run can still find the rest through their callers.
    for row in reversed(invocations):
        client.patch(f"{ADMIN}/invocations/{row['id']}/purge").raise_for_status()

    streams = f"{INGRESS}/api/v1/scope/{scope}/streams" if scope else f"{INGRESS}/api/v1/streams"
    for row in sql(f"select path from sys_stream where {is_owned}"):
        client.delete(f"{streams}/{row['path']}").raise_for_status()

    change: dict[str, object] = {"object_key": customer, "scope": scope, "new_state": {}}
    while rows := sql(f"select distinct service_name from state where {is_owned}"):
        for row in rows:
            client.post(f"{ADMIN}/services/{row['service_name']}/state", json=change).raise_for_status()
        # Abide applies the change after it has accepted the request.
        time.sleep(0.2)
    print(f"erased {customer}; purged invocations: {len(invocations)}")


if __name__ == "__main__":
    erase(*sys.argv[1:])
