#!/usr/bin/env bash
# Runs the latest release's conformance adapters and scenarios against bin/idb: first with the current SDKs, and then
# with the released ones. CLIENTS and RUN select as for make conformance. scripts/upgrade.sh has the released Go client.
set -euo pipefail
cd "$(dirname "$0")/.."

released=$(bash scripts/released.sh latest --source)
clients=${CLIENTS:-go typescript python rust}
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
git ls-files -z | tar -c --null -T - | tar -x -C "$tree"
mkdir "$tree/bin"
ln -s "$PWD/bin/idb" "$tree/bin/idb"
export CARGO_TARGET_DIR=$PWD/bin/_released/cargo

use_released() {
    for path in "$@"; do
        rm -rf "${tree:?}/$path"
        cp -R "$released/$path" "$tree/$path"
    done
}

echo "== released programs with the current SDKs"
use_released testdata/conformance cmd/internal/proof/conformance/adapter client/{typescript,python,rust}/conformance
# The Go adapter takes its test plugin from a package of the server, whose path is not public.
adapter=cmd/internal/proof/conformance/adapter/operations.go
sed 's|router/wasm/wasmtest|router/feature/plugins/wasm/wasmtest|' "$released/$adapter" >"$tree/$adapter"
# One scenario expects the rejection of a top-level name with $. Only reserved ones are rejected now.
scenario=testdata/conformance/documents.json
# shellcheck disable=SC2016 # the $ are the names'
sed 's|"\$bad"|"$set"|' "$released/$scenario" >"$tree/$scenario"
CLIENTS=$clients bash "$tree/scripts/sdks.sh" setup conformance

[ "$clients" != go ] || exit 0
echo "== released programs with the released SDKs"
use_released client/{typescript,python,rust}
CLIENTS=${clients/go/} bash "$tree/scripts/sdks.sh" setup conformance
