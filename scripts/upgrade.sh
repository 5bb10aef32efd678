#!/usr/bin/env bash
# Kills nodes of each release under load, and starts them again with this build. RELEASES
# selects releases. Arguments go to go test: another -run replaces these tests.
set -euo pipefail
cd "$(dirname "$0")/.."

releases=${RELEASES:-0.1.0,0.2.0,0.3.0}
if [ -z "${releases//[, ]/}" ]; then
    echo "RELEASES=$releases names no release" >&2
    exit 2
fi
for release in ${releases//,/ }; do
    dir=$(bash scripts/released.sh "$release")
    tests='^TestUpgrade$' first=false
    if [ "$release" = 0.1.0 ]; then
        tests='^Test(Upgrade|ReleasedClient)$' first=true
    fi
    go test -count=1 -timeout 10m ./cmd/internal/proof/chaos -run "$tests" -v -released "$dir/idb" -first-release=$first "$@"
done
