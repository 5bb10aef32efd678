package feed

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/txn/hlc"
)

// page is of changes written as "10a 10b 12c": times and IDs. It ends at the last one, or (with a dot at
// its end) behind the time 99.
func page(partition int, text string) *fsm.ChangesPage {
	p := &fsm.ChangesPage{Until: fsm.AfterChanges(99)}
	text, whole := strings.CutSuffix(text, ".")
	for _, word := range strings.Fields(text) {
		var at int
		var id string
		_, _ = fmt.Sscanf(word, "%d%s", &at, &id)
		place := fsm.ChangePosition{Time: hlc.Timestamp(at), Partition: placement.PartitionID(partition), Collection: 1, ID: id}
		p.Changes = append(p.Changes, fsm.Change{ChangePosition: place, Document: api.Document{ID: id, Body: make([]byte, 10)}})
		if !whole {
			p.Until = place
		}
	}
	return p
}

// Groups' pages and the catalog's changes become one order, which ends where some group has not come
// further, and not within a commit if anything comes before that.
func TestMerge(t *testing.T) {
	catalog := []api.CatalogChange{{Time: 10, What: api.CatalogCreated}, {Time: 20, What: api.CatalogGone}}
	for _, tc := range []struct {
		pages  string
		from   fsm.ChangePosition
		limits batchLimits
		want   string
	}{
		{"10a 12b. | 10c 30d.", fsm.AfterChanges(5), batchLimits{100, 1000, 1000}, "10! 10a+ 10c 12b 20! 30d until 99"},
		{"12b. | 30d.", fsm.AfterChanges(10), batchLimits{100, 1000, 1000}, "12b 20! 30d until 99"},
		{"10a 12b | 10c 30d.", fsm.AfterChanges(5), batchLimits{100, 1000, 1000}, "10! 10a+ 10c until 11"},
		{"12a 12b | 12c.", fsm.AfterChanges(11), batchLimits{100, 1000, 1000}, "12a+ 12b until 12 split"},
		{"12a 12b 13c. | 12d.", fsm.AfterChanges(11), batchLimits{1, 1000, 1000}, "12a+ 12b+ 12d until 12"},
		{"12a 12b 13c. | 12d.", fsm.AfterChanges(11), batchLimits{100, 25, 1000}, "12a+ 12b+ 12d until 12"},
		{"12a 12b 13c. | 12d.", fsm.AfterChanges(11), batchLimits{100, 1000, 25}, "12a+ 12b until 12 split"},
		{"12a 13b 13c.", fsm.AfterChanges(11), batchLimits{100, 1000, 25}, "12a until 12"},
		{".", fsm.AfterChanges(20), batchLimits{1, 1, 1}, " until 99"},
	} {
		var pages []*fsm.ChangesPage
		for i, text := range strings.Split(tc.pages, "|") {
			pages = append(pages, page(i, strings.TrimSpace(text)))
		}
		b := mergePages(pages, catalog, tc.from, fsm.AfterChanges(99), tc.limits)
		var got []string
		for _, e := range b.Events {
			word := fmt.Sprint(uint64(e.Time), e.ID)
			if e.Catalog != nil {
				word += "!"
			} else if e.More {
				word += "+"
			}
			got = append(got, word)
		}
		text := strings.Join(got, " ") + fmt.Sprint(" until ", uint64(b.Until.Time))
		if b.Split {
			text += " split"
		}
		if text != tc.want {
			t.Errorf("%s after %d: %s, want %s", tc.pages, tc.from.Time, text, tc.want)
		}
	}
}

// A feed is of the collections that have its name, or are in its database, also of those that have gone.
func TestFollow(t *testing.T) {
	s := &placement.State{Collections: placement.NewCollections(placement.Collection{ID: 3, Name: "users", CreatedAt: 50}, placement.Collection{ID: 4, Name: "shop.a"})}
	s.Journal.Changes = []api.CatalogChange{
		{Time: 20, What: api.CatalogGone, Collection: api.CollectionInfo{ID: 1, Name: "users"}},
		{Time: 40, What: api.CatalogGone, Collection: api.CollectionInfo{ID: 2, Name: "users"}},
	}
	v := placement.NewView(s)
	for _, tc := range []struct {
		scope feedScope
		from  hlc.Timestamp
		want  string
	}{
		{feedScope{}, 10, "map[1:users 2:users 3:users 4:shop.a]"},
		{feedScope{Collection: "users"}, 30, "map[2:users 3:users]"},
		{feedScope{Database: "shop"}, 10, "map[4:shop.a]"},
		{feedScope{Database: catalog.DefaultDatabase}, 60, "map[3:users]"},
	} {
		if f := tc.scope.Follow(v, tc.from); fmt.Sprint(f.Names) != tc.want || !f.Whole {
			t.Errorf("%+v after %d: %v", tc.scope, tc.from, f)
		}
	}
}
