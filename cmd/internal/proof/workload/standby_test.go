package workload

import (
	"maps"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

func anomalyNames(verdicts []history.Verdict) (names []string) {
	for _, a := range (Verdict{Checks: verdicts}).Anomalies() {
		names = append(names, a.Name)
	}
	return names
}

// TestStandbyPlanted changes one observation of a correct run at a time.
func TestStandbyPlanted(t *testing.T) {
	put := func(collection uint32, id, value string, at uint64) history.Change {
		encoded, err := doc.Marshal(body{Value: value})
		if err != nil {
			t.Fatal(err)
		}
		d := api.Document{ID: id, CreatedAt: at, UpdatedAt: at, Body: encoded}
		return history.Change{Collection: collection, Document: d}
	}
	// The primary commits a transaction, a put, a delete and a re-creation.
	txA, txB, single := put(0, "d0", "w1", 10), put(1, "d0", "w1", 10), put(0, "d1", "w2", 20)
	deleted := history.Change{Document: api.Document{ID: "d0", UpdatedAt: 30, Deleted: true}}
	again := put(0, "d0", "w3", 40)
	const receipt, rejected, unknown = "p-standby-receipts/w1=w1", "p-standby-a/d2=w4", "p-standby-a/d3=w5"

	see := func(w *standbyPair, reader int, documents ...history.Change) {
		states := replayShared(documents)
		w.snapshots[reader] = append(w.snapshots[reader], states[len(states)-1])
	}
	correct := func() *standbyPair {
		w := newStandby(Options{Prefix: "p"}).(*standbyPair)
		w.changes = []history.Change{again, deleted, txA, single, txB}
		w.writes = map[string]history.Outcome{
			"p-standby-a/d0=w1": history.Done, "p-standby-b/d0=w1": history.Done, receipt: history.Done,
			"p-standby-a/d1=w2": history.Unknown, "p-standby-a/d0=deleted at 30": history.Done,
			"p-standby-a/d0=w3": history.Done, rejected: history.Refused, unknown: history.Unknown,
		}
		w.primary = map[string]client.Timestamp{
			"p-standby-a/d0=w3": 40, "p-standby-a/d1=w2": 20, "p-standby-b/d0=w1": 10, receipt: 10,
		}
		w.standby = maps.Clone(w.primary)
		see(w, 1)
		see(w, 1, txA, txB)
		see(w, 1, txB, single)
		see(w, 1, txB, single, again)
		return w
	}

	for _, c := range []struct {
		name  string
		plant func(w *standbyPair)
		want  []string
	}{
		{"nothing", func(*standbyPair) {}, nil},
		{"another reader's earlier state", func(w *standbyPair) { see(w, 3, txA, txB) }, nil},
		{"torn transaction", func(w *standbyPair) { see(w, 3, txA) }, []string{"no prefix"}},
		{"reordered commits", func(w *standbyPair) { see(w, 3, single) }, []string{"no prefix"}},
		{"early delete", func(w *standbyPair) { see(w, 3, txB) }, []string{"no prefix"}},
		{"going back", func(w *standbyPair) { see(w, 1, txA, txB) }, []string{"earlier prefix"}},
		{"visible rejected write", func(w *standbyPair) {
			see(w, 3, txA, txB, put(0, "d2", "w4", 15))
		}, []string{"no prefix"}},
		{"lost write", func(w *standbyPair) { delete(w.standby, receipt) }, []string{"diverged", "lost write"}},
		{"lost last put", func(w *standbyPair) { delete(w.standby, "p-standby-a/d0=w3") }, []string{"diverged"}},
		{"write that both lack", func(w *standbyPair) { w.writes[unknown] = history.Done }, []string{"lost write"}},
		{"delete that both lack", func(w *standbyPair) {
			w.writes["p-standby-b/d0=deleted at 50"] = history.Done
		}, []string{"lost write"}},
		{"stored rejected write", func(w *standbyPair) {
			w.standby[rejected] = 50
		}, []string{"diverged", "refused write took effect"}},
		{"other creation time", func(w *standbyPair) { w.standby[receipt]++ }, []string{"diverged"}},
		{"missed drop", func(w *standbyPair) { w.standby["p-standby-spare"] = 0 }, []string{"diverged"}},
	} {
		w := correct()
		c.plant(w)
		got := anomalyNames(w.Judge())
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: found %q, want %q", c.name, got, c.want)
		}
	}
}

// TestStandbyWritable lets an ordinary cluster take the place of the standby.
func TestStandbyWritable(t *testing.T) {
	t.Parallel()
	db := dial(t, "idb://"+startDev(t, 1)[0])[0]
	w := newStandby(Options{Prefix: "p", Standby: &Standby{db: db}}).(*standbyPair)
	err := w.scratch.Setup(t.Context(), db)
	if err != nil {
		t.Fatal(err)
	}
	for n, kind := range []int{3, 2, 1, 0} { // the deletes need documents
		w.write(t.Context(), db, int64(n), kind, "d0", "d0")
	}
	got := anomalyNames(w.Judge())
	if !slices.Equal(got, slices.Repeat([]string{"writable standby"}, 4)) {
		t.Errorf("found %q, want one anomaly for each kind of write", got)
	}
}
