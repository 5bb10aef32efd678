# ImpossibleDB. `make` builds; `make help` lists the targets.
#
# A target that verifies something must be called by .ci/run or by a part of scripts/test-parts.sh.

export GO ?= go
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
LDFLAGS := -X github.com/impossibledb/idb/cmd/internal/node.Version=$(VERSION)

# All targets compile with the same flags, so that they share Go's build cache.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath

# The idb that tests run, and MongoDB's server.
TESTED := $(or $(IDB_TEST_BINARY),$(CURDIR)/bin/idb)
BUILD  := $(if $(IDB_TEST_BINARY),,build)
MONGOD ?= mongod

# Tests have memory to spare, so they collect garbage less often.
GOTEST := GOGC=400 $(GO) test -count 1 -vet=off

##@ Everyday

.PHONY: build
build: ## build bin/idb
	@mkdir -p bin
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/idb ./cmd/idb

.PHONY: demo
demo: build ## three nodes with the cities of the world, until Ctrl-C (DEMO_ONCE=1: ends by itself)
	@bash scripts/demo.sh

# Tests often wait, so more of them run at once than there are cores. The longest start first.
LONGEST := ./shardgroup $(addprefix ./cmd/internal/,node proof/matrix cli proof/chaos proof/workload proof/sim) ./router/protocol/httpapi

.PHONY: test
test: build ## the tests of every Go package (six minutes on two cores)
	IDB_TEST_BINARY="$(CURDIR)/bin/idb" $(GOTEST) -short -p 3 -parallel 3 -timeout 20m \
		-exec 'env "TMPDIR=$(shell bash scripts/tmpdir.sh)"' \
		-toolexec 'bash "$(CURDIR)/scripts/keep-linked.sh" "$(CURDIR)/bin/linked"' $(LONGEST) ./...

.PHONY: check
check: ## gofmt, vet, staticcheck and known vulnerabilities
	@bash scripts/check.sh

.PHONY: test-all
test-all: ## all long tests, resumed where they stopped (PARTS=a,b: these; PARTS=list: their names)
	@bash scripts/parts.sh test '$(PARTS)'

.PHONY: bench-all
bench-all: ## the measurements of docs/benchmarks.md (PARTS as above)
	@bash scripts/parts.sh bench '$(PARTS)'

FIRST ?= 1
SEEDS ?= 500
SIMULATE = cd cmd/internal/proof/sim && GODEBUG=tracebacklabels=1 $(GOTEST) -timeout 2h
PLANS = $(if $(LOAD),-load '$(LOAD)') $(if $(MOVES),-moves=$(MOVES)) $(if $(MAINTENANCE),-maintenance=$(MAINTENANCE))

.PHONY: sim
sim: ## SEEDS random failure scenarios in virtual time from FIRST on, or one SEED until it fails (LOAD=a,b, MOVES=1, MAINTENANCE=1)
	@$(SIMULATE) -run TestSeeds $(if $(SEED),-v -seed $(SEED),-seeds $(SEEDS) -first $(FIRST)) $(PLANS)

.PHONY: mutants
mutants: ## check that the tests detect each deliberate defect (MUTANTS=a,b; SHARE=1/4; SHORT=1: with make test alone)
	GOGC=400 $(GO) run ./cmd/internal/proof/mutants \
		$(if $(MUTANTS),-only '$(MUTANTS)') $(if $(SHARE),-share $(SHARE)) $(if $(SHORT),-short=$(SHORT))

.PHONY: generate
generate: ## rewrite the protocol's codecs and schema.json from the declarations in client/api
	$(GO) generate ./client/api

.PHONY: golden
golden: ## rewrite golden output; review the diff
	@bash scripts/golden.sh

.PHONY: clean
clean: ## remove what make built
	rm -rf bin dist

.PHONY: help
help: ## list the targets
	@sed -n 's/^##@ \(.*\)/\1:/p; s/^\([a-z-]*\):.*## /  \1\t/p' Makefile | expand -t 18

##@ Replication and storage

RULES ?= 20000

.PHONY: rules
rules: ## state machines and leaders stepped over plain logs, with RULES seeds each
	$(GOTEST) -v -timeout 2h ./cmd/internal/proof/rules -rules.seeds $(RULES)

.PHONY: linksim
linksim: ## SEEDS random failure scenarios each of three linked clusters, of two with owners, and of standbys, in virtual time, from FIRST on, or one SEED
	@$(SIMULATE) -run 'Test(Link|TwoWay|Standby)Seeds' -linkseeds $(if $(SEED),1,$(SEEDS)) -first $(or $(SEED),$(FIRST)) $(PLANS)

.PHONY: migration
migration: $(BUILD) ## up and down on DOCUMENTS documents (default 1,000,000) beside RATE operations a second, with their p99
	IDB_TEST_BINARY="$(TESTED)" $(GOTEST) ./cmd/internal/proof/chaos -v -timeout 3h -run '^$$' -bench '^BenchmarkMigrationUnderLoad$$' -benchtime 1x \
		-documents $(or $(DOCUMENTS),1000000) $(if $(RATE),-migration-rate $(RATE))

.PHONY: soak
soak: ## real nodes under mixed load and random kills for SOAKTIME (default 10m)
	@bash scripts/soak.sh

.PHONY: fuzz
fuzz: ## every fuzz target in the directories DIRS=a,b (default all) for FUZZTIME each (default 20s)
	@bash scripts/fuzz.sh '$(DIRS)'

##@ Releases

.PHONY: apidiff
apidiff: ## programs that use the client packages of the latest release still compile
	@bash scripts/apidiff.sh

.PHONY: upgrade
upgrade: ## nodes of each release (or of RELEASES=a,b), killed under load and started again with this build
	@bash scripts/upgrade.sh

.PHONY: rolling
rolling: ## a rolling upgrade and rollback under load, with the latest release (or the commit BEFORE)
	@bash scripts/rolling.sh

.PHONY: package
package: ## dist/: the binaries, packages, image and SDKs of a release, with checksums (MACOS=0: without macOS)
	@bash scripts/package/package.sh

##@ SDKs and plugins

.PHONY: sdk-check
sdk-check: ## each SDK's formatter, linter and type checker
	@bash scripts/sdks.sh check

.PHONY: sdk-test
sdk-test: build ## each SDK's own tests (CLIENTS=a,b selects)
	@bash scripts/sdks.sh test

.PHONY: sdk-packages
sdk-packages: ## dist/: the npm tarball and the wheel, which the starters install
	@CLIENTS="typescript python" bash scripts/sdks.sh package

.PHONY: conformance
conformance: build ## the scenarios of testdata/conformance with all four clients (CLIENTS, RUN=FILE/NAME; PLANTED=1: with planted bugs)
	@CLIENTS="$(or $(CLIENTS),go typescript python rust)" bash scripts/sdks.sh setup conformance

.PHONY: plugins
plugins: $(BUILD) ## build and test the example plugins, and publish them in the registry dist/plugins
	@$(MAKE) --no-print-directory -C client/plugin templates registry IDB="$(TESTED)"

##@ MongoDB compatibility

.PHONY: drivers
drivers: build ## MongoDB's drivers for Go, Python and Node.js use a cluster while a node is killed (RUN selects)
	@bash scripts/drivers.sh test

.PHONY: script-check
script-check: ## the linters of the Python, JavaScript, Java and shell files in scripts, and of the workflows
	@bash scripts/lint.sh

.PHONY: apps
apps: $(BUILD) ## applications use a cluster while a node is killed (APPS=a,b selects; SERVERS=mongodb runs them on MONGOD)
	@bash scripts/apps.sh apps

.PHONY: suites
suites: $(BUILD) ## the test suites of MongoEngine, Beanie and Mongoose on MONGOD and on idb (SUITES=a,b selects)
	@bash scripts/apps.sh suites

.PHONY: differential
differential: $(BUILD) ## OPS random operations on idb and on MONGOD, from SEED on
	IDB_TEST_MONGOD="$(MONGOD)" IDB_TEST_BINARY="$(TESTED)" \
		$(GOTEST) -v -timeout 2h ./scripts/differential -ops $(or $(OPS),200000) -seed $(or $(SEED),1)

.PHONY: functional
functional: $(if $(IDB),,build) ## DocumentDB's functional tests in the checkout SUITE, on MONGOD and on idb (IDB, FLAGS)
	@bash scripts/functional.sh --suite $(SUITE) --mongod $(MONGOD) --idb $(or $(IDB),bin/idb) $(FLAGS)

##@ Dashboard and manual

# The built files of the dashboard are committed, so that a Go build needs no npm.
WEB := cmd/internal/dashboard/web
WEB_MODULES := $(WEB)/node_modules/.package-lock.json

$(WEB_MODULES): $(WEB)/package-lock.json
	cd $(WEB) && npm ci --ignore-scripts --no-audit --no-fund

.PHONY: dashboard
dashboard: $(WEB_MODULES) ## build the dashboard's pages from their sources (needs npm)
	cd $(WEB) && npm run build

.PHONY: dashboard-check
dashboard-check: $(WEB_MODULES) ## type check and lint the dashboard, and compare its built files with its sources
	rm -rf bin/dashboard bin/built
	cd $(WEB) && npm run check && OUT="$(CURDIR)/bin/dashboard" npm run build
	cp -r cmd/internal/dashboard/built bin/built && gunzip -r bin/dashboard bin/built
	diff -r bin/dashboard bin/built

.PHONY: dashboard-test
dashboard-test: build $(WEB_MODULES) ## the dashboard in Chromium on a real cluster (RUN selects tests by name)
	cd $(WEB) && node --test --test-concurrency 1 $(if $(RUN),--test-name-pattern '$(RUN)') test/*.test.js

.PHONY: starters-check
starters-check: build ## lint and type check the projects of idb init
	@bash scripts/starters.sh

.PHONY: starters-test
starters-test: build sdk-packages $(WEB_MODULES) ## follow the tutorial with each starter in Chromium, on its ports (RUN selects tests by name)
	node --test --test-reporter spec $(if $(RUN),--test-name-pattern '$(RUN)') cmd/internal/starter/test/starters.test.mjs

.PHONY: manual
manual: ## run the samples of the README and the manual (RUN selects pages, as in docs_query, and shows their output)
	@$(MAKE) --silent -C client/typescript dist/index.js
	@$(MAKE) --silent -C client/python setup
	$(GOTEST) $(if $(RUN),-v) -parallel 3 -timeout 30m ./cmd/idb -run '^TestManual$$/($(RUN))'

.PHONY: site
site: ## dist/site: the manual as static files, with search
	rm -rf dist/site
	$(GO) run ./cmd/internal/dashboard/site dist/site
