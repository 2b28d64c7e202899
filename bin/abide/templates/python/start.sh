#!/bin/sh
# Installs the SDK into .venv, and runs the service.
set -e
if [ ! -x .venv/bin/pip ]; then
    python3 -c 'import sys; sys.version_info >= (3, 15) or sys.exit("this service needs Python 3.15 or later")'
    python3 -m venv .venv
fi
if ! cmp -s requirements.txt .venv/requirements.txt; then
    .venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
    cp requirements.txt .venv/requirements.txt
fi
export PYTHONUNBUFFERED=1
# Loads .env before any of your code.
exec .venv/bin/python -c 'import dotenv, server; dotenv.load_dotenv(".env"); server.serve("service:app")'
