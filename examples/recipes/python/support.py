"""Stands in for an agent of the SDK whose model asks for the approval of each refund."""

from restate.agents import AgentContext, AgentObject
from restate.agents.internal import wait_for

support = AgentObject("Support")


@support.handler()
async def refund(ctx: AgentContext) -> str:
    # The tool `wait_for_signal` waits in the same way, but needs Pydantic.
    return str(await wait_for(ctx, "refund", "approval"))
