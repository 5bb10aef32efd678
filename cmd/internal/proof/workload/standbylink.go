package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// Standby is an exact standby of the cluster under test. Nothing here changes its link or its role.
type Standby struct {
	db   *client.DB
	link string
}

// FindStandby returns db as a standby of primary. The error has api.CodeLinkRejected unless primary accepts writes
// and db follows it over an exact link that is streaming.
func FindStandby(ctx context.Context, primary, db *client.DB) (*Standby, error) {
	source, err := primary.Links(ctx)
	if err != nil {
		return nil, err
	}
	target, err := db.Links(ctx)
	if err != nil {
		return nil, err
	}
	reject := func(format string, args ...any) (*Standby, error) {
		return nil, api.Refuse(api.CodeLinkRejected, format, args...)
	}
	i := slices.IndexFunc(target.Links, func(l client.LinkInfo) bool {
		return l.SourceCluster == source.Cluster && l.Spec.Standby
	})
	if i < 0 {
		const problem = "cluster %s is not a standby of cluster %s (see idb link status)"
		return reject(problem, target.Cluster, source.Cluster)
	}
	link := target.Links[i]
	switch {
	case !link.Spec.Exact:
		return reject("link %s is that of a merging standby, not of an exact one (see idb link status)", link.Name)
	case link.State != api.LinkStreaming:
		return reject("the state of link %s is %s, not streaming (see idb link status)", link.Name, link.State)
	case source.Standby:
		return reject("its source, cluster %s, is read-only (see idb link status there)", source.Cluster)
	}
	return &Standby{db: db, link: link.Name}, nil
}

// await waits until the standby has every write that the primary has acknowledged. It leaves half of the time of ctx
// to the caller, so that a stalled link does not prevent the verdict or the cleanup.
func (s *Standby) await(ctx context.Context, primary *client.DB) error {
	deadline, ok := ctx.Deadline()
	if ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	_, err := s.db.AwaitLink(ctx, primary, s.link)
	if err != nil {
		return fmt.Errorf("the standby: %w", err)
	}
	return nil
}

// Remove drops the selected collections at the primary, and purges them in both clusters.
//
// A standby copies the whole primary again if a collection is purged before it has applied the drop. So if the
// standby does not catch up, the dropped collections stay until their retention ends.
func (s *Standby) Remove(ctx context.Context, primary *client.DB, selected func(name string) bool) error {
	err := dropSelected(ctx, primary, selected)
	if err != nil {
		return err
	}
	lagging := s.await(ctx, primary)
	if lagging != nil {
		return nil
	}
	return errors.Join(Purge(ctx, primary, selected), Purge(ctx, s.db, selected))
}
