package placement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/txn/hlc"
)

// Log is the replicated log of the placement group on a member. Only this log may apply entries to the Machine that
// is passed to StartMember with it.
type Log interface {
	// Propose appends data, waits until the local state machine has applied it, and returns the *Result of
	// Machine.Apply. An *api.Error is a definite rejection. After any other error the entry may still be applied.
	Propose(ctx context.Context, data []byte) (any, error)
	// ReadIndex returns when the local state machine has applied everything that was committed before the call. It
	// fails on a follower.
	ReadIndex(ctx context.Context) error
	// Leader returns the leader as far as this replica knows.
	Leader() (node NodeID, term uint64, known bool)
}

// Peers sends requests to other nodes. A rejection is an *api.Error, and a request without a response is an
// *api.ConnError. Any other error means that the request was not sent.
type Peers interface {
	Call(ctx context.Context, node NodeID, kind api.Kind, body []byte) ([]byte, error)
}

// Options of a Service.
type Options struct {
	Self      NodeID
	Peers     Peers
	SeenNodes func() []NodeID // nodes that have connected to this one; nil: none
	Logger    hclog.Logger    // nil: none

	// FS and Path are where the last known state is cached; an empty path
	// keeps no cache, and the node cannot start its groups until it has
	// reached a member.
	FS   vfs.FS
	Path string
	// Cluster is the ID of the cluster that the cached state must belong to. A state of another cluster is ignored.
	// Empty accepts any.
	Cluster string

	// Observe is called with the timestamp of the catalog's last change, before this node publishes the change. The
	// node advances its clock to it, so that the documents of a new collection get later timestamps than its
	// creation. It may be nil.
	Observe func(time uint64)
	// Now reads that clock, so that the leader can avoid timestamps in the future (journalturn.go). Nil disables
	// that.
	Now func() hlc.Timestamp

	// WatchLeader makes a member also poll the leader, for a Log whose followers learn of commits late.
	WatchLeader bool

	// RoundTrip extends AttemptTimeout between distant nodes.
	RoundTrip RoundTrip

	// AttemptTimeout bounds one attempt at one member. Too short gives up on a slow disk's fsync; too long waits on a
	// dead node. Zero means 2s.
	AttemptTimeout time.Duration
	// PollTimeout is how long a member holds a long poll. Zero means 10s.
	PollTimeout time.Duration
}

func (o Options) withDefaults() Options {
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	o.FS = cmp.Or(o.FS, vfs.OS())
	if o.AttemptTimeout <= 0 {
		o.AttemptTimeout = 2 * time.Second
	}
	if o.PollTimeout <= 0 {
		o.PollTimeout = 10 * time.Second
	}
	return o
}

// Service lets a node read and change the state of the placement group, whether or not it is a member.
//
// Every request needs the placement map and the catalog, and cannot afford a round trip to the leader. So each node
// serves them from a local View, which may be stale, and confirms that with the leader only when it matters:
//  1. A member publishes the states that its replica applies. Other nodes long-poll the members, and receive log
//     entries (replay.go) or a whole state (download.go). A cache file provides the view at startup (cache.go).
//  2. View returns the published state without waiting. Shard groups reject a request that was routed by a stale
//     view.
//  3. Refresh is a linearizable read: the leader confirms its leadership (ReadIndex) and returns what this node
//     lacks. Lookup calls it before reporting that a collection does not exist.
//  4. Propose forwards a command to the leader and retries it. It then waits until the local view has the result.
//
// Invariants:
//   - The published view never goes back, and never switches to another cluster.
//   - What a successful Refresh saw is in the view before the call returns. So is the effect of a successful Propose,
//     unless its context ends first.
//   - Refresh never joins a read that began before the call, so it reflects every change that was committed by then.
//   - Options.Observe gets the timestamp of a catalog change before the view with that change is published.
type Service struct {
	opts Options

	view    atomic.Pointer[View]
	machine atomic.Pointer[Machine] // the log's; nil until this node is a member

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; closed at the next publication
	log     Log           // guarded by mu; nil until this node is a member
	members []NodeID      // guarded by mu; polled while the view has no members
	leader  NodeID        // guarded by mu; the last node that responded as leader
	ended   chan struct{} // guarded by mu; closed by StopMember

	following bool // guarded by mu; the follow loop was started

	reached bool // guarded by mu; the last poll of followLoop got a response
	closed  bool // guarded by mu

	refresh       refreshGate
	confirmations confirmations
	turns         journalTurns
	encoded       encodedState
	replayer      replayer
	downloading   chan struct{} // of capacity 1; full during a download
	caching       chan struct{} // of capacity 1; full while the cache file is written

	ctx  context.Context // ends with Close
	stop context.CancelFunc
	bg   sync.WaitGroup
}

// NewService returns a service that publishes the cached state, if there is one. It receives no updates until
// StartMember or StartFollower.
func NewService(o Options) *Service {
	o = o.withDefaults()
	ctx, stop := context.WithCancel(context.Background())
	s := &Service{caching: make(chan struct{}, 1), opts: o, changed: make(chan struct{}), ctx: ctx, stop: stop}
	s.downloading = make(chan struct{}, 1)
	s.view.Store(NewView(emptyState()))
	if o.Path != "" {
		state, err := readCache(o.FS, o.Path)
		if err == nil && state != nil && o.Cluster != "" && state.ClusterID != o.Cluster {
			err = fmt.Errorf("it is of cluster %s, this is %s", state.ClusterID, o.Cluster)
		}
		switch {
		case err == nil && state != nil:
			s.view.Store(NewView(state))
		case err != nil: // the file is only a cache
			o.Logger.Warn("placement cache ignored", "path", o.Path, "error", err)
		}
	}
	s.bg.Add(1)
	go s.cacheLoop(s.view.Load().Applied)
	return s
}

// StartMember makes this node's replica the source of the state. While the replica is behind the view or knows no
// leader, the node also polls other members, because it may be new in the group or may have been removed.
func (s *Service) StartMember(log Log, machine *Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.log != nil {
		return
	}
	s.log = log
	s.machine.Store(machine)
	s.ended = make(chan struct{})
	s.bg.Add(1)
	go s.memberLoop(machine, s.ended)
	if ended := s.ended; s.opts.WatchLeader {
		s.bg.Go(func() { s.watchLeader(log, ended) })
	}
	s.followLocked()
}

// StopMember detaches this node's replica after it has left the placement group. From then on the node polls the
// members.
func (s *Service) StopMember() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.log == nil {
		return
	}
	close(s.ended)
	s.log = nil
	s.machine.Store(nil)
}

// StartFollower makes the members of the placement group the source of the state. members is used until the state
// itself names them.
func (s *Service) StartFollower(members []NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.log != nil {
		return
	}
	s.members = members
	s.followLocked()
}

func (s *Service) followLocked() {
	if s.following {
		return
	}
	s.following = true
	s.bg.Add(1)
	go s.followLoop()
}

// isServedLocally reports whether this node's own replica is up to date with the view and knows a leader.
func (s *Service) isServedLocally() bool {
	log, m := s.member()
	if log == nil || m.View().Applied < s.view.Load().Applied {
		return false
	}
	leader, _, known := log.Leader()
	return known && leader != ""
}

// replicaCheckInterval is how often a member checks isServedLocally.
const replicaCheckInterval = time.Second

// Close stops the service's goroutines and waits for them. It does not close the Log.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.stop()
	s.refresh.close()
	s.bg.Wait()
}

// View returns the latest state that this node knows, which on a member includes all that its replica has applied. It
// never waits for another node and never returns nil.
func (s *Service) View() *View {
	v := s.view.Load()
	if m := s.machine.Load(); m != nil && m.View().Applied > v.Applied {
		s.publish(m.View())
		return s.view.Load()
	}
	return v
}

// Changed returns a channel that is closed when a newer view is published. Call it before View, or a change can be
// missed.
func (s *Service) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// WaitFor returns the first view for which ok holds, or the last one seen and
// the context's error.
func (s *Service) WaitFor(ctx context.Context, ok func(*View) bool) (*View, error) {
	for {
		changed := s.Changed()
		v := s.View()
		if ok(v) {
			return v, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return v, ctx.Err()
		case <-s.ctx.Done():
			return v, errClosed
		}
	}
}

var errClosed = &api.Error{Code: api.CodeShuttingDown, Message: "this node is shutting down (use another node)"}

// Lookup returns the live collection with a name. If the view has none, Lookup refreshes it first, so that it cannot
// miss a creation.
func (s *Service) Lookup(ctx context.Context, name string) (*View, *Collection, error) {
	v := s.View()
	if c, ok := v.Collection(name); ok {
		return v, c, nil
	}
	if err := CheckCollectionName(name, LatestLevel); err != nil {
		return v, nil, &api.Error{Code: api.CodeBadCollection, Message: err.Error()}
	}
	v, err := s.Refresh(ctx)
	if err != nil {
		return v, nil, err
	}
	if c, ok := v.Collection(name); ok {
		return v, c, nil
	}
	return v, nil, lookupFailed(v, name)
}

// LookupNumber returns the live collection with a name and an ID. If the view does not have it, LookupNumber
// refreshes the view first. The returned collection accepts writes: it is not AuditOf.Unconfirmed.
func (s *Service) LookupNumber(ctx context.Context, name string, number CollectionID) (*View, *Collection, error) {
	v, c, err := s.lookupNumber(ctx, name, number)
	if err == nil && c.Audit.Unconfirmed {
		return s.awaitAudit(ctx, c)
	}
	return v, c, err
}

func (s *Service) lookupNumber(ctx context.Context, name string, number CollectionID) (*View, *Collection, error) {
	v := s.View()
	if c, ok := v.Numbered(name, number); ok {
		return v, c, nil
	}
	v, c, err := s.Lookup(ctx, name)
	switch {
	case err != nil:
		return v, nil, err
	case c.ID == number:
		return v, c, nil
	case c.ID < number, v.Level >= Level4: // the view may lack a new creation, or a rename
		if v, err = s.Refresh(ctx); err != nil {
			return v, nil, err
		}
		var ok bool
		if c, ok = v.Collection(name); !ok {
			return v, nil, lookupFailed(v, name)
		}
		if c.ID == number {
			return v, c, nil
		}
	}
	return v, nil, &api.Error{Code: api.CodeCollectionNotFound, Message: fmt.Sprintf(
		"collection %s number %d was dropped or renamed; the name is number %d now (look it up again)", name, number, c.ID)}
}

// NotFound returns the error for a missing collection. It suggests the name that was probably meant.
func NotFound(v *View, name string) *api.Error {
	e := &api.Error{Code: api.CodeCollectionNotFound, Message: fmt.Sprintf("collection %s does not exist", name)}
	if v.ViewNamed(name) != nil {
		e.Message = IsView(name)
	} else if near := v.Nearest(name); near != "" {
		e.Message += fmt.Sprintf(" (did you mean %s?)", near)
	}
	return e
}

// lookupFailed is NotFound for a read or a write. It marks the name of a view, for callers that treat a missing
// collection as an empty one.
func lookupFailed(v *View, name string) *api.Error {
	e := NotFound(v, name)
	if v.ViewNamed(name) != nil {
		e.Mongo = MongoIsView
	}
	return e
}

// MongoIsView is MongoDB's code for IsView.
const MongoIsView = api.MongoIsView

// IsView is the message for a request that needs a collection and names a view.
func IsView(name string) string {
	return name + " is a view, not a collection (only queries and pipelines can read it, and nothing can write to it)"
}

// Register records this node's current addresses in the state, unless they are there already.
func (s *Service) Register(ctx context.Context, n Node) error {
	if known, ok := s.View().Node(n.ID); ok && known == n {
		return nil
	}
	r, err := s.Propose(ctx, Command{UpsertNode: &UpsertNode{Node: n}})
	if err != nil {
		return err
	}
	return r.Err()
}

// publish makes v the current view if it is newer and of the same cluster.
func (s *Service) publish(v *View) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.view.Load(); v.Applied <= now.Applied || now.ClusterID != "" && v.ClusterID != now.ClusterID {
		return
	}
	if s.opts.Observe != nil {
		s.opts.Observe(v.Journal.Latest())
	}
	s.view.Store(v)
	close(s.changed)
	s.changed = make(chan struct{})
}

// member returns the local replica, or nil if this node is not a member.
func (s *Service) member() (Log, *Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log, s.machine.Load()
}

// serving returns the local state machine, and a channel that is closed when this node leaves the placement group.
func (s *Service) serving() (*Machine, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.Load(), s.ended
}

func (s *Service) memberLoop(m *Machine, ended <-chan struct{}) {
	defer s.bg.Done()
	for {
		changed := m.Changed()
		s.publish(m.View())
		select {
		case <-changed:
		case <-ended:
			return
		case <-s.ctx.Done():
			return
		}
	}
}

// watchLeader polls the leader for changes. Raft informs a follower of a commit only with the next entry or after a
// timeout, and every step of a catalog change would wait for that.
func (s *Service) watchLeader(log Log, ended <-chan struct{}) {
	ticker := time.NewTicker(replicaCheckInterval)
	defer ticker.Stop()
	for s.ctx.Err() == nil {
		changed := s.Changed()
		select {
		case <-ended:
			return
		default:
		}
		if leader, _, known := log.Leader(); known && leader != "" && leader != s.opts.Self {
			before := s.View()
			responded, updated := s.poll(leader)
			if responded && (!updated || s.View() != before) {
				continue
			}
		}
		select {
		case <-changed:
		case <-ticker.C:
		case <-s.ctx.Done():
		}
	}
}

// followLoop polls the members in turn for a newer state. If none of them responds, it polls all nodes, because the
// members may have changed while this node was down.
func (s *Service) followLoop() {
	defer s.bg.Done()
	delay := retryDelay{}
	failures := 0 // polls since the last response
	ticker := time.NewTicker(replicaCheckInterval)
	defer ticker.Stop()
	for turn := 0; s.ctx.Err() == nil; turn++ {
		if log, _ := s.member(); log != nil {
			select { // a group that starts has no leader for a moment
			case <-ticker.C:
			case <-s.ctx.Done():
				return
			}
			if s.isServedLocally() {
				continue
			}
		}
		members := s.others(s.Members())
		if failures >= len(members) {
			if nodes := s.others(s.allNodes()); len(nodes) > 0 {
				members = nodes
			}
		}
		if len(members) == 0 {
			s.opts.Logger.Debug("no other placement member is known")
			delay.wait(s.ctx)
			continue
		}
		// Start at another member on each node, so that watchers spread.
		node := members[(turn+len(s.opts.Self)+int(lastByte(s.opts.Self)))%len(members)]
		responded, updated := s.poll(node)
		s.mu.Lock()
		s.reached = responded
		s.mu.Unlock()
		if updated {
			turn-- // poll it again; a member without updates may be partitioned away
		}
		if responded {
			failures = 0
			delay.reset()
			continue
		}
		failures++
		delay.wait(s.ctx)
	}
}

// allNodes returns the nodes to poll when no member responds: those in the view, and those that have joined since.
func (s *Service) allNodes() []NodeID {
	nodes := s.View().nodeIDs()
	if s.opts.SeenNodes != nil {
		nodes = append(nodes, s.opts.SeenNodes()...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// others returns the nodes of a list without this one.
func (s *Service) others(nodes []NodeID) []NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(n NodeID) bool { return n == s.opts.Self })
}

func lastByte(id NodeID) byte {
	if id == "" {
		return 0
	}
	return id[len(id)-1]
}

// poll sends one long poll to a node. It reports whether the node responded, and whether it had a newer state.
func (s *Service) poll(node NodeID) (responded, updated bool) {
	ctx, cancel := context.WithTimeout(s.ctx, s.opts.PollTimeout+s.opts.AttemptTimeout)
	defer cancel()
	v, err := s.requestState(ctx, node, watchRequest{wait: s.opts.PollTimeout})
	if err != nil {
		if !errors.Is(err, context.Canceled) {
			s.opts.Logger.Debug("placement member did not answer", "node", node, "error", err)
		}
		return false, false
	}
	if v != nil {
		s.publish(v)
	}
	return true, v != nil
}

// Connected reports whether this node receives the placement group's updates. A member does if it knows the leader.
// Any other node does if its last poll got a response.
func (s *Service) Connected() bool {
	s.mu.Lock()
	log, reached := s.log, s.reached
	s.mu.Unlock()
	if log == nil {
		return reached
	}
	leader, _, known := log.Leader()
	return known && leader != ""
}

// Members returns the nodes to poll for the state (State.Serving). Before there is a state, it returns those that
// were passed to StartFollower.
func (s *Service) Members() []NodeID {
	if v := s.View(); len(v.Members) > 0 {
		return v.Serving()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members
}

// retryDelay is an exponential backoff from 10 ms to 500 ms.
type retryDelay struct{ next time.Duration }

func (d *retryDelay) reset() { d.next = 0 }

// wait sleeps for the next delay. It returns false if the context ended.
func (d *retryDelay) wait(ctx context.Context) bool {
	d.next = min(max(2*d.next, 10*time.Millisecond), 500*time.Millisecond)
	t := time.NewTimer(d.next)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
