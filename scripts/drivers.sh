#!/usr/bin/env bash
# Installs MongoDB's drivers for Python and Node.js, and the linters of scripts, in bin/drivers.
#
#   drivers.sh install   only that
#   drivers.sh test      also has them and the Go driver use a cluster (scripts/drivers); RUN chooses tests
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$PWD/bin/drivers
mkdir -p "$dir"
cp scripts/drivers/clients/check.mjs scripts/drivers/clients/package.json "$dir"
[ -x "$dir/python/bin/python" ] || python3 -m venv "$dir/python"
"$dir/python/bin/python" -m pip install --quiet --disable-pip-version-check -r scripts/compare/scale/requirements.txt 'pymongocrypt==1.21.4' 'pytest==9.2.0' 'ruff==0.17.8' 'mypy==2.5.0'
(cd "$dir" && npm install --silent --no-audit --no-fund --no-package-lock)
[ "${1:?usage: drivers.sh install|test}" = test ] || exit 0
cd scripts/drivers && IDB_TEST_DRIVERS=$dir "${GO:-go}" test -count 1 -v -timeout 15m -run "${RUN:-.}" .
