package leader

import (
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// MaxFences bounds the write fences of one group. A cut needs one for as long as
// two round trips take, and a node makes few cuts at a time.
const MaxFences = 1000

// fence keeps writes of some collections back, for a cut (txn/DESIGN.md).
type fence struct {
	token       uint64
	until       time.Time
	collections []placement.CollectionID // nil: all
}

// Fence begins a write fence: from now on no command that writes into these
// collections (nil: into any) gets a timestamp. What has one may still be on its way: the
// machine's clock covers it once Landed(upto). The token names the fence in its
// term and is never given twice. Not ok: this node is not in a position to
// promise anything.
func (m *Memory) Fence(until time.Time, collections []placement.CollectionID) (token, upto uint64, ok bool) {
	if m.term == 0 || m.doubt || len(m.fences) >= MaxFences {
		return 0, 0, false
	}
	m.tokens++
	m.fences = append(m.fences, fence{m.tokens, until, slices.Clone(collections)})
	return m.tokens, m.sent, true
}

// Fenced says whether a command is kept back.
func (m *Memory) Fenced(c *fsm.Command) bool {
	if len(m.fences) == 0 || mutant.On(mutant.CutUnfenced) {
		return false
	}
	return slices.ContainsFunc(m.fences, func(f fence) bool { return c.Writes(f.collections) })
}

// Redeem ends a fence with a promise: what it kept back gets timestamps above ts.
// Not ok: it was broken before, by its time, its leader's end or a lost batch,
// and has kept nothing back since.
func (m *Memory) Redeem(term, token uint64, now time.Time, ts hlc.Timestamp) bool {
	m.Expire(now)
	if !m.release(term, token) && !mutant.On(mutant.CutUnbroken) || m.term == 0 || m.doubt {
		return false
	}
	m.floor = max(m.floor, ts)
	return true
}

// Release ends a fence without a promise, if it is still there.
func (m *Memory) Release(term, token uint64) { m.release(term, token) }

func (m *Memory) release(term, token uint64) bool {
	n := len(m.fences)
	if term == m.term {
		m.fences = slices.DeleteFunc(m.fences, func(f fence) bool { return f.token == token })
	}
	return len(m.fences) < n
}

// Expire ends the fences whose time is up.
func (m *Memory) Expire(now time.Time) {
	m.fences = slices.DeleteFunc(m.fences, func(f fence) bool { return !now.Before(f.until) })
}

// FencedUntil is when the next fence's time is up.
func (m *Memory) FencedUntil() (until time.Time) {
	for _, f := range m.fences {
		if until.IsZero() || f.until.Before(until) {
			until = f.until
		}
	}
	return until
}

// Break ends all fences.
func (m *Memory) Break() { m.fences = nil }
