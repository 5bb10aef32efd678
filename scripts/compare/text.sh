#!/bin/bash
# Measures full-text search on SciFact: the ranking of $search, and $text beside MongoDB.
#
#   MONGOD=path text.sh FOLDER
#
# README.md describes it.
set -eu
P=$(cd "$(dirname "$0")" && pwd)
W=${WORKDIR:-$P}
[ -n "${NOBUILD:-}${IDB:-}" ] || "$P/build.sh" idb >&2
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$W/bin/python/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$W/bin/python"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check -r "$P/../requirements.txt"
fi
PYTHONPATH=$P exec "$PYTHON" -B -m text "$@"
