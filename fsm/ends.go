package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// The outcome of a transaction at a partition is stored among the results of requests, under the transaction's ID,
// and expires with them. A commit at the coordinator partition is an ordinary result, with a timestamp and no
// version. The other outcomes (Done or VotedNo at a participant, Aborted at the coordinator partition) are
// tombstones:
//
//	| flags u8 = 8 | txn.Tombstone |
//
// All of them start in the entry metadata. In one partition, an ID may have a result, a participant's outcome and the
// coordinator partition's outcome.

// resultOutcome is the flags byte of an outcome. No result of a request has this flag.
const answerEnd = 1 << 3

// resultKind classifies what is stored under an ID. A lookup takes a set of kinds.
type subject byte

const (
	ofRequest     subject = 1 << iota // the result of a request, or a commit at the coordinator partition
	ofParticipant                     // Done or VotedNo
	ofHome                            // Aborted
)

func subjectOf(answer []byte) subject {
	switch {
	case len(answer) == 0 || answer[0] != answerEnd:
		return ofRequest
	case txn.State(answer[len(answer)-1]) == txn.Aborted:
		return ofHome
	default:
		return ofParticipant
	}
}

func appendEnd(dst []byte, state txn.State) []byte {
	return txn.Tombstone{State: state}.Append(append(dst, answerEnd))
}

func decodeEnd(b []byte) (txn.State, error) {
	if len(b) == 0 || b[0] != answerEnd {
		return 0, fmt.Errorf("fsm: the end of a transaction, of %d bytes: %w", len(b), ErrDamaged)
	}
	var t txn.Tombstone
	if err := t.Decode(b[1:]); err != nil {
		return 0, err
	}
	return t.State, nil
}

// decodeDecision decodes the decision that the coordinator partition has stored under a transaction's ID.
func decodeDecision(b []byte) (txn.Answer, error) {
	if subjectOf(b) != ofRequest {
		state, err := decodeEnd(b)
		return txn.Answer{State: state}, err
	}
	var known Result
	if err := decodeAnswer(b, &known); err != nil {
		return txn.Answer{}, err
	}
	return txn.Answer{State: txn.Committed, At: hlc.Timestamp(known.Wire.Time)}, nil
}

// storeOutcome stores the outcome of a transaction at a partition: Aborted at the coordinator partition, Done or
// VotedNo at a participant.
func (a *applier) end(k txnKey, state txn.State) {
	id := api.RequestID(k.id)
	a.m.requests.add(&id)
	a.meta.youngest = max(a.meta.youngest, id.Time)
	var room [8]byte
	b := appendEnd(room[:0], state)
	t := &a.m.tail
	start := len(t.answers)
	key := requestKeyOf(k.partition, &id)
	a.m.shown.Lock()
	t.begin(&key, len(b))
	t.answers = append(t.answers, b...)
	a.m.shown.Unlock()
	a.answered++
	a.foldAnswer(t.answers[start:])
}

// participantOutcome returns the stored outcome of a transaction at a participant, unless its ID has expired.
func (a *applier) endAt(k txnKey) (txn.State, bool, error) {
	if a.expired(k.id) {
		return 0, false, nil
	}
	id := api.RequestID(k.id)
	b, found, err := a.firstAnswer(k.partition, &id, ofParticipant)
	if err != nil || !found {
		return 0, false, err
	}
	state, err := decodeEnd(b)
	return state, err == nil, err
}

// publishedMetadata is the part of the entry metadata that readers may use. An entry's results are published once its
// batch is readable, and are removed once their checkpointed rows are readable. So a reader that searches here first
// and the rows second misses nothing.
//
// The lock also guards entryMetadata.results and entryMetadata.table. Apply modifies them under the lock, and reads
// them without it.
type shownTail struct {
	sync.RWMutex
	answers  int           // length of the published prefix of entryMetadata.results
	requests hlc.Timestamp // the request horizon; published after the lock table
}

// publishMetadata publishes the batch's results. The batch must be readable.
func (a *applier) showTail() {
	if a.sealed {
		a.emptyTail()
	}
	a.m.shown.Lock()
	defer a.m.shown.Unlock()
	a.m.shown.answers, a.m.shown.requests = len(a.m.tail.answers), a.meta.requests
}

// resetMetadata empties the entry metadata after a checkpoint.
func (a *applier) emptyTail() {
	a.m.shown.Lock()
	defer a.m.shown.Unlock()
	a.m.tail.reset()
	a.m.tail.changes.floor = a.meta.clock
	a.m.shown.answers = 0
	a.tailStart, a.changesStart = 0, 0
}

// setMetadata replaces the entry metadata with what was loaded from the rows.
func (m *Machine) takeTail(t *tail, at *meta) {
	m.shown.Lock()
	defer m.shown.Unlock()
	m.tail = *t
	m.shown.answers, m.shown.requests = len(t.answers), at.requests
}

// publishedResult searches the published entry metadata for an ID. It also returns the request horizon.
func (m *Machine) told(k *requestKey, of subject) (answer []byte, found bool, requests hlc.Timestamp) {
	m.shown.RLock()
	defer m.shown.RUnlock()
	if !mutant.On(mutant.TailUntold) {
		answer, found = m.tail.find(k, of, m.shown.answers)
	}
	return bytes.Clone(answer), found, m.shown.requests
}

// publishedResults returns a copy of all published results, encoded as in the metadata rows, and the request horizon.
func (m *Machine) toldAll() (answers []byte, requests hlc.Timestamp) {
	m.shown.RLock()
	defer m.shown.RUnlock()
	return bytes.Clone(m.tail.answers[:m.shown.answers]), m.shown.requests
}

// Decision returns the status of a transaction at its coordinator partition: Committed, Aborted, Expired, Staged, or
// None if it is undecided. It reads the applied state, so the caller must first ensure with ReadIndex that this
// replica is up to date.
func (m *Machine) Decision(home placement.PartitionID, epoch placement.Epoch, id txn.ID) (answer txn.Answer, err error) {
	applied := m.Applied()
	if err := m.check(home, epoch); err != nil {
		return answer, err
	}
	if err := m.Here(applied, home); err != nil { // the lock table may lack the partition's records
		return answer, err
	}
	// Search the lock table, the entry metadata and the rows in this order. A decision enters the next of these
	// before it leaves the previous one.
	if answer, found := m.unfinished(txnKey{home, id}); found {
		return answer, nil
	}
	request := api.RequestID(id)
	k := requestKeyOf(home, &request)
	b, found, requests := m.told(&k, ofRequest|ofHome)
	switch {
	case hlc.Timestamp(id.Time) < requests:
		// A decision that was made meanwhile and is below the horizon is either in the lock table or fully resolved.
		if answer, found := m.unfinished(txnKey{home, id}); found {
			return answer, nil
		}
		return txn.Answer{State: txn.Expired}, nil
	case found:
		return decodeDecision(b)
	}
	r, err := m.reader()
	if err != nil {
		return answer, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	b, found, err = storedAnswer(r, m.group, home, &request, ofRequest|ofHome)
	switch {
	case err != nil:
		return answer, err
	case found:
		return decodeDecision(b)
	}
	if _, _, requests = m.told(&k, 0); hlc.Timestamp(id.Time) < requests {
		return m.Decision(home, epoch, id) // its row may have been deleted during the search
	}
	return txn.Answer{}, nil
}

// unfinished returns the status of a transaction in the coordinator partition's lock table: Staged, or Committed
// until all participants have resolved it.
func (m *Machine) unfinished(k txnKey) (answer txn.Answer, found bool) {
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	if rec := m.locks.table.committed[k]; rec != nil {
		return txn.Answer{State: txn.Committed, At: rec.At}, true
	}
	if h := m.locks.table.prepared[k]; h != nil && len(h.rec.Participants) > 0 {
		return h.staged(), true
	}
	return txn.Answer{}, false
}
