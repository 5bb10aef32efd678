#!/bin/bash
# Measures queries on 3, 12 and 30 nodes, and text search in a million documents.
#
#   PG_BIN=folder scale.sh
#
# README.md describes it.
set -eu
P=$(cd "$(dirname "$0")" && pwd)
W=${WORKDIR:-$P}
[ -n "${NOBUILD:-}${IDB:-}" ] || "$P/build.sh" idb >&2
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$W/bin/python/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$W/bin/python"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check -r "$P/scale/requirements.txt"
fi
PEERS=idb PYTHONPATH=$P exec "$PYTHON" -B -u -m scale
