package shardgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/leader"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// confirmation is one round of leadership confirmation: the ReadIndex protocol of the Raft thesis, section 6.4. All
// reads that arrive before it begins share it.
//
// A deposed leader may not know that it was deposed, and would serve stale data. Leases would make safety depend on
// clocks. Raft's VerifyLeader counts non-voters and responses to earlier requests. So the leader queries a quorum
// itself before each linearizable read:
//
//  1. A read joins replica.next, the confirmation that has not begun. If there is none, the read creates one and
//     queues it for just enough voters to form a quorum with the leader.
//  2. The confirmation begins just before its first query is sent. begin records the term and the commit index (the
//     read index), and closes the confirmation to further reads.
//  3. Each voter responds whether its term is at most the recorded one. If a voter says no, fails or takes longer
//     than hedgeDelay, the leader queries the remaining voters too.
//  4. Once a quorum has said yes, decide checks that this node still leads the same term.
//  5. The reads proceed when the state machine has applied the read index.
//
// Invariants:
//
//   - A read joins only a confirmation that has not begun, so every response that counts was sent after the read
//     arrived.
//   - Only voters count, and only with the incarnation that is in the Raft configuration.
//   - A confirmation is decided exactly once.
//
// leader.Votes has the safety argument. Vote describes how a forwarded read skips the queries.
type confirmation struct {
	done chan struct{} // closed when the reads may proceed, or have failed
	err  error         // valid after done

	mu           sync.Mutex
	begun        bool          // guarded by mu; no more reads can join
	term, commit uint64        // guarded by mu; recorded by begin
	votes        leader.Votes  // guarded by mu
	remaining    []raft.Server // guarded by mu; voters not queried yet
	turn         uint32        // guarded by mu; replica.firstVoter when it was queued
	ended        bool          // guarded by mu; decided, by votes or by an error

	// joined holds the reads that wait through callback instead of in a goroutine. Both fields are guarded by
	// replica.mu until the confirmation begins.
	joined   []any
	callback JoinCallback
}

// JoinCallback completes the reads that joined a confirmation. snapshot reads their documents without waiting for
// transactions: it fails on a document that has an intent (fsm.ErrIntent).
type JoinCallback func(reads []any, snapshot func(keys []fsm.ReadKey) fsm.Snapshot, err error)

// hedgeDelay is how long the leader waits for the first voters before it queries the others too. A quorum suffices,
// and the saved requests outweigh the occasional wait for a voter that has just stopped.
const hedgeDelay = 5 * time.Millisecond

// maxCatchUp is how long joined reads wait for the state machine before they fail with ErrTimeout.
const maxCatchUp = 100 * time.Millisecond

// ReadIndex waits until the state machine has applied every write that was acknowledged before the call. It fails if
// this replica is not the leader or cannot confirm its leadership.
func (r *replica) ReadIndex(ctx context.Context) error {
	if _, err := r.term(ctx); err != nil {
		return err
	}
	return r.awaitConfirmation(ctx, r.joinConfirmation(nil))
}

// ConfirmationBatch sends the leadership confirmations that one read needs from several groups in one
// request. Without it, the first group's request leaves alone, and the others wait for its response.
// The zero value is ready for use.
//
// Confirmations of other reads can queue behind a batch. So its owner must call Send, and must not block
// before that.
type ConfirmationBatch struct {
	voters []raft.ServerID            // the voters that the batch queries
	peers  []*confirmPeer             // the peers that the batch has marked busy
	votes  map[placement.GroupID]Vote // follower votes that came with the read
}

// Send sends the confirmations.
func (b *ConfirmationBatch) Send() {
	for _, l := range b.peers {
		l.next()
	}
	b.voters, b.peers = nil, nil
}

func (b *ConfirmationBatch) queries(s raft.Server) bool {
	return b != nil && slices.Contains(b.voters, s.ID)
}

// queriedFirst returns the voters that the batch queries, and then the others.
func (b *ConfirmationBatch) queriedFirst(voters []raft.Server) []raft.Server {
	ordered := make([]raft.Server, 0, len(voters))
	for _, s := range voters {
		if b.queries(s) {
			ordered = append(ordered, s)
		}
	}
	return append(ordered, slices.DeleteFunc(voters, b.queries)...)
}

// joinConfirmation joins the next confirmation. A new one is sent with the batch, or at once if batch is nil.
func (r *replica) joinConfirmation(batch *ConfirmationBatch) *confirmation {
	r.mu.Lock()
	c, made := r.joinLocked()
	r.mu.Unlock()
	if made {
		r.queue(c, batch)
	}
	return c
}

func (r *replica) awaitConfirmation(ctx context.Context, c *confirmation) error {
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ErrTimeout
	case <-r.stop:
		return r.stopError()
	}
}

// Join is the asynchronous form of Snapshot. The replica calls the callback once for all reads of a confirmation,
// when they may proceed or have failed, so all callers must pass the same function. The callback runs on a goroutine
// of the transport or the state machine and must not block. Join returns false, and does not call it, if the replica
// is not serving as leader.
func (r *replica) Join(read any, response JoinCallback) bool {
	if !r.IsLeader() {
		return false
	}
	r.mu.Lock()
	if r.stopping {
		r.mu.Unlock()
		return false
	}
	c, made := r.joinLocked()
	c.joined, c.callback = append(c.joined, read), response
	r.mu.Unlock()
	if made {
		r.host.elastic.shortOps.Add(1)
		r.queue(c, nil)
	}
	return true
}

func (r *replica) joinLocked() (c *confirmation, made bool) {
	if r.next == nil {
		r.next, made = &confirmation{done: make(chan struct{})}, true
	}
	return r.next, made
}

// closeConfirmations fails the waiting reads and rejects new ones. It is called when the replica stops.
func (r *replica) closeConfirmations() {
	r.mu.Lock()
	r.stopping = true
	c := r.next
	r.mu.Unlock()
	if c != nil {
		r.decide(c, r.stopError())
	}
	r.applied.close()
}

// queue enqueues a new confirmation for just enough voters to form a quorum.
func (r *replica) queue(c *confirmation, batch *ConfirmationBatch) {
	voters, self := 0, false
	var others []raft.Server
	for _, s := range r.servers() {
		if s.Suffrage != raft.Voter && !mutant.On(mutant.LearnersConfirm) {
			continue
		}
		voters++
		if s.ID == r.self {
			self = true
		} else {
			others = append(others, s)
		}
	}
	votes, verdict := leader.NewVotes(voters, self)
	if verdict == leader.Won || mutant.On(mutant.ReadUnconfirmed) {
		if r.begin(c) {
			r.decide(c, nil)
		}
		return
	}
	need := votes.Need()
	// Start with the voters that responded last time, unless the batch already queries others.
	turn := r.firstVoter.Load()
	first := int(turn % uint32(len(others)))
	others = append(others[first:len(others):len(others)], others[:first]...)
	if slices.ContainsFunc(others[need:], batch.queries) {
		others = batch.queriedFirst(others)
		turn-- // a stale turn: if these voters fail, firstVoter does not advance
	}
	c.mu.Lock()
	c.turn, c.votes = turn, votes
	c.remaining = others[need:]
	c.mu.Unlock()
	r.queryVoters(c, others[:need], batch)
}

func (r *replica) queryVoters(c *confirmation, voters []raft.Server, batch *ConfirmationBatch) {
	for _, s := range voters {
		r.host.confirm.enqueue(s.ID, confirmQuery{confirmation: c, replica: r}, batch)
	}
}

// begin records the term and the commit index, unless an earlier call did. The caller is about to query a voter. It
// returns false if the confirmation is already decided.
func (r *replica) begin(c *confirmation) bool {
	r.mu.Lock()
	if r.next == c && !mutant.On(mutant.OldAnswersConfirm) {
		r.next = nil // later reads need a confirmation that begins after them
	}
	stopping := r.stopping
	r.mu.Unlock()
	if stopping {
		r.decide(c, r.stopError())
		return false
	}
	c.mu.Lock()
	if c.ended || c.begun {
		live := !c.ended
		c.mu.Unlock()
		return live
	}
	c.begun = true
	c.term = r.ready.Load()
	c.commit = r.raft.CommitIndex()
	leads := c.term != 0
	c.mu.Unlock()
	if !leads {
		r.decide(c, r.notLeader())
	}
	return leads
}

// queryRemaining queries the voters that were left out, because one of the first said no, failed or is slow. Later
// confirmations start with another voter.
func (r *replica) queryRemaining(c *confirmation) {
	c.mu.Lock()
	remaining, turn := c.remaining, c.turn
	c.remaining = nil
	if c.ended {
		remaining = nil
	}
	c.mu.Unlock()
	if len(remaining) > 0 {
		r.firstVoter.CompareAndSwap(turn, turn+1)
		r.queryVoters(c, remaining, nil)
	}
}

// recordVote counts one voter's response. A missing response counts as no.
func (r *replica) recordVote(c *confirmation, yes bool) {
	c.mu.Lock()
	verdict := c.votes.Vote(yes)
	c.mu.Unlock()
	switch verdict {
	case leader.Won:
		r.decide(c, nil)
	case leader.Lost:
		// No quorum confirmed the term. Nothing was read.
		r.decide(c, &NotLeaderError{Group: r.id})
	case leader.Open:
		if !yes {
			r.queryRemaining(c)
		}
	}
}

// decide completes a confirmation. Only the first call has an effect.
func (r *replica) decide(c *confirmation, err error) {
	r.mu.Lock()
	if r.next == c {
		r.next = nil
	}
	r.mu.Unlock()
	c.mu.Lock()
	if c.ended {
		c.mu.Unlock()
		return
	}
	c.ended = true
	term, commit := c.term, c.commit
	c.mu.Unlock()
	if err == nil && (r.raft.State() != raft.Leader || r.raft.CurrentTerm() != term || r.ready.Load() != term) {
		err = r.notLeader()
	}
	if err != nil || r.applied.load() >= commit {
		c.end(err)
		r.deliver(c, err)
		return
	}
	r.catchUp(c, commit)
}

// catchUp releases the reads when the state machine has applied the read index.
func (r *replica) catchUp(c *confirmation, commit uint64) {
	var delivered atomic.Bool
	deliverOnce := func(err error) {
		if delivered.CompareAndSwap(false, true) {
			r.deliver(c, err)
		}
	}
	var late *time.Timer
	if len(c.joined) > 0 {
		late = time.AfterFunc(maxCatchUp, func() { deliverOnce(ErrTimeout) })
	}
	r.applied.when(commit, func(reached bool) {
		var err error
		if !reached {
			err = r.stopError()
		}
		c.end(err)
		if late != nil {
			late.Stop()
		}
		deliverOnce(err)
	})
}

// end wakes the reads that wait in goroutines.
func (c *confirmation) end(err error) {
	c.err = err
	close(c.done)
}

// deliver calls the callback of the joined reads.
func (r *replica) deliver(c *confirmation, err error) {
	if len(c.joined) > 0 {
		c.callback(c.joined, r.tryRead, err)
	}
}

// confirmQuery is one confirmation's query to one voter.
type confirmQuery struct {
	confirmation *confirmation
	replica      *replica
}

// confirmer sends and serves the confirmation queries of all groups of a node. At most one request is in flight to
// each peer. Meanwhile the queries of all groups accumulate for the next request.
type confirmer struct {
	host   *Host
	served atomic.Uint64 // requests served for other nodes

	mu     sync.Mutex
	peers  map[raft.ServerID]*confirmPeer // guarded by mu
	closed bool                           // guarded by mu; no more goroutines are started
	bg     sync.WaitGroup                 // requests that must dial first
}

// confirmPeer sends the requests to one node. It has no goroutine. A request is sent by the goroutine that enqueues a
// query while the peer is idle, or by the one that handles the previous response.
type confirmPeer struct {
	c           *confirmer
	node        placement.NodeID
	incarnation string

	mu     sync.Mutex
	queue  []confirmQuery // guarded by mu; not sent yet
	sent   []confirmQuery // guarded by mu; in flight
	spare  []confirmQuery // guarded by mu; buffer for the next queue
	busy   bool           // guarded by mu; a request is in flight or about to be sent
	seq    uint64         // guarded by mu; sequence number of the request in flight
	slow   bool           // guarded by mu; that request has taken longer than hedgeDelay
	timer  *time.Timer    // guarded by mu; calls onTimeout for that request
	cancel func()         // guarded by mu; cancels that request
}

func newConfirmer(h *Host) *confirmer {
	return &confirmer{host: h, peers: make(map[raft.ServerID]*confirmPeer)}
}

func (c *confirmer) peer(to raft.ServerID) *confirmPeer {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.peers[to]
	if l == nil {
		l = &confirmPeer{c: c}
		l.node, l.incarnation = transport.SplitServerID(to)
		c.peers[to] = l
	}
	return l
}

// spawn runs f in a goroutine, unless the host has stopped.
func (c *confirmer) spawn(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.bg.Go(f)
	return true
}

// close cancels the requests in flight. The groups must have stopped.
func (c *confirmer) close() {
	c.mu.Lock()
	c.closed = true
	lanes := slices.Collect(maps.Values(c.peers))
	c.mu.Unlock()
	for _, l := range lanes {
		l.mu.Lock()
		seq, drop := l.seq, l.cancel
		l.mu.Unlock()
		if drop != nil {
			drop()
		}
		l.handleResponse(seq, nil, ErrStopped)
	}
	c.bg.Wait()
}

func (c *confirmer) enqueue(to raft.ServerID, q confirmQuery, batch *ConfirmationBatch) {
	l := c.peer(to)
	l.mu.Lock()
	l.queue = append(l.queue, q)
	busy, slow := l.busy, l.slow
	l.busy = true
	l.mu.Unlock()
	switch {
	case busy && slow:
		q.replica.queryRemaining(q.confirmation)
		return
	case !busy && batch == nil:
		l.next()
	case !busy:
		batch.peers = append(batch.peers, l)
	}
	if batch != nil && !slices.Contains(batch.voters, to) {
		batch.voters = append(batch.voters, to)
	}
}

// next sends the queued queries, if there are any. The caller has set busy.
func (l *confirmPeer) next() {
	for {
		l.mu.Lock()
		batch := l.queue
		l.queue, l.spare = l.spare[:0], nil
		if len(batch) == 0 {
			l.busy, l.spare = false, batch
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
		live := batch[:0]
		for _, q := range batch {
			if q.replica.begin(q.confirmation) {
				live = append(live, q)
			}
		}
		clear(batch[len(live):])
		if len(live) > 0 {
			l.send(live)
			return
		}
		l.mu.Lock()
		l.spare = live
		l.mu.Unlock()
	}
}

// send sends the queries in one request.
func (l *confirmPeer) send(qs []confirmQuery) {
	body := encodeQueries(qs)
	l.mu.Lock()
	l.seq++
	seq := l.seq
	l.sent, l.slow = qs, false
	if l.timer == nil {
		l.timer = time.AfterFunc(hedgeDelay, l.onTimeout)
	} else {
		l.timer.Reset(hedgeDelay)
	}
	l.mu.Unlock()
	h := l.c.host
	onResponse := func(response []byte, err error) { l.handleResponse(seq, response, err) }
	drop := h.cfg.Peers.CallAsync(l.node, l.incarnation, api.KindConfirm, body, onResponse)
	if drop != nil {
		l.mu.Lock()
		if l.seq == seq && l.sent != nil {
			l.cancel = drop
		}
		l.mu.Unlock()
		return
	}
	// There is no usable connection. Dialing blocks, so it needs a goroutine.
	if !l.c.spawn(func() {
		ctx, cancel := context.WithTimeout(h.ctx, h.cfg.RoundTrip.Extend(h.cfg.Timing.Heartbeat, 3))
		defer cancel()
		onResponse(h.cfg.Peers.CallIncarnation(ctx, l.node, l.incarnation, api.KindConfirm, body))
	}) {
		onResponse(nil, ErrStopped)
	}
}

// onTimeout handles a slow response. On the first timeout, all waiting confirmations query their remaining voters. On
// the second, the request is canceled.
func (l *confirmPeer) onTimeout() {
	l.mu.Lock()
	if l.sent == nil {
		l.mu.Unlock()
		return
	}
	seq, drop := l.seq, l.cancel
	if l.slow {
		l.mu.Unlock()
		if drop != nil {
			drop()
		}
		l.handleResponse(seq, nil, ErrTimeout)
		return
	}
	l.slow = true
	l.timer.Reset(l.c.host.cfg.RoundTrip.Extend(l.c.host.cfg.Timing.Heartbeat, 1))
	qs := append(slices.Clone(l.sent), l.queue...)
	l.mu.Unlock()
	for _, q := range qs {
		q.replica.queryRemaining(q.confirmation)
	}
}

// handleResponse counts a voter's verdicts. An error counts as no for every query.
func (l *confirmPeer) handleResponse(seq uint64, response []byte, err error) {
	l.mu.Lock()
	if l.seq != seq || l.sent == nil {
		l.mu.Unlock()
		return // already canceled
	}
	qs := l.sent
	l.sent, l.cancel, l.slow = nil, nil, false
	l.timer.Stop()
	l.mu.Unlock()
	var verdicts []byte
	if err == nil {
		verdicts, err = decodeVerdicts(response, len(qs))
	}
	for i, q := range qs {
		q.replica.recordVote(q.confirmation, err == nil && verdicts[i] == 1)
	}
	clear(qs)
	l.mu.Lock()
	l.spare = qs[:0]
	l.mu.Unlock()
	l.next()
}

// The bodies of a confirmation request and its response. All integers are big-endian.
//
//	request  | version u8 = 1 | count u32 | count × (group u32, term u64) |
//	response | version u8 = 1 | count u32 | count × verdict u8 |
//
// A verdict is 1 if the node runs a replica of the group whose term is at most the given one. The bodies do not
// identify the voter: the sender names the incarnation that it expects, and the transport compares that with the
// connection's handshake.
const (
	confirmVersion    = 1
	maxConfirmed      = 1 << 16
	confirmHead       = 1 + 4
	confirmQueryBytes = 4 + 8
)

func encodeQueries(qs []confirmQuery) []byte {
	b := make([]byte, 0, confirmHead+len(qs)*confirmQueryBytes)
	b = append(b, confirmVersion)
	b = binary.BigEndian.AppendUint32(b, uint32(len(qs)))
	for _, q := range qs {
		b = appendQuery(b, q.replica.id, q.confirmation.termOf())
	}
	return b
}

func appendQuery(b []byte, g placement.GroupID, term uint64) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(g))
	return binary.BigEndian.AppendUint64(b, term)
}

// termOf returns the term of a confirmation that has begun.
func (c *confirmation) termOf() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term
}

func decodeVerdicts(b []byte, n int) ([]byte, error) {
	if len(b) != confirmHead+n || b[0] != confirmVersion || binary.BigEndian.Uint32(b[1:]) != uint32(n) {
		return nil, errors.New("shardgroup: confirmation answer is damaged")
	}
	return b[confirmHead:], nil
}

// serve responds to another node's confirmation request.
func (c *confirmer) serve(_ context.Context, _ placement.NodeID, body []byte) ([]byte, error) {
	if len(body) < confirmHead || body[0] != confirmVersion {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: "confirmation of another version, or damaged"}
	}
	n := binary.BigEndian.Uint32(body[1:])
	body = body[confirmHead:]
	if n > maxConfirmed || uint64(n)*confirmQueryBytes != uint64(len(body)) {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("confirmation claims %d questions in %d bytes", n, len(body))}
	}
	response := make([]byte, 0, confirmHead+int(n))
	response = append(response, confirmVersion)
	response = binary.BigEndian.AppendUint32(response, n)
	for ; len(body) > 0; body = body[confirmQueryBytes:] {
		g := placement.GroupID(binary.BigEndian.Uint32(body))
		term := binary.BigEndian.Uint64(body[4:])
		verdict := byte(0)
		if r := c.host.replica(g); r != nil && r.check() == nil && r.raft.CurrentTerm() <= term {
			verdict = 1
		}
		response = append(response, verdict)
	}
	c.served.Add(1)
	return response, nil
}
