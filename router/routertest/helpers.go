package routertest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
)

type GroupsFunc func() router.Group

func (f GroupsFunc) Group(placement.GroupID) (router.Group, bool) { return f(), true }

// Follow reads changes to their end, every page from another node.
func (c *FakeCluster) Follow(req api.ChangesRequest) (docs []api.Document, last api.ChangesPage, err error) {
	c.T.Helper()
	for n := 0; ; n++ {
		var page api.ChangesPage
		if err := c.Serve(c.Ids[n%len(c.Ids)], api.KindChanges, &req, &page); err != nil {
			return docs, last, err
		}
		if !bytes.Equal(page.From, req.From) || bytes.Compare(page.From, page.Until) > 0 || len(page.Collections) != len(page.Docs) {
			c.T.Fatalf("a page from %x to %x, asked was from %x", page.From, page.Until, req.From)
		}
		docs, last = append(docs, page.Docs...), page
		if req.From = page.Until; !page.More {
			return docs, last, nil
		}
		req.To = page.To // fix the end, so that the loop terminates
	}
}

func (c *FakeCluster) Check(node placement.NodeID, req api.CheckRequest) (*api.CheckReply, error) {
	c.T.Helper()
	reply := new(api.CheckReply)
	return reply, c.Serve(node, api.KindCheck, &req, reply)
}

// Find reads pages until the response is complete.
func (c *FakeCluster) Find(ctx context.Context, node placement.NodeID, req *api.FindRequest) (docs []api.Document, last *api.FindPage, err error) {
	c.T.Helper()
	add := func(m api.Message) {
		var page api.FindPage
		if err := api.Decode(api.Append(nil, m), &page); err != nil {
			c.T.Fatal(err)
		}
		docs = append(docs, page.Docs...)
		last = &page
	}
	m, err := c.Nodes[node].Router.Serve(ctx, api.KindFind, api.Append(nil, req), func(part api.Message) error { add(part); return nil })
	if err != nil {
		return docs, last, err
	}
	add(m)
	return docs, last, nil
}

func Value(t testing.TB, text string) []byte {
	t.Helper()
	if text == "" {
		return nil
	}
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

type Item struct {
	ID   string
	N    int
	City string
}

func FillItems(t testing.TB, c *FakeCluster, count int) []Item {
	t.Helper()
	items := make([]Item, count)
	req := &api.WriteRequest{Collection: "items"}
	for i := range items {
		items[i] = Item{fmt.Sprintf("%c%04d", 'a'+i%3, i), i * 7 % 23, []string{"Rome", "Oslo", "Lima", "Kiel"}[i%4]}
		req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: items[i].ID, Body: Body(t, M{"n": items[i].N, "city": items[i].City, "pad": strings.Repeat("x", 50)})})
	}
	reply, err := c.Write("n1", req)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range reply.Results {
		if r.Error != nil {
			t.Fatal(r.Error)
		}
	}
	return items
}

func Global(s api.IndexSpec) api.IndexSpec {
	s.Global = true
	return s
}

// CreateIndex creates an index, and builds it as the groups' leaders do.
func (c *FakeCluster) CreateIndex(t testing.TB, collection string, spec api.IndexSpec) {
	t.Helper()
	var info api.IndexInfo
	if err := c.Serve("n1", api.KindCreateIndex, &api.CreateIndexRequest{Collection: collection, Spec: spec}, &info); err != nil {
		t.Fatal(err)
	}
	c.ReconcileIndexes(t)
}

// ReconcileIndexes exchanges index definitions and build results between catalog and groups until they agree.
func (c *FakeCluster) ReconcileIndexes(t testing.TB) {
	t.Helper()
	for again := true; again; {
		again = false
		v := c.Places.View()
		for _, core := range c.Groups {
			propose := func(cmd fsm.Command) {
				if _, err := core.Propose(core.Leader, cmd); err != nil {
					t.Fatal(err)
				}
			}
			for b := core.Machine.NextBuild(); b != nil; b = core.Machine.NextBuild() {
				propose(fsm.Command{BuildIndex: b})
			}
			epoch, _ := core.Machine.Owned()
			steps := placement.Reconcile(v, placement.Observed{Self: core.Leader, Replicas: map[placement.GroupID]placement.Replica{
				core.ID: {Leading: true, Owned: epoch, Level: core.Machine.Level(), Indexes: core.Machine.IndexSet, Preferred: core.Leader},
			}})
			for _, step := range steps.Indexes {
				again = true
				if step.Set {
					set := fsm.SetIndexesOf(&step)
					set.Audited = ""
					propose(fsm.Command{SetIndexes: set})
				}
				for _, id := range step.Heard {
					c.Place(placement.Command{IndexHeard: &placement.IndexHeard{Collection: step.Collection, Index: id, Group: step.Group, At: step.At}})
				}
				for i := range step.Failed {
					c.Place(placement.Command{IndexFailed: &step.Failed[i]})
				}
				for _, id := range step.Built {
					c.Place(placement.Command{IndexBuilt: &placement.IndexBuilt{Collection: step.Collection, Index: id, Group: step.Group}})
				}
			}
		}
	}
}

// By returns an index specification. A "-" prefix makes a field descending.
func By(fields ...string) (s api.IndexSpec) {
	for _, f := range fields {
		path, down := strings.CutPrefix(f, "-")
		s.Fields = append(s.Fields, api.IndexField{Path: path, Descending: down})
	}
	return s
}

// All reads a query to its end.
func (c *FakeCluster) All(t testing.TB, q *api.FindRequest) (ids []string, count uint64, uses []api.IndexUse) {
	t.Helper()
	ids, count, uses, _ = c.Read(t, q)
	return ids, count, uses
}

// Read is All that also returns the full result as text.
func (c *FakeCluster) Read(t testing.TB, q *api.FindRequest) (ids []string, count uint64, uses []api.IndexUse, text string) {
	t.Helper()
	request := *q
	for answers := 0; ; answers++ {
		docs, last, err := c.Find(t.Context(), c.Ids[answers%len(c.Ids)], &request)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, IdsOf(docs)...)
		for _, d := range docs {
			text += fmt.Sprintf("%s version %d of %d and %d: %x\n", d.ID, d.Version, d.CreatedAt, d.UpdatedAt, d.Body)
		}
		if text += fmt.Sprintf("%x", last.Values); q.Want == api.WantGroups {
			text = InOrder(last.Values)
		}
		count, uses = last.Count, append(uses, last.Uses...)
		if len(last.Cursor) == 0 || q.Limit > 0 && uint64(len(ids)) >= q.Limit {
			return ids, count, uses, text
		}
		if request.Cursor = last.Cursor; q.Limit > 0 {
			request.Limit = q.Limit - uint64(len(ids))
		}
		if answers > 1000 {
			t.Fatal("the query does not end")
		}
	}
}

// InOrder returns the elements of an unordered array as sorted text.
func InOrder(values doc.Raw) string {
	var all []string
	for it := values.Iter(); it.Next(); {
		all = append(all, string(doc.Form2.AppendJSON(nil, it.Value())))
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

// Forget garbage-collects all of a collection's unprotected history.
func (c *FakeCluster) Forget(id placement.CollectionID) {
	c.T.Helper()
	for _, core := range c.Groups {
		if _, err := core.Propose(core.Leading(), fsm.Command{Horizon: &fsm.Horizon{History: []fsm.HistoryHorizon{{Collection: id, At: core.Machine.Clock()}}}}); err != nil {
			c.T.Fatal(err)
		}
		for s := (fsm.Sweep{}); ; {
			g, err := core.Machine.FindGarbage(&s, fsm.SweepLimits{}, nil)
			if err != nil {
				c.T.Fatal(err)
			}
			for i := range g.Collects {
				if _, err := core.Propose(core.Leading(), fsm.Command{Collect: &g.Collects[i]}); err != nil {
					c.T.Fatal(err)
				}
			}
			if g.Done {
				break
			}
		}
	}
}

// Leases counts the live and the ended history leases of all groups.
func (c *FakeCluster) Leases() (live, ended int) {
	for _, core := range c.Groups {
		for _, l := range core.Machine.Leases() {
			if l.Ended == fsm.LeaseLive {
				live++
			} else {
				ended++
			}
		}
	}
	return live, ended
}

// Short creates a collection with a retention period, and documents in every group.
func (c *FakeCluster) Short(name string, seconds uint64) (id placement.CollectionID, ids []string) {
	c.T.Helper()
	var info api.CollectionInfo
	if err := c.Serve("n1", api.KindCreateCollection, &api.CreateCollectionRequest{Name: name, Options: api.CollectionOptions{RetentionSeconds: seconds}}, &info); err != nil {
		c.T.Fatal(err)
	}
	for i := range 300 {
		ids = append(ids, fmt.Sprintf("d%04d", i))
	}
	Fill(c.T, c, name, ids, 0)
	return placement.CollectionID(info.ID), ids
}

func (g FakeReplica) OptimisticRead(f fsm.Footprint) *fsm.OptimisticRead {
	if g.Core.Looks != nil {
		g.Core.Looks(false)
	}
	return g.Core.Machine.OptimisticRead(f)
}

// Vote has a term, so that reads between nodes take the path of votes. The leader confirms without it.
func (g FakeReplica) Vote() shardgroup.Vote { return shardgroup.Vote{Term: 1} }

func (g FakeReplica) BeginVotedSnapshot(_ shardgroup.Vote, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	return g.BeginSnapshot(0, f)
}

func (g FakeReplica) BeginReadSetValidation(
	s *fsm.ReadSet, _ *shardgroup.ConfirmationBatch,
) func(context.Context) (bool, error) {
	if g.Core.Looks != nil {
		g.Core.Looks(true)
	}
	err := g.confirm()
	return func(context.Context) (bool, error) { return g.unchanged(s, err) }
}

func (g FakeReplica) BeginValidation() shardgroup.Validation {
	err := g.confirm()
	return func(_ context.Context, s *fsm.ReadSet) (bool, error) {
		if g.Core.Looks != nil {
			g.Core.Looks(true)
		}
		return g.unchanged(s, err)
	}
}

func (g FakeReplica) unchanged(s *fsm.ReadSet, unconfirmed error) (bool, error) {
	if unconfirmed != nil {
		return false, unconfirmed
	}
	if holders, err := g.Core.Machine.ConflictingIntents(s); len(holders) > 0 || err != nil {
		return false, err
	}
	return g.Core.Machine.ValidateReadSet(s)
}

// InVirtualTime runs a test that depends on short timeouts, which a busy machine cannot make expire there.
func InVirtualTime(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		test(t)
		time.Sleep(2 * time.Minute) // coordinators and idle workers end
	})
}

func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(60 * time.Second); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("waited in vain for " + what)
		}
	}
}

func Fill(t testing.TB, c *FakeCluster, collection string, ids []string, pad int) {
	t.Helper()
	for at := 0; at < len(ids); at += 200 {
		req := &api.WriteRequest{Collection: collection}
		for _, id := range ids[at:min(at+200, len(ids))] {
			req.Items = append(req.Items, api.WriteItem{Op: api.OpPut, ID: id, Body: Body(t, M{"id": id, "pad": strings.Repeat("x", pad)})})
		}
		reply, err := c.Write("n1", req)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range reply.Results {
			if r.Error != nil {
				t.Fatal(r.Error)
			}
		}
	}
}

func IdsOf(docs []api.Document) []string {
	ids := make([]string, len(docs))
	for i, d := range docs {
		ids[i] = d.ID
	}
	return ids
}

// lossyPeers drops the responses of the placement group unless Hears is set.
type lossyPeers struct {
	placement.Peers
	Hears atomic.Bool
}

func (d *lossyPeers) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	b, err := d.Peers.Call(ctx, to, kind, body)
	if !d.Hears.Load() { // responses in flight are lost too
		return nil, fmt.Errorf("lost")
	}
	return b, err
}

// Late returns a placement service whose catalog is frozen until Hears is set.
func (c *FakeCluster) Late(t *testing.T) (*placement.Service, *lossyPeers) {
	t.Helper()
	peers := &lossyPeers{Peers: c.Nodes["n3"]}
	peers.Hears.Store(true)
	late := placement.NewService(placement.Options{Self: "n3", Peers: peers, AttemptTimeout: 200 * time.Millisecond})
	t.Cleanup(late.Close)
	late.StartFollower([]placement.NodeID{"n1"})
	if _, err := late.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	peers.Hears.Store(false)
	return late, peers
}

// refreshPeers answers refreshes, and no long poll.
type refreshPeers struct{ placement.Peers }

func (p refreshPeers) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if deadline, _ := ctx.Deadline(); time.Until(deadline) > time.Hour {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return p.Peers.Call(ctx, to, kind, body)
}

// Lagging returns a placement service that learns of changes only when it refreshes.
func (c *FakeCluster) Lagging(t *testing.T) *placement.Service {
	t.Helper()
	s := placement.NewService(placement.Options{Self: "n3", Peers: refreshPeers{c.Nodes["n3"]}, PollTimeout: 2 * time.Hour})
	t.Cleanup(s.Close)
	s.StartFollower([]placement.NodeID{"n1"})
	if _, err := s.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s
}

// GoBy makes n3 route by the view of s.
func (c *FakeCluster) GoBy(s *placement.Service) {
	n := c.Nodes["n3"]
	o := n.Router.Opts
	o.Placement = s
	n.Router = NewFakeNode(o)
}

// CreateUnique creates and builds a unique index. The result reports a failed build.
func (c *FakeCluster) CreateUnique(t testing.TB, collection string, spec api.IndexSpec) (x *placement.Index) {
	t.Helper()
	spec.Unique = true
	return c.CreateByValue(t, collection, spec)
}

// CreateByValue creates and builds a unique or a global index.
func (c *FakeCluster) CreateByValue(t testing.TB, collection string, spec api.IndexSpec) (x *placement.Index) {
	t.Helper()
	c.CreateIndex(t, collection, spec)
	name := spec.Name
	if name == "" {
		name = spec.DefaultName()
	}
	for range 100 {
		coll, _ := c.Places.View().Collection(collection)
		if x, _ = coll.Index(name); len(x.Building) == 0 {
			c.ReconcileIndexes(t)
			return x
		}
		for _, n := range c.Nodes {
			n.Router.BuildUnique(t.Context(), c.Places.View())
		}
	}
	t.Fatalf("the index %s is not built: %+v", name, x)
	return nil
}

// Held checks a unique index's entries against the documents, and returns their number.
func (c *FakeCluster) Held(t testing.TB, collection string, x *placement.Index) int {
	t.Helper()
	coll, _ := c.Places.View().Collection(collection)
	set := unique.SetOf(&placement.Collection{ID: coll.ID, Name: coll.Name, Indexes: []placement.Index{*x}})
	holder := map[string]string{}
	docs, _, err := c.Find(t.Context(), "n1", &api.FindRequest{Collection: collection})
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range docs {
		for _, h := range set.Values(d.ID, d.Body) {
			if other, twice := holder[h.Entry]; twice {
				t.Errorf("%s and %s both hold %s", other, d.ID, set.Text(h.Constraint, d.Body))
			}
			holder[h.Entry] = d.ID
		}
	}
	entries, _, err := c.Find(t.Context(), "n2", &api.FindRequest{Collection: unique.Name(collection, x.ID)})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if id, ok := unique.Holder(e.Body); !ok || holder[unique.InBuckets(e.ID, 1)] != id {
			t.Errorf("an entry names %s, and %q holds its value", id, holder[e.ID])
		}
	}
	if len(entries) != len(holder) {
		t.Errorf("%d entries for %d values", len(entries), len(holder))
	}
	return len(entries)
}

type M = map[string]any

// BreakOnce makes the next call between nodes fail.
func (c *FakeCluster) BreakOnce(err error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Intercept = func(_, _ placement.NodeID, _ api.Kind) error {
		c.Mu.Lock()
		defer c.Mu.Unlock()
		c.Intercept = nil
		return err
	}
}

func Repeat(err error, n int) []error {
	errs := make([]error, n)
	for i := range errs {
		errs[i] = err
	}
	return errs
}
