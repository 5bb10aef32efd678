package engine

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// A job follows a collection by its number. The name in its arguments stands for the collection that had it at the
// first use, whatever that is called later. Writes and current reads use the present name, and reads of the past
// the name of their time.

// maxMatches is how many documents a job finds by an index. Beyond it, the job scans the collection.
const maxMatches = 100_000

// Bound reports whether a name stands for a collection already.
func (j *Job) Bound(name string) bool { return j.numbers[name] != 0 }

// Bind makes a name stand for a collection, which may no longer have it.
func (j *Job) Bind(name string, c *placement.Collection) { j.numbers[name] = uint32(c.ID) }

// Follow returns the collection that a name stands for, under its present name. It fails if that is dropped.
func (j *Job) Follow(ctx context.Context, name string) (*placement.Collection, error) {
	c, err := j.Collection(ctx, name)
	if err == nil && c.Dropping() {
		return nil, errDroppedInJob(name)
	}
	return c, err
}

// Collection is Follow, but also returns a dropped collection that is retained.
func (j *Job) Collection(ctx context.Context, name string) (*placement.Collection, error) {
	if !j.Bound(name) {
		v, e := j.e.CurrentView(ctx, name)
		if e != nil {
			return nil, e
		}
		c, ok := v.Collection(name)
		if !ok {
			return nil, placement.NotFound(v, name)
		}
		j.Bind(name, c)
	}
	var c placement.Collection
	exists := false
	_, err := j.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		c, exists = v.CollectionByID(placement.CollectionID(j.numbers[name]))
		return !exists || c.Renaming == nil
	})
	switch {
	case err != nil:
		return nil, err
	case !exists || len(c.Pending) > 0:
		return nil, errDroppedInJob(name)
	}
	return &c, nil
}

func errDroppedInJob(name string) *api.Error {
	return api.Refuse(api.CodeCollectionNotFound, "collection %s was dropped or replaced during the job", name)
}

// NameAt returns the name under which a read at a timestamp finds the collection that a name stands for.
func (j *Job) NameAt(ctx context.Context, name string, at hlc.Timestamp) (string, error) {
	c, err := j.Collection(ctx, name)
	if err != nil {
		return "", err
	}
	then := j.e.Opts.Placement.View().NameAt(c, uint64(at))
	if then == "" {
		return "", historyGone(name, at)
	}
	return then, nil
}

// GetAt reads documents at a timestamp. The result has nil for one that did not exist.
func (j *Job) GetAt(ctx context.Context, name string, ids []string, at hlc.Timestamp) ([]*api.Document, error) {
	then, err := j.NameAt(ctx, name, at)
	if err != nil {
		return nil, err
	}
	return j.Session.Backend().Get(ctx, then, ids, at)
}

// Count returns the number of documents in a collection, or 0 if it is dropped.
func (j *Job) Count(ctx context.Context, name string) (uint64, error) {
	reply, err := RetryRead(ctx, func() (*api.CountReply, *api.Error) {
		c, err := j.Collection(ctx, name)
		switch {
		case err != nil:
			return nil, j.Session.toError(err)
		case c.Dropping():
			return &api.CountReply{}, nil
		}
		reply, e := j.Session.Count(ctx, &api.CountRequest{Collection: c.Name})
		if e != nil && e.Code == api.CodeCollectionNotFound {
			e = errRenamedInJob(name)
		}
		return reply, e
	})
	return reply.Count, err
}

// errRenamedInJob is transient. If the collection was dropped instead, the next attempt reports that.
func errRenamedInJob(name string) *api.Error {
	return api.Refuse(api.CodeUnavailable, "the name of collection %s has just changed", name)
}

// Matches returns the IDs of the documents that match a filter at one of the timestamps, for Visit.IDs. It returns
// nil if no index finds them, or if there are many.
func (j *Job) Matches(ctx context.Context, name string, filter doc.Raw, times ...hlc.Timestamp) ([]string, error) {
	// A query would evaluate $$NOW and random numbers differently from the job.
	if filter.Len() == 0 || bytes.Contains(filter, []byte("$expr")) || bytes.Contains(filter, []byte("$sampleRate")) {
		return nil, nil
	}
	ids := []string{}
	for _, at := range times {
		then, err := j.NameAt(ctx, name, at)
		if err != nil {
			return nil, err
		}
		req := api.FindRequest{
			Collection: then, Filter: filter, Fields: Object(doc.FieldID, doc.AppendInt(nil, 1)),
			AtTime: uint64(at), RequireIndex: true, Limit: maxMatches + 1,
		}
		for d, err := range j.Session.Documents(ctx, req) {
			if err != nil && (ctx.Err() != nil || router.JobRetries(router.CodeOf(err))) {
				return nil, err
			}
			if err != nil || len(ids) == maxMatches { // the scan reports an error that matters
				return nil, nil
			}
			ids = append(ids, d.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// CollectionSince returns a collection that has had its name since a timestamp; 0 means now.
func CollectionSince(v *placement.View, name string, at uint64) (*placement.Collection, *api.Error) {
	c, ok := v.Collection(name)
	switch {
	case !ok:
		return nil, placement.NotFound(v, name)
	case at != 0 && at < c.CreatedAt:
		return nil, api.Refuse(api.CodeHistoryExpired, "%s: its history begins with its creation at %s, after %s (choose a later time)",
			name, TimeText(hlc.Timestamp(c.CreatedAt)), TimeText(hlc.Timestamp(at)))
	case at != 0 && v.Rebound(name, at):
		return nil, api.Refuse(api.CodeHistoryExpired, "%s: the collection got this name by a rename, a swap or an undrop after %s (choose a later time)",
			name, TimeText(hlc.Timestamp(at)))
	}
	return c, nil
}
