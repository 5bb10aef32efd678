package tasks

import (
	"bytes"
	"context"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// The leader of each group finds the documents that have expired by a TTL index, and deletes them as a
// client would: they stay in the history, and other indexes and unique values follow.
//
// Three rules protect a document that has not expired:
//
//   - The time is that of a majority of the nodes' wall clocks, never this node's own.
//   - A delete requires the version that was read.
//   - The catalog is refreshed before each batch, so a dropped or changed index deletes at most one more.

const (
	// expiryEvery is how often a leader checks for expired documents, and the time limit of a batch.
	expiryEvery = 10 * time.Second
	// expiryBatch is how many documents of a group are deleted at once.
	expiryBatch = 200
)

// TimeOfDay is the time that a majority of the nodes shows. ok is false while there is none.
type TimeOfDay func() (now time.Time, ok bool)

// ttlJob is a TTL index. Its checkpoint is the index position of the last batch: the entries before it
// are deleted, but a scan would still pass their history.
type ttlJob struct {
	r *Tasks
	v *placement.View
	c *placement.Collection
	x *placement.Index
}

func (r *Tasks) ttlJobs(v *placement.View) []jobs.Job {
	// A read-only collection gets its deletes from the cluster that writes it. A temporary one may still lack the
	// references that restrict them.
	writable := slices.DeleteFunc(slices.Collect(v.Collections.Expiring()), func(c *placement.Collection) bool {
		return c.Replica || api.IsTemporary(c.Name)
	})
	return indexJobs(slices.Values(writable), func(x *placement.Index) bool { return x.Spec.Expires },
		func(c *placement.Collection, x *placement.Index) jobs.Job { return ttlJob{r, v, c, x} })
}

func (j ttlJob) Spec() jobs.Spec {
	return jobs.Spec{
		ID: fmt.Sprint("ttl-", j.x.ID), Collection: j.c.Name, Description: "delete expired documents by index " + j.x.Spec.Name,
		Groups: router.GroupIDs(j.v), Rest: 1,
	}
}

func (j ttlJob) Step(ctx context.Context, run *jobs.Run, from []byte) (next []byte, _ bool, err error) {
	g, _, err := j.r.replica(run.Group)
	if err != nil {
		return nil, false, err
	}
	deleted, next, err := j.deleteBatch(ctx, g, from)
	run.Advance(uint64(deleted))
	if next == nil && err == nil { // all tasks of a node wake together
		run.Wait(api.JobIdle, time.Until(time.Now().Add(expiryEvery).Truncate(expiryEvery)))
	}
	return next, false, err
}

// deleteBatch deletes expired documents from an index position on. next is nil if the round is over.
func (j ttlJob) deleteBatch(ctx context.Context, g router.Group, from []byte) (deleted int, next []byte, err error) {
	now, ok := j.r.TimeOfDay()
	if !ok {
		return 0, nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, expiryEvery)
	defer cancel()
	e := expiring{r: j.r, g: g, c: j.c, x: j.x, epoch: j.v.Epoch, from: from}
	items, err := e.find(ctx, now.Add(-time.Duration(j.x.Spec.ExpireAfter)*time.Second))
	if err != nil || len(items) == 0 {
		return 0, nil, err
	}
	v, err := j.r.Opts.Placement.Refresh(ctx)
	unchanged := func(now jobs.Job) bool {
		x := now.(ttlJob).x
		return x.ID == j.x.ID && x.Spec.ExpireAfter == j.x.Spec.ExpireAfter
	}
	if err != nil || !slices.ContainsFunc(j.r.ttlJobs(v), unchanged) {
		return 0, nil, err
	}
	// Documents that are locked, or were written meanwhile, are examined in the next round.
	// Those that a reference restricts may stay for long, and must not hide the ones after them.
	deleted, err = e.remove(ctx, items)
	restricted := err == nil && !bytes.Equal(e.from, from) && len(v.Collections.Referrers(j.c.Name)) > 0
	if deleted == 0 && !restricted || len(items) < expiryBatch {
		return deleted, nil, err
	}
	return deleted, append([]byte{}, e.from...), err
}

func (j ttlJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "documents expire as long as the TTL index exists (run idb index drop %s %s)", j.c.Name, j.x.Spec.Name)
}

// expiring is one batch of a group's expired documents.
type expiring struct {
	r     *Tasks
	g     router.Group
	c     *placement.Collection
	x     *placement.Index
	epoch placement.Epoch
	at    map[string]uint64 // the commit timestamps of the documents that were found
	from  []byte            // the index position
}

// remove says how many documents it has deleted.
func (e *expiring) remove(ctx context.Context, items []api.WriteItem) (n int, err error) {
	ctx = hook.WithWriter(ctx, hook.Writer{Origin: hook.TTL})
	if unique.SetOf(e.c) != nil {
		// Each document would be a transaction, so one takes them all. If others write one of
		// them, each is deleted for itself.
		if e.together(ctx, items) == nil {
			return len(items), nil
		}
	}
	reply, no := e.r.writes.InternalWrite(ctx, &api.WriteRequest{Collection: e.c.Name, Number: uint32(e.c.ID), Direct: true, Items: items})
	if no != nil {
		return 0, no
	}
	for _, res := range reply.Results {
		if res.Error == nil {
			n++
		}
	}
	return n, nil
}

// together deletes documents in one transaction, which demands their versions as the items do.
func (e *expiring) together(ctx context.Context, items []api.WriteItem) error {
	c := api.TxnCollection{Name: e.c.Name, Number: uint32(e.c.ID)}
	for i := range items {
		c.Reads = append(c.Reads, api.TxnRead{ID: items[i].ID, At: e.at[items[i].ID]})
		c.Writes = append(c.Writes, api.WriteItem{Op: api.OpDelete, ID: items[i].ID})
	}
	id := e.r.NewRequestID()
	_, no := e.r.commits.Commit(ctx, &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{c}})
	return router.AsError(no)
}

// find makes deletions of the first documents that have a date up to one.
func (e *expiring) find(ctx context.Context, by time.Time) (items []api.WriteItem, err error) {
	s, err := e.g.Snapshot(ctx, 0, fsm.Footprint{Ranges: []fsm.Range{{Collection: e.c.ID}}})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	indexes, _, err := s.Indexes(0)
	i := slices.IndexFunc(indexes, func(x plan.Index) bool { return x.Number == uint32(e.x.ID) })
	if err != nil || i < 0 {
		return nil, err // it is still being built
	}
	x := &indexes[i]
	var keys []fsm.ReadKey
	keyOf := func(at fsm.IndexEntry) fsm.ReadKey {
		return fsm.ReadKey{Partition: at.Partition, Epoch: e.epoch, Collection: e.c.ID, ID: at.ID()}
	}
	dates := x.Dates(by)
	if bytes.Compare(e.from, dates.From) > 0 {
		dates.From = e.from
	}
	err = s.Entries(0, x, dates, false, func(at fsm.IndexEntry) bool {
		if k := keyOf(at); !slices.Contains(keys, k) {
			keys = append(keys, k)
		}
		if len(keys) == expiryBatch {
			e.from = fsm.PositionOf(&at)
		}
		return len(keys) < expiryBatch
	})
	if room := expiryBatch - len(keys); err == nil && room > 0 && x.Traits&index.Overflow != 0 {
		// Of documents with too many values the index does not tell the dates: some of them are looked
		// at, all with the same chance.
		n, first := 0, len(keys)
		err = s.Entries(0, x, index.PointOf(index.OverflowKey), false, func(at fsm.IndexEntry) bool {
			if n++; n <= room {
				keys = append(keys, keyOf(at))
			} else if i := mathrand.IntN(n); i < room {
				keys[first+i] = keyOf(at)
			}
			return true
		})
	}
	if err != nil {
		return nil, err
	}
	e.at = make(map[string]uint64, len(keys))
	for _, k := range keys {
		d, err := s.Get(k, 0)
		if scan.IsAbsent(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if x.Expired(d.ID, d.Body, by) {
			item := api.WriteItem{Op: api.OpDelete, ID: d.ID, IfVersion: d.Version, RequestID: e.r.NewRequestID()}
			if mutant.On(mutant.ExpiryUnchecked) {
				item.IfVersion = 0
			}
			items = append(items, item)
			e.at[d.ID] = d.UpdatedAt
		}
	}
	return items, nil
}
