package links

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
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

func TestDeletesWithoutALink(t *testing.T) {
	for name, losesHistory := range map[string]bool{"in the history": false, "found by a scan": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
				eu, us := c[0], c[1]
				spec := items(api.LinkCollection{})
				eu.write(`items/a {}`, `items/b {}`, `items/c {}`)
				twoWay(eu, us, spec)
				w.settle()
				us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
				eu.do(api.LinksRequest{Action: api.LinksDrop, Name: "us"})
				time.Sleep(time.Second) // the jobs end
				us.write(`items/a`, `items/new {}`)
				if collection, _ := us.view().Collection("items"); losesHistory {
					us.Forget(collection.ID)
				}
				twoWay(eu, us, spec)
				us.write(`items/b`)
				eu.pullFrom(us, spec) // as for a new password
				w.settle()
				eu.must(eu.alter(api.AlterRequest{Name: "other", Action: api.AlterCreate}))
				us.must(us.alter(api.AlterRequest{Name: "items", Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: routertest.By("n")}}))
				time.Sleep(time.Minute) // the link retries by itself after a change of definitions
				eu.has("items", `a {}`, `c {}`, `new {}`)
				parked := eu.do(api.LinksRequest{Action: api.LinksParked, Name: "us"}).Parked
				if len(parked) != 1 || !strings.Contains(parked[0].Reason, "before this link existed") {
					t.Errorf("parked: %+v", parked)
				}

				eu.do(api.LinksRequest{Action: api.LinksRetry, Name: "us"})
				w.settle()
				eu.has("items", `c {}`, `new {}`)
				us.has("items", `c {}`, `new {}`)
			})
		})
	}
}

// A user who has deleted from a copy by mistake drops it, and gets the documents again.
func TestDecliningDeletesWithoutALink(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		spec := items(api.LinkCollection{})
		eu.write(`items/a {}`, `items/b {}`)
		us.pullFrom(eu, spec)
		w.settle()
		us.write(`items/a`)
		eu.pullFrom(us, spec)
		w.settle()
		eu.has("items", `a {}`, `b {}`)

		us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
		eu.do(api.LinksRequest{Action: api.LinksDrop, Name: "us"})
		us.must(us.alter(api.AlterRequest{Name: "items", Action: api.AlterDrop}))
		twoWay(us, eu, spec)
		w.settle()
		eu.has("items", `a {}`, `b {}`)
		us.has("items", `a {}`, `b {}`)
	})
}

func TestRenewalWinsAgainstExpiry(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		until := func(d time.Duration) string {
			return `{"until":{"$date":"` + time.Now().Add(d).UTC().Format(time.RFC3339) + `"}}`
		}
		spec := routertest.By("until")
		spec.Expires = true
		eu.write(`items/renewed `+until(time.Minute), `items/idle `+until(time.Minute), `items/closed `+until(time.Hour))
		eu.must(eu.alter(api.AlterRequest{Name: "items", Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec}}))
		twoWay(eu, us, items(api.LinkCollection{}))
		w.settle()
		w.cut.Store(true)
		eu.write(`items/renewed `+until(2*time.Hour), `items/closed `+until(2*time.Hour))
		renewed := "renewed " + eu.bodies("items")["renewed"]
		time.Sleep(2 * time.Minute)
		us.write(`items/renewed`, `items/idle`, `items/closed`) // a user deletes the last one
		w.cut.Store(false)
		w.settle()
		for _, each := range c {
			each.has("items", renewed)
			if all := each.do(api.LinksRequest{Action: api.LinksConflicts}).Conflicts; len(all) != 1 || all[0].Document != "closed" {
				t.Errorf("%s has the conflicts %+v", each.name, all)
			}
		}
	})
}

func TestEventsAreNeverMerged(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		appendEvent := func(to *cluster, stream, data string) {
			event := api.NewEvent{Type: "t", Data: routertest.Value(t, data)}
			to.must(to.node.Transact(t.Context(), session.Options{}, func(tx *session.Tx) error {
				_, err := tx.Append(t.Context(), "items", &api.StreamAppend{Stream: stream, AnyVersion: true, Events: []api.NewEvent{event}})
				return err
			}))
		}
		for _, each := range c {
			each.must(each.alter(api.AlterRequest{Name: "items", Action: api.AlterCreateStreams}))
			appendEvent(each, "both", `{"`+each.name+`":1}`)
		}
		appendEvent(us, "only", `{}`)
		owned := eu.bodies("items")
		twoWay(eu, us, items(api.LinkCollection{Owner: "eu"}))
		w.settle()
		if got := eu.bodies("items"); !maps.Equal(got, owned) || eu.status(us).Parked != 2 || us.status(eu).Parked != 1 {
			t.Fatalf("the owner has the events %v, and the links are %+v and %+v", got, eu.status(us), us.status(eu))
		}

		// The manual's remedy.
		eu.do(api.LinksRequest{Action: api.LinksDrop, Name: "us"})
		us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
		us.must(us.alter(api.AlterRequest{Name: "items", Action: api.AlterDrop}))
		twoWay(eu, us, items(api.LinkCollection{Owner: "eu"}))
		w.settle()
		for _, pair := range [][2]*cluster{{eu, us}, {us, eu}} {
			if got := pair[0].bodies("items"); !maps.Equal(got, owned) || pair[0].status(pair[1]).Parked > 0 {
				t.Errorf("%s has the events %v, and the link %+v", pair[0].name, got, pair[0].status(pair[1]))
			}
		}
	})
}
