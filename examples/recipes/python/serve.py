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
from debounce import preview
from failures import renewals
from fan_out import campaign, parcel
from progress import book
from providers import providers
from rate_limit import mailer
from retries import billing
from signup import signup
from state import cart
from support import support
from tasks import reports
from timeouts import timeouts
from webhook import contracts

app = restate.app([
    signup, reports, book, timeouts, mailer, renewals, preview, support,
    cart, order, contracts, checkout, billing, campaign, parcel, agent, ledger, providers,
])

if __name__ == "__main__":
    config = hypercorn.config.Config()
    config.bind = [f"127.0.0.1:{os.environ.get('PORT', '9080')}"]
    asyncio.run(hypercorn.asyncio.serve(app, config))
