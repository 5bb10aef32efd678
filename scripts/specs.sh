#!/usr/bin/env bash
# Runs the drivers' specification tests with PyMongo's runner against the MongoDB port. It fails unless exactly
# the tests of specs-failures.txt fail. SPECS names other files of PyMongo's tests, whose results are only printed.
# IDB names a normal build, without fail points. The tests that need those are then skipped.
set -euo pipefail
cd "$(dirname "$0")/.."
version=4.20.3
specs=${SPECS:-test/test_crud_unified.py test/test_transactions_unified.py test/test_sessions_unified.py
    test/test_retryable_writes_unified.py test/test_retryable_reads_unified.py test/test_collection_management.py
    test/test_run_command.py test/test_gridfs_spec.py}
dir=$PWD/bin/specs
known=$PWD/scripts/specs-failures.txt
mkdir -p "$dir"
[ -n "${IDB:-}" ] || "${GO:-go}" build -trimpath -tags mongofailpoints -o "$dir/idb" ./cmd/idb
[ -x "$dir/python/bin/python" ] || python3 -m venv "$dir/python"
pip=("$dir/python/bin/python" -m pip --quiet --disable-pip-version-check)
if [ ! -d "$dir/pymongo-$version" ]; then
    "${pip[@]}" install "pymongo==$version" pytest pytest-asyncio
    "${pip[@]}" download --no-deps --no-binary :all: -d "$dir" "pymongo==$version"
    tar -xzf "$dir/pymongo-$version.tar.gz" -C "$dir"
fi

"${IDB:-$dir/idb}" dev --shards 3 --port 0 >"$dir/log" 2>&1 &
node=$!
trap 'kill $node' EXIT
for _ in $(seq 120); do
    grep -q mongodb:// "$dir/log" && break
    sleep 0.5
done
port=$(sed -n 's|.*mongodb://127.0.0.1:\([0-9]*\)/.*|\1|p' "$dir/log")
cd "$dir/pymongo-$version"
status=0
# shellcheck disable=SC2086
DB_IP=127.0.0.1 DB_PORT=$port "$dir/python/bin/python" -m pytest $specs -q -p no:cacheprovider --tb=line -rfE |
    tee "$dir/results" || status=$?
if [ -n "${SPECS:-}" ] || [ $status -gt 1 ]; then # 1: tests have failed
    exit $status
fi
sed -nE 's/^(FAILED|ERROR) [^ ]*::([^ :]+::[^ ]+).*/\2/p' "$dir/results" | sort -u >"$dir/failures"
if [ -n "${IDB:-}" ]; then
    if grep -vxFf "$known" "$dir/failures"; then
        echo "these failures are not in $known" >&2
        exit 1
    fi
    exit
fi
grep -vE '^(#|$)' "$known" | sort | diff -u --label "known failures" --label "failures" - "$dir/failures"
