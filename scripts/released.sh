#!/usr/bin/env bash
# Builds a commit of this repository's history once, and prints a directory that has its
# source and its program, idb. A release can be named by its number. With --source, nothing is built.
set -euo pipefail
cd "$(dirname "$0")/.."

case $1 in
0.1.0) revision=0153f17e3c3c2fe863b1e227e09dac9aade5b12e ;; # format 7
0.2.0) revision=e818b4baa81dd285b85d30efdf4dacf11ed40237 ;; # format 8
0.3.0 | latest) revision=6aeefc8afc85d0f36a3fa5b2213a57ec8b96155b ;; # formats 8 and 9, cluster level 4
*) revision=$1 ;;
esac
commit=$(git rev-parse --verify --quiet "$revision^{commit}") || {
    echo "$1 is neither a release nor a commit in this clone (a shallow clone needs git fetch --unshallow)" >&2
    exit 1
}
dir=$PWD/bin/_released/$commit # Go ignores directories that begin with _
if [ ! -d "$dir" ]; then
    mkdir -p "$dir.part"
    git archive "$commit" | tar -x -C "$dir.part"
    mv "$dir.part" "$dir"
fi
if [ ! -x "$dir/idb" ] && [ "${2:-}" != --source ]; then
    go build -C "$dir" -trimpath -buildvcs=false -ldflags "-X github.com/impossibledb/idb/cmd/internal/node.Version=${commit:0:7}" -o idb ./cmd/idb
fi
echo "$dir"
