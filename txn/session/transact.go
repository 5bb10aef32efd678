package session

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/hlc"
)

// MaxNewIDs is how often a request gets a new ID after its ID was rejected as expired. That rejection is
// final only if no attempt was lost, so the request had no effect. It happens when the ID comes from a
// clock that is behind the cluster's.
const MaxNewIDs = 3

// Transact runs fn in a transaction and commits it. After a conflict it runs fn again, with backoff, until
// ctx ends. An error of fn rolls back and is returned, but if fn has read stale data it first runs again.
func Transact(ctx context.Context, b Backend, o Options, fn func(*Tx) error) error {
	ctx, cancel := b.Bound(ctx)
	if cancel != nil {
		defer cancel()
	}
	var (
		latest    hlc.Timestamp // the read timestamp of the next attempt; 0: any
		contended []docKey
		newIDs    int
	)
	o.ID = api.RequestID{} // each attempt is a transaction of its own
	for attempt := uint32(1); ; attempt++ {
		tx := Begin(b, o)
		tx.attempt, tx.autoLock = attempt, true
		tx.readAt, tx.latest = cmp.Or(latest, tx.readAt), latest != 0
		o.Born, latest = tx.born, 0

		err := tx.lockAll(ctx, contended)
		ran := err == nil
		if ran {
			err = fn(tx)
		}
		if ran && err != nil && tx.readStale(ctx, err) {
			if latest, err = LatestNow(ctx, b); err != nil {
				return err
			}
			continue
		}
		expired := false
		if err == nil {
			_, err = tx.Commit(ctx)
			expired = codeOf(b, err) == api.CodeOutcomeExpired && newIDs < MaxNewIDs
		} else {
			tx.Rollback(ctx)
		}
		if expired {
			newIDs++
		} else if !isConflict(codeOf(b, err)) {
			return err
		}
		if ran {
			contended = tx.contended()
		}
		b.Contention().record(contended, time.Now())
		if !backoff(ctx, attempt) {
			return err
		}
	}
}

// backoff waits for a random time that grows with the attempt. It returns false if ctx ends first.
func backoff(ctx context.Context, attempt uint32) bool {
	t := time.NewTimer(rand.N(time.Millisecond<<min(attempt, 7)) + time.Millisecond/4)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// readStale reports whether the error of a transaction's function may come from reads that missed
// acknowledged writes. To find out, it commits the read set alone. Only a success rules that out.
func (tx *Tx) readStale(ctx context.Context, cause error) bool {
	code := codeOf(tx.backend, cause)
	tx.mu.Lock()
	check := (tx.byClock || tx.narrow) && !tx.latest && tx.hasRead && !tx.done && !tx.inDoubt && ctx.Err() == nil &&
		!isConflict(code) && !code.Retryable() && !IsTooLarge(code)
	if check {
		tx.coordinator, tx.failed = nil, nil
		for c := range tx.collections.values() {
			c.writes, c.binding.Creates = orderedMap[*pendingDoc]{}, false
		}
	}
	tx.mu.Unlock()
	if !check {
		return false
	}
	_, err := tx.Commit(ctx)
	return err != nil
}

// snapshotAttempt is the first attempt in which a read-only transaction reads at a consistent snapshot.
const snapshotAttempt = 3

// StrictNow returns the timestamp of a consistent snapshot that has every write acknowledged before the
// call. It is 0 if the nodes are of the first release.
func StrictNow(ctx context.Context, b Backend) (hlc.Timestamp, error) {
	return clusterTime(ctx, b, b.NewRequestID(), snapshotAttempt)
}

// LatestNow returns a timestamp after every write acknowledged before the call. It delays no writer, so
// later writes may still get earlier timestamps, and reads at it need validation.
func LatestNow(ctx context.Context, b Backend) (hlc.Timestamp, error) {
	return clusterTime(ctx, b, b.NewRequestID(), 1)
}

// clusterTime sends an empty commit, which returns a timestamp.
func clusterTime(ctx context.Context, b Backend, id api.RequestID, attempt uint32) (hlc.Timestamp, error) {
	reply, err := b.Commit(ctx, &api.CommitRequest{ID: id, Attempt: attempt}, false)
	if err != nil {
		return 0, b.Error(Op{Name: "read"}, nil, err)
	}
	return hlc.Timestamp(reply.Time), nil
}
