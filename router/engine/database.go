package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/session"
)

// Database returns the session as jobs use it.
func (s *Session) Database() pipeline.Database { return database{Session: s} }

type database struct {
	*Session
	by audit.By // for whom a session of the node writes
}

func (d database) EnsureCollection(ctx context.Context, name string, o api.CollectionOptions) error {
	b := &backend{s: d.Session}
	_, err := b.CreateCollection(ctx, &api.CreateCollectionRequest{Name: name, Options: o, RequestID: b.NewRequestID()})
	if e := b.Status(err); e != nil && e.Code == api.CodeCollectionExists {
		return nil
	}
	return err
}

func (d database) ListIndexes(ctx context.Context, collection string) ([]api.IndexInfo, error) {
	reply, err := RetryRead(ctx, func() (*api.IndexesReply, *api.Error) {
		return d.Indexes(ctx, &api.IndexesRequest{Collection: collection})
	})
	return reply.Indexes, err
}

func (d database) Pin(ctx context.Context, collection string) (session.Pin, error) {
	info, err := (&backend{s: d.Session}).Collection(ctx, collection)
	return session.Pin{Name: collection, Number: info.ID}, unlessMissing(err)
}

func (d database) WriteEach(ctx context.Context, collection string, items ...api.WriteItem) ([]api.WriteResult, error) {
	return d.WritePinned(ctx, session.Pin{Name: collection}, items...)
}

func (d database) WritePinned(ctx context.Context, to session.Pin, items ...api.WriteItem) ([]api.WriteResult, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx = jobs.Uninterrupted(ctx)
	b := &backend{s: d.Session}
	for i := range items {
		items[i].RequestID = b.NewRequestID()
		if err := b.Inspect(ctx, to.Name, &items[i]); err != nil {
			return nil, err
		}
	}
	binding := session.Binding{Name: to.Name, Number: to.Number, Creates: session.Creates(items[0].Op), First: items[0].RequestID}
	results, err := d.writeItems(ctx, &binding, api.WriteRequest{Items: items, By: string(d.by)}, to.Number != 0)
	if to.Number != 0 && router.CodeOf(err) == api.CodeCollectionNotFound {
		err = to.Lost()
	}
	return results, err
}

// writeItems sends a write until every item is decided. It repeats only the undecided items, because after a
// rename the name stands for a collection that has no record of the others. A pinned write does not follow the
// name to another collection. If it gives up, the undecided items have its error.
func (s *Session) writeItems(ctx context.Context, binding *session.Binding, all api.WriteRequest, pinned bool) (results []api.WriteResult, err error) {
	b := &backend{s: s}
	if err := binding.Bind(ctx, b); err != nil {
		return nil, err
	}
	left := make([]int, len(all.Items))
	for i := range left {
		left[i] = i
	}
	attempt := func() (*api.WriteReply, *api.Error) {
		req := &api.WriteRequest{Collection: binding.Name, Number: binding.Number, By: all.By, Ordered: all.Ordered}
		for _, i := range left {
			req.Items = append(req.Items, all.Items[i])
		}
		reply, e := s.Write(ctx, req)
		if e != nil {
			return nil, e
		}
		if results == nil {
			results = make([]api.WriteResult, len(all.Items))
		}
		var undecided []int
		for n, r := range reply.Results {
			if results[left[n]] = r; r.Error == nil {
				continue
			}
			pending, unknown := route.Pending(r.Error, false)
			if pending || unknown || r.Error.Code == api.CodeCollectionNotFound || all.Ordered && len(undecided) > 0 {
				if undecided = append(undecided, left[n]); unknown || e == nil {
					e = r.Error
				}
			}
		}
		left = undecided
		return reply, e
	}
	for again := true; again; again, err = binding.Rebind(ctx, b, err) {
		if _, err = retryRequest(ctx, true, false, attempt); pinned {
			break
		}
	}
	if results != nil {
		for _, i := range left {
			results[i].Error = s.toError(err)
		}
	}
	return results, err
}
