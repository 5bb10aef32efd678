package engine

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/router/jobs"
	"github.com/impossibledb/idb/router/pipeline"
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
	reply, err := retryRead(ctx, func() (*api.IndexesReply, *api.Error) {
		return d.Indexes(ctx, &api.IndexesRequest{Collection: collection})
	})
	return reply.Indexes, err
}

// WriteEach repeats the whole request while an item is undecided. The others then get their recorded results.
func (d database) WriteEach(ctx context.Context, collection string, items ...api.WriteItem) (results []api.WriteResult, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx = jobs.Uninterrupted(ctx)
	b := &backend{s: d.Session}
	for i := range items {
		items[i].RequestID = b.NewRequestID()
		if err := b.Inspect(ctx, collection, &items[i]); err != nil {
			return nil, err
		}
	}
	binding := session.Binding{Name: collection, Creates: session.Creates(items[0].Op), First: items[0].RequestID}
	if err := binding.Bind(ctx, b); err != nil {
		return nil, err
	}
	for again := true; again; again, err = binding.Rebind(ctx, b, err) {
		_, err = retryRequest(ctx, true, false, func() (*api.WriteReply, *api.Error) {
			reply, e := d.Write(ctx, &api.WriteRequest{Collection: collection, Number: binding.Number, Items: slices.Clone(items), By: string(d.by)})
			if e != nil {
				return nil, e
			}
			results = reply.Results
			for _, r := range results {
				if r.Error == nil {
					continue
				}
				if pending, unknown := route.Pending(r.Error, false); unknown || e == nil && (pending || r.Error.Code == api.CodeCollectionNotFound) {
					e = r.Error
				}
			}
			return reply, e
		})
	}
	return results, err
}
