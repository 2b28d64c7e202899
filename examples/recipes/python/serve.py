"""Serves all recipes."""

import asyncio
import os

import hypercorn.asyncio
import hypercorn.config
import restate
from agent import agent
from approval import order
from compensation import checkout
from database import ledger
from fan_out import campaign, parcel
from providers import providers
from retries import billing
from state import cart
from webhook import contracts

app = restate.app([cart, order, contracts, checkout, billing, campaign, parcel, agent, ledger, providers])

if __name__ == "__main__":
    config = hypercorn.config.Config()
    config.bind = [f"127.0.0.1:{os.environ.get('PORT', '9080')}"]
    asyncio.run(hypercorn.asyncio.serve(app, config))
