"""Sends requests on connections that stay open, so that a server's CPU for a request includes no handshake."""

import http.client
import json
import select
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from harness.figures import Failure

JSON_HEADERS = {"content-type": "application/json", "accept": "application/json"}


class Connections:
    """The connections to one address without TLS. Threads can share them."""

    def __init__(self, url: str, timeout: float):
        self.address = url.removeprefix("http://")
        self.timeout = timeout
        self.unused: deque[http.client.HTTPConnection] = deque()

    def get(self, path: str) -> bytes:
        return self.request("GET", path, None, {})

    def post(self, path: str, body: object = None, key: str | None = None) -> bytes:
        """Sends the body as JSON. `key` is an idempotency key."""
        headers = JSON_HEADERS | ({"idempotency-key": key} if key else {})
        return self.request("POST", path, json.dumps(body).encode(), headers)

    def close(self) -> None:
        while self.unused:
            self.unused.pop().close()

    def request(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> bytes:
        connection = self.take()
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            answer = response.read()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise Failure(f"cannot request {path}: {error!r}") from error
        self.unused.append(connection)
        if response.status >= 300:
            raise Failure(f"{path} has answered {response.status}: {answer[:300]!r}")
        return answer

    def take(self) -> http.client.HTTPConnection:
        with suppress(IndexError):
            connection = self.unused.pop()
            # An unused connection is readable only after the server has closed it. The next request opens it again.
            if connection.sock and select.select([connection.sock], [], [], 0)[0]:
                connection.close()
            return connection
        return http.client.HTTPConnection(self.address, timeout=self.timeout)


def in_parallel[Result](job: Callable[[int], Result], count: int, in_flight: int) -> list[Result]:
    """The results of the job for the numbers below `count`, in their order."""
    with ThreadPoolExecutor(in_flight) as pool:
        return list(pool.map(job, range(count), buffersize=4 * in_flight))
