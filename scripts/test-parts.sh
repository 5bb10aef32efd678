# shellcheck shell=bash
# The parts of make test-all, which parts.sh runs. Each takes less than 30 minutes on two cores.
#
# A Go test that make test leaves out skips under testing.Short(), and runs in a part long-…, chaos or scenarios.
# A test that needs more names its part in its skip message, as in "needs mongod (make test-all PARTS=geo)".

gotest() { GOGC=400 "$GO" test -count 1 -vet=off -v -timeout 29m "$@"; }

proof=./cmd/internal/proof

long() {
    IDB_TEST_BINARY=$PWD/bin/idb gotest -p 3 -parallel 3 -skip '^TestManual$' "$@"
}

# the Go tests that make test shortens or leaves out: storage, replication, the router and the Go client
part_long-engine() {
    # shellcheck disable=SC2046
    long $("$GO" list ./... | grep -v /idb/cmd/)
}

# the same for the node, the command line and their packages
part_long-node() {
    # shellcheck disable=SC2046
    long $("$GO" list ./cmd/... | grep -v /proof/)
}

# the same for the workloads and checkers, except those of the next two parts
part_long-proof() {
    # shellcheck disable=SC2046
    long $("$GO" list $proof/... | grep -vE '/(chaos|sim)$')
}

# the compatibility matrix with the default number of partitions
part_matrix() {
    gotest $proof/matrix -short -partitions 1021
}

# real processes under faults
part_chaos() {
    gotest $proof/chaos -idb "$PWD/bin/idb" -outage 1m
}

# the simulator's written scenarios, and wrong clocks beside each workload
part_scenarios() {
    GODEBUG=tracebacklabels=1 gotest $proof/sim
}

# idb verify and network partitions while a cluster grows from 3 to 30 real nodes
part_many-nodes() {
    gotest $proof/chaos -run '^TestGrowthUnderVerify$' -idb "$PWD/bin/idb" -nodes 30
}

# 300 nodes in the simulator, with a power cut under load
part_sim-many-nodes() {
    GOMEMLIMIT=12GiB gotest $proof/sim -run '^TestManyNodes$' -nodes 300
}

race() {
    local packages
    mapfile -t packages < <("$GO" list "$@")
    GOGC=200 "$GO" test -count 1 -vet=off -race -short -p 2 -timeout 29m "${packages[@]}"
}

# make test under the race detector: the state machine
part_race-fsm() { race ./fsm; }

# make test under the race detector: the rest of storage, and replication
part_race-storage() {
    # shellcheck disable=SC2046
    race $("$GO" list ./fsm/... ./shardgroup/... ./placement/... ./txn/... | grep -v '/fsm$')
}

# make test under the race detector: the router's engine
part_race-engine() { race ./router/engine/...; }

# make test under the race detector: the rest of the router, and the Go client
part_race-router() {
    # shellcheck disable=SC2046
    race $("$GO" list ./router/... ./client/... ./docs/... ./scripts/... | grep -v /router/engine)
}

# make test under the race detector: the node
part_race-node() { race ./cmd/internal/node; }

# make test under the race detector: the command line and its packages
part_race-cli() {
    # shellcheck disable=SC2046
    race $("$GO" list ./cmd/... | grep -vE '/proof/|/node$')
}

# make test under the race detector: the compatibility matrix
part_race-matrix() { race $proof/matrix; }

# make test under the race detector: the simulator, the workloads and real processes
part_race-proof() {
    # shellcheck disable=SC2046
    race $("$GO" list $proof/... | grep -v '/matrix$')
}

# the first quarter of the mutants
part_mutants-1() { make mutants SHARE=1/4; }

# the second quarter
part_mutants-2() { make mutants SHARE=2/4; }

# the third quarter
part_mutants-3() { make mutants SHARE=3/4; }

# the last quarter
part_mutants-4() { make mutants SHARE=4/4; }

# make test alone detects two thirds of the mutants
part_mutants-short() { make mutants SHORT=1; }

# the fuzz targets of storage and replication
part_fuzz-storage() { FUZZTIME=${FUZZTIME:-15s} make fuzz DIRS=fsm,shardgroup,placement,txn; }

# the fuzz targets of the router
part_fuzz-router() { FUZZTIME=${FUZZTIME:-10s} make fuzz DIRS=router; }

# the fuzz targets of the Go client and the command line
part_fuzz-client() { FUZZTIME=${FUZZTIME:-10s} make fuzz DIRS=client,cmd; }

# random failure scenarios in virtual time
part_sim() { make sim; }

# the same while partitions move
part_sim-moves() {
    make sim MOVES=1 FIRST=10001 SEEDS=200
    make sim MOVES=1 LOAD=targeted SEEDS=100
}

# the same with membership rules, and with indexes of commit times
part_sim-members() { make sim LOAD=members,times SEEDS=200; }

# the same with the workloads that replace collections and restore to times of day
part_sim-names() { make sim LOAD=replace,mongo-replace,moment SEEDS=100; }

# the same with index builds, restores, resizing and idb check
part_sim-maintenance() { make sim MAINTENANCE=1 SEEDS=20; }

# random failure scenarios of linked clusters and of standbys
part_linksim() { make linksim; }

# state machines and leaders stepped over plain logs
part_rules() { make rules RULES=10000; }

# power losses of state machines and logs, also encrypted ones, and replicas that lose their caches
part_crashes() {
    gotest ./fsm -run '^TestCrashes' -crash.runs 90
    gotest ./fsm -run '^TestReplicasAgreeOnTransactions$' -determinism.seeds 500
    gotest ./shardgroup/seglog ./shardgroup -run 'CrashEncrypted$' -count 10
}

# random queries with random indexes: every plan finds what a full scan finds
part_queries() {
    gotest ./fsm/plan -run 'FindWhatMatches|PartialFilterMatches' -queries "${QUERIES:-200000}"
    gotest ./router/engine/exec -run FindByIndex -index-queries $((${QUERIES:-200000} / 20))
}

# two clusters that differ only in hidden data give the same results for 100,000 random requests
part_noninterference() { gotest $proof/noninterference -seeds 200; }

limits() { IDB_TEST_BINARY=$PWD/bin/idb gotest $proof/limits -requests 2000 -quarter "$1"; }

# 500 requests that are large in one dimension, on a node with 2 GiB of memory
part_limits() { limits 1; }

# the second 500
part_limits-2() { limits 2; }

# the third 500
part_limits-3() { limits 3; }

# the last 500
part_limits-4() { limits 4; }

# real nodes under mixed load and random kills for ten minutes
part_soak() { make soak; }

# data directories of each release, killed under load and opened by this build
part_upgrade() { make upgrade; }

# a rolling upgrade and rollback with the latest release
part_rolling() { make rolling; }

# the SDKs' own tests, and the conformance suite
part_sdks() {
    need npm python3 cargo
    make sdk-test conformance
    gotest $proof/conformance -run '^TestFrameworkBindings$' -idb "$PWD/bin/idb"
}

# programs written for the released SDKs run with those and with the current ones
part_sdk-released() {
    need npm python3 cargo
    make build
    bash scripts/released-sdks.sh
}

# each bug that is planted in an SDK fails its scenario
part_sdk-mutants() {
    need npm python3 cargo
    make conformance PLANTED=1
}

# each SDK installs from its package and from git, and runs its README's example
part_sdk-install() {
    need npm python3 cargo
    bash scripts/sdks.sh install-test
}

# the tutorial with each starter, and a sign-up with Better Auth, in a browser
part_starters() {
    need npm python3 openssl pkill script
    need_chromium
    make sdk-packages starters-check starters-test
}

# the project templates and the example plugins
part_plugins() {
    need_wasm_target
    make plugins
}

# the dashboard in a browser, and the search of the static manual
part_dashboard() {
    need_chromium
    make dashboard-check dashboard-test site
    gotest ./cmd/internal/dashboard -run '^TestStaticSearch$'
}

# the samples of the README and the manual
part_manual() {
    need_mongod
    need_monitors
    bash scripts/drivers.sh install
    make manual RUN=.
}

# MongoDB's drivers for Go, Python and Node.js, while nodes are killed
part_drivers() { make drivers; }

# the specification tests of MongoDB's drivers
part_specs() { bash scripts/specs.sh; }

# applications and frameworks, while a node is killed
part_apps() {
    need_node22
    make apps
}

# Spark, dlt, Kafka Connect, Trino and Compass, while a node is killed (APPS=a,b selects)
part_connectors() {
    need python3 java mvn setpriv
    need_chromium
    bash scripts/apps.sh connectors
}

# the test suites of MongoEngine, Beanie and Mongoose, on MongoDB and on idb
part_suites() {
    need_node22
    need_mongod
    make suites
}

# 100,000 random operations on MongoDB and on idb
part_differential() {
    need_mongod
    make differential OPS=100000
}

# the next 100,000
part_differential-2() {
    need_mongod
    make differential OPS=100000 SEED=201
}

# DocumentDB's functional tests (FUNCTIONAL_TESTS names a local clone)
part_functional() {
    local suite
    need_mongod
    suite=$(checkout functional "${FUNCTIONAL_TESTS:-https://github.com/documentdb/functional-tests}" 935605ab)
    make functional SUITE="$suite" FLAGS=--quick
}

# MongoDB's tools, dumps, and live imports from a real server
part_mongotools() {
    need_mongod
    (cd scripts/mongotools && gotest ./...)
    gotest ./cmd/internal/cli -run 'TestLive(Copy|Import)'
}

# mongostat, mongotop and Percona's exporter on three nodes, and on MongoDB as the control
part_monitors() {
    need_mongod
    need_monitors
    (cd scripts/drivers && IDB_TEST_SERVERS=replica-set,mongos,mongodb gotest -run '^TestMonitors$' .)
}

# random areas by index, by brute force and on MongoDB
part_geo() {
    need_mongod
    gotest ./cmd/internal/cli -run '^TestGeoCities$' -geo-shapes 10000
}

# JSON-Schema-Test-Suite (JSON_SCHEMA_TESTS names a local clone), and a check of all cities
part_schemas() {
    local suite
    suite=$(checkout json-schema "${JSON_SCHEMA_TESTS:-https://github.com/json-schema-org/JSON-Schema-Test-Suite}" 44401e0c)
    IDB_TEST_JSON_SCHEMA_SUITE=$suite gotest ./cmd/internal/cli -run '^TestSchema(Suite|CheckNamesPlanted)$' -schema.cities 0
}

# schemathesis tests the HTTP API against its OpenAPI document
part_openapi() { bash scripts/openapi.sh; }

# idb login, PyMongo and scim2-tester against a real identity provider
part_sso() {
    need_chromium
    make cmd/internal/dashboard/web/node_modules/.package-lock.json
    bash scripts/sso.sh
}

# the conformance scenarios of the Model Context Protocol
part_mcp() {
    need_node22
    bash scripts/assistants.sh mcp
}

# idb ask with a small model on a real llama.cpp server
part_ask() { bash scripts/assistants.sh ask; }

# each Linux package runs the README's tour, and amd64 and arm64 share data; needs root and amd64
part_packages() {
    make package MACOS=0
    bash scripts/package/test-install.sh
    bash scripts/package/test-arm64.sh
}

# a second clone builds the same files of a release, including those for macOS
part_reproducible() {
    make package
    bash scripts/package/test-reproducible.sh
}

# the deployment files with Helm and systemd, and the tests of the comparison tool; needs root
part_deploy() {
    need_package helm kubernetes-helm
    (cd scripts/deploy && gotest ./...)
    (cd scripts/compare && gotest ./...)
}
