"""Run these tests with `abide test -- python3 -m unittest`."""

import json
import os
import unittest
from http.client import HTTPConnection
from urllib.parse import urlsplit


def call(target: str, argument: object) -> object:
    """Calls `Service/handler` or `Service/key/handler`, and returns the result."""
    ingress = os.environ.get("ABIDE_INGRESS_URL")
    assert ingress, "run the tests with `abide test -- python3 -m unittest`"
    connection = HTTPConnection(urlsplit(ingress).netloc)
    connection.request("POST", f"/{target}", json.dumps(argument), {"content-type": "application/json"})
    response = connection.getresponse()
    text = response.read().decode()
    connection.close()
    assert response.status < 300, f"{target} failed: {text}"
    return json.loads(text) if text else None


class GreeterTest(unittest.TestCase):
    def test_a_greeting_has_the_name_and_a_ticket(self) -> None:
        self.assertRegex(str(call("Greeter/greet", "Ada")), r"^Hello Ada, your ticket is \d+\.$")
