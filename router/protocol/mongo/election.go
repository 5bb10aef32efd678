package mongo

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// replicaSet elects the node that drivers take for the primary. Every node accepts writes, so no guarantee
// depends on the election, and it stores nothing. Members exchange heartbeats. If none reaches the primary, the
// available member with the first name takes over, provided that it reaches a majority of the placement group.
// While a growing cluster has one shard group, its leader takes over first, because it need not forward writes.
//
// Drivers ignore a primary whose term is below one that they have seen. So a term is a timestamp, which survives
// restarts, and the primary takes a new one when a member fails, which may have claimed a term unnoticed.
type replicaSet struct {
	s *Server

	mu      sync.Mutex
	ballot  ballot                         // guarded by mu; the newest that this node knows
	members map[placement.NodeID]heartbeat // guarded by mu; the last one of each, also of this node
	state   *setState                      // guarded by mu
	vacant  time.Time                      // guarded by mu; since when no member reaches a primary; zero: one does
}

// ballot names the primary of a term. The zero value names none.
type ballot struct {
	term    uint64
	primary placement.NodeID
}

func (b ballot) compare(o ballot) int {
	return cmp.Or(cmp.Compare(b.term, o.term), cmp.Compare(b.primary, o.primary))
}

// heartbeat is both the request and the response of api.KindMongoHeartbeat.
type heartbeat struct {
	set, node, address string
	available          bool
	ballot
	reachesPrimary bool
}

func (h *heartbeat) Fields(c *router.Codec) {
	const maxText = 1024
	c.Version()
	for _, text := range []*string{&h.set, &h.node, &h.address, (*string)(&h.primary)} {
		router.Text(c, text, maxText)
	}
	router.Uvarint(c, &h.term)
	router.Bool(c, &h.available)
	router.Bool(c, &h.reachesPrimary)
}

// member is a node of the replica set.
type member struct {
	node      placement.NodeID
	address   string
	available bool
}

// setState is the replica set as drivers see it. It is immutable.
type setState struct {
	members []member // by name
	primary string   // its address; empty: there is none
	term    uint64
	version int64         // the counter of hello's topologyVersion
	changed chan struct{} // closed when a newer state exists
}

func newReplicaSet(s *Server) *replicaSet {
	rs := &replicaSet{s: s, members: map[placement.NodeID]heartbeat{}}
	rs.state = &setState{members: []member{{node: s.o.Engine.Opts.Self, address: s.o.Address}}, changed: make(chan struct{})}
	return rs
}

// current returns the state. That of a nil replicaSet never changes.
func (rs *replicaSet) current() *setState {
	if rs == nil {
		return &setState{}
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.state
}

// run exchanges heartbeats until the server closes.
func (rs *replicaSet) run() {
	if settled := rs.s.o.Engine.Opts.Settled; settled != nil { // terms come from the clock
		select {
		case <-settled:
		case <-rs.s.ctx.Done():
		}
	}
	var witnesses []member // when this node took its term
	for rs.s.ctx.Err() == nil {
		if rs.round(rs.s.ctx, witnesses) {
			witnesses = rs.current().members
		} else {
			router.Pause(rs.s.ctx, rs.s.o.HeartbeatTimeout/4)
		}
	}
}

// round sends a heartbeat to every node. It reports whether this node has taken a term.
func (rs *replicaSet) round(ctx context.Context, witnesses []member) (claimed bool) {
	e, own := rs.s.o.Engine, rs.heartbeat()
	ctx, cancel := context.WithTimeout(ctx, e.Opts.RoundTrip.Extend(rs.s.o.HeartbeatTimeout, 4))
	defer cancel()
	responses, unreachable := askNodes[heartbeat](ctx, e.Router, api.KindMongoHeartbeat, &own)
	responses[e.Opts.Self] = &own
	voters := e.Opts.Placement.View().Members
	hasOneGroup, leads := onlyGroup(e.Router)
	reached := slices.DeleteFunc(slices.Clone(voters), func(n placement.NodeID) bool { return unreachable[n] != nil })

	rs.mu.Lock()
	defer rs.mu.Unlock()
	for node, h := range rs.members {
		if h.available = false; unreachable[node] != nil {
			rs.members[node] = h
		} else {
			delete(rs.members, node) // unless it has responded as a member
		}
	}
	for _, h := range responses {
		rs.noteLocked(h)
	}
	var first placement.NodeID
	primaryReached := rs.members[rs.ballot.primary].available
	for node, h := range rs.members {
		if h.available && (first == "" || node < first) {
			first = node
		}
		primaryReached = primaryReached || h.available && node != e.Opts.Self && h.reachesPrimary && h.ballot == rs.ballot
	}
	rs.publishLocked()
	vacancy := rs.vacancyLocked(primaryReached)
	awaitsLeader := hasOneGroup && vacancy < 2*rs.s.o.HeartbeatTimeout // bounded, because the leader may have no MongoDB port
	elected := first == e.Opts.Self && !primaryReached && !awaitsLeader || leads && rs.ballot.primary != e.Opts.Self
	renewed := rs.ballot.primary == e.Opts.Self && !slices.Equal(witnesses, rs.state.members)
	if claimed = (elected || renewed) && own.available && own.ballot == rs.ballot && 2*len(reached) > len(voters); claimed {
		rs.ballot = ballot{max(rs.ballot.term+1, uint64(e.Opts.Clock.Now())), e.Opts.Self}
		rs.publishLocked()
	}
	return claimed
}

// vacancyLocked notes the result of a round, and returns for how long no member has reached a primary.
func (rs *replicaSet) vacancyLocked(primaryReached bool) time.Duration {
	if primaryReached {
		rs.vacant = time.Time{}
		return 0
	}
	if rs.vacant.IsZero() {
		rs.vacant = time.Now()
	}
	return time.Since(rs.vacant)
}

// onlyGroup reports whether the cluster adds shard groups automatically and has only one, and whether this node leads it.
func onlyGroup(r *router.Router) (exists, leads bool) {
	v := r.Opts.Placement.View()
	if !v.AutoGroups || len(v.Groups) != 1 {
		return false, false
	}
	local, _ := r.Locate(v, v.Groups[0].ID, 0)
	return true, local != nil
}

// heartbeat returns this node's.
func (rs *replicaSet) heartbeat() heartbeat {
	o := &rs.s.o
	h := heartbeat{set: o.ReplicaSet, node: string(o.Engine.Opts.Self), address: o.Address, available: rs.s.unavailable() == nil}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	h.ballot, h.reachesPrimary = rs.ballot, rs.state.primary != ""
	return h
}

// serve serves api.KindMongoHeartbeat.
func (rs *replicaSet) serve(_ context.Context, body []byte) ([]byte, error) {
	var h heartbeat
	if e := router.Malformed(router.Decode(slices.Clone(body), &h), "heartbeat"); e != nil {
		return nil, e
	}
	rs.mu.Lock()
	if rs.noteLocked(&h) {
		rs.publishLocked()
	}
	rs.mu.Unlock()
	h = rs.heartbeat()
	return router.Encode(&h)
}

// noteLocked takes in a heartbeat, and reports whether it has a newer ballot.
func (rs *replicaSet) noteLocked(h *heartbeat) (newer bool) {
	if h.set != rs.s.o.ReplicaSet {
		return false
	}
	rs.members[placement.NodeID(h.node)] = *h
	if newer = h.compare(rs.ballot) > 0; newer {
		rs.ballot = h.ballot
	}
	return newer
}

// publishLocked wakes the waiting hellos if the state has changed.
func (rs *replicaSet) publishLocked() {
	old, self := rs.state, rs.s.o.Engine.Opts.Self
	next := &setState{term: rs.ballot.term, version: old.version + 1, changed: make(chan struct{})}
	if _, known := rs.members[self]; !known { // before the first round
		return
	}
	for _, node := range slices.Sorted(maps.Keys(rs.members)) {
		h := rs.members[node]
		next.members = append(next.members, member{node, h.address, h.available})
		if node == rs.ballot.primary && h.available {
			next.primary = h.address
		}
	}
	if next.primary != old.primary || next.term != old.term || !slices.Equal(next.members, old.members) {
		rs.state = next
		close(old.changed)
	}
}

// askNodes sends a request to all other nodes at once. A node that does not serve the kind is in neither result.
func askNodes[T any, M interface {
	*T
	router.Message
}](ctx context.Context, r *router.Router, kind api.Kind, req router.Message) (responses map[placement.NodeID]*T, failures map[placement.NodeID]error) {
	responses, failures = map[placement.NodeID]*T{}, map[placement.NodeID]error{}
	body, _ := router.Encode(req) // only commands can fail
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, n := range r.Opts.Placement.View().Nodes {
		if n.ID == r.Opts.Self {
			continue
		}
		all.Go(func() {
			response := new(T)
			b, err := r.Opts.Peers.Call(ctx, n.ID, kind, body)
			if err == nil {
				err = router.Decode(b, M(response))
			}
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				responses[n.ID] = response
			} else if !hasCode(err, api.CodeUnsupported) {
				failures[n.ID] = err
			}
		})
	}
	all.Wait()
	return responses, failures
}
