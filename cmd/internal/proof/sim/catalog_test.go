package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
)

// Changes of an empty collection wait for messages and disks, and for no timer. Time is virtual here.
func TestCatalogChangesWaitForNoTimer(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) { testCatalogChanges(t, nodes) })
	}
}

func testCatalogChanges(t *testing.T, nodes int) {
	inCluster(t, nodes, func(t *testing.T, ctx context.Context, c *Cluster, _ *client.DB) {
		for _, n := range c.Nodes {
			db, err := c.Dial(ctx, clientMachine)
			succeed(t, err)
			defer db.Close()
			name := fmt.Sprint("made-", n.ID)
			timed := func(what string, change func() error) {
				began := time.Now()
				succeed(t, change())
				if took := time.Since(began); took > 30*time.Millisecond {
					t.Errorf("%s of %s took %v", what, name, took)
				}
			}
			timed("the creation", func() error {
				_, err := db.CreateCollection(ctx, name, client.CollectionOptions{})
				return err
			})
			for _, x := range []client.Index{{Name: "plain", Fields: []string{"a"}}, {Name: "unique", Fields: []string{"b"}, Unique: true}} {
				timed("the index "+x.Name, func() error {
					if _, err := db.Collection(name).CreateIndex(ctx, x); err != nil {
						return err
					}
					return db.Collection(name).AwaitIndex(ctx, x.Name)
				})
			}
			timed("the drop", func() error { return db.DropCollection(ctx, name) })
		}
	})
}
