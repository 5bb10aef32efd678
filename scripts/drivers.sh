#!/usr/bin/env bash
# Has MongoDB's drivers for Go, Python and Node.js use a cluster (scripts/drivers). RUN chooses tests.
# Also lints and type-checks the Python sources in scripts, which needs the same environment, and lints the
# checks of make apps and make suites.
set -euo pipefail
cd "$(dirname "$0")/.."
dir=$PWD/bin/drivers
mkdir -p "$dir"
cp scripts/drivers/clients/check.mjs scripts/drivers/clients/package.json "$dir"
[ -x "$dir/python/bin/python" ] || python3 -m venv "$dir/python"
"$dir/python/bin/python" -m pip install --quiet --disable-pip-version-check -r scripts/requirements.txt 'pymongocrypt==1.21.4' 'pytest==9.2.0' 'ruff==0.17.8' 'mypy==2.5.0'
(
    cd scripts
    "$dir/python/bin/ruff" check --no-cache apps ask compare/orders compare/sdks.py compare/text compare/vectors drivers/clients functional suites
    "$dir/python/bin/ruff" format --no-cache --diff apps ask compare/orders compare/sdks.py compare/text compare/vectors drivers/clients functional suites
    "$dir/python/bin/mypy" --cache-dir "$dir/mypy"
)
(cd "$dir" && npm install --silent --no-audit --no-fund --no-package-lock)
(cd scripts && "$dir/node_modules/.bin/biome" ci --error-on-warnings apps suites)
if command -v mvn >/dev/null || [ -n "${CI:-}" ]; then
    cp -r scripts/apps/spring "$dir" && mvn --quiet --batch-mode -f "$dir/spring" checkstyle:check
fi
cd scripts/drivers && IDB_TEST_DRIVERS=$dir "${GO:-go}" test -count 1 -v -timeout 15m -run "${RUN:-.}" .
