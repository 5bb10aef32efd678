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

// Log is the replicated log of the placement group on a member. The Machine
// given with it to StartMember is applied to by this log and by nothing else.
type Log interface {
	// Propose appends data, waits until the local machine has applied it and
	// answers what Machine.Apply answered (a *Result). After an error the
	// entry may still be applied, unless it is an *api.Error: that is a refusal.
	Propose(ctx context.Context, data []byte) (any, error)
	// ReadIndex returns when the local machine has applied everything that was
	// committed before the call. It fails on a replica that does not lead.
	ReadIndex(ctx context.Context) error
	// Leader is the leader as far as this replica knows.
	Leader() (node NodeID, term uint64, known bool)
}

// Peers carries requests to other nodes. A refusal is an *api.Error; a request
// without an answer an *api.ConnError; with any other error it was not sent.
type Peers interface {
	Call(ctx context.Context, node NodeID, kind api.Kind, body []byte) ([]byte, error)
}

// Options of a Service.
type Options struct {
	Self   NodeID
	Peers  Peers
	Heard  func() []NodeID // nodes that have introduced themselves; nil: none
	Logger hclog.Logger    // nil: none

	// FS and Path are where the last known state is cached; an empty path
	// keeps no cache, and the node cannot start its groups until it has
	// reached a member.
	FS   vfs.FS
	Path string
	// Cluster is the ID of the cluster whose state that must be; another's is
	// ignored. Empty: any.
	Cluster string

	// Observe is told the time of the catalog's last change before this node sees it. So a clock that
	// is moved there gives documents of a new collection later times than its creation has. Nil: nobody.
	Observe func(time uint64)
	// Now reads that clock, so that the leader can keep changes from being dated in the future. Nil: it does not.
	Now func() hlc.Timestamp

	// WatchLeader has a member poll the leader too, for a Log whose followers learn of commits late.
	WatchLeader bool

	// RoundTrip extends AttemptTimeout between distant nodes.
	RoundTrip RoundTrip

	// AttemptTimeout bounds one try at one member. Too short gives up on a
	// slow disk's fsync; too long waits on a dead node. Zero means 2s.
	AttemptTimeout time.Duration
	// PollTimeout is how long a question for news is held. Zero means 10s.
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

// Service shows a node the state of the placement group and lets it change it,
// whether the node is a member of the group or not.
//
// Invariant: the published view never goes back; what a successful Propose or
// Refresh of this node saw is in it before the call returns.
type Service struct {
	opts Options

	view    atomic.Pointer[View]
	machine atomic.Pointer[Machine] // the log's; nil until this node is a member

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; closed at the next publication
	log     Log           // guarded by mu; nil until this node is a member
	members []NodeID      // guarded by mu; whom to ask while the view knows none
	leader  NodeID        // guarded by mu; who answered last as leader
	ended   chan struct{} // guarded by mu; closed when log is forgotten

	following bool // guarded by mu; the follow loop was started

	reached bool // guarded by mu; the last member that a follower asked has answered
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

// NewService makes a service that shows the cached state, if there is one. It
// follows nothing until StartMember or StartFollower.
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
		case err != nil: // only a cache
			o.Logger.Warn("placement cache ignored", "path", o.Path, "error", err)
		}
	}
	s.bg.Add(1)
	go s.cacheLoop(s.view.Load().Applied)
	return s
}

// StartMember makes this node's replica the source of the state. While that lacks
// what others know, or hears of no leader, the node asks other members too: it may
// be new in the group, or not be in it any more.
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

// StopMember forgets this node's replica: it has left the placement group. The
// node follows the members from here on.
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

// StartFollower makes the members of the placement group the source; members
// tells who they are until the state itself does.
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

// served says that this node's own replica tells it everything.
func (s *Service) served() bool {
	log, m := s.member()
	if log == nil || m.View().Applied < s.view.Load().Applied {
		return false
	}
	leader, _, known := log.Leader()
	return known && leader != ""
}

// lookAgain is how often a member looks whether its replica still serves it.
const lookAgain = time.Second

// Close stops following and waits for it. The Log is not closed.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.stop()
	s.refresh.close()
	s.bg.Wait()
}

// View is the latest state this node knows, on a member what its replica has
// applied. It never waits for anybody and is never nil.
func (s *Service) View() *View {
	v := s.view.Load()
	if m := s.machine.Load(); m != nil && m.View().Applied > v.Applied {
		s.publish(m.View())
		return s.view.Load()
	}
	return v
}

// Changed is closed when a newer view is published. Take the channel first,
// then the view, then wait.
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

// Lookup finds a live collection by name. If this node knows none, it first
// makes sure that it has not missed a creation.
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

// LookupNumber finds the live collection of that name and number. If this node
// does not know it, it first makes sure that it has not missed a creation.
// The collection accepts writes: it is not Unconfirmed.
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
	case c.ID < number, v.Level >= Level4: // this node may have missed that it was made anew, or a rename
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

// NotFound words the absence of a collection, with the name that was probably
// meant.
func NotFound(v *View, name string) *api.Error {
	e := &api.Error{Code: api.CodeCollectionNotFound, Message: fmt.Sprintf("collection %s does not exist", name)}
	if v.ViewNamed(name) != nil {
		e.Message = IsView(name)
	} else if near := v.Nearest(name); near != "" {
		e.Message += fmt.Sprintf(" (did you mean %s?)", near)
	}
	return e
}

// lookupFailed is NotFound for a read or a write. Callers that take a missing collection for an empty one can
// tell that the name is a view's.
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

// Register tells the cluster this node's present addresses, if it does not
// know them.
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

// publish shows a state if it is newer than the one shown.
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

// member is the local replica, nil where there is none.
func (s *Service) member() (Log, *Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log, s.machine.Load()
}

// serving is the local machine, and a channel that is closed when this node leaves
// the placement group.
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

// watchLeader polls the leader for changes. Raft tells a follower of a commit only with the next entry, or after
// a timeout, and every step of a catalog change would wait for that.
func (s *Service) watchLeader(log Log, ended <-chan struct{}) {
	look := time.NewTicker(lookAgain)
	defer look.Stop()
	for s.ctx.Err() == nil {
		changed := s.Changed()
		select {
		case <-ended:
			return
		default:
		}
		if leader, _, known := log.Leader(); known && leader != "" && leader != s.opts.Self {
			before := s.View()
			answered, news := s.poll(leader)
			if answered && (!news || s.View() != before) {
				continue
			}
		}
		select {
		case <-changed:
		case <-look.C:
		case <-s.ctx.Done():
		}
	}
}

// followLoop asks the members in turn for anything newer. If none of them answers, it
// asks all nodes: the members may have changed while this node was away.
func (s *Service) followLoop() {
	defer s.bg.Done()
	delay := retryDelay{}
	silent := 0 // questions since the last answer
	look := time.NewTicker(lookAgain)
	defer look.Stop()
	for turn := 0; s.ctx.Err() == nil; turn++ {
		if log, _ := s.member(); log != nil {
			select { // a group that starts has no leader for a moment
			case <-look.C:
			case <-s.ctx.Done():
				return
			}
			if s.served() {
				continue
			}
		}
		members := s.others(s.Members())
		if silent >= len(members) {
			if nodes := s.others(s.everybody()); len(nodes) > 0 {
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
		answered, news := s.poll(node)
		s.mu.Lock()
		s.reached = answered
		s.mu.Unlock()
		if news {
			turn-- // stay with who has news; one without may be cut off
		}
		if answered {
			silent = 0
			delay.reset()
			continue
		}
		silent++
		delay.wait(s.ctx)
	}
}

// everybody is who could know more than this node when no member answers: all nodes of
// its view, and those that joined after it.
func (s *Service) everybody() []NodeID {
	nodes := s.View().nodeIDs()
	if s.opts.Heard != nil {
		nodes = append(nodes, s.opts.Heard()...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// others are the nodes of a list without this one.
func (s *Service) others(nodes []NodeID) []NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(n NodeID) bool { return n == s.opts.Self })
}

func lastByte(id NodeID) byte {
	if id == "" {
		return 0
	}
	return id[len(id)-1]
}

// poll asks one member for news and says whether it answered, and had any.
func (s *Service) poll(node NodeID) (answered, news bool) {
	ctx, cancel := context.WithTimeout(s.ctx, s.opts.PollTimeout+s.opts.AttemptTimeout)
	defer cancel()
	v, err := s.ask(ctx, node, question{wait: s.opts.PollTimeout})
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

// InTouch says whether this node follows what the placement group decides: as a
// member it knows the leader, else the last member that it asked has answered.
func (s *Service) InTouch() bool {
	s.mu.Lock()
	log, reached := s.log, s.reached
	s.mu.Unlock()
	if log == nil {
		return reached
	}
	leader, _, known := log.Leader()
	return known && leader != ""
}

// Members are the nodes to ask for the state (State.Serving) or, before there is
// one, those that StartFollower was told.
func (s *Service) Members() []NodeID {
	if v := s.View(); len(v.Members) > 0 {
		return v.Serving()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members
}

// retryDelay waits a little, then longer, up to half a second.
type retryDelay struct{ next time.Duration }

func (d *retryDelay) reset() { d.next = 0 }

// wait answers false when the context ended.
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
