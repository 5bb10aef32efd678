package transfer

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// firstWrite calls a function at the first write.
type firstWrite struct{ f func() }

func (w *firstWrite) Write(p []byte) (int, error) {
	if w.f != nil {
		w.f()
		w.f = nil
	}
	return len(p), nil
}

// Between the two readings of a collection for a table the servers keep its history, however short its
// retention is.
func TestTableKeepsHistory(t *testing.T) {
	t.Parallel()
	_, db := devCluster(t)
	info, err := db.CreateCollection(t.Context(), "c", client.CollectionOptions{RetentionSeconds: 1})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"a", "b", "c"} {
		if _, err := db.Collection("c").Put(t.Context(), id, client.D{"n": 1}); err != nil {
			t.Fatal(err)
		}
	}
	kept := false
	run := exportRun{Exporter: &Exporter{DB: db, Format: FormatParquet}, coll: db.Collection("c")}
	_, err = run.writeTable(t.Context(), &firstWrite{func() {
		s, err := db.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, g := range s.Nodes[0].Status.Groups {
			kept = kept || slices.ContainsFunc(g.Leases, func(l api.HistoryLease) bool { return l.Collection == info.ID && l.Ended == "" })
		}
	}})
	if err != nil || !kept || run.docs.Load() != 3 {
		t.Errorf("%d documents, history kept: %v, %v", run.docs.Load(), kept, err)
	}
}
