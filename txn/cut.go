package txn

import (
	"fmt"
	"slices"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// MaxUndecided is how many undecided transactions a consistent snapshot queries. With more it fails, because each
// query can cost a log command at a coordinator partition.
const MaxUndecided = 20_000

// SnapshotStep is the type of a message of the snapshot protocol.
type CutStep uint8

// QueryStatus goes to a coordinator partition, and the other steps to the leader of a shard group.
const (
	CutFence   CutStep = iota + 1 // pause writes; return the clock and the undecided transactions
	CutAsk                        // return the status; if undecided, commit only above At
	CutPromise                    // end the fence; the paused writes get timestamps above At
	CutRelease                    // end the fence after a failure; has no response
)

var cutSteps = [...]string{"", "fence", "ask", "promise", "release"}

func (s CutStep) String() string {
	if int(s) < len(cutSteps) {
		return cutSteps[s]
	}
	return fmt.Sprintf("step %d", uint8(s))
}

// SnapshotMessage is one request of the snapshot protocol. QueryStatus can be sent any number of times, and the
// others only once. A fence whose response was lost ends by its timeout.
type CutMessage struct {
	Step  CutStep
	Group placement.GroupID // all steps but QueryStatus
	Term  uint64            // CloseTimestamp, ReleaseFence: the fence's term
	Token uint64            // CloseTimestamp, ReleaseFence: the fence's token
	ID    ID                // QueryStatus
	Home  placement.PartitionID
	At    hlc.Timestamp // QueryStatus, CloseTimestamp
}

func (m CutMessage) String() string {
	if m.Step == CutAsk {
		return fmt.Sprintf("ask partition %d of %s (raise to %d)", m.Home, m.ID, m.At)
	}
	return fmt.Sprintf("%s %s (term %d, token %d, at %d)", m.Step, m.Group, m.Term, m.Token, m.At)
}

// UnresolvedTxn is a transaction that is prepared and not yet resolved.
type Open struct {
	ID   ID
	Home placement.PartitionID
}

// FenceResponse is a leader's response to FenceWrites. It has the identity of the fence, the state machine's clock,
// and the prepared transactions that write into the collections being read.
type Fenced struct {
	Term, Token uint64
	Clock       hlc.Timestamp
	Undecided   []Open
	// Floor is the largest timestamp that the leader has assigned or closed. Only an optimistic read sets it, and it
	// is not sent to other nodes.
	Floor hlc.Timestamp
}

// SnapshotProtocol finds a timestamp at which a read of several shard groups is strictly serializable.
//
// The problem: the groups' clocks are unrelated. A write can be acknowledged in one group, and a later write can get
// a smaller timestamp in another. A read at an arbitrary timestamp could see the second and miss the first.
//
// The steps:
//  1. FenceWrites. Each leader pauses writes into the collections being read, and returns its clock and its undecided
//     transactions. The candidate timestamp is the largest clock.
//  2. QueryStatus. Each undecided transaction is either found committed, or pushed above the candidate. A commit
//     raises the candidate to its timestamp, and the remaining transactions are queried again.
//  3. CloseTimestamp. Each leader checks that its fence is unbroken, logs that it assigns no more timestamps at or
//     below the candidate, and resumes writes.
//
// Invariants:
//   - No status is queried before all groups are fenced.
//   - No timestamp is closed before a whole round of queries has found no commit.
//   - Every transaction that was undecided in that round has been pushed above the closed timestamp.
//
// Like Coordinator, it does no I/O. Unlike it, it fails when a message is lost, and the caller starts a new one.
// router/engine/commit/DESIGN.md has the proof.
type Cut struct {
	groups []placement.GroupID
	phase  cutPhase
	wait   map[CutMessage]struct{} // messages of this round without a response
	fences map[placement.GroupID]Fenced
	open   map[ID]placement.PartitionID // the value is the coordinator partition
	found  bool                         // in this round
	late   int                          // commits found in all rounds
	rounds int                          // rounds of QueryStatus
	at     hlc.Timestamp
}

type cutPhase uint8

const (
	cutFencing cutPhase = iota
	cutAsking
	cutPromising
	cutDone
	cutFailed
)

// NewSnapshotProtocol returns the protocol for a snapshot of these groups, which must be distinct.
func NewCut(groups []placement.GroupID) *Cut {
	return &Cut{
		groups: groups, wait: map[CutMessage]struct{}{},
		fences: map[placement.GroupID]Fenced{}, open: map[ID]placement.PartitionID{},
		at: 1, // 0 is not a valid read timestamp, even if nothing was ever written
	}
}

// NotBefore sets a lower bound for the snapshot's timestamp. Call it before Begin.
func (c *Cut) NotBefore(t hlc.Timestamp) { c.at = max(c.at, t) }

// Begin returns the FenceWrites messages.
func (c *Cut) Begin() []CutMessage {
	out := make([]CutMessage, len(c.groups))
	for i, g := range c.groups {
		out[i] = CutMessage{Step: CutFence, Group: g}
	}
	return c.send(out)
}

func (c *Cut) send(ms []CutMessage) []CutMessage {
	for _, m := range ms {
		c.wait[m] = struct{}{}
	}
	return ms
}

// takePending removes a message from the pending ones, and reports whether it was among them.
func (c *Cut) answered(m CutMessage) bool {
	_, waited := c.wait[m]
	delete(c.wait, m)
	return waited
}

// HandleFence processes the response to FenceWrites. A second response, with another token, is ignored: that fence
// ends by its timeout.
func (c *Cut) Fenced(m CutMessage, f Fenced) []CutMessage {
	switch waited := c.answered(m); {
	case waited && c.phase == cutFailed: // too late to be released with the others
		return []CutMessage{{Step: CutRelease, Group: m.Group, Term: f.Term, Token: f.Token}}
	case !waited || c.phase != cutFencing:
		return nil
	}
	c.fences[m.Group] = f
	c.at = max(c.at, f.Clock)
	for _, o := range f.Undecided {
		c.open[o.ID] = o.Home
	}
	switch {
	case len(c.open) > MaxUndecided:
		return c.fail()
	case len(c.wait) > 0:
		return nil
	}
	return c.ask()
}

// queryStatuses begins a round of queries, or closes the timestamp if no transaction is undecided.
func (c *Cut) ask() []CutMessage {
	if len(c.open) == 0 {
		return c.promise()
	}
	c.phase, c.found = cutAsking, false
	c.rounds++
	out := make([]CutMessage, 0, len(c.open))
	for id, home := range c.open {
		m := CutMessage{Step: CutAsk, ID: id, Home: home, At: c.at}
		if mutant.On(mutant.CutRaisesNothing) {
			m.At = 0
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b CutMessage) int {
		if a.ID.Less(b.ID) {
			return -1
		}
		return 1
	})
	return c.send(out)
}

// HandleStatus processes the response to QueryStatus.
func (c *Cut) Asked(m CutMessage, a Answer) []CutMessage {
	if !c.answered(m) || c.phase != cutAsking {
		return nil
	}
	if a.Decided() {
		delete(c.open, m.ID)
		if a.State == Committed {
			// The snapshot includes this transaction, so it must include those that ended before it.
			c.found = true
			c.late++
			c.at = max(c.at, a.At)
		}
	}
	switch {
	case len(c.wait) > 0:
		return nil
	case c.found && !mutant.On(mutant.CutAskedOnce):
		return c.ask()
	}
	return c.promise()
}

func (c *Cut) promise() []CutMessage {
	c.phase = cutPromising
	out := make([]CutMessage, len(c.groups))
	for i, g := range c.groups {
		f := c.fences[g]
		out[i] = CutMessage{Step: CutPromise, Group: g, Term: f.Term, Token: f.Token, At: c.at}
	}
	return c.send(out)
}

// HandleClosed records that a group has logged the closed timestamp.
func (c *Cut) Promised(m CutMessage) {
	if !c.answered(m) || c.phase != cutPromising {
		return
	}
	delete(c.fences, m.Group)
	if len(c.wait) == 0 {
		c.phase = cutDone
	}
}

// Lost records that a message was rejected or got no response, which fails the protocol.
func (c *Cut) Lost(m CutMessage) []CutMessage {
	if !c.answered(m) || c.phase == cutDone || c.phase == cutFailed {
		return nil
	}
	return c.fail()
}

// fail returns the messages that release the fences.
func (c *Cut) fail() []CutMessage {
	c.phase = cutFailed
	var out []CutMessage
	for _, g := range c.groups {
		if f, ok := c.fences[g]; ok {
			out = append(out, CutMessage{Step: CutRelease, Group: g, Term: f.Term, Token: f.Token})
		}
	}
	return out
}

// Outcome returns the read timestamp, once it is known.
func (c *Cut) Outcome() (at hlc.Timestamp, ok bool) { return c.at, c.phase == cutDone }

// Failed reports whether the protocol has ended without a timestamp.
func (c *Cut) Failed() bool { return c.phase == cutFailed }

// Late returns how many transactions were found committed that were unresolved when the groups were fenced.
func (c *Cut) Late() int { return c.late }

// Rounds returns the number of rounds of QueryStatus.
func (c *Cut) Rounds() int { return c.rounds }
