package txn

import (
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// StatusRecovery determines the outcome of a transaction on behalf of a reader, a blocked writer or a coordinator.
//
// The problem: a staged transaction is committed as soon as its last participant prepares, before any record says so.
// The coordinator partition alone cannot tell its outcome.
//
// The steps:
//  1. Query the coordinator partition. Unless it responds with Staged, its response is the outcome.
//  2. Query every participant in the staged record, with Deny if the caller wants an abort, and otherwise with Poll.
//  3. If all have prepared, send Confirm. If one voted no and the caller wants an abort, send Reject. If one has
//     already resolved, the outcome is recorded: return to step 1.
//
// Invariants:
//   - A recovery that aborts always ends with a decision.
//   - Any other returns None only if the transaction was uncommitted at some moment since Begin. If it commits later,
//     its timestamp is above the one passed to NewStatusRecovery.
type Inquiry struct {
	home         placement.PartitionID
	abort        bool
	above        hlc.Timestamp
	refused      bool // a participant is known to have voted no
	participants []placement.PartitionID
	votes        map[placement.PartitionID]Answer
	waits        map[Message]struct{}
	maxP         hlc.Timestamp
	outcome      *Answer
}

// NewStatusRecovery returns a recovery that aborts an undecided transaction or, if abort is false, pushes its commit
// timestamp above the given one.
func NewInquiry(home placement.PartitionID, abort bool, above hlc.Timestamp) *Inquiry {
	return &Inquiry{home: home, abort: abort, above: above, waits: map[Message]struct{}{}}
}

// Begin returns the first message to send.
func (q *Inquiry) Begin() []Message {
	m := Message{Step: Ask, To: q.home, At: q.above}
	switch {
	case q.refused:
		m = Message{Step: Reject, To: q.home}
	case q.abort:
		m = Message{Step: AbortIfUndecided, To: q.home}
	}
	return q.send(m)
}

func (q *Inquiry) send(ms ...Message) []Message {
	clear(q.waits)
	for _, m := range ms {
		q.waits[m] = struct{}{}
	}
	return ms
}

// isPending reports whether the recovery waits for the response to a message.
func (q *Inquiry) wants(m Message) bool {
	_, waits := q.waits[m]
	return waits && q.outcome == nil
}

// HandleResponse processes the response to a message, and returns the messages to send next.
func (q *Inquiry) Answer(m Message, a Answer) []Message {
	if !q.wants(m) {
		return nil
	}
	switch m.Step {
	case Poll, Deny:
		delete(q.waits, m)
		q.votes[m.To] = a
		if len(q.waits) > 0 {
			return nil
		}
		return q.conclude()
	}
	switch {
	case a.Decided():
		q.outcome = &a
	case a.State == Staged:
		return q.poll(a)
	case m.Step == Ask:
		q.outcome = &Answer{}
	default:
		return q.send(m) // still undecided; retry
	}
	return nil
}

// poll returns the messages that collect the participants' votes.
func (q *Inquiry) poll(staged Answer) []Message {
	q.participants, q.maxP = staged.Participants, staged.At
	q.votes = make(map[placement.PartitionID]Answer, len(q.participants))
	ms := make([]Message, len(q.participants))
	for i, p := range q.participants {
		ms[i] = Message{Step: Poll, To: p, At: q.above}
		if q.abort {
			ms[i] = Message{Step: Deny, To: p}
		}
	}
	return q.send(ms...)
}

// conclude derives the next step from the participants' votes.
func (q *Inquiry) conclude() []Message {
	all := true
	for _, p := range q.participants {
		switch a := q.votes[p]; a.State {
		case Prepared:
			q.maxP = max(q.maxP, a.At)
			continue
		case Done: // the coordinator partition has decided meanwhile
			return q.Begin()
		case Refused, Expired:
			q.refused = true
		}
		all = false
	}
	switch {
	case all:
		return q.send(Message{Step: Confirm, To: q.home, At: q.maxP})
	case q.refused && q.abort:
		return q.Begin()
	}
	q.outcome = &Answer{}
	return nil
}

// Outcome returns the result once it is known: a decision, or None.
func (q *Inquiry) Outcome() (Answer, bool) {
	if q.outcome == nil {
		return Answer{}, false
	}
	return *q.outcome, true
}
