#!/usr/bin/env bash
# Runs schemathesis against the OpenAPI document of a real node. EXAMPLES sets the cases per operation, PHASES
# the phases, and arguments go to schemathesis.
set -euo pipefail
cd "$(dirname "$0")/.."
idb=$PWD/bin/idb dir=$PWD/bin/openapi
mkdir -p "$dir"
[ -x "$dir/python/bin/python" ] || python3 -m venv "$dir/python"
"$dir/python/bin/python" -m pip install --quiet --disable-pip-version-check 'schemathesis==4.32.5'

"$idb" dev --shards 3 --port 0 >"$dir/log" 2>&1 &
node=$!
trap 'kill $node' EXIT
for _ in $(seq 120); do
    grep -q 'http://' "$dir/log" && break
    sleep 0.5
done
url=$(grep -o -m 1 'http://[0-9.:]*' "$dir/log")
IDB_ADDR=$(sed -n 's/.*export IDB_ADDR=//p' "$dir/log")
export IDB_ADDR
"$idb" put books dune '{"title": "Dune", "copies": 3}'
"$idb" index create books title
"$idb" stream create loans
"$idb" stream append loans loan-1 '{"type": "opened"}'
"$idb" view create stock books '[{"$match": {"copies": {"$gt": 0}}}]' --materialized
"$idb" consumer create mailer books
rm -rf "$dir/archive"
"$idb" sink create archive books "$dir/archive"
head -c 18 /dev/urandom | base64 >"$dir/password"
"$idb" user create admin --role admin --password-file "$dir/password"
key=$(IDB_USER=admin IDB_PASSWORD_FILE=$dir/password "$idb" key create test --role admin)

cat scripts/schemathesis.toml scripts/schemathesis-existing.toml >"$dir/existing.toml"
cd "$dir"
for config in existing.toml ../../scripts/schemathesis.toml; do
    ./python/bin/schemathesis --config-file "$config" run "$url/v1/openapi.json" \
        --header "Authorization: Bearer $key" --phases "${PHASES:-examples,fuzzing}" --suppress-health-check all \
        --max-examples "${EXAMPLES:-25}" "$@"
done
