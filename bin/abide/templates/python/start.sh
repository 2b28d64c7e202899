#!/bin/sh
# Installs the SDK into .venv, and runs the service.
set -e
if [ ! -x .venv/bin/pip ]; then
    python3 -c 'import sys; sys.version_info >= (3, 11) or sys.exit("the SDK needs Python 3.11 or later")'
    python3 -m venv .venv
fi
if ! cmp -s requirements.txt .venv/requirements.txt; then
    .venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
    cp requirements.txt .venv/requirements.txt
fi
# Loads .env before any of your code. Granian serves HTTP/2, and lets running steps finish after SIGTERM.
main='import dotenv, granian.cli; dotenv.load_dotenv(".env"); granian.cli.entrypoint()'
export PYTHONUNBUFFERED=1
exec .venv/bin/python -c "$main" --interface asginl --log-level warning --host 127.0.0.1 --port "${PORT:-9080}" service:app
