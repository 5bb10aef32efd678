package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// Links are the clusters that the linked workload writes to. It links its own
// collection between them.
type Links struct {
	Clusters []LinkedCluster
	// Ring makes each cluster pull from the previous one only, instead of from all others.
	Ring bool
	// MaxAbsence is how long a cluster may be away before it resynchronizes. Zero: the default.
	MaxAbsence time.Duration

	created []link
}

// LinkedCluster is an administrator's connection to a cluster.
type LinkedCluster struct {
	Name string // in reports
	DB   *client.DB
}

type link struct {
	name           string
	target, source LinkedCluster
}

func (l link) failed(err error) error {
	return fmt.Errorf("the link from %s to %s: %w", l.source.Name, l.target.Name, err)
}

func (ls *Links) create(ctx context.Context, collection string, rules ...string) error {
	spec := client.LinkSpec{
		Collections:       []client.LinkCollection{{Name: collection, Rules: rules}},
		MaxAbsenceSeconds: uint32(ls.MaxAbsence.Seconds()),
	}
	for i, source := range ls.Clusters {
		for j, target := range ls.Clusters {
			if i == j || ls.Ring && j != (i+1)%len(ls.Clusters) {
				continue
			}
			l := link{fmt.Sprint(collection, "-", i), target, source}
			ls.created = append(ls.created, l)
			if err := target.DB.LinkFrom(ctx, source.DB, l.name, spec); err != nil {
				return l.failed(err)
			}
		}
	}
	return nil
}

// Drop removes the links that the workload has created.
func (ls *Links) Drop(ctx context.Context) (err error) {
	for _, l := range ls.created {
		if failure := l.target.DB.Unlink(ctx, l.source.DB, l.name); failure != nil {
			err = errors.Join(err, l.failed(failure))
		}
	}
	if err == nil {
		ls.created = nil
	}
	return err
}

// await waits until every link has caught up with its source, and returns the sums
// of their Received and Resyncs.
func (ls *Links) await(ctx context.Context) (sum client.LinkInfo, err error) {
	for _, l := range ls.created {
		info, err := l.target.DB.AwaitLink(ctx, l.source.DB, l.name)
		if err != nil {
			return sum, l.failed(err)
		}
		sum.Received += info.Received
		sum.Resyncs += info.Resyncs
	}
	return sum, nil
}

// losers returns the strings in the losing values of all clusters' conflicts.
func (ls *Links) losers(ctx context.Context, collection string) (map[string]bool, error) {
	losers := map[string]bool{}
	for _, c := range ls.Clusters {
		for conflict, err := range c.DB.Conflicts(ctx, collection) {
			if err != nil {
				return nil, fmt.Errorf("the conflicts of %s: %w", c.Name, err)
			}
			addStrings(losers, conflict.Loser.Value)
		}
	}
	return losers, nil
}

func addStrings(to map[string]bool, value doc.Raw) {
	if s, ok := value.Str(); ok {
		to[s] = true
	}
	for it := value.Iter(); it.Next(); {
		addStrings(to, it.Value())
	}
}
