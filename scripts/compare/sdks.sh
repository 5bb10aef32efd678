#!/bin/bash
# Runs the benchmarks of the SDKs on one cluster of three idb nodes.
#
#   CLIENTS="typescript python rust" sdks.sh
#
# README.md lists the settings.
set -eu
P=$(cd "$(dirname "$0")" && pwd)
W=${WORKDIR:-$P}
[ -n "${NOBUILD:-}${IDB:-}" ] || "$P/build.sh" idb >&2
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$W/bin/python/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$W/bin/python"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check -r "$P/../requirements.txt"
fi
PEERS=idb PYTHONPATH=$P exec "$PYTHON" -B -m sdks
