package engine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// jobLeaseSeconds is how long a history lease outlives the job's runner.
	jobLeaseSeconds = 600
	// LeaseQuota is how many bytes of old versions a shard group retains for one lease of background work.
	LeaseQuota = 8 << 30
)

// jobLease is a history lease of a submitted job, in every shard group.
type jobLease struct {
	Collection uint32 `json:"collection"`
	At         uint64 `json:"at"`
}

// KeepHistory holds a history lease on one collection until the job ends. Each attempt must call it again.
// It fails with CodeHistoryExpired if the versions of that timestamp are gone.
func (j *Job) KeepHistory(ctx context.Context, collection string, at hlc.Timestamp) error {
	c, err := j.Collection(ctx, collection)
	if err != nil {
		return err
	}
	lease := jobLease{uint32(c.ID), uint64(at)}
	if i := slices.IndexFunc(j.leases, func(l jobLease) bool { return l.Collection == lease.Collection && l.At <= lease.At }); i >= 0 {
		lease = j.leases[i]
	} else {
		j.leases = append(j.leases, lease)
		if err := j.store(ctx, j.progress); err != nil {
			return err
		}
	}
	if j.renewals[lease] != nil {
		return nil
	}
	if err := j.changeLease(ctx, lease, jobLeaseSeconds); router.CodeOf(err) == api.CodeHistoryExpired {
		return historyGone(collection, at)
	} else if err != nil {
		return err
	}
	renew := func(ctx context.Context, req api.HoldRequest) error { return j.changeLease(ctx, lease, req.Seconds) }
	j.renewals[lease] = jobs.KeepHistory(ctx, renew, api.HoldRequest{Seconds: jobLeaseSeconds}, 0)
	return nil
}

// changeLease places or renews a lease, or with 0 seconds ends it.
func (j *Job) changeLease(ctx context.Context, lease jobLease, seconds uint32) error {
	sum := sha256.Sum256(fmt.Append(nil, j.Key, lease.At))
	id := fsm.LeaseID{Reader: [16]byte(sum[:]), Collection: placement.CollectionID(lease.Collection)}
	return j.e.LeaseEverywhere(ctx, j.Entry.Collection, fsm.Lease{ID: id, At: hlc.Timestamp(lease.At), Seconds: seconds, Owner: api.JobLabel(j.ID)})
}

// LeaseEverywhere places or renews a history lease in every shard group, or with 0 seconds ends it.
func (r *Engine) LeaseEverywhere(ctx context.Context, collection string, lease fsm.Lease) error {
	lease.Quota = LeaseQuota
	command := fsm.Command{Lease: &lease}
	if lease.Seconds == 0 {
		command = fsm.Command{EndLease: &fsm.EndLease{ID: lease.ID, Why: fsm.LeaseDone}}
	}
	v := r.Opts.Placement.View()
	errs := make([]error, len(v.Groups))
	r.Parallel(len(errs), func(i int) {
		e := r.Reads.ChangeLease(ctx, v, v.Groups[i].ID, router.Subject{Collection: collection}, command)
		if _, exists := r.Opts.Placement.View().Group(v.Groups[i].ID); e != nil && exists && (lease.Seconds > 0 || router.JobRetries(e.Code)) {
			errs[i] = e
		}
	})
	return errors.Join(errs...)
}

func (j *Job) stopRenewals() {
	for _, renewal := range j.renewals {
		renewal.Stop()
	}
}

func historyGone(collection string, at hlc.Timestamp) error {
	return api.Refuse(api.CodeHistoryExpired, "%s: the history of %s is no longer retained (choose a later time, or restore from a backup)", collection, TimeText(at))
}
