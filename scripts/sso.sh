#!/usr/bin/env bash
# Tests single sign-on and SCIM with other people's programs (scripts/sso), and lints that folder's Python.
set -euo pipefail
cd "$(dirname "$0")"
python=$PWD/../bin/sso/python
[ -x "$python/bin/python" ] || python3 -m venv "$python"
"$python/bin/python" -m pip install --quiet --disable-pip-version-check -r requirements.txt \
    'scim2-tester==0.6.5' 'scim2-client[httpx2]==0.14.1' 'scim2-models==0.12.4' 'ruff==0.17.8'
"$python/bin/ruff" check --no-cache sso
"$python/bin/ruff" format --no-cache --diff sso
IDB_TEST_PYTHON=$python/bin/python node --test sso/sso.test.mjs
