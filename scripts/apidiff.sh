#!/usr/bin/env bash
# Fails if a program that uses the client packages of the latest release may no longer compile.
set -euo pipefail
cd "$(dirname "$0")/.."

dir=$(bash scripts/released.sh latest --source)
go build -C scripts/tools -o ../../bin/tools/ golang.org/x/exp/cmd/apidiff
apidiff=$PWD/bin/tools/apidiff

failed=0
for package in $(go list -C "$dir" ./client/...); do
    export_data=$dir/${package//\//_}.api
    [ -s "$export_data" ] || (cd "$dir" && "$apidiff" -w "$export_data" "$package")
    changes=$("$apidiff" -incompatible "$export_data" "$package")
    if [ -n "$changes" ]; then
        printf '%s\n%s\n' "$package" "$changes"
        failed=1
    fi
done
[ "$failed" = 0 ] && echo "apidiff: the client packages are compatible with the latest release"
exit "$failed"
