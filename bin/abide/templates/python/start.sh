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
# Loads .env before any of your code. Without workers, the service is this one process, and an error in the code ends it.
main='import sys, dotenv, hypercorn.__main__ as server; dotenv.load_dotenv(".env"); sys.exit(server.main())'
exec .venv/bin/python -u -c "$main" --workers 0 --bind "127.0.0.1:${PORT:-9080}" service:app
