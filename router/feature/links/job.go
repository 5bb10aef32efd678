package links

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// captureLeaseSeconds is how long uncaptured writes are retained without a runner. After that the next
// runner compares the documents with their states.
const captureLeaseSeconds = 600

// job runs all links of a cluster, at the placement group's leader. A change of the links restarts it.
type job struct {
	*Service
	version uint64
}

func (s *Service) jobs(v *placement.View) []jobs.Job {
	if !hasLinks(&v.Links) {
		return nil
	}
	return []jobs.Job{job{s, v.Links.Version}}
}

func hasLinks(all *placement.Links) bool {
	return slices.ContainsFunc(all.All, func(l placement.Link) bool { return l.Exists() })
}

func (j job) Spec() jobs.Spec {
	return jobs.Spec{ID: "link-all", Description: "replicate the linked collections", Groups: jobs.Cluster, Revision: fmt.Sprint(j.version)}
}

func (job) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "the job ends with the last link (use idb link pause or idb link drop)")
}

// Step runs the links from the stored progress, until an error of this cluster.
func (j job) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	r, err := j.newRunner(ctx, run)
	if err != nil {
		return nil, false, err
	}
	merges := !coverageOf(r.links).isEmpty()
	if merges {
		lease := jobs.KeepHistory(ctx, r.renewLease, api.HoldRequest{Seconds: captureLeaseSeconds}, time.Second)
		defer func() {
			if coverageOf(&j.view().Links).isEmpty() {
				lease.Release()
			} else {
				lease.Stop()
			}
		}()
	}
	if err := r.start(ctx); err != nil {
		return nil, false, err
	}
	tasks, ctx := errgroup.WithContext(ctx)
	start := func(task func(context.Context) error) {
		tasks.Go(func() error {
			return r.e.Guard("a link", func() error { return task(ctx) })
		})
	}
	if merges {
		start(r.capture)
		start(r.collectTombstones)
	}
	for i := range r.links.All {
		if link := &r.links.All[i]; !link.Outgoing && link.Exists() {
			start(newPuller(r, link).run)
		}
	}
	<-ctx.Done() // the source of an exact link has no task
	return nil, false, tasks.Wait()
}

// runner is one attempt of the job. Its goroutines take turns to read and write states.
type runner struct {
	*Service
	task            *jobs.Run
	links           *placement.Links
	cluster         string
	records, states *placement.Collection
	// born is the age of all its transactions. They wait for locks, where younger ones would give up.
	born     uint64
	captured atomic.Uint64 // the stored progress.Captured, for the history lease

	turn     router.Turn
	progress progress               // guarded by turn
	rules    map[string]merge.Rules // guarded by turn; by collection
	storedAt uint64                 // guarded by turn; the timestamp of the progress record
}

func (s *Service) newRunner(ctx context.Context, run *jobs.Run) (*runner, error) {
	if err := s.ensureCollections(ctx); err != nil {
		return nil, err
	}
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	r := &runner{Service: s, task: run, links: &v.Links, cluster: v.ClusterID, born: s.now(), turn: router.NewTurn()}
	var hasRecords, hasStates bool
	r.records, hasRecords = v.Collection(api.LinkRecords)
	r.states, hasStates = v.Collection(api.LinkStates)
	if !hasRecords || !hasStates {
		return nil, api.Refuse(api.CodeUnavailable, "the collections of the links were dropped")
	}
	r.progress, r.storedAt, err = s.loadProgress(ctx)
	r.captured.Store(r.progress.Captured)
	return r, err
}

func (s *Service) ensureCollections(ctx context.Context) error {
	if c, ok := s.view().Collection(api.LinkStates); ok && len(c.Indexes) > 0 {
		if _, ok := s.view().Collection(api.LinkRecords); ok {
			return nil
		}
	}
	tombstones := api.IndexSpec{Fields: []api.IndexField{{Path: "deleted"}}, Sparse: true}
	for _, req := range []*api.AlterRequest{
		{Name: api.LinkRecords, Action: api.AlterCreate, Options: api.CollectionOptions{Separator: "/", RetentionSeconds: 60}},
		{Name: api.LinkStates, Action: api.AlterCreate, Options: api.CollectionOptions{RetentionSeconds: retention}},
		{Name: api.LinkStates, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: tombstones}},
	} {
		if _, e := s.node.Alter(ctx, req); e != nil && e.Code != api.CodeCollectionExists {
			return e
		}
	}
	return nil
}

// start deletes the records of dropped links, and extends the capture to the collections of new ones.
func (r *runner) start(ctx context.Context) error {
	for prefix := range r.progress.Pulls {
		if slices.ContainsFunc(r.links.All, func(l placement.Link) bool { return l.Exists() && linkPrefix(&l) == prefix }) {
			continue
		}
		if err := r.deleteRecords(ctx, prefix); err != nil {
			return err
		}
		b := r.newBatch()
		delete(b.progress.Pulls, prefix)
		if err := b.commit(ctx); err != nil {
			return err
		}
	}
	return r.cover(ctx)
}

func (s *Service) deleteRecords(ctx context.Context, prefix string) error {
	all := &session.FilterWrite{Query: api.FindRequest{Collection: api.LinkRecords, Prefix: prefix}, Delete: true, Batched: true}
	_, err := session.WriteWhere(ctx, s.db, all)
	return err
}

func (r *runner) renewLease(ctx context.Context, req api.HoldRequest) error {
	return r.e.LeaseEverywhere(ctx, "", captureLease(cmp.Or(r.captured.Load(), r.now()), req.Seconds))
}

// captureLease covers all collections, including future ones. It follows the present closely.
func captureLease(at uint64, seconds uint32) fsm.Lease {
	id := fsm.LeaseID{Reader: [16]byte([]byte("capture of links"))}
	return fsm.Lease{ID: id, At: hlc.Timestamp(at), Seconds: seconds, Owner: "links"}
}
