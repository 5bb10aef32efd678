#!/usr/bin/env bash
# Lints the templates of idb init, and checks the types of each project that it writes.
set -euo pipefail
cd "$(dirname "$0")/.."
make --silent -C client/typescript dist/index.js
make --silent -C client/python setup
root=$PWD
export PATH="$root/bin:$root/client/typescript/node_modules/.bin:$root/client/python/.venv/bin:$PATH"

(cd cmd/internal/starter && biome ci --colors=off --error-on-warnings)

# The projects share one node_modules in their parent directory, which is kept for the next run.
mkdir -p bin/starters
cd bin/starters
for template in vite next better-auth fastapi; do
    rm -rf "$template"
    idb init "$template" --template "$template" 2>/dev/null
done
node -p '
    const projects = process.argv.slice(1).map((file) => JSON.parse(fs.readFileSync(file)));
    const dependencies = Object.assign({}, ...projects.flatMap((p) => [p.dependencies, p.devDependencies]));
    JSON.stringify({ dependencies })' ./*/package.json >merged.json
mv merged.json package.json
# The optional packages are native compilers, which a type check does not need.
npm install --omit optional --ignore-scripts --prefer-offline --no-audit --no-fund --loglevel error
mkdir -p node_modules/impossibledb
cp -r "$root"/client/typescript/{package.json,dist} node_modules/impossibledb

tsc -p vite
tsc -p next --types node,next
tsc -p better-auth

cd fastapi
tsc --ignoreConfig --checkJs --strict --noEmit --target es2022 --module preserve src/main.js
ruff check --quiet --isolated --line-length 120 --select ANN,ASYNC,B,E,F,I,SIM,UP,W main.py
ruff format --quiet --isolated --line-length 120 --diff main.py
MYPYPATH="$root/client/python/src" mypy --strict --python-version 3.11 --follow-imports silent --cache-dir ../mypy main.py
