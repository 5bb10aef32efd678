package links

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router/routertest"
)

// cascade makes the field user of a collection reference the collection users.
func (c *cluster) cascade(name string) {
	c.t.Helper()
	body := reference.Encode([]reference.Reference{{Field: "user", To: "users", OnDelete: reference.Cascade}})
	policy := api.PolicyChange{Kind: api.PolicyReferences, Body: body}
	index := api.IndexInfo{Spec: routertest.By("user")}
	c.must(c.alter(api.AlterRequest{Name: name, Action: api.AlterCreateIndex, Index: index}))
	c.must(c.alter(api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: policy}))
	c.awaitReference(name)
}

func (c *cluster) awaitReference(name string) {
	c.t.Helper()
	c.await("the reference is valid", func() bool {
		from, ok := c.view().Collection(name)
		return ok && len(from.References()) == 1 && from.References()[0].State == reference.Valid
	})
}

func TestCascadesAtTheTarget(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`users/ada {"active":true}`, `users/bob {"active":true}`, `users/eve {"active":true}`)
		eu.write(`orders/a {"user":"ada"}`, `orders/b {"user":"bob"}`)
		eu.cascade("orders")
		twoWay(eu, us, api.LinkSpec{Collections: []api.LinkCollection{
			{Name: "users", Owner: "eu", Filter: routertest.Value(t, `{"active":true}`)},
			{Name: "orders", Owner: "eu"},
		}})
		us.awaitReference("orders")
		us.write(`notes/b {"user":"bob"}`, `notes/e {"user":"eve"}`)
		us.cascade("notes")

		// Only bob is deleted. The others leave the filter.
		eu.write(`users/ada {}`, `users/bob`, `users/eve {}`)
		w.settle()
		for _, each := range c {
			each.has("orders", `a {"user":"ada"}`)
		}
		us.has("notes", `e {"user":"eve"}`)
		us.has("users", `eve {"active":true}`)
		if status := us.status(eu); status.Parked != 1 {
			t.Errorf("the removal of eve is not parked: %+v", status)
		}
	})
}

func TestLinkingAgainAfterDroppingTheCopy(t *testing.T) {
	for name, others := range map[string]bool{"the only link": false, "beside another link": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "eu us asia", func(t *testing.T, w *world, c ...*cluster) {
				eu, us, asia := c[0], c[1], c[2]
				if others {
					us.pullFrom(asia, api.LinkSpec{Collections: []api.LinkCollection{{Name: "other"}}})
				}
				drop := api.AlterRequest{Name: "items", Action: api.AlterDrop}
				eu.write(`items/a {}`, `items/b {}`)
				twoWay(eu, us, items(api.LinkCollection{}))
				w.settle()
				us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
				eu.do(api.LinksRequest{Action: api.LinksDrop, Name: "us"})
				us.must(us.alter(drop))
				eu.write(`items/b`)
				twoWay(us, eu, items(api.LinkCollection{}))
				w.settle()
				eu.has("items", `a {}`)
				us.has("items", `a {}`)

				// The drop of a linked collection still replicates.
				us.must(us.alter(drop))
				w.settle()
				eu.has("items")
			})
		})
	}
}

// A drop at the target of a one-way link is no delete for the source, whatever link follows.
func TestDroppingTheCopyBeforeItsLink(t *testing.T) {
	for name, change := range map[string]api.AlterRequest{
		"drop":   {Name: "items", Action: api.AlterDrop},
		"rename": {Name: "items", Action: api.AlterRename, To: "old"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
				eu, us := c[0], c[1]
				eu.write(`items/a {}`, `items/b {"n":1}`)
				us.pullFrom(eu, items(api.LinkCollection{}))
				w.settle()
				us.must(us.alter(change))
				w.settle()
				eu.write(`items/b {"$set":{"m":2}}`)
				w.settle()
				us.has("items", `b {"n":1,"m":2}`)

				us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
				twoWay(us, eu, items(api.LinkCollection{}))
				w.settle()
				eu.has("items", `a {}`, `b {"n":1,"m":2}`)
				us.has("items", `a {}`, `b {"n":1,"m":2}`)
			})
		})
	}
}

// Release 0.3.0 has recorded the drop of a copy as deletes.
func TestLinkingAgainWithTombstonesOfTheCopy(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {}`, `items/b {}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		us.write(`items/a`, `items/b`)
		w.settle()
		us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
		w.settle()
		us.must(us.alter(api.AlterRequest{Name: "items", Action: api.AlterDrop}))
		twoWay(us, eu, items(api.LinkCollection{}))
		w.settle()
		eu.has("items", `a {}`, `b {}`)
		us.has("items", `a {}`, `b {}`)
	})
}
