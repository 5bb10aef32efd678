package placement

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

// Responses overlap and arrive in any order. Each gives a state of the log, and leaves the earlier results unchanged.
func TestOverlappingReplays(t *testing.T) {
	m, apply := indexed(t)
	rng := rand.New(rand.NewPCG(1, 2))
	logged := map[uint64][]byte{m.View().Applied: encodeState(m.View().State)}
	results := []*State{m.View().State}
	var r replayer
	var pending []func() (*State, error)
	copies := 0
	for n := range uint64(200) {
		apply(Command{CreateCollection: &CreateCollection{Request: asked(n + 2), Name: fmt.Sprint("c", n), Time: n + 4}})
		logged[m.View().Applied] = encodeState(m.View().State)
		have := results[len(results)-1]
		entries := m.entriesAfter(have.Applied, have.Catalog)
		response := encodeRecord(kindEntries, func(f *codec) { f.entries(&entries) })
		pending = append(pending, func() (*State, error) { return r.update(have, response) })
		if len(pending) < 3 {
			continue
		}
		i := rng.IntN(len(pending))
		next, err := pending[i]()
		if err != nil {
			t.Fatal(err)
		}
		pending = append(pending[:i], pending[i+1:]...)
		if &next.Journal.Changes[0] != &have.Journal.Changes[0] {
			copies++
		}
		results = append(results, next)
	}
	for _, s := range results {
		if !bytes.Equal(encodeState(s), logged[s.Applied]) {
			t.Fatalf("the state at entry %d differs from the member's", s.Applied)
		}
	}
	if copies > 20 {
		t.Errorf("%d of %d responses copied the journal", copies, len(results)-1)
	}
}
