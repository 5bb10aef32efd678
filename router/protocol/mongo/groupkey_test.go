package mongo

import (
	"testing"

	"github.com/impossibledb/idb/router/routertest"
)

// With insertion order, a group that the gateway computes has the spelling of its first document.
func TestGroupKeyOfFirstDocument(t *testing.T) {
	const group, caseless = `{"$group":{"_id":"$s"}}`, `"collation":{"locale":"en","strength":2}`
	k := talkTo(t, routertest.NewFakeCluster(t, 1, 2), "n1")
	k.steps(
		step{`{"create":"c","capped":true,"size":100000}`, succeeds},
		step{`{"insert":"c","documents":[{"_id":2,"s":"aB"},{"_id":1,"s":"ab"},{"_id":3,"s":"AB"}]}`, `"n":3`},
		step{aggregateOf(`{"$limit":3},`+group, caseless), `[{"_id":"aB"}]`},
		step{aggregateOf(`{"$sort":{"_id":1}},`+group, caseless), `[{"_id":"ab"}]`},
		step{aggregateOf(`{"$limit":3},{"$sortByCount":"$s"}`, caseless), `[{"_id":"aB","count":3}]`},
	)
}
