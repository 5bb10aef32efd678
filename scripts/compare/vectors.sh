#!/bin/bash
# Compares vector search on three idb nodes with pgvector's HNSW index, and checks hybrid search and LangChain.
#
#   SCIFACT=folder CITIES=cities.ndjson.gz PG_BIN=folder vectors.sh
#
# README.md lists the settings.
set -eu
P=$(cd "$(dirname "$0")" && pwd)
W=${WORKDIR:-$P}
[ -n "${NOBUILD:-}${IDB:-}" ] || "$P/build.sh" idb >&2
if [ -z "${PYTHON:-}" ]; then
  PYTHON=$W/bin/vectors/bin/python
  [ -x "$PYTHON" ] || python3 -m venv "$W/bin/vectors"
  "$PYTHON" -m pip install --quiet --disable-pip-version-check -r "$P/vectors/requirements.txt"
fi
# Idle threads of NumPy would take CPU time from the servers.
HF_HUB_DISABLE_TELEMETRY=1 LANGSMITH_TRACING=false OPENBLAS_NUM_THREADS=1 PEERS=idb PYTHONPATH=$P exec "$PYTHON" -B -m vectors
