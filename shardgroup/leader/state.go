package leader

import (
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// VolatileState is a leader's unreplicated state. It assigns and closes timestamps, and holds the write fences.
//
// A read at timestamp T is repeatable only if no write at or below T appears afterward. Such a write could be a new
// command, a batch in flight, or a command of a later leader. Each has its own guard:
//
//  1. CloseTimestamp raises floor to T, and Assign returns only timestamps above floor.
//  2. Send and Finish count the batches. The reader waits until those sent before CloseTimestamp have finished.
//  3. The state machine's replicated ceiling is at or above T, and Open starts the next leader's floor at or above
//     the ceiling. So this state may be lost with the process.
//
// Invariants:
//
//   - floor is at or above every timestamp that this or an earlier leader assigned or closed, and never decreases.
//   - Timestamps are assigned in the order of the entries, and strictly increase.
//   - After a batch with an unknown outcome, no more timestamps are closed in that term.
//
// The zero value is not leading.
type VolatileState struct {
	term       uint64 // 0: this node does not serve as leader
	floor      hlc.Timestamp
	sent, done uint64 // batches that got timestamps, and those that have finished
	uncertain  bool   // a batch of this term has an unknown outcome

	fences []fence // of this term
	tokens uint64  // the last fence token issued
}

// Open starts a term. The state machine must have applied the term's first entry. Every timestamp that earlier
// leaders assigned is then at or below its clock, and every one that they closed is at or below its ceiling.
func (m *VolatileState) Open(term uint64, clock, ceiling hlc.Timestamp) {
	m.term, m.uncertain = term, false
	m.Break()
	if mutant.On(mutant.PromiseForgotten) {
		ceiling = 0
	}
	m.floor = max(m.floor, clock, ceiling)
}

// Shut ends the term. It keeps the floor, because a floor that is too high is safe.
func (m *VolatileState) Shut() {
	m.term = 0
	m.Break()
}

// Term returns the term in which this node serves as leader, or 0.
func (m *VolatileState) Term() uint64 { return m.term }

// Floor returns the highest timestamp that was assigned or closed.
func (m *VolatileState) Floor() hlc.Timestamp { return m.floor }

// Assign returns the next command's timestamp. It is above the floor and not below now.
func (m *VolatileState) Assign(now hlc.Timestamp) hlc.Timestamp {
	m.floor = max(m.floor+1, now)
	return m.floor
}

// Send counts a batch whose commands have their timestamps.
func (m *VolatileState) Send() { m.sent++ }

// Finish counts a batch that was applied, or certainly never will be.
func (m *VolatileState) Finish() { m.done++ }

// FinishUnknown counts a batch of the given term whose outcome is unknown, so that it may still be applied. Its
// timestamps are at or below the floor, and it could appear below a closed timestamp. So the term, which is about to
// end, closes no more timestamps. A batch of an earlier term is harmless: it was applied before Open, or is dropped
// as stale.
func (m *VolatileState) FinishUnknown(term uint64) {
	m.done++
	m.uncertain = m.uncertain || term == m.term && !mutant.On(mutant.PromiseBesideLost)
	if m.uncertain {
		m.Break()
	}
}

// CloseTimestamp guarantees that no timestamp at or below ts is assigned from now on. The state machine's ceiling
// must already be at or above ts. Earlier batches may still be in flight, so the reader must wait for Finished(upto).
// ok is false if this node is not leading, or has a batch with an unknown outcome.
func (m *VolatileState) CloseTimestamp(ts hlc.Timestamp) (upto uint64, ok bool) {
	if m.term == 0 || m.uncertain {
		return 0, false
	}
	if !mutant.On(mutant.PromiseUnkept) {
		m.floor = max(m.floor, ts)
	}
	return m.sent, true
}

// Finished reports whether the first n batches have finished, with a known or an unknown outcome.
func (m *VolatileState) Finished(n uint64) bool {
	return n <= m.done || mutant.On(mutant.PromiseTooEarly)
}
