"""A check that scripts/fuzz-api adds to those of schemathesis."""

import schemathesis

# The endpoint is unreachable, or has sent an invalid response.
ENDPOINT_CODES = ("META0003", "META0013")


@schemathesis.check
def only_endpoints_cause_status_500(ctx, response, case):
    """A route that contacts an endpoint may answer 500, but only for a fault of that endpoint."""
    if response.status_code == 500 and case.operation.path.startswith("/deployments"):
        assert response.json().get("restate_code") in ENDPOINT_CODES, f"status 500 without a code: {response.text}"
    if response.status_code == 500 and "/serdes/" in case.operation.path:
        assert "the endpoint" in response.json()["message"], f"status 500 of the server itself: {response.text}"
