package mvcc

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/placement"
)

// An image that is derived many times has its model's documents, copies few pages, and does not fragment.
func TestDerivedImages(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	image, sizes := NewImageBuilder(nil).Image(), map[string]int{}
	for turn := range 600 {
		changed := rng.Perm(1000)[:1+rng.IntN(5)]
		slices.Sort(changed)
		b := NewImageBuilder(image)
		for _, n := range changed {
			x := LocatedID{ID: fmt.Sprintf("%04d", n)}
			if rng.IntN(3) == 0 {
				delete(sizes, x.ID)
				b.Set(x, nil)
			} else {
				sizes[x.ID] = rng.IntN(2000)
				b.Set(x, &Row{Body: make([]byte, sizes[x.ID])})
			}
		}
		old := image
		image = b.Image()
		var ids []string
		image.Documents("", false, func(_ placement.PartitionID, id string, row *Row) bool {
			ids = append(ids, id)
			return len(row.Body) == sizes[id] && image.Get(id, new(Row)) && !image.Get(id+"x", new(Row))
		})
		if !slices.Equal(ids, slices.Sorted(maps.Keys(sizes))) || image.Len() != len(sizes) {
			t.Fatalf("turn %d: the image differs from its model", turn)
		}
		copied := slices.DeleteFunc(slices.Clone(image.pages), func(p *imagePage) bool { return slices.Contains(old.pages, p) })
		if len(copied) > 3*len(changed) || int64(len(image.pages)) > 2+3*image.Bytes()/imagePageBytes {
			t.Fatalf("turn %d: %d changes copy %d of %d pages with %d bytes", turn, len(changed), len(copied), len(image.pages), image.Bytes())
		}
	}
}
