package branch

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

// A revert with RevertArgs.Job finds that job's writes in the change feed, by the label of their transactions.

// readWrites reads the next versions that the undone job has written.
func (r *reversion) readWrites(ctx context.Context, from []byte, limit int) (docs []api.Document, next []byte, err error) {
	page, err := r.watch(ctx, api.WatchRequest{From: from, After: r.To, MaxEvents: uint32(limit)})
	if err != nil {
		return nil, nil, err
	}
	r.replaced = map[string]*api.Document{}
	for i := range page.Events {
		event := &page.Events[i]
		_, repeated := r.replaced[event.Doc.ID]
		switch {
		case event.Time > uint64(r.start):
			return docs, nil, nil
		case !r.isOfJob(page, i):
		case len(docs) == limit || repeated:
			return docs, next, nil
		default:
			if r.replaced[event.Doc.ID], err = r.versionBefore(ctx, event); err != nil {
				return nil, nil, err
			}
			docs, next = append(docs, event.Doc), event.Place
		}
	}
	if !page.More && page.Time >= uint64(r.start) {
		return docs, nil, nil
	}
	return docs, page.Until, nil
}

// undoWrites takes the versions that readWrites has returned.
func (r *reversion) undoWrites(ctx context.Context, b *engine.Batch) error {
	changes := make([]change, len(b.Docs))
	for i := range b.Docs {
		d := &b.Docs[i]
		changes[i] = change{d.ID, r.replaced[d.ID], unlessDeleted(d)}
	}
	return r.restore(ctx, b, changes)
}

// replacedByJob returns the version that a version has replaced if the undone job wrote it, and otherwise itself.
func (r *reversion) replacedByJob(ctx context.Context, d *api.Document) (*api.Document, error) {
	if d == nil || d.UpdatedAt <= r.To {
		return d, nil
	}
	id, err := doc.IDValue(d.ID)
	if err != nil {
		return nil, err
	}
	req := api.WatchRequest{After: d.UpdatedAt - 1, Filter: engine.Object(doc.FieldID, engine.Object("$eq", id)), MaxEvents: 1}
	for more := true; more; {
		page, err := r.watch(ctx, req)
		if err != nil {
			return nil, err
		}
		for i := range page.Events {
			if event := &page.Events[i]; event.Doc.ID == d.ID && event.Time == d.UpdatedAt && r.isOfJob(page, i) {
				return r.versionBefore(ctx, event)
			}
		}
		req.From, more = page.Until, page.More && page.Time < d.UpdatedAt
	}
	return d, nil
}

func (r *reversion) watch(ctx context.Context, req api.WatchRequest) (*feed.Page, error) {
	c, err := r.j.Follow(ctx, r.Collection)
	if err != nil {
		return nil, err
	}
	req.Collection, req.Before, req.MaxBytes = c.Name, true, engine.VisitBytes
	page, e := r.j.Session.WatchByID(ctx, &req, c.ID)
	if e != nil {
		return nil, e
	}
	return page, nil
}

func (r *reversion) isOfJob(page *feed.Page, i int) bool {
	return page.Events[i].What == 0 && page.Provenance[i].Label == api.JobLabel(r.Job)
}

// versionBefore returns the version that an event has replaced, or nil.
func (r *reversion) versionBefore(ctx context.Context, event *api.FeedEvent) (*api.Document, error) {
	if !event.Cut {
		return unlessDeleted(&event.Was), nil
	}
	was, err := r.j.GetAt(ctx, r.Collection, []string{event.Doc.ID}, hlc.Timestamp(event.Time-1))
	if err != nil {
		return nil, err
	}
	return was[0], nil
}

// isUnchanged reports whether a document still has the version that is to be undone. Undoing a later step of a
// migration may have changed the order of its fields, or the types of its numbers.
func (r *reversion) isUnchanged(current, after *api.Document) bool {
	if r.Job == "" || current == nil || after == nil {
		return sameDocument(current, after)
	}
	return sameDocument(current, after) || current.CreatedAt == after.CreatedAt && doc.Compare(doc.Sorted(current.Body), doc.Sorted(after.Body)) == 0
}

func unlessDeleted(d *api.Document) *api.Document {
	if d.Version == 0 || d.Deleted {
		return nil
	}
	return d
}

// recordKept records a document that keeps the undone job's write.
func (r *reversion) recordKept(ctx context.Context, b *engine.Batch, id string) error {
	if r.Kept == "" || r.DryRun {
		return nil
	}
	body := engine.Object("id", doc.AppendString(nil, doc.FormatID(id)))
	_, err := b.Tx.Write(ctx, r.Records, api.WriteItem{Op: api.OpPut, ID: api.KeptID(r.Kept, id), Body: body})
	return err
}
