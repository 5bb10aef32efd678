package scan

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// Only a request that will fetch many documents may begin by building or updating the scan cache.
func TestFetchesMany(t *testing.T) {
	for name, c := range map[string]struct {
		request    Request
		candidates int
		decided    bool
		want       bool
	}{
		"a page":             {Request{First: 1000}, 500, true, true},
		"few candidates":     {Request{First: 1000}, manyLookups, true, false},
		"a small limit":      {Request{First: 10}, 500, true, false},
		"a filtered count":   {Request{Want: api.WantCount}, 500, false, true},
		"a count of entries": {Request{Want: api.WantCount}, 500, true, false},
	} {
		candidates := make([]candidate, c.candidates)
		candidates[0].matches = c.decided
		x := execution{q: &c.request}
		if got := x.fetchesMany(candidates); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
