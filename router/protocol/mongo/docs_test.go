package mongo

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// notes are remarks on commands and stages, for the table in the manual.
var notes = map[string]string{
	"aggregate":                "See the stages below.",
	"bulkWrite":                "Each operation behaves like the corresponding command.",
	"callProcedure":            "Only in idb: runs the [stored procedure](plugins.md#stored-procedures) of a plugin.",
	"createUser":               "See [users and roles](mongodb-admin.md#create-a-user-for-an-application).",
	"currentOp":                "Lists operations on all nodes. An `opid` is a string such as `n1:17`.",
	"delete":                   "A delete that exceeds one transaction uses several.",
	"explain":                  "Shows [idb's plan](query-planner.md) in MongoDB's format.",
	"getMore":                  "Supports exhaust cursors. A cursor exists on one node only.",
	"insert":                   "Up to 500 documents are one transaction.",
	"mapReduce":                "Use `aggregate`.",
	"replSetGetConfig":         "With [`mongo-replica-set`](drivers.md#appear-as-a-replica-set).",
	"replSetGetStatus":         "With [`mongo-replica-set`](drivers.md#appear-as-a-replica-set).",
	"update":                   "An update that exceeds one transaction uses several.",
	"$changeStream":            "First stage only. See the [differences](mongodb.md#change-stream-differences).",
	"$collStats":               "First stage only. See [statistics](mongodb-admin.md#statistics).",
	"$indexStats":              "First stage only. See [statistics](mongodb-admin.md#statistics).",
	"profile":                  "See [the profiler](mongodb-admin.md#the-profiler).",
	"splitVector":              "See [connectors](mongodb-admin.md#split-a-collection-into-ranges).",
	"checkMetadataConsistency": "Finds nothing, because all shard groups have one catalog. `idb check` compares replicas.",
	"top":                      "See [statistics](mongodb-admin.md#statistics).",
	splitStage:                 "Last stage of a [change stream](mongodb.md#change-stream-differences) only.",
	"$currentOp":               "First stage only. Idle connections, cursors and sessions are those of this node.",
	"$merge":                   "Not allowed in a transaction.",
	"$out":                     "Not allowed in a transaction.",
	"$searchMeta":              "See [counts and facets](text-search.md#counts-and-facets).",
	"$vectorSearch":            "See [vector search](vector-search.md).",

	"planCacheClear":      "Clears the collection's plans of all shapes, on this node.",
	"planCacheSetFilter":  "See [query settings](mongodb-admin.md#index-filters).",
	"setQuerySettings":    "See [query settings](mongodb-admin.md#query-settings). `queryFramework` is rejected.",
	"$listClusterCatalog": "First stage only. No collection has a shard key, so none is reported as `sharded`.",
	"$querySettings":      "First stage only.",
}

// gaps describe commands and stages that are partially supported.
var gaps = map[string]string{
	"abortTransaction":  "Collections and indexes created by the transaction remain.",
	"collMod":           "Sets the [validator](schemas.md), idb's [`accessPolicy`](policies.md), `hidden`, `expireAfterSeconds`, [uniqueness](mongodb-admin.md#make-an-index-unique) and idb's `global` of an index, `viewOn` and `pipeline` of a view, `timeseries` and `expireAfterSeconds` of a time series, `cappedSize` and `cappedMax`, and the [retention](history.md) of a collection with `retentionSeconds` (0: the default; -1: forever) and `keepVersions`. `changeStreamPreAndPostImages` is [only listed](mongodb-admin.md#collection-options).",
	"collStats":         "Sizes cover documents, not indexes.",
	"create":            "Collections, [time series](mongodb.md#time-series) and views. A [capped collection](collections.md#insertion-order) counts stored bytes. `insertionOrder` is idb's own option.",
	"createIndexes":     "Unique, sparse, partial, hidden, global, hashed, wildcard, text, geospatial and TTL [indexes](indexes.md).",
	"find":              "No `showRecordId`.",
	"getCmdLineOpts":    "Returns no settings.",
	"getLog":            "Returns no log lines.",
	"getDiagnosticData": "Has the sections `serverStatus` and `replSetGetStatus`.",
	"killAllSessions":   "Aborts transactions and closes cursors on this node.",
	"$planCacheStats":   "First stage only. Lists the indexes and the cost of each [cached plan](query-planner.md#plan-cache) on this node.",
	"validate":          "Only counts documents. Use `idb check` to compare replicas.",
	"$search":           "The operators and options of [full-text search](text-search.md).",
	"$listSessions":     "First stage only. Lists sessions with a transaction on this node.",
}

// manual are MongoDB's commands for applications and tools that a mongos has, without those for
// shards.
var manual = strings.Fields(`abortTransaction aggregate buildInfo bulkWrite collMod collStats commitTransaction connectionStatus count
	create createIndexes createUser currentOp dataSize dbStats delete distinct drop dropDatabase dropIndexes dropUser endSessions explain find
	findAndModify getCmdLineOpts getLog getMore getParameter grantRolesToUser hello hostInfo insert killAllSessions killCursors killOp killSessions
	listCollections listCommands listDatabases listIndexes logout mapReduce ping refreshSessions renameCollection saslContinue saslStart serverStatus
	setParameter startSession update updateUser usersInfo validate whatsmyuri`)

// manualStages are MongoDB's stages.
var manualStages = strings.Fields(`$addFields $bucket $bucketAuto $changeStream $changeStreamSplitLargeEvent $collStats $count $currentOp $densify $documents $facet $fill
	$geoNear $graphLookup $group $indexStats $limit $listClusterCatalog $listSearchIndexes $listSessions $lookup $match $merge $out $planCacheStats $project $querySettings $rankFusion $redact $replaceRoot $replaceWith $sample
	$search $searchMeta $set $setWindowFields $skip $sort $sortByCount $unionWith $unset $unwind $vectorSearch`)

// stageExists asks the parser of pipelines.
func stageExists(t *testing.T, name string) bool {
	switch name {
	case "$changeStream", splitStage, "$collStats", "$currentOp", "$indexStats", "$listSearchIndexes", "$listSessions", "$listClusterCatalog", "$planCacheStats", "$querySettings": // of this package
		return true
	}
	raw, err := doc.Form2.Marshal([]any{doc.Ordered{{Name: name, Value: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = pipeline.Parse(raw, &pipeline.Env{Query: query.Options{Foreign: true}, Collection: collectionName}, "d.c")
	var bad *query.Error
	return !errors.As(err, &bad) || bad.Mongo != codeUnknownStage
}

// TestDocs: docs/mongodb-commands.md has a table of the commands and stages that there are.
// IDB_TEST_GOLDEN=write writes it anew.
func TestDocs(t *testing.T) {
	var b strings.Builder
	row := func(name string, there bool) {
		state, note := "yes", notes[name]
		switch {
		case !there:
			state = "no"
		case gaps[name] != "":
			state, note = "partial", gaps[name]
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", name, state, note)
	}
	all := append(Commands(), manual...)
	slices.Sort(all)
	b.WriteString("| Command or stage | Supported | Notes |\n|---|---|---|\n")
	for _, name := range slices.Compact(all) {
		if name != "configureFailPoint" {
			row(name, commands[name] != nil)
		}
	}
	for _, name := range manualStages {
		row(name, stageExists(t, name))
	}
	const path, begin, end = "../../../docs/mongodb-commands.md", "<!-- table: made by TestDocs -->\n", "<!-- end of the table -->"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, ok := strings.Cut(string(text), begin)
	old, after, ended := strings.Cut(rest, end)
	if !ok || !ended {
		t.Fatalf("%s has no place for the table", path)
	}
	if old == b.String() {
		return
	}
	if os.Getenv("IDB_TEST_GOLDEN") != "write" {
		t.Fatalf("the table in %s is not\n%s(make golden writes it)", path, &b)
	}
	if err := os.WriteFile(path, []byte(before+begin+b.String()+end+after), 0o644); err != nil {
		t.Fatal(err)
	}
}
