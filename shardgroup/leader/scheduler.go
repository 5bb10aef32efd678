package leader

import (
	"cmp"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Limits configures a Scheduler. Zero means the default.
type Limits struct {
	// Commands and Bytes bound one entry.
	Commands int
	Bytes    int
	// A second entry starts while one is in flight only if Second commands or SecondBytes bytes are queued. With
	// fewer, it is better to wait for the first entry's callers and fill the next entry together.
	Second      int
	SecondBytes int
	// Queue and QueueBytes bound the queued and fenced commands.
	Queue      int
	QueueBytes int
	// Defer is how long a deferred command waits for an entry to join.
	Defer time.Duration
	// Fence is how long a fence lasts if its coordinator fails. Writes are blocked for that long. A read that needs
	// longer fails and is retried.
	Fence time.Duration
	// RoundTrip extends Fence by FenceRoundTrips.
	RoundTrip placement.RoundTrip
}

// FenceRoundTrips is how many round trips a consistent snapshot may take: three for the fence and the entries in
// flight, five for each of two rounds of status requests, and three to close the timestamp.
const FenceRoundTrips = 16

func (l Limits) withDefaults() Limits {
	def := func(v *int, d int) {
		if *v == 0 {
			*v = d
		}
	}
	def(&l.Commands, 256)
	def(&l.Bytes, 512<<10)
	def(&l.Second, 16)
	def(&l.SecondBytes, 64<<10)
	def(&l.Queue, 32768)
	def(&l.QueueBytes, 64<<20)
	l.Defer = cmp.Or(l.Defer, 10*time.Millisecond)
	l.Fence = cmp.Or(l.Fence, 500*time.Millisecond)
	return l
}

const (
	// entriesInFlight is enough to keep the disk busy while the next entry fills. More would only make entries
	// smaller.
	entriesInFlight = 2
	// handoverPause is how long proposing pauses after raft has rejected an entry because of a leadership transfer.
	handoverPause = 5 * time.Millisecond
	// maxFenceDelay is how long a write may have been fenced before new fences are rejected. Otherwise overlapping
	// fences could starve writes.
	maxFenceDelay = 50 * time.Millisecond
	// maxCompared bounds the key comparisons between a read and the commands in flight. Beyond it, the reader just
	// waits for them.
	maxCompared = 2048
	// maxIndexBytes bounds the sum of Proposal.IndexBytes in an entry with several commands.
	maxIndexBytes = 32 << 20
)

// Proposal is one command that is queued or in flight.
type Proposal struct {
	Command fsm.Command
	Size    int       // its EncodedLen
	Since   time.Time // when it arrived
	// IndexBytes is the size of the entries that the command changes in text and search indexes.
	IndexBytes int
	// Done is called once with the outcome.
	Done func(fsm.Result, error)
	// Span is the command's trace span, or nil.
	Span *trace.Span

	order  uint64 // of arrival
	fenced bool   // a fence has delayed it
}

// Entry holds the commands of one log entry, with their timestamps.
type Entry struct {
	Term      uint64
	Proposals []*Proposal
	Since     time.Time // when it was created

	callers   int    // its commands that were not deferred
	round     uint64 // the round in which it started; 0: outside a round
	abandoned bool   // its callers already have their outcome, normally "unknown"
}

// Scheduler batches a shard group's commands into log entries, decides when each entry is proposed, and assigns the
// timestamps.
//
// An entry's cost barely depends on the number of its commands. So the scheduler proposes at once when the group is
// idle, and lets commands accumulate while an entry is in flight.
//
//	Add ───► queue ────┐
//	  Fence ▼▲         ├─► Next ─► entries in flight ─► OnApplied, OnRejected, ─► outcomes
//	         fenced    │           (two at most)        OnUnknown, Requeue
//	Defer ─► deferred ─┘
//
// Its owner serializes all calls, passes in the time, and runs this loop:
//
//  1. Add or Defer each new command.
//  2. When an entry is Due, take it from Next and propose it. An entry may become due after any other call, and at
//     the time that Wake returns.
//  3. Report the entry's outcome with OnApplied, OnRejected, OnUnknown or Requeue.
//  4. After each call, deliver the Outcomes.
//
// Invariants:
//
//   - A command gets its timestamp in Next, not when it is queued. So timestamps follow the order of the entries, and
//     closing a timestamp (VolatileState) or starting a fence does not wait for the queue.
//   - At most entriesInFlight entries are in flight.
//   - Every accepted command gets exactly one outcome.
type Scheduler struct {
	limits Limits
	state  VolatileState

	queue       []*Proposal
	bytes       int         // of queue
	fenced      []*Proposal // held back by fences, in arrival order
	fencedBytes int         // total size of fenced
	deferred    []*Proposal // in arrival order
	lockWaiters int         // callers waiting for locks, which a deferred command may release
	followed    bool        // an upcoming command needs the deferred ones ahead of it
	order       uint64
	paused      time.Time // nothing is proposed before this time

	inflight []*Entry
	rounds   *Rounds // shared by the node's schedulers
	counted  int     // commands of queue that rounds has counted
	waiting  []waiting
	outcomes []Outcome
}

// waiting is a reader that waits until the first upto entries have finished.
type waiting struct {
	upto uint64
	done func(error)
}

// Outcome is the result of a proposal, or of a reader's wait.
type Outcome struct {
	proposal *Proposal
	result   fsm.Result
	wait     func(error)
	err      error
}

// Deliver calls the callback of the proposal or the reader.
func (o *Outcome) Deliver() {
	if o.wait != nil {
		o.wait(o.err)
		return
	}
	o.proposal.Done(o.result, o.err)
}

// NewScheduler returns a scheduler that is not leading yet. All schedulers of a node share r.
func NewScheduler(l Limits, r *Rounds) *Scheduler {
	return &Scheduler{limits: l.withDefaults(), rounds: r}
}

// Outcomes returns the outcomes that were decided since the last call.
func (s *Scheduler) Outcomes() []Outcome {
	outcomes := s.outcomes
	s.outcomes = nil
	return outcomes
}

func (s *Scheduler) addOutcome(p *Proposal, r fsm.Result, err error) {
	s.outcomes = append(s.outcomes, Outcome{proposal: p, result: r, err: err})
}

// Term returns the term in which this node serves as leader, or 0.
func (s *Scheduler) Term() uint64 { return s.state.Term() }

// Floor is the largest timestamp that this leader or an earlier one may have assigned or closed.
func (s *Scheduler) Floor() hlc.Timestamp { return s.state.Floor() }

// Open starts a term with the state machine's clock and ceiling.
func (s *Scheduler) Open(term uint64, clock, ceiling hlc.Timestamp) {
	s.state.Open(term, clock, ceiling)
	s.paused = time.Time{}
	s.unfence()
}

// Shut ends the term. Commands that were not proposed, and waiting readers, fail with err.
func (s *Scheduler) Shut(err error) {
	s.state.Shut()
	for _, p := range slices.Concat(s.queue, s.fenced, s.deferred) {
		s.addOutcome(p, fsm.Result{}, err)
	}
	s.queue, s.fenced, s.deferred, s.bytes, s.fencedBytes = nil, nil, nil, 0, 0
	s.count()
	s.breakWaits(err)
}

// breakWaits fails all waiting readers, because the entries that they wait for may never be applied.
func (s *Scheduler) breakWaits(err error) {
	for _, w := range s.waiting {
		s.outcomes = append(s.outcomes, Outcome{wait: w.done, err: err})
	}
	s.waiting = nil
}

// Add queues commands in order, and returns how many it accepted. The caller keeps those that exceed the queue
// limits. Essential commands, which are the group's internal ones, are exempt from the limits.
func (s *Scheduler) Add(props []*Proposal, essential bool) (taken int) {
	if s.Term() == 0 {
		return 0
	}
	if s.followed {
		s.FlushDeferred()
	}
	for i, p := range props {
		commands, bytes := s.Queued()
		if !essential && (commands >= s.limits.Queue || bytes > 0 && bytes+p.Size > s.limits.QueueBytes) {
			return i
		}
		s.enqueue(p)
	}
	return len(props)
}

// enqueue appends a proposal to the queue, or to fenced if a fence covers it.
func (s *Scheduler) enqueue(p *Proposal) {
	if s.state.Fenced(&p.Command) {
		p.fenced = true
		s.fenced = append(s.fenced, p)
		s.fencedBytes += p.Size
		return
	}
	s.order++
	p.order = s.order
	s.queue = append(s.queue, p)
	s.bytes += p.Size
}

// Defer accepts a command that no caller waits for. It joins the next entry that other commands need, which costs
// almost nothing. It goes ahead of them, because it may release their locks. Without such an entry it is proposed
// after Limits.Defer, or at once if a caller is waiting for locks (AddLockWaiters). Defer returns false if this node
// is not leading.
func (s *Scheduler) Defer(p *Proposal) bool {
	if s.Term() == 0 {
		return false
	}
	s.deferred = append(s.deferred, p)
	// All deferred commands share an entry, so one with much index work cannot stay among them.
	if s.lockWaiters > 0 || len(s.deferred) >= s.limits.Commands/2 || p.IndexBytes > maxIndexBytes/s.limits.Commands {
		s.FlushDeferred()
	}
	return true
}

// AddLockWaiters adjusts the number of callers that wait for locks in the group. While there are any, no command is
// deferred.
func (s *Scheduler) AddLockWaiters(callers int) {
	if s.lockWaiters += callers; callers > 0 {
		s.FlushDeferred()
	}
}

// FlushDeferred moves the deferred commands to the queue.
func (s *Scheduler) FlushDeferred() {
	for _, p := range s.deferred {
		s.enqueue(p)
	}
	s.deferred, s.followed = nil, false
}

// Releases reports whether a command that releases a transaction's locks in a partition is deferred, in
// flight or in the next entry. If so, it precedes every command that is added afterward.
func (s *Scheduler) Releases(id txn.ID, partition placement.PartitionID) bool {
	releases := func(p *Proposal) bool {
		x := p.Command.Txn
		return x != nil && x.ID == id && x.Partition == partition && (x.Confirm != nil || x.Resolve != nil)
	}
	if slices.ContainsFunc(s.deferred, releases) {
		s.followed = true
		return true
	}
	return slices.ContainsFunc(s.queue[:min(len(s.queue), s.limits.Commands)], releases) ||
		slices.ContainsFunc(s.inflight, func(e *Entry) bool { return !e.abandoned && slices.ContainsFunc(e.Proposals, releases) })
}

// Queued returns the number and size of the queued and fenced commands.
func (s *Scheduler) Queued() (commands, bytes int) {
	return len(s.queue) + len(s.fenced), s.bytes + s.fencedBytes
}

// Fenced returns how many commands the fences hold back.
func (s *Scheduler) Fenced() int { return len(s.fenced) }

// count reports the queue's length to the node's rounds.
func (s *Scheduler) count() {
	s.rounds.queue(len(s.queue) - s.counted)
	s.counted = len(s.queue)
}

// Due reports whether there is an entry to propose now.
func (s *Scheduler) Due(now time.Time) bool {
	if len(s.fenced) > 0 {
		s.ExpireFences(now)
	}
	s.count()
	if s.Term() == 0 || now.Before(s.paused) || len(s.inflight) >= entriesInFlight {
		return false
	}
	if len(s.deferred) > 0 && now.Sub(s.deferred[0].Since) >= s.limits.Defer {
		s.FlushDeferred()
		s.count()
	}
	switch {
	case len(s.queue) == 0:
		return false
	case len(s.queue) >= s.limits.Second || s.bytes >= s.limits.SecondBytes:
		return true
	}
	open, _ := s.rounds.open(now)
	return open && len(s.inflight) == 0
}

// Next returns the entry to propose now, or nil. It assigns the commands' timestamps, which ascend in log order and
// are at or above clock.
func (s *Scheduler) Next(now time.Time, clock func() hlc.Timestamp) *Entry {
	if !s.Due(now) {
		return nil
	}
	joins, _ := s.rounds.open(now)
	e := &Entry{Term: s.Term(), Since: now}
	size, indexBytes := 0, 0
	for _, p := range s.deferred {
		size += p.Size
		indexBytes += p.IndexBytes
	}
	erases := s.queue[0].Command.Erase != nil // it needs an entry of its own
	if len(s.deferred) < s.limits.Commands && size < s.limits.Bytes && !erases {
		for _, p := range s.deferred {
			p.order = s.queue[0].order
		}
		e.Proposals, s.deferred = s.deferred, nil
	} else {
		size, indexBytes = 0, 0
	}
	n := 0
	builds, moves := false, false
	var steps []*fsm.Move
	for _, p := range s.queue {
		if len(e.Proposals) > 0 && (len(e.Proposals) == s.limits.Commands || size+p.Size > s.limits.Bytes || erases || p.Command.Erase != nil) {
			break
		}
		indexBytes += p.IndexBytes
		if len(e.Proposals) > 0 && indexBytes > maxIndexBytes {
			break
		}
		// Both read the rows from before their entry, so neither would see what the other does to an index.
		builds, moves = builds || p.Command.BuildIndex != nil, moves || p.Command.Move != nil
		if builds && moves {
			break
		}
		if step := p.Command.Move; step != nil {
			if slices.ContainsFunc(steps, step.Excludes) {
				break
			}
			steps = append(steps, step)
		}
		e.Proposals = append(e.Proposals, p)
		size += p.Size
		s.bytes -= p.Size
		n++
	}
	s.queue, e.callers = slices.Delete(s.queue, 0, n), n
	s.count()
	if joins && len(s.inflight) == 0 {
		e.round = s.rounds.start(now, n)
	}
	for _, p := range e.Proposals {
		p.Command.Time = s.state.Assign(clock())
	}
	s.inflight = append(s.inflight, e)
	s.state.Send()
	return e
}

// Wake returns the next time at which an entry may become Due without another call, or zero if there is none.
func (s *Scheduler) Wake(now time.Time) (at time.Time) {
	sooner := func(t time.Time) {
		if t.After(now) && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	if now.Before(s.paused) {
		sooner(s.paused)
	} else if len(s.queue) > 0 && len(s.inflight) == 0 {
		_, at := s.rounds.open(now)
		sooner(at)
	}
	if len(s.deferred) > 0 {
		sooner(s.deferred[0].Since.Add(s.limits.Defer))
	}
	if len(s.fenced) > 0 {
		sooner(s.state.FencedUntil())
	}
	return at
}

// OnApplied records that an entry was applied, with the results of its commands.
func (s *Scheduler) OnApplied(e *Entry, now time.Time, results []fsm.Result) {
	s.remove(e)
	if e.round != 0 {
		s.rounds.applied(e.round, now)
	}
	s.state.Finish()
	s.waiting = slices.DeleteFunc(s.waiting, func(w waiting) bool {
		drained := s.state.Finished(w.upto)
		if drained {
			s.outcomes = append(s.outcomes, Outcome{wait: w.done})
		}
		return drained
	})
	if e.abandoned {
		return
	}
	for i, p := range e.Proposals {
		s.addOutcome(p, results[i], nil)
	}
}

// Acknowledge gives the callers of an entry their results while it is still in flight. It exists only for the
// injected bug mutant.AckBeforeCommit.
func (s *Scheduler) Acknowledge(e *Entry, results []fsm.Result) {
	for i, p := range e.Proposals {
		s.addOutcome(p, results[i], nil)
	}
	e.abandoned = true
}

// OnRejected records that an entry will never be applied. Its commands fail with err. Waiting readers fail with
// broken, and must retry.
func (s *Scheduler) OnRejected(e *Entry, err, broken error) {
	s.remove(e)
	s.state.Finish()
	s.fail(e, err, broken)
}

// OnUnknown records that an entry may or may not be applied. Its commands fail with err, and waiting readers with
// broken.
func (s *Scheduler) OnUnknown(e *Entry, err, broken error) {
	s.remove(e)
	s.state.FinishUnknown(e.Term)
	s.fail(e, err, broken)
}

func (s *Scheduler) fail(e *Entry, err, broken error) {
	s.breakWaits(broken)
	if e.abandoned {
		return
	}
	for _, p := range e.Proposals {
		s.addOutcome(p, fsm.Result{}, err)
	}
}

// Requeue records that raft rejected an entry because of a leadership transfer. Its commands return to the queue. If
// the transfer fails they are proposed again; otherwise Shut fails them. The commands of an entry from another term
// fail with err.
func (s *Scheduler) Requeue(e *Entry, now time.Time, err, broken error) {
	if e.abandoned || s.Term() != e.Term {
		s.OnRejected(e, err, broken)
		return
	}
	s.remove(e)
	s.state.Finish()
	s.breakWaits(broken)
	// A fence may cover these commands, which were in flight when it began.
	s.state.Break()
	s.paused = now.Add(handoverPause)
	at, _ := slices.BinarySearchFunc(s.queue, e.Proposals[0].order, func(p *Proposal, order uint64) int { return cmp.Compare(p.order, order) })
	s.queue = slices.Insert(s.queue, at, e.Proposals...)
	for _, p := range e.Proposals {
		s.bytes += p.Size
	}
	s.unfence()
}

func (s *Scheduler) remove(e *Entry) {
	if e.round != 0 {
		s.rounds.end(e.round, e.callers)
	}
	s.inflight = slices.DeleteFunc(s.inflight, func(f *Entry) bool { return f == e })
}

// Expire times out the commands that have waited longer than limit. Queued and fenced commands fail with late, and
// those in flight with unknown. Their entry may still be applied, so it stays in flight.
func (s *Scheduler) Expire(now time.Time, limit time.Duration, late, unknown error) {
	old := func(p *Proposal) bool {
		if now.Sub(p.Since) <= limit {
			return false
		}
		s.addOutcome(p, fsm.Result{}, late)
		return true
	}
	s.queue = slices.DeleteFunc(s.queue, func(p *Proposal) bool {
		gone := old(p)
		if gone {
			s.bytes -= p.Size
		}
		return gone
	})
	s.fenced = slices.DeleteFunc(s.fenced, func(p *Proposal) bool {
		gone := old(p)
		if gone {
			s.fencedBytes -= p.Size
		}
		return gone
	})
	for _, e := range s.inflight {
		if !e.abandoned && now.Sub(e.Since) > limit {
			s.fail(e, unknown, unknown)
			e.abandoned = true
		}
	}
}

// CloseTimestamp guarantees that no timestamp at or below ts is assigned from now on, for a reader of keys (nil means
// all documents). The state machine's ceiling must already be at or above ts.
//
// If drained is set, every write at or below ts that the reader must see is applied. Otherwise that holds when done
// is called with nil. ok is false if this node cannot close timestamps.
func (s *Scheduler) CloseTimestamp(ts hlc.Timestamp, keys []fsm.ReadKey, done func(error)) (drained, ok bool) {
	upto, ok := s.state.CloseTimestamp(ts)
	if !ok {
		return false, false
	}
	return s.await(upto-s.skippable(ts, keys), done), true
}

// await reports whether the first upto entries have finished. If not, it arranges for done to be called when they
// have.
func (s *Scheduler) await(upto uint64, done func(error)) (drained bool) {
	if s.state.Finished(upto) {
		return true
	}
	s.waiting = append(s.waiting, waiting{upto, done})
	return false
}

// skippable returns how many of the newest entries in flight a reader of keys at ts need not wait for. An unknown
// outcome is not handled per key: it fails all waiting readers, and no more timestamps are closed.
func (s *Scheduler) skippable(ts hlc.Timestamp, keys []fsm.ReadKey) (n uint64) {
	compared := 0
	for _, e := range slices.Backward(s.inflight) {
		if e.abandoned {
			break // its callers own the commands again
		}
		if e.Proposals[0].Command.Time <= ts {
			for _, p := range e.Proposals {
				compared += len(keys) * p.Command.Documents()
			}
			if keys == nil || compared > maxCompared || slices.ContainsFunc(e.Proposals, func(p *Proposal) bool { return p.Command.Touches(keys) }) {
				break
			}
		}
		n++
	}
	return n
}

// Fence keeps writes to these collections (nil means all) from getting timestamps until CloseAndRelease or Release,
// or until Limits.Fence expires.
//
// Writes that already have a timestamp are applied if drained is set, and otherwise when done is called with nil. ok
// is false if VolatileState.Fence fails, or if writes have been fenced for too long.
func (s *Scheduler) Fence(now time.Time, collections []placement.CollectionID, done func(error)) (token uint64, drained, ok bool) {
	s.ExpireFences(now)
	if s.starved(now) {
		return 0, false, false
	}
	token, upto, ok := s.state.Fence(now.Add(s.limits.RoundTrip.Extend(s.limits.Fence, FenceRoundTrips)), collections)
	if !ok {
		return 0, false, false
	}
	// Queued commands have no timestamp yet, so the fence applies to them too.
	queue := s.queue
	s.queue, s.bytes = nil, 0
	for _, p := range queue {
		s.enqueue(p)
	}
	return token, s.await(upto, done), true
}

// starved reports whether a fence has delayed a write for longer than maxFenceDelay.
func (s *Scheduler) starved(now time.Time) bool {
	limit := s.limits.RoundTrip.Extend(maxFenceDelay, 2) // distant gateways must not lock each other out
	late := func(p *Proposal) bool { return p.fenced && now.Sub(p.Since) > limit }
	return slices.ContainsFunc(s.fenced, late) || slices.ContainsFunc(s.queue, late)
}

// CloseAndRelease ends a fence and closes a timestamp. It queues the closing command ahead of the fenced writes. So
// that command precedes them in the log, in the fence's term, or is never committed. It returns false if the fence
// was already broken: by expiry, the end of the term or an entry with an unknown outcome.
func (s *Scheduler) CloseAndRelease(term, token uint64, now time.Time, closing *Proposal) bool {
	if !s.state.CloseAndRelease(term, token, now, closing.Command.CloseTimestamp.To) {
		return false
	}
	s.enqueue(closing)
	s.unfence()
	return true
}

// Release ends a fence without closing a timestamp.
func (s *Scheduler) Release(term, token uint64) {
	s.state.Release(term, token)
	s.unfence()
}

// ExpireFences ends the fences that have expired.
func (s *Scheduler) ExpireFences(now time.Time) {
	s.state.Expire(now)
	s.unfence()
}

// unfence queues the commands that no fence covers anymore.
func (s *Scheduler) unfence() {
	fenced := s.fenced
	s.fenced, s.fencedBytes = nil, 0
	for _, p := range fenced {
		s.enqueue(p)
	}
}
