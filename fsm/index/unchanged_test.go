package index_test

import (
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	_ "github.com/impossibledb/idb/fsm/search"
	_ "github.com/impossibledb/idb/fsm/vector"
)

// TestUnchanged: an update skips an index only if its entries and traits stay.
func TestUnchanged(t *testing.T) {
	raw := func(text string) doc.Raw {
		v, err := doc.Form2.FromJSON([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	by := func(paths ...string) (fields []api.IndexField) {
		for _, path := range paths {
			fields = append(fields, api.IndexField{Path: path})
		}
		return fields
	}
	values := [][]string{
		{`"t":"running dogs"`, `"t":"cats"`}, {`"o":{"w":"a"}`, `"o":{"w":"b"}`}, {`"language":"none"`, `"language":"english"`},
		{`"k":1`, `"k":2`}, {`"v":[1,2]`, `"v":[2,1]`, `"v":[]`}, {`"visits":1`, `"visits":2`},
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for _, spec := range []api.IndexSpec{
		{Kind: api.TextIndex, Version: 2, Fields: by("t"), Options: raw(`{"weights":{"o.w":2}}`), Partial: raw(`{"k":1}`)},
		{Kind: api.TextIndex, Version: 2, Fields: by("k", "t"), Options: raw(`{"prefix":1}`)},
		{Kind: api.SearchIndex, Version: 3, Fields: by("$**"), Options: raw(`{"mappings":{"fields":{"t":{"type":"string"},"k":{"type":"number"}}}}`)},
		{Kind: "2dsphere", Version: 2, Fields: by("k", "v"), Partial: raw(`{"t":"cats"}`)},
		{Kind: api.VectorIndex, Version: 3, Fields: by("v"),
			Options: raw(`{"fields":[{"type":"vector","path":"v","numDimensions":2,"similarity":"cosine"},{"type":"filter","path":"o.w"}]}`)},
	} {
		x, err := index.New(&spec)
		if err != nil {
			t.Fatal(err)
		}
		entries := func(body doc.Raw) (all []any) {
			var k index.Keys
			x.KeysOf(&k, "d", body)
			for i, key := range k.List() {
				all = append(all, key, k.Payload(i))
			}
			return append(all, k.Traits)
		}
		fields, skipped := make([]string, len(values)), 0
		for i := range fields {
			fields[i] = values[i][0]
		}
		for range 300 {
			before, i := raw("{"+strings.Join(fields, ",")+"}"), rng.IntN(len(fields))
			fields[i] = values[i][rng.IntN(len(values[i]))]
			after := raw("{" + strings.Join(fields, ",") + "}")
			if why := x.Misfit("d", after); why != "" && spec.Kind == api.VectorIndex {
				t.Fatalf("%s %s", after, why)
			}
			if !x.Unchanged(before, after) || before.Equal(after) {
				continue
			}
			if skipped++; !reflect.DeepEqual(entries(before), entries(after)) {
				t.Fatalf("the %s index is skipped from %s to %s", spec.Kind, before, after)
			}
		}
		if skipped == 0 {
			t.Errorf("the %s index is never skipped", spec.Kind)
		}
	}
}
