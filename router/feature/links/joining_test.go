package links

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/routertest"
)

func TestRestoredCopyCannotJoin(t *testing.T) {
	inWorld(t, "eu us copy fresh", func(t *testing.T, w *world, c ...*cluster) {
		eu, us, restored, fresh := c[0], c[1], c[2], c[3]
		spec := items(api.LinkCollection{})
		eu.write(`items/a {}`)
		us.pullFrom(eu, spec)
		item := writeOf("a", routertest.Value(t, `{}`))
		item.RestoreCreatedAt, item.RestoreVersion = eu.now(), 1
		time.Sleep(2 * restoredAge)
		restored.write(`items/own {}`)
		item.RequestID = restored.e.NewRequestID()
		collection, _ := restored.view().Collection("items")
		reply, e := restored.node.Write(t.Context(), &api.WriteRequest{Collection: "items", Number: uint32(collection.ID), Items: []api.WriteItem{item}})
		restored.must(e)
		restored.must(reply.Results[0].Error)

		restored.fails(restored.try(restored.request(eu, spec)), api.CodeLinkRejected, "items in cluster copy was restored")
		us.fails(us.try(us.request(restored, spec)), api.CodeLinkRejected, "items in cluster copy was restored")
		// It can begin links of its own.
		twoWay(fresh, restored, spec)
		w.settle()
		fresh.has("items", `a {}`, `own {}`)
	})
}

func TestUnknownClusterNames(t *testing.T) {
	inWorld(t, "eu us ap", func(t *testing.T, w *world, c ...*cluster) {
		eu, us, ap := c[0], c[1], c[2]
		for _, settings := range []api.LinkCollection{{Owner: "ue"}, {Rules: []string{"prefer:ue"}}, {Rules: []string{"a.b=prefer:ue"}}} {
			us.fails(us.try(us.request(eu, items(settings))), api.CodeLinkRejected, `"ue" is neither eu nor us`)
		}
		us.pullFrom(eu, items(api.LinkCollection{Owner: "eu"}))
		ap.pullFrom(us, items(api.LinkCollection{Owner: "eu"}))
	})
}

func TestAppliedFollowsConstraints(t *testing.T) {
	withEachStandby(t, func(t *testing.T, w *world, main, spare *cluster) {
		main.write(`items/a {"key":1}`)
		spare.pullFrom(main, api.LinkSpec{All: true, Standby: true})
		w.settle()
		w.cut.Store(true)
		main.must(main.alter(uniqueIndex("items", "key")))
		main.write(`items/b {"key":2}`)
		time.Sleep(2 * settledLagMillis * time.Millisecond)
		fence := main.do(api.LinksRequest{Action: api.LinksDemote}).Time
		spare.slow.Store(true)
		w.cut.Store(false)
		spare.await("the demotion is applied", func() bool { return spare.status(main).Applied >= fence })
		if items, _ := spare.view().Collection("items"); !items.Info().Unique || len(items.IndexInfos()[0].Building) > 0 {
			t.Errorf("the standby has passed the demotion with the indexes %+v", items.IndexInfos())
		}
	})
}

func TestReplacingALinkNeedsItsPermission(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.addUser("root", api.Grant{Rights: api.RightUsers, On: "*"})
		eu.addUser("link", api.Grant{Rights: api.RightReplicate, On: "items"})
		eu.addUser("other", api.Grant{Rights: api.RightReplicate, On: "notes"})
		us.pullFrom(eu, items(api.LinkCollection{}))
		spec := api.LinkSpec{SourceName: "eu", TargetName: "us", Collections: []api.LinkCollection{{Name: "notes"}}}
		other := eu.e.SessionOf(auth.As(t.Context(), auth.Identity{User: "other"}))
		_, e := eu.Pull(t.Context(), other, &api.PullRequest{Protocol: api.LinkProtocol, Action: api.PullOpen, Cluster: "id-us", Link: "eu", Spec: spec})
		eu.fails(e, api.CodeNotAllowed, "replicate permission")
	})
}

func TestConflictsOfADroppedCollection(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		twoWay(eu, us, items(api.LinkCollection{}))
		w.cut.Store(true)
		eu.write(`items/a {"n":1}`)
		us.write(`items/a {"n":2}`)
		w.cut.Store(false)
		w.settle()
		w.cut.Store(true)
		eu.addUser("root", api.Grant{Rights: api.RightUsers, On: "*"})
		eu.addUser("reader", api.Grant{Rights: api.RightRead, On: "items"})
		reader := eu.e.SessionOf(auth.As(t.Context(), auth.Identity{User: "reader"}))
		list := api.LinksRequest{Action: api.LinksConflicts, Collection: "items"}
		seen := func() int {
			reply, e := eu.Links(t.Context(), reader, &list)
			eu.must(e)
			return len(reply.Conflicts)
		}
		before := seen()
		eu.must(eu.alter(api.AlterRequest{Name: "items", Action: api.AlterDrop}))
		time.Sleep(time.Second)
		eu.write(`items/b {}`)
		if all := eu.do(list).Conflicts; before != 1 || seen() != 0 || len(all) != 1 {
			t.Errorf("the reader sees %d conflicts before the drop and %d after it, the administrator %d", before, seen(), len(all))
		}
	})
}
