package index

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func nestedValue(rng *rand.Rand, depth int) any {
	switch kind := rng.IntN(5); {
	case depth == 0 || kind == 0:
		return []any{nil, 1, 1.0, 2, "x", strings.Repeat("y", MaxKeyBytes+1)}[rng.IntN(6)]
	case kind < 3:
		return doc.D{[]string{"a", "a", "b"}[rng.IntN(3)]: nestedValue(rng, depth-1)}
	}
	list := []any{}
	for range rng.IntN(4) {
		list = append(list, nestedValue(rng, depth-1))
	}
	return list
}

// Stored entries must be found again, whichever function has computed their keys.
func TestPathKeysEqualExpandedKeys(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	values := []any{rng.Perm(MaxKeys), rng.Perm(MaxKeys + 1), make([]int, MaxKeys+1)}
	for range 2000 {
		values = append(values, nestedValue(rng, 5))
	}
	for _, field := range []api.IndexField{{Path: "a"}, {Path: "a", Descending: true}, {Path: "a.a"}, {Path: "a.a.a"}, {Path: "a.0"}} {
		x, err := New(&api.IndexSpec{Version: Version, Fields: []api.IndexField{field}})
		if err != nil {
			t.Fatal(err)
		}
		for i, v := range values {
			body, err := doc.Form2.Marshal(doc.D{"a": v})
			if err != nil {
				t.Fatal(err)
			}
			var got, want Keys
			x.elementKeys(&got, body)
			x.expandedKeys(&want, body)
			if got.Traits != want.Traits || !slices.EqualFunc(got.List(), want.List(), bytes.Equal) {
				t.Fatalf("%+v, value %d: %d keys with traits %v, want %d with %v", field, i, len(got.list), got.Traits, len(want.list), want.Traits)
			}
		}
	}
}
