package engine

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// progressTimeout is how long an index list waits for the groups' build progress.
const progressTimeout = 2 * time.Second

// indexes serves KindIndexes.
func (r *Engine) indexes(ctx context.Context, req *api.IndexesRequest) (*api.IndexesReply, *api.Error) {
	if e := router.CheckName(req.Collection); e != nil {
		return nil, e
	}
	v, e := r.currentCatalog(ctx, req.Collection, req.Definitions)
	if e != nil {
		return nil, e
	}
	c, ok := v.Collection(req.Collection)
	if !ok {
		return nil, placement.NotFound(v, req.Collection)
	}
	now := *c
	now.Indexes = slices.DeleteFunc(slices.Clone(c.Indexes), func(x placement.Index) bool { return x.Dropped || x.IsOrder() })
	c = &now
	reply := &api.IndexesReply{}
	for _, x := range listedIndexes(c) {
		if !req.Definitions {
			x.Definition = nil
		}
		if req.Definitions || !x.Unbuilt {
			reply.Indexes = append(reply.Indexes, x)
		}
	}
	if !req.Progress || len(c.Indexes) == 0 {
		return reply, nil
	}
	ctx, stop := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(progressTimeout, 3))
	defer stop()
	var ids []placement.IndexID
	for i := range c.Indexes {
		ids = append(ids, c.Indexes[i].ID)
	}
	parts := make([][]api.IndexProgress, len(v.Groups))
	r.Parallel(len(v.Groups), func(i int) {
		group := v.Groups[i].ID
		part, e := r.progress.Do(ctx, v, router.Subject{Collection: req.Collection}, &progressRequest{group, c.ID, ids})
		if e != nil {
			part = &api.IndexesReply{Groups: []api.IndexProgress{{Group: uint32(group), Error: e.Message}}}
		}
		parts[i] = part.Groups
	})
	reply.Groups = slices.Concat(parts...)
	for i := range reply.Groups {
		// An index with entries by value is not built until the group has also written those entries.
		p := &reply.Groups[i]
		for j := range c.Indexes {
			if x := &c.Indexes[j]; uint32(x.ID) == p.Index && x.Spec.ByValue() && slices.Contains(x.Building, placement.GroupID(p.Group)) {
				p.Built = false
			}
		}
	}
	return reply, nil
}

// progressRequest reads how far one group has built some indexes.
type progressRequest struct {
	group      placement.GroupID
	collection placement.CollectionID
	indexes    []placement.IndexID
}

func (q *progressRequest) GroupID() placement.GroupID { return q.group }

func (q *progressRequest) Fields(c *router.Codec) {
	c.Version()
	router.Uvarint(c, &q.group)
	router.Uvarint(c, &q.collection)
	router.List(c, &q.indexes, 1, api.MaxIndexes, router.Uvarint)
}

func serveProgress(_ context.Context, g router.Group, q *progressRequest) (*api.IndexesReply, error) {
	reply := new(api.IndexesReply)
	for _, id := range q.indexes {
		one := api.IndexProgress{Index: uint32(id), Group: uint32(q.group)}
		p, err := g.IndexProgress(q.collection, id)
		if err == nil {
			one.Built, one.Documents, one.Done, one.Traits = p.Built, p.Documents, p.Done, uint32(p.Traits)
		} else if !fsm.ErrNoIndex(err) { // the group is about to learn of the index
			one.Error = err.Error()
		}
		reply.Groups = append(reply.Groups, one)
	}
	return reply, nil
}
