package fsm

import (
	"slices"

	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
)

// verifySums compares the running sums with the counts of the collections.
func (r *replica) verifySums() {
	r.t.Helper()
	var want counts
	var withHistory []placement.CollectionID
	for _, c := range r.Stats().Collections {
		want.rows += c.Rows
		if _, kept := r.view.Load().retained[c.Collection]; !kept && !unique.IsEntries(c.Collection) {
			want.add(counts{docs: c.Documents, bytes: c.Bytes})
		}
		if c.Rows > c.Documents {
			withHistory = append(withHistory, c.Collection)
		}
	}
	s := r.Totals()
	got := counts{docs: s.Documents, bytes: s.Bytes, rows: s.Rows}
	if got != want || !slices.Equal(r.WithHistory(), withHistory) {
		r.t.Fatalf("the sums are %s with history in %v, want %s and %v", got, r.WithHistory(), want, withHistory)
	}
}
