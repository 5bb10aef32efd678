package routertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pebblevfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// FakeCluster runs several routers on real state machines, with function calls in place of logs. Each group
// has one machine, and a leader that the test chooses.
type FakeCluster struct {
	T       testing.TB
	Clock   *hlc.Clock
	Nodes   map[placement.NodeID]*FakeHost
	Ids     []placement.NodeID
	Groups  map[placement.GroupID]*FakeGroup
	Places  *placement.Machine
	applied uint64
	Timeout time.Duration // of the requests that the test makes

	requests atomic.Int32 // calls of Serve in flight

	Mu        sync.Mutex
	Down      map[placement.NodeID]bool // guarded by Mu
	lead      placement.NodeID          // guarded by Mu; of the placement group
	AutoDrops bool                      // guarded by Mu; drops finish and other changes are confirmed at once
	Intercept func(from, to placement.NodeID, kind api.Kind) error
	Calls     map[api.Kind]int // guarded by Mu; between nodes
}

type FakeHost struct {
	c      *FakeCluster
	id     placement.NodeID
	Router *FakeNode
	Places *placement.Service
}

func NewFakeCluster(t testing.TB, nodes, shards int) *FakeCluster {
	t.Helper()
	return NewSparseCluster(t, nodes, shards, 1)
}

// FakePartitions is how many partitions a cluster has.
const FakePartitions = 31

// NewSparseCluster is NewFakeCluster with group IDs that differ by apart.
func NewSparseCluster(t testing.TB, nodes, shards, apart int) *FakeCluster {
	t.Helper()
	return NewSizedCluster(t, nodes, shards, apart, FakePartitions)
}

func NewSizedCluster(t testing.TB, nodes, shards, apart int, partitions uint32) *FakeCluster {
	return newCluster(t, "test", nodes, shards, apart, partitions, placement.LatestLevel)
}

// NewClusterAtLevel is NewFakeCluster with a placement group at an earlier cluster level.
func NewClusterAtLevel(t testing.TB, nodes, shards int, level placement.Level) *FakeCluster {
	return newCluster(t, "test", nodes, shards, 1, FakePartitions, level)
}

// NewClusterWithID is NewFakeCluster for tests with several clusters.
func NewClusterWithID(t testing.TB, id string, nodes, shards int) *FakeCluster {
	return newCluster(t, id, nodes, shards, 1, FakePartitions, placement.LatestLevel)
}

// NewFormingCluster returns a cluster of one node whose init has not finished.
func NewFormingCluster(t testing.TB) *FakeCluster {
	return formCluster(t, "test", 1, 1, 1, FakePartitions, placement.LatestLevel)
}

func newCluster(t testing.TB, clusterID string, nodes, shards, apart int, partitions uint32, level placement.Level) *FakeCluster {
	t.Helper()
	c := formCluster(t, clusterID, nodes, shards, apart, partitions, level)
	c.Place(placement.Command{FinishInit: &placement.FinishInit{ClusterID: clusterID}})
	return c
}

func formCluster(t testing.TB, clusterID string, nodes, shards, apart int, partitions uint32, level placement.Level) *FakeCluster {
	t.Helper()
	c := &FakeCluster{
		T: t, Clock: hlc.NewClock(nil), Nodes: map[placement.NodeID]*FakeHost{}, Groups: map[placement.GroupID]*FakeGroup{},
		Places: placement.NewMachine(), Down: map[placement.NodeID]bool{}, lead: "n1", AutoDrops: true, Calls: map[api.Kind]int{},
		Timeout: 5 * time.Second,
	}
	engine, err := mvcc.OpenEngine("state", mvcc.EngineOptions{FS: pebblevfs.NewMem(), MemTableBytes: 1 << 20, CacheBytes: 128 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	var members []placement.Node
	for i := range nodes {
		id := placement.NodeID(fmt.Sprintf("n%d", i+1))
		c.Ids = append(c.Ids, id)
		members = append(members, placement.Node{ID: id, PeerAddr: string(id), Incarnation: "i", Level: level})
	}
	const maxReplicas = 4 // the nodes of a larger cluster lack some
	groups, err := placement.PlanGroups(members, shards, min(nodes, maxReplicas), api.LeadersSpread)
	if err != nil {
		t.Fatal(err)
	}
	var ids []placement.GroupID
	for i := range groups {
		groups[i].ID = placement.GroupID(1 + i*apart)
		ids = append(ids, groups[i].ID)
	}
	owners, err := placement.ComputeMap(ids, partitions, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range c.Ids {
		n := &FakeHost{c: c, id: id}
		n.Places = placement.NewService(placement.Options{
			Self: id, Peers: n, AttemptTimeout: 200 * time.Millisecond,
			Observe: func(time uint64) { c.Clock.Observe(hlc.Timestamp(time)) }, Now: c.Clock.Now,
		})
		n.Places.StartMember(FakeLog{c, id}, c.Places)
		t.Cleanup(n.Places.Close)
		n.Router = NewFakeNode(router.Options{
			Self: id, Placement: n.Places, Groups: n, Peers: n, Clock: c.Clock, MaxDocument: 64 << 10,
			RetryTimeout: 2 * time.Second, AttemptTimeout: 500 * time.Millisecond, ScanChunk: 4 << 10, StatusTimeout: 150 * time.Millisecond,
			Status: func(context.Context) api.NodeStatus {
				return api.NodeStatus{Node: api.NodeInfo{ID: string(id), Incarnation: "i"}, Ready: true, Groups: n.statuses()}
			},
		})
		c.Nodes[id] = n
	}
	c.Place(placement.Command{InitCluster: &placement.InitCluster{ClusterID: clusterID, Members: c.Ids, Nodes: members, Groups: groups, Owners: owners}})
	for _, g := range groups {
		core := &FakeGroup{ID: g.ID, Leader: g.Preferred, clock: c.Clock, marks: map[[16]byte]*appliedMark{}}
		core.unfenced.L = &core.Mu
		core.memory.Open(3, 0, 0)
		core.Machine, err = fsm.Open(fsm.Options{Group: g.ID, Engine: engine, OnMark: func(index uint64, k fsm.Mark, pin func() (*fsm.ConsistencyCheck, error)) {
			s, err := pin()
			if err != nil {
				t.Error(err)
				return
			}
			core.marks[k.ID] = &appliedMark{mark: k, index: index, pinned: s} // Propose holds Mu
		}})
		if err != nil {
			t.Fatal(err)
		}
		c.Groups[g.ID] = core
		if _, err := core.Propose(core.Leader, fsm.Command{Raise: &fsm.Raise{To: placement.LatestLevel}}, fsm.Command{Own: &fsm.Own{Epoch: 1, Partitions: c.Places.View().PartitionsOf(g.ID)}}); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// Place applies a placement command and finishes drops.
func (c *FakeCluster) Place(cmd placement.Command) *placement.Result {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.applied++
	r, err := c.Places.Apply(c.applied, cmd.Encode())
	if err != nil {
		c.T.Error(err)
		return &placement.Result{Code: api.CodeInternal}
	}
	if c.AutoDrops && cmd.DropCollection != nil && !cmd.DropCollection.Retain && r.Code == api.CodeOK {
		c.FinishDropLocked(placement.CollectionID(r.Collection.ID))
	}
	if c.AutoDrops {
		c.FinishNamesLocked()
	}
	if x, ok := c.Places.View().CollectionByID(placement.CollectionID(r.Collection.ID)); ok && c.AutoDrops && cmd.SetAudit == nil {
		for _, g := range x.Unheard { // the groups get the change at the next ReconcileIndexes
			c.applied++
			_, _ = c.Places.Apply(c.applied, placement.Command{IndexHeard: &placement.IndexHeard{Collection: x.ID, Group: g, At: x.IndexesAt}}.Encode())
		}
	}
	return r
}

func (c *FakeCluster) FinishDropLocked(id placement.CollectionID) {
	if x, _ := c.Places.View().CollectionByID(id); x.Retained() {
		c.FinishNamesLocked()
		return
	}
	for _, core := range c.Groups {
		if _, err := core.Propose(core.Leader, fsm.Command{Drop: &fsm.Drop{Collection: id, IgnoreLeases: router.IsVault(c.Places.View(), id)}}); err != nil {
			c.T.Error(err)
		}
		c.applied++
		if _, err := c.Places.Apply(c.applied, placement.Command{FinishDrop: &placement.FinishDrop{Collection: id, Group: core.ID}}.Encode()); err != nil {
			c.T.Error(err)
		}
	}
}

// FakeLog is the placement group's log as one node sees it.
type FakeLog struct {
	C  *FakeCluster
	ID placement.NodeID
}

func (l FakeLog) Leader() (placement.NodeID, uint64, bool) {
	l.C.Mu.Lock()
	defer l.C.Mu.Unlock()
	return l.C.lead, 1, l.C.lead != ""
}

func (l FakeLog) Propose(_ context.Context, data []byte) (any, error) {
	if leader, _, _ := l.Leader(); leader != l.ID {
		return nil, &shardgroup.NotLeaderError{Leader: leader}
	}
	cmd, err := placement.DecodeCommand(data)
	if err != nil {
		return nil, err
	}
	return l.C.Place(cmd), nil
}

func (l FakeLog) ReadIndex(context.Context) error {
	if leader, _, _ := l.Leader(); leader != l.ID {
		return &shardgroup.NotLeaderError{Leader: leader}
	}
	return nil
}

// Call sends a request to another node.
func (n *FakeHost) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if len(body) > api.MaxFrameBytes-1<<10 {
		return nil, api.Refuse(api.CodeFrameTooLarge, "a request of %d bytes to another node", len(body))
	}
	c := n.c
	c.Mu.Lock()
	c.Calls[kind]++
	down, intercept := c.Down[to], c.Intercept
	c.Mu.Unlock()
	if down {
		return nil, errors.New("connection refused")
	}
	if intercept != nil {
		if err := intercept(n.id, to, kind); err != nil {
			return nil, err
		}
	}
	other, ok := c.Nodes[to]
	if !ok {
		return nil, fmt.Errorf("no node %s", to)
	}
	body = slices.Clone(body)
	switch {
	case kind == api.KindPlacement:
		return other.Places.HandlePlacement(ctx, n.id, body)
	case kind == api.KindPlacementWait:
		return other.Places.HandleWait(ctx, n.id, body)
	case other.Router.PeerHandlers()[kind] != nil:
		return other.Router.PeerHandlers()[kind](ctx, body)
	}
	m, err := other.Router.Serve(ctx, kind, body, func(api.Message) error { return errors.New("not a stream") })
	if err != nil {
		return nil, err
	}
	return api.Append(nil, m), nil
}

func (n *FakeHost) Group(id placement.GroupID) (router.Group, bool) {
	core, ok := n.c.Groups[id]
	if !ok {
		return nil, false
	}
	if g, _ := n.c.Places.View().Group(id); !g.Has(n.id) {
		return nil, false
	}
	return FakeReplica{core, n.id}, true
}

func (n *FakeHost) statuses() (out []api.GroupStatus) {
	for _, core := range n.c.Groups {
		s := api.GroupStatus{ID: uint32(core.ID), State: "follower", Term: 3}
		if core.Leading() == n.id {
			s.State = "leader"
		}
		out = append(out, s)
	}
	return out
}

// settle waits until a node's coordinators have released their locks, which they do after the response. So a
// test's next request meets no lock of an earlier one. A test that injects faults or runs requests
// concurrently has to expect locks.
func (c *FakeCluster) settle(ctx context.Context, n *FakeNode) {
	for n.Coordinators() > 0 && c.requests.Load() == 1 && !c.hasFaults() && router.Pause(ctx, 50*time.Microsecond) {
	}
}

func (c *FakeCluster) hasFaults() bool {
	for _, g := range c.Groups {
		if g.Leading() == "" {
			return true
		}
	}
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.Intercept != nil || slices.ContainsFunc(c.Ids, func(id placement.NodeID) bool { return c.Down[id] })
}

// Serve sends a request to a node, as a client does.
func (c *FakeCluster) Serve(node placement.NodeID, kind api.Kind, req api.Message, reply api.Message) error {
	c.T.Helper()
	var id *api.RequestID
	switch q := req.(type) {
	case *api.CreateCollectionRequest:
		id = &q.RequestID
	case *api.DropCollectionRequest:
		id = &q.RequestID
	case *api.SettingsRequest:
		id = &q.RequestID
	case *api.LeadersRequest:
		id = &q.RequestID
	case *api.CreateIndexRequest:
		id = &q.RequestID
	case *api.ChangeIndexRequest:
		id = &q.RequestID
	}
	if id != nil && *id == (api.RequestID{}) {
		*id = c.RequestID()
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	c.requests.Add(1)
	m, err := c.Nodes[node].Router.Serve(ctx, kind, api.Append(nil, req), func(api.Message) error { return errors.New("not a stream") })
	if kind == api.KindCommit || kind == api.KindWrite {
		for _, n := range c.Nodes { // a write's coordinator is at its leader
			c.settle(ctx, n.Router)
		}
	}
	c.requests.Add(-1)
	if err != nil {
		var apiErr *api.Error
		if !errors.As(err, &apiErr) || apiErr.Message == "" {
			c.T.Errorf("kind %d: the refusal has no text: %#v", kind, err)
		}
		return err
	}
	if err := api.Decode(api.Append(nil, m), reply); err != nil {
		c.T.Fatalf("kind %d: the answer does not decode: %v", kind, err)
	}
	return nil
}

var lastRequest struct {
	sync.Mutex
	n uint64
}

func (c *FakeCluster) RequestID() api.RequestID {
	lastRequest.Lock()
	defer lastRequest.Unlock()
	lastRequest.n++
	id := api.RequestID{Time: uint64(c.Clock.Now())}
	for i := range 8 {
		id.Random[i] = byte(lastRequest.n >> (8 * i))
	}
	return id
}

func Body(t testing.TB, v any) []byte {
	t.Helper()
	raw, err := doc.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func (c *FakeCluster) Write(node placement.NodeID, req *api.WriteRequest) (*api.WriteReply, error) {
	c.T.Helper()
	for i := range req.Items {
		if req.Items[i].RequestID == (api.RequestID{}) {
			req.Items[i].RequestID = c.RequestID()
		}
	}
	reply := new(api.WriteReply)
	if req.Number == 0 {
		creates := false
		for i := range req.Items {
			op := req.Items[i].Op
			creates = creates || op == api.OpPut || op == api.OpInsert || op == api.OpUpsert
		}
		var err error
		if req.Number, err = c.Number(node, req.Collection, creates); err != nil {
			return reply, err
		}
	}
	return reply, c.Serve(node, api.KindWrite, req, reply)
}

// Number looks a collection up as a client does before it writes, and creates
// it for a first write.
func (c *FakeCluster) Number(node placement.NodeID, name string, creates bool) (uint32, error) {
	c.T.Helper()
	var info api.CollectionInfo
	err := c.Serve(node, api.KindCollection, &api.CollectionRequest{Name: name}, &info)
	if creates && CodeOf(err) == api.CodeCollectionNotFound {
		err = c.Serve(node, api.KindCreateCollection, &api.CreateCollectionRequest{Name: name, Implicit: true}, &info)
	}
	return info.ID, err
}

// One writes one document and returns its result.
func (c *FakeCluster) One(node placement.NodeID, collection string, item api.WriteItem) api.WriteResult {
	c.T.Helper()
	reply, err := c.Write(node, &api.WriteRequest{Collection: collection, Items: []api.WriteItem{item}})
	if err != nil {
		var apiErr *api.Error
		errors.As(err, &apiErr)
		return api.WriteResult{Error: apiErr}
	}
	return reply.Results[0]
}

func (c *FakeCluster) Put(node placement.NodeID, collection, id string, v any) api.WriteResult {
	c.T.Helper()
	return c.One(node, collection, api.WriteItem{Op: api.OpPut, ID: id, Body: Body(c.T, v)})
}

func (c *FakeCluster) Get(node placement.NodeID, req *api.GetRequest) (*api.GetReply, error) {
	c.T.Helper()
	reply := new(api.GetReply)
	return reply, c.Serve(node, api.KindGet, req, reply)
}

// Scan reads pages until the response is complete.
func (c *FakeCluster) Scan(node placement.NodeID, req *api.ScanRequest) (docs []api.Document, last *api.ScanPage, err error) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	add := func(m api.Message) {
		var page api.ScanPage
		if err := api.Decode(api.Append(nil, m), &page); err != nil {
			c.T.Fatal(err)
		}
		docs = append(docs, page.Docs...)
		last = &page
	}
	m, err := c.Nodes[node].Router.Serve(ctx, api.KindScan, api.Append(nil, req), func(part api.Message) error { add(part); return nil })
	if err != nil {
		return docs, last, err
	}
	add(m)
	return docs, last, nil
}

func CodeOf(err error) api.Code {
	var apiErr *api.Error
	if errors.As(err, &apiErr) && apiErr != nil {
		return apiErr.Code
	}
	return api.CodeOK
}
