package engine

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

const (
	// VisitDocs and VisitBytes bound a batch. Foreground writes of its documents wait while it commits.
	VisitDocs  = 256
	VisitBytes = 1 << 20
	// busyVisitDocs bounds a batch while the node serves clients.
	busyVisitDocs = 32
	// visitSaveEvery is how often batches that write nothing store the checkpoint.
	visitSaveEvery = time.Second
)

// Visit describes a pass over the documents of a collection. It reads partition by partition, in ID order
// within each, so a batch commits in few partitions and a position stays valid when partitions move.
// A document that exists during the whole pass is visited exactly once; one that is inserted or deleted
// meanwhile, at most once.
type Visit struct {
	Collection string
	Filter     []byte // empty: all documents
	Foreign    bool   // as in api.FindRequest
	// At reads the documents as of a timestamp, under a history lease. Zero reads the current versions,
	// and the commit validates them.
	At hlc.Timestamp
	// Batch buffers the writes for some documents in b.Tx. It may be called again for the same documents,
	// in smaller batches, but only one call commits.
	Batch func(ctx context.Context, b *Batch) error
	// Rejected replaces Batch for a single document that Batch or its commit has rejected, as a validator
	// or a unique index does. If it is nil, the job fails.
	Rejected func(ctx context.Context, b *Batch, cause *api.Error) error

	// Source replaces the scan, unless it is nil. It returns the documents after a position, and the next
	// position, which is nil at the end.
	Source func(ctx context.Context, after []byte, limit int) (docs []api.Document, next []byte, err error)
}

// Batch is one transaction of a job. Its writes and counters take effect together, exactly once.
type Batch struct {
	Tx   *session.Tx
	Docs []api.Document

	collection string
	next       checkpoint
}

// Add adds to a counter of the job's result. The sum must be below 2^63.
func (b *Batch) Add(name string, n uint64) {
	if b.next.Values == nil {
		b.next.Values = map[string]uint64{}
	}
	b.next.Values[name] += n
}

// Skip counts a document as "skipped", and lists it in the job's result if it is among the first.
func (b *Batch) Skip(id, reason string) {
	if b.Add("skipped", 1); len(b.next.Skipped) < api.MaxSkipped {
		b.next.Skipped = append(b.next.Skipped, api.SkippedDocument{Collection: b.collection, ID: doc.FormatID(id), Reason: audit.Clean(reason, 300)})
	}
}

// Note lists a remark on a collection in the job's result, once.
func (b *Batch) Note(collection, reason string) {
	note := api.SkippedDocument{Collection: collection, Reason: reason}
	if !slices.Contains(b.next.Skipped, note) && len(b.next.Skipped) < api.MaxSkipped {
		b.next.Skipped = append(b.next.Skipped, note)
	}
}

// ForgetSkipped forgets the skipped documents, and keeps their number in another counter.
func (b *Batch) ForgetSkipped(counter string) {
	b.next.Values[counter] = b.next.Values["skipped"]
	delete(b.next.Values, "skipped")
	b.next.Skipped = nil
}

// Expect adds to the number of documents that the job is going to visit.
func (b *Batch) Expect(documents uint64) { b.next.Total += documents }

// finished counts a call of Step or Visit, and reports whether an earlier attempt has finished it.
func (j *Job) finished() bool {
	j.calls++
	return j.calls <= j.progress.Steps
}

func (j *Job) begin(collection string, from hlc.Timestamp) *Batch {
	return &Batch{Tx: j.Session.Begin(session.Options{From: from, Label: api.JobLabel(j.ID)}), collection: collection, next: j.progress.clone()}
}

// Step runs a batch without documents, unless an earlier attempt has committed it. What do changes outside
// of b.Tx may be repeated.
func (j *Job) Step(ctx context.Context, do func(context.Context, *Batch) error) error {
	if j.finished() {
		return nil
	}
	now, err := j.latest(ctx)
	if err != nil {
		return err
	}
	b := j.begin(j.Entry.Collection, now)
	defer b.Tx.Rollback(ctx)
	if err := do(ctx, b); err != nil {
		return err
	}
	b.next.Steps++
	return j.commit(ctx, b.Tx, b.next)
}

// visitor is the state of a Visit in one attempt.
type visitor struct {
	Visit
	j      *Job
	filter *query.Filter // nil: all documents match
	size   int           // of the next batch
	// lock and rejection say why the last batch of one document failed.
	lock      bool
	rejection *api.Error
	first     api.Document // of the last batch
}

// Visit passes the documents of a collection to v.Batch, from where earlier attempts have stopped. It
// needs the read permission on the whole collection.
func (j *Job) Visit(ctx context.Context, v Visit) error {
	if j.finished() {
		return nil
	}
	x := &visitor{Visit: v, j: j, size: VisitDocs}
	if err := x.start(ctx); err != nil {
		return err
	}
	var backoff router.Backoff
	for j.progress.Steps < j.calls {
		if j.Run.Yield(ctx); ctx.Err() != nil {
			return ctx.Err()
		}
		if j.e.Jobs.Throttle.Busy() && x.Source == nil { // a page of a feed costs the same at any size
			x.size = min(x.size, busyVisitDocs)
		}
		read, err := x.batch(ctx)
		e, _ := errors.AsType[*api.Error](err)
		_, failedQuery := errors.AsType[*query.Error](err)
		conflict := e != nil && router.IsConflict(e.Code)
		switch {
		case err == nil:
			x.size, x.lock, x.rejection, backoff = min(2*x.size, VisitDocs), false, nil, router.Backoff{}
		case read == 0 || !conflict && !failedQuery && (e == nil || !router.RejectsDocument(e.Code)):
			return err
		case read > 1:
			x.size, x.rejection = read/2, nil
		case conflict:
			x.size, x.lock, x.rejection = 1, true, nil
			if !backoff.Wait(ctx, retryTime) {
				return err
			}
		case v.Rejected == nil || x.rejection != nil || failedQuery:
			return err
		default:
			x.size, x.rejection = 1, e
		}
	}
	return nil
}

// ParseJobFilter validates the filter of background work on a collection, as router.ParseFilter does. It returns
// nil for an empty one.
func ParseJobFilter(v *placement.View, collection string, raw []byte, o query.Options) (*query.Filter, error) {
	if len(raw) == 0 {
		return nil, nil
	}
	if err := CheckValue(raw, api.MaxJobArgsBytes); err != nil {
		return nil, api.Refuse(api.CodeBadQuery, "the filter is invalid: %v", err)
	}
	c, _ := v.Collection(collection)
	filter, err := router.ParseFilter(c, raw, o)
	if err != nil {
		return nil, err
	}
	if operator, _ := scan.RankInFilter(filter); operator != "" {
		return nil, api.Refuse(api.CodeBadQuery, "the filter of a job cannot use %s, which needs an index", operator)
	}
	return filter, nil
}

// ParseFilter is ParseJobFilter at the time of the job's submission.
func (j *Job) ParseFilter(collection string, raw []byte, foreign bool) (*query.Filter, error) {
	options := query.Options{Now: hlc.Timestamp(j.Entry.SubmittedAt).Time(), Foreign: foreign}
	return ParseJobFilter(j.e.Opts.Placement.View(), collection, raw, options)
}

func (x *visitor) start(ctx context.Context) (err error) {
	j := x.j
	if x.filter, err = j.ParseFilter(x.Collection, x.Filter, x.Foreign); err != nil {
		return err
	}
	if x.At != 0 {
		if err := j.KeepHistory(ctx, x.Collection, x.At); err != nil {
			return err
		}
	}
	if j.progress.Number != 0 {
		return nil
	}
	v, e := j.e.CurrentView(ctx, x.Collection)
	if e != nil {
		return e
	}
	c, e := CollectionSince(v, x.Collection, 0)
	if e != nil {
		return e
	}
	count, err := j.Count(ctx, x.Collection)
	next := j.progress
	next.Number, next.Total = uint32(c.ID), max(next.Total, next.Done+count)
	if err == nil {
		j.advance(next)
	}
	return err
}

// Count returns the number of documents in a collection.
func (j *Job) Count(ctx context.Context, collection string) (uint64, error) {
	reply, err := RetryRead(ctx, func() (*api.CountReply, *api.Error) {
		return j.Session.Count(ctx, &api.CountRequest{Collection: collection})
	})
	return reply.Count, err
}

// batch processes the next documents, and returns how many it has read.
func (x *visitor) batch(ctx context.Context) (read int, err error) {
	j := x.j
	now, err := j.latest(ctx)
	if err != nil {
		return 0, err
	}
	docs, next, err := x.read(ctx, now)
	if err != nil {
		return 0, err
	}
	read, lock := len(docs), x.lock && len(docs) == 1
	if read > 0 {
		if docs[0].ID != x.first.ID || docs[0].UpdatedAt != x.first.UpdatedAt {
			x.rejection = nil // it was of another version
		}
		x.first = docs[0]
	}
	if lock {
		now = 0 // a lock returns the newest version
	}
	b := j.begin(x.Collection, now)
	defer b.Tx.Rollback(ctx)
	if b.next.Done, b.next.After = b.next.Done+uint64(read), next; next == nil {
		b.next.Steps, b.next.Number = b.next.Steps+1, 0
	}
	if lock {
		if docs, err = x.lockDocument(ctx, b.Tx, docs); err != nil {
			return read, err
		}
	}
	if err := x.process(ctx, b, docs, x.At == 0 && !lock); err != nil {
		return read, err
	}
	if b.Tx.Written() == 0 && next != nil && time.Since(j.storedAt) < visitSaveEvery {
		j.advance(b.next)
		return read, nil
	}
	if b.Tx.Written() == 0 {
		return read, j.store(ctx, b.next) // nothing depends on the reads
	}
	return read, j.commit(ctx, b.Tx, b.next)
}

// read returns the documents after the checkpoint, as Visit.Source does.
func (x *visitor) read(ctx context.Context, now hlc.Timestamp) (docs []api.Document, next []byte, err error) {
	j, at := x.j, x.At
	at = cmp.Or(at, now)
	if err := j.Session.Require(api.RightRead, x.Collection); err != nil {
		return nil, nil, err
	}
	replaced := api.Refuse(api.CodeCollectionNotFound, "collection %s was dropped, renamed or replaced during the job", x.Collection)
	if _, c, e := j.e.LookupCollection(ctx, x.Collection); e != nil && e.Code != api.CodeCollectionNotFound {
		return nil, nil, e
	} else if e != nil || uint32(c.ID) != j.progress.Number {
		return nil, nil, replaced
	}
	if x.Source != nil {
		return x.Source(ctx, j.progress.After, x.size)
	}
	cursor := exec.PartitionCursor(j.progress.Number, string(j.progress.After), at, j.e.Opts.Clock.Now())
	req := api.ScanRequest{
		Collection: x.Collection, Cursor: cursor, AtTime: uint64(at), Limit: uint32(x.size), MaxBytes: VisitBytes,
	}
	last, err := RetryRead(ctx, func() (*api.ScanPage, *api.Error) { return j.Session.ScanPage(ctx, req) })
	switch code := router.CodeOf(err); {
	case code == api.CodeBadCursor:
		err = replaced
	case code == api.CodeHistoryExpired && x.At != 0:
		err = historyGone(x.Collection, at)
	case code == api.CodeHistoryExpired:
		err = api.Refuse(api.CodeUnavailable, "%v", err) // a new timestamp will do
	}
	if len(last.Cursor) > 0 {
		next = []byte(last.Docs[len(last.Docs)-1].ID)
	}
	return last.Docs, next, err
}

// lockDocument locks a document that foreground writes keep changing, and returns what to visit.
func (x *visitor) lockDocument(ctx context.Context, tx *session.Tx, docs []api.Document) ([]api.Document, error) {
	d, err := tx.GetForUpdate(ctx, x.Collection, docs[0].ID)
	switch {
	case err != nil || x.At != 0:
		return docs, err
	case d == nil:
		return nil, nil
	}
	return []api.Document{*d}, nil
}

// process passes the matching documents to the job.
func (x *visitor) process(ctx context.Context, b *Batch, docs []api.Document, validate bool) error {
	for i := range docs {
		matches, err := MatchDocument(ctx, x.filter, x.Collection, &docs[i])
		if matches && validate {
			err = b.Tx.Depend(x.Collection, &docs[i])
		}
		if err != nil {
			return err
		}
		if matches {
			b.Docs = append(b.Docs, docs[i])
		}
	}
	switch {
	case len(b.Docs) == 0:
		return nil
	case x.rejection != nil:
		return x.Rejected(ctx, b, x.rejection)
	}
	return x.Batch(ctx, b)
}

// MatchDocument evaluates a filter, of which nil matches every document.
func MatchDocument(ctx context.Context, filter *query.Filter, collection string, d *api.Document) (bool, error) {
	if filter == nil {
		return true, nil
	}
	matches, _, err := filter.MatchContext(ctx, d.Body, scan.MetaOf(d))
	if err != nil && ctx.Err() == nil {
		err = api.Refuse(api.CodeQueryFailed, "%s: the filter: %v", router.Subject{Collection: collection, ID: d.ID}, err)
	}
	return matches, err
}

// CollectionSince returns a collection that has had its name since a timestamp; 0 means now.
func CollectionSince(v *placement.View, name string, at uint64) (*placement.Collection, *api.Error) {
	c, ok := v.Collection(name)
	switch {
	case !ok:
		return nil, placement.NotFound(v, name)
	case at != 0 && at < c.CreatedAt:
		return nil, api.Refuse(api.CodeHistoryExpired, "%s: its history begins with its creation at %s, after %s (choose a later time)", name, TimeText(hlc.Timestamp(c.CreatedAt)), TimeText(hlc.Timestamp(at)))
	case at != 0 && v.Rebound(name, at):
		return nil, api.Refuse(api.CodeHistoryExpired, "%s: the collection got this name by a rename, a swap or an undrop after %s (choose a later time)", name, TimeText(hlc.Timestamp(at)))
	}
	return c, nil
}
