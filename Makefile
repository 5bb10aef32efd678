# ImpossibleDB. `make` builds; `make help` lists the targets.

GO      ?= go
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
LDFLAGS := -X github.com/impossibledb/idb/cmd/internal/node.Version=$(VERSION)

# What `make fuzz` gives each target, and `make soak` in all.
FUZZTIME ?= 20s
SOAKTIME ?= 10m
# Where `make sim` begins and how many seeds it runs.
FIRST ?= 1
SEEDS ?= 2000

# Seeded runs of `make rules`.
RULES ?= 50000

# Random queries of `make queries`.
QUERIES ?= 200000

# Writes a second of `make growth`.
RATE ?= 400

.PHONY: build
build: ## build bin/idb
	@mkdir -p bin
	$(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/idb ./cmd/idb

.PHONY: demo
demo: build ## three nodes, a cluster, the cities of the world; until Ctrl-C (DEMO_ONCE=1: ends by itself)
	@bash scripts/demo.sh

# Tests have memory to spare and little time: garbage is collected less often. They often wait, so three
# packages run at once. make check runs go vet.
.PHONY: test
test: build ## all tests, also of each SDK whose toolchain is installed (twenty minutes on two cores)
	GOGC=400 $(GO) test -vet=off -p 3 -timeout 30m ./...
	@GO=$(GO) bash scripts/sdks.sh test conformance

.PHONY: conformance
conformance: build ## the scenarios of testdata/conformance with all four clients (CLIENTS, RUN; PLANTED=1: with planted bugs)
	@GO=$(GO) CLIENTS="$(or $(CLIENTS),go typescript python rust)" bash scripts/sdks.sh setup conformance

.PHONY: sdk-check
sdk-check: ## each SDK's formatter, linter and type checker
	@bash scripts/sdks.sh check

.PHONY: sdk-install
sdk-install: build ## install each SDK from its package and from git, and run its README's example
	@bash scripts/sdks.sh install-test

.PHONY: quick
quick: ## the tests of every package without the long ones, for everyday work (a minute on two cores)
	GOGC=400 $(GO) test -short ./...

.PHONY: upgrade
upgrade: ## nodes of each release (or of RELEASES), killed under load and started again with this build
	@bash scripts/upgrade.sh

.PHONY: rolling
rolling: ## nodes restarted one by one under load with this build, the latest release (or BEFORE), and this one again
	@bash scripts/rolling.sh

.PHONY: apidiff
apidiff: ## programs that use the client packages of the latest release still compile
	@bash scripts/apidiff.sh

.PHONY: largetxn
largetxn: ## MongoDB transactions that insert and update 100,000 documents with a unique index; prints their times
	$(GO) test -count 1 -v ./cmd/internal/node -run '^TestMongoLargeTransaction$$' -large.documents 100000

.PHONY: mongotools
mongotools: build ## MongoDB's own tools write what idb imports, and read what it exports
	cd scripts/mongotools && $(GO) test -count 1 ./...

.PHONY: schemas
schemas: ## the JSON Schema test suite in the folder SUITE, a check of all cities, and the CPU cost of a schema
	IDB_TEST_JSON_SCHEMA_SUITE=$(abspath $(SUITE)) $(GO) test -count 1 -v ./cmd/internal/cli -run '^TestSchema(Suite|CheckNamesPlanted|InsertCost)$$' -schema.cities 0 -schema.inserts 30000

.PHONY: drivers
drivers: build ## MongoDB's drivers for Go, Python and Node.js use a cluster while a node is killed
	@GO=$(GO) bash scripts/drivers.sh

.PHONY: apps
apps: $(if $(IDB_TEST_BINARY),,build) ## 17 applications and frameworks use a cluster while a node is killed (APPS=a,b selects; SERVERS=mongodb runs them on MONGOD)
	@GO=$(GO) bash scripts/apps.sh apps

.PHONY: suites
suites: $(if $(IDB_TEST_BINARY),,build) ## the test suites of MongoEngine, Beanie and Mongoose on MONGOD and on idb (SUITES=a,b selects)
	@GO=$(GO) bash scripts/apps.sh suites

.PHONY: mcp
mcp: build ## the Model Context Protocol's conformance scenarios against idb mcp (needs Node.js 22)
	@bash scripts/assistants.sh mcp

.PHONY: ask
ask: build ## idb ask against a real llama.cpp server (LLAMA_SERVER, MODEL; by default installed with micromamba and Python)
	@bash scripts/assistants.sh ask

.PHONY: openapi
openapi: build ## schemathesis tests the HTTP API against its OpenAPI document (needs Python)
	@bash scripts/openapi.sh

.PHONY: erasure
erasure: ## erases a person while a node is killed, and searches the files of all nodes
	$(GO) test -count 1 -v ./cmd/internal/proof/chaos -run '^TestErasure$$' -erasure

.PHONY: httpcost
httpcost: build ## the servers' CPU time for a get over HTTP and over the native protocol
	IDB_TEST_BINARY=$(CURDIR)/bin/idb $(GO) test -count 1 -v ./cmd/internal/node -run '^TestHTTPGetCost$$' -http.gets 30000

.PHONY: plugins
plugins: $(if $(IDB_TEST_BINARY),,build) ## build and test the example plugins, and publish them in the registry dist/plugins
	@$(MAKE) --no-print-directory -C client/plugin templates registry IDB=$(or $(IDB_TEST_BINARY),$(CURDIR)/bin/idb)

.PHONY: plugincost
plugincost: $(if $(IDB_TEST_BINARY),,build) ## what a function, a hook and a procedure cost, and what runaway plugins do to other clients
	@$(MAKE) --no-print-directory -C client/plugin probes IDB=$(or $(IDB_TEST_BINARY),$(CURDIR)/bin/idb)
	$(GO) test -count 1 -v ./cmd/internal/proof/chaos -run '^TestPluginCost$$' -idb $(or $(IDB_TEST_BINARY),$(CURDIR)/bin/idb) -plugin.round $(or $(ROUND),2s)

.PHONY: policycost
policycost: build ## the servers' CPU time for queries under an access policy, and with its filter written by hand
	IDB_TEST_BINARY=$(CURDIR)/bin/idb $(GO) test -count 1 -v ./cmd/internal/node -run '^TestPolicyCost$$' -policy.queries 2000

.PHONY: learncost
learncost: ## the CPU time of small queries with and without the planner's learning
	$(GO) test ./router/exec -count 1 -v -run '^TestLearningCost$$' -learn-rounds $(or $(LEARN_ROUNDS),4000)

.PHONY: noninterference
noninterference: ## 100,000 random requests give the same results in two clusters that differ only in hidden data
	$(GO) test -C cmd/internal/proof/noninterference -count 1 -seeds 200

.PHONY: encryptioncost
encryptioncost: build ## the servers' CPU time with and without encryption at rest
	IDB_TEST_BINARY=$(CURDIR)/bin/idb $(GO) test -count 1 -v ./cmd/internal/node -run '^TestEncryptionCost$$' -encryption.ops 30000

.PHONY: encryption
encryption: ## more power losses of encrypted nodes than make test has time for
	$(GO) test -count 1 ./fsm -run '^TestCrashes' -crash.runs 90
	$(GO) test -count 10 ./shardgroup/seglog ./shardgroup -run 'CrashEncrypted$$'

# MongoDB's server, for livecopy and dumps.
MONGOD ?= mongod

.PHONY: livecopy
livecopy: ## idb import --from copies a real MongoDB server while it changes (MONGOD=its program)
	IDB_TEST_MONGOD=$(MONGOD) $(GO) test ./cmd/internal/cli -count 1 -v -run 'TestLive(Copy|Import)'

.PHONY: differential
differential: $(if $(IDB_TEST_BINARY),,build) ## OPS random operations on idb (IDB_TEST_BINARY, or a new build) and on a real MongoDB server (MONGOD=its program), from SEED on
	IDB_TEST_MONGOD=$(MONGOD) IDB_TEST_BINARY=$(or $(IDB_TEST_BINARY),$(CURDIR)/bin/idb) $(GO) test ./scripts/differential -count 1 -v -timeout 2h -ops $(or $(OPS),200000) -seed $(or $(SEED),1)

.PHONY: dumps
dumps: build ## mongodump and mongorestore carry 100,000 documents from a real MongoDB server to idb and back (MONGOD=its program)
	cd scripts/mongotools && IDB_TEST_MONGOD=$(MONGOD) $(GO) test -count 1 -v -run TestDumps .

.PHONY: specs
specs: ## PyMongo's runner of the specification tests of MongoDB's drivers (a quarter of an hour)
	@GO=$(GO) bash scripts/specs.sh

.PHONY: functional
functional: $(if $(IDB),,build) ## DocumentDB's functional tests in the checkout SUITE, on MONGOD and on idb (IDB=another build; FLAGS: see scripts/functional/run.py)
	@bash scripts/functional.sh --suite $(SUITE) --mongod $(MONGOD) --idb $(or $(IDB),bin/idb) $(FLAGS)

.PHONY: race
race: ## all tests under the race detector (slow)
	$(GO) test -race -timeout 60m ./...

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME each
	@FUZZTIME=$(FUZZTIME) bash scripts/fuzz.sh

.PHONY: generate
generate: ## write the protocol's codecs and schema.json anew, from the declarations in client/api
	$(GO) generate ./client/api

.PHONY: golden
golden: ## write golden output anew; review the diff
	@bash scripts/golden.sh

.PHONY: bench
bench: ## benchmarks of the packages (scripts/compare races the whole against other databases)
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: vectors
vectors: ## vector search beside pgvector, hybrid search and LangChain (needs SCIFACT, CITIES and PG_BIN)
	@bash scripts/compare/vectors.sh

.PHONY: sdk-bench
sdk-bench: ## the SDKs beside MongoDB's drivers and the Go client on one cluster, and their memory (CLIENTS selects)
	@bash scripts/compare/sdks.sh

.PHONY: scifact
scifact: ## ranking of $$search, and $$text beside MongoDB (needs the folder SCIFACT, and MONGOD)
	@bash scripts/compare/text.sh $(abspath $(SCIFACT))

.PHONY: copies
copies: ## what a copy of 1 GB costs under full write load (about ten minutes on two cores)
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -timeout 1h -run TestCopyCost -copied 1000 -pairs 3

WORKLOAD ?= shop
QUIET ?= 10m
.PHONY: advisor
advisor: ## automatic indexes against hand-picked ones, a shift of the load and a harmful index (WORKLOAD, QUIET; 15 minutes)
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -timeout 40m -run TestAutomaticIndexing -indexing $(WORKLOAD) -indexing.quiet $(QUIET) $(if $(IDB_TEST_BINARY),-idb $(IDB_TEST_BINARY))

.PHONY: growth
growth: ## how long clients wait while a cluster goes from 8 to 12 to 6 shard groups and from 3 to 5 nodes (RATE writes a second; a minute)
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -timeout 30m -run TestGrowthWait -growth $(RATE)

.PHONY: regions
regions: ## five nodes in three distant regions: write latency, and idb verify while a region is cut off (REGIONS=1m for each run)
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -timeout 30m -run '^TestRegions$$' -regions $(or $(REGIONS),1m)

.PHONY: sinks
sinks: ## a webhook receiver and a Kafka broker are down for a minute, and the node that runs their sinks is killed
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -run TestSinksOutlastOutage -outage 1m

PARTITION ?= 10m
.PHONY: linklag
linklag: ## the lag of a link at 500 writes a second and 100 ms round trip, and its recovery from a PARTITION
	$(GO) test ./cmd/idb -count 1 -v -timeout 1h -run '^TestLinkLag$$' -link-partition $(PARTITION)

.PHONY: live
live: ## latency, memory and CPU of 5,000 live subscribers on three nodes, and what they cost writers (two minutes)
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -timeout 30m -run '^TestLiveFanOut$$' -filters 1000

.PHONY: rename
rename: ## how long a rename takes with 1,000 and with 1,000,000 documents
	IDB_TEST_RENAME_DOCUMENTS=1000000 $(GO) test ./cmd/internal/cli -count 1 -v -timeout 30m -run '^TestRenameTime$$'

.PHONY: migration
migration: ## split a field in DOCUMENTS documents (default 1,000,000) under load and five kills, undo it, and compare foreground p99
	$(GO) test ./cmd/internal/proof/chaos -count 1 -v -timeout 3h -run TestMigrationUnderLoad -documents $(or $(DOCUMENTS),1000000) -migration-rate $(RATE)

.PHONY: branches
branches: ## how long a branch, a diff and a revert of DOCUMENTS documents take (default 1,000,000)
	IDB_TEST_DOCUMENTS=$(or $(DOCUMENTS),1000000) $(GO) test ./cmd/internal/cli -count 1 -v -timeout 1h -run '^TestJobsAtSize$$'

.PHONY: idle
idle: ## the CPU of 5 idle nodes with 64 shard groups, beside those of release 0.1.0 (a minute)
	@RELEASES=0.1.0 bash scripts/upgrade.sh -run '^TestIdleCost$$' -idle 30s

.PHONY: check
check: ## gofmt, vet, staticcheck, known vulnerabilities
	@bash scripts/check.sh

.PHONY: rules
rules: ## state machines and leaders stepped over plain logs: RULES seeded runs of each ring
	$(GO) test ./cmd/internal/proof/rules -count 1 -v -timeout 2h -rules.seeds $(RULES)

.PHONY: queries
queries: ## QUERIES random queries with random indexes: every plan finds what a look at all documents finds
	$(GO) test ./fsm/plan -count 1 -v -timeout 2h -run 'FindWhatMatches|PartialFilterMatches' -queries $(QUERIES)
	$(GO) test ./router/exec -count 1 -v -timeout 2h -run FindByIndex -index-queries $$(($(QUERIES) / 20))

CITIES ?= testdata/cities.ndjson.gz
SHAPES ?= 10000
.PHONY: geo
geo: ## SHAPES random areas over CITIES by index, by brute force and on a real MongoDB server (MONGOD=its program); times the 20 nearest on both
	IDB_TEST_MONGOD=$(MONGOD) $(GO) test ./cmd/internal/cli -count 1 -v -timeout 2h -run TestGeoCities -geo-cities $(abspath $(CITIES)) -geo-shapes $(SHAPES)

.PHONY: mutants
mutants: ## break the product in every way of fsm/mutant; the tests have to notice (MUTANTS=name,name: those)
	$(GO) run ./cmd/internal/proof/mutants $(if $(MUTANTS),-only $(MUTANTS))

.PHONY: sim
sim: ## SEEDS random disasters in virtual time, from FIRST on, and all scenarios; SEED=n: that one; LOAD=a,b: only these workloads; MOVES=1: partitions move too; MAINTENANCE=1: index builds, restores and idb check
	@cd cmd/internal/proof/sim && GODEBUG=tracebacklabels=1 GOGC=400 $(GO) test -timeout 2h $(if $(SEED),-run TestSeeds -v -seed $(SEED),-run 'TestSeeds|TestScenarios' -seeds $(SEEDS) -first $(FIRST)) $(if $(LOAD),-load $(LOAD)) $(if $(MOVES),-moves) $(if $(MAINTENANCE),-maintenance)

.PHONY: linksim
linksim: ## SEEDS random failure scenarios of three linked clusters in virtual time, from FIRST on
	@cd cmd/internal/proof/sim && GODEBUG=tracebacklabels=1 GOGC=400 $(GO) test -timeout 2h -run TestLinkSeeds -linkseeds $(SEEDS) -first $(FIRST)

.PHONY: soak
soak: ## mixed load and random kills for SOAKTIME, judged by checkers
	SOAKTIME=$(SOAKTIME) bash scripts/soak.sh

# The built files of the dashboard are committed, so that a Go build needs no npm.
WEB := cmd/internal/dashboard/web

.PHONY: dashboard
dashboard: ## build the dashboard's pages from their sources (needs npm)
	cd $(WEB) && npm ci --ignore-scripts --no-audit --no-fund && npm run build

.PHONY: dashboard-test
dashboard-test: build ## type check, lint, and the dashboard in a browser on a real cluster (needs npm and Chromium)
	cd $(WEB) && npm ci --ignore-scripts --no-audit --no-fund && npm run check && OUT=$(CURDIR)/bin/dashboard npm run build
	rm -rf bin/built && cp -r cmd/internal/dashboard/built bin/built && gunzip -r bin/dashboard bin/built
	diff -r bin/dashboard bin/built
	cd $(WEB) && node --test test/dashboard.test.js
	cd $(WEB) && node --test test/ask.test.js
	cd $(WEB) && node --test test/links.test.js
	cd $(WEB) && node --test test/plugins.test.js

.PHONY: sso
sso: build ## idb login, PyMongo and scim2-tester against a real identity provider (needs npm, Python and Chromium)
	cd $(WEB) && npm ci --ignore-scripts --no-audit --no-fund
	@bash scripts/sso.sh

.PHONY: board
board: build ## the example task boards, built and run in a browser while a node is killed (needs Node 22.22 and Chromium)
	$(MAKE) -C client/typescript/examples test

.PHONY: site
site: ## dist/site: the manual as static files, with search
	rm -rf dist/site
	$(GO) run ./cmd/internal/dashboard/site dist/site

.PHONY: package
package: ## dist/: a static program, tested packages for Debian and Red Hat, and the wheel, npm tarball and crate
	@GO=$(GO) bash scripts/package/package.sh
	@bash scripts/sdks.sh package

.PHONY: clean
clean: ## remove what make built
	rm -rf bin dist

.PHONY: help
help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1\t/p' Makefile | expand -t 10
