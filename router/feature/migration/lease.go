package migration

import (
	"context"
	"crypto/sha256"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
)

// The history lease of an update outlives its job: a later step may fail, and the update must then be undone.

func leaseID(job string, collection placement.CollectionID) fsm.LeaseID {
	sum := sha256.Sum256([]byte("migration " + job))
	return fsm.LeaseID{Reader: [16]byte(sum[:]), Collection: collection}
}

// holdHistory places or renews the lease. An update goes on if the history has expired already.
func holdHistory(ctx context.Context, j *engine.Job, c *placement.Collection, since uint64) error {
	if since == 0 || j.Engine().Opts.Placement.View().Level < placement.Level5 {
		return nil
	}
	lease := fsm.Lease{ID: leaseID(j.ID, c.ID), At: hlc.Timestamp(since), Seconds: uint32(api.MigrationLease / time.Second), Owner: api.JobLabel(j.ID)}
	err := j.Engine().LeaseEverywhere(ctx, c.Name, lease)
	if router.CodeOf(err) == api.CodeHistoryExpired {
		return nil
	}
	return err
}

func checkRelease(_ context.Context, s *engine.Session, raw doc.Raw) (collection, description string, err error) {
	var args api.MigrationRelease
	if err := engine.DecodeArgs(raw, &args); err != nil {
		return "", "", err
	}
	v := s.Engine().Opts.Placement.View() // refreshed by the submission
	c, exists := v.CollectionByID(placement.CollectionID(args.Number))
	switch {
	case v.Level < placement.Level5:
		return "", "", api.Refuse(api.CodeUnsupported, "migrations hold history only from cluster level 5 on")
	case !exists:
		return "", "", api.Refuse(api.CodeCollectionNotFound, "there is no collection with the number %d", args.Number)
	}
	return c.Name, "release the history of a migration", s.Require(api.RightManage, c.Name)
}

func runRelease(ctx context.Context, j *engine.Job) error {
	var args api.MigrationRelease
	if err := engine.DecodeArgs(j.Args, &args); err != nil {
		return err
	}
	return j.Engine().LeaseEverywhere(ctx, j.Entry.Collection, fsm.Lease{ID: leaseID(args.Job, placement.CollectionID(args.Number))})
}
