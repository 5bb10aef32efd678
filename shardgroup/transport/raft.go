package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// ServerID is a node's name in raft's configurations: the node, and the
// incarnation of its data if one is known. A node that lost its data comes
// back as another server and cannot vote twice in one term.
func ServerID(n placement.NodeID, incarnation string) raft.ServerID {
	if incarnation == "" {
		return raft.ServerID(n)
	}
	return raft.ServerID(string(n) + "@" + incarnation)
}

// SplitServerID is the inverse of ServerID.
func SplitServerID(id raft.ServerID) (n placement.NodeID, incarnation string) {
	node, inc, _ := strings.Cut(string(id), "@")
	return placement.NodeID(node), inc
}

// SnapshotReceiver takes a group's snapshot before raft hears of it, so that
// raft's loop does not stand still during the transfer.
type SnapshotReceiver interface {
	// Ready says why no snapshot can be taken now, as far as that is known before one
	// comes; nil: one can be.
	Ready() error
	// ReceiveSnapshot begins. meta is what raft will be told at the end.
	ReceiveSnapshot(meta *raft.InstallSnapshotRequest) (Staging, error)
}

// Staging is a snapshot that is being received. One goroutine at a time uses it.
type Staging interface {
	io.Writer
	// Finish is called when all bytes were written. What it answers is given
	// to raft, which copies it into its snapshot store; the reader's content
	// is the receiver's own affair.
	Finish() (io.Reader, error)
	// Release is called exactly once, last, whatever happened.
	Release()
}

// RaftTransport is one group's raft.Transport.
//
// SetHeartbeatHandler does nothing, on purpose: with the fast path that raft
// asks for there, the term can rise on this package's goroutine while a
// deposed leader's main loop still accepts entries, and replicas diverge for
// good (hashicorp/raft issue 695). Every message, heartbeats too, goes to the
// main loop through Consumer.
//
// AppendEntriesPipeline is not supported, on purpose: with one message on its
// way per follower, entries that arrive meanwhile go out together.
type RaftTransport struct {
	peers *Peers
	group placement.GroupID
	o     RaftOptions

	rpc    chan raft.RPC
	ctx    context.Context // ends with Shut: no message gets in or out any more
	cancel context.CancelFunc

	// refuse, if set, is why entries are not taken at the moment.
	servers atomic.Pointer[func() []raft.Server] // nil: raft does not run yet

	refuse atomic.Pointer[error]
	full   atomic.Bool // this node's disk is nearly full

	// fast handles heartbeats beside the main loop. Never set: see above, and
	// mutant.HeartbeatFastPath, which does it.
	fast atomic.Pointer[func(raft.RPC)]

	// told is up to where this replica's raft knows, since it started, that its
	// entries are committed.
	told atomic.Uint64

	mu       sync.Mutex
	streams  map[streamKey]*stream      // guarded by mu; snapshots being received
	progress map[raft.ServerID]Progress // guarded by mu
	stored   uint64                     // guarded by mu; where the log ends, see Stored
	news     chan struct{}              // guarded by mu; closed by Stored; nil: no replication rests
}

// Progress is what a follower's last answer told.
type Progress struct {
	LastIndex uint64    // of its log
	At        time.Time // when it answered
	Success   bool      // it accepted what it was sent
	Full      bool      // its disk is nearly full
	Appends   uint64    // how many messages raft has got answered that were no heartbeats

	// What knows needs. The log agrees with the leader's up to matched.
	matched, matchedTerm uint64
	told, toldTerm       uint64 // heartbeatAnswer.commit, and the term of the heartbeat
	toldAt               time.Time
}

var (
	_ raft.Transport   = (*RaftTransport)(nil)
	_ raft.WithPreVote = (*RaftTransport)(nil)
)

// RaftOptions are a group's.
type RaftOptions struct {
	// Timeout is how long a message without entries may take. Zero means 1 s.
	Timeout time.Duration
	// RoundTrip extends the timeouts of messages.
	RoundTrip placement.RoundTrip
	// AppendTimeout is how long a message with entries may take, a slow
	// follower's fsync included, beside the time that it is on its way. Zero means 10 s.
	AppendTimeout time.Duration
	// HeartbeatEvery is how often heartbeats go to a node, those of all groups
	// together. Zero: they go alone, when raft has them.
	HeartbeatEvery time.Duration
	// InstallTimeout is how long a follower may take to install a snapshot
	// after the last byte. Zero means 2 min.
	InstallTimeout time.Duration
	// PlainIDs says that the group's members are known by their nodes alone,
	// without incarnations.
	PlainIDs bool
	// Durable returns when this node's own log has everything up to index on
	// disk. It is waited for before a follower's answer is given to raft, and
	// before an answer leaves this node. Nil: StoreLogs waits.
	Durable func(index uint64, cancel <-chan struct{}) error
	// Room returns when this replica can take more entries, or when ctx ends. Nil: it
	// always can.
	Room func(ctx context.Context)
	// MayVote says whether this replica may give votes and be told to lead. Nil: it
	// may.
	MayVote func() bool
	// MayRest says whether the replications of an idle group may rest (rest.go). Whoever sets it
	// calls Stored for every entry. Nil: they never rest.
	MayRest func() bool
	// Receiver takes snapshots. Nil: they are received into memory, which is
	// for small machines only (at most 64 MiB).
	Receiver SnapshotReceiver
}

// Raft makes the transport of one group of this node. The group must not have
// one already; Close ends it.
func (p *Peers) Raft(g placement.GroupID, o RaftOptions) (*RaftTransport, error) {
	o.Timeout = cmp.Or(o.Timeout, time.Second)
	o.AppendTimeout = cmp.Or(o.AppendTimeout, 10*time.Second)
	o.InstallTimeout = cmp.Or(o.InstallTimeout, 2*time.Minute)
	if o.Receiver == nil {
		o.Receiver = memoryReceiver{}
	}
	t := &RaftTransport{
		peers:   p,
		group:   g,
		o:       o,
		rpc:     make(chan raft.RPC),
		streams: make(map[streamKey]*stream),

		progress: make(map[raft.ServerID]Progress),
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.groups[g]; ok {
		return nil, fmt.Errorf("transport: %s has a transport already", g)
	}
	t.ctx, t.cancel = context.WithCancel(p.ctx)
	p.groups[g] = t
	return t, nil
}

// Shut stops messages in both directions: calls fail, and nothing that raft
// still answers leaves the node. It does not wait.
func (t *RaftTransport) Shut() {
	t.cancel()
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	if t.peers.groups[t.group] == t {
		delete(t.peers.groups, t.group)
	}
}

// Close is Shut, and ends the snapshots that are being received. Raft calls it
// at the end of its shutdown.
func (t *RaftTransport) Close() error {
	t.Shut()
	t.mu.Lock()
	streams := t.streams
	t.streams = nil
	t.mu.Unlock()
	for _, s := range streams {
		s.end()
	}
	return nil
}

// RefuseEntries makes this replica refuse entries and snapshots with err,
// while heartbeats and votes go on; nil accepts them again.
func (t *RaftTransport) RefuseEntries(err error) {
	if err == nil {
		t.refuse.Store(nil)
		return
	}
	t.refuse.Store(&err)
}

// SetFull tells the leaders of this group, with the next answer, whether this
// node's disk is nearly full.
func (t *RaftTransport) SetFull(full bool) { t.full.Store(full) }

// SetServers gives the transport a function that lists the group's members as the local raft knows them.
func (t *RaftTransport) SetServers(of func() []raft.Server) { t.servers.Store(&of) }

// candidate is the ID under which the local raft judges a candidate. Raft gives no vote to a node that
// is no voter in the local configuration. A follower that was away while members changed has an old
// configuration, and the group may need its vote for a majority. So the transport presents an unknown
// candidate as a known voter, and only the logs decide.
func (t *RaftTransport) candidate(id raft.ServerID) raft.ServerID {
	of := t.servers.Load()
	if of == nil || mutant.On(mutant.StrangerRefused) {
		return id
	}
	known := id
	for _, s := range (*of)() {
		switch {
		case s.Suffrage != raft.Voter:
		case s.ID == id:
			return id
		case known == id:
			known = s.ID
		}
	}
	return known
}

// Progress is what a follower last answered to this node; the zero value if it
// never did.
func (t *RaftTransport) Progress(id raft.ServerID) Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.progress[id]
}

// Consumer is where raft takes its messages from.
func (t *RaftTransport) Consumer() <-chan raft.RPC { return t.rpc }

// LocalAddr is the node's name: addresses are looked up when dialling.
func (t *RaftTransport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(t.peers.o.NodeID) }

// EncodePeer is the server's address as bytes.
func (t *RaftTransport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte {
	return []byte(addr)
}

// DecodePeer is the inverse of EncodePeer.
func (t *RaftTransport) DecodePeer(b []byte) raft.ServerAddress { return raft.ServerAddress(b) }

// SetHeartbeatHandler does nothing; see the type's comment.
func (t *RaftTransport) SetHeartbeatHandler(fast func(raft.RPC)) {
	if mutant.On(mutant.HeartbeatFastPath) {
		t.fast.Store(&fast)
	}
}

// AppendEntriesPipeline is not supported; see the type's comment.
func (t *RaftTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// AppendEntries sends entries, or a heartbeat if there are none. It may send
// fewer than it was given and cuts args.Entries to those; raft then sends the
// rest by itself.
func (t *RaftTransport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if last := len(args.Entries) - 1; last >= 0 && args.Entries[last].Term > args.Term {
		return errDeposed
	}
	// Raft leaves everything about the log out of its heartbeats.
	heartbeat := len(args.Entries) == 0 && args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0
	if heartbeat {
		if a, together := t.heartbeatTogether(id, args); together {
			if a.err != nil {
				return a.err
			}
			*resp = appendResponse(id, a.answer)
			return nil
		}
	} else if len(args.Entries) == 0 {
		if t.rest(id, args); t.spare(id, args) {
			*resp = appendResponse(id, answer{term: args.Term, last: args.PrevLogEntry, flags: flagSuccess})
			return nil
		}
	}
	buf := getBuffer(appendSize(args))
	defer putBuffer(buf)
	b := appendGroup(*buf, t.group)
	b, n := appendAppend(b, args)
	*buf = b
	args.Entries = args.Entries[:n]
	class, timeout := classControl, t.o.Timeout
	if n > 0 {
		class, timeout = classEntries, t.o.AppendTimeout+onTheWay(len(b))
	}
	a, err := t.call(class, id, api.KindRaftAppend, b, timeout)
	if err != nil {
		return err
	}
	if n > 0 && a.flags&flagSuccess != 0 && t.o.Durable != nil {
		if err := t.o.Durable(args.Entries[n-1].Index, t.ctx.Done()); err != nil {
			return err
		}
	}
	t.note(id, a, func(p *Progress) {
		if heartbeat {
			p.toldTerm = 0 // it does not say what the follower knows
			return
		}
		p.Appends++
		p.matched, p.matchedTerm = 0, 0
		if !p.Success {
			return
		}
		// The answer's last index is from before the entries.
		p.LastIndex = max(p.LastIndex, lastOf(args))
		if a.term == args.Term {
			p.matched, p.matchedTerm = lastOf(args), args.Term
		}
	})
	*resp = appendResponse(id, a)
	return nil
}

// onTheWay is how long a message may take to arrive over a thin line: the largest has a
// minute, as package wire gives a frame.
func onTheWay(bytes int) time.Duration {
	return time.Minute * time.Duration(bytes) / api.MaxFrameBytes
}

func appendResponse(id raft.ServerID, a answer) raft.AppendEntriesResponse {
	return raft.AppendEntriesResponse{
		RPCHeader:      header(id),
		Term:           a.term,
		LastLog:        a.last,
		Success:        a.flags&flagSuccess != 0,
		NoRetryBackoff: a.flags&flagNoRetryBackoff != 0,
	}
}

// spare says whether a message without entries can be left out, and counts it.
func (t *RaftTransport) spare(id raft.ServerID, args *raft.AppendEntriesRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.progress[id]
	if !p.knows(args, t.o.Timeout) {
		return false
	}
	p.Appends++
	t.progress[id] = p
	return true
}

// note takes a follower's answer into its progress.
func (t *RaftTransport) note(id raft.ServerID, a answer, more func(*Progress)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.progress[id]
	p.LastIndex, p.At, p.Success, p.Full = a.last, time.Now(), a.flags&flagSuccess != 0, a.flags&flagFull != 0
	more(&p)
	t.progress[id] = p
}

// progressed notes a follower's answer to a heartbeat that went with others.
func (t *RaftTransport) progressed(id raft.ServerID, term uint64, a *heartbeatAnswer) {
	t.note(id, a.answer, func(p *Progress) {
		if p.toldTerm = 0; p.Success && a.term == term {
			p.told, p.toldTerm, p.toldAt = a.commit, term, p.At
		}
	})
}

// lastOf is the index up to which a follower that accepts a message has the
// leader's log.
func lastOf(args *raft.AppendEntriesRequest) uint64 {
	return args.PrevLogEntry + uint64(len(args.Entries))
}

// RequestVote asks for a vote.
func (t *RaftTransport) RequestVote(id raft.ServerID, _ raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	a, err := t.call(classControl, id, api.KindRaftVote, appendVote(appendGroup(nil, t.group), args), t.o.Timeout)
	if err != nil {
		return err
	}
	*resp = raft.RequestVoteResponse{RPCHeader: header(id), Term: a.term, Granted: a.flags&flagSuccess != 0}
	return nil
}

// RequestPreVote asks whether a vote would be given.
func (t *RaftTransport) RequestPreVote(id raft.ServerID, _ raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	a, err := t.call(classControl, id, api.KindRaftPreVote, appendPreVote(appendGroup(nil, t.group), args), t.o.Timeout)
	if err != nil {
		return err
	}
	*resp = raft.RequestPreVoteResponse{RPCHeader: header(id), Term: a.term, Granted: a.flags&flagSuccess != 0}
	return nil
}

// TimeoutNow hands leadership over.
func (t *RaftTransport) TimeoutNow(id raft.ServerID, _ raft.ServerAddress, _ *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	if _, err := t.call(classControl, id, api.KindRaftTimeout, appendGroup(nil, t.group), t.o.Timeout); err != nil {
		return err
	}
	*resp = raft.TimeoutNowResponse{RPCHeader: header(id)}
	return nil
}

func header(id raft.ServerID) raft.RPCHeader {
	n, _ := SplitServerID(id)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(n)}
}

var errShut = errors.New("transport: group is stopped")

// errBuilding: who lacks entries cannot lead.
var errBuilding = errors.New("transport: the replica is being built and cannot lead")

// errDeposed: raft goes on sending for a moment after its leader was deposed, and
// its log may have entries of the next leader by then. A follower that took them
// under the old term would not know the term of its own log after a crash.
var errDeposed = errors.New("transport: the log has entries of a later leader")

// call sends one of raft's messages and reads the answer.
func (t *RaftTransport) call(c class, id raft.ServerID, kind api.Kind, body []byte, timeout time.Duration) (answer, error) {
	b, err := t.send(c, id, kind, body, timeout)
	if err != nil {
		return answer{}, err
	}
	return decodeAnswer(b)
}

func (t *RaftTransport) send(c class, id raft.ServerID, kind api.Kind, body []byte, timeout time.Duration) ([]byte, error) {
	if t.ctx.Err() != nil {
		return nil, errShut
	}
	node, incarnation := SplitServerID(id)
	ctx, cancel := context.WithTimeout(t.ctx, t.o.RoundTrip.Extend(timeout, 1))
	defer cancel()
	b, err := t.peers.call(ctx, c, node, incarnation, kind, body)
	if err != nil {
		return nil, err
	}
	if t.ctx.Err() != nil { // raft is being stopped because its disk cannot be trusted
		return nil, errShut
	}
	return b, nil
}

// serve answers one of raft's messages of another node.
func (t *RaftTransport) serve(ctx context.Context, from *peerInfo, kind api.Kind, body []byte) ([]byte, error) {
	if t.ctx.Err() != nil {
		return nil, errShut
	}
	id := t.idOf(from)
	if t.o.MayVote != nil && !t.o.MayVote() {
		switch kind {
		case api.KindRaftVote, api.KindRaftPreVote:
			return appendAnswer(nil, granted(0, false)), nil
		case api.KindRaftTimeout:
			return nil, errBuilding
		}
	}
	switch kind {
	case api.KindRaftAppend:
		req := &raft.AppendEntriesRequest{RPCHeader: header(id)}
		if err := decodeAppend(body, req); err != nil {
			return nil, err
		}
		if len(req.Entries) > 0 {
			if why := t.refuse.Load(); why != nil {
				return nil, *why
			}
			if t.o.Room != nil {
				t.o.Room(ctx)
			}
		}
		resp, err := t.toRaft(ctx, raft.RPC{Command: req})
		if err != nil {
			return nil, err
		}
		r, ok := resp.(*raft.AppendEntriesResponse)
		if !ok {
			return nil, fmt.Errorf("transport: raft answered %T", resp)
		}
		if n := len(req.Entries); n > 0 && r.Success && t.o.Durable != nil {
			// raft has skipped those that it had, from when this node led.
			if err := t.o.Durable(req.Entries[n-1].Index, t.ctx.Done()); err != nil {
				return nil, err
			}
		}
		if r.Success {
			t.learn(min(req.LeaderCommitIndex, lastOf(req)))
		}
		return appendAnswer(nil, t.appended(r)), nil
	case api.KindRaftVote:
		req := &raft.RequestVoteRequest{RPCHeader: header(id)}
		req.ID = []byte(t.candidate(id))
		if err := decodeVote(body, req); err != nil {
			return nil, err
		}
		resp, err := t.toRaft(ctx, raft.RPC{Command: req})
		if err != nil {
			return nil, err
		}
		r, ok := resp.(*raft.RequestVoteResponse)
		if !ok {
			return nil, fmt.Errorf("transport: raft answered %T", resp)
		}
		return appendAnswer(nil, granted(r.Term, r.Granted)), nil
	case api.KindRaftPreVote:
		req := &raft.RequestPreVoteRequest{RPCHeader: header(id)}
		req.ID = []byte(t.candidate(id))
		if err := decodePreVote(body, req); err != nil {
			return nil, err
		}
		resp, err := t.toRaft(ctx, raft.RPC{Command: req})
		if err != nil {
			return nil, err
		}
		r, ok := resp.(*raft.RequestPreVoteResponse)
		if !ok {
			return nil, fmt.Errorf("transport: raft answered %T", resp)
		}
		return appendAnswer(nil, granted(r.Term, r.Granted)), nil
	case api.KindRaftTimeout:
		if len(body) != 0 {
			return nil, bodyError("timeout-now has %d bytes too many", len(body))
		}
		if why := t.refuse.Load(); why != nil {
			return nil, *why // a node that cannot write should not lead
		}
		if _, err := t.toRaft(ctx, raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header(id)}}); err != nil {
			return nil, err
		}
		return appendAnswer(nil, answer{flags: flagSuccess}), nil
	case api.KindRaftSnapshot:
		return t.servePiece(ctx, from, body)
	default:
		return nil, fmt.Errorf("transport: kind %d is not raft's", kind)
	}
}

// idOf is how a node is called in this group's configuration.
func (t *RaftTransport) idOf(from *peerInfo) raft.ServerID {
	if t.o.PlainIDs {
		return ServerID(from.Node, "")
	}
	return ServerID(from.Node, from.Incarnation)
}

// appended is raft's answer to entries or a heartbeat, as it is sent.
func (t *RaftTransport) appended(r *raft.AppendEntriesResponse) answer {
	a := answer{term: r.Term, last: r.LastLog}
	if r.Success {
		a.flags |= flagSuccess
	}
	if r.NoRetryBackoff {
		a.flags |= flagNoRetryBackoff
	}
	if t.full.Load() {
		a.flags |= flagFull
	}
	return a
}

// learn raises told.
func (t *RaftTransport) learn(commit uint64) {
	for {
		old := t.told.Load()
		if commit <= old || t.told.CompareAndSwap(old, commit) {
			return
		}
	}
}

func granted(term uint64, yes bool) answer {
	a := answer{term: term}
	if yes {
		a.flags = flagSuccess
	}
	return a
}

// toRaft gives a message to raft's main loop and waits for what it says.
func (t *RaftTransport) toRaft(ctx context.Context, rpc raft.RPC) (any, error) {
	ch, err := t.hand(ctx, rpc)
	if err != nil {
		return nil, err
	}
	return t.answered(ctx, ch)
}

// offer is hand without waiting. The answer's channel is nil if the main loop is
// busy, and rpc is to be handed over then.
func (t *RaftTransport) offer(rpc raft.RPC) (raft.RPC, <-chan raft.RPCResponse) {
	if t.fast.Load() != nil {
		return rpc, nil
	}
	ch := make(chan raft.RPCResponse, 1)
	rpc.RespChan = ch
	select {
	case t.rpc <- rpc:
		return rpc, ch
	default:
		return rpc, nil
	}
}

// hand gives a message to raft's main loop, which answers it on the channel.
func (t *RaftTransport) hand(ctx context.Context, rpc raft.RPC) (<-chan raft.RPCResponse, error) {
	ch := make(chan raft.RPCResponse, 1)
	rpc.RespChan = ch
	if fast := t.fast.Load(); fast != nil {
		if q, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && q.PrevLogEntry == 0 && q.PrevLogTerm == 0 && len(q.Entries) == 0 && q.LeaderCommitIndex == 0 {
			(*fast)(rpc)
			return ch, nil
		}
	}
	select {
	case t.rpc <- rpc:
		return ch, nil
	case <-t.ctx.Done():
		return nil, errShut
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// answered waits for raft's answer to what hand gave to it.
func (t *RaftTransport) answered(ctx context.Context, ch <-chan raft.RPCResponse) (any, error) {
	select {
	case r := <-ch:
		if t.ctx.Err() != nil {
			return nil, errShut
		}
		return r.Response, r.Error
	case <-t.ctx.Done():
		return nil, errShut
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// buffers holds the memory that appends are encoded in; Call copies them.
var buffers = sync.Pool{New: func() any { b := make([]byte, 0, 4<<10); return &b }}

func getBuffer(size int) *[]byte {
	b := buffers.Get().(*[]byte)
	if cap(*b) < size {
		*b = make([]byte, 0, size)
	}
	*b = (*b)[:0]
	return b
}

func putBuffer(b *[]byte) {
	if cap(*b) <= 1<<20 {
		buffers.Put(b)
	}
}
