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
type StatusRecovery struct {
	coordinatorPartition placement.PartitionID
	abort                bool
	above                hlc.Timestamp
	sawNoVote            bool // a participant is known to have voted no
	participants         []placement.PartitionID
	votes                map[placement.PartitionID]Response
	pending              map[Message]struct{}
	maxPrepared          hlc.Timestamp
	outcome              *Response
}

// NewStatusRecovery returns a recovery that aborts an undecided transaction or, if abort is false, pushes its commit
// timestamp above the given one.
func NewStatusRecovery(coordinatorPartition placement.PartitionID, abort bool, above hlc.Timestamp) *StatusRecovery {
	return &StatusRecovery{
		coordinatorPartition: coordinatorPartition, abort: abort, above: above, pending: map[Message]struct{}{},
	}
}

// Begin returns the first message to send.
func (r *StatusRecovery) Begin() []Message {
	m := Message{Step: PushTimestamp, To: r.coordinatorPartition, At: r.above}
	switch {
	case r.sawNoVote:
		m = Message{Step: Reject, To: r.coordinatorPartition}
	case r.abort:
		m = Message{Step: AbortIfUndecided, To: r.coordinatorPartition}
	}
	return r.send(m)
}

func (r *StatusRecovery) send(ms ...Message) []Message {
	clear(r.pending)
	for _, m := range ms {
		r.pending[m] = struct{}{}
	}
	return ms
}

// isPending reports whether the recovery waits for the response to a message.
func (r *StatusRecovery) isPending(m Message) bool {
	_, pending := r.pending[m]
	return pending && r.outcome == nil
}

// HandleResponse processes the response to a message, and returns the messages to send next.
func (r *StatusRecovery) HandleResponse(m Message, a Response) []Message {
	if !r.isPending(m) {
		return nil
	}
	switch m.Step {
	case Poll, Deny:
		delete(r.pending, m)
		r.votes[m.To] = a
		if len(r.pending) > 0 {
			return nil
		}
		return r.conclude()
	}
	switch {
	case a.Decided():
		r.outcome = &a
	case a.State == Staged:
		return r.poll(a)
	case m.Step == PushTimestamp:
		r.outcome = &Response{}
	default:
		return r.send(m) // still undecided; retry
	}
	return nil
}

// poll returns the messages that collect the participants' votes.
func (r *StatusRecovery) poll(staged Response) []Message {
	r.participants, r.maxPrepared = staged.Participants, staged.At
	r.votes = make(map[placement.PartitionID]Response, len(r.participants))
	ms := make([]Message, len(r.participants))
	for i, p := range r.participants {
		ms[i] = Message{Step: Poll, To: p, At: r.above}
		if r.abort {
			ms[i] = Message{Step: Deny, To: p}
		}
	}
	return r.send(ms...)
}

// conclude derives the next step from the participants' votes.
func (r *StatusRecovery) conclude() []Message {
	all := true
	for _, p := range r.participants {
		switch a := r.votes[p]; a.State {
		case Prepared:
			r.maxPrepared = max(r.maxPrepared, a.At)
			continue
		case Done: // the coordinator partition has decided meanwhile
			return r.Begin()
		case VotedNo, Expired:
			r.sawNoVote = true
		}
		all = false
	}
	switch {
	case all:
		return r.send(Message{Step: Confirm, To: r.coordinatorPartition, At: r.maxPrepared})
	case r.sawNoVote && r.abort:
		return r.Begin()
	}
	r.outcome = &Response{}
	return nil
}

// Outcome returns the result once it is known: a decision, or None.
func (r *StatusRecovery) Outcome() (Response, bool) {
	if r.outcome == nil {
		return Response{}, false
	}
	return *r.outcome, true
}
