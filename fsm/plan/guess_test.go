package plan

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

// Payload runs this query in every transaction that saves a version. In a new collection all indexes have the
// same estimate, but only that on parent keeps the transactions of different documents from conflicting.
func TestTransactionAvoidsSharedRanges(t *testing.T) {
	filter, err := query.ParseFilter(raw(t, `{"$and":[{"_id":{"$ne":"v"}},{"$or":[{"parent":"p"}]},{"latest":true},{"at":{"$lt":5}}]}`), query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, withStats := range []bool{false, true} {
		var indexes []Index
		for i, name := range []string{"at", "latest", "parent"} {
			x, err := index.New(&api.IndexSpec{Name: name, Fields: []api.IndexField{{Path: name}}})
			if err != nil {
				t.Fatal(err)
			}
			indexes = append(indexes, Index{Number: uint32(i + 1), Index: x})
			if withStats {
				indexes[i].Stats = NewCounter(x).Stats()
			}
		}
		if p := Choose(Question{Filter: filter, Narrow: true}, indexes); len(p.Walks) != 1 || p.Walks[0].Index.Spec().Name != "parent" {
			t.Errorf("with statistics %t: %s", withStats, &p)
		}
	}
}
