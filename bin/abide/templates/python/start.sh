#!/bin/sh
# Installs the SDK into .venv, and runs the service.
set -e
if [ ! -x .venv/bin/pip ]; then
    python3 -c 'import sys; sys.version_info >= (3, 11) or sys.exit("the SDK needs Python 3.11 or later")'
    python3 -m venv .venv
fi
.venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
exec .venv/bin/hypercorn --reload --bind "127.0.0.1:${PORT:-9080}" service:app
