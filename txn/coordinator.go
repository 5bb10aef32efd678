package txn

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Step is the type of a message of the commit protocol.
type Step uint8

// Prepare goes to every partition. Resolve, Poll and Deny go to participants, and the other steps to the coordinator
// partition.
const (
	Prepare          Step = iota + 1 // validate, lock and vote; the coordinator partition stages
	Decide                           // all participants voted yes: validate, write and record the outcome
	AbortIfUndecided                 // abort, unless the transaction is decided or staged
	Resolve                          // apply the outcome to the intents, and release the locks
	Forget                           // every participant has resolved: delete the record
	Confirm                          // all participants of a staged transaction have prepared
	Reject                           // a participant voted no: abort, even if staged
	PushTimestamp                    // return the status; if undecided, commit only above At
	Poll                             // return the vote; if there is none, prepare only above At
	Deny                             // return the vote; if there is none, never prepare
)

var stepNames = [...]string{"", "prepare", "decide", "abort-if-undecided", "resolve", "forget", "confirm", "reject", "ask", "poll", "deny"}

func (s Step) String() string {
	if int(s) < len(stepNames) {
		return stepNames[s]
	}
	return fmt.Sprintf("step %d", uint8(s))
}

// Message is one request to one partition. It is idempotent, so it can be sent any number of times.
type Message struct {
	Step Step
	To   placement.PartitionID
	// At is the largest prepare timestamp for Decide, the commit timestamp for Resolve and Confirm, and the timestamp
	// that the transaction must commit above for PushTimestamp and Poll.
	At hlc.Timestamp
	// Commit is the outcome that Resolve applies.
	Commit bool
}

// Resolve returns the message that applies this decision at a participant. prepared is the participant's prepare
// timestamp, or 0 if it is unknown.
//
// The commit timestamp is the largest prepare timestamp, so a participant that prepared above it was not part of the
// commit, and must abort. That happens if a later attempt added the participant for an index that was created after
// the commit.
func (a Response) Resolve(p placement.PartitionID, prepared hlc.Timestamp) Message {
	return Message{Step: Resolve, To: p, At: a.At, Commit: a.State == Committed && prepared <= a.At}
}

func (m Message) String() string {
	return fmt.Sprintf("%s to partition %d (at %d, commit %v)", m.Step, m.To, m.At, m.Commit)
}

// Spec describes the transaction that a Coordinator commits.
type Spec struct {
	ID                   ID
	CoordinatorPartition placement.PartitionID
	Participants         []placement.PartitionID // without the coordinator partition
	Deadline             hlc.Timestamp
	// Ordered prepares the participants one at a time, in ascending order. A transaction that has lost several
	// conflicts can then wait for locks without a deadlock.
	Ordered bool
	// Parallel stages the transaction: the coordinator partition prepares together with the participants, instead of
	// deciding after them. Ordered overrides it.
	Parallel bool
	// Exclusive, with Parallel, is for a transaction whose parts may differ between attempts. The participants
	// prepare only after this coordinator has staged the transaction itself, so all parts are from one attempt.
	Exclusive bool
	// FirstVotes, without Parallel, is for a transaction whose read locks may differ between attempts. A repeated
	// vote does not count, because it may be for another attempt's part.
	FirstVotes bool
}

type phase uint8

const (
	preparing phase = iota
	deciding
	confirming // committed; Confirm is in flight
	aborting
	resolving
	forgetting
	ended
)

// Coordinator runs the two-phase commit of one transaction, from its first Prepare to its Forget.
//
// The problem: several Raft groups must commit all of their parts or none, although the coordinator can fail at any
// time and messages can be lost or repeated. The Coordinator therefore owns no durable state. Votes are in the
// participants' logs, the outcome is in the coordinator partition's log, and any node can finish the protocol from
// those (see Recovery).
//
// The steps:
//  1. Prepare. Each participant validates its reads, locks its documents, stores its intents and votes. A yes vote
//     carries a prepare timestamp.
//  2. Commit, at the largest prepare timestamp. With Spec.Parallel, the coordinator partition has prepared in step 1
//     too, the last yes vote commits the transaction, and Confirm only records that. Otherwise Decide validates and
//     writes the coordinator partition's part and records the outcome.
//  3. Resolve. Each participant turns its intents into versions, or discards them, and releases its locks.
//  4. Forget. The coordinator partition deletes the record of the commit.
//
// After a no vote or the deadline, a StatusRecovery replaces step 2. It aborts the transaction unless that has
// already committed.
//
// Invariants:
//   - Decide and Confirm are sent only if every vote is yes, and carry the largest prepare timestamp.
//   - Resolve is sent only with the coordinator partition's decision.
//   - Forget is sent only after every participant has acknowledged its Resolve.
//   - Reject is sent only after a participant has voted no.
//
// A Coordinator does no I/O. The caller sends the messages that Begin, HandleResponse and Tick return.
type Coordinator struct {
	spec        Spec
	phase       phase
	next        int                                     // with Spec.Ordered: the participant being prepared
	votes       map[placement.PartitionID]hlc.Timestamp // the prepare timestamps of the yes votes
	noVotes     map[placement.PartitionID]struct{}      // these participants have nothing to resolve
	unresolved  map[placement.PartitionID]struct{}      // participants that have not acknowledged Resolve
	lost        map[Message]struct{}                    // messages that Tick sends again
	maxPrepared hlc.Timestamp
	partial     bool            // the list of participants may be incomplete, so Forget is not sent
	recovery    *StatusRecovery // set while aborting
	conflict    *Conflict       // the reason for a participant's no vote
	outcome     *Response
	decided     Response
}

// NewCoordinator returns the coordinator of a transaction. If the coordinator partition is the only participant, the
// protocol is a single Decide.
func NewCoordinator(s Spec) *Coordinator {
	slices.Sort(s.Participants)
	return &Coordinator{
		spec: s, votes: map[placement.PartitionID]hlc.Timestamp{}, noVotes: map[placement.PartitionID]struct{}{},
		lost: map[Message]struct{}{},
	}
}

// Begin returns the first messages to send.
func (c *Coordinator) Begin() []Message {
	if len(c.spec.Participants) == 0 {
		return c.decide()
	}
	if c.spec.Ordered {
		return []Message{{Step: Prepare, To: c.spec.Participants[0]}}
	}
	stage := Message{Step: Prepare, To: c.spec.CoordinatorPartition}
	switch {
	case c.spec.Exclusive && !mutant.On(mutant.AttemptsMixed):
		c.partial = true // until the vote shows that no other attempt was first
		return []Message{stage}
	case c.parallel():
		return append(c.prepares(), stage)
	}
	return c.prepares()
}

func (c *Coordinator) prepares() (out []Message) {
	for _, p := range c.spec.Participants {
		out = append(out, Message{Step: Prepare, To: p})
	}
	return out
}

// parallel reports whether the coordinator partition prepares together with the participants.
func (c *Coordinator) parallel() bool { return c.spec.Parallel && !c.spec.Ordered }

// HandleResponse processes the response to a message, and returns the messages to send next.
func (c *Coordinator) HandleResponse(m Message, a Response) []Message {
	delete(c.lost, m)
	switch m.Step {
	case Prepare:
		return c.handleVote(m.To, a)
	case Decide:
		if c.phase == deciding {
			return c.handleDecision(m, a)
		}
	case AbortIfUndecided, Reject, Deny, Confirm:
		switch {
		case c.phase == aborting:
			return c.handleStatus(m, a)
		case c.phase == confirming && m.Step == Confirm:
			return c.handleDecision(m, a)
		}
	case Resolve:
		if c.phase != resolving {
			return nil
		}
		delete(c.unresolved, m.To)
		return c.resolved()
	case Forget:
		if c.phase == forgetting {
			c.phase = ended
		}
	}
	return nil
}

// Lost records that a message got no response. It may still have arrived. Tick sends it again.
func (c *Coordinator) Lost(m Message) { c.lost[m] = struct{}{} }

// Tick returns the lost messages to send again. After the deadline it begins to abort an undecided transaction
// instead.
func (c *Coordinator) Tick(now hlc.Timestamp) []Message {
	if now >= c.spec.Deadline && (c.phase == preparing || c.phase == deciding && len(c.lost) > 0) {
		return c.abort()
	}
	var out []Message
	for m := range c.lost {
		if m.Step == Resolve {
			m = c.decided.Resolve(m.To, c.votes[m.To]) // the vote may have arrived meanwhile
		}
		if c.isNeeded(m) {
			out = append(out, m)
		}
	}
	clear(c.lost)
	slices.SortFunc(out, func(a, b Message) int { return int(a.To) - int(b.To) })
	return out
}

// isNeeded reports whether the current phase still waits for the response to a message.
func (c *Coordinator) isNeeded(m Message) bool {
	switch m.Step {
	case Prepare:
		return c.phase == preparing && c.votes[m.To] == 0
	case Decide:
		return c.phase == deciding
	case Confirm:
		return c.phase == confirming || c.phase == aborting && c.recovery.isPending(m)
	case AbortIfUndecided, Reject, Deny:
		return c.phase == aborting && c.recovery.isPending(m)
	case Resolve:
		_, left := c.unresolved[m.To]
		return c.phase == resolving && left
	case Forget:
		return c.phase == forgetting
	}
	return false
}

// Outcome returns the result for the client, once it is known. That is before the protocol has ended.
func (c *Coordinator) Outcome() (Response, bool) {
	if c.outcome == nil {
		return Response{}, false
	}
	return *c.outcome, true
}

// Ended reports whether no message is left to send.
func (c *Coordinator) Ended() bool { return c.phase == ended }

func (c *Coordinator) handleVote(p placement.PartitionID, a Response) []Message {
	switch a.State {
	case VotedNo:
		c.noVotes[p] = struct{}{}
	case Prepared:
		c.votes[p] = a.At
	}
	if c.phase != preparing {
		return nil
	}
	if a.State == VotedNo {
		// A no vote is final, so no coordinator can collect all yes votes.
		c.outcome = &Response{State: Aborted, Conflict: a.Conflict}
	}
	if p == c.spec.CoordinatorPartition && a.Decided() {
		return c.handleDecision(Message{Step: Decide, To: p}, a)
	}
	if a.State != Prepared || a.Duplicate && c.spec.FirstVotes && !mutant.On(mutant.ScanAttemptsMixed) {
		c.conflict = a.Conflict
		// Without a no vote, another attempt or a recovery came first. The coordinator partition has the outcome.
		return c.abort()
	}
	c.maxPrepared = max(c.maxPrepared, a.At)
	if p == c.spec.CoordinatorPartition {
		c.partial = a.Duplicate // an earlier attempt staged it, perhaps with other participants
	}
	if c.spec.Ordered && p == c.spec.Participants[c.next] && c.next+1 < len(c.spec.Participants) {
		c.next++
		return []Message{{Step: Prepare, To: c.spec.Participants[c.next]}}
	}
	switch {
	case c.spec.Exclusive && p == c.spec.CoordinatorPartition && !mutant.On(mutant.AttemptsMixed):
		if c.partial {
			return c.abort()
		}
		return c.prepares()
	case c.missingVotes() > 0 && !mutant.On(mutant.DecidedEarly):
		return nil
	case c.parallel() && c.partial:
		return c.abort() // the staged record lists the participants whose votes count
	case c.parallel():
		c.phase = confirming
		c.outcome = &Response{State: Committed, At: c.maxPrepared}
		return []Message{{Step: Confirm, To: c.spec.CoordinatorPartition, At: c.maxPrepared}}
	}
	return c.decide()
}

// missingVotes returns the number of yes votes that are still needed.
func (c *Coordinator) missingVotes() int {
	n := len(c.spec.Participants) - len(c.votes)
	if c.parallel() && !mutant.On(mutant.StageUncounted) {
		n++
	}
	return n
}

func (c *Coordinator) decide() []Message {
	c.phase = deciding
	if mutant.On(mutant.CommitTooLow) {
		c.maxPrepared = 0
	}
	out := []Message{{Step: Decide, To: c.spec.CoordinatorPartition, At: c.maxPrepared}}
	if mutant.On(mutant.ResolvedEarly) {
		for p := range c.votes {
			out = append(out, Message{Step: Resolve, To: p, At: c.maxPrepared, Commit: true})
		}
	}
	return out
}

func (c *Coordinator) abort() []Message {
	clear(c.lost)
	c.phase = aborting
	c.recovery = NewStatusRecovery(c.spec.CoordinatorPartition, true, 0)
	c.recovery.sawNoVote = c.parallel() && len(c.noVotes) > 0
	return c.recovery.Begin()
}

// handleStatus passes a response to the status recovery, and continues when that has the outcome.
func (c *Coordinator) handleStatus(m Message, a Response) []Message {
	if c.partial && a.State == Staged {
		all := slices.Concat(c.spec.Participants, a.Participants)
		slices.Sort(all)
		c.spec.Participants, c.partial = slices.Compact(all), false
	}
	next := c.recovery.HandleResponse(m, a)
	if o, known := c.recovery.Outcome(); known {
		return c.handleDecision(m, o)
	}
	if len(next) == 1 && next[0] == m {
		c.Lost(m) // retry on the next tick, not immediately
		return nil
	}
	return next
}

// handleDecision processes the coordinator partition's decision, and returns the Resolve messages.
func (c *Coordinator) handleDecision(m Message, a Response) []Message {
	if !a.Decided() {
		c.Lost(m) // still undecided; retry on the next tick
		return nil
	}
	c.decided = a
	if c.outcome == nil {
		if a.State == Aborted && a.Conflict == nil {
			a.Conflict = c.conflict
		}
		c.outcome = &a
	}
	c.phase = resolving
	c.unresolved = map[placement.PartitionID]struct{}{}
	var out []Message
	for _, p := range c.spec.Participants {
		if _, no := c.noVotes[p]; no && a.State != Committed {
			continue // it holds no locks, and has stored a tombstone
		}
		c.unresolved[p] = struct{}{}
		out = append(out, a.Resolve(p, c.votes[p]))
	}
	if len(out) == 0 {
		return c.resolved()
	}
	return out
}

// resolved returns Forget, or ends the protocol, once all participants have acknowledged Resolve.
func (c *Coordinator) resolved() []Message {
	if len(c.unresolved) > 0 && !mutant.On(mutant.ForgottenEarly) {
		return nil
	}
	if c.decided.State != Committed || c.partial || len(c.spec.Participants) == 0 {
		c.phase = ended
		return nil
	}
	c.phase = forgetting
	return []Message{{Step: Forget, To: c.spec.CoordinatorPartition}}
}

// Recovery finishes an abandoned transaction. It is a Coordinator that starts in a later phase, and never sends
// Prepare or Decide.
type Recovery struct{ *Coordinator }

// NewRecovery finishes a transaction that partition at has prepared or staged, with the prepare timestamp prepared.
// It aborts the transaction unless that is committed, and resolves the partition. Only a staged record lists the
// other participants; without one, the recovery does not send Forget.
func NewRecovery(id ID, coordinatorPartition, at placement.PartitionID, prepared hlc.Timestamp) (Recovery, []Message) {
	s := Spec{ID: id, CoordinatorPartition: coordinatorPartition, Deadline: hlc.Max}
	if at != coordinatorPartition {
		s.Participants = []placement.PartitionID{at}
	}
	c := NewCoordinator(s)
	c.partial, c.votes[at] = true, prepared
	if mutant.On(mutant.AbortedAlone) {
		return Recovery{c}, append(c.abort(), c.handleDecision(Message{Step: AbortIfUndecided, To: coordinatorPartition}, Response{State: Aborted})...)[1:]
	}
	return Recovery{c}, c.abort()
}

// NewFinish finishes a transaction that the coordinator partition has recorded as committed. It resolves every
// participant, and then deletes the record.
func NewFinish(id ID, coordinatorPartition placement.PartitionID, rec *CommittedRecord) (Recovery, []Message) {
	c := NewCoordinator(Spec{
		ID: id, CoordinatorPartition: coordinatorPartition, Participants: slices.Clone(rec.Participants),
		Deadline: hlc.Max,
	})
	c.phase = deciding
	decide := Message{Step: Decide, To: coordinatorPartition}
	return Recovery{c}, c.handleDecision(decide, Response{State: Committed, At: rec.At})
}
