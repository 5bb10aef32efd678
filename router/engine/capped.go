package engine

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// The gateway of a write to a capped collection evicts the oldest documents before it responds. It reads the
// size and the oldest documents at one snapshot, so concurrent evictions choose the same ones. An eviction is
// an ordinary delete: indexes, unique values, feeds and backups need nothing of their own for it.

const (
	// evictionBatch is the most documents that one transaction evicts.
	evictionBatch = 2000
	// evictionTries bounds the snapshots of one eviction.
	evictionTries = 20
	// tailPage is how many documents a page of a tail has, unless the request says.
	tailPage = 1000
	// mongoPositionLost is MongoDB's CappedPositionLost.
	mongoPositionLost = 136
)

// optionsOf returns the options of a collection as this node knows them, or none.
func (r *Engine) optionsOf(name string) (o api.CollectionOptions) {
	if c, ok := r.Opts.Placement.View().Collection(name); ok {
		o = c.Options
	}
	return o
}

// evictions lets the writes that have finished on this node share the next eviction of their collection.
type evictions struct {
	mu      sync.Mutex
	running map[string]*eviction // guarded by mu
}

type eviction struct {
	done     chan struct{}
	complete bool // set before done is closed
}

// evictAfter evicts after writes that may have enlarged a collection. A restore brings documents in any order,
// and only those that fit.
func (r *Engine) evictAfter(ctx context.Context, name string, items []api.WriteItem) {
	if r.optionsOf(name).Capped() && slices.ContainsFunc(items, func(w api.WriteItem) bool { return w.Op != api.OpDelete && w.RestoreCreatedAt == 0 }) {
		r.evict(ctx, name)
	}
}

// Evict enforces the cap of a collection now, not at its next write.
func (s *Session) Evict(ctx context.Context, name string) { s.e.evict(ctx, name) }

// evict returns after an eviction that began after the call. If that fails, the next write makes up for it.
func (r *Engine) evict(ctx context.Context, name string) {
	all := &r.evictions
	for waited := false; ctx.Err() == nil; waited = true {
		all.mu.Lock()
		other := all.running[name]
		own := &eviction{done: make(chan struct{})}
		if other == nil {
			if all.running == nil {
				all.running = map[string]*eviction{}
			}
			all.running[name] = own
		}
		all.mu.Unlock()
		if other == nil {
			own.complete = r.NewSession(nil).WithOrigin(hook.TTL).evictExcess(auth.Itself(ctx), name) == nil
			all.mu.Lock()
			delete(all.running, name)
			all.mu.Unlock()
			close(own.done)
			return
		}
		select {
		case <-other.done:
			if waited && other.complete { // the first one may have begun before the write
				return
			}
		case <-ctx.Done():
		}
	}
}

// evictExcess deletes the oldest documents of a collection that exceeds its cap.
//
// The counters of a snapshot may lack transactions that are committed and not yet resolved. Without an eviction
// they would be too high. But a read resolves all that precede it, so they have every eviction if the oldest
// document is still that of the previous snapshot.
func (s *Session) evictExcess(ctx context.Context, name string) error {
	var previous api.Document
	for range evictionTries {
		v := s.e.Opts.Placement.View()
		c, ok := v.Collection(name)
		if !ok || !c.Options.Capped() || c.Replica {
			return nil
		}
		run, e := s.e.Commits.Snapshot(ctx, v, router.GroupIDs(v), c.ID, true)
		if e != nil {
			return e
		}
		kept, counted := run.Kept[c.ID]
		size := cappedSize{c.Options, kept.Documents, kept.Bytes}
		if counted && run.Exact && size.excess() == 0 {
			return nil
		}
		oldest, err := s.oldest(ctx, name, max(uint64(run.At), c.NamedAt))
		if err != nil || oldest.ID == "" {
			return err
		}
		if counted && (run.Exact || oldest.ID == previous.ID && oldest.CreatedAt == previous.CreatedAt) {
			return s.evictAt(ctx, name, max(uint64(run.At), c.NamedAt), size)
		}
		previous = oldest
	}
	return api.Refuse(api.CodeTxnConflict, "%s: other nodes are evicting", name)
}

// oldest returns the ID and the creation timestamp of the first document of a snapshot, or nothing.
func (s *Session) oldest(ctx context.Context, name string, at uint64) (api.Document, error) {
	first := api.FindRequest{Collection: name, AtTime: at, Hint: api.Natural, Limit: 1, NoCursor: true, Fields: Object(doc.FieldID, doc.AppendInt(nil, 1))}
	for d, err := range s.Documents(ctx, first) {
		if err != nil {
			return api.Document{}, err
		}
		return *d, nil
	}
	return api.Document{}, nil
}

// cappedSize is the size of a capped collection.
type cappedSize struct {
	api.CollectionOptions
	documents, bytes uint64
}

// excess estimates how many documents have to go. The newest one always stays.
func (c cappedSize) excess() uint64 {
	if c.documents < 2 {
		return 0
	}
	average := max(c.bytes/c.documents, 1)
	byBytes := (c.bytes - min(c.bytes, c.CappedBytes) + average - 1) / average
	return max(byBytes, c.documents-min(c.documents, cmp.Or(c.CappedDocuments, c.documents)))
}

// evictAt deletes the oldest documents of a snapshot until its size is within the cap.
func (s *Session) evictAt(ctx context.Context, name string, at uint64, size cappedSize) error {
	if size.excess() == 0 {
		return nil
	}
	var batch []api.Document
	for d, err := range s.Documents(ctx, api.FindRequest{Collection: name, AtTime: at, Hint: api.Natural, MaxDocs: uint32(min(size.excess()+2, evictionBatch))}) {
		if err != nil {
			return err
		}
		size.documents, size.bytes = size.documents-1, size.bytes-min(size.bytes, uint64(len(d.ID)+len(d.Body)))
		batch = append(batch, api.Document{ID: d.ID, CreatedAt: d.CreatedAt})
		if size.excess() > 0 && len(batch) < evictionBatch {
			continue
		}
		if err := s.deleteEvicted(ctx, name, batch); err != nil || size.excess() == 0 {
			return err
		}
		batch = batch[:0]
	}
	return nil
}

// deleteEvicted deletes those of some documents that still exist, and were not inserted again.
func (s *Session) deleteEvicted(ctx context.Context, name string, docs []api.Document) error {
	ids := make([]string, len(docs))
	for i := range docs {
		ids[i] = docs[i].ID
	}
	return session.Transact(ctx, &backend{s: s}, session.Options{}, func(tx *session.Tx) error {
		stored, err := tx.GetMany(ctx, name, ids)
		for i := 0; err == nil && i < len(stored); i++ {
			if stored[i] != nil && stored[i].CreatedAt == docs[i].CreatedAt {
				_, err = tx.Write(ctx, name, api.WriteItem{Op: api.OpDelete, ID: ids[i]})
			}
		}
		return err
	})
}

// tail serves a find with Tail: one page, for which it waits if the request says so.
func (s *Session) tail(ctx context.Context, req *api.FindRequest) (*api.FindPage, *api.Error) {
	if req.AtTime != 0 || s.readsView(ctx, req.Collection) {
		return nil, api.Refuse(api.CodeBadRequest, "%s: a tail reads the present documents of a collection, not a view or a timestamp", req.Collection)
	}
	deadline, next := PollDeadline(ctx, req.WaitMillis), *req
	next.MaxDocs = min(cmp.Or(req.MaxDocs, tailPage), tailPage)
	for {
		arrived, err := s.e.arrived(ctx)
		if err != nil {
			return nil, s.toError(err)
		}
		closed, e := s.e.Feeds.Now(ctx)
		if e != nil {
			return nil, e
		}
		page, e := s.readTail(ctx, next, min(closed, arrived))
		if e != nil {
			return nil, e
		}
		if e := s.checkTail(ctx, &next, page); e != nil || len(page.Docs) > 0 || time.Until(deadline) < time.Millisecond {
			return page, e
		}
		watch := api.WatchRequest{Collection: req.Collection, After: uint64(closed), NoBody: true, MaxEvents: 1, WaitMillis: uint32(max(time.Until(deadline).Milliseconds(), 0))}
		if changes, e := s.Watch(ctx, &watch); e != nil || len(changes.Events) == 0 {
			return page, e
		}
		next.Cursor = page.Cursor
	}
}

// arrived returns the position up to which no further documents come from other clusters.
func (r *Engine) arrived(ctx context.Context) (hlc.Timestamp, error) {
	limit := hlc.Max
	for i := range r.parts {
		if arrived := r.parts[i].Arrived; arrived != nil {
			at, err := arrived(ctx)
			if err != nil {
				return 0, err
			}
			limit = min(limit, at)
		}
	}
	return limit, nil
}

// readTail returns the next documents whose positions are at most a closed timestamp. It reads them at a later
// one, because the positions of a transaction precede its commit timestamp: one that has been prepared already
// may have positions on both sides of the closed timestamp.
func (s *Session) readTail(ctx context.Context, req api.FindRequest, closed hlc.Timestamp) (*api.FindPage, *api.Error) {
	v := s.e.Opts.Placement.View()
	latest, e := s.e.Commits.ClusterClock(ctx, v, router.Subject{Collection: req.Collection})
	if e != nil {
		return nil, e
	}
	s.e.Opts.Clock.Observe(latest) // or the find would wait for it
	from := req.Cursor
	req.Bare = false // the positions of the documents are their creation timestamps
	req.AtTime = uint64(max(closed, latest))
	if mutant.On(mutant.TailAtClosed) {
		req.AtTime = uint64(closed)
	}
	var docs []api.Document
	page, e := stream(ctx, s, api.KindFind, &req, func(m api.Message) error {
		docs = append(docs, m.(*api.FindPage).Docs...)
		return nil
	}, s.e.Reads.Find)
	if e != nil {
		return nil, e
	}
	page.Docs = slices.DeleteFunc(append(docs, page.Docs...), func(d api.Document) bool { return d.CreatedAt > uint64(closed) })
	if !mutant.On(mutant.TailWithoutSnapshot) {
		page.Cursor = exec.LimitTail(from, page.Cursor, closed)
	}
	return page, nil
}

// checkTail fails if a capped collection may have evicted documents that a tail has not returned: as in MongoDB,
// if it has none from before the cursor any more. An empty one has no position, so its page gets no cursor.
func (s *Session) checkTail(ctx context.Context, req *api.FindRequest, page *api.FindPage) *api.Error {
	if !s.e.optionsOf(req.Collection).Capped() {
		return nil
	}
	oldest, err := s.e.NewSession(nil).oldest(ctx, req.Collection, page.Time)
	switch {
	case err != nil:
		return s.toError(err)
	case len(req.Cursor) == 0 && oldest.ID == "":
		page.Cursor = nil
		return nil
	case len(req.Cursor) == 0:
		return nil
	}
	_, at, id, e := exec.TailPosition(req.Cursor)
	if e == nil && (oldest.ID == "" || cmp.Or(cmp.Compare(oldest.CreatedAt, uint64(at)), cmp.Compare(oldest.ID, id)) > 0) {
		e = api.Refuse(api.CodeHistoryExpired, "%s: the capped collection has evicted the position of the tail (read faster, or raise the cap; then start again)", req.Collection)
		e.Mongo = mongoPositionLost
	}
	return e
}
