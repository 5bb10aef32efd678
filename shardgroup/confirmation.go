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

// confirmation proves that this node still leads a term. All reads that arrived
// before it began share it.
//
// Its life: a read that finds none to join makes one, and queues it for as many
// voters as a majority needs. Further reads join it until it is sent to the first
// voter: then it begins. The voters' answers decide it. Its reads go on when the
// machine has applied the commit index that was noted at the beginning.
//
// leader.Votes has the argument.
type confirmation struct {
	done chan struct{} // closed when its reads may go on
	err  error         // valid after done

	mu           sync.Mutex
	begun        bool          // guarded by mu; nobody joins any more
	term, commit uint64        // guarded by mu; noted when it began
	votes        leader.Votes  // guarded by mu
	rest         []raft.Server // guarded by mu; voters not asked yet
	turn         uint32        // guarded by mu; which voter came first
	ended        bool          // guarded by mu; decided, by votes or without

	// Reads that do not wait in a goroutine of their own; guarded by replica.mu
	// until the confirmation has begun.
	joined []any
	answer Joined
}

// Joined answers reads that have joined a confirmation. snapshot gives their documents
// without waiting for transactions: it refuses those with an intent (fsm.ErrIntent).
type Joined func(reads []any, snapshot func(keys []fsm.ReadKey) fsm.Snapshot, err error)

// askRestAfter is how long the first voters asked have before the others are
// asked too. A majority is enough, and each saved request is worth more than the
// wait for a voter that has just stopped.
const askRestAfter = 5 * time.Millisecond

// maxCatchUp is how long joined reads wait for the machine before they fail with
// ErrTimeout.
const maxCatchUp = 100 * time.Millisecond

// ReadIndex returns when the machine holds everything that was acknowledged
// before the call. It fails on a replica that does not lead, or that cannot
// prove it.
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
	voters []raft.ServerID            // that the batch queries
	lanes  []*confirmLane             // that the batch has made busy
	votes  map[placement.GroupID]Vote // that the read has brought
}

// Send sends the confirmations.
func (b *ConfirmationBatch) Send() {
	for _, l := range b.lanes {
		l.next()
	}
	b.voters, b.lanes = nil, nil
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

// joinConfirmation joins the next confirmation. A new one leaves with the batch, or at once if that is nil.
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

// Join is Snapshot for a read that has no goroutine to wait in. The replica calls
// answer once for all reads of a confirmation, when they may read or have failed.
// So all callers pass the same function. It runs on a goroutine of the transport
// or of the machine and must not wait. False: the replica does not serve as
// leader, and does not call answer.
func (r *replica) Join(read any, answer Joined) bool {
	if !r.IsLeader() {
		return false
	}
	r.mu.Lock()
	if r.stopping {
		r.mu.Unlock()
		return false
	}
	c, made := r.joinLocked()
	c.joined, c.answer = append(c.joined, read), answer
	r.mu.Unlock()
	if made {
		r.host.elastic.short.Add(1)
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

// closeConfirmations fails the joined reads that still wait, and admits no more:
// the replica stops.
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

// queue puts a new confirmation before as many voters as it takes.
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
	// Begin with the voters that were good last time, unless the batch already queries others.
	turn := r.favour.Load()
	first := int(turn % uint32(len(others)))
	others = append(others[first:len(others):len(others)], others[:first]...)
	if slices.ContainsFunc(others[need:], batch.queries) {
		others = batch.queriedFirst(others)
		turn-- // a past turn: if these voters fail, the group keeps its own choice
	}
	c.mu.Lock()
	c.turn, c.votes = turn, votes
	c.rest = others[need:]
	c.mu.Unlock()
	r.ask(c, others[:need], batch)
}

func (r *replica) ask(c *confirmation, voters []raft.Server, batch *ConfirmationBatch) {
	for _, s := range voters {
		r.host.confirm.ask(s.ID, question{confirmation: c, replica: r}, batch)
	}
}

// begin notes the term and the commit index, unless an earlier call did. The
// caller is about to ask a voter. False: the confirmation is decided already.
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

// askRest asks the voters that have not been asked: one of the first said no,
// did not answer, or takes too long. The next confirmations begin with another one.
func (r *replica) askRest(c *confirmation) {
	c.mu.Lock()
	rest, turn := c.rest, c.turn
	c.rest = nil
	if c.ended {
		rest = nil
	}
	c.mu.Unlock()
	if len(rest) > 0 {
		r.favour.CompareAndSwap(turn, turn+1)
		r.ask(c, rest, nil)
	}
}

// voted counts one voter's answer; no answer is a no.
func (r *replica) voted(c *confirmation, yes bool) {
	c.mu.Lock()
	verdict := c.votes.Vote(yes)
	c.mu.Unlock()
	switch verdict {
	case leader.Won:
		r.decide(c, nil)
	case leader.Lost:
		// No majority answered that it knows no later term. Nothing was read.
		r.decide(c, &NotLeaderError{Group: r.id})
	case leader.Open:
		if !yes {
			r.askRest(c)
		}
	}
}

// decide ends a confirmation, once.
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

// catchUp lets the reads go on when the machine has caught up.
func (r *replica) catchUp(c *confirmation, commit uint64) {
	var told atomic.Bool
	tell := func(err error) {
		if told.CompareAndSwap(false, true) {
			r.deliver(c, err)
		}
	}
	var late *time.Timer
	if len(c.joined) > 0 {
		late = time.AfterFunc(maxCatchUp, func() { tell(ErrTimeout) })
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
		tell(err)
	})
}

// end wakes the reads that wait in goroutines.
func (c *confirmation) end(err error) {
	c.err = err
	close(c.done)
}

// deliver answers the reads that have joined.
func (r *replica) deliver(c *confirmation, err error) {
	if len(c.joined) > 0 {
		c.answer(c.joined, r.tryRead, err)
	}
}

// question is what one confirmation asks one voter.
type question struct {
	confirmation *confirmation
	replica      *replica
}

// confirmer asks the voters. One request at a time is on its way to each node;
// meanwhile the questions of all groups collect for the next one.
type confirmer struct {
	host   *Host
	served atomic.Uint64 // requests of other nodes answered

	mu     sync.Mutex
	lanes  map[raft.ServerID]*confirmLane // guarded by mu
	closed bool                           // guarded by mu; no goroutine is started any more
	bg     sync.WaitGroup                 // requests that make a connection
}

// confirmLane sends the requests to one node. It has no goroutine: the asker sends
// a request, or the goroutine that has brought the last answer.
type confirmLane struct {
	c           *confirmer
	node        placement.NodeID
	incarnation string

	mu     sync.Mutex
	queue  []question  // guarded by mu; not sent yet
	sent   []question  // guarded by mu; on its way
	spare  []question  // guarded by mu; for the next queue
	busy   bool        // guarded by mu; a request is on its way, or about to be sent
	flight uint64      // guarded by mu; number of the request on its way
	slow   bool        // guarded by mu; it has taken longer than askRestAfter
	timer  *time.Timer // guarded by mu; of the request on its way
	drop   func()      // guarded by mu; gives up the request on its way
}

func newConfirmer(h *Host) *confirmer {
	return &confirmer{host: h, lanes: make(map[raft.ServerID]*confirmLane)}
}

func (c *confirmer) lane(to raft.ServerID) *confirmLane {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.lanes[to]
	if l == nil {
		l = &confirmLane{c: c}
		l.node, l.incarnation = transport.SplitServerID(to)
		c.lanes[to] = l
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

// close gives up what is on its way; the groups have stopped.
func (c *confirmer) close() {
	c.mu.Lock()
	c.closed = true
	lanes := slices.Collect(maps.Values(c.lanes))
	c.mu.Unlock()
	for _, l := range lanes {
		l.mu.Lock()
		flight, drop := l.flight, l.drop
		l.mu.Unlock()
		if drop != nil {
			drop()
		}
		l.answered(flight, nil, ErrStopped)
	}
	c.bg.Wait()
}

func (c *confirmer) ask(to raft.ServerID, q question, batch *ConfirmationBatch) {
	l := c.lane(to)
	l.mu.Lock()
	l.queue = append(l.queue, q)
	busy, slow := l.busy, l.slow
	l.busy = true
	l.mu.Unlock()
	switch {
	case busy && slow:
		q.replica.askRest(q.confirmation)
		return
	case !busy && batch == nil:
		l.next()
	case !busy:
		batch.lanes = append(batch.lanes, l)
	}
	if batch != nil && !slices.Contains(batch.voters, to) {
		batch.voters = append(batch.voters, to)
	}
}

// next sends what is queued, if anything is. The caller has set busy.
func (l *confirmLane) next() {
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

// send puts the questions on their way.
func (l *confirmLane) send(qs []question) {
	body := encodeQuestions(qs)
	l.mu.Lock()
	l.flight++
	flight := l.flight
	l.sent, l.slow = qs, false
	if l.timer == nil {
		l.timer = time.AfterFunc(askRestAfter, l.late)
	} else {
		l.timer.Reset(askRestAfter)
	}
	l.mu.Unlock()
	h := l.c.host
	answered := func(answer []byte, err error) { l.answered(flight, answer, err) }
	drop := h.cfg.Peers.Ask(l.node, l.incarnation, api.KindConfirm, body, answered)
	if drop != nil {
		l.mu.Lock()
		if l.flight == flight && l.sent != nil {
			l.drop = drop
		}
		l.mu.Unlock()
		return
	}
	// There is no connection, and making one takes a while.
	if !l.c.spawn(func() {
		ctx, cancel := context.WithTimeout(h.ctx, h.cfg.RoundTrip.Extend(h.cfg.Timing.Heartbeat, 3))
		defer cancel()
		answered(h.cfg.Peers.CallIncarnation(ctx, l.node, l.incarnation, api.KindConfirm, body))
	}) {
		answered(nil, ErrStopped)
	}
}

// late runs when an answer takes long. The first time, all waiting confirmations
// ask their other voters. The second time, the request is given up.
func (l *confirmLane) late() {
	l.mu.Lock()
	if l.sent == nil {
		l.mu.Unlock()
		return
	}
	flight, drop := l.flight, l.drop
	if l.slow {
		l.mu.Unlock()
		if drop != nil {
			drop()
		}
		l.answered(flight, nil, ErrTimeout)
		return
	}
	l.slow = true
	l.timer.Reset(l.c.host.cfg.RoundTrip.Extend(l.c.host.cfg.Timing.Heartbeat, 1))
	qs := append(slices.Clone(l.sent), l.queue...)
	l.mu.Unlock()
	for _, q := range qs {
		q.replica.askRest(q.confirmation)
	}
}

// answered takes a voter's answers, or why there are none.
func (l *confirmLane) answered(flight uint64, answer []byte, err error) {
	l.mu.Lock()
	if l.flight != flight || l.sent == nil {
		l.mu.Unlock()
		return // given up already
	}
	qs := l.sent
	l.sent, l.drop, l.slow = nil, nil, false
	l.timer.Stop()
	l.mu.Unlock()
	var verdicts []byte
	if err == nil {
		verdicts, err = decodeVerdicts(answer, len(qs))
	}
	for i, q := range qs {
		q.replica.voted(q.confirmation, err == nil && verdicts[i] == 1)
	}
	clear(qs)
	l.mu.Lock()
	l.spare = qs[:0]
	l.mu.Unlock()
	l.next()
}

// Body of a confirmation, and of its answer. All integers are big-endian.
//
//	request | version u8 = 1 | count u32 | count × (group u32, term u64) |
//	answer  | version u8 = 1 | count u32 | count × verdict u8 |
//
// A verdict is 1 if the replica runs here and its term is not above the one
// asked about. Who is asked is a matter of the connection: the asker names
// the incarnation it means, and the connection's hello tells who answers.
const (
	confirmVersion  = 1
	maxConfirmed    = 1 << 16
	confirmHead     = 1 + 4
	confirmQuestion = 4 + 8
)

func encodeQuestions(qs []question) []byte {
	b := make([]byte, 0, confirmHead+len(qs)*confirmQuestion)
	b = append(b, confirmVersion)
	b = binary.BigEndian.AppendUint32(b, uint32(len(qs)))
	for _, q := range qs {
		b = appendQuestion(b, q.replica.id, q.confirmation.termOf())
	}
	return b
}

func appendQuestion(b []byte, g placement.GroupID, term uint64) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(g))
	return binary.BigEndian.AppendUint64(b, term)
}

// termOf is the term of a confirmation that has begun.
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

// serve answers another node's questions.
func (c *confirmer) serve(_ context.Context, _ placement.NodeID, body []byte) ([]byte, error) {
	if len(body) < confirmHead || body[0] != confirmVersion {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: "confirmation of another version, or damaged"}
	}
	n := binary.BigEndian.Uint32(body[1:])
	body = body[confirmHead:]
	if n > maxConfirmed || uint64(n)*confirmQuestion != uint64(len(body)) {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("confirmation claims %d questions in %d bytes", n, len(body))}
	}
	answer := make([]byte, 0, confirmHead+int(n))
	answer = append(answer, confirmVersion)
	answer = binary.BigEndian.AppendUint32(answer, n)
	for ; len(body) > 0; body = body[confirmQuestion:] {
		g := placement.GroupID(binary.BigEndian.Uint32(body))
		term := binary.BigEndian.Uint64(body[4:])
		verdict := byte(0)
		if r := c.host.replica(g); r != nil && r.check() == nil && r.raft.CurrentTerm() <= term {
			verdict = 1
		}
		answer = append(answer, verdict)
	}
	c.served.Add(1)
	return answer, nil
}
