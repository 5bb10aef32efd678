package mongo

import (
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

func TestSearchIndexCommands(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 2)
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
	k := dial(t, addr)
	definition := func(dimensions, similarity string) string {
		return `"definition":{"fields":[{"type":"vector","path":"v","numDimensions":` + dimensions + `,"similarity":"` + similarity + `"}]}`
	}
	create := func(definition string) string {
		return `"createSearchIndexes":"c","indexes":[{"name":"v","type":"vectorSearch",` + definition + `}]`
	}
	const list = `"aggregate":"c","pipeline":[{"$listSearchIndexes":{"name":"v"}}],"cursor":{}`
	const search = `"aggregate":"c","cursor":{},"pipeline":[{"$vectorSearch":{"index":"v","path":"v","queryVector":[3],"limit":1,"exact":true}},` +
		`{"$project":{"s":{"$meta":"vectorSearchScore"}}}]`
	// The test builds the indexes between the commands, so these do not wait long.
	defer func(wait time.Duration) { searchBuildWait = wait }(searchBuildWait)
	searchBuildWait = 0
	for _, step := range [][2]string{
		{create(definition("1", "euclidean")), `"code":26`},
		{`"insert":"c","documents":[{"_id":1,"v":[1]},{"_id":2,"v":[2]}]`, `"n":2`},
		{create(definition("0", "euclidean")), `fields[0].numDimensions`},
		{create(definition("1", "euclidean")), `"name":"v"`},
		{create(definition("1", "euclidean")), `"name":"v"`},
		{create(definition("1", "cosine")), `"code":68`},
		{list, `"status":"READY","queryable":true`},
		{`"listIndexes":"c"`, `"name":"_id_"}]`},
		{`"dropIndexes":"c","index":"*"`, `"nIndexesWas":1`},
		{search, `[{"_id":2,"s":0.5}]`},
		{`"insert":"c","documents":[{"_id":3,"v":[1,2]}]`, `"code":121`},
		{`"updateSearchIndex":"c","name":"v",` + definition("2", "cosine"), `v has 1 dimensions, not 2`},
		{search, `[{"_id":2,"s":0.5}]`},
		{`"updateSearchIndex":"c","name":"v",` + definition("1", "dotProduct"), `"ok":1`},
		{search, `[{"_id":2,"s":3.5}]`},
		{`"dropSearchIndex":"c","name":"other"`, `"code":27`},
		{list, `"similarity":"dotProduct"`},
		{`"dropSearchIndex":"c","name":"v"`, `"ok":1`},
		{create(definition("2", "cosine")), `"name":"v"`},
		{list, `"status":"FAILED"`},
	} {
		if got := k.ask(`{` + step[0] + `,"$db":"d"}`); !strings.Contains(got, step[1]) {
			t.Errorf("%s:\n got %s\nwant %s", step[0], got, step[1])
		}
		c.ReconcileIndexes(t)
	}
}
