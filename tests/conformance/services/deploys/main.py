import restate
from fastapi import FastAPI
from service import order

app = FastAPI()
app.mount("/restate", restate.app([order], protocol="bidi"))
