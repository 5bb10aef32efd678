package plan

import (
	"testing"

	"github.com/impossibledb/idb/fsm/query"
)

// TestLessonsAreBounded: a cache keeps feedback for a bounded number of keys, among them those that are in use, and
// for a bounded number of plans per key. Cheap queries leave nothing.
func TestLessonsAreBounded(t *testing.T) {
	orders := pools["orders"]
	indexes := orders.known(t)
	filter, err := query.ParseFilter(raw(t, `{"status":"open"}`), query.Options{})
	if err != nil {
		t.Fatal(err)
	}
	var cache Cache
	q := Query{Filter: filter, Documents: goldenDocuments}
	static := Choose(q, indexes)
	run := func(shape uint64, micros float64) *feedback {
		var c Choice
		c.Begin(&cache, shape, &q, indexes, &static)
		c.RecordExecution(Cost{Micros: micros}, 1, 1)
		return c.feedback
	}
	if run(0, 500) != nil {
		t.Error("a cheap query has a lesson")
	}
	used := run(0, 1e6)
	for shape := range uint64(3 * maxFeedback) {
		run(shape+1, 1e6)
		if shape%100 == 0 && run(0, 1e6) != used {
			t.Fatalf("a lesson in use was dropped after %d others", shape)
		}
	}
	if n := len(cache.feedback.newer) + len(cache.feedback.older); n > maxFeedback {
		t.Errorf("%d lessons are kept", n)
	}
	for id := range planID(100) {
		used.lose(id)
	}
	if len(used.records) > maxRecords {
		t.Errorf("a lesson has %d records", len(used.records))
	}
}
