"""Serves all recipes."""

import restate
from agent import agent
from alerts import alerts
from approval import order
from compensation import checkout
from database import ledger
from debounce import preview
from events import album
from failures import renewals
from fan_out import campaign, parcel
from progress import book
from providers import providers
from rate_limit import mailer
from retries import billing
from server import serve
from signup import signup
from state import cart
from support import support
from tasks import reports
from timeouts import timeouts
from webhook import contracts

app = restate.app([
    signup, reports, book, timeouts, mailer, renewals, alerts, preview, album, support,
    cart, order, contracts, checkout, billing, campaign, parcel, agent, ledger, providers,
])

if __name__ == "__main__":
    serve("serve:app")
