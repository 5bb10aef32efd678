package client

import (
	"context"
	"iter"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Live runs a live query (docs/live-queries.md). It yields the query when its first result has arrived, and
// again after every change:
//
//	for q, err := range tasks.Live(ctx, client.D{"done": false}, client.Sort("due"), client.Limit(20)) {
//		if err != nil { return err }
//		show(q.Documents())
//	}
//
// It resumes by itself after failures. An error ends the iteration. Each call opens a connection; a LiveSet
// runs many queries on one. Options: as LiveSet.Find.
func (c *Collection) Live(ctx context.Context, filter any, opts ...ReadOption) iter.Seq2[*LiveQuery, error] {
	return func(yield func(*LiveQuery, error) bool) {
		set := c.db.Live()
		defer set.Close()
		q := set.Find(c.name, filter, opts...)
		for {
			_, err := set.Next(ctx)
			if err == nil {
				err = q.Err()
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(q, nil) {
				return
			}
		}
	}
}

// PatchKind is what a Patch does.
type PatchKind string

// The kinds of patches.
const (
	PatchEnter  PatchKind = "enter"
	PatchChange PatchKind = "change"
	PatchMove   PatchKind = "move" // the document has changed, and so has its position
	PatchLeave  PatchKind = "leave"
)

var patchKinds = map[api.LiveOp]PatchKind{api.LiveEnter: PatchEnter, api.LiveChange: PatchChange, api.LiveMove: PatchMove, api.LiveLeave: PatchLeave}

// Patch is one edit of a live query's result. Its indexes refer to the result after the patches before it.
type Patch struct {
	Kind     PatchKind
	From     int       // where the document was; -1 if it enters
	To       int       // where it is now; -1 if it leaves
	Document *Document // the new version; of one that leaves, the last one
}

// LiveQuery is a query of a LiveSet. Next changes its result, so use its methods between calls of Next. Only
// Stop may be called at any time.
type LiveQuery struct {
	set     *LiveSet
	request api.LiveQuery

	docs    []*Document
	patches []Patch
	reset   bool
	expired bool
	err     error
}

// Documents returns the result as of Time. The slice is valid until the next call of Next. A group is a
// Document without an ID, whose fields include _id.
func (q *LiveQuery) Documents() []*Document { return q.docs }

// Time is the timestamp of the result, which all queries of the set share.
func (q *LiveQuery) Time() Timestamp { return q.set.Time() }

// Patches returns the edits that the last Next which returned the query has made.
func (q *LiveQuery) Patches() []Patch { return q.patches }

// Reset reports whether Patches start from an empty result, as the first ones do.
func (q *LiveQuery) Reset() bool { return q.reset }

// Expired reports whether the query was reset because it could not be resumed: its history is gone.
func (q *LiveQuery) Expired() bool { return q.expired }

// Err returns the error that has ended the query, or nil.
func (q *LiveQuery) Err() error { return q.err }

// Stop removes the query from its set.
func (q *LiveQuery) Stop() {
	s := q.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if id := q.request.ID; s.queries[id] != nil {
		delete(s.queries, id)
		s.removed = append(s.removed, id)
		s.interruptLocked()
	}
}

// apply edits the result. It returns false if a patch does not fit.
func (q *LiveQuery) apply(u *api.LiveUpdate) bool {
	if u.Error != nil {
		q.err = ofRefusal(u.Error, "live", q.request.Find.Collection, "")
		return true
	}
	if u.Reset {
		q.docs, q.reset, q.expired = nil, true, u.Expired
	}
	for i := range u.Patches {
		from := &u.Patches[i]
		p := Patch{Kind: patchKinds[from.Op], From: -1, To: -1}
		if from.Op != api.LiveEnter {
			if p.From = int(from.From); p.From >= len(q.docs) {
				return false
			}
			p.Document = q.docs[p.From]
			q.docs = slices.Delete(q.docs, p.From, p.From+1)
		}
		if from.Op != api.LiveLeave {
			if p.To = int(from.To); p.To > len(q.docs) {
				return false
			}
			p.Document = q.document(&from.Doc)
			q.docs = slices.Insert(q.docs, p.To, p.Document)
		}
		q.patches = append(q.patches, p)
	}
	q.request.Digest = u.Digest
	return true
}

func (q *LiveQuery) document(d *api.Document) *Document {
	d.Body = slices.Clone(d.Body) // it would keep its whole response in memory
	if q.request.Find.Want == api.WantGroups {
		return &Document{body: d.Body, whole: true}
	}
	return projected(d, &q.request.Find)
}
