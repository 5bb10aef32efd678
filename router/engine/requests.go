package engine

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
)

// Get reads documents by ID.
func (s *Session) Get(ctx context.Context, req *api.GetRequest) (*api.GetReply, *api.Error) {
	reply, e := s.get(ctx, req)
	if e == nil && len(req.IDs) == 1 {
		s.ObserveGet(req.Collection, req.IDs[0])
	}
	return reply, e
}

// get is Get for the reads that the engine makes on behalf of a client.
func (s *Session) get(ctx context.Context, req *api.GetRequest) (*api.GetReply, *api.Error) {
	return runAs(ctx, s, api.KindGet, req, s.e.Reads.GetFor)
}

// Scan reads documents in the order of their IDs.
func (s *Session) Scan(ctx context.Context, req *api.ScanRequest, send router.Send) (*api.ScanPage, *api.Error) {
	page, e := stream(ctx, s, api.KindScan, req, send, s.e.Reads.Scan)
	if e == nil && len(page.Docs) == 1 && s.asksStreamVersion(req) {
		e = s.revealLastEvent(ctx, req, page)
	}
	if e != nil {
		return nil, e
	}
	return page, nil
}

// ScanPage is Scan with the parts of its response joined. It takes a copy, which the permission check may narrow.
func (s *Session) ScanPage(ctx context.Context, req api.ScanRequest) (*api.ScanPage, *api.Error) {
	var docs []api.Document
	page, e := s.Scan(ctx, &req, func(part api.Message) error {
		docs = append(docs, part.(*api.ScanPage).Docs...)
		return nil
	})
	if e == nil {
		page.Docs = append(docs, page.Docs...)
	}
	return page, e
}

// Count counts documents.
func (s *Session) Count(ctx context.Context, req *api.CountRequest) (*api.CountReply, *api.Error) {
	return s.count(ctx, req, s.e.Reads.Count)
}

type countFunc func(context.Context, *auth.Principal, *api.CountRequest) (*api.CountReply, *api.Error)

func (s *Session) count(ctx context.Context, req *api.CountRequest, inCollection countFunc) (*api.CountReply, *api.Error) {
	if !s.readsView(ctx, req.Collection) {
		reply, e := runAs(ctx, s, api.KindCount, req, inCollection)
		if !s.becameView(ctx, req.Collection, e) {
			return reply, e
		}
	}
	page, e := s.findInView(ctx, &api.FindRequest{Collection: req.Collection, Prefix: req.Prefix, Want: api.WantCount}, nil)
	if e != nil {
		return nil, e
	}
	return &api.CountReply{Count: page.Count}, nil
}

// becameView reports whether a read has failed because this node's catalog had missed a view.
func (s *Session) becameView(ctx context.Context, name string, e *api.Error) bool {
	return e != nil && e.Mongo == api.MongoIsView && s.readsView(ctx, name)
}

type findFunc func(context.Context, *api.FindRequest, router.Send) (*api.FindPage, *api.Error)

// Find runs a query, or continues one from its cursor.
func (s *Session) Find(ctx context.Context, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
	if req.Tail {
		return s.tail(ctx, req)
	}
	if !s.readsView(ctx, req.Collection) {
		page, e := s.findInCollection(ctx, req, send)
		if len(req.Cursor) > 0 || !s.becameView(ctx, req.Collection, e) {
			return page, e
		}
	}
	return s.findInView(ctx, req, send)
}

// findInCollection is Find for a name that the caller has resolved to a collection.
func (s *Session) findInCollection(ctx context.Context, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
	page, e := stream(ctx, s, api.KindFind, req, send, s.e.Reads.Find)
	if len(req.Update) > 0 {
		s.auditFailedUpdate(ctx, req.Collection, "", e)
	}
	return page, e
}

// findForClient is Find for a client, which gets the read set of a transaction's query.
func (s *Session) findForClient(ctx context.Context, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
	if req.Narrow {
		ctx = exec.ForClient(ctx)
		req.ByID = req.ByID || !req.AnyOrder && s.e.optionsOf(req.Collection).InsertionOrder()
	}
	page, e := s.Find(ctx, req, send)
	if e == nil {
		s.observeFind(req, page)
	}
	return page, e
}

// FindPage returns one response of a query with its parts joined. It retries transient errors.
func (s *Session) FindPage(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	return s.FindPageWithin(ctx, req, func(context.Context, int) error { return nil })
}

// Charge is called with the size of a result whenever it has grown. An error ends the query.
type Charge func(ctx context.Context, bytes int) error

// FindPageWithin is FindPage for a caller that charges the result to a budget.
func (s *Session) FindPageWithin(ctx context.Context, req *api.FindRequest, charge Charge) (*api.FindPage, error) {
	page, err := pageOf(findPage(ctx, req, func(ctx context.Context, req *api.FindRequest, send router.Send) (*api.FindPage, *api.Error) {
		size := 0
		last, e := s.Find(ctx, req, func(part api.Message) error {
			size += pageBytes(part.(*api.FindPage))
			return cmp.Or(charge(ctx, size), send(part))
		})
		if e != nil {
			return nil, e
		}
		if err := charge(ctx, size+pageBytes(last)); err != nil {
			return nil, s.toError(err)
		}
		return last, nil
	}))
	if err == nil {
		s.observeFind(req, page)
	}
	return page, err
}

// StrictNow returns the timestamp of a snapshot that has every acknowledged write.
func (s *Session) StrictNow(ctx context.Context) (uint64, error) {
	return (&sessionReader{backend{s: s}}).StrictNow(ctx)
}

// History lists the versions of a document.
func (s *Session) History(ctx context.Context, req *api.HistoryRequest) (*api.HistoryReply, *api.Error) {
	return runAs(ctx, s, api.KindHistory, req, s.e.Reads.HistoryFor)
}

// Write writes documents by ID, each on its own.
func (s *Session) Write(ctx context.Context, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	return runAs(ctx, s, api.KindWrite, req, s.e.writeAudited)
}

// Commit validates the reads of a transaction and commits its writes.
func (s *Session) Commit(ctx context.Context, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	if e := cmp.Or(s.confineRanges(req), s.checkLabel(req)); e != nil {
		return nil, e
	}
	return s.commit(ctx, req)
}

// commit is Commit for a transaction whose reads this node has recorded itself.
func (s *Session) commit(ctx context.Context, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	return run(ctx, s, api.KindCommit, req, s.commitAudited)
}

// Lock takes a pessimistic lock on a document or a collection.
func (s *Session) Lock(ctx context.Context, req *api.LockRequest) (*api.LockReply, *api.Error) {
	return runAs(ctx, s, api.KindLock, req, s.e.lockFor)
}

// Evaluate applies writes to a given document and stores nothing.
func (s *Session) Evaluate(ctx context.Context, req *api.EvaluateRequest) (*api.EvaluateReply, *api.Error) {
	return run(ctx, s, api.KindEvaluate, req, s.evaluate)
}

// Watch reads the next events of a feed.
func (s *Session) Watch(ctx context.Context, req *api.WatchRequest) (*api.WatchPage, *api.Error) {
	page, e := s.WatchByID(ctx, req, 0)
	if e != nil {
		return nil, e
	}
	return &page.WatchPage, nil
}

// Hold places, renews or ends a history lease.
func (s *Session) Hold(ctx context.Context, req *api.HoldRequest) (*api.HoldReply, *api.Error) {
	return runAs(ctx, s, api.KindHold, req, s.e.holdFor)
}

// Collection describes a collection.
func (s *Session) Collection(ctx context.Context, req *api.CollectionRequest) (*api.CollectionInfo, *api.Error) {
	return run(ctx, s, api.KindCollection, req, s.e.collectionInfo)
}

// CreateCollection creates a collection.
func (s *Session) CreateCollection(ctx context.Context, req *api.CreateCollectionRequest) (*api.CollectionInfo, *api.Error) {
	return run(ctx, s, api.KindCreateCollection, req, s.e.createCollection)
}

// Indexes lists the indexes of a collection.
func (s *Session) Indexes(ctx context.Context, req *api.IndexesRequest) (*api.IndexesReply, *api.Error) {
	return run(ctx, s, api.KindIndexes, req, s.e.indexes)
}

// Unlock releases the pessimistic locks of a transaction. Locks that it misses expire.
func (s *Session) Unlock(ctx context.Context, req *api.UnlockRequest) *api.Error {
	_, e := run(ctx, s, api.KindUnlock, req, func(ctx context.Context, req *api.UnlockRequest) (*struct{}, *api.Error) {
		s.e.Commits.Unlock(ctx, req)
		return nil, nil
	})
	return e
}

// pageBytes is about the memory of a page.
func pageBytes(page *api.FindPage) int {
	const documentBytes = 96
	size := len(page.Values)
	for i := range page.Docs {
		size += documentBytes + len(page.Docs[i].ID) + len(page.Docs[i].Body)
	}
	return size
}
