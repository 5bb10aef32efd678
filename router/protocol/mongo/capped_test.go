package mongo

import (
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// The responses are those of MongoDB 8.
func TestCappedCommands(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 2)
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
	k := dial(t, addr)
	const getMore = `"getMore":{"$numberLong":"CURSOR"},"collection":"c"`
	cursor, openCursor := "", regexp.MustCompile(`"id":(?:\{"\$numberLong":")?([1-9]\d+)`)
	for _, step := range [][2]string{
		{`"create":"c","capped":true`, `"code":72`},
		{`"create":"c","max":3`, `"code":72`},
		{`"create":"c","capped":true,"size":0`, `"code":2`},
		{`"create":"c","capped":true,"size":1000,"max":3`, `"ok":1`},
		{`"create":"c"`, `"code":48`},
		{`"listCollections":1`, `"options":{"capped":true,"size":1000,"max":3}`},
		{`"listIndexes":"c"`, `"name":"_id_"}]`},
		{`"find":"c","tailable":true`, `"firstBatch":[],"id":0`},
		{`"insert":"c","documents":[{"_id":9},{"_id":8},{"_id":7},{"_id":6}]`, `"n":4`},
		{`"find":"c"`, `[{"_id":8},{"_id":7},{"_id":6}]`},
		{`"find":"c","hint":{"$natural":-1}`, `[{"_id":6},{"_id":7},{"_id":8}]`},
		{`"aggregate":"c","pipeline":[{"$limit":2}],"cursor":{},"hint":{"$natural":-1}`, `[{"_id":6},{"_id":7}]`},
		{`"aggregate":"c","pipeline":[{"$group":{"_id":1,"all":{"$push":"$_id"}}}],"cursor":{}`, `"all":[8,7,6]`},
		{`"aggregate":"c","pipeline":[{"$out":"c"}],"cursor":{}`, `"code":17152`},
		{`"find":"c","sort":{"$natural":1,"a":1}`, `"code":2`},
		{`"find":"c","sort":{"$natural":1},"hint":"_id_"`, `"code":2`},
		{`"findAndModify":"c","sort":{"$natural":-1},"update":{"$set":{"k":1}}`, `"value":{"_id":6}`},
		{`"find":"c","tailable":true,"sort":{"a":1}`, `"code":2`},
		{`"find":"c","tailable":true,"awaitData":true,"projection":{"k":0}`, `[{"_id":8},{"_id":7},{"_id":6}]`},
		{getMore + `,"maxTimeMS":5`, `"nextBatch":[]`},
		{`"insert":"c","documents":[{"_id":20},{"_id":1}]`, `"n":2`},
		{getMore, `"nextBatch":[{"_id":20},{"_id":1}]`},
		{`"insert":"c","documents":[{"_id":30},{"_id":31},{"_id":32}]`, `"n":3`},
		{getMore, `"code":136`},
		{`"collMod":"c","cappedMax":1`, `"ok":1`},
		{`"count":"c"`, `"n":3`},
		{`"collStats":"c"`, `"capped":true,"max":1,"maxSize":1000`},
		{`"cloneCollectionAsCapped":"c","toCollection":"d","size":1`, `"ok":1`},
		{`"find":"d"`, `[{"_id":32}]`},
		{`"find":"c","tailable":true`, `"firstBatch":[{"_id":30}`},
		{getMore + `,"maxTimeMS":5`, `"code":2`},
		{`"drop":"c"`, `"ok":1`},
		{getMore, `"code":175`},
		{`"insert":"c","documents":[{"_id":1,"x":"0123456789"},{"_id":2,"x":"0123456789"}]`, `"n":2`},
		{`"find":"c","tailable":true`, `"code":2`},
		{`"collMod":"c","cappedSize":100`, `"code":72`},
		{`"convertToCapped":"c","size":30,"max":5`, `"ok":1`},
		{`"find":"c"`, `"firstBatch":[{"_id":2,`},
	} {
		got := k.ask(`{` + strings.Replace(step[0], "CURSOR", cursor, 1) + `,"$db":"d"}`)
		if !strings.Contains(got, step[1]) {
			t.Errorf("%s:\n got %s\nwant %s", step[0], got, step[1])
		}
		if m := openCursor.FindStringSubmatch(got); m != nil {
			cursor = m[1]
		}
		c.ReconcileIndexes(t)
	}
}

// An _id may be long or the empty string, which sorts and compares as a string although it is stored apart.
func TestIDLimits(t *testing.T) {
	long := strings.Repeat("x", 1024)
	for level, steps := range map[placement.Level][][2]string{
		placement.Level3: {
			{`"insert":"c","documents":[{"_id":""}]`, `needs cluster level 4`},
			{`"insert":"c","documents":[{"_id":"` + long[:513] + `"}]`, `needs cluster level 4`},
		},
		placement.Level4: {
			{`"insert":"c","documents":[{"_id":"b"},{"_id":"","n":1},{"_id":5},{"_id":{"a":1}},{"_id":"` + long + `"}]`, `{"n":5,"ok"`},
			{`"insert":"c","documents":[{"_id":"` + long + `x"}]`, `the limit is 1024`},
			{`"insert":"c","documents":[{"_id":""}]`, `"code":11000`},
			{`"find":"c","sort":{"_id":1}`, `[{"_id":5},{"_id":"","n":1},{"_id":"b"},{"_id":"` + long + `"},{"_id":{"a":1}}]`},
			{`"find":"c","filter":{"_id":{"$lt":"c"}}`, `[{"_id":"b"},{"_id":"","n":1}]`},
			{`"find":"c","filter":{"_id":{"$lt":"c"}},"sort":{"_id":1}`, `[{"_id":"","n":1},{"_id":"b"}]`},
			{`"count":"c","query":{"_id":{"$gte":""}}`, `"n":3`},
			{`"update":"c","updates":[{"q":{"_id":""},"u":{"$inc":{"n":1}}},{"q":{"n":2},"u":{"_id":"","n":3}}]`, `"nModified":2`},
			{`"find":"c","filter":{"_id":{"$in":["",7]}}`, `[{"_id":"","n":3}]`},
			{`"delete":"c","deletes":[{"q":{"_id":""},"limit":1},{"q":{"_id":"` + long + `"},"limit":1}]`, `"n":2`},
			{`"update":"c","updates":[{"q":{"_id":"","n":4},"u":{"$set":{"m":1}},"upsert":true}]`, `"upserted":[{"index":0,"_id":""}]`},
			{`"find":"c","filter":{"_id":""}`, `[{"_id":"","n":4,"m":1}]`},
		},
	} {
		c := routertest.NewClusterAtLevel(t, 1, 2, level)
		_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
		k := dial(t, addr)
		for _, step := range steps {
			if got := k.ask(`{` + step[0] + `,"$db":"d"}`); !strings.Contains(got, step[1]) {
				t.Errorf("level %d: %.100s:\n got %s\nwant %s", level, step[0], got, step[1])
			}
		}
	}
}
