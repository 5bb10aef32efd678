#!/usr/bin/env bash
# Runs DocumentDB's functional tests on MongoDB and on idb. The arguments are those of functional/run.py.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
dir=$root/bin/functional
mkdir -p "$dir"
[ -x "$dir/python/bin/python" ] || python3 -m venv "$dir/python"
"$dir/python/bin/python" -m pip install --quiet --disable-pip-version-check -r "$root/scripts/functional/requirements.txt"
exec "$dir/python/bin/python" "$root/scripts/functional/run.py" --out "$dir" "$@"
