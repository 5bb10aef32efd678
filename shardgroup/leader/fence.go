package leader

import (
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// MaxFences bounds the write fences of one group. A consistent snapshot holds one for about two round trips, and a
// node takes few snapshots at a time.
const MaxFences = 1000

// fence is a write fence: it keeps writes to some collections from getting timestamps.
//
// A consistent snapshot of several groups (txn/DESIGN.md) needs one timestamp that covers every acknowledged write in
// all of them. Under load the groups' clocks keep advancing while the gateway collects them. A fence holds one
// group's writes still in the meantime:
//
//  1. Fence registers the fence. Matching commands now wait without a timestamp.
//  2. When the entries in flight have been applied, the leader reports the group clock and the undecided
//     transactions.
//  3. The gateway chooses the snapshot's timestamp from the reports of all groups.
//  4. CloseAndRelease raises the floor to that timestamp and removes the fence. The scheduler queues the command that
//     records the closed timestamp, and then the fenced writes.
//
// Invariants:
//
//   - If CloseAndRelease succeeds, no matching command got a timestamp since Fence, and all later ones are above the
//     closed timestamp.
//   - Anything that could violate this breaks the fence, and CloseAndRelease then fails: expiry, the end of the term,
//     an entry with an unknown outcome, or an entry that is requeued.
//   - The closing command commits in the fence's term or not at all. So its commit also proves that this node led
//     throughout.
//   - Every fence expires, so a failed gateway delays writes only for a bounded time.
type fence struct {
	token       uint64
	until       time.Time
	collections []placement.CollectionID // nil: all
}

// Fence starts a write fence: from now on, no command that writes to these collections (nil means all) gets a
// timestamp. Commands that already have one may be in flight; the group clock covers them once Finished(upto) holds.
// The token identifies the fence and is never reused. ok is false if this node cannot close timestamps, or has too
// many fences.
func (m *VolatileState) Fence(until time.Time, collections []placement.CollectionID) (token, upto uint64, ok bool) {
	if m.term == 0 || m.uncertain || len(m.fences) >= MaxFences {
		return 0, 0, false
	}
	m.tokens++
	m.fences = append(m.fences, fence{m.tokens, until, slices.Clone(collections)})
	return m.tokens, m.sent, true
}

// Fenced reports whether a fence holds back a command.
func (m *VolatileState) Fenced(c *fsm.Command) bool {
	if len(m.fences) == 0 || mutant.On(mutant.CutUnfenced) {
		return false
	}
	return slices.ContainsFunc(m.fences, func(f fence) bool { return c.Writes(f.collections) })
}

// CloseAndRelease closes ts and ends a fence, so the fenced commands get timestamps above ts. It returns false if the
// fence was already broken: by expiry, the end of the term or a batch with an unknown outcome. Writes may have passed
// it since.
func (m *VolatileState) CloseAndRelease(term, token uint64, now time.Time, ts hlc.Timestamp) bool {
	m.Expire(now)
	if !m.release(term, token) && !mutant.On(mutant.CutUnbroken) || m.term == 0 || m.uncertain {
		return false
	}
	m.floor = max(m.floor, ts)
	return true
}

// Release ends a fence, if it still exists, without closing a timestamp.
func (m *VolatileState) Release(term, token uint64) { m.release(term, token) }

func (m *VolatileState) release(term, token uint64) bool {
	n := len(m.fences)
	if term == m.term {
		m.fences = slices.DeleteFunc(m.fences, func(f fence) bool { return f.token == token })
	}
	return len(m.fences) < n
}

// Expire ends the fences that have expired.
func (m *VolatileState) Expire(now time.Time) {
	m.fences = slices.DeleteFunc(m.fences, func(f fence) bool { return !now.Before(f.until) })
}

// FencedUntil returns the earliest expiry of a fence, or zero if there are no fences.
func (m *VolatileState) FencedUntil() (until time.Time) {
	for _, f := range m.fences {
		if until.IsZero() || f.until.Before(until) {
			until = f.until
		}
	}
	return until
}

// Break ends all fences.
func (m *VolatileState) Break() { m.fences = nil }
