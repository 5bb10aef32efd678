package commit

import (
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
)

// TxnOutcome classifies a commit that this node coordinated. Its names are metric labels.
type TxnOutcome uint8

const (
	TxnReadOnly    TxnOutcome = iota // no writes, and the read set was valid
	TxnOneGroup                      // committed in one entry
	TxnSeveral                       // committed over several groups
	TxnConflict                      // a lock conflict, or a changed read set
	TxnCondition                     // a condition of a write did not hold
	TxnAborted                       // timed out, or aborted by another transaction or an operator
	TxnRefused                       // invalid, too large, or expired
	TxnUnavailable                   // a group could not be reached; nothing was done
	TxnNotKnown                      // the client received an unknown outcome
	txnOutcomes
)

var txnOutcomeNames = [txnOutcomes]string{
	"read_only", "one_group", "several_groups", "conflict", "condition", "aborted", "refused", "unavailable", "unknown",
}

// String is the outcome's name.
func (o TxnOutcome) String() string { return txnOutcomeNames[o] }

// TxnStats counts the commits that this node coordinated.
type TxnStats struct {
	Outcomes [txnOutcomes]uint64 // by TxnOutcome
	Retries  uint64              // commits that were not a first attempt
	Running  int                 // running coordinators, including those in cleanup
}

type txnCounts struct {
	outcomes [txnOutcomes]atomic.Uint64
	retries  atomic.Uint64
}

// TxnStats returns the current counts.
func (r *Committer) TxnStats() TxnStats {
	s := TxnStats{Retries: r.counts.retries.Load()}
	for i := range s.Outcomes {
		s.Outcomes[i] = r.counts.outcomes[i].Load()
	}
	r.txns.mu.Lock()
	s.Running = r.txns.count
	r.txns.mu.Unlock()
	return s
}

// count records the outcome of a commit. e is the client's error.
func (t *Transaction) count(e *api.Error) {
	o := TxnRefused
	switch {
	case e == nil && t.writes == 0:
		o = TxnReadOnly
	case e == nil && t.Groups == 1:
		o = TxnOneGroup
	case e == nil:
		o = TxnSeveral
	case e.Code == api.CodeTxnConflict:
		o = TxnConflict
	case e.Code == api.CodeTxnAborted:
		o = TxnAborted
	case e.Code.Unknown():
		o = TxnNotKnown
	case e.Code.Retryable():
		o = TxnUnavailable
	case e.Code >= 200 && e.Code < 400:
		o = TxnCondition
	}
	t.r.counts.outcomes[o].Add(1)
	if t.req.Attempt > 1 {
		t.r.counts.retries.Add(1)
	}
}
