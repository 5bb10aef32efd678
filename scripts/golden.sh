#!/usr/bin/env bash
# Writes golden output anew, in every package whose tests know the variable
# IDB_TEST_GOLDEN. Review the diff.
set -euo pipefail
cd "$(dirname "$0")/.."

packages=$(grep -rl --include='*_test.go' IDB_TEST_GOLDEN . | grep -v '^./scripts/\|^./bin/' | xargs -n1 dirname | sort -u)
IDB_TEST_GOLDEN=write go test -count=1 $packages
git --no-pager diff --stat -- '*testdata*' docs
