# The Python SDK. PYTHON is the interpreter of the virtual environment, and IDB the server for the tests.

PYTHON ?= python3
IDB    ?= ../../bin/idb
VENV   := IDB_TEST_BINARY=$(abspath $(IDB)) PYTHONPATH=src .venv/bin/python

.PHONY: setup check test adapter package install-test bench

setup:
	@cmp -s requirements-dev.txt .venv/requirements-dev.txt || { \
		$(PYTHON) -m venv .venv && \
		.venv/bin/python -m pip install --quiet --disable-pip-version-check uv==0.13.15 && \
		.venv/bin/uv pip install --quiet --python .venv/bin/python --requirement requirements-dev.txt && \
		cp requirements-dev.txt .venv; } >&2

check: setup
	$(VENV) -m ruff format --diff --quiet .
	$(VENV) -m ruff check --quiet .
	$(VENV) tools/generate_sync.py --check
	$(VENV) -m mypy

test: setup
	$(VENV) -m pytest -q

adapter: setup
	@$(VENV) conformance/adapter.py

package: setup
	$(VENV) -m hatchling build --target wheel --directory ../../dist

install-test: package
	$(VENV) -m pytest -q tests/install.py

bench: setup
	$(VENV) tools/bench.py
