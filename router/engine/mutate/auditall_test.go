package mutate

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	. "github.com/impossibledb/idb/router/routertest"
)

// A shard group that does not know a new collection yet would not record its writes.
func TestFirstWriteAwaitsAudit(t *testing.T) {
	for name, write := range writers {
		c := NewFakeCluster(t, 2, 2)
		c.AutoDrops = false
		c.Place(placement.Command{SetSettings: &placement.SetSettings{Request: c.RequestID(), Settings: api.Settings{AuditAll: api.AuditAllOn}}})
		created := c.Place(placement.Command{CreateCollection: &placement.CreateCollection{Request: c.RequestID(), Name: "new"}})
		put := api.WriteItem{Op: api.OpPut, ID: "a", Body: Body(t, M{})}
		if e := write(c, "new", put); e == nil || e.Code != api.CodeUnavailable {
			t.Fatalf("a %s before every group knew the collection: %v", name, e)
		}
		c.Mu.Lock()
		for g := range c.Groups {
			c.ConfirmLocked(placement.CollectionID(created.Collection.ID), g)
		}
		c.Mu.Unlock()
		if e := write(c, "new", put); e != nil {
			t.Fatalf("%s: %v", name, e)
		}
		Until(t, "the write is recorded", func() bool {
			records := uint64(0)
			for _, g := range c.Groups {
				_, head, _ := g.Machine.AuditBounds()
				records += head.Number
			}
			return records == 1
		})
	}
}
