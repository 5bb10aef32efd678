#!/usr/bin/env bash
# Runs schemathesis against the OpenAPI document of a real node. EXAMPLES sets the cases per operation, PHASES
# the phases, and arguments go to schemathesis.
set -euo pipefail
cd "$(dirname "$0")/.."
idb=$PWD/bin/idb dir=$PWD/bin/openapi
mkdir -p "$dir"
[ -x "$dir/python/bin/python" ] || python3 -m venv "$dir/python"
"$dir/python/bin/python" -m pip install --quiet --disable-pip-version-check 'schemathesis==4.32.5'

"$idb" dev --port 0 >"$dir/log" 2>&1 &
node=$!
trap 'kill $node' EXIT
for _ in $(seq 120); do
    grep -q 'http://' "$dir/log" && break
    sleep 0.5
done
url=$(grep -o -m 1 'http://[0-9.:]*' "$dir/log")
IDB_ADDR=$(sed -n 's/.*export IDB_ADDR=//p' "$dir/log")
export IDB_ADDR
head -c 18 /dev/urandom | base64 >"$dir/password"
"$idb" user create admin --role admin --password-file "$dir/password"
key=$(IDB_USER=admin IDB_PASSWORD_FILE=$dir/password "$idb" key create test --role admin)

cd "$dir"
./python/bin/schemathesis --config-file ../../scripts/schemathesis.toml run "$url/v1/openapi.json" \
    --header "Authorization: Bearer $key" --phases "${PHASES:-examples,fuzzing}" --suppress-health-check all \
    --max-examples "${EXAMPLES:-10}" "$@"
