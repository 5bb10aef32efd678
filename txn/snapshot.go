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
type SnapshotStep uint8

// QueryStatus goes to a coordinator partition, and the other steps to the leader of a shard group.
const (
	FenceWrites    SnapshotStep = iota + 1 // pause writes; return the clock and the undecided transactions
	QueryStatus                            // return the status; if undecided, commit only above At
	CloseTimestamp                         // end the fence; the paused writes get timestamps above At
	ReleaseFence                           // end the fence after a failure; has no response
)

var snapshotStepNames = [...]string{"", "fence", "ask", "promise", "release"}

func (s SnapshotStep) String() string {
	if int(s) < len(snapshotStepNames) {
		return snapshotStepNames[s]
	}
	return fmt.Sprintf("step %d", uint8(s))
}

// SnapshotMessage is one request of the snapshot protocol. QueryStatus can be sent any number of times, and the
// others only once. A fence whose response was lost ends by its timeout.
type SnapshotMessage struct {
	Step                 SnapshotStep
	Group                placement.GroupID // all steps but QueryStatus
	Term                 uint64            // CloseTimestamp, ReleaseFence: the fence's term
	Token                uint64            // CloseTimestamp, ReleaseFence: the fence's token
	ID                   ID                // QueryStatus
	CoordinatorPartition placement.PartitionID
	At                   hlc.Timestamp // QueryStatus, CloseTimestamp
}

func (m SnapshotMessage) String() string {
	if m.Step == QueryStatus {
		return fmt.Sprintf("ask partition %d of %s (raise to %d)", m.CoordinatorPartition, m.ID, m.At)
	}
	return fmt.Sprintf("%s %s (term %d, token %d, at %d)", m.Step, m.Group, m.Term, m.Token, m.At)
}

// UnresolvedTxn is a transaction that is prepared and not yet resolved.
type UnresolvedTxn struct {
	ID                   ID
	CoordinatorPartition placement.PartitionID
}

// FenceResponse is a leader's response to FenceWrites. It has the identity of the fence, the state machine's clock,
// and the prepared transactions that write into the collections being read.
type FenceResponse struct {
	Term, Token uint64
	Clock       hlc.Timestamp
	Undecided   []UnresolvedTxn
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
type SnapshotProtocol struct {
	groups      []placement.GroupID
	phase       snapshotPhase
	pending     map[SnapshotMessage]struct{} // messages of this round without a response
	fences      map[placement.GroupID]FenceResponse
	undecided   map[ID]placement.PartitionID // the value is the coordinator partition
	foundCommit bool                         // in this round
	late        int                          // commits found in all rounds
	rounds      int                          // rounds of QueryStatus
	at          hlc.Timestamp
}

type snapshotPhase uint8

const (
	snapshotFencing snapshotPhase = iota
	snapshotQuerying
	snapshotClosing
	snapshotDone
	snapshotFailed
)

// NewSnapshotProtocol returns the protocol for a snapshot of these groups, which must be distinct.
func NewSnapshotProtocol(groups []placement.GroupID) *SnapshotProtocol {
	return &SnapshotProtocol{
		groups: groups, pending: map[SnapshotMessage]struct{}{},
		fences: map[placement.GroupID]FenceResponse{}, undecided: map[ID]placement.PartitionID{},
		at: 1, // 0 is not a valid read timestamp, even if nothing was ever written
	}
}

// NotBefore sets a lower bound for the snapshot's timestamp. Call it before Begin.
func (s *SnapshotProtocol) NotBefore(t hlc.Timestamp) { s.at = max(s.at, t) }

// Begin returns the FenceWrites messages.
func (s *SnapshotProtocol) Begin() []SnapshotMessage {
	out := make([]SnapshotMessage, len(s.groups))
	for i, g := range s.groups {
		out[i] = SnapshotMessage{Step: FenceWrites, Group: g}
	}
	return s.send(out)
}

func (s *SnapshotProtocol) send(ms []SnapshotMessage) []SnapshotMessage {
	for _, m := range ms {
		s.pending[m] = struct{}{}
	}
	return ms
}

// takePending removes a message from the pending ones, and reports whether it was among them.
func (s *SnapshotProtocol) takePending(m SnapshotMessage) bool {
	_, pending := s.pending[m]
	delete(s.pending, m)
	return pending
}

// HandleFence processes the response to FenceWrites. A second response, with another token, is ignored: that fence
// ends by its timeout.
func (s *SnapshotProtocol) HandleFence(m SnapshotMessage, f FenceResponse) []SnapshotMessage {
	switch pending := s.takePending(m); {
	case pending && s.phase == snapshotFailed: // too late to be released with the others
		return []SnapshotMessage{{Step: ReleaseFence, Group: m.Group, Term: f.Term, Token: f.Token}}
	case !pending || s.phase != snapshotFencing:
		return nil
	}
	s.fences[m.Group] = f
	s.at = max(s.at, f.Clock)
	for _, o := range f.Undecided {
		s.undecided[o.ID] = o.CoordinatorPartition
	}
	switch {
	case len(s.undecided) > MaxUndecided:
		return s.fail()
	case len(s.pending) > 0:
		return nil
	}
	return s.queryStatuses()
}

// queryStatuses begins a round of queries, or closes the timestamp if no transaction is undecided.
func (s *SnapshotProtocol) queryStatuses() []SnapshotMessage {
	if len(s.undecided) == 0 {
		return s.closeTimestamp()
	}
	s.phase, s.foundCommit = snapshotQuerying, false
	s.rounds++
	out := make([]SnapshotMessage, 0, len(s.undecided))
	for id, coordinatorPartition := range s.undecided {
		m := SnapshotMessage{Step: QueryStatus, ID: id, CoordinatorPartition: coordinatorPartition, At: s.at}
		if mutant.On(mutant.CutRaisesNothing) {
			m.At = 0
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b SnapshotMessage) int {
		if a.ID.Less(b.ID) {
			return -1
		}
		return 1
	})
	return s.send(out)
}

// HandleStatus processes the response to QueryStatus.
func (s *SnapshotProtocol) HandleStatus(m SnapshotMessage, a Response) []SnapshotMessage {
	if !s.takePending(m) || s.phase != snapshotQuerying {
		return nil
	}
	if a.Decided() {
		delete(s.undecided, m.ID)
		if a.State == Committed {
			// The snapshot includes this transaction, so it must include those that ended before it.
			s.foundCommit = true
			s.late++
			s.at = max(s.at, a.At)
		}
	}
	switch {
	case len(s.pending) > 0:
		return nil
	case s.foundCommit && !mutant.On(mutant.CutAskedOnce):
		return s.queryStatuses()
	}
	return s.closeTimestamp()
}

func (s *SnapshotProtocol) closeTimestamp() []SnapshotMessage {
	s.phase = snapshotClosing
	out := make([]SnapshotMessage, len(s.groups))
	for i, g := range s.groups {
		f := s.fences[g]
		out[i] = SnapshotMessage{Step: CloseTimestamp, Group: g, Term: f.Term, Token: f.Token, At: s.at}
	}
	return s.send(out)
}

// HandleClosed records that a group has logged the closed timestamp.
func (s *SnapshotProtocol) HandleClosed(m SnapshotMessage) {
	if !s.takePending(m) || s.phase != snapshotClosing {
		return
	}
	delete(s.fences, m.Group)
	if len(s.pending) == 0 {
		s.phase = snapshotDone
	}
}

// Lost records that a message was rejected or got no response, which fails the protocol.
func (s *SnapshotProtocol) Lost(m SnapshotMessage) []SnapshotMessage {
	if !s.takePending(m) || s.phase == snapshotDone || s.phase == snapshotFailed {
		return nil
	}
	return s.fail()
}

// fail returns the messages that release the fences.
func (s *SnapshotProtocol) fail() []SnapshotMessage {
	s.phase = snapshotFailed
	var out []SnapshotMessage
	for _, g := range s.groups {
		if f, ok := s.fences[g]; ok {
			out = append(out, SnapshotMessage{Step: ReleaseFence, Group: g, Term: f.Term, Token: f.Token})
		}
	}
	return out
}

// Outcome returns the read timestamp, once it is known.
func (s *SnapshotProtocol) Outcome() (at hlc.Timestamp, ok bool) {
	return s.at, s.phase == snapshotDone
}

// Failed reports whether the protocol has ended without a timestamp.
func (s *SnapshotProtocol) Failed() bool { return s.phase == snapshotFailed }

// Late returns how many transactions were found committed that were unresolved when the groups were fenced.
func (s *SnapshotProtocol) Late() int { return s.late }

// Rounds returns the number of rounds of QueryStatus.
func (s *SnapshotProtocol) Rounds() int { return s.rounds }
