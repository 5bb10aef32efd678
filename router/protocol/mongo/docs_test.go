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
	"callProcedure":            "Only in idb: runs the [stored procedure](plugins.md#stored-procedures) of a plugin.",
	"checkMetadataConsistency": "Finds nothing, because all shard groups have one catalog.",
	"currentOp":                "Lists operations on all nodes. An `opid` is a string such as `n1:17`.",
	"delete":                   "Uses several transactions if it exceeds one.",
	"explain":                  "Shows [idb's plan](query-planner.md) in MongoDB's format.",
	"getMore":                  "Supports exhaust cursors. A cursor exists on one node only.",
	"insert":                   "Up to 500 documents are one transaction.",
	"planCacheClear":           "Clears the collection's plans of all shapes, on this node.",
	"update":                   "Uses several transactions if it exceeds one.",

	"$currentOp":          "With `localOps`, and for idle connections, cursors and sessions, lists only this node.",
	"$listClusterCatalog": "Reports no collection as `sharded`.",
}

// pages are the sections of the manual that describe commands and stages.
var pages = map[string]string{
	"createUser":         "mongodb-admin.md#create-a-user-for-an-application",
	"planCacheSetFilter": "mongodb-admin.md#index-filters",
	"profile":            "mongodb-admin.md#the-profiler",
	"replSetGetConfig":   "drivers.md#appear-as-a-replica-set",
	"replSetGetStatus":   "drivers.md#appear-as-a-replica-set",
	"setQuerySettings":   "mongodb-admin.md#query-settings",
	"splitVector":        "mongodb-admin.md#split-a-collection-into-ranges",
	"top":                "mongodb-admin.md#statistics",
	"$changeStream":      "mongodb.md#change-stream-differences",
	splitStage:           "mongodb.md#change-stream-differences",
	"$collStats":         "mongodb-admin.md#statistics",
	"$indexStats":        "mongodb-admin.md#statistics",
	"$searchMeta":        "text-search.md#counts-and-facets",
	"$vectorSearch":      "vector-search.md",
}

// gaps describe commands and stages that are partially supported.
var gaps = map[string]string{
	"abortTransaction":  "Collections and indexes created by the transaction remain.",
	"collMod":           "Sets the [validator](schemas.md), idb's [`accessPolicy`](policies.md), `hidden`, `expireAfterSeconds`, [uniqueness](mongodb-admin.md#make-an-index-unique) and idb's `global` of an index, `viewOn` and `pipeline` of a view, `timeseries` and `expireAfterSeconds` of a time series, `cappedSize` and `cappedMax`, and the [retention](history.md) of a collection with `retentionSeconds` (0: the default; -1: forever) and `keepVersions`.",
	"collStats":         "Sizes cover documents, not indexes.",
	"create":            "Collections, also capped, [time series](mongodb.md#time-series) and views. `insertionOrder` is idb's own option.",
	"createIndexes":     "Unique, sparse, partial, hidden, global, hashed, wildcard, text, geospatial and TTL [indexes](indexes.md).",
	"find":              "No `showRecordId`.",
	"getCmdLineOpts":    "Returns no settings.",
	"getLog":            "Returns no log lines.",
	"getDiagnosticData": "Has the sections `serverStatus` and `replSetGetStatus`.",
	"killAllSessions":   "Aborts transactions and closes cursors on this node.",
	"$planCacheStats":   "Lists the indexes and the cost of each [cached plan](query-planner.md#plan-cache) on this node.",
	"validate":          "Only counts documents. Use `idb check` to compare replicas.",
	"$search":           "The operators and options of [full-text search](text-search.md).",
	"$listSessions":     "Lists sessions with a transaction on this node.",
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

// writeSection lists commands or stages. Only those with a remark get a row of the table.
func writeSection(b *strings.Builder, title string, names []string, exists func(string) bool) {
	var supported, missing, rows []string
	for _, name := range names {
		shown := "`" + name + "`"
		if pages[name] != "" {
			shown = fmt.Sprintf("[%s](%s)", shown, pages[name])
		}
		switch {
		case !exists(name):
			missing = append(missing, shown)
		case gaps[name] != "":
			rows = append(rows, fmt.Sprintf("| %s (partial) | %s |\n", shown, gaps[name]))
		case notes[name] != "":
			rows = append(rows, fmt.Sprintf("| %s | %s |\n", shown, notes[name]))
		default:
			supported = append(supported, shown)
		}
	}
	fmt.Fprintf(b, "\n## %s\n\nSupported: %s.\n\n", title, strings.Join(supported, ", "))
	fmt.Fprintf(b, "| Also supported | Notes |\n|---|---|\n%s\n", strings.Join(rows, ""))
	if len(missing) > 0 {
		fmt.Fprintf(b, "Not supported: %s.\n", strings.Join(missing, ", "))
	}
}

// TestDocs: docs/mongodb-commands.md lists the commands and stages that there are.
// IDB_TEST_GOLDEN=write writes it anew.
func TestDocs(t *testing.T) {
	var b strings.Builder
	all := append(Commands(), manual...)
	all = slices.DeleteFunc(all, func(name string) bool { return name == "configureFailPoint" })
	slices.Sort(all)
	writeSection(&b, "Commands", slices.Compact(all), func(name string) bool { return commands[name] != nil })
	writeSection(&b, "Stages", manualStages, func(name string) bool { return stageExists(t, name) })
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
