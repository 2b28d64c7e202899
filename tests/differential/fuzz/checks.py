"""A check that scripts/fuzz-api adds to those of schemathesis."""

import schemathesis

# The endpoint is unreachable, or has sent an invalid response.
ENDPOINT_CODES = ("META0003", "META0013")


@schemathesis.check
def only_endpoints_fail_a_discovery(ctx, response, case):
    """A route that discovers an endpoint may answer 500, but only for a fault of that endpoint."""
    if response.status_code == 500 and case.operation.path.startswith("/deployments"):
        assert response.json().get("restate_code") in ENDPOINT_CODES, f"status 500 without a code: {response.text}"
