package mongo

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// step is a command, which runs on the database d unless it names one, and a part of its response.
// A leading ! says that the response must not have that part.
type step struct{ command, want string }

const succeeds = `"ok":1.0`

func failsWith(code int) string { return `"code":` + itoa(code) + `,` }

func (k *talker) steps(all ...step) {
	k.t.Helper()
	for _, s := range all {
		command := s.command
		if !strings.HasSuffix(command, `"$db":"admin"}`) {
			command = strings.TrimSuffix(command, "}") + `,"$db":"d"}`
		}
		want, absent := strings.CutPrefix(s.want, "!")
		if got := k.ask(command); strings.Contains(got, want) == absent || absent && !strings.Contains(got, succeeds) {
			k.t.Errorf("%s\n got  %s\n want %s", s.command, got, s.want)
		}
	}
}

func talkTo(t *testing.T, c *routertest.FakeCluster, node placement.NodeID) *talker {
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes[node].Router)})
	return dial(t, addr)
}

// indexedCluster has the collection d.c with two indexes that serve {a: 1}, and a sparse one.
func indexedCluster(t *testing.T, nodes int) (*routertest.FakeCluster, *talker) {
	c := routertest.NewFakeCluster(t, nodes, 1)
	k := talkTo(t, c, "n1")
	k.steps(step{`{"insert":"c","documents":[{"_id":1,"a":1,"b":1,"c":1},{"_id":2,"a":2,"b":2,"c":2}]}`, `"n":2`})
	c.CreateIndex(t, "d.c", api.IndexSpec{Name: "ab", Fields: []api.IndexField{{Path: "a"}, {Path: "b"}}})
	c.CreateIndex(t, "d.c", api.IndexSpec{Name: "ac", Fields: []api.IndexField{{Path: "a"}, {Path: "c"}}})
	c.CreateIndex(t, "d.c", api.IndexSpec{Name: "some", Fields: []api.IndexField{{Path: "t"}}, Sparse: true})
	return c, k
}

func TestIndexFilters(t *testing.T) {
	const find = `{"explain":{"find":"c","filter":{"a":2}}}`
	_, k := indexedCluster(t, 1)
	k.steps(
		step{find, `"indexFilterSet":false`},
		step{`{"planCacheSetFilter":"c","query":{"a":1},"indexes":[{"a":1,"c":1}]}`, succeeds},
		step{find, `"indexFilterSet":true`},
		step{find, `!"ab"`},
		step{`{"explain":{"delete":"c","deletes":[{"q":{"a":5},"limit":0}]}}`, `"indexName":"ac"`},
		step{`{"planCacheSetFilter":"c","query":{"a":7},"indexes":["ab"]}`, succeeds},
		step{find, `!"ac"`},
		step{`{"explain":{"find":"c","filter":{"a":2},"sort":{"c":1}}}`, `"indexFilterSet":false`},
		step{`{"planCacheSetFilter":"c","query":{"a":7},"indexes":["none"]}`, succeeds},
		step{find, `!IXSCAN`},
		step{`{"find":"c","filter":{"a":2}}`, `"firstBatch":[{"_id":2,`},
		step{`{"planCacheListFilters":"c"}`, `{"filters":[{"query":{"a":7},"sort":{},"projection":{},"indexes":["none"]}],`},
		step{`{"planCacheClearFilters":"c","query":{"b":1}}`, succeeds},
		step{find, `"indexFilterSet":true`},
		step{`{"planCacheClearFilters":"c","query":{"a":0}}`, succeeds},
		step{find, `"indexFilterSet":false`},

		step{`{"planCacheSetFilter":"c","query":{"a":1},"indexes":[]}`, failsWith(2)},
		step{`{"planCacheSetFilter":"c","query":{"a":1},"indexes":[1]}`, failsWith(2)},
		step{`{"planCacheSetFilter":"c","indexes":["ab"]}`, failsWith(2)},
		step{`{"planCacheSetFilter":"c","query":{"a":"` + strings.Repeat("x", maxQueryRuleBytes) + `"},"indexes":["ab"]}`, failsWith(10334)},
		step{`{"planCacheSetFilter":"none","query":{},"indexes":["ab"]}`, failsWith(2)},

		step{`{"planCacheSetFilter":"c","query":{"a":1},"indexes":["ab"]}`, succeeds},
		step{`{"drop":"c"}`, succeeds},
		step{`{"create":"c"}`, succeeds},
		step{`{"planCacheListFilters":"c"}`, `{"filters":[],`},
	)
}

func TestPlanCacheCommands(t *testing.T) {
	cache := &plan.Cache{}
	s, addr := serve(t, Options{PlanCaches: func() map[string]*plan.Cache { return map[string]*plan.Cache{"g1": cache} }})
	k := dial(t, addr)
	k.steps(step{`{"create":"c"}`, succeeds}, step{`{"create":"other"}`, succeeds})
	c, _ := s.o.Engine.Opts.Placement.View().Collection("d.c")
	all, err := query.ParseFilter(idKey, query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	cache.Choose(0xAB, plan.Query{Filter: all, Collection: uint32(c.ID)}, nil)
	const stats = `{"aggregate":"c","pipeline":[{"$planCacheStats":{}}],"cursor":{}}`
	k.steps(
		step{`{"planCacheClear":"other"}`, succeeds},
		step{stats, `"planCacheKey":"00000000000000AB","shard":"g1"`},
		step{`{"planCacheClear":"c"}`, succeeds},
		step{stats, `"firstBatch":[]`},
		step{`{"aggregate":"none","pipeline":[{"$planCacheStats":{}}],"cursor":{}}`, failsWith(50933)},
		step{`{"aggregate":"c","pipeline":[{"$planCacheStats":{"x":1}}],"cursor":{}}`, failsWith(9)},
	)
}

func TestQuerySettings(t *testing.T) {
	cluster, k := indexedCluster(t, 2)
	other := talkTo(t, cluster, "n2")
	set := func(settings string) string {
		return `{"setQuerySettings":{"find":"c","filter":{"a":1},"$db":"d"},"settings":` + settings + `,"$db":"admin"}`
	}
	const find, explain = `{"find":"c","filter":{"a":2}}`, `{"explain":{"find":"c","filter":{"a":2}}}`
	const list = `{"aggregate":1,"pipeline":[{"$querySettings":{}}],"cursor":{},"$db":"admin"}`
	k.steps(
		step{list, `"firstBatch":[]`},
		step{set(`{"indexHints":{"ns":{"db":"d","coll":"c"},"allowedIndexes":["ac"]}}`), `"queryShapeHash":"`},
		step{explain, `"indexName":"ac"`},
		step{explain, `!"ab"`},
		step{set(`{"reject":true}`), `"allowedIndexes":["ac"]},"reject":true}`},
		step{find, failsWith(411)},
		step{explain, succeeds},
		step{`{"find":"c","filter":{"b":2}}`, succeeds},
	)
	other.steps(step{list, `"representativeQuery":{"find":"c"`}, step{find, failsWith(411)})
	k.steps(
		step{set(`{"reject":false}`), `!reject`},
		step{find, `"firstBatch":[{"_id":2,`},
		step{`{"removeQuerySettings":{"find":"c","filter":{"a":9},"$db":"d"},"$db":"admin"}`, succeeds},
		step{list, `"firstBatch":[]`},
		step{explain, `"ab"`},

		step{set(`{}`), failsWith(8727502)},
		step{set(`{"reject":false}`), failsWith(7746604)},
		step{set(`{"reject":true,"queryFramework":"sbe"}`), failsWith(2)},
		step{set(`{"indexHints":[{"ns":{"db":"d"},"allowedIndexes":[]}]}`), failsWith(8727501)},
		step{`{"removeQuerySettings":"abcd","$db":"admin"}`, failsWith(16)},
		step{`{"removeQuerySettings":{"count":"c","$db":"d"},"$db":"admin"}`, failsWith(7746402)},
	)
}

func TestKillAllSessions(t *testing.T) {
	const id = `{"id":{"$binary":{"base64":"AAAAAAAAAAAAAAAAAAAAAQ==","subType":"04"}}}`
	const txn = `"lsid":` + id + `,"txnNumber":{"$numberLong":"1"},"autocommit":false`
	const list = `{"aggregate":1,"pipeline":[{"$listLocalSessions":`
	_, k := indexedCluster(t, 1)
	k.steps(
		step{`{"insert":"c","documents":[{}],"startTransaction":true,` + txn + `}`, `"n":1`},
		step{list + `{"allUsers":true}}],"cursor":{}}`, strings.TrimSuffix(id, "}") + `,"uid":`},
		step{list + `{"users":[{"user":"other","db":"admin"}]}}],"cursor":{}}`, `"firstBatch":[]`},
		step{list + `{"allUsers":1}}],"cursor":{}}`, failsWith(14)},
		step{`{"killAllSessions":[{"user":"other","db":"admin"}]}`, succeeds},
		step{`{"insert":"c","documents":[{}],` + txn + `}`, `"n":1`},
		step{`{"killAllSessions":[]}`, succeeds},
		step{`{"insert":"c","documents":[{}],` + txn + `}`, failsWith(251)},
		step{`{"killAllSessions":[{"user":"other"}]}`, failsWith(40414)},
		step{`{"killSessions":[{"id":"text"}]}`, failsWith(14)},
	)
}

func TestStableAPI(t *testing.T) {
	const strict = `,"apiVersion":"1","apiStrict":true}`
	const sparse = `{"createIndexes":"c","indexes":[{"key":{"a":1},"name":"some","sparse":true}]`
	_, k := indexedCluster(t, 1)
	k.steps(
		step{`{"find":"c"` + strict, succeeds},
		step{`{"find":"c","apiVersion":"2"}`, failsWith(322)},
		step{`{"find":"c","apiStrict":false}`, failsWith(4886600)},
		step{`{"dbStats":1,"apiVersion":"1"}`, succeeds},
		step{`{"dbStats":1` + strict, failsWith(323)},
		step{`{"aggregate":"c","pipeline":[{"$unionWith":{"coll":"c","pipeline":[{"$indexStats":{}}]}}],"cursor":{}` + strict, failsWith(323)},
		step{sparse + strict, failsWith(323)},
		step{`{"validateDBMetadata":1,"apiParameters":{"version":"1","strict":true}}`, `[{"ns":"d.c","code":323,"codeName":"APIStrictError","errmsg":"The index with name some is`},
		step{`{"validateDBMetadata":1,"apiParameters":{"version":"1","strict":true},"collection":"other"}`, `"apiVersionErrors":[]`},
		step{`{"validateDBMetadata":1,"apiParameters":{"version":"1"}}`, `"apiVersionErrors":[]`},
	)
}

// TestOptionChecks has results and error codes that MongoDB 8 gives too.
func TestOptionChecks(t *testing.T) {
	value := func(expression string) string {
		return `{"aggregate":1,"pipeline":[{"$documents":[{"v":` + expression + `}]}],"cursor":{}}`
	}
	cluster, k := indexedCluster(t, 1)
	k.steps(
		step{`{"create":"a","clusteredIndex":true}`, failsWith(5979703)},
		step{`{"create":"a","clusteredIndex":{"key":{"x":1},"unique":true}}`, failsWith(197)},
		step{`{"create":"a","clusteredIndex":{"key":{"_id":1},"unique":false}}`, failsWith(5979700)},
		step{`{"create":"a","clusteredIndex":{"key":{"_id":1},"unique":true}}`, succeeds},
		step{`{"create":"log","insertionOrder":true}`, succeeds},
		step{`{"create":"plain","clusteredIndex":0}`, succeeds},
		step{`{"create":"b","idIndex":{"key":{"x":1},"name":"_id_"}}`, failsWith(2)},
		step{`{"create":"b","idIndex":{"key":{"_id":1},"name":"_id_","sparse":true}}`, failsWith(197)},
		step{`{"create":"b","storageEngine":{"other":{}}}`, failsWith(72)},
		step{`{"create":"b","idIndex":{"v":2,"key":{"_id":1},"name":"_id_"},"storageEngine":{"wiredTiger":{"configString":""}}}`, succeeds},

		step{`{"collMod":"c","index":{"name":"some","expireAfterSeconds":"1"}}`, failsWith(14)},
		step{`{"collMod":"c","index":{"name":"some","expireAfterSeconds":1e12}}`, `"expireAfterSeconds_new":2147483647`},
		step{`{"collMod":"c","index":{"name":"some","prepareUnique":false}}`, succeeds},
		step{`{"collMod":"c","index":{"name":"some","unique":true}}`, failsWith(72)},

		step{`{"count":"c","limit":1.5}`, failsWith(9)},
		step{`{"count":"c","limit":"1"}`, failsWith(2)},
		step{`{"count":"c","readConcern":{"atClusterTime":{"$timestamp":{"t":1,"i":1}}}}`, failsWith(72)},
		step{`{"bulkWrite":1,"ops":[{"delete":0,"filter":{},"hint":1}],"nsInfo":[{"ns":"d.c"}],"$db":"admin"}`, `{"ok":0.0,"errmsg":"Hint`},
		step{`{"commitTransaction":1,"$db":"admin"}`, failsWith(125)},

		step{`{"aggregate":"c","pipeline":[{"$match":{}},{"$indexStats":{}}],"cursor":{}}`, failsWith(40602)},
		step{`{"aggregate":"c","pipeline":[{"$unionWith":{"coll":"c","pipeline":[{"$currentOp":{}}]}}],"cursor":{}}`, failsWith(73)},
		step{`{"aggregate":1,"pipeline":[{"$currentOp":{}}],"cursor":{},"readConcern":{"level":"majority"},"$db":"admin"}`, failsWith(72)},
		step{`{"aggregate":1,"pipeline":[{"$listClusterCatalog":{"shards":true}},{"$match":{"ns":"d.c"}},{"$project":{"db":1,"type":1,"shards":1}}],"cursor":{},"$db":"admin"}`,
			`[{"db":"d","type":"collection","shards":["g1"]}]`},
		step{`{"aggregate":"c","pipeline":[{"$listClusterCatalog":{}}],"cursor":{}}`, failsWith(9621301)},
		step{`{"aggregate":"c","pipeline":[{"$sample":{"size":1e300}},{"$count":"n"}],"cursor":{}}`, `[{"n":2}]`},
		step{`{"aggregate":"c","pipeline":[{"$bucketAuto":{"groupBy":"$a","buckets":1,"granularity":"1-2-5","output":{}}}],"cursor":{}}`, `[{"_id":{"min":0.5,"max":5.0},"count":2}]`},
		step{value(`{"$type":"$$CLUSTER_TIME"}`), `"v":"timestamp"`},
		step{value(`{"$lt":[{"$subtract":["$$NOW",{"$toDate":"$$CLUSTER_TIME"}]},1000]}`), `"v":true`},
		step{value(`{"$year":{"$toDate":"\n2024-06-15T12:30:45Z\n"}}`), `"v":2024`},
	)
	cluster.ReconcileIndexes(t)
	k.steps(step{`{"explain":{"find":"log"}}`, `"winningPlan":{"stage":"COLLSCAN"`})
}
