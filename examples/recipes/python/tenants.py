from urllib.parse import quote

from restate.agents.client import AgentClient
from restate.client_types import RestateClient


def conversation(client: RestateClient, tenant: str, user: str) -> AgentClient:
    # Quoting keeps a colon in a tenant's name from producing the key of another tenant.
    return AgentClient(client, "Support", f"{quote(tenant)}:{user}")
