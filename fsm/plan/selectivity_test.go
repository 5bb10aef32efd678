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
				indexes[i].Stats = NewStatsBuilder(x).Stats()
			}
		}
		if p := Choose(Query{Filter: filter, Narrow: true}, indexes); len(p.Scans) != 1 || p.Scans[0].Index.Spec().Name != "parent" {
			t.Errorf("with statistics %t: %s", withStats, &p)
		}
	}
}

// After a start, a large index lacks statistics for minutes. A scan that is expected to stop early would then
// read the whole collection for a rare value.
func TestLargeCollectionWithoutStatistics(t *testing.T) {
	const documents = 20_000_000
	var indexes []Index
	for i, name := range []string{"customer", "date"} {
		x, err := index.New(&api.IndexSpec{Name: name, Fields: []api.IndexField{{Path: name}}})
		if err != nil {
			t.Fatal(err)
		}
		indexes = append(indexes, Index{Number: uint32(i + 1), Index: x})
	}
	for _, c := range []struct{ filter, sort string }{
		{filter: `{"customer":0}`},
		{filter: `{"customer":{"$in":[1,2]}}`},
		{filter: `{"customer":{"$gt":5}}`},
		{filter: `{"customer":0}`, sort: `{"date":1}`},
	} {
		for _, first := range []uint64{1, 101, 1000} {
			q := Query{Documents: documents, First: first, InOrder: true}
			var err error
			q.Filter, err = query.ParseFilter(raw(t, c.filter), query.Options{})
			if err == nil && c.sort != "" {
				q.Sort, err = query.ParseSort(raw(t, c.sort), query.Options{})
			}
			if err != nil {
				t.Fatal(err)
			}
			p := Choose(q, indexes)
			if len(p.Scans) != 1 || p.Scans[0].Index.Spec().Name != "customer" {
				t.Errorf("%v, first %d: %s", c, first, &p)
			} else if c.sort == "" && (p.MaxEntries < 5000 || p.MaxEntries > documents/50) { // a frequent value must not cost much either
				t.Errorf("%v, first %d: the index is abandoned after %d entries", c, first, p.MaxEntries)
			}
		}
	}
}
