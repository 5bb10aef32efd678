package sim

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// A restore may leave a collection out only between the beginning and the end of its drop.
func TestBeingDropped(t *testing.T) {
	a, b := api.CollectionInfo{ID: 1, Name: "a"}, api.CollectionInfo{ID: 2, Name: "b"}
	all := []*backup.Copy{
		{Catalog: []api.CatalogChange{{Time: 10, What: api.CatalogDropped, Collection: b}}},
		{Catalog: []api.CatalogChange{
			{Time: 20, What: api.CatalogGone, Collection: b},
			{Time: 30, What: api.CatalogCreated, Collection: b, From: "b"},
			{Time: 40, What: api.CatalogDropped, Collection: a, From: "a", More: true},
			{Time: 41, What: api.CatalogGone, Collection: a, From: "a", More: true},
			{Time: 42, What: api.CatalogAltered, Collection: api.CollectionInfo{ID: 2, Name: "a"}, From: "b"},
		}},
	}
	for at := range client.Timestamp(50) {
		var want []string
		if 10 <= at && at < 20 {
			want = []string{"b"}
		}
		if got := beingDropped(all, at); !slices.Equal(got, want) {
			t.Errorf("at %d: %q, want %q", at, got, want)
		}
	}
}
