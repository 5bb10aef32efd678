#!/bin/bash
# Compares idb with MongoDB, through MongoDB's drivers.
#
#   MONGOD=/path/to/mongod orders.sh
#
# README.md lists the settings.
set -eu
P=$(cd "$(dirname "$0")" && pwd)
W=${WORKDIR:-$P}
if [ -z "${NOBUILD:-}" ]; then
  [ -n "${IDB:-}" ] || "$P/build.sh" idb >&2
  case ${WORKLOAD:-orders} in
    orders | native) [ -n "${LOAD:-}" ] || "$P/build.sh" load >&2 ;;
    ycsb) "$P/build.sh" ycsb >&2 ;;
  esac
fi
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$W/bin/python/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$W/bin/python"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check -r "$P/../requirements.txt"
fi
PYTHONPATH=$P exec "$PYTHON" -B -m orders
