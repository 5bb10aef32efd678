package cow

import (
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func keys(entries iter.Seq2[uint32, int]) (all []uint32) {
	for k := range entries {
		all = append(all, k)
	}
	return all
}

// Every version keeps its entries, whatever happens to its clones.
func TestVersions(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	versions, models := []Map[uint32, int]{{}}, []map[uint32]int{{}}
	for n := 1; n < 300; n++ {
		from := max(0, n-1-rng.IntN(3))
		m, model := versions[from].Clone(), maps.Clone(models[from])
		for range 20 {
			if k := rng.Uint32N(600); rng.IntN(3) == 0 {
				m.Delete(k)
				delete(model, k)
			} else {
				m.Set(k, n)
				model[k] = n
			}
		}
		versions, models = append(versions, m), append(models, model)
	}
	for n, m := range versions {
		model, k := models[n], rng.Uint32N(600)
		sorted := slices.Sorted(maps.Keys(model))
		at, has := slices.BinarySearch(sorted, k)
		below := keys(m.Below(k))
		slices.Reverse(below)
		if !maps.Equal(maps.Collect(m.All()), model) || m.Len() != len(model) || m.Get(k) != model[k] || m.Has(k) != has ||
			!slices.Equal(keys(m.From(k)), sorted[at:]) || !slices.Equal(below, sorted[:at]) {
			t.Fatalf("version %d differs from its model, with the key %d", n, k)
		}
	}
}
