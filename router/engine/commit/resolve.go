package commit

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
)

// Resolve returns the outcome of a transaction from its coordinator partition. It aborts a transaction that
// is undecided or unknown there, so that a commit which is still in flight has no effect.
func (r *Committer) Resolve(ctx context.Context, id api.RequestID, coordinator placement.PartitionID) (*api.CommitReply, *api.Error) {
	a, err := r.decide(ctx, txn.ID(id), coordinator)
	switch {
	case err != nil:
		return nil, r.ToError(err, router.Subject{})
	case a.State == txn.Committed:
		r.Opts.Clock.Observe(a.At)
		return &api.CommitReply{Time: uint64(a.At), Duplicate: true, Now: uint64(r.Opts.Clock.Now())}, nil
	case a.State == txn.Aborted:
		return nil, api.Refuse(api.CodeTxnAborted, "transaction %s was not committed (run it again)", txn.ID(id))
	}
	return nil, api.Refuse(api.CodeOutcomeExpired, "transaction %s is older than the outcomes that the cluster keeps (read to check)", txn.ID(id))
}

// decide aborts a transaction unless it has committed, and returns its outcome.
func (r *Committer) decide(ctx context.Context, id txn.ID, coordinator placement.PartitionID) (txn.Response, error) {
	a, err := r.Step(ctx, &fsm.Txn{ID: id, Partition: coordinator, Push: &fsm.PushTxn{Abort: true}})
	if err != nil {
		return a, err
	}
	return shardgroup.RecoverStatus(ctx, r, id, coordinator, true, 0, a)
}
