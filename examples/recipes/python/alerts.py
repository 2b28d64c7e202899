import html
import os
from typing import TypedDict

import httpx2
import restate

alerts = restate.Service("Alerts", ingress_private=True)


class Incident(TypedDict):
    handler: str
    state: str
    count: int
    example: str
    link: str


class Report(TypedDict):
    incidents: list[Incident]
    more: int
    link: str


async def post(text: str) -> None:
    async with httpx2.AsyncClient() as client:
        response = await client.post(os.environ["CHAT_WEBHOOK"], json={"text": text})
    if not response.is_success:
        raise ConnectionError(f"the chat has answered with {response.status_code}")


def describe(incident: Incident) -> str:
    # A failure can quote a user, who must not be able to mention a whole channel.
    example = html.escape(incident["example"], quote=False)
    return f"{incident['handler']}: {incident['count']} {incident['state']}: {example} {incident['link']}"


@alerts.handler()
async def report(ctx: restate.Context, new: Report) -> None:
    lines = [describe(incident) for incident in new["incidents"]]
    if new["more"] > 0:
        lines.append(f"and {new['more']} more: {new['link']}")
    await ctx.run_typed("post", post, text="\n".join(lines))
