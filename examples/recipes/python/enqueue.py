import os

import httpx2
import restate
from tasks import build

URL = os.environ.get("ABIDE_INGRESS_URL", "http://localhost:8080")
ADMIN = os.environ.get("ABIDE_ADMIN_URL", "http://localhost:9070")


async def enqueue(name: str) -> str:
    async with restate.create_client(URL) as client:
        task = await client.service_send(build, name, idempotency_key=name)
        return task.invocation_id


# The SDK's client sends `send_delay` without a unit, which the ingress rejects.
async def enqueue_later(name: str, delay: str = "1h") -> str:
    async with httpx2.AsyncClient(headers={"idempotency-key": name}) as client:
        response = await client.post(f"{URL}/Reports/build/send", params={"delay": delay}, json=name)
        return str(response.raise_for_status().json()["invocationId"])


# A task that has failed keeps that result. After a repair, the failure names the invocation that has taken over.
async def result(task_id: str) -> httpx2.Response:
    async with httpx2.AsyncClient(timeout=None) as client:
        response = await client.get(f"{URL}/restate/attach/{task_id}")
    has_failed = response.headers.get("x-restate-error-source") == "invocation"
    successor = response.json().get("restartedAs") if has_failed else None
    return await result(successor) if successor else response


# A batch skips a task that is already cancelled, so this request is safe to repeat.
async def cancel(task_id: str) -> httpx2.Response:
    async with httpx2.AsyncClient() as client:
        batch = {"invocation_ids": [task_id]}
        return await client.post(f"{ADMIN}/internal/invocations_batch_operations/cancel", json=batch)
