# shellcheck shell=bash
# The parts of `make bench-all`: every measurement of docs/benchmarks.md, in the order of that page.
# The runner sources this file in the repository's root after it has built bin/idb, and provides GO, need,
# need_var and need_mongod. The comment above a part is its description.

# measure PACKAGE BENCHMARK [FLAG...] runs a long benchmark once. Without -v, go test would cut its log short.
measure() {
    IDB_TEST_BINARY=${IDB_TEST_BINARY:-$PWD/bin/idb} "$GO" test "./$1" -v -run '^$' -bench "^Benchmark$2\$" -benchtime 1x "${@:3}"
}

# on_compare_cluster COMMAND runs a command beside three new nodes, with `idb` and `load` set up for them.
# shellcheck disable=SC2329 # the command calls the two functions
on_compare_cluster() (
    dir=${WORKDIR:-$PWD/scripts/compare}
    export IDB_ADDR=127.0.0.1:17401,127.0.0.1:17402,127.0.0.1:17403 IDB_TIMEOUT=1h
    idb() { "$dir/bin/idb" "$@"; }
    load() { "$dir/bin/load" -peer idb -endpoints "$IDB_ADDR" -rundir "$dir/run/idb" -out "$dir/results.jsonl" "$@"; }
    scripts/compare/build.sh load idb
    trap 'scripts/compare/peers.sh idb clean' EXIT
    scripts/compare/peers.sh idb clean
    scripts/compare/peers.sh idb start
    "$@"
)

# an order database on idb and on MongoDB (MONGOD)
part_orders() {
    need python3
    need_mongod
    MONGOD=$MONGOD scripts/compare/orders.sh
    MONGOD=$MONGOD NODES=1 scripts/compare/orders.sh
}

# a blog with the habits of ODMs, on three nodes and on one, beside MongoDB (MONGOD)
part_posts() {
    need python3
    need_mongod
    MONGOD=$MONGOD WORKLOAD=posts scripts/compare/orders.sh
    MONGOD=$MONGOD WORKLOAD=posts NODES=1 scripts/compare/orders.sh
}

# YCSB's workloads A to F, beside MongoDB (MONGOD)
part_ycsb() {
    need python3
    need_mongod
    MONGOD=$MONGOD WORKLOAD=ycsb scripts/compare/orders.sh
}

# Apache Spark reads ORDERS documents in parallel partitions, beside MongoDB (MONGOD)
part_spark() {
    need python3 java mvn
    need_mongod
    APPS=spark INSTALL_ONLY=1 bash scripts/apps.sh connectors
    SPARK=${APPS_DIR:-bin}/connectors/spark MONGOD=$MONGOD WORKLOAD=spark ORDERS=${ORDERS:-1000000} scripts/compare/orders.sh
}

# 500 generated operations, ranked by their time over MongoDB's (MONGOD)
part_shapes() {
    need_mongod
    IDB_TEST_MONGOD=$MONGOD measure scripts/differential Shapes -timeout 1h
}

# three rounds of the test suites of MongoEngine, Beanie and Mongoose, beside MongoDB
part_suites() {
    need_node22
    need_mongod
    for _ in 1 2 3; do
        rm -f "${APPS_DIR:-bin}"/suites/*/mongodb.xml
        IDB_TEST_DEFAULT_SHARDS=1 make suites
    done
}

# the order database, and reads, writes and queries through the native protocol, beside the latest release with 8 shard groups
part_release() {
    need python3
    local release workload
    release=$(bash scripts/released.sh latest)/idb
    for workload in native orders; do
        RELEASE=$release PEERS="release idb" INIT_ARGS="--shards 8" WORKLOAD=$workload scripts/compare/orders.sh
    done
}

# the order database on idb alone, with 200,000 and with 2,000,000 orders
part_tenfold() {
    need python3
    PEERS=idb ORDERS=200000 scripts/compare/orders.sh
    PEERS=idb ORDERS=2000000 scripts/compare/orders.sh
}

# reads and updates by key, beside etcd
part_documents() {
    DUR=${DUR:-5s} scripts/compare/compare.sh
}

# transactions, beside etcd and PostgreSQL
part_transfers() {
    need /usr/lib/postgresql/15/bin/initdb
    DUR=${DUR:-5s} scripts/compare/compare.sh transfers
}

# 1,000 and 100,000 upserts by a unique key in one transaction
part_upserts() { measure cmd/internal/proof/limits UpsertsInTransaction; }

# indexed queries, beside PostgreSQL
part_queries() {
    need /usr/lib/postgresql/15/bin/initdb
    scripts/compare/compare.sh queries
}

# aggregations and joins, beside PostgreSQL
part_groups() {
    need /usr/lib/postgresql/15/bin/initdb
    DUR=${DUR:-2s} WARM=${WARM:-1s} scripts/compare/compare.sh groups
}

# the 20 nearest cities, and SHAPES random areas compared with brute force, on idb and on MongoDB (MONGOD)
part_geo() {
    need_mongod
    IDB_TEST_MONGOD=$MONGOD measure cmd/internal/cli GeoNearest
    IDB_TEST_MONGOD=$MONGOD "$GO" test ./cmd/internal/cli -count 1 -v -timeout 2h -run '^TestGeoCities$' \
        -geo-shapes "${SHAPES:-10000}"
}

# the ranking of $search, and $text beside MongoDB (SCIFACT, MONGOD)
part_scifact() {
    need python3
    need_var SCIFACT "the folder of SciFact in BEIR's layout"
    need_mongod
    MONGOD=$MONGOD scripts/compare/text.sh "$(realpath "$SCIFACT")"
}

# the CPU time of a query on 3, 12 and 30 nodes
part_nodes() {
    need python3
    STEPS=nodes scripts/compare/scale.sh
}

# $search in 1,000,000 texts, beside Tantivy and PostgreSQL (PG_BIN)
part_million() {
    need python3
    need_var PG_BIN "the folder of PostgreSQL's programs"
    STEPS=search scripts/compare/scale.sh
}

# vector search beside pgvector, hybrid search and LangChain (SCIFACT, PG_BIN)
part_vectors() {
    need python3
    need_var SCIFACT "the folder of SciFact in BEIR's layout"
    need_var PG_BIN "the folder of PostgreSQL's programs, with pgvector installed"
    CITIES=${CITIES:-$PWD/testdata/cities.ndjson.gz} scripts/compare/vectors.sh
}

# vector search in 100,000 and 1,000,000 vectors, beside pgvector (SCIFACT)
part_neighbors() {
    need python3
    need_var SCIFACT "the folder of SciFact in BEIR's layout"
    if [ -z "${PG_BIN:-}" ]; then
        PG_BIN=$(conda_install pgvector postgresql pgvector && dirname "$(command -v pg_ctl)")
    fi
    PG_BIN=$PG_BIN CITIES=${CITIES:-$PWD/testdata/cities.ndjson.gz} STEPS=growth NODES=${NODES:-1} \
        CACHE_MIB=${CACHE_MIB:-4096} scripts/compare/vectors.sh
}

# the recall of a vector search and the codes that it compares, without a server
part_cells() {
    measure fsm/vector Cells -benchtime 500x
}

# the CPU time of an insert with and without a schema
part_schemas() {
    measure cmd/internal/cli SchemaInsertCost
}

# the time of a rename with 1,000 and with DOCUMENTS documents
part_rename() {
    measure cmd/internal/cli RenameTime ${DOCUMENTS:+-rename.documents "$DOCUMENTS"}
}

# the foreground's p99 during a migration of DOCUMENTS documents, at RATE operations a second
part_migration() {
    make migration
}

# the cost of a function, a hook and a procedure, and of runaway plugins to other clients (ROUND)
part_plugincost() {
    need cargo
    make --no-print-directory -C client/plugin probes IDB="${IDB_TEST_BINARY:-$PWD/bin/idb}"
    measure cmd/internal/proof/chaos PluginCost ${ROUND:+-plugin.round "$ROUND"}
}

# latency, memory and CPU time of 5,000 live subscribers, and their cost to writers
part_live() {
    measure cmd/internal/proof/chaos LiveFanOut
}

# the servers' CPU time for a get over HTTP and over the native protocol
part_httpcost() {
    measure cmd/internal/node HTTPGetCost
}

# the SDKs beside MongoDB's drivers and the Go client, and their memory (CLIENTS)
part_sdk-bench() {
    need python3
    scripts/compare/sdks.sh
}

# the MongoDB protocol beside the native protocol
part_protocols() {
    ROUNDS=${ROUNDS:-3} DUR=${DUR:-2s} WARM=${WARM:-500ms} PEERS=${PEERS:-idb} scripts/compare/mongo.sh
}

# the cost of TLS, authentication and auditing
part_secured() {
    PEERS="idb idb:secured" scripts/compare/compare.sh
}

# the servers' CPU time with and without encryption at rest
part_encryptioncost() {
    measure cmd/internal/node EncryptionCost
}

# the servers' CPU time for queries under an access policy, and with its filter written by hand
part_policycost() {
    measure cmd/internal/node PolicyCost
}

# the cost of backups of 1 GB under full write load
part_copies() {
    measure cmd/internal/proof/chaos CopyCost
}

large_reads() {
    local documents=(-size 150 -n "${DOCUMENTS:-10000000}") run
    load "${documents[@]}" -workload preload -c 16
    load "${documents[@]}" -workload W -label alone
    for run in grp:8s owner:60s; do # the field to group by, and how long to measure the updates beside that
        # shellcheck disable=SC2016 # the $ are the pipeline's
        time idb aggregate docs '[{"$group":{"_id":"$'"${run%:*}"'","n":{"$sum":1}}},{"$sort":{"n":-1}}]' >/dev/null &
        load "${documents[@]}" -workload W -label "beside groups by ${run%:*}" -warm 0s -dur "${run#*:}"
        wait $!
        load "${documents[@]}" -workload W -label alone
    done
}

# updates of DOCUMENTS small documents beside pipelines that group all of them
part_largereads() {
    on_compare_cluster large_reads
}

index_build() {
    idb import cities testdata/cities.ndjson.gz
    load -workload preload -c 16
    load -workload W -dur 12s -label before
    time idb index create cities country,name --wait 1h &
    load -workload W -warm 0s -dur 12s -label during
    wait $!
    load -workload W -dur 12s -label after
}

# updates during an index build, the CPU time of index maintenance, and a local beside a global index
part_indexes() {
    LEADERS=together on_compare_cluster index_build
    "$GO" test ./fsm -run '^$' -bench '^BenchmarkIndexedWrites$'
    measure cmd/internal/proof/chaos GlobalIndex
    measure cmd/internal/proof/chaos GlobalBulk
}

# automatic beside hand-picked indexes, a shift of the load and a harmful index (WORKLOAD, QUIET)
part_advisor() {
    local workload
    for workload in ${WORKLOAD:-shop helpdesk}; do
        measure cmd/internal/proof/chaos AutomaticIndexing -indexing "$workload" ${QUIET:+-indexing.quiet "$QUIET"}
    done
}

# the latency of writes with five nodes in three regions
part_regions() {
    measure cmd/internal/proof/chaos Regions
}

# the lag of a link over a round trip of 100 ms, and its recovery from a PARTITION
part_linklag() {
    measure cmd/idb LinkLag ${PARTITION:+-link-partition "$PARTITION"}
}

# what a standby adds to its primary's CPU time for a write
part_standbycost() { measure cmd/internal/proof/chaos StandbyCost; }

# the clients' waits while shard groups and nodes are added, at RATE writes a second
part_growth() {
    measure cmd/internal/proof/chaos GrowthWait ${RATE:+-growth "$RATE"}
}

# DOCUMENTS documents with an index: load, restart, rebuild and backup (WORKDIR keeps the cluster, to resume)
part_capacity() {
    measure cmd/internal/proof/chaos Capacity -timeout 4h ${DOCUMENTS:+-capacity.documents "$DOCUMENTS"} \
        ${WORKDIR:+-capacity.dir "$(realpath -m "$WORKDIR")"}
}

# the CPU time of 5 idle nodes with 64 shard groups, beside those of release 0.1.0
part_idle() {
    local release
    release=$(bash scripts/released.sh 0.1.0)
    measure cmd/internal/proof/chaos IdleCost -released "$release/idb"
}

# the control plane's work for 100 nodes and 250 shard groups
part_scale() {
    "$GO" test ./cmd/internal/cli -run '^$' -bench '^BenchmarkScale$' -benchtime 10x
}

# COLLECTIONS collections with two indexes each: creation, idle cost, restart, growth, backup and restore
part_catalog() {
    measure cmd/internal/proof/chaos LargeCatalog -timeout 12h ${COLLECTIONS:+-catalog.collections "$COLLECTIONS"}
}

# the CPU time and the log entries of a new collection with an index, with 8 and with 80 shard groups
part_catalogchange() { measure cmd/internal/proof/chaos CatalogChange; }

# the time to the next write after a leader is killed, and after all nodes are
part_failover() {
    measure cmd/internal/proof/chaos Failover
}

# the time of a branch, a diff and a revert of DOCUMENTS documents
part_branches() {
    measure cmd/internal/cli JobsAtSize ${DOCUMENTS:+-jobs.documents "$DOCUMENTS"}
}

# the time of MongoDB transactions that insert and update DOCUMENTS documents with a unique index
part_largetxn() {
    measure cmd/internal/node MongoLargeTransaction ${DOCUMENTS:+-large.documents "$DOCUMENTS"}
}

# the CPU time of small queries with and without the planner's learning (LEARN_ROUNDS)
part_learncost() {
    measure router/engine/exec LearningCost ${LEARN_ROUNDS:+-learn-rounds "$LEARN_ROUNDS"}
}

# the microbenchmarks of all packages
part_packages() {
    "$GO" test -short -run '^$' -bench . -benchmem ./... # the long benchmarks skip under -short
}
