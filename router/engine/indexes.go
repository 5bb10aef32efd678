package engine

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// progressPatience is how long a list of indexes waits for groups to tell how far they are.
const progressPatience = 2 * time.Second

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
	now.Indexes = slices.DeleteFunc(slices.Clone(c.Indexes), func(x placement.Index) bool { return x.Dropped })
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
	ctx, stop := context.WithTimeout(ctx, r.Opts.RoundTrip.Extend(progressPatience, 3))
	defer stop()
	parts := make([][]api.IndexProgress, len(v.Groups))
	r.Parallel(len(v.Groups), func(i int) {
		group := v.Groups[i].ID
		e := r.OnLeader(ctx, v, group, false, router.Subject{Collection: req.Collection},
			func(_ context.Context, g router.Group) error { parts[i] = progressHere(g, group, c); return nil },
			func(ctx context.Context, node placement.NodeID) (err error) {
				parts[i], err = r.askProgress(ctx, node, group, c)
				return err
			})
		if e != nil {
			parts[i] = []api.IndexProgress{{Group: uint32(group), Error: e.Message}}
		}
	})
	reply.Groups = slices.Concat(parts...)
	for i := range reply.Groups {
		// Of an index with entries by value a group is also to give the values of its documents their entries.
		p := &reply.Groups[i]
		for j := range c.Indexes {
			if x := &c.Indexes[j]; uint32(x.ID) == p.Index && x.Spec.ByValue() && slices.Contains(x.Building, placement.GroupID(p.Group)) {
				p.Built = false
			}
		}
	}
	return reply, nil
}

// progressHere is how far a replica here is with a collection's indexes.
func progressHere(g router.Group, group placement.GroupID, c *placement.Collection) (all []api.IndexProgress) {
	for i := range c.Indexes {
		id := c.Indexes[i].ID
		one := api.IndexProgress{Index: uint32(id), Group: uint32(group)}
		p, err := g.IndexProgress(c.ID, id)
		if err == nil {
			one.Built, one.Documents, one.Done, one.Traits = p.Built, p.Documents, p.Done, uint32(p.Traits)
		} else if !fsm.ErrNoIndex(err) { // it will hear of the index in a moment
			one.Error = err.Error()
		}
		all = append(all, one)
	}
	return all
}

// askProgress has another node tell it. The request is
//
//	version u8 = 1 | group, collection uvarint | number of indexes, index uvarint …
//
// and the answer an IndexesReply.
func (r *Engine) askProgress(ctx context.Context, node placement.NodeID, group placement.GroupID, c *placement.Collection) ([]api.IndexProgress, error) {
	b := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(group))
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.ID)), uint64(len(c.Indexes)))
	for i := range c.Indexes {
		b = binary.AppendUvarint(b, uint64(c.Indexes[i].ID))
	}
	body, err := r.Call(ctx, node, api.KindGroupIndexes, b, 0)
	if err != nil {
		return nil, err
	}
	var reply api.IndexesReply
	err = api.Decode(body, &reply)
	return reply.Groups, err
}

func (r *Engine) serveProgress(_ context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	group := placement.GroupID(d.Uvarint32())
	c := &placement.Collection{ID: placement.CollectionID(d.Uvarint32())}
	c.Indexes = make([]placement.Index, d.Count(1, api.MaxIndexes))
	for i := range c.Indexes {
		c.Indexes[i].ID = placement.IndexID(d.Uvarint32())
	}
	return r.AtLeader(group, router.Malformed(d.End(), "question for indexes"), func(g router.Group) ([]byte, error) {
		return api.Append(nil, &api.IndexesReply{Groups: progressHere(g, group, c)}), nil
	})
}
