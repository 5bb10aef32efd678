#!/usr/bin/env bash
# Builds the last release from this repository's history, and has its nodes
# killed under load and started again with the present build. Arguments go to go test:
# another -run takes the place of these tests.
set -euo pipefail
cd "$(dirname "$0")/.."

release=0153f17e3c3c2fe863b1e227e09dac9aade5b12e # data directory format 7
commit=$(git rev-parse --verify --quiet "$release^{commit}") || {
    echo "upgrade: commit $release is not in this clone (fetch the whole history: git fetch --unshallow)" >&2
    exit 1
}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/source"
git archive "$commit" | tar -x -C "$work/source"
(cd "$work/source" && go build -trimpath -buildvcs=false -o "$work/idb" ./cmd/idb)
go test -count=1 -timeout 10m ./cmd/internal/proof/chaos -run '^Test(Upgrade|ReleasedClient)$' -v -released "$work/idb" "$@"
