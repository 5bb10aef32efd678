IDB ?= ../../bin/idb
export IDB
export PATH := $(CURDIR)/node_modules/.bin:$(PATH)
# Node 20 has its WebSocket client behind a flag.
NODE = node --experimental-websocket --no-warnings

.PHONY: setup toolchain build check format test frameworks-test adapter package install-test bench
.DELETE_ON_ERROR:

setup: node_modules/.package-lock.json

node_modules/.package-lock.json: package-lock.json
	npm ci --ignore-scripts --no-audit --no-fund >&2

# Fails at once without Node.js 20, and after one attempt without a registry.
toolchain:
	node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)'
	npm_config_fetch_retries=0 npm_config_fetch_timeout=30000 $(MAKE) -s setup

build: setup
	tsc >&2

check: build
	biome ci --colors=off --error-on-warnings
	tsc -p tsconfig.tools.json --noEmit
	$(MAKE) --no-print-directory -C ../plugin check-assemblyscript

format: setup
	biome check --write

test: build
	$(NODE) --test test/*.test.js

frameworks-test: dist/index.js
	$(NODE) --test test/react.test.js test/frameworks.test.js

# tsc rewrites every file, so it must not run while another adapter loads them. No dependency on setup's
# timestamps: a copy of this directory shares node_modules with the original.
dist/index.js: $(shell find src -name '*.ts') tsconfig.json
	@test -d node_modules || $(MAKE) -s setup
	@tsc >&2

build/conformance/adapter.js: dist/index.js $(wildcard conformance/*.ts) tsconfig.tools.json
	@tsc -p tsconfig.tools.json >&2

adapter: build/conformance/adapter.js
	@$(NODE) $<

package: build
	mkdir -p ../../dist
	npm pack --ignore-scripts --loglevel=warn --pack-destination ../../dist

install-test: package
	$(NODE) --test test/install.js

bench: build
	tsc -p tsconfig.tools.json
	node --expose-gc build/bench/bench.js
