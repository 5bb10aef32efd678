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

// ServerID returns a node's ID in raft's configurations: the node ID, and the incarnation if one is known. A node
// that lost its data returns as a different server, so it cannot vote twice in one term.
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

// SnapshotReceiver receives a group's snapshot before raft learns of it, so that raft's main loop is not blocked
// during the transfer.
type SnapshotReceiver interface {
	// Ready returns an error if it is already known that a snapshot would be rejected.
	Ready() error
	// ReceiveSnapshot starts a transfer. meta is the request that raft gets at the end.
	ReceiveSnapshot(meta *raft.InstallSnapshotRequest) (Staging, error)
}

// Staging is a snapshot that is being received. One goroutine at a time uses it.
type Staging interface {
	io.Writer
	// Finish is called after the last write. Raft copies the returned reader into its snapshot store. The receiver
	// defines the reader's content.
	Finish() (io.Reader, error)
	// Release is called exactly once, as the last call, whether or not the transfer succeeded.
	Release()
}

// RaftTransport implements one group's raft.Transport over the node's shared connections.
//
// Raft treats each group as if it had the network to itself. The transport reduces the cost of that in AppendEntries,
// which handles three cases:
//
//  1. Entries are sent in one message of at most maxAppendBytes. AppendEntriesPipeline is deliberately unsupported:
//     with one message in flight per follower, the entries that arrive meanwhile are batched into the next.
//  2. Heartbeats are coalesced with those of other groups (heartbeatQueue).
//  3. A message with only the commit index is elided if the follower already knows it. In an idle group the call also
//     blocks until there is a new entry (quiesce.go).
//
// Invariants:
//
//   - An acknowledgment of entries reaches the leader's raft only when they are durable on both the follower and the
//     leader (RaftOptions.Durable).
//   - A response that the transport synthesizes repeats only what the follower has recently confirmed in the same
//     term.
//   - Every message, including heartbeats, reaches raft's main loop through Consumer. SetHeartbeatHandler
//     deliberately does nothing. With raft's fast path, the term can rise on this package's goroutine while a deposed
//     leader's main loop still accepts entries, and replicas diverge permanently (hashicorp/raft issue 695).
//   - Raft gets no commit index beyond the end of a message. It would commit up to the end of its own log, whose
//     later entries may be those of a deposed leader.
//   - After Shut no message is sent or delivered.
type RaftTransport struct {
	peers *Peers
	group placement.GroupID
	o     RaftOptions

	rpc    chan raft.RPC
	ctx    context.Context // canceled by Shut
	cancel context.CancelFunc

	servers atomic.Pointer[func() []raft.Server] // nil until raft runs

	// rejectErr, if set, is the error with which entries are rejected.
	rejectErr atomic.Pointer[error]
	full      atomic.Bool // this node's disk is nearly full

	// fast is raft's heartbeat fast path. Only the injected bug mutant.HeartbeatFastPath sets it; see the type's
	// comment.
	fast atomic.Pointer[func(raft.RPC)]

	// knownCommit is the highest commit index that this replica's raft has received since it started.
	knownCommit atomic.Uint64

	mu       sync.Mutex
	streams  map[streamKey]*stream      // guarded by mu; snapshots being received
	progress map[raft.ServerID]Progress // guarded by mu
	stored   uint64                     // guarded by mu; the last log index; see Stored
	wake     chan struct{}              // guarded by mu; closed by Stored; nil: nothing is quiesced
}

// Progress is a follower's state as of its last response.
type Progress struct {
	LastIndex uint64    // of its log
	At        time.Time // when it responded
	Success   bool      // it accepted the request
	Full      bool      // its disk is nearly full
	Appends   uint64    // completed AppendEntries calls, excluding heartbeats

	// The state for isUpToDate. The follower's log matches the leader's up to matched.
	matched, matchedTerm       uint64
	knownCommit, heartbeatTerm uint64 // heartbeatResponse.commit, and that heartbeat's term
	heartbeatAt                time.Time
}

var (
	_ raft.Transport   = (*RaftTransport)(nil)
	_ raft.WithPreVote = (*RaftTransport)(nil)
)

// RaftOptions configures one group's transport.
type RaftOptions struct {
	// Timeout is how long a message without entries may take. Zero means 1 s.
	Timeout time.Duration
	// RoundTrip extends the timeouts of messages.
	RoundTrip placement.RoundTrip
	// AppendTimeout is how long a message with entries may take, including a slow follower's fsync but excluding the
	// transfer time. Zero means 10 s.
	AppendTimeout time.Duration
	// HeartbeatEvery is the interval of coalesced heartbeats. Zero disables coalescing.
	HeartbeatEvery time.Duration
	// InstallTimeout is how long a follower may take to install a snapshot
	// after the last byte. Zero means 2 min.
	InstallTimeout time.Duration
	// PlainIDs means that the group's server IDs have no incarnations.
	PlainIDs bool
	// Durable waits until this node's log is on disk up to index. The transport calls it before it passes a
	// follower's acknowledgment to raft, and before it sends one. Nil means that StoreLogs is synchronous.
	Durable func(index uint64, cancel <-chan struct{}) error
	// AwaitCapacity blocks until this replica can accept more entries, or ctx ends. May be nil.
	AwaitCapacity func(ctx context.Context)
	// MayVote reports whether this replica may grant votes and accept a leadership transfer. Nil means that it may.
	MayVote func() bool
	// MayQuiesce reports whether replication may quiesce while the group is idle (quiesce.go). A caller that sets it
	// must call Stored after every append. Nil means never.
	MayQuiesce func() bool
	// Receiver receives snapshots. If it is nil, they are received into memory, up to MaxMemorySnapshot.
	Receiver SnapshotReceiver
}

// Raft creates the transport for one group of this node. The group must not have one already. Close releases it.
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

// Shut stops messages in both directions, without waiting. Calls fail, and raft's remaining responses are not sent.
func (t *RaftTransport) Shut() {
	t.cancel()
	t.peers.mu.Lock()
	defer t.peers.mu.Unlock()
	if t.peers.groups[t.group] == t {
		delete(t.peers.groups, t.group)
	}
}

// Close calls Shut and aborts the snapshots that are being received. Raft calls it at the end of its shutdown.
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

// RejectEntries makes this replica reject entries and snapshots with err, while heartbeats and votes continue. A nil
// err accepts them again.
func (t *RaftTransport) RejectEntries(err error) {
	if err == nil {
		t.rejectErr.Store(nil)
		return
	}
	t.rejectErr.Store(&err)
}

// SetFull sets whether this node's responses report a nearly full disk to the group's leader.
func (t *RaftTransport) SetFull(full bool) { t.full.Store(full) }

// SetServers gives the transport a function that lists the group's members as the local raft knows them.
func (t *RaftTransport) SetServers(of func() []raft.Server) { t.servers.Store(&of) }

// candidate returns the ID under which the local raft evaluates a candidate. Raft grants no vote to a node that is
// not a voter in the local configuration. A follower that missed a membership change has an old configuration, and
// the group may need its vote for a quorum. So the transport presents an unknown candidate as a known voter, and only
// the logs decide.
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

// Progress returns a follower's progress, or the zero value if it has never responded.
func (t *RaftTransport) Progress(id raft.ServerID) Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.progress[id]
}

// Consumer returns the channel on which raft receives messages.
func (t *RaftTransport) Consumer() <-chan raft.RPC { return t.rpc }

// LocalAddr returns the node ID. Network addresses are resolved when dialing.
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

// AppendEntries sends entries, or a heartbeat if there are none. It may send only a prefix and shorten args.Entries
// to it. Raft then sends the rest.
func (t *RaftTransport) AppendEntries(id raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if last := len(args.Entries) - 1; last >= 0 && args.Entries[last].Term > args.Term {
		return errDeposed
	}
	// Raft's heartbeats have no log position and no commit index.
	heartbeat := len(args.Entries) == 0 && args.PrevLogEntry == 0 && args.LeaderCommitIndex == 0
	if heartbeat {
		if a, coalesced := t.sendCoalesced(id, args); coalesced {
			if a.err != nil {
				return a.err
			}
			*resp = toAppendEntriesResponse(id, a.raftResponse)
			return nil
		}
	} else if len(args.Entries) == 0 {
		if t.quiesce(id, args); t.elide(id, args) {
			*resp = toAppendEntriesResponse(id, raftResponse{
				term: args.Term, last: args.PrevLogEntry, flags: flagSuccess,
			})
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
		class, timeout = classEntries, t.o.AppendTimeout+transferTime(len(b))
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
			p.heartbeatTerm = 0 // this response has no commit index
			return
		}
		p.Appends++
		p.matched, p.matchedTerm = 0, 0
		if !p.Success {
			return
		}
		// The response's last index does not include the new entries.
		p.LastIndex = max(p.LastIndex, lastOf(args))
		if a.term == args.Term {
			p.matched, p.matchedTerm = lastOf(args), args.Term
		}
	})
	*resp = toAppendEntriesResponse(id, a)
	return nil
}

// transferTime returns how long a message may take over a slow link. The largest gets a minute, as a frame does in
// package wire.
func transferTime(bytes int) time.Duration {
	return time.Minute * time.Duration(bytes) / api.MaxFrameBytes
}

func toAppendEntriesResponse(id raft.ServerID, a raftResponse) raft.AppendEntriesResponse {
	return raft.AppendEntriesResponse{
		RPCHeader:      header(id),
		Term:           a.term,
		LastLog:        a.last,
		Success:        a.flags&flagSuccess != 0,
		NoRetryBackoff: a.flags&flagNoRetryBackoff != 0,
	}
}

// elide reports whether a message without entries can be skipped. If so, it counts the message as completed.
func (t *RaftTransport) elide(id raft.ServerID, args *raft.AppendEntriesRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.progress[id]
	if !p.isUpToDate(args, t.o.Timeout) {
		return false
	}
	p.Appends++
	t.progress[id] = p
	return true
}

// note updates a follower's progress from a response.
func (t *RaftTransport) note(id raft.ServerID, a raftResponse, more func(*Progress)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.progress[id]
	p.LastIndex, p.At, p.Success, p.Full = a.last, time.Now(), a.flags&flagSuccess != 0, a.flags&flagFull != 0
	more(&p)
	t.progress[id] = p
}

// progressed updates a follower's progress from the response to a coalesced heartbeat.
func (t *RaftTransport) progressed(id raft.ServerID, term uint64, a *heartbeatResponse) {
	t.note(id, a.raftResponse, func(p *Progress) {
		if p.heartbeatTerm = 0; p.Success && a.term == term {
			p.knownCommit, p.heartbeatTerm, p.heartbeatAt = a.commit, term, p.At
		}
	})
}

// lastOf returns the index up to which a follower's log matches the leader's if it accepts the message.
func lastOf(args *raft.AppendEntriesRequest) uint64 {
	return args.PrevLogEntry + uint64(len(args.Entries))
}

// RequestVote requests a vote.
func (t *RaftTransport) RequestVote(id raft.ServerID, _ raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	a, err := t.call(classControl, id, api.KindRaftVote, appendVote(appendGroup(nil, t.group), args), t.o.Timeout)
	if err != nil {
		return err
	}
	*resp = raft.RequestVoteResponse{RPCHeader: header(id), Term: a.term, Granted: a.flags&flagSuccess != 0}
	return nil
}

// RequestPreVote requests a pre-vote.
func (t *RaftTransport) RequestPreVote(id raft.ServerID, _ raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	a, err := t.call(classControl, id, api.KindRaftPreVote, appendPreVote(appendGroup(nil, t.group), args), t.o.Timeout)
	if err != nil {
		return err
	}
	*resp = raft.RequestPreVoteResponse{RPCHeader: header(id), Term: a.term, Granted: a.flags&flagSuccess != 0}
	return nil
}

// TimeoutNow makes the target of a leadership transfer start an election.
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

// errBuilding rejects a leadership transfer to a replica that may lack entries.
var errBuilding = errors.New("transport: the replica is being built and cannot lead")

// errDeposed stops a deposed leader from sending. Raft keeps replicating briefly after it is deposed, and its log may
// already have entries of the next leader. A follower that accepted them under the old term would have entries newer
// than its stored term after a crash.
var errDeposed = errors.New("transport: the log has entries of a later leader")

// call sends a Raft message and decodes the response.
func (t *RaftTransport) call(c class, id raft.ServerID, kind api.Kind, body []byte, timeout time.Duration) (raftResponse, error) {
	b, err := t.send(c, id, kind, body, timeout)
	if err != nil {
		return raftResponse{}, err
	}
	return decodeRaftResponse(b)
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
	if t.ctx.Err() != nil { // raft may be stopping because its disk cannot be trusted
		return nil, errShut
	}
	return b, nil
}

// serve handles a Raft message from another node.
func (t *RaftTransport) serve(ctx context.Context, from *peerInfo, kind api.Kind, body []byte) ([]byte, error) {
	if t.ctx.Err() != nil {
		return nil, errShut
	}
	id := t.idOf(from)
	if t.o.MayVote != nil && !t.o.MayVote() {
		switch kind {
		case api.KindRaftVote, api.KindRaftPreVote:
			return appendRaftResponse(nil, granted(0, false)), nil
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
		if !mutant.On(mutant.CommitUnverified) {
			req.LeaderCommitIndex = min(req.LeaderCommitIndex, lastOf(req))
		}
		if len(req.Entries) > 0 {
			if why := t.rejectErr.Load(); why != nil {
				return nil, *why
			}
			if t.o.AwaitCapacity != nil {
				t.o.AwaitCapacity(ctx)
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
			// Raft skips entries that it already has. If this node wrote them asynchronously as leader, they may not
			// be durable yet.
			if err := t.o.Durable(req.Entries[n-1].Index, t.ctx.Done()); err != nil {
				return nil, err
			}
		}
		if r.Success {
			t.advanceKnownCommit(req.LeaderCommitIndex)
		}
		return appendRaftResponse(nil, t.fromAppendEntriesResponse(r)), nil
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
		return appendRaftResponse(nil, granted(r.Term, r.Granted)), nil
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
		return appendRaftResponse(nil, granted(r.Term, r.Granted)), nil
	case api.KindRaftTimeout:
		if len(body) != 0 {
			return nil, bodyError("timeout-now has %d bytes too many", len(body))
		}
		if why := t.rejectErr.Load(); why != nil {
			return nil, *why // a node that cannot write should not lead
		}
		if _, err := t.toRaft(ctx, raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header(id)}}); err != nil {
			return nil, err
		}
		return appendRaftResponse(nil, raftResponse{flags: flagSuccess}), nil
	case api.KindRaftSnapshot:
		return t.serveChunk(ctx, from, body)
	default:
		return nil, fmt.Errorf("transport: kind %d is not raft's", kind)
	}
}

// idOf returns a peer's server ID in this group's configuration.
func (t *RaftTransport) idOf(from *peerInfo) raft.ServerID {
	if t.o.PlainIDs {
		return ServerID(from.Node, "")
	}
	return ServerID(from.Node, from.Incarnation)
}

// fromAppendEntriesResponse converts raft's response to its wire form, and adds the disk state.
func (t *RaftTransport) fromAppendEntriesResponse(r *raft.AppendEntriesResponse) raftResponse {
	a := raftResponse{term: r.Term, last: r.LastLog}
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

// advanceKnownCommit raises knownCommit.
func (t *RaftTransport) advanceKnownCommit(commit uint64) {
	for {
		old := t.knownCommit.Load()
		if commit <= old || t.knownCommit.CompareAndSwap(old, commit) {
			return
		}
	}
}

func granted(term uint64, yes bool) raftResponse {
	a := raftResponse{term: term}
	if yes {
		a.flags = flagSuccess
	}
	return a
}

// toRaft submits a message to raft's main loop and waits for the response.
func (t *RaftTransport) toRaft(ctx context.Context, rpc raft.RPC) (any, error) {
	ch, err := t.submit(ctx, rpc)
	if err != nil {
		return nil, err
	}
	return t.awaitResponse(ctx, ch)
}

// trySubmit is submit without blocking. The returned channel is nil if the main loop is busy. The caller must then
// pass the returned RPC to submit.
func (t *RaftTransport) trySubmit(rpc raft.RPC) (raft.RPC, <-chan raft.RPCResponse) {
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

// submit passes a message to raft's main loop, which responds on the returned channel.
func (t *RaftTransport) submit(ctx context.Context, rpc raft.RPC) (<-chan raft.RPCResponse, error) {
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

// awaitResponse waits for raft's response to a submitted message.
func (t *RaftTransport) awaitResponse(ctx context.Context, ch <-chan raft.RPCResponse) (any, error) {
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

// buffers pools the encoding buffers of appends. They can be reused because Call copies the body.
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
