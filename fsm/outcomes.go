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
const resultOutcome = 1 << 3

// resultKind classifies what is stored under an ID. A lookup takes a set of kinds.
type resultKind byte

const (
	ofRequest     resultKind = 1 << iota // the result of a request, or a commit at the coordinator partition
	ofParticipant                        // Done or VotedNo
	ofCoordinator                        // Aborted
)

func resultKindOf(result []byte) resultKind {
	switch {
	case len(result) == 0 || result[0] != resultOutcome:
		return ofRequest
	case txn.State(result[len(result)-1]) == txn.Aborted:
		return ofCoordinator
	default:
		return ofParticipant
	}
}

func appendOutcome(dst []byte, state txn.State) []byte {
	return txn.Tombstone{State: state}.Append(append(dst, resultOutcome))
}

func decodeOutcome(b []byte) (txn.State, error) {
	if len(b) == 0 || b[0] != resultOutcome {
		return 0, fmt.Errorf("fsm: the end of a transaction, of %d bytes: %w", len(b), ErrDamaged)
	}
	var t txn.Tombstone
	if err := t.Decode(b[1:]); err != nil {
		return 0, err
	}
	return t.State, nil
}

// decodeDecision decodes the decision that the coordinator partition has stored under a transaction's ID.
func decodeDecision(b []byte) (txn.Response, error) {
	if resultKindOf(b) != ofRequest {
		state, err := decodeOutcome(b)
		return txn.Response{State: state}, err
	}
	var known Result
	if err := decodeResult(b, &known); err != nil {
		return txn.Response{}, err
	}
	return txn.Response{State: txn.Committed, At: hlc.Timestamp(known.Wire.Time)}, nil
}

// storeOutcome stores the outcome of a transaction at a partition: Aborted at the coordinator partition, Done or
// VotedNo at a participant.
func (a *applier) storeOutcome(k txnKey, state txn.State) {
	id := api.RequestID(k.id)
	a.m.requests.add(&id)
	a.meta.newestRequest = max(a.meta.newestRequest, id.Time)
	var buf [8]byte
	b := appendOutcome(buf[:0], state)
	t := &a.m.metadata
	start := len(t.results)
	key := requestKeyOf(k.partition, &id)
	a.m.published.Lock()
	t.begin(&key, len(b))
	t.results = append(t.results, b...)
	a.m.published.Unlock()
	a.resultCount++
	a.foldResult(t.results[start:])
}

// participantOutcome returns the stored outcome of a transaction at a participant, unless its ID has expired.
func (a *applier) participantOutcome(k txnKey) (txn.State, bool, error) {
	if a.expired(k.id) {
		return 0, false, nil
	}
	id := api.RequestID(k.id)
	b, found, err := a.findResult(k.partition, &id, ofParticipant)
	if err != nil || !found {
		return 0, false, err
	}
	state, err := decodeOutcome(b)
	return state, err == nil, err
}

// publishedMetadata is the part of the entry metadata that readers may use. An entry's results are published once its
// batch is readable, and are removed once their checkpointed rows are readable. So a reader that searches here first
// and the rows second misses nothing.
//
// The lock also guards entryMetadata.results and entryMetadata.table. Apply modifies them under the lock, and reads
// them without it.
type publishedMetadata struct {
	sync.RWMutex
	results  int           // length of the published prefix of entryMetadata.results
	requests hlc.Timestamp // the request horizon; published after the lock table
}

// publishMetadata publishes the batch's results. The batch must be readable.
func (a *applier) publishMetadata() {
	if a.checkpointed {
		a.resetMetadata()
	}
	a.m.published.Lock()
	defer a.m.published.Unlock()
	a.m.published.results, a.m.published.requests = len(a.m.metadata.results), a.meta.requests
}

// resetMetadata empties the entry metadata after a checkpoint.
func (a *applier) resetMetadata() {
	a.m.published.Lock()
	defer a.m.published.Unlock()
	a.m.metadata.reset()
	a.m.metadata.changes.floor = a.meta.clock
	a.m.published.results = 0
	a.resultsStart, a.changesStart = 0, 0
}

// setMetadata replaces the entry metadata with what was loaded from the rows.
func (m *Machine) setMetadata(t *entryMetadata, at *meta) {
	m.published.Lock()
	defer m.published.Unlock()
	m.metadata = *t
	m.published.results, m.published.requests = len(t.results), at.requests
}

// publishedResult searches the published entry metadata for an ID. It also returns the request horizon.
func (m *Machine) publishedResult(k *requestKey, of resultKind) (result []byte, found bool, requests hlc.Timestamp) {
	m.published.RLock()
	defer m.published.RUnlock()
	if !mutant.On(mutant.TailUntold) {
		result, found = m.metadata.find(k, of, m.published.results)
	}
	return bytes.Clone(result), found, m.published.requests
}

// publishedResults returns a copy of all published results, encoded as in the metadata rows, and the request horizon.
func (m *Machine) publishedResults() (results []byte, requests hlc.Timestamp) {
	m.published.RLock()
	defer m.published.RUnlock()
	return bytes.Clone(m.metadata.results[:m.published.results]), m.published.requests
}

// Decision returns the status of a transaction at its coordinator partition: Committed, Aborted, Expired, Staged, or
// None if it is undecided. It reads the applied state, so the caller must first ensure with ReadIndex that this
// replica is up to date.
func (m *Machine) Decision(coordinator placement.PartitionID, epoch placement.Epoch, id txn.ID) (result txn.Response, err error) {
	applied := m.Applied()
	if err := m.check(coordinator, epoch); err != nil {
		return result, err
	}
	if err := m.CheckOwnedSince(applied, coordinator); err != nil { // the lock table may lack the partition's records
		return result, err
	}
	// Search the lock table, the entry metadata and the rows in this order. A commit enters the next of these
	// before it leaves the previous one. A staged transaction that is being aborted may be missed, and seem undecided.
	if result, found := m.unfinished(txnKey{coordinator, id}); found {
		return result, nil
	}
	request := api.RequestID(id)
	k := requestKeyOf(coordinator, &request)
	b, found, requests := m.publishedResult(&k, ofRequest|ofCoordinator)
	switch {
	case hlc.Timestamp(id.Time) < requests:
		// A decision that was made meanwhile and is below the horizon is either in the lock table or fully resolved.
		if result, found := m.unfinished(txnKey{coordinator, id}); found {
			return result, nil
		}
		return txn.Response{State: txn.Expired}, nil
	case found:
		return decodeDecision(b)
	}
	r, err := m.reader()
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	b, found, err = storedResult(r, m.group, coordinator, &request, ofRequest|ofCoordinator)
	switch {
	case err != nil:
		return result, err
	case found:
		return decodeDecision(b)
	}
	if _, _, requests = m.publishedResult(&k, 0); hlc.Timestamp(id.Time) < requests {
		return m.Decision(coordinator, epoch, id) // its row may have been deleted during the search
	}
	return txn.Response{}, nil
}

// unfinished returns the status of a transaction in the coordinator partition's lock table: Staged, or Committed
// until all participants have resolved it.
func (m *Machine) unfinished(k txnKey) (result txn.Response, found bool) {
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	if rec := m.locks.table.committed[k]; rec != nil {
		return txn.Response{State: txn.Committed, At: rec.At}, true
	}
	if h := m.locks.table.prepared[k]; h != nil && len(h.rec.Participants) > 0 {
		return h.staged(), true
	}
	return txn.Response{}, false
}
