package feature_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/feature/cdc"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// The limits of how long a consumer retains changes, in seconds.
const minKeep, maxKeep = 60, 10 * 24 * 3600

// consumerCluster has the collection "items" with 40 documents, and a destination in memory for all sinks.
type consumerCluster struct {
	*jobCluster
	admin *engine.Session

	mu       sync.Mutex
	received []cdc.SinkEvent
	budget   int // how many more events the destination accepts before it is down; negative: all
	reject   string
	delay    time.Duration // of each delivery; it is set before a sink runs
	collect  time.Duration // as a sink of files does; it is set before a sink runs
}

func inConsumerCluster(t *testing.T, test func(*testing.T, *consumerCluster)) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := &consumerCluster{jobCluster: newJobCluster(t, 40), budget: -1}
		c.admin = c.engines[1].NewSession(nil)
		for _, e := range c.engines {
			open, _ := engine.ServiceOf[*cdc.OpenSink](e)
			*open = func(cdc.SinkConfig) (cdc.Destination, error) { return c, nil }
		}
		test(t, c)
	})
}

func (c *consumerCluster) Describe() cdc.DestinationInfo {
	return cdc.DestinationInfo{Address: "memory", Collect: c.collect}
}
func (c *consumerCluster) Close() {}

func (c *consumerCluster) Deliver(ctx context.Context, events []*cdc.SinkEvent) error {
	if c.delay > 0 && !router.Pause(ctx, c.delay) {
		return ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range events {
		switch {
		case c.budget == 0:
			return errors.New("it is down")
		case c.reject != "" && strings.HasPrefix(e.Doc.ID, c.reject):
			e.Rejected = "it is unwanted"
		default:
			c.budget--
			e.Delivered, c.received = true, append(c.received, *e)
		}
	}
	return nil
}

func (c *consumerCluster) set(budget int, reject string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.budget, c.reject = budget, reject
}

// runSinks runs the jobs of a node until stop is called.
func (c *consumerCluster) runSinks(node int) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { c.engines[node].Jobs.Run(ctx) })
	return func() { cancel(); wg.Wait() }
}

func (c *consumerCluster) do(s *engine.Session, want api.Code, req api.ConsumersRequest) *api.ConsumersReply {
	c.t.Helper()
	reply, e := engine.Do[*api.ConsumersReply](c.t.Context(), s, api.KindConsumers, &req)
	if e == nil && want != api.CodeOK || e != nil && e.Code != want {
		c.t.Fatalf("%+v: %v, want code %d", req, e, want)
	}
	return reply
}

func createRequest(name string, sink *api.SinkSpec) api.ConsumersRequest {
	return api.ConsumersRequest{Action: api.ConsumersCreate, Name: name, Spec: api.ConsumerSpec{Collection: "items", Sink: sink}}
}

func (c *consumerCluster) info(name string) api.ConsumerInfo {
	c.t.Helper()
	return c.do(c.admin, api.CodeOK, api.ConsumersRequest{Name: name}).Consumers[0]
}

func (c *consumerCluster) awaitInfo(name string, ok func(api.ConsumerInfo) bool) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); !ok(c.info(name)); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("the consumer stays at %+v", c.info(name))
		}
	}
}

// touch writes the documents d0 to d(n-1).
func (c *consumerCluster) touch(collection string, n int) {
	c.t.Helper()
	req := api.WriteRequest{Collection: collection}
	for i := range n {
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i), Body: routertest.Body(c.t, routertest.M{"n": i})})
	}
	if _, err := c.Write("n1", &req); err != nil {
		c.t.Fatal(err)
	}
}

func (c *consumerCluster) consume(s *engine.Session, want api.Code, req api.ConsumeRequest) *api.ConsumePage {
	c.t.Helper()
	req.Group = "g"
	page, e := engine.Do[*api.ConsumePage](c.t.Context(), s, api.KindConsume, &req)
	if e == nil && want != api.CodeOK || e != nil && e.Code != want {
		c.t.Fatalf("worker %s: %v, want code %d", req.Worker, e, want)
	}
	return page
}

func (c *consumerCluster) fetch(worker string, commit []byte) *api.ConsumePage {
	c.t.Helper()
	return c.consume(c.admin, api.CodeOK, api.ConsumeRequest{Worker: worker, Commit: commit})
}

func (c *consumerCluster) alter(req api.AlterRequest) {
	c.t.Helper()
	req.RequestID = c.RequestID()
	if _, e := c.admin.Alter(c.t.Context(), &req); e != nil {
		c.t.Fatal(e)
	}
}

func (c *consumerCluster) forget() {
	items, _ := c.Places.View().Collection("items")
	c.Forget(items.ID)
}

func TestWorkersShareAndTakeOver(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		for _, worker := range []string{"a", "b", "a", "b"} {
			c.fetch(worker, nil)
		}
		c.touch("items", 40)
		a, b := c.fetch("a", nil), c.fetch("b", nil)
		shared := slices.ContainsFunc(a.Events, func(x api.FeedEvent) bool {
			return slices.ContainsFunc(b.Events, func(y api.FeedEvent) bool { return x.Doc.ID == y.Doc.ID })
		})
		if len(a.Events) == 0 || len(b.Events) == 0 || len(a.Events)+len(b.Events) != 40 || shared {
			t.Fatalf("the workers got %d and %d events; shared: %v", len(a.Events), len(b.Events), shared)
		}
		for range 2 { // the second request repeats the first
			if next := c.fetch("a", a.Receipt); len(next.Events) > 0 {
				t.Fatalf("%d events after the commit", len(next.Events))
			}
		}
		time.Sleep(10 * time.Second)
		if i := c.info("g"); i.Delivered != uint64(len(a.Events)) || i.Pending != uint64(len(b.Events)) || i.LagMillis < 9000 || len(i.Workers) != 2 {
			t.Errorf("while b works: %+v", i)
		}

		time.Sleep(time.Minute)
		c.forget() // the lease retains b's events
		taken := c.fetch("a", nil)
		if len(taken.Events) != len(b.Events) {
			t.Fatalf("a took over %d of b's %d events", len(taken.Events), len(b.Events))
		}
		c.consume(c.admin, api.CodeWorkerFenced, api.ConsumeRequest{Worker: "b", Commit: b.Receipt})
		c.consume(c.admin, api.CodeWorkerFenced, api.ConsumeRequest{Worker: "b", Action: api.ConsumeHeartbeat})
		c.consume(c.admin, api.CodeOK, api.ConsumeRequest{Worker: "a", Action: api.ConsumeLeave})
		again := c.consume(c.admin, api.CodeOK, api.ConsumeRequest{Worker: "b", MaxEvents: 3})
		c.consume(c.admin, api.CodeWorkerFenced, api.ConsumeRequest{Worker: "b", Commit: b.Receipt}) // of an earlier membership
		if rest := c.fetch("b", again.Receipt); len(again.Events) > 3 || len(rest.Events) != len(b.Events)-len(again.Events) {
			t.Errorf("batches of %d and %d events", len(again.Events), len(rest.Events))
		}

		drop := api.ConsumersRequest{Action: api.ConsumersDrop, Name: "g", RequestID: c.RequestID()}
		c.do(c.admin, api.CodeOK, drop)
		if live, _ := c.Leases(); live > 0 || len(c.bodies(api.ConsumerRecords, 0)) > 0 {
			t.Errorf("%d leases and the records %v are left", live, c.bodies(api.ConsumerRecords, 0))
		}
		c.consume(c.admin, api.CodeConsumerNotFound, api.ConsumeRequest{Worker: "a"})
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		c.do(c.admin, api.CodeOK, drop) // a late retry must spare the new group
		if live, _ := c.Leases(); live != len(c.Groups) {
			t.Errorf("the new group has %d leases", live)
		}
		c.consume(c.admin, api.CodeBadCursor, api.ConsumeRequest{Worker: "a", Commit: taken.Receipt})
	})
}

// A node that has just restarted has no time of day, and has observed no timestamp.
func TestReceiptAtRestartedNode(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		c.touch("items", 40)
		page := c.fetch("a", nil)
		c.engines[1].Opts.Clock = hlc.NewClock(func() time.Time { return time.UnixMilli(1) })
		c.consume(c.admin, api.CodeOK, api.ConsumeRequest{Worker: "a", Action: api.ConsumeHeartbeat, Commit: page.Receipt})
		if delivered := c.info("g").Delivered; delivered != 40 {
			t.Errorf("%d events are committed, want 40", delivered)
		}
	})
}

func TestConsumerFollowsItsCollection(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		c.touch("items", 1)
		c.alter(api.AlterRequest{Action: api.AlterRename, Name: "items", To: "things"})
		c.touch("things", 2)
		c.touch("items", 10) // another collection
		c.alter(api.AlterRequest{Action: api.AlterDrop, Name: "things"})
		page := c.fetch("a", nil)
		if len(page.Events) != 3 {
			t.Fatalf("%d events, want 3", len(page.Events))
		}
		c.consume(c.admin, api.CodeCollectionNotFound, api.ConsumeRequest{Worker: "a", Commit: page.Receipt})
		if i := c.info("g"); i.State != api.ConsumerFailed || i.Collection != "things" || i.Delivered != 3 {
			t.Errorf("after the drop: %+v", i)
		}
		c.alter(api.AlterRequest{Action: api.AlterUndrop, Name: "things"})
		c.touch("things", 1)
		if page := c.fetch("a", nil); len(page.Events) != 1 || page.Events[0].Collection != "things" {
			t.Errorf("after the undrop: %+v", page.Events)
		}
	})
}

// The collection's own retention is an hour.
func TestConsumerRetainsDroppedCollection(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		longer := createRequest("longer", &api.SinkSpec{})
		longer.Spec.KeepSeconds = 72 * 3600
		c.do(c.admin, api.CodeOK, longer)
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		c.touch("items", 3)
		c.touch("other", 3)
		c.alter(api.AlterRequest{Action: api.AlterDrop, Name: "items"})
		c.alter(api.AlterRequest{Action: api.AlterDrop, Name: "other"})
		expect := func(after time.Duration, want ...string) {
			t.Helper()
			c.engines[1].PurgeExpired(t.Context(), time.Now().Add(after), hlc.Max)
			var retained []string
			for collection := range c.Places.View().Collections.Retained() {
				retained = append(retained, collection.Name)
			}
			if !slices.Equal(retained, want) {
				t.Fatalf("after %s, %q are retained, want %q", after, retained, want)
			}
		}
		expect(71*time.Hour, "items")
		c.do(c.admin, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersDrop, Name: "longer"})
		expect(23*time.Hour, "items")
		if page := c.fetch("a", nil); len(page.Events) != 3 {
			t.Errorf("%d events, want 3", len(page.Events))
		}
		expect(25 * time.Hour)
	})
}

// A standby that copies its collections again drops the earlier ones, and cannot undrop them.
func TestConsumerOfDroppedCollectionAtStandby(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		c.alter(api.AlterRequest{Action: api.AlterDrop, Name: "items"})
		if advice := c.info("g").Error; !strings.Contains(advice, "undrop") {
			t.Errorf("at a primary: %s", advice)
		}
		c.touch("items", 1)
		if advice := c.info("g").Error; !strings.Contains(advice, "earlier start") {
			t.Errorf("if the name is taken: %s", advice)
		}
		c.Place(placement.Command{SetLinks: &placement.SetLinks{Request: c.RequestID(), Links: placement.Links{Standby: true}}})
		if advice := c.info("g").Error; strings.Contains(advice, "undrop") || !strings.Contains(advice, "earlier start") {
			t.Errorf("at a standby: %s", advice)
		}
	})
}

// The catalog has forgotten that the collection was created after the consumer's start.
func TestConsumerStartsBeforeManyCatalogChanges(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		req := createRequest("g", nil)
		req.Spec.Collection, req.Spec.After = "later", uint64(c.Clock.Now())
		c.touch("later", 3)
		for range 510 {
			c.alter(api.AlterRequest{Action: api.AlterDrop, Name: "items"})
			c.alter(api.AlterRequest{Action: api.AlterUndrop, Name: "items"})
		}
		c.do(c.admin, api.CodeOK, req)
		if page := c.fetch("a", nil); len(page.Events) != 3 {
			t.Errorf("%d events, want 3", len(page.Events))
		}
	})
}

func TestConsumerReportsLostHistory(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		c.touch("items", 40)
		group := c.Places.View().Consumer("g")
		lease := fsm.Lease{ID: fsm.LeaseID{Reader: group.ID.Random, Collection: group.Collection}}
		if err := c.engines[1].LeaseEverywhere(t.Context(), "items", lease); err != nil { // as when the lease expires
			t.Fatal(err)
		}
		c.forget()
		c.consume(c.admin, api.CodeHistoryExpired, api.ConsumeRequest{Worker: "a"})
		if i := c.info("g"); i.State != api.ConsumerFailed || !strings.Contains(i.Error, "no longer retained") {
			t.Errorf("%+v", i)
		}
	})
}

func TestInvalidConsumers(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		for _, test := range []struct {
			want   api.Code
			change func(*api.ConsumersRequest)
		}{
			{api.CodeBadRequest, func(r *api.ConsumersRequest) { r.Name = "a/b" }},
			{api.CodeBadRequest, func(r *api.ConsumersRequest) { r.Action = 99 }},
			{api.CodeBadRequest, func(r *api.ConsumersRequest) { r.Spec.KeepSeconds = 1 }},
			{api.CodeBadRequest, func(r *api.ConsumersRequest) { r.Spec.After, r.Spec.Sink = 1, &api.SinkSpec{Snapshot: true} }},
			{api.CodeBadQuery, func(r *api.ConsumersRequest) { r.Spec.Filter = routertest.Value(t, `{"n":{"$no":1}}`) }},
			{api.CodeBadCollection, func(r *api.ConsumersRequest) { r.Spec.Collection = api.ConsumerRecords }},
			{api.CodeCollectionNotFound, func(r *api.ConsumersRequest) { r.Spec.Collection = "missing" }},
			{api.CodeConsumerNotFound, func(r *api.ConsumersRequest) { r.Action = api.ConsumersDrop }},
			{api.CodeOK, func(*api.ConsumersRequest) {}},
			{api.CodeOK, func(*api.ConsumersRequest) {}},
			{api.CodeConsumerExists, func(r *api.ConsumersRequest) { r.Spec.Before = true }},
			{api.CodeBadRequest, func(r *api.ConsumersRequest) { r.Action = api.ConsumersPause }},
		} {
			req := createRequest("g", nil)
			test.change(&req)
			c.do(c.admin, test.want, req)
		}
		for _, req := range []api.ConsumeRequest{{}, {Worker: "a", TimeoutMillis: 1}, {Worker: "a", Action: 9}, {Worker: "a", MaxEvents: 1 << 30}} {
			c.consume(c.admin, api.CodeBadRequest, req)
		}
	})
}

// user creates a user with a role of the same name.
func (c *consumerCluster) user(name string, grants ...api.Grant) *engine.Session {
	c.t.Helper()
	credentials, err := login.Credentials(name, "a long password")
	if err != nil {
		c.t.Fatal(err)
	}
	role := "admin"
	if len(grants) > 0 {
		role = name
		c.access(api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: name, Grants: grants}})
	}
	c.access(api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: name, Roles: []string{role}}, Credentials: credentials})
	return c.engines[1].SessionOf(auth.As(c.t.Context(), auth.Identity{User: name}))
}

func (c *consumerCluster) access(req api.AccessRequest) {
	c.t.Helper()
	req.RequestID = c.RequestID()
	if _, e := c.admin.Access(c.t.Context(), &req); e != nil {
		c.t.Fatal(e)
	}
}

func TestConsumerPermissions(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		ada, bob := c.user("ada"), c.user("bob")
		tenant := c.user("tenant", api.Grant{Rights: api.RightRead, On: "items", Prefix: "d1"})
		other := c.user("other", api.Grant{Rights: api.RightRead, On: "items"})
		ops := c.user("ops", api.Grant{Rights: api.RightOperate, On: "*"})
		c.do(ops, api.CodeNotAllowed, createRequest("g", nil))
		c.do(tenant, api.CodeOK, createRequest("g", nil))
		for _, s := range []*engine.Session{other, ops} {
			c.do(s, api.CodeNotAllowed, createRequest("s", &api.SinkSpec{}))
			c.consume(s, api.CodeNotAllowed, api.ConsumeRequest{Worker: "a"})
		}
		c.do(ada, api.CodeOK, createRequest("s", &api.SinkSpec{}))
		c.touch("items", 40)
		if page := c.consume(tenant, api.CodeOK, api.ConsumeRequest{Worker: "a"}); len(page.Events) != 11 {
			t.Errorf("the tenant got %d events, want d1 and d10 to d19", len(page.Events))
		}
		if own := c.do(tenant, api.CodeOK, api.ConsumersRequest{}).Consumers; len(own) != 1 || own[0].Pending != 11 {
			t.Errorf("the tenant sees %+v", own)
		}
		c.do(other, api.CodeConsumerNotFound, api.ConsumersRequest{Name: "g"})
		c.do(other, api.CodeNotAllowed, api.ConsumersRequest{Action: api.ConsumersDrop, Name: "g"})
		c.do(other, api.CodeNotAllowed, api.ConsumersRequest{Action: api.ConsumersPause, Name: "s"})
		c.do(ops, api.CodeNotAllowed, api.ConsumersRequest{Action: api.ConsumersListLetters, Name: "s"})
		c.do(ops, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersDrop, Name: "g"})

		// A sink stops rather than omit what its owner may no longer read.
		c.access(api.AccessRequest{Change: api.AccessSetRoles, User: api.User{Name: "ada", Roles: []string{"tenant"}}})
		defer c.runSinks(0)()
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return strings.Contains(i.Error, "ada, the owner") && i.Delivered == 0 })
		replace := createRequest("s", &api.SinkSpec{})
		replace.Action = api.ConsumersReplace
		c.do(ops, api.CodeNotAllowed, replace)
		c.do(bob, api.CodeOK, replace)
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 40 && i.State == api.ConsumerActive })
	})
}

// A restriction that begins and ends while the sink waits for changes must not hide one.
func TestSinkOmitsNothingUnderShortRestriction(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.user("bob")
		ada := c.user("ada")
		c.user("tenant", api.Grant{Rights: api.RightRead, On: "items", Prefix: "other"})
		c.do(ada, api.CodeOK, createRequest("s", &api.SinkSpec{}))
		defer c.runSinks(0)()
		for _, role := range []string{"tenant", "admin"} {
			time.Sleep(time.Second)
			c.access(api.AccessRequest{Change: api.AccessSetRoles, User: api.User{Name: "ada", Roles: []string{role}}})
			time.Sleep(time.Second)
			c.touch("items", 5)
		}
		time.Sleep(5 * time.Minute)
		if delivered := c.info("s").Delivered; delivered != 10 {
			t.Errorf("%d of 10 changes were delivered", delivered)
		}
	})
}

// A follower that cannot read between two catalog changes fails, so that its job reports that and pauses.
func TestFollowerUnderConstantCatalogChanges(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.user("ada")
		reads := 0
		f := follow.Follower{Lease: &follow.Lease{Engine: c.engines[0]}, SaveEvery: time.Minute}
		f.Read = func(context.Context, api.WatchRequest) (*feed.Page, error) {
			reads++
			if reads > 100 {
				t.Fatal("the follower reads without an end")
			}
			c.alter(api.AlterRequest{Name: fmt.Sprint("other", reads), Action: api.AlterCreate})
			return new(feed.Page), nil
		}
		if err := f.Run(t.Context(), follow.Position{}); router.CodeOf(err) != api.CodeUnavailable {
			t.Errorf("after %d reads: %v", reads, err)
		}
	})
}

func TestUndeliveredSnapshotIsLag(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("s", &api.SinkSpec{Snapshot: true}))
		time.Sleep(time.Minute)
		if i := c.info("s"); i.LagMillis < 59_000 {
			t.Errorf("a minute after the creation: %+v", i)
		}
		defer c.runSinks(0)()
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 40 && i.LagMillis == 0 })
	})
}

func TestSinkOutlastsOutageAndTakeover(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		const docs = 1500 // two batches
		c.touch("items", docs)
		req := createRequest("s", &api.SinkSpec{Snapshot: true})
		req.Spec.Filter = routertest.Value(t, `{"n":{"$gte":1}}`)
		c.do(c.admin, api.CodeOK, req)
		c.touch("items", 10)
		c.set(1200, "")
		stop := c.runSinks(0)
		time.Sleep(5 * time.Minute)
		stop()
		if i := c.info("s"); i.State != api.ConsumerRetrying || i.Error != "it is down" || i.DeadLetters > 0 || i.Delivered < 999 {
			t.Fatalf("during the outage: %+v", i)
		}
		c.forget()
		c.alter(api.AlterRequest{Action: api.AlterRename, Name: "items", To: "things"})
		c.set(-1, "")
		defer c.runSinks(1)()
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == docs-1+9 && i.State == api.ConsumerActive })

		ids, last := map[string]string{}, map[string]uint64{}
		for _, e := range c.received {
			version := fmt.Sprint(e.Doc.ID, "@", e.Doc.Version)
			if id, repeated := ids[version]; repeated && id != e.ID || !repeated && e.Doc.Version <= last[e.Doc.ID] || e.Snapshot != (last[e.Doc.ID] == 0 || repeated) {
				t.Fatalf("%s came as %s, snapshot: %v, after version %d", version, e.ID, e.Snapshot, last[e.Doc.ID])
			}
			ids[version], last[e.Doc.ID] = e.ID, e.Doc.Version
		}
		if repeated := len(c.received) - len(ids); len(ids) != docs-1+9 || repeated == 0 || repeated > 201 {
			t.Errorf("%d events, and %d repeated ones", len(ids), repeated)
		}

		// An idle sink writes only to move its history lease.
		version := func() uint64 {
			records, _, err := c.Scan("n1", &api.ScanRequest{Collection: api.ConsumerRecords})
			if err != nil {
				t.Fatal(err)
			}
			return records[0].Version
		}
		before := version()
		time.Sleep(10 * time.Minute)
		if writes := version() - before; writes == 0 || writes > 12 {
			t.Errorf("%d writes in ten idle minutes", writes)
		}
	})
}

// A fetch that ignored its context would spin, and virtual time would never pass.
func TestCanceledFetchEnds(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("g", nil))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, e := engine.Do[*api.ConsumePage](ctx, c.admin, api.KindConsume, &api.ConsumeRequest{Group: "g", Worker: "a", WaitMillis: 2000}); e == nil || e.Code != api.CodeTimeout {
			t.Error(e)
		}
	})
}

func TestDeadLettersAndPause(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		c.do(c.admin, api.CodeOK, createRequest("s", &api.SinkSpec{}))
		c.set(-1, "d1")
		defer c.runSinks(0)()
		c.touch("items", 200)
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 200 && i.DeadLetters == 111 })
		letters := func(action api.ConsumersAction) (n, failed int) {
			for req := (api.ConsumersRequest{Action: action, Name: "s"}); ; {
				reply := c.do(c.admin, api.CodeOK, req)
				for _, letter := range reply.DeadLetters {
					if n++; letter.Error != "" && len(letter.Event.Doc.Body) > 0 {
						failed++
					}
				}
				if req.After = reply.Next; req.After == "" {
					return n, failed
				}
			}
		}
		for _, step := range []struct {
			budget    int
			action    api.ConsumersAction
			n, failed int
		}{
			{-1, api.ConsumersListLetters, 111, 111},
			{0, api.ConsumersRetryLetters, 111, 111},
			{-1, api.ConsumersRetryLetters, 111, 11},
			{-1, api.ConsumersDiscardLetters, 11, 11},
			{-1, api.ConsumersListLetters, 0, 0},
		} {
			c.set(step.budget, "d10")
			if n, failed := letters(step.action); n != step.n || failed != step.failed {
				t.Fatalf("%+v: %d letters, %d with an error", step, n, failed)
			}
		}

		c.do(c.admin, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersPause, Name: "s"})
		time.Sleep(time.Second)
		c.touch("items", 5)
		time.Sleep(time.Minute)
		if i := c.info("s"); i.State != api.ConsumerPaused || i.Pending != 5 {
			t.Errorf("while paused: %+v", i)
		}
		c.do(c.admin, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersResume, Name: "s"})
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 205 && i.Pending == 0 })
	})
}

// checkLeases checks that every group has one lease of a duration, and that at most half of it has passed.
func (c *consumerCluster) checkLeases(seconds uint32) {
	c.t.Helper()
	for _, g := range c.Groups {
		leases := g.Machine.Leases()
		if len(leases) != 1 || leases[0].Seconds != seconds || time.Since(leases[0].Renewed.Time()).Seconds() > float64(seconds/2) {
			c.t.Fatalf("the leases are %+v, want a recent one of %d seconds", leases, seconds)
		}
	}
}

func TestSinkRenewsItsLease(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		req := createRequest("s", &api.SinkSpec{})
		req.Spec.KeepSeconds, c.delay = minKeep, 5*time.Minute
		c.do(c.admin, api.CodeOK, req)
		c.touch("items", 1)
		defer c.runSinks(0)()
		time.Sleep(c.delay - time.Minute)
		c.checkLeases(minKeep)
		time.Sleep(time.Minute)
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 1 })
	})
}

func TestReplacementRenewsLease(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		req := createRequest("s", &api.SinkSpec{})
		c.do(c.admin, api.CodeOK, req)
		c.do(c.admin, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersPause, Name: "s"})
		req.Action, req.Spec.KeepSeconds = api.ConsumersReplace, maxKeep
		c.do(c.admin, api.CodeOK, req)
		c.checkLeases(maxKeep)
	})
}

func TestConsumerErrorsNeedRead(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		ada, ops := c.user("ada"), c.user("ops", api.Grant{Rights: api.RightOperate, On: "*"})
		for name, sink := range map[string]*api.SinkSpec{"group": nil, "sink": {}, "snapshot": {Snapshot: true}} {
			req := createRequest(name, sink)
			req.Spec.Filter = routertest.Value(t, `{"$expr":{"$divide":[1,"$n"]}}`)
			c.do(ada, api.CodeOK, req)
		}
		c.touch("items", 1)
		defer c.runSinks(0)()
		c.awaitInfo("snapshot", func(i api.ConsumerInfo) bool { return i.Error != "" })
		time.Sleep(time.Second)
		for s, want := range map[*engine.Session]string{ada: "filter", ops: "require the read permission"} {
			for _, i := range c.do(s, api.CodeOK, api.ConsumersRequest{}).Consumers {
				if !strings.Contains(i.Error, want) {
					t.Errorf("%s: %q, want %q", i.Name, i.Error, want)
				}
			}
		}
	})
}

func TestDeadLetterOfLargestDocument(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		for _, e := range c.engines {
			e.Opts.MaxDocument = 4096
		}
		c.do(c.admin, api.CodeOK, createRequest("s", &api.SinkSpec{}))
		c.set(-1, "d")
		c.Put("n1", "items", "d1", routertest.M{"text": strings.Repeat("x", 4070)})
		c.Put("n1", "items", "d2", routertest.M{})
		defer c.runSinks(0)()
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 2 && i.DeadLetters == 2 })
		c.set(-1, "")
		c.do(c.admin, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersRetryLetters, Name: "s"})
		left := c.do(c.admin, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersListLetters, Name: "s"}).DeadLetters
		if len(c.received) != 1 || len(left) != 1 || left[0].Event.Doc.ID != "d1" || !strings.Contains(left[0].Error, "cannot be retried") {
			t.Errorf("%d events were delivered, and %+v are left", len(c.received), left)
		}
	})
}

// Both versions of a large document do not fit into one event of the feed. Each follower reads the previous one.
func TestFollowersGetLargePreviousVersion(t *testing.T) {
	inConsumerCluster(t, func(t *testing.T, c *consumerCluster) {
		for _, e := range c.engines {
			e.Opts.MaxDocument = api.MaxDocumentBytes
		}
		large := strings.Repeat("x", 10<<20)
		c.Put("n1", "items", "d0", routertest.M{"n": 1, "text": large})
		sink := createRequest("s", &api.SinkSpec{})
		sink.Spec.Before = true
		c.do(c.admin, api.CodeOK, sink)
		sums := api.View{On: "items", Pipeline: routertest.Value(t, `[{"$group":{"_id":"all","sum":{"$sum":"$n"}}}]`)}
		c.alter(api.AlterRequest{Name: "sums", Action: api.AlterMaterialize, View: sums})
		defer c.runSinks(0)()
		awaitView := func() (id uint32) {
			routertest.Until(t, "the view is current", func() bool {
				c.ReconcileIndexes(t)
				reply, e := engine.Do[*api.ViewsReply](t.Context(), c.admin, api.KindViews, &api.ViewsRequest{Name: "sums"})
				return e == nil && reply.Views[0].State == api.ViewCurrent
			})
			view, _ := c.Places.View().Collection("sums")
			return uint32(view.ID)
		}
		built := awaitView()

		c.Put("n1", "items", "d0", routertest.M{"n": 5, "text": large})
		c.awaitInfo("s", func(i api.ConsumerInfo) bool { return i.Delivered == 1 })
		if event := c.received[0]; event.Cut || len(event.Was.Body) < len(large) {
			t.Errorf("the sink got a previous version of %d bytes, cut: %t", len(event.Was.Body), event.Cut)
		}
		if awaitView() != built {
			t.Error("the view was rebuilt")
		}
		c.checkBodies("sums", map[string]string{"all": `{"sum":5}`})
	})
}
