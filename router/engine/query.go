package engine

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// Query is a find, a count, a distinct or a pipeline, over a collection or a view. A collection that does
// not exist is empty.
type Query struct {
	api.FindRequest         // a count honors Skip and Limit too
	Pipeline        doc.Raw // an array of stages, which take the place of Filter, Sort and Fields; or nil

	Tx     *session.Tx    // in which it reads; nil: none
	Now    time.Time      // $$NOW; zero means AtTime, or else the node's clock
	Run    *running.Query // its entry in the list of running queries; may be nil
	NoDisk bool           // a find leaves its whole sort to the shards
	// Reverse has a pipeline read its collection in the reverse of the natural order.
	Reverse bool
	// Order is the query.IndexSort in which the query reads its collection, or the source of its view, unless it has
	// a sort. SourceFilter restricts the source of a view. Both may be nil.
	Order, SourceFilter doc.Raw

	Writer pipeline.Writer // of $out and $merge; nil rejects them
	// Name returns the collection that a stage names, for a protocol with databases. Nil means db.name.
	Name func(db, name string) (string, error)

	view   func(context.Context, string) (*api.View, error) // Session.View in the transaction; may be nil
	reader pipeline.Reader                                  // reads in a transaction, in place of Tx; may be nil
}

// Cursor returns the results of a Query: whole documents, or one integer for a count, or one array for a
// distinct. It belongs to the principal of its session, and is used by one goroutine at a time.
type Cursor struct {
	pipeline.Source

	session       *Session
	owner         *auth.Principal // receives the results
	query         Query           // with its views resolved
	snapshot      pipeline.Snapshot
	history       historyLease
	scope         auth.Scope      // the permissions when they were last checked
	checked       *placement.View // against which they were
	reads         []string        // collections
	views         map[string]*openView
	hasRandomView bool // one of them may have random results
	depth         int  // of the views that are being parsed
	named         int  // how many stages name a collection
	uses          []api.IndexUse
	trace         *pipeline.Trace // of a pipeline with Explain
	writes        bool
	observer      resultObserver

	inheritsFrom string // the collection whose default collation the query has, until its first result
	request      *Query // as it was given, while the cursor may start over; else nil
}

// Query checks a query and returns its cursor, which must be closed. The first Next begins to read.
// Errors of both are *api.Error, *query.Error, or those of q's functions.
func (s *Session) Query(ctx context.Context, q *Query) (*Cursor, error) {
	c, before := &Cursor{session: s, owner: s.caller}, s.e.Opts.Placement.View()
	if err := c.start(ctx, q); err != nil {
		return nil, err
	}
	c.request = new(*q)
	if !c.writes {
		return c, nil
	}
	// A pipeline that writes cannot start over once it runs, so its names must be current beforehand.
	catalog, err := RetryRead(ctx, func() (*uint64, *api.Error) {
		v, e := s.e.CurrentView(ctx, q.Collection)
		if e != nil {
			return nil, e
		}
		return &v.Catalog, nil
	})
	if err == nil && catalog != before.Catalog {
		err = c.restart(ctx)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	c.request = nil
	return c, nil
}

// restart resolves the query's names again, in a catalog that has changed. It does so once.
func (c *Cursor) restart(ctx context.Context) error {
	c.Source.Close()
	c.history.close()
	err := c.start(ctx, c.request)
	if err != nil {
		c.Source = &singleResult{}
	}
	return err
}

// start gives the cursor a query.
func (c *Cursor) start(ctx context.Context, q *Query) error {
	s := c.session
	*c = Cursor{session: s, owner: c.owner, query: *q, history: historyLease{hold: s.holdInBackground}, scope: s.e.Auth.ScopeOf(s.caller)}
	if q.Now.IsZero() {
		c.query.Now = cmp.Or(hlc.Timestamp(q.AtTime), s.e.Opts.Clock.Now()).Time()
	}
	c.snapshot = pipeline.Snapshot{Reader: &sessionReader{backend{s: s}}, At: q.AtTime, Now: c.query.Now, Once: true, Run: q.Run}
	c.snapshot.InTransaction = q.Tx != nil || q.reader != nil
	if q.reader != nil {
		c.snapshot.Reader = q.reader
	} else if q.Tx != nil {
		c.snapshot.Reader = txReader{q.Tx}
	}
	c.query.Within = q.Run.ID()
	if err := c.open(ctx); err != nil {
		return err
	}
	if o := s.observeQuery(q); c.named == 0 { // otherwise its results have field names of other collections
		c.observer = o
	}
	return nil
}

func (c *Cursor) open(ctx context.Context) error {
	q, named := &c.query, c.query.Collection
	if err := c.inlineView(ctx); err != nil {
		return err
	}
	if q.SourceFilter != nil && q.Collection != named {
		q.Pipeline = pipeline.Array(slices.Insert(pipeline.Elements(q.Pipeline), 0, pipeline.Stage("$match", q.SourceFilter)))
	}
	c.inheritCollation(named)
	if q.Pipeline != nil {
		return c.openPipeline(ctx)
	}
	c.reads = []string{q.Collection}
	var uses *[]api.IndexUse
	if q.Explain {
		uses = &c.uses
	}
	switch q.Want {
	case api.WantCount:
		c.Source = &singleResult{compute: func(ctx context.Context) (doc.Raw, error) { return c.count(ctx, uses) }}
	case api.WantDistinct:
		c.Source = &singleResult{compute: func(ctx context.Context) (doc.Raw, error) {
			page, err := c.snapshot.Read(ctx, q.FindRequest, uses)
			if err != nil || len(page.Values) == 0 {
				return doc.AppendArrayHead(nil, 0), err
			}
			return page.Values, nil
		}}
	default:
		if len(q.Sort) == 0 {
			q.Sort = q.Order
		}
		c.Source = c.sorted(c.snapshot.Scan(q.FindRequest, uses))
	}
	return nil
}

func (c *Cursor) openPipeline(ctx context.Context) error {
	q := &c.query
	env := c.env(ctx, q.Foreign, q.Name)
	// A transaction can write between two batches of its cursor, and a view can have random results.
	env.IsRepeatable = func(collection string) bool { return !c.snapshot.InTransaction && c.views[collection] == nil }
	if q.Explain {
		c.trace = &pipeline.Trace{}
		env.Trace = c.trace
	}
	if q.Collection != "" {
		if err := c.note(ctx, q.Collection); err != nil {
			return err
		}
	}
	if c.views[q.Collection] == nil {
		env.Order = q.Order
	}
	env.InsertionOrder = c.session.e.optionsOf(q.Collection).InsertionOrder()
	p, err := pipeline.Parse(q.Pipeline, env, q.Collection)
	switch {
	case err != nil:
		return err
	case p.Writes() && c.views[p.Target()] != nil:
		return NotOnView(p.Target())
	case p.Writes() && q.Writer == nil:
		return mongoError(2, "the request is read-only, so it cannot have $out or $merge (a pipeline that writes has the name of a job)")
	case p.Writes() && c.snapshot.InTransaction:
		return mongoError(263, "$out and $merge cannot be used in a transaction")
	}
	c.writes = p.Writes()
	c.snapshot.Wide = c.named > 1 || c.named == 1 && !c.writes // the target is not read at the snapshot
	readsNow := !c.snapshot.InTransaction && q.AtTime == 0 && q.Level == api.LevelStrict
	if c.snapshot.Wide && !c.writes && !q.Explain && readsNow {
		c.Source = p.OpenOptimistic(&c.snapshot)
	} else {
		c.Source = p.Open()
	}
	switch q.Want {
	case api.WantCount:
		c.Source = &singleResult{from: c.Source, compute: c.firstCount(c.Source)}
	case api.WantDistinct:
		c.Source = &singleResult{from: c.Source, compute: c.distinct(c.Source, env.Query)}
	}
	return nil
}

// env returns the environment of a pipeline that reads at the cursor's timestamp. Parsing a stage that
// names a collection tells the cursor so.
func (c *Cursor) env(ctx context.Context, foreign bool, name func(db, name string) (string, error)) *pipeline.Env {
	q, e := &c.query, c.session.e
	c.snapshot.OnRead = c.history.from
	env := &pipeline.Env{Query: query.Options{Now: q.Now, Foreign: foreign, Functions: c.session.Functions()}, Writer: q.Writer, Budget: e.Memory.Operators, Dir: e.scratchDir, EncryptFiles: e.pipelineJobs.EncryptFiles}
	env.PushUnwind = e.Opts.Placement.View().Level >= placement.Level4
	if len(q.Let) > 0 {
		env.Query.Let = q.Let
	}
	if len(q.Collation) > 0 {
		env.Query.Collation = q.Collation
	}
	store := pipeline.Collections{Snapshot: &c.snapshot, Options: api.FindRequest{
		Collation: q.Collation, Foreign: foreign, Within: q.Within, PlanOnly: q.PlanOnly,
		Level: q.Level, MaxStale: q.MaxStale, Seen: q.Seen, NotBefore: q.NotBefore, RequireIndex: q.RequireIndex, MaxCost: q.MaxCost,
	}}
	if len(q.Collation) == 0 { // other collections are not read with their own defaults
		store.Options.Collation = collation.Simple
	}
	if q.Reverse {
		store.Reversed = q.Collection
	}
	env.Store, env.Index = viewStore{store, c}, e.indexNamed
	env.HashPartitions = c.hashPartitions
	env.HasRandomView = func() bool { return c.hasRandomView }
	env.Rereads = func() { c.snapshot.Once, c.named = false, c.named+1 }
	env.Collection = func(db, collection string) (_ string, err error) {
		if name != nil {
			collection, err = name(db, collection)
		} else if db != "" {
			collection = db + "." + collection
		}
		if err != nil {
			return "", err
		}
		c.snapshot.Once = false
		c.named++
		return collection, c.note(ctx, collection)
	}
	return env
}

// hashPartitions implements pipeline.Env.HashPartitions. A transaction can write between two requests.
func (c *Cursor) hashPartitions(collection string) int {
	v := c.session.e.Opts.Placement.View()
	coll, ok := v.Collection(collection)
	if !ok || coll.Options.Separator != "" || c.snapshot.InTransaction || c.views[collection] != nil {
		return 0
	}
	return int(v.Partitions())
}

// indexNamed implements pipeline.Env.Index.
func (r *Engine) indexNamed(collection, name string) *index.Index {
	coll, ok := r.Opts.Placement.View().Collection(collection)
	if !ok {
		return nil
	}
	x, ok := coll.Index(name)
	if !ok {
		return nil
	}
	parsed, _ := index.New(&x.Spec) // the catalog has checked it
	return parsed
}

// count counts the documents of a collection.
func (c *Cursor) count(ctx context.Context, uses *[]api.IndexUse) (doc.Raw, error) {
	req := c.query.FindRequest
	req.Skip, req.Limit = 0, 0
	isWhole := doc.Raw(req.Filter).Len() == 0 && len(req.Rank) == 0 && req.Prefix == ""
	if isWhole && req.AtTime == 0 && !req.Explain && !c.snapshot.InTransaction && req.Level != api.LevelStale {
		size, err := c.session.Size(ctx, req.Collection)
		return c.counted(size.Count), err
	}
	req.Limit = pipeline.CountLimit(&req, c.query.Skip, c.query.Limit)
	page, err := c.snapshot.Read(ctx, req, uses)
	if err != nil {
		return nil, err
	}
	return c.counted(page.Count), nil
}

// Size returns the documents and bytes of a collection, which the shard groups keep count of. Both are 0
// if it does not exist.
func (s *Session) Size(ctx context.Context, collection string) (api.CountReply, error) {
	reply, err := RetryRead(ctx, func() (*api.CountReply, *api.Error) {
		return s.count(ctx, &api.CountRequest{Collection: collection}, s.e.Reads.Size)
	})
	return reply, pipeline.IgnoreMissing(err, false)
}

// counted applies Skip and Limit to a count.
func (c *Cursor) counted(n uint64) doc.Raw {
	n -= min(n, c.query.Skip)
	if c.query.Limit > 0 {
		n = min(n, c.query.Limit)
	}
	return doc.AppendInt(nil, int64(n))
}

// Next returns the next result, or nil at the end. The result is valid until the next call. It may have
// been read earlier, so Next fails if the principal has lost a read permission since the cursor was opened.
func (c *Cursor) Next(ctx context.Context) (doc.Raw, error) {
	d, err := c.next(ctx)
	if err != nil || c.writes { // its writes have happened, and it returns nothing
		return d, err
	}
	if v := c.session.e.Opts.Placement.View(); v != c.checked {
		if e := c.checkInherited(v); e != nil {
			return nil, e
		}
		now := c.session.e.Auth.ScopeOf(c.owner)
		for _, name := range c.reads {
			if e := now.Covers(c.scope, name); e != nil {
				return nil, e
			}
		}
		c.scope, c.checked = now, v
	}
	c.observer.add(d)
	return d, nil
}

// next starts over if the first reads show that a name has become a view, which this node's catalog had missed.
func (c *Cursor) next(ctx context.Context) (doc.Raw, error) {
	d, err := c.Source.Next(ctx)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Mongo == api.MongoIsView {
		if c.request != nil {
			if err := c.restart(ctx); err != nil {
				return nil, err
			}
			return c.next(ctx)
		}
		if e.Code == api.CodeCollectionNotFound && !c.writes {
			err = api.Refuse(api.CodeUnavailable, "a collection of the query was replaced by a view (retry): %s", e.Message)
		}
	}
	c.request = nil
	return d, err
}

// Close releases the cursor's memory, files and history lease. It may be called more than once.
func (c *Cursor) Close() {
	c.observer.add(nil)
	c.Source.Close()
	c.history.close()
}

// Time returns the read timestamp, or 0 if no read has fixed one.
func (c *Cursor) Time() uint64 { return c.snapshot.At }

// Reads returns the collections that the query reads.
func (c *Cursor) Reads() []string { return c.reads }

// Explanation says how a query with Explain has run so far.
type Explanation struct {
	Collection string  // the first that is read
	Pipeline   doc.Raw // with the stages of views; nil for a find, count or distinct on a collection
	Stages     []api.StageRun
	Uses       []api.IndexUse // the plans for Collection
}

// Explain returns the explanation.
func (c *Cursor) Explain() Explanation {
	e := Explanation{Collection: c.query.Collection, Pipeline: c.query.Pipeline, Uses: c.uses}
	if c.trace != nil {
		if e.Stages = c.trace.Stages(); len(e.Stages) > 0 {
			e.Uses = e.Stages[0].Uses
		}
	}
	return e
}

// singleResult is a source of one result.
type singleResult struct {
	compute func(context.Context) (doc.Raw, error) // nil once it has run
	from    pipeline.Source                        // what compute reads; may be nil
}

func (s *singleResult) Next(ctx context.Context) (doc.Raw, error) {
	if s.compute == nil {
		return nil, nil
	}
	defer s.Close()
	return s.compute(ctx)
}

func (s *singleResult) Held(bool) int { return 0 }

func (s *singleResult) Close() {
	if s.compute = nil; s.from != nil {
		s.from.Close()
	}
}

// Documents returns the stored documents that a request finds in a collection, all as of one timestamp.
func (s *Session) Documents(ctx context.Context, req api.FindRequest) iter.Seq2[*api.Document, error] {
	return func(yield func(*api.Document, error) bool) {
		req.NoCursor = true
		pages := pipeline.Pages{Request: req, Read: func(ctx context.Context, req api.FindRequest) (*api.FindPage, error) {
			return pageOf((&backend{s: s}).Find(ctx, &req))
		}}
		for page := (exec.Batch{}); ; {
			if err := pages.Next(ctx, &page); err != nil {
				yield(nil, err)
				return
			}
			if len(page.Docs) == 0 || slices.ContainsFunc(page.Docs, func(d api.Document) bool { return !yield(&d, nil) }) {
				return
			}
		}
	}
}

// StoredDocuments yields the documents after an ID partition by partition, and reads a few at a time. The caller must
// stop within the retention of the history.
func (s *Session) StoredDocuments(ctx context.Context, c *placement.Collection, after string, step uint32) iter.Seq2[*api.Document, error] {
	return func(yield func(*api.Document, error) bool) {
		b := &backend{s: s}
		at, err := session.LatestNow(ctx, b)
		if err != nil {
			yield(nil, err)
			return
		}
		at = max(at, hlc.Timestamp(c.NamedAt))
		cursor := exec.PartitionCursor(uint32(c.ID), after, at, s.e.Opts.Clock.Now())
		for d, err := range b.Scan(ctx, api.ScanRequest{Collection: c.Name, Cursor: cursor, AtTime: uint64(at), Limit: step, MaxBytes: VisitBytes}) {
			if !yield(&d, err) {
				return
			}
		}
	}
}

// sessionReader is a session as a pipeline.Reader. It retries transient errors.
type sessionReader struct{ backend }

func (r *sessionReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	return pageOf(findPage(ctx, req, r.s.findInCollection))
}

func (r *sessionReader) StrictNow(ctx context.Context) (uint64, error) {
	const snapshotAttempt = 3 // from which on an empty commit takes a consistent snapshot
	reply, err := r.Commit(ctx, &api.CommitRequest{ID: r.NewRequestID(), Attempt: snapshotAttempt}, false)
	return reply.Time, err
}

func pageOf(page api.FindPage, err error) (*api.FindPage, error) {
	if err != nil {
		return nil, err
	}
	return &page, nil
}

// txReader is a transaction as a pipeline.Reader.
type txReader struct{ tx *session.Tx }

func (r txReader) Find(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	return pageOf(r.tx.Query(ctx, *req))
}

func (r txReader) StrictNow(context.Context) (uint64, error) { return uint64(r.tx.Timestamp()), nil }

// mongoError is a rejected query with the code that MongoDB has for it.
func mongoError(code uint32, format string, args ...any) *api.Error {
	e := api.Refuse(api.CodeBadQuery, format, args...)
	e.Mongo = code
	return e
}
