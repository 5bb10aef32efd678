package plan

import (
	"math/rand/v2"
	"testing"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
)

func TestNecessaryHoldsForMatches(t *testing.T) {
	matches, excluded := 0, 0
	for n := range queries() {
		r := some{rand.New(rand.NewPCG(*seed, uint64(n)))}
		text, maxBytes := r.filter(0), 40+r.IntN(2)*4000
		filter, err := query.ParseFilter(raw(t, text), query.Options{})
		if err != nil {
			continue
		}
		condition := Necessary(filter, maxBytes)
		if condition == nil {
			continue
		}
		x, err := index.OfFilter(condition)
		if err != nil || len(condition) > maxBytes {
			t.Fatalf("seed %d: %s gives %s: %v", *seed, text, condition, err)
		}
		for d := range 40 {
			body := raw(t, r.document(0))
			isMatch, _ := filter.Match(body, metaOf(d))
			holds := x.Matches(metaOf(d).ID, body)
			switch {
			case isMatch && !holds:
				t.Fatalf("seed %d: %s matches %s, which fails %s", *seed, text, body, condition)
			case isMatch:
				matches++
			case !holds:
				excluded++
			}
		}
	}
	if matches < queries() || excluded < queries() {
		t.Errorf("only %d matches and %d excluded documents", matches, excluded)
	}
}
