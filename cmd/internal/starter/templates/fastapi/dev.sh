#!/bin/sh
set -eu
cd "$(dirname "$0")"
sh db/setup.sh
# Event streams never end, so a reload must not wait for them.
exec .venv/bin/uvicorn main:app --port 3000 --reload --timeout-graceful-shutdown 1
