package tasks

import (
	"bytes"
	"context"
	"crypto/rand"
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
)

// Documents expire by an index of a date (api.IndexSpec.Expires). The leader of each group looks
// for those whose time is up, and deletes them as a client would: so they stay in the history,
// and other indexes and unique values follow.
//
// Three things keep a document that has not expired:
//
//   - The time is the one that a majority of the nodes' wall clocks shows, never this node's own.
//   - A deletion demands the version that was looked at.
//   - The catalog is asked before each round, so that an index which was dropped or changed
//     deletes nothing for longer than the round.

const (
	// expiryEvery is how often a node looks for documents that have expired.
	expiryEvery = 10 * time.Second
	// expiryRound is how long it deletes before it asks the catalog again.
	expiryRound = 10 * time.Second
	// expirySteps is how many documents of a group are deleted at once, and expiryRest how long
	// the group rests then, as a multiple of the time that it took.
	expirySteps = 200
	expiryRest  = 1
)

// TimeOfDay is the time that a majority of the nodes shows. ok is false while there is none.
type TimeOfDay func() (now time.Time, ok bool)

// Expire deletes documents whose time is up, in groups that this node leads, until ctx ends.
func (r *Tasks) Expire(ctx context.Context, day TimeOfDay) {
	expires := func(v *placement.View) bool {
		return slices.ContainsFunc(v.Collections, func(c placement.Collection) bool {
			return slices.ContainsFunc(c.Indexes, func(x placement.Index) bool { return x.Spec.Expires })
		})
	}
	for ctx.Err() == nil {
		if _, err := r.Opts.Placement.WaitFor(ctx, expires); err != nil {
			return
		}
		round, cancel := context.WithTimeout(ctx, expiryRound)
		n, err := r.expire(round, day)
		unfinished := round.Err() != nil
		cancel()
		if err != nil && !unfinished {
			r.Log.Debug("TTL deletion is behind schedule", "error", err)
		}
		if n > 0 {
			r.Log.Debug("documents have expired", "number", n)
		}
		if !unfinished && !router.Pause(ctx, expiryEvery) {
			return
		}
	}
}

// expire is one round. It says how many documents it has deleted.
func (r *Tasks) expire(ctx context.Context, day TimeOfDay) (deleted int, err error) {
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return 0, err
	}
	type part struct {
		e expiring
		n int
	}
	var parts []part
	led := r.ledHere(router.GroupIDs(v))
	for i := range v.Collections {
		c := &v.Collections[i]
		for j := range c.Indexes {
			if x := &c.Indexes[j]; x.Spec.Expires && !x.Dropped && x.Failed == "" && !c.Dropping() {
				for _, id := range led {
					g, _ := r.Opts.Groups.Group(id)
					parts = append(parts, part{e: expiring{r: r, g: g, c: c, x: x, epoch: v.Epoch, after: time.Duration(x.Spec.ExpireAfter) * time.Second, day: day}})
				}
			}
		}
	}
	errs := make([]error, len(parts))
	r.Parallel(len(parts), func(i int) { parts[i].n, errs[i] = parts[i].e.run(ctx) })
	for i := range parts {
		if deleted += parts[i].n; errs[i] != nil {
			err = errs[i]
		}
	}
	return deleted, err
}

// expiring is the documents of one group that expire by one index.
type expiring struct {
	r     *Tasks
	g     router.Group
	c     *placement.Collection
	x     *placement.Index
	epoch placement.Epoch
	after time.Duration
	day   TimeOfDay
	at    map[string]uint64 // when the documents that were found were written
	from  []byte            // where in the index the last ones lie. Those before them are deleted, and their entries in the history
}

func (e *expiring) run(ctx context.Context) (deleted int, err error) {
	for {
		begin := time.Now()
		now, ok := e.day()
		if !ok {
			return deleted, nil
		}
		items, err := e.find(ctx, now.Add(-e.after))
		if err != nil || len(items) == 0 {
			return deleted, err
		}
		n, err := e.remove(ctx, items)
		if err != nil {
			return deleted, err
		}
		// What others hold, or have written meanwhile, is looked at in the next round.
		if deleted += n; n == 0 || len(items) < expirySteps || !router.Pause(ctx, expiryRest*time.Since(begin)) {
			return deleted, ctx.Err()
		}
	}
}

// remove says how many documents it has deleted.
func (e *expiring) remove(ctx context.Context, items []api.WriteItem) (n int, err error) {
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
	id := e.r.newRequestID()
	if _, no := e.r.commits.Commit(ctx, &api.CommitRequest{ID: id, Born: id.Time, Collections: []api.TxnCollection{c}}); no != nil {
		return no
	}
	return nil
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
		if len(keys) == expirySteps {
			e.from = fsm.PlaceOf(&at)
		}
		return len(keys) < expirySteps
	})
	if room := expirySteps - len(keys); err == nil && room > 0 && x.Traits&index.Wild != 0 {
		// Of documents with too many values the index does not tell the dates: some of them are looked
		// at, all with the same chance.
		n, first := 0, len(keys)
		err = s.Entries(0, x, index.PointOf(index.Any), false, func(at fsm.IndexEntry) bool {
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
			item := api.WriteItem{Op: api.OpDelete, ID: d.ID, IfVersion: d.Version, RequestID: e.r.newRequestID()}
			if mutant.On(mutant.ExpiryUnchecked) {
				item.IfVersion = 0
			}
			items = append(items, item)
			e.at[d.ID] = d.UpdatedAt
		}
	}
	return items, nil
}

// newRequestID names a write that the node makes itself.
func (r *Tasks) newRequestID() (id api.RequestID) {
	id.Time = uint64(r.Opts.Clock.Now())
	_, _ = rand.Read(id.Random[:]) // never fails
	return id
}
