package links

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

func TestTwoWayMergesAndListsConflicts(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {"n":5,"x":0,"y":0}`, `items/gone {"x":0}`, `other/a {}`)
		us.write(`items/b {"x":1}`)
		twoWay(eu, us, items(api.LinkCollection{Rules: []string{"n=counter"}}))
		w.settle()
		us.has("items", `a {"n":5,"x":0,"y":0}`, `b {"x":1}`, `gone {"x":0}`)
		us.has("other")

		w.cut.Store(true)
		eu.write(`items/a {"n":6,"x":1,"y":0}`, `items/gone`)
		time.Sleep(6 * time.Second)
		us.write(`items/a {"n":15,"x":2,"y":2}`, `items/gone {"x":9}`)
		if s := us.status(eu); s.State != api.LinkFailing || s.LagMillis < 5000 || s.Error == "" {
			t.Errorf("during the partition: %+v", s)
		}
		w.cut.Store(false)
		w.settle()
		for _, each := range c {
			each.has("items", `a {"n":16,"x":2,"y":2}`, `b {"x":1}`)
		}
		conflicts := eu.do(api.LinksRequest{Action: api.LinksConflicts}).Conflicts
		var got []string
		for _, x := range conflicts {
			got = append(got, fmt.Sprintf("%s %v %s %s", x.Document, x.Path, x.Loser.Cluster, doc.Form2.AppendJSON(nil, x.Loser.Value)))
		}
		if want := `a [x] eu 1, gone [] us {"x":9}`; strings.Join(got, ", ") != want {
			t.Fatalf("conflicts: %q, want %s", got, want)
		}
		eu.fails(eu.try(api.LinksRequest{Action: api.LinksResolve, Name: conflicts[0].ID, Keep: "asia"}), api.CodeBadRequest, "asia")
		eu.do(api.LinksRequest{Action: api.LinksResolve, Name: conflicts[0].ID, Keep: "eu"})
		eu.do(api.LinksRequest{Action: api.LinksResolve, Name: conflicts[1].ID, Keep: api.KeepLoser})
		w.settle()
		us.has("items", `a {"n":16,"x":1,"y":2}`, `b {"x":1}`, `gone {"x":9}`)
		if status := eu.do(api.LinksRequest{}); status.ConflictCount != 0 || status.Links[0].State != api.LinkStreaming || bytes.Contains(api.Append(nil, status), []byte(password)) {
			t.Errorf("afterwards: %+v", status)
		}
	})
}

// A hot counter and transfers are written in every cluster of a ring, whose jobs restart meanwhile.
func TestRingUnderLoad(t *testing.T) {
	inWorld(t, "a b c", func(t *testing.T, w *world, c ...*cluster) {
		const rounds = 30
		spec := api.LinkSpec{All: true, Collections: []api.LinkCollection{{Name: "left", Rules: []string{"n=counter"}}, {Name: "right", Rules: []string{"n=counter"}}}}
		for i := range c {
			c[i].pullFrom(c[(i+1)%len(c)], spec)
		}
		var writers sync.WaitGroup
		for _, each := range c {
			writers.Go(func() {
				for i := range rounds {
					if err := each.transact(`left/x {"$inc":{"n":1}}`, `right/x {"$inc":{"n":1}}`); err != nil {
						t.Error(err)
					}
					at, _ := each.snapshot(t.Context())
					left, _ := each.db.Get(t.Context(), "left", []string{"x"}, hlc.Timestamp(at))
					right, _ := each.db.Get(t.Context(), "right", []string{"x"}, hlc.Timestamp(at))
					if !bytes.Equal(left[0].Body, right[0].Body) {
						t.Errorf("%s shows a part of a transaction: %s, %s", each.name, doc.Raw(left[0].Body), doc.Raw(right[0].Body))
					}
					if time.Sleep(17 * time.Millisecond); i == rounds/2 {
						each.stop()
						each.start()
					}
				}
			})
		}
		writers.Wait()
		w.settle()
		received := c[0].status(c[1]).Received
		w.settle()
		for _, each := range c {
			each.has("left", fmt.Sprintf(`x {"n":%d}`, 3*rounds))
		}
		if now := c[0].status(c[1]).Received; now != received {
			t.Errorf("an idle ring has sent %d changes", now-received)
		}
	})
}

func TestSnapshotOfSeveralPages(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		routertest.FillItems(t, eu.FakeCluster, batchDocs+20)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		if got := us.bodies("items"); len(got) != batchDocs+20 || !maps.Equal(got, eu.bodies("items")) {
			t.Errorf("the target has %d documents", len(got))
		}
	})
}

func TestFilter(t *testing.T) {
	inWorld(t, "hub edge", func(t *testing.T, w *world, c ...*cluster) {
		hub, edge := c[0], c[1]
		hub.write(`items/a {"in":true}`, `items/b {"in":false}`, `items/c {"in":true}`)
		edge.pullFrom(hub, items(api.LinkCollection{Filter: routertest.Value(t, `{"in":true}`)}))
		hub.pullFrom(edge, items(api.LinkCollection{}))
		w.settle()
		edge.has("items", `a {"in":true}`, `c {"in":true}`)
		hub.write(`items/a {"in":false,"text":"private"}`, `items/b {"in":true}`, `items/c`)
		w.settle()
		edge.has("items", `b {"in":true}`)
		hub.has("items", `a {"in":false,"text":"private"}`, `b {"in":true}`)
		if edge.stores("private") {
			t.Error("a document outside the filter has reached the target")
		}
	})
}

// stores reports whether any row of any group has a text.
func (c *cluster) stores(text string) bool {
	var rows bytes.Buffer
	for _, g := range c.Groups {
		export, err := g.Machine.Snapshot()
		c.must(err)
		_, err = export.WriteTo(&rows)
		c.must(err)
		c.must(export.Close())
	}
	return bytes.Contains(rows.Bytes(), []byte(text))
}

func TestParking(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		us.write(`items/own {"n":1}`)
		us.setSchema("items", `{"validator":{"n":{"$gte":0}}}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		eu.must(eu.transact(`items/bad {"n":-1}`, `items/with {"n":1}`))
		eu.write(`items/free {"n":1}`, `items/worse {"n":-2}`)
		w.settle()
		eu.write(`items/with {"n":2}`, `items/bad {"n":0}`)
		w.settle()
		us.has("items", `own {"n":1}`, `free {"n":1}`)
		parked := us.do(api.LinksRequest{Action: api.LinksParked, Name: "eu"}).Parked
		if len(parked) != 5 || !strings.Contains(parked[0].Reason, api.SchemaViolated) || !strings.Contains(parked[4].Reason, "follows") {
			t.Errorf("parked: %+v", parked)
		}
		retry := api.LinksRequest{Action: api.LinksRetry, Name: "eu"}
		if left := us.do(retry).Links[0].Parked; left != 1 {
			t.Errorf("%d changes are parked after the correction, want 1", left)
		}
		us.setSchema("items", "")
		if left := us.do(retry).Links[0].Parked; left != 0 {
			t.Errorf("%d changes are parked without a schema", left)
		}
		eu.write(`items/with {"n":3}`)
		w.settle()
		us.has("items", `own {"n":1}`, `free {"n":1}`, `bad {"n":0}`, `with {"n":3}`, `worse {"n":-2}`)
	})
}

func TestTombstonesOutlastParkedChanges(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		us.write(`items/own {"n":1}`)
		us.setSchema("items", `{"validator":{"n":{"$gte":0}}}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		eu.must(eu.transact(`items/bad {"n":-1}`, `items/deleted {"n":1}`))
		for i := range 45 { // more than batchBytes, so the delete is retried by itself
			eu.write(fmt.Sprintf(`items/%d {"n":-1,"text":"%s"}`, i, strings.Repeat("x", 25<<10)))
		}
		w.settle()
		eu.write(`items/deleted`)
		w.settle()
		retry := api.LinksRequest{Action: api.LinksRetry, Name: "eu"}
		us.do(retry)
		time.Sleep(2 * collectEvery)
		us.setSchema("items", "")
		us.do(retry)
		if got := us.bodies("items"); got["bad"] == "" || got["deleted"] != "" {
			t.Errorf("bad is %q, and deleted is %q", got["bad"], got["deleted"])
		}
	})
}

func TestTombstonesOutlastAnAbsence(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		spec := items(api.LinkCollection{})
		spec.MaxAbsenceSeconds = 4
		eu.write(`items/a {"n":1}`, `items/b {"n":1}`, `items/c {"n":1}`)
		twoWay(eu, us, spec)
		w.settle()
		w.cut.Store(true)
		eu.write(`items/a`, `items/b`)
		us.write(`items/b {"n":2}`)
		time.Sleep(12 * time.Second)
		if n, peer := len(eu.bodies(api.LinkStates)), eu.do(api.LinksRequest{}).Peers[0]; n != 3 || peer.State != api.LinkAway {
			t.Errorf("%d states while the peer is %+v", n, peer)
		}
		w.cut.Store(false)
		w.settle()
		if s := us.status(eu); s.Resyncs != 1 {
			t.Errorf("after the absence: %+v", s)
		}
		for _, each := range c {
			each.await("the tombstones are removed", func() bool { return len(each.bodies(api.LinkStates)) == 1 })
			each.has("items", `c {"n":1}`)
		}

		// A dropped link keeps the tombstones for its successor.
		eu.do(api.LinksRequest{Action: api.LinksDrop, Name: "us"})
		us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
		eu.write(`items/c`)
		twoWay(us, eu, spec)
		w.settle()
		us.do(api.LinksRequest{Action: api.LinksRetry, Name: "eu"}) // confirms the delete
		eu.has("items")
		us.has("items")

		eu.fails(eu.try(api.LinksRequest{Action: api.LinksForget, Name: "us"}), api.CodeLinkRejected, "drop it first")
		eu.do(api.LinksRequest{Action: api.LinksDrop, Name: "us"})
		us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
		eu.do(api.LinksRequest{Action: api.LinksForget, Name: "us"})
		us.fails(us.try(us.request(eu, spec)), api.CodeLinkRejected, "forgotten")
	})
}

func TestCatalogChangesAndLostHistory(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		us.pullFrom(eu, api.LinkSpec{All: true})
		eu.write(`items/a {"n":1}`, `items/b {"n":1}`, `doomed/a {}`)
		w.settle()
		eu.must(eu.alter(api.AlterRequest{Name: "items", Action: api.AlterRename, To: "things"}))
		eu.must(eu.alter(api.AlterRequest{Name: "doomed", Action: api.AlterDrop}))
		w.settle()
		us.has("items")
		us.has("doomed")
		us.has("things", `a {"n":1}`, `b {"n":1}`)

		eu.stop()
		eu.write(`things/a`, `things/b {"n":2}`, `things/b {"n":3}`)
		eu.must(eu.e.LeaseEverywhere(t.Context(), "", captureLease(0, 0)))
		things, _ := eu.view().Collection("things")
		eu.Forget(things.ID)
		eu.start()
		w.settle()
		us.has("things", `b {"n":3}`)

		eu.write(`things/large {"text":"` + strings.Repeat("x", 63<<10) + `"}`)
		us.await("the status warns", func() bool { return len(us.status(eu).Warnings) == 1 })
		eu.write(`things/large {}`)
		us.await("the warning ends", func() bool { return len(us.status(eu).Warnings) == 0 })
		us.has("things", `b {"n":3}`, `large {}`)
	})
}

// A switchover relies on the warning, and its source may never have been idle.
func TestEveryReplyReportsOversizeDocuments(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/large {"text":"` + strings.Repeat("x", 63<<10) + `"}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		pull := api.PullRequest{Protocol: api.LinkProtocol, Cluster: us.view().ClusterID, Link: "eu", Catalog: eu.view().Catalog}
		for _, page := range []string{"snapshot", "changes"} {
			reply, e := eu.Pull(t.Context(), eu.node, &pull)
			eu.must(e)
			if !reply.Oversize {
				t.Errorf("the page of the %s does not report the document", page)
			}
			pull.Position = reply.Position
			eu.write(`items/` + page + ` {}`)
			eu.must(eu.AwaitCapture(t.Context()))
		}
	})
}

func TestOversizeDocumentsAreAProblem(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, _ *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/large {"text":"` + strings.Repeat("x", 63<<10) + `"}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		us.await("the problem is reported", func() bool {
			return strings.Contains(strings.Join(us.e.Jobs.Problems(), ""), "large documents by link eu")
		})
		eu.write(`items/large {}`)
		us.await("the problem has ended", func() bool { return len(us.e.Jobs.Problems()) == 0 })
	})
}

func TestMergingStandby(t *testing.T) {
	inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
		main, spare := c[0], c[1]
		spare.write(`own/x {}`) // so it cannot be an exact one
		main.write(`items/a {"key":1}`, `items/old {"key":-1}`)
		main.setSchema("items", `{"validator":{"key":{"$gte":0}}}`)
		main.must(main.alter(uniqueIndex("items", "key")))
		standby := api.LinkSpec{All: true, Standby: true}
		spare.pullFrom(main, standby)
		spare.await("the definitions have followed", func() bool {
			items, ok := spare.view().Collection("items")
			return ok && items.Policy(api.PolicySchema) != nil && items.Info().Unique
		})
		main.must(main.transact(`items/a {"key":2}`, `items/b {"key":1}`))
		w.settle()
		spare.has("items", `a {"key":2}`, `b {"key":1}`, `old {"key":-1}`)
		spare.fails(spare.transact(`items/a`), api.CodeWriteRejected, "standby")
		spare.fails(spare.transact(`fresh/a {}`), api.CodeWriteRejected, "standby")
		spare.fails(spare.Put("n1", "items", "x", routertest.M{}).Error, api.CodeWriteRejected, "standby")
		spare.fails(spare.alter(api.AlterRequest{Name: "items", Action: api.AlterDrop}), api.CodeWriteRejected, "standby")

		restored := placement.NewMachine()
		snapshot, _ := spare.Places.Snapshot()
		spare.must(restored.Restore(snapshot))
		if items, _ := restored.View().Collection("items"); !items.Replica {
			t.Error("the catalog's snapshot has lost the standby")
		}

		// The primary fails with a write that it has not replicated, and returns as the standby.
		w.cut.Store(true)
		main.write(`items/late {"key":3}`)
		spare.do(api.LinksRequest{Action: api.LinksPromote})
		spare.write(`items/c {"key":4}`)
		w.cut.Store(false)
		main.pullFrom(spare, standby)
		main.fails(main.transact(`items/d {"key":5}`), api.CodeWriteRejected, "standby")

		spare.write(`items/d {"key":5}`)
		fence := spare.do(api.LinksRequest{Action: api.LinksDemote}).Time
		main.await("the last write has arrived", func() bool { return main.status(spare).Applied >= fence })
		main.do(api.LinksRequest{Action: api.LinksPromote})
		main.write(`items/d`)
		main.must(main.alter(api.AlterRequest{Name: "items", Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: "key_1"}}}))
		w.settle()
		for _, each := range c {
			each.has("items", `a {"key":2}`, `b {"key":1}`, `c {"key":4}`, `late {"key":3}`, `old {"key":-1}`)
		}
		if items, _ := spare.view().Collection("items"); len(items.IndexInfos()) != 0 {
			t.Errorf("the drop of the index has not followed: %+v", items.IndexInfos())
		}
	})
}

// withEachStandby runs a test with an exact standby, and with one that merges.
func withEachStandby(t *testing.T, test func(t *testing.T, w *world, main, spare *cluster)) {
	for _, kind := range []string{"exact", "merging"} {
		t.Run(kind, func(t *testing.T) {
			inWorld(t, "main spare", func(t *testing.T, w *world, c ...*cluster) {
				if kind == "merging" {
					c[1].write(`own/x {}`)
				}
				test(t, w, c[0], c[1])
			})
		})
	}
}

func TestSpecialCollectionsFollowAStandby(t *testing.T) {
	withEachStandby(t, func(t *testing.T, w *world, main, spare *cluster) {
		setPolicy := func(name, kind string, body []byte) api.AlterRequest {
			return api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: kind, Body: body}}
		}
		main.write(`users/u {}`, `orders/o {"user":"u"}`)
		for _, req := range []api.AlterRequest{
			{Name: "events", Action: api.AlterCreateStreams},
			{Name: "keys", Action: api.AlterCreate, Policy: api.PolicyChange{Kind: api.PolicyKeyVault, Body: doc.EmptyMap()}},
			{Name: "recent", Action: api.AlterCreateView, View: api.View{On: "orders"}},
			{Name: "orders", Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: routertest.By("user")}},
			setPolicy("orders", api.PolicyReferences, reference.Encode([]reference.Reference{{Field: "user", To: "users", OnDelete: reference.Cascade}})),
		} {
			main.must(main.alter(req))
		}
		main.write(`keys/k {"key":"material"}`)
		for range 2 {
			main.must(main.node.Transact(t.Context(), session.Options{}, func(tx *session.Tx) error {
				_, err := tx.Append(t.Context(), "events", &api.StreamAppend{Stream: "s", AnyVersion: true, Events: []api.NewEvent{{Type: "happened"}}})
				return err
			}))
		}
		spare.pullFrom(main, api.LinkSpec{All: true, Standby: true})
		spare.await("the reference has followed", func() bool {
			orders, ok := spare.view().Collection("orders")
			return ok && len(orders.References()) == 1
		})
		main.write(`users/u`)
		main.must(main.transact(`orders/p {"user":"v"}`, `users/v {}`))
		w.settle()
		spare.has("orders", `p {"user":"v"}`)
		if events := spare.bodies("events"); len(events) != 2 || !maps.Equal(events, main.bodies("events")) {
			t.Errorf("the standby has the events %v", events)
		}
		status := spare.status(main)
		if len(status.Warnings) != 1 || !strings.Contains(status.Warnings[0], "key vault") || spare.stores("material") || status.Parked != 0 {
			t.Errorf("the status: %+v", status)
		}
		if spare.view().ViewNamed("recent") == nil {
			t.Error("the view has not followed")
		}
		main.must(main.alter(api.AlterRequest{Name: "recent", Action: api.AlterDropView}))
		spare.await("the view is dropped", func() bool { return spare.view().ViewNamed("recent") == nil })
	})
}

func TestRejections(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		plain, owned := items(api.LinkCollection{}), items(api.LinkCollection{Owner: "eu"})
		eu.write(`items/a {"key":1}`, `free/a {}`)
		eu.must(eu.alter(uniqueIndex("items", "key")))
		eu.must(eu.alter(api.AlterRequest{Name: "keys", Action: api.AlterCreate, Policy: api.PolicyChange{Kind: api.PolicyKeyVault, Body: doc.EmptyMap()}}))
		named := func(name string) api.LinkSpec { return api.LinkSpec{Collections: []api.LinkCollection{{Name: name}}} }
		us.fails(us.try(us.request(eu, plain)), api.CodeLinkRejected, "a unique index")
		us.fails(us.try(us.request(us, plain)), api.CodeLinkRejected, "itself")
		us.fails(us.try(us.request(eu, named("keys"))), api.CodeLinkRejected, "key vault")
		us.fails(us.try(us.request(eu, named(api.LinkStates))), api.CodeBadCollection, "system")
		us.fails(us.try(us.request(eu, api.LinkSpec{})), api.CodeBadRequest, "no collections")
		us.fails(us.try(us.request(eu, items(api.LinkCollection{Rules: []string{"n=sum"}}))), api.CodeBadRequest, "unknown rule")
		us.fails(us.try(us.request(&cluster{name: "nowhere"}, plain)), api.CodeLinkConnection, "nowhere")
		_, e := eu.Pull(t.Context(), eu.node, &api.PullRequest{Protocol: api.LinkProtocol + 1})
		eu.fails(e, api.CodeLinkConnection, "version")
		if n := len(eu.view().Links.All); n != 0 {
			t.Errorf("rejected links have left %d entries at the source", n)
		}

		owned.Collections = append(owned.Collections, api.LinkCollection{Name: "free"})
		us.pullFrom(eu, owned)
		us.pullFrom(eu, owned)
		us.fails(us.try(us.request(eu, named("free"))), api.CodeLinkRejected, "another definition")
		eu.fails(eu.try(eu.request(us, plain)), api.CodeLinkRejected, "another owner")
		w.settle()
		us.fails(us.transact(`items/b {"key":2}`), api.CodeWriteRejected, "cluster eu owns it")
		for _, each := range c {
			each.fails(each.alter(uniqueIndex("free", "key")), api.CodeLinkRejected, "owner")
			checked := api.PolicyChange{Kind: api.PolicyCascades, Body: routertest.Value(t, `{"checked":["parent"]}`)}
			each.fails(each.alter(api.AlterRequest{Name: "free", Action: api.AlterSetPolicy, Policy: checked}), api.CodeLinkRejected, "a reference")
		}

		us.do(api.LinksRequest{Action: api.LinksPause, Name: "eu"})
		eu.write(`items/b {"key":2}`)
		time.Sleep(2 * time.Second)
		us.has("items", `a {"key":1}`)
		us.do(api.LinksRequest{Action: api.LinksResume, Name: "eu"})
		w.settle()
		us.do(api.LinksRequest{Action: api.LinksDrop, Name: "eu"})
		us.write(`items/a`)
		us.has("items", `b {"key":2}`)
		eu.must(eu.alter(uniqueIndex("free", "key")))
	})
}

func (c *cluster) addUser(name string, grant api.Grant) {
	c.t.Helper()
	credentials, err := login.Credentials(name, password)
	c.must(err)
	for _, req := range []api.AccessRequest{
		{Change: api.AccessSetRole, Role: api.Role{Name: name + "s", Grants: []api.Grant{grant}}},
		{Change: api.AccessCreateUser, User: api.User{Name: name, Roles: []string{name + "s"}}, Credentials: credentials},
	} {
		req.RequestID = c.e.NewRequestID()
		_, e := c.node.Access(c.t.Context(), &req)
		c.must(e)
	}
}

func TestPermissions(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {}`)
		eu.addUser("root", api.Grant{Rights: api.RightUsers, On: "*"})
		eu.addUser("link", api.Grant{Rights: api.RightReplicate, On: "items"})
		us.fails(us.try(us.request(eu, api.LinkSpec{All: true})), api.CodeLinkConnection, "replicate permission")
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		us.has("items", `a {}`)
		for name, grant := range map[string]api.Grant{
			"prefix":  {Rights: api.RightRead, On: "*", Prefix: stateKey("items", "a")[:1]},
			"pattern": {Rights: api.RightRead, On: "s*"},
			"writer":  {Rights: api.RightWrite, On: "*"},
		} {
			eu.addUser(name, grant)
			narrow := eu.e.SessionOf(auth.As(t.Context(), auth.Identity{User: name}))
			_, e := narrow.Get(t.Context(), &api.GetRequest{Collection: api.LinkStates, IDs: []string{stateKey("items", "a")}})
			eu.fails(e, api.CodeNotAllowed, "permission")
			_, e = narrow.Write(t.Context(), &api.WriteRequest{Collection: api.LinkRecords, Items: []api.WriteItem{writeOf(progressID, nil)}})
			eu.fails(e, api.CodeNotAllowed, "permission")
		}
		user := eu.e.SessionOf(auth.As(t.Context(), auth.Identity{User: "link"}))
		for action := api.LinksList; action <= api.LinksForget; action++ {
			if _, e := eu.Links(t.Context(), user, &api.LinksRequest{Action: action}); action != api.LinksResolve {
				eu.fails(e, api.CodeNotAllowed, "permission")
			}
		}
	})
}

func TestErasure(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {"by":"ann","text":"planted"}`, `items/b {"by":"bob"}`)
		twoWay(eu, us, items(api.LinkCollection{}))
		w.settle()
		eu.write(`items/a {"by":"ann","text":"planted here"}`)
		us.write(`items/a {"by":"ann","text":"planted there"}`)
		w.settle()
		for _, each := range c {
			selector := api.Selector{Collection: "items", Path: "by", Digests: [][]byte{api.ValueDigest("erase", routertest.Value(t, `"ann"`))}}
			_, e := each.node.SubmitJob(t.Context(), &api.JobSubmission{ID: "erase", Kind: api.JobErase, Args: encode(api.EraseArgs{Selectors: []api.Selector{selector}, KeepFiles: true})})
			each.must(e)
			info, e := each.node.Job(t.Context(), "erase", 30*time.Second)
			each.must(e)
			w.settle()
			if info.State != api.JobSucceeded || each.stores("planted") {
				t.Errorf("%s: %+v; the text is stored: %v", each.name, info, each.stores("planted"))
			}
			each.has("items", `b {"by":"bob"}`)
		}
	})
}

func TestErasureOfAParkedChange(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		us.write(`items/own {"n":1}`)
		us.setSchema("items", `{"validator":{"n":{"$gte":0}}}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		eu.write(`items/a {"by":"ann","n":-1}`, `items/b {"by":"bob","n":-1}`)
		w.settle()
		selector := api.Selector{Collection: "items", Path: "by", Digests: [][]byte{api.ValueDigest("erase", routertest.Value(t, `"ann"`))}}
		_, e := us.node.SubmitJob(t.Context(), &api.JobSubmission{ID: "erase", Kind: api.JobErase, Args: encode(api.EraseArgs{Selectors: []api.Selector{selector}, KeepFiles: true})})
		us.must(e)
		info, e := us.node.Job(t.Context(), "erase", 30*time.Second)
		us.must(e)
		parked := us.do(api.LinksRequest{Action: api.LinksParked, Name: "eu"}).Parked
		if info.State != api.JobSucceeded || len(parked) != 1 || parked[0].Document != "b" {
			t.Errorf("job: %+v; parked: %+v", info, parked)
		}
	})
}

// erase erases the documents of a collection whose field by has a value.
func (c *cluster) erase(collection, by string) {
	c.t.Helper()
	digest := api.ValueDigest("erase", doc.AppendString(nil, by))
	selector := api.Selector{Collection: collection, Path: "by", Digests: [][]byte{digest}}
	args := encode(api.EraseArgs{Selectors: []api.Selector{selector}, KeepFiles: true})
	_, e := c.node.SubmitJob(c.t.Context(), &api.JobSubmission{ID: "erase", Kind: api.JobErase, Args: args})
	c.must(e)
	info, e := c.node.Job(c.t.Context(), "erase", 30*time.Second)
	c.must(e)
	if info.State != api.JobSucceeded {
		c.t.Fatalf("%s: %+v", c.name, info)
	}
}

func TestErasureSparesOtherPeople(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {"by":"u17"}`, `items/b {"by":"u170"}`, `items/c {"by":"u170"}`)
		us.pullFrom(eu, items(api.LinkCollection{}))
		w.settle()
		us.setSchema("items", `{"validator":{"n":{"$ne":-1}}}`)
		us.write(`items/c {"by":"u170","n":"call u170"}`)
		eu.write(`items/c {"by":"u170","n":2}`)
		// The reason for parking both changes names the person's document.
		eu.must(eu.transact(`items/b {"by":"u170","n":1}`, `items/of-u17. {"by":"u17","n":-1}`))
		w.settle()
		us.erase("items", "u17")
		parked := us.do(api.LinksRequest{Action: api.LinksParked, Name: "eu"}).Parked
		conflicts := us.do(api.LinksRequest{Action: api.LinksConflicts}).Conflicts
		if len(parked) != 1 || len(conflicts) != 1 || us.stores("of-u17.") {
			t.Errorf("parked: %+v; conflicts: %+v; the ID is stored: %v", parked, conflicts, us.stores("of-u17."))
		}
		us.do(api.LinksRequest{Action: api.LinksRetry, Name: "eu"})
		if b := us.bodies("items")["b"]; b != `{"by":"u170","n":1}` {
			t.Errorf("after the retry: %s", b)
		}
	})
}

func TestErasureAfterARename(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		eu.write(`items/a {"by":"ann","text":"planted"}`)
		us.pullFrom(eu, api.LinkSpec{All: true})
		eu.must(eu.alter(api.AlterRequest{Name: "items", Action: api.AlterRename, To: "things"}))
		w.settle()
		eu.erase("things", "ann")
		if eu.stores("planted") {
			t.Error("a merge state under the former name has the text")
		}
	})
}

func FuzzBatch(f *testing.F) {
	f.Add(api.Append(nil, &api.PullBatch{Changes: []api.PullChange{{Collection: "items", Key: stateKey("items", "a"), State: []byte(`{"eu":1}`)}}}))
	p := &puller{link: &placement.Link{Spec: api.LinkSpec{All: true}}}
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, err := decompress(compress(b)); err != nil || !bytes.Equal(got, b) {
			t.Fatalf("compression has changed the batch: %v", err)
		}
		_, _, _ = p.decodeBatch(b)
		_, _, _ = p.decodeBatch(compress(b))
	})
}

func TestFilterUsesTheDefaultCollation(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		ignoreCase := routertest.Value(t, `{"locale":"en","strength":2}`)
		collation := api.PolicyChange{Kind: api.PolicyCollation, Body: ignoreCase}
		eu.must(eu.alter(api.AlterRequest{Name: "items", Action: api.AlterCreate, Policy: collation}))
		eu.write(`items/a {"level":"Secret"}`, `items/b {"level":"public"}`)
		spec := items(api.LinkCollection{Owner: "eu", Filter: routertest.Value(t, `{"level":{"$ne":"secret"}}`)})
		us.pullFrom(eu, spec)
		w.settle()
		us.has("items", `b {"level":"public"}`)
	})
}
