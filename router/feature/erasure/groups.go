package erasure

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
)

// What an erasure asks of the shard groups.

const (
	// maxErased bounds the documents that one search finds, because the job keeps their IDs in memory.
	maxErased = 1_000_000
	// purgeBatch is how many documents one log entry names.
	purgeBatch = 256
)

// groupCalls are the requests to the leaders of shard groups.
type groupCalls struct {
	stored *router.LeaderCall[*storedRequest, storedResponse]
	erases *router.LeaderCall[*eraseRequest, struct{}]
}

// hit is a document with a version to remove. All earlier versions go with it.
type hit struct {
	fsm.Erasure
	*target
	current  bool // the newest version matches
	versions uint64
}

// search reads all stored versions of the targets. other stands for what the query adds to them.
func (x *erasure) search(ctx context.Context, q fsm.StoredQuery, targets map[placement.CollectionID]*target, other *target) (hits []*hit, err error) {
	q.Collections = slices.Collect(maps.Keys(targets))
	now, err := x.j.Now(ctx)
	if err != nil {
		return nil, err
	}
	x.e.Opts.Clock.Observe(now)
	for p := range x.view.Partitions() {
		var newer fsm.Stored
		var h *hit
		q.Partition, q.From = placement.PartitionID(p), nil
		for more := true; more; more = len(q.From) > 0 {
			page, err := x.readPage(ctx, q)
			if err != nil {
				return nil, err
			}
			for _, v := range page.Items {
				if v.Collection != newer.Collection || v.ID != newer.ID {
					newer, h = fsm.Stored{}, nil
				}
				t := cmp.Or(targets[v.Collection], other)
				if t.matches(&v, newer.Time) && h == nil {
					h = t.newHit(q.Partition, &v, newer.Time == 0)
					hits = append(hits, h)
				}
				if newer = v; h != nil {
					h.versions++
				}
				if h != nil && !q.Results && v.Time > now.Add(-2*engine.RecordRetention) {
					x.times[v.Time] = true
				}
			}
			if q.From = page.Next; len(hits) > maxErased {
				return nil, api.Refuse(api.CodeTooManyItems, "the erasure selects more than %d documents (erase collection by collection)", maxErased)
			}
		}
		x.j.Run.Progress(uint64(p+1), uint64(x.view.Partitions()))
	}
	for _, h := range hits { // now that all identifiers are known
		if h.Dropping() {
			h.Newest = fsm.EraseNewest
		} else if h.erasesID != nil && h.erasesID(h.ID) {
			h.Newest = fsm.EraseTombstone
		}
	}
	return hits, nil
}

func (t *target) newHit(p placement.PartitionID, v *fsm.Stored, newest bool) *hit {
	id := strings.Clone(v.ID) // not the page's memory
	return &hit{Erasure: fsm.Erasure{Partition: p, Collection: v.Collection, ID: id, Through: v.Time}, target: t, current: newest && len(v.Body) > 0}
}

func (x *erasure) readPage(ctx context.Context, q fsm.StoredQuery) (page *storedResponse, err error) {
	x.j.Run.Yield(ctx)
	err = x.routed(ctx, func(v *placement.View) (e *api.Error) {
		q.Epoch = v.Epoch
		page, e = x.stored.Do(ctx, v, router.Subject{}, &storedRequest{v.Owner(q.Partition), x.e.Opts.Clock.Now(), q})
		return e
	})
	return page, err
}

// purge removes the versions of hits.
func (x *erasure) purge(ctx context.Context, hits []*hit) error {
	v := x.e.Opts.Placement.View()
	slices.SortStableFunc(hits, func(a, b *hit) int { return cmp.Compare(v.Owner(a.Partition), v.Owner(b.Partition)) })
	for len(hits) > 0 {
		x.j.Run.Yield(ctx)
		var items []fsm.Erasure
		err := x.routed(ctx, func(v *placement.View) *api.Error {
			group := v.Owner(hits[0].Partition)
			for items = nil; len(items) < min(len(hits), purgeBatch) && v.Owner(hits[len(items)].Partition) == group; {
				items = append(items, hits[len(items)].Erasure)
			}
			return x.propose(ctx, v, group, items)
		})
		if err != nil {
			return err
		}
		hits = hits[len(items):]
	}
	return nil
}

// checkpointGroups moves the recent results of requests into rows, and clears the metadata of earlier entries.
func (x *erasure) checkpointGroups(ctx context.Context) error {
	v := x.e.Opts.Placement.View()
	for _, group := range router.GroupIDs(v) {
		if e := x.propose(ctx, v, group, nil); e != nil {
			return e
		}
	}
	return nil
}

func (x *erasure) propose(ctx context.Context, v *placement.View, group placement.GroupID, items []fsm.Erasure) *api.Error {
	_, e := x.erases.Do(ctx, v, router.Subject{}, &eraseRequest{group, []fsm.Command{{Erase: &fsm.Erase{Epoch: v.Epoch, Items: items}}}})
	return e
}

// routed repeats a request while a partition has moved.
func (x *erasure) routed(ctx context.Context, send func(*placement.View) *api.Error) error {
	for backoff := new(router.Backoff); ; {
		e := send(x.e.Opts.Placement.View())
		if e == nil {
			return nil
		}
		if !x.e.RefreshStale(ctx, e, false, backoff) {
			return e
		}
	}
}

// storedRequest is the request of KindGroupStored. The response has every commit up to the timestamp.
type storedRequest struct {
	group placement.GroupID
	at    hlc.Timestamp
	fsm.StoredQuery
}

func (q *storedRequest) GroupID() placement.GroupID { return q.group }

func (q *storedRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Fixed64(c, &q.at)
	router.Uvarint(c, &q.Partition)
	router.Uvarint(c, &q.Epoch)
	router.List(c, &q.Collections, 1, api.MaxFrameBytes, router.Uvarint)
	router.Bool(c, &q.Purged)
	router.Bool(c, &q.Results)
	router.Bytes(c, &q.From, 4*api.MaxIDBytes)
}

type storedResponse fsm.StoredPage

func (a *storedResponse) Fields(c *router.Codec) {
	c.Version()
	router.List(c, &a.Items, 11, api.MaxFrameBytes, func(c *router.Codec, v *fsm.Stored) {
		router.Uvarint(c, &v.Collection)
		router.Text(c, &v.ID, api.MaxIDBytes)
		router.Fixed64(c, &v.Time)
		router.Bytes(c, &v.Body, api.MaxFrameBytes)
	})
	router.Bytes(c, &a.Next, 4*api.MaxIDBytes)
}

func serveStored(ctx context.Context, g router.Group, q *storedRequest) (*storedResponse, error) {
	// A read of no changes confirms the leadership, and resolves the transactions up to its timestamp.
	none := fsm.ChangesQuery{Partitions: []placement.PartitionID{q.Partition}, Epoch: q.Epoch, From: fsm.AfterChanges(hlc.Max), To: q.at}
	none.Of = slices.Sorted(slices.Values(q.Collections))
	if _, err := g.Changes(ctx, &none); err != nil {
		return nil, err
	}
	page, err := g.Stored(&q.StoredQuery)
	return (*storedResponse)(page), err
}

// eraseRequest is the request of KindGroupErase. It has one command.
type eraseRequest struct {
	group    placement.GroupID
	commands []fsm.Command
}

func (q *eraseRequest) GroupID() placement.GroupID { return q.group }

func (q *eraseRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Commands(c, &q.commands, func(x fsm.Command) bool { return x.Erase != nil && len(q.commands) == 1 })
}

func serveErase(ctx context.Context, g router.Group, q *eraseRequest) (*struct{}, error) {
	r, err := g.Propose(ctx, q.commands[0])
	if e := r.Wire.Error; err == nil && e != nil {
		return nil, &api.Error{Code: e.Code, Epoch: e.Epoch, Message: r.Detail}
	}
	return nil, err
}
