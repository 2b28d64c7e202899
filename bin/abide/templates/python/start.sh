#!/bin/sh
# Installs the SDK into .venv, and runs the service.
set -e
[ -d .venv ] || python3 -m venv .venv
.venv/bin/pip install --quiet --disable-pip-version-check --requirement requirements.txt
exec .venv/bin/hypercorn --reload --bind "127.0.0.1:${PORT:-9080}" service:app
