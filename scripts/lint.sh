#!/usr/bin/env bash
# Lints the Python, JavaScript, Java and shell files in scripts, and the workflow files.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh

bash scripts/drivers.sh install
dir=$PWD/bin/drivers
python=(apps ask compare/orders compare/scale compare/sdks.py compare/text compare/vectors connectors drivers/clients functional suites)
(
    cd scripts
    "$dir/python/bin/ruff" check --no-cache "${python[@]}"
    "$dir/python/bin/ruff" format --no-cache --diff "${python[@]}"
    "$dir/python/bin/mypy" --cache-dir "$dir/mypy"
    "$dir/node_modules/.bin/biome" ci --error-on-warnings apps connectors suites
)
if command -v mvn >/dev/null || [ -n "${CI:-}" ]; then
    for app in spring java-3; do
        cp -r "scripts/apps/$app" "$dir"
        mvn --quiet --batch-mode -f "$dir/$app" checkstyle:check
    done
fi

need_package shellcheck shellcheck
shellcheck --external-sources .ci/run scripts/{lint,parts,prerequisites,starters,test-parts,bench-parts}.sh
shellcheck --external-sources scripts/package/{*.sh,npm-launcher}
shellcheck cmd/internal/starter/templates/{list/db/setup,fastapi/dev}.sh
need_package actionlint actionlint
actionlint
