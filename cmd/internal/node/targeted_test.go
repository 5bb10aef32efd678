package node

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/router/routertest"
)

// TestMongoGlobalIndex: an index becomes global and local through MongoDB's port, and applications that create it
// at each start keep working.
func TestMongoGlobalIndex(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	const (
		create = `{"createIndexes":"c","indexes":[{"key":{"t":1,"at":-1},"name":"t"%s}]}`
		modify = `{"collMod":"c","index":{"name":%q,"global":%v}}`
		last   = `{"find":"c","filter":{"t":1},"sort":{"at":-1},"limit":1,"projection":{"_id":1}}`
	)
	many := "[" + strings.Repeat(`{"x":#},`, 1001) + "0]"
	for i := range 1001 {
		many = strings.Replace(many, "#", fmt.Sprint(i), 1)
	}
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1,"t":1,"at":1},{"_id":2,"t":1,"at":2},{"_id":3,"t":2,"m":` + many + `}]}`, `{"n":3,`},
		{fmt.Sprintf(create, ""), `"ok":1.0`},
		{fmt.Sprintf(create, `,"global":true`), `different options`},
		{fmt.Sprintf(modify, "t", true), `"global_old":false,"global_new":true`},
		{`{"listIndexes":"c"}`, `"name":"t","global":true}`},
		{fmt.Sprintf(create, ""), `all indexes already exist`},
		{fmt.Sprintf(create, `,"global":true`), `all indexes already exist`},
		{last, `"firstBatch":[{"_id":2}]`},
		{`{"explain":` + last + `}`, `"indexName":"t"`},
		{`{"update":"c","updates":[{"q":{"t":1,"at":{"$lt":2}},"u":{"$inc":{"at":5}}}]}`, `"nModified":1`},
		{last, `"firstBatch":[{"_id":1}]`},
		{`{"count":"c","query":{"t":1}}`, `{"n":2,`},
		{fmt.Sprintf(modify, "t", false), `"global_old":true,"global_new":false`},
		{`{"listIndexes":"c"}`, `"name":"t"}`},
		{fmt.Sprintf(modify, "t", true), `"global_new":true`},
		{last, `"firstBatch":[{"_id":1}]`},

		{fmt.Sprintf(modify, "_id_", true), `cannot be global`},
		{`{"createIndexes":"c","indexes":[{"key":{"at":1},"name":"u","unique":true,"global":true}]}`, `can neither be unique`},
		{`{"createIndexes":"c","indexes":[{"key":{"m":1},"name":"m","global":true}]}`, `more than 1000 values`},
		{`{"createIndexes":"c","indexes":[{"key":{"m":1},"name":"m"}]}`, `"ok":1.0`},
		{fmt.Sprintf(modify, "m", true), `stays local`},
		{`{"createIndexes":"c","indexes":[{"key":{"at":"hashed"},"name":"h"}]}`, `"ok":1.0`},
		{fmt.Sprintf(modify, "h", true), `InvalidOptions`},
		{`{"collMod":"c","index":{"name":"h","hidden":true,"global":true}}`, `InvalidOptions`},
		{`{"listIndexes":"c"}`, `"name":"h"}`},
		{`{"count":"c","query":{"m":{"x":1000}},"hint":"m"}`, `{"n":1,`},

		{`{"count":"c","maxStalenessMS":600000}`, `{"n":3,`},
		{`{"insert":"c","documents":[{"_id":4}]}`, `{"n":1,`},
		{`{"count":"c","maxStalenessMS":600000}`, `{"n":3,`},
		{`{"count":"c"}`, `{"n":4,`},
		{`{"count":"c","maxStalenessMS":0}`, `must be positive`},
	})
}

func TestMongoSearchMeta(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	meta := func(spec string) string {
		return `{"aggregate":"c","cursor":{},"pipeline":[{"$searchMeta":{` + spec + `}}]}`
	}
	facet := func(spec string) string {
		return meta(`"facet":{"operator":{"text":{"path":"t","query":"tea"}},"facets":{"f":{` + spec + `}}}`)
	}
	ask := mongoClient(t, d.MongoAddrs()[0])
	mongoAnswers(t, ask, []answer{
		{`{"create":"c"}`, `"ok":1.0`},
		{`{"createSearchIndexes":"c","indexes":[{"definition":{"mappings":{"dynamic":true,"fields":{
			"o":{"type":"stringFacet"},"k":{"type":"token","normalizer":"lowercase"}}}}}]}`, `"ok":1.0`},
		{`{"insert":"c","documents":[
			{"t":"green tea","k":"loose","o":{"tags":["a","b","b"]},"n":[1,2]},{"t":"tea","o":[{"tags":"b"},{"tags":7}],"n":{"$numberDecimal":"10"}},
			{"t":"black tea","k":["Loose","LOOSE",["Bag"]],"n":50,"at":{"$date":"2026-01-02T00:00:00Z"}},{"t":"coffee","o":{"tags":"c"}}]}`, `{"n":4,`},
	})
	routertest.Until(t, "the index is ready", func() bool {
		return strings.Contains(ask(`{"aggregate":"c","cursor":{},"pipeline":[{"$listSearchIndexes":{}}],"$db":"shop"}`), "READY")
	})
	bucket := func(id string, n int) string { return fmt.Sprintf(`{"_id":%s,"count":%d}`, id, n) }
	mongoAnswers(t, ask, []answer{
		{meta(`"text":{"path":"t","query":"tea"},"count":{"type":"total"}`), `[{"count":{"total":3}}]`},
		{meta(`"text":{"path":"t","query":"milk"}`), `[{"count":{"lowerBound":0}}]`},
		{facet(`"type":"string","path":"o.tags"`), `"buckets":[` + bucket(`"b"`, 2) + "," + bucket(`"a"`, 1) + `]`},
		{facet(`"type":"string","path":"o.tags","numBuckets":1`), `"buckets":[` + bucket(`"b"`, 2) + `]`},
		{facet(`"type":"string","path":"k"`), `"buckets":[` + bucket(`"loose"`, 2) + "," + bucket(`"bag"`, 1) + `]`},
		{facet(`"type":"number","path":"n","boundaries":[0,5,10,50],"default":"more"`),
			`"buckets":[` + bucket("0", 1) + "," + bucket("5", 0) + "," + bucket("10", 1) + "," + bucket(`"more"`, 1) + `]`},
		{facet(`"type":"date","path":"at","boundaries":[{"$date":"2026-01-01T00:00:00Z"},{"$date":"2027-01-01T00:00:00Z"}]`), `"count":1}]`},
		{meta(`"facet":{"facets":{"f":{"type":"string","path":"o.tags"}}}`), bucket(`"c"`, 1)},
		{facet(`"type":"number","path":"n","boundaries":[5,1]`), `ascending boundaries`},
		{facet(`"type":"string","path":"n","boundaries":[1,5]`), `"ok":0.0`},
		{facet(`"type":"geo","path":"n"`), `string, number or date`},
		{meta(`"facet":{"facets":5}`), `1 to 100 facets`},
		{meta(`"facet":{"operator":{"index":"x"},"facets":{"f":{"type":"string","path":"t"}}}`), `exactly one of`},
		{meta(`"text":{"path":"t","query":"tea"},"sort":{"n":1}`), `has no sort`},
	})
}
