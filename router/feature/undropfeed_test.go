package feature_test

import (
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

// A collection that is undropped under another name has left the feeds of its former name and database.
func TestFeedOmitsCollectionUndroppedElsewhere(t *testing.T) {
	for name, remove := range map[string]api.AlterRequest{
		"drop":    {Name: "shop.a", Action: api.AlterDrop},
		"replace": {Name: "other.new", Action: api.AlterRename, To: "shop.a", Rename: api.RenameReplace},
	} {
		t.Run(name, func(t *testing.T) {
			inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
				c.Put("n1", "shop.a", "first", routertest.M{})
				c.Put("n1", "other.new", "first", routertest.M{})
				from := c.now()
				c.Put("n1", "shop.a", "before", routertest.M{})
				c.alter(remove)
				c.alter(api.AlterRequest{Name: "shop.a", Action: api.AlterUndrop, To: "other.old"})
				c.Put("n1", "other.old", "elsewhere", routertest.M{})
				c.Put("n1", "shop.a", "after", routertest.M{})
				for _, tc := range []struct {
					req  api.WatchRequest
					want []string
				}{
					{api.WatchRequest{Collection: "shop.a"}, []string{"shop.a/before", "shop.a/after"}},
					{api.WatchRequest{Database: "shop"}, []string{"shop.a/before", "shop.a/after"}},
					{api.WatchRequest{Database: "other"}, []string{"other.old/elsewhere"}},
				} {
					tc.req.After = from
					page, e := c.admin.Watch(t.Context(), &tc.req)
					if e != nil {
						t.Fatal(e)
					}
					var got []string
					for _, event := range page.Events {
						if event.What == 0 {
							got = append(got, event.Collection+"/"+event.Doc.ID)
						}
					}
					if !slices.Equal(got, tc.want) {
						t.Errorf("the feed of %s%s has %v, want %v", tc.req.Collection, tc.req.Database, got, tc.want)
					}
				}
			})
		})
	}
}
