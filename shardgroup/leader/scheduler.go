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

// Limits shape the entries of a Scheduler. Zero means the default.
type Limits struct {
	// Commands and Bytes bound one entry.
	Commands int
	Bytes    int
	// Second is how many commands, or SecondBytes how many bytes, must wait for
	// an entry to start beside another one. Callers who wait for the first entry
	// fill the next one better together.
	Second      int
	SecondBytes int
	// Queue and QueueBytes bound what waits.
	Queue      int
	QueueBytes int
	// Defer is how long a deferred command waits for an entry to go with.
	Defer time.Duration
	// Fence is how long a fence lasts whose coordinator is gone. Writes wait that
	// long then; a read that takes longer fails and is begun again.
	Fence time.Duration
	// RoundTrip extends Fence by FenceRoundTrips.
	RoundTrip placement.RoundTrip
}

// FenceRoundTrips is how many round trips a consistent snapshot may take: three for the fence and
// the entries in flight, five for each of two rounds of status requests, and three for the promise.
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
	// entriesInFlight keep the disk busy while the next one fills; more only make
	// entries smaller.
	entriesInFlight = 2
	// handoverPause is how long nothing is proposed after raft has refused an
	// entry because leadership is being handed over.
	handoverPause = 5 * time.Millisecond
	// fencePatience is how long a write may have been fenced for a new fence to
	// begin: fences overlap, and a stream of them must come to an end.
	fencePatience = 50 * time.Millisecond
	// maxCompared is how many documents of commands in flight are compared with
	// what is read, to find whether a reader has to wait for them.
	maxCompared = 2048
	// maxIndexBytes bounds the sum of Proposal.IndexBytes in an entry with several commands.
	maxIndexBytes = 32 << 20
)

// Proposal is one command on its way into the log.
type Proposal struct {
	Command fsm.Command
	Size    int       // its EncodedLen
	Since   time.Time // when it came
	// IndexBytes is the size of the entries that the command changes in text and search indexes.
	IndexBytes int
	// Done is told the outcome, once.
	Done func(fsm.Result, error)
	// Span is what the command is for; nil: nobody traces it.
	Span *trace.Span

	order  uint64 // of arrival
	fenced bool   // a fence has held it up
}

// Entry is the commands of one log entry, with their timestamps.
type Entry struct {
	Term      uint64
	Proposals []*Proposal
	Since     time.Time // when it was made

	callers   int    // who wait for it
	round     uint64 // in which it started; 0: it went by itself
	abandoned bool   // its callers were told that the outcome is unknown
}

// Scheduler decides which commands of a shard group become one entry of its
// log, when that is proposed, and with which timestamps. It keeps its leader's
// promises to readers (Memory).
//
//	Add ───► queue ────┐
//	  Fence ▼▲         ├─► Next ─► entries in flight ─► Land, Refuse, Lose, Return ─► outcomes
//	         fenced    │           (two at most)
//	Defer ─► deferred ─┘
//
// Whoever owns it serialises the calls, passes the time, proposes what Next
// answers, and after each call tells the outcomes that Outcomes answers. After
// every other call, and at Wake, there may be something Due.
type Scheduler struct {
	limits Limits
	memory Memory

	queue    []*Proposal
	bytes    int         // of queue
	fenced   []*Proposal // kept back by fences, in their order
	fencedBy int         // bytes of fenced
	deferred []*Proposal // in their order
	urgent   int         // callers that wait for what a deferred command lets go
	followed bool        // a command that will be added needs the deferred ones ahead of it
	order    uint64
	paused   time.Time // nothing is proposed before

	flying  []*Entry
	rounds  *Rounds // of the node
	counted int     // commands of queue that rounds has counted
	waiting []waiting
	told    []Outcome
}

// waiting is a reader that waits until the first upto entries have landed.
type waiting struct {
	upto uint64
	done func(error)
}

// Outcome is the fate of a proposal, or of a reader's wait.
type Outcome struct {
	proposal *Proposal
	result   fsm.Result
	wait     func(error)
	err      error
}

// Tell tells it to whom it concerns.
func (o *Outcome) Tell() {
	if o.wait != nil {
		o.wait(o.err)
		return
	}
	o.proposal.Done(o.result, o.err)
}

// NewScheduler makes a scheduler that leads nothing yet, on the node whose rounds
// these are.
func NewScheduler(l Limits, r *Rounds) *Scheduler {
	return &Scheduler{limits: l.withDefaults(), rounds: r}
}

// Outcomes are those that have been decided since the last call.
func (s *Scheduler) Outcomes() []Outcome {
	told := s.told
	s.told = nil
	return told
}

func (s *Scheduler) tell(p *Proposal, r fsm.Result, err error) {
	s.told = append(s.told, Outcome{proposal: p, result: r, err: err})
}

// Term is the term that is served; 0: none.
func (s *Scheduler) Term() uint64 { return s.memory.Term() }

// Floor is the largest timestamp that this leader or an earlier one may have assigned or closed.
func (s *Scheduler) Floor() hlc.Timestamp { return s.memory.Floor() }

// Open begins a term with the machine's clock and ceiling.
func (s *Scheduler) Open(term uint64, clock, ceiling hlc.Timestamp) {
	s.memory.Open(term, clock, ceiling)
	s.paused = time.Time{}
	s.unfence()
}

// Shut ends the term: what was not proposed gets this error, and so do readers
// that wait.
func (s *Scheduler) Shut(err error) {
	s.memory.Shut()
	for _, p := range slices.Concat(s.queue, s.fenced, s.deferred) {
		s.tell(p, fsm.Result{}, err)
	}
	s.queue, s.fenced, s.deferred, s.bytes, s.fencedBy = nil, nil, nil, 0, 0
	s.count()
	s.breakWaits(err)
}

// breakWaits tells readers that what they wait for may never come.
func (s *Scheduler) breakWaits(err error) {
	for _, w := range s.waiting {
		s.told = append(s.told, Outcome{wait: w.done, err: err})
	}
	s.waiting = nil
}

// Add queues commands in their order. It answers how many it has taken: those
// beyond the bounds of the queue are the caller's again. The group's own
// commands are essential and always fit.
func (s *Scheduler) Add(props []*Proposal, essential bool) (taken int) {
	if s.Term() == 0 {
		return 0
	}
	if s.followed {
		s.Hurry()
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

// enqueue has a proposal wait for an entry, or for its fences.
func (s *Scheduler) enqueue(p *Proposal) {
	if s.memory.Fenced(&p.Command) {
		p.fenced = true
		s.fenced = append(s.fenced, p)
		s.fencedBy += p.Size
		return
	}
	s.order++
	p.order = s.order
	s.queue = append(s.queue, p)
	s.bytes += p.Size
}

// Defer takes a command that nobody waits for. What an entry costs hardly
// depends on how many commands it carries, so it goes with the next one that
// others need, ahead of them: it may let go of their locks. Without one it goes
// by itself after a while, and at once if somebody is waiting for locks (Urge).
func (s *Scheduler) Defer(p *Proposal) bool {
	if s.Term() == 0 {
		return false
	}
	s.deferred = append(s.deferred, p)
	// All deferred commands share an entry, so one with much index work cannot stay among them.
	if s.urgent > 0 || len(s.deferred) >= s.limits.Commands/2 || p.IndexBytes > maxIndexBytes/s.limits.Commands {
		s.Hurry()
	}
	return true
}

// Urge counts callers that wait for locks of the group: meanwhile nothing is
// deferred.
func (s *Scheduler) Urge(callers int) {
	if s.urgent += callers; callers > 0 {
		s.Hurry()
	}
}

// Hurry has those that are deferred go now.
func (s *Scheduler) Hurry() {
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
		slices.ContainsFunc(s.flying, func(e *Entry) bool { return !e.abandoned && slices.ContainsFunc(e.Proposals, releases) })
}

// Queued is how much waits.
func (s *Scheduler) Queued() (commands, bytes int) {
	return len(s.queue) + len(s.fenced), s.bytes + s.fencedBy
}

// Fenced is how many commands fences keep back.
func (s *Scheduler) Fenced() int { return len(s.fenced) }

// count tells the node's rounds how much is queued.
func (s *Scheduler) count() {
	s.rounds.queue(len(s.queue) - s.counted)
	s.counted = len(s.queue)
}

// Due says whether there is an entry to propose now.
func (s *Scheduler) Due(now time.Time) bool {
	if len(s.fenced) > 0 {
		s.ExpireFences(now)
	}
	s.count()
	if s.Term() == 0 || now.Before(s.paused) || len(s.flying) >= entriesInFlight {
		return false
	}
	if len(s.deferred) > 0 && now.Sub(s.deferred[0].Since) >= s.limits.Defer {
		s.Hurry()
		s.count()
	}
	switch {
	case len(s.queue) == 0:
		return false
	case len(s.queue) >= s.limits.Second || s.bytes >= s.limits.SecondBytes:
		return true
	}
	open, _ := s.rounds.open(now)
	return open && len(s.flying) == 0
}

// Next is the entry to propose now; nil: none. Its commands have timestamps, in
// the order of the log and at or above clock.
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
	if joins && len(s.flying) == 0 {
		e.round = s.rounds.start(now, n)
	}
	for _, p := range e.Proposals {
		p.Command.Time = s.memory.Assign(clock())
	}
	s.flying = append(s.flying, e)
	s.memory.Send()
	return e
}

// Wake is the next moment at which something may be Due though nothing else
// happens; zero: there is none.
func (s *Scheduler) Wake(now time.Time) (at time.Time) {
	sooner := func(t time.Time) {
		if t.After(now) && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	if now.Before(s.paused) {
		sooner(s.paused)
	} else if len(s.queue) > 0 && len(s.flying) == 0 {
		_, at := s.rounds.open(now)
		sooner(at)
	}
	if len(s.deferred) > 0 {
		sooner(s.deferred[0].Since.Add(s.limits.Defer))
	}
	if len(s.fenced) > 0 {
		sooner(s.memory.FencedUntil())
	}
	return at
}

// Land is told that an entry was applied, with the results of its commands.
func (s *Scheduler) Land(e *Entry, now time.Time, results []fsm.Result) {
	s.remove(e)
	if e.round != 0 {
		s.rounds.land(e.round, now)
	}
	s.memory.Land()
	s.waiting = slices.DeleteFunc(s.waiting, func(w waiting) bool {
		landed := s.memory.Landed(w.upto)
		if landed {
			s.told = append(s.told, Outcome{wait: w.done})
		}
		return landed
	})
	if e.abandoned {
		return
	}
	for i, p := range e.Proposals {
		s.tell(p, results[i], nil)
	}
}

// Acknowledge tells the callers of an entry in flight what they would be told if
// it landed now. It is the mistake of mutant.AckBeforeCommit.
func (s *Scheduler) Acknowledge(e *Entry, results []fsm.Result) {
	for i, p := range e.Proposals {
		s.tell(p, results[i], nil)
	}
	e.abandoned = true
}

// Refuse is told that an entry is certainly not applied, now or later. Readers
// that wait for it have to ask again: they are told broken.
func (s *Scheduler) Refuse(e *Entry, err, broken error) {
	s.remove(e)
	s.memory.Land()
	s.fail(e, err, broken)
}

// Lose is told that nobody knows whether an entry is applied, now or later.
func (s *Scheduler) Lose(e *Entry, err, broken error) {
	s.remove(e)
	s.memory.Lose(e.Term)
	s.fail(e, err, broken)
}

func (s *Scheduler) fail(e *Entry, err, broken error) {
	s.breakWaits(broken)
	if e.abandoned {
		return
	}
	for _, p := range e.Proposals {
		s.tell(p, fsm.Result{}, err)
	}
}

// Return is told that an entry was not proposed because leadership is being
// handed over. Its commands wait for that to end: if it fails they go on here,
// else Shut refuses them. Of another term, they are refused with err.
func (s *Scheduler) Return(e *Entry, now time.Time, err, broken error) {
	if e.abandoned || s.Term() != e.Term {
		s.Refuse(e, err, broken)
		return
	}
	s.remove(e)
	s.memory.Land()
	s.breakWaits(broken)
	// These may be what fences were to keep back.
	s.memory.Break()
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
	s.flying = slices.DeleteFunc(s.flying, func(f *Entry) bool { return f == e })
}

// Expire gives up on what has waited for longer than limit: commands that were
// not proposed are told late, those in flight unknown. Their entry may still be
// applied, so it stays in flight.
func (s *Scheduler) Expire(now time.Time, limit time.Duration, late, unknown error) {
	old := func(p *Proposal) bool {
		if now.Sub(p.Since) <= limit {
			return false
		}
		s.tell(p, fsm.Result{}, late)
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
			s.fencedBy -= p.Size
		}
		return gone
	})
	for _, e := range s.flying {
		if !e.abandoned && now.Sub(e.Since) > limit {
			s.fail(e, unknown, unknown)
			e.abandoned = true
		}
	}
}

// Promise sees to it that nothing is assigned at or below ts from now on, for a
// reader of these documents (nil: of anything). The machine's ceiling must be at
// or above ts already. Everything at or below ts that the reader has to see is
// applied if landed, else when done is called without an error. Not ok: this
// node is in no position to promise.
func (s *Scheduler) Promise(ts hlc.Timestamp, keys []fsm.ReadKey, done func(error)) (landed, ok bool) {
	upto, ok := s.memory.Promise(ts)
	if !ok {
		return false, false
	}
	return s.await(upto-s.apart(ts, keys), done), true
}

// await calls done when the first upto entries have landed, unless they have.
func (s *Scheduler) await(upto uint64, done func(error)) (landed bool) {
	if s.memory.Landed(upto) {
		return true
	}
	s.waiting = append(s.waiting, waiting{upto, done})
	return false
}

// apart is how many of the entries in flight, from the last one on, a reader of
// these documents at ts need not wait for. An entry that is lost is lost for all
// who read, whatever they read: then nothing is promised any more.
func (s *Scheduler) apart(ts hlc.Timestamp, keys []fsm.ReadKey) (n uint64) {
	compared := 0
	for _, e := range slices.Backward(s.flying) {
		if e.abandoned {
			break // its commands are their callers' again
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

// Fence keeps writes into these collections (nil: into any) from getting
// timestamps, until Redeem or Release, or for a while (Limits.Fence). What has one may
// still be on its way: it is applied if landed, else when done is called without
// an error. Not ok: this node does not lead, or writes have been fenced for too
// long.
func (s *Scheduler) Fence(now time.Time, collections []placement.CollectionID, done func(error)) (token uint64, landed, ok bool) {
	s.ExpireFences(now)
	if s.starved(now) {
		return 0, false, false
	}
	token, upto, ok := s.memory.Fence(now.Add(s.limits.RoundTrip.Extend(s.limits.Fence, FenceRoundTrips)), collections)
	if !ok {
		return 0, false, false
	}
	// What waits in the queue has no timestamp yet.
	queue := s.queue
	s.queue, s.bytes = nil, 0
	for _, p := range queue {
		s.enqueue(p)
	}
	return token, s.await(upto, done), true
}

// starved says that a write has been fenced for long enough.
func (s *Scheduler) starved(now time.Time) bool {
	patience := s.limits.RoundTrip.Extend(fencePatience, 2) // distant gateways must not lock each other out
	late := func(p *Proposal) bool { return p.fenced && now.Sub(p.Since) > patience }
	return slices.ContainsFunc(s.fenced, late) || slices.ContainsFunc(s.queue, late)
}

// Redeem ends a fence with a promise, which is proposed before what the fence
// has kept back. It is in the log before those in the term of the fence, or
// nowhere. Not ok: the fence was broken before, by its time, its leader's end or
// a lost entry.
func (s *Scheduler) Redeem(term, token uint64, now time.Time, promise *Proposal) bool {
	if !s.memory.Redeem(term, token, now, promise.Command.Promise.To) {
		return false
	}
	s.enqueue(promise)
	s.unfence()
	return true
}

// Release ends a fence without a promise.
func (s *Scheduler) Release(term, token uint64) {
	s.memory.Release(term, token)
	s.unfence()
}

// ExpireFences ends the fences whose time is up.
func (s *Scheduler) ExpireFences(now time.Time) {
	s.memory.Expire(now)
	s.unfence()
}

// unfence queues what no fence keeps back any more.
func (s *Scheduler) unfence() {
	fenced := s.fenced
	s.fenced, s.fencedBy = nil, 0
	for _, p := range fenced {
		s.enqueue(p)
	}
}
