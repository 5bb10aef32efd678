package engine

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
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
	// GetDocs is how many documents of unknown size a job reads at once.
	GetDocs = 32
	// busyVisitDocs bounds a batch while the node serves clients.
	busyVisitDocs = 64
	// sharedBatches and sharedTime bound the batches that read at one timestamp. See Visit.Independent.
	sharedBatches = 32
	sharedTime    = time.Second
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
	// IDs, unless it is nil, are the only documents to visit. See Job.Matches.
	IDs []string
	// Dropped allows a collection that is dropped and retained. It needs At, and Batch must not write to it.
	Dropped bool
	// At reads the documents as of a timestamp, under a history lease. Zero reads the current versions,
	// and the commit validates them.
	At hlc.Timestamp
	// Independent says that Batch reads nothing that earlier batches write, so several may read at one timestamp.
	// A new one costs two requests to every shard group.
	Independent bool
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

	shared sharedTimestamp

	catalog    uint64                // the catalog's version before the current batch
	collection *placement.Collection // as of that batch
	listed     []scanPosition        // of IDs, in the order of a scan
}

// sharedTimestamp is the read timestamp of some batches. The older it is, the more likely is a conflict, so each
// timestamp serves twice as many batches as the previous one, and after a failure only one.
type sharedTimestamp struct {
	at          hlc.Timestamp
	taken       time.Time
	used, limit int
}

// timestamp returns the read timestamp of the next batch.
func (x *visitor) timestamp(ctx context.Context) (hlc.Timestamp, error) {
	s := &x.shared
	if !x.Independent || s.used == s.limit || time.Since(s.taken) > sharedTime {
		now, err := x.j.latest(ctx)
		if err != nil {
			return 0, err
		}
		*s = sharedTimestamp{at: now, taken: time.Now(), limit: min(max(2*s.used, 1), sharedBatches)}
	}
	s.used++
	return s.at, nil
}

// scanPosition orders documents as a visit does.
type scanPosition struct {
	partition placement.PartitionID
	id        string
}

func (p scanPosition) compare(q scanPosition) int {
	return cmp.Or(cmp.Compare(p.partition, q.partition), cmp.Compare(p.id, q.id))
}

func (x *visitor) positionOf(id string) scanPosition {
	return scanPosition{router.PartitionOf(x.j.e.Opts.Placement.View(), x.collection, id), id}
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
		stale := x.shared.used > 1
		if err != nil {
			x.shared = sharedTimestamp{}
		}
		switch {
		case err == nil:
			x.size, x.lock, x.rejection, backoff = min(2*x.size, VisitDocs), false, nil, router.Backoff{}
		case stale: // only a failure on the current versions counts
		case e != nil && e.Code == api.CodeCollectionNotFound && x.wasRenamed(ctx):
			if !backoff.Wait(ctx, retryTime) {
				return err
			}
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

// wasRenamed reports whether a collection of the job may have changed its name during the last batch.
func (x *visitor) wasRenamed(ctx context.Context) bool {
	v, e := x.j.e.CurrentView(ctx, x.Collection)
	return e == nil && v.Catalog != x.catalog
}

// ParseJobFilter validates the filter of background work on a collection, as router.ParseFilter does. It returns
// nil for an empty one.
func ParseJobFilter(v *placement.View, collection string, raw []byte, o query.Options) (*query.Filter, error) {
	c, _ := v.Collection(collection)
	return parseJobFilter(c, raw, o)
}

func parseJobFilter(c *placement.Collection, raw []byte, o query.Options) (*query.Filter, error) {
	if len(raw) == 0 {
		return nil, nil
	}
	if err := CheckValue(raw, api.MaxJobArgsBytes); err != nil {
		return nil, api.Refuse(api.CodeBadQuery, "the filter is invalid: %v", err)
	}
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
func (j *Job) ParseFilter(ctx context.Context, name string, raw []byte, foreign bool) (*query.Filter, error) {
	c, err := j.Collection(ctx, name)
	if err != nil {
		return nil, err
	}
	options := query.Options{Now: hlc.Timestamp(j.Entry.SubmittedAt).Time(), Foreign: foreign}
	return parseJobFilter(c, raw, options)
}

func (x *visitor) start(ctx context.Context) (err error) {
	j := x.j
	if j.progress.Number != 0 && !j.Bound(x.Collection) { // a checkpoint of 0.3.0
		j.numbers[x.Collection] = j.progress.Number
	}
	if err := x.follow(ctx); err != nil {
		return err
	}
	if x.filter, err = j.ParseFilter(ctx, x.Collection, x.Filter, x.Foreign); err != nil {
		return err
	}
	if x.At != 0 {
		if err := j.KeepHistory(ctx, x.Collection, x.At); err != nil {
			return err
		}
	}
	for _, id := range x.IDs {
		x.listed = append(x.listed, x.positionOf(id))
	}
	slices.SortFunc(x.listed, scanPosition.compare)
	if j.progress.Number != 0 {
		return nil
	}
	count := uint64(len(x.IDs))
	if x.IDs == nil {
		if count, err = j.Count(ctx, x.Collection); err != nil {
			return err
		}
	}
	next := j.progress
	next.Number, next.Total = uint32(x.collection.ID), max(next.Total, next.Done+count)
	j.advance(next)
	return nil
}

// follow finds the collection for the next batch.
func (x *visitor) follow(ctx context.Context) (err error) {
	x.catalog = x.j.e.Opts.Placement.View().Catalog
	if x.Dropped {
		x.collection, err = x.j.Collection(ctx, x.Collection)
	} else {
		x.collection, err = x.j.Follow(ctx, x.Collection)
	}
	return err
}

// batch processes the next documents, and returns how many it has read.
func (x *visitor) batch(ctx context.Context) (read int, err error) {
	j := x.j
	if err := x.follow(ctx); err != nil {
		return 0, err
	}
	now, err := x.timestamp(ctx)
	if err != nil {
		return 0, err
	}
	now = max(now, hlc.Timestamp(x.collection.NamedAt))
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
	b := j.newBatch(x.collection.Name, session.Pin{Name: x.collection.Name, Number: uint32(x.collection.ID)}, now)
	defer b.rollback(ctx)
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
	if b.Tx.Written() == 0 && next != nil && time.Since(j.record.storedAt) < visitSaveEvery {
		j.advance(b.next)
		return read, nil
	}
	if b.Tx.Written() == 0 {
		return read, j.store(ctx, b.next) // nothing depends on the reads
	}
	record := j.Key
	if next != nil && x.At == 0 && x.Source == nil { // other visits write elsewhere, or in another order
		record = j.recordBeside(x.collection, string(next))
	}
	return read, j.commit(ctx, b.Tx, b.next, record)
}

// read returns the documents after the checkpoint, as Visit.Source does.
func (x *visitor) read(ctx context.Context, now hlc.Timestamp) (docs []api.Document, next []byte, err error) {
	j, at := x.j, cmp.Or(x.At, now)
	if err := j.Session.Require(api.RightRead, x.collection.Name); err != nil {
		return nil, nil, err
	}
	switch {
	case x.Source != nil:
		return x.Source(ctx, j.progress.After, x.size)
	case x.IDs != nil:
		return x.readListed(ctx, at)
	}
	name, err := j.NameAt(ctx, x.Collection, at)
	if err != nil {
		return nil, nil, err
	}
	cursor := exec.PartitionCursor(j.progress.Number, string(j.progress.After), at, j.e.Opts.Clock.Now())
	req := api.ScanRequest{
		Collection: name, Cursor: cursor, AtTime: uint64(at), Limit: uint32(x.size), MaxBytes: VisitBytes, Dropped: x.collection.Dropping(),
	}
	last, err := RetryRead(ctx, func() (*api.ScanPage, *api.Error) { return j.Session.ScanPage(ctx, req) })
	switch code := router.CodeOf(err); {
	case code == api.CodeBadCursor:
		err = errDroppedInJob(x.Collection)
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

// readListed is read for Visit.IDs.
func (x *visitor) readListed(ctx context.Context, at hlc.Timestamp) (docs []api.Document, next []byte, err error) {
	rest := x.listed
	if after := x.j.progress.After; len(after) > 0 {
		i, found := slices.BinarySearchFunc(rest, x.positionOf(string(after)), scanPosition.compare)
		if found {
			i++
		}
		rest = rest[i:]
	}
	for size := 0; len(rest) > 0 && len(docs) < x.size && size < VisitBytes; {
		ids := make([]string, min(len(rest), x.size-len(docs), GetDocs))
		for i := range ids {
			ids[i] = rest[i].id
		}
		found, err := x.j.GetAt(ctx, x.Collection, ids, at)
		if err != nil {
			return nil, nil, err
		}
		for _, d := range found {
			if d != nil {
				docs = append(docs, *d)
				size += len(d.Body)
			}
		}
		rest = rest[len(ids):]
		next = []byte(ids[len(ids)-1])
	}
	if len(rest) == 0 {
		next = nil
	}
	return docs, next, nil
}

// lockDocument locks a document that foreground writes keep changing, and returns what to visit.
func (x *visitor) lockDocument(ctx context.Context, tx *session.Tx, docs []api.Document) ([]api.Document, error) {
	d, err := tx.GetForUpdate(ctx, x.collection.Name, docs[0].ID)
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
		matches, err := MatchDocument(ctx, x.filter, b.Collection, &docs[i])
		if matches && validate {
			err = b.Tx.Depend(b.Collection, &docs[i])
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
