package transfer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/router"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// liveCopy copies what a MongoDB server has while others write there:
//
//	note the time ─► copy ─► apply the changes since ─► indexes, views ─► compare ─┬─► follow
//	                                                                               └─► once: activate TTL
//
// A document that is copied, and one that comes with a change, is as it was at some moment
// after the noted time, so documents need not fit each other. Behind the last change they do:
// each one's last change has come, and nothing is newer.
type liveCopy struct {
	db       *client.DB
	from     *liveSource
	fromIDB  bool     // the source is an idb cluster
	names    []string // of the collections that are wanted; empty: all
	once     bool     // end when everything is here that was there at the start
	replace  bool     // begin anew, and overwrite
	compares bool     // both sides after catching up
	bypass   bool     // the schemas that the target has of its own
	workers  int
	timeout  time.Duration
	rejects  io.Writer
	report   func(format string, args ...any)

	id    string // of the copy in LiveStates
	mark  liveMark
	saved time.Time // when the mark was
	parts map[string]*livePart
	late  map[string]lateChange // by collection and ID
	// batches counts the applied batches of events, and position is the resume token after the last one.
	batches  int
	position []byte
	// settled: the views are as at the server.
	settled  bool
	problems []string // why views, collections or their options were not imported
	cutOver  bool     // TTL indexes may delete documents

	documents, changes, compared atomic.Int64
	behind                       atomic.Int64 // seconds
	indexing                     atomic.Bool
}

// LiveStates keeps how far copies are, in the cluster that they fill:
//
//	system.imports: 5f3a…              a liveMark
//	system.imports: 5f3a…/shop.orders  a liveState
//	system.imports: 5f3a…!9c1e…!07b2…  a liveRejection
const LiveStates = "system.imports"

// liveMark is the place among the server's changes up to which they are here.
type liveMark struct {
	From    string `idb:"from"`
	Began   string `idb:"began"` // unique for this copy
	Seconds uint32 `idb:"seconds"`
	Counter uint32 `idb:"counter"`
	Token   []byte `idb:"token,omitempty"` // in place of the time, once there is one
	// Views are those that the import has created. It drops them when the source does.
	Views []string `idb:"views,omitempty"`
}

// liveState is how far a collection is copied.
type liveState struct {
	After  []byte `idb:"after,omitempty"` // {"_id": …} of the last document that was copied
	Copied bool   `idb:"copied"`
	Prune  bool   `idb:"prune,omitempty"` // at the end: it may have documents that the server lacks
	// TTL are the target's TTL indexes that have been active since the last comparison.
	TTL []liveTTL `idb:"ttl,omitempty"`
}

// livePart is one collection of a copy.
type livePart struct {
	liveCollection
	state       liveState
	run         *importRun
	store       *clientStore
	unsettled   bool     // the indexes may differ from the server's
	deferredTTL bool     // a TTL index waits for the cut-over
	problems    []string // why some of them are not here

	mu sync.Mutex
	// rejected has the state IDs of the liveRejections. The value is the number of documents with that _id which
	// this run has reported.
	rejected map[string]int

	differences map[string]liveDifference // by document ID
	unlisted    int                       // differences beyond maxDifferences
}

// run copies and follows. It answers nil when it was told to stop after the copy was complete.
func (m *liveCopy) run(ctx context.Context) error {
	m.parts, m.late = map[string]*livePart{}, map[string]lateChange{}
	sum := sha256.Sum256([]byte(strings.Join(append([]string{m.from.hosts, m.from.database}, m.names...), "\x00")))
	m.id = hex.EncodeToString(sum[:8])
	if err := m.resume(ctx); err != nil {
		return err
	}
	for _, p := range m.sorted() {
		if !p.state.Copied {
			if err := m.copyWhole(ctx, p); err != nil {
				return err
			}
		}
	}
	if err := m.converge(ctx); err != nil {
		return err
	}
	if m.once {
		m.cutOver = true
		for _, p := range m.parts {
			p.unsettled = p.unsettled || p.deferredTTL
		}
		return errors.Join(m.retry(ctx, m.settle), m.save(ctx))
	}
	state := "everything is copied"
	if err := m.incomplete(); err != nil {
		state = "caught up, but " + err.Error()
	}
	m.report("%s; following changes until Ctrl-C. To cut over, stop the application and run the same command with --once", state)
	if err := m.follow(ctx, false); ctx.Err() == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	return m.save(ctx)
}

// converge applies the changes up to the present, creates indexes and views, and compares both sides.
func (m *liveCopy) converge(ctx context.Context) error {
	catchUp := func() error {
		if err := m.follow(ctx, true); err != nil {
			return err
		}
		return m.retry(ctx, m.settle)
	}
	if err := catchUp(); err != nil {
		return err
	}
	if err := m.retry(ctx, m.retryRejected); err != nil {
		return err
	}
	if m.compares {
		if len(m.late) > 0 { // the comparison would find them missing
			if err := catchUp(); err != nil {
				return err
			}
		}
		for _, p := range m.sorted() {
			if err := m.retry(ctx, func(ctx context.Context) error { return m.compare(ctx, p) }); err != nil {
				return err
			}
		}
	}
	// A write at the source during the comparison causes a difference, which its event removes.
	if len(m.late) > 0 || m.summary(0).Different > 0 {
		if err := catchUp(); err != nil {
			return err
		}
	}
	return m.reportDifferences()
}

// retry calls do until it succeeds, fails for another reason than an unreachable source, or m.timeout has passed.
func (m *liveCopy) retry(ctx context.Context, do func(context.Context) error) error {
	for failing := (time.Time{}); ; {
		err := do(ctx)
		if err == nil {
			return nil
		}
		if err := m.again(ctx, err, &failing); err != nil {
			return err
		}
	}
}

// copyWhole copies a collection to its end. When the server does not answer, it goes on from the last
// documents that are here.
func (m *liveCopy) copyWhole(ctx context.Context, p *livePart) error {
	for failing := (time.Time{}); ; {
		came := p.state.After
		err := m.copyPart(ctx, p)
		if err == nil {
			return nil
		}
		if !bytes.Equal(came, p.state.After) {
			failing = time.Time{}
		}
		if err := m.again(ctx, err, &failing); err != nil {
			return err
		}
	}
}

// again waits and answers nil if an error is the server's silence, which failing knows since when, and if
// that is not longer than m.timeout.
func (m *liveCopy) again(ctx context.Context, err error, failing *time.Time) error {
	if exit.Code(err) != exit.Unavailable || !errors.As(err, new(*exit.Error)) {
		return err
	}
	if failing.IsZero() {
		*failing = time.Now()
		m.report("%s; retrying for up to %s", exit.OneLine(err), display.Duration(m.timeout))
	} else if time.Since(*failing) > m.timeout {
		return err
	}
	if !router.Pause(ctx, time.Second) {
		return ctx.Err()
	}
	return nil
}

func (m *liveCopy) sorted() []*livePart {
	return slices.SortedFunc(maps.Values(m.parts), func(a, b *livePart) int { return strings.Compare(a.name, b.name) })
}

// resume finds out what a copy before has done, and what there is to copy.
func (m *liveCopy) resume(ctx context.Context) error {
	states := m.db.Collection(LiveStates)
	if m.replace {
		if _, err := states.DeleteWhere(ctx, client.D{doc.FieldID: client.D{"$gte": m.id, "$lt": m.id + "0"}}); err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
			return err
		}
	}
	known := map[string]liveState{}
	err := states.GetInto(ctx, m.id, &m.mark)
	if exit.HasCode(err, api.CodeCollectionNotFound) || exit.HasCode(err, api.CodeNotFound) {
		now, err := m.from.now(ctx)
		if err != nil {
			return err
		}
		m.mark = liveMark{From: m.from.hosts, Began: doc.NewObjectID().String(), Seconds: now.T, Counter: now.I}
		if err := m.save(ctx); err != nil {
			return err
		}
	} else if err != nil {
		return err
	} else {
		for d, err := range states.Scan(ctx, client.Prefix(m.id+"/")) {
			var s liveState
			if err == nil {
				err = d.Decode(&s)
			}
			if err != nil {
				return err
			}
			known[d.ID[len(m.id)+1:]] = s
		}
		m.report("resuming the import from %s", m.from.hosts)
	}
	if err := m.notItself(ctx); err != nil {
		return err
	}
	if err := m.plan(ctx, known); err != nil {
		return err
	}
	for _, p := range m.sorted() {
		if err := m.noteTTL(ctx, p); err != nil {
			return err
		}
	}
	return m.eachRejection(ctx, func(p *livePart, id string, _ liveKey) error {
		p.rejected[id] = 0
		return nil
	})
}

// notItself refuses a copy of this cluster into itself, which would never end.
func (m *liveCopy) notItself(ctx context.Context) error {
	db, name, _ := strings.Cut(LiveStates, ".")
	var there struct {
		Began string `bson:"began"`
	}
	err := m.from.client.Database(db).Collection(name).FindOne(ctx, driver.D{{Key: doc.FieldID, Value: m.id}}).Decode(&there)
	if err == nil && there.Began == m.mark.Began {
		return errors.Join(exit.Usagef("idb import: --from names the target cluster itself (use --addr to name another target)"), m.forget(ctx, ""))
	}
	return nil // MongoDB has no such document, or does not show it
}

// plan makes the parts of the copy: what the server has, and what it had when the copy stopped.
func (m *liveCopy) plan(ctx context.Context, known map[string]liveState) error {
	list, err := m.from.collections(ctx, m.wanted)
	if err != nil {
		return err
	}
	var there []string
	for _, c := range list {
		there = append(there, c.name)
		if c.kind == "view" { // settle creates it
			continue
		}
		state, begun := known[c.name]
		delete(known, c.name)
		if c.isSeries() {
			state.Copied = false
		}
		p := m.add(c, state)
		if begun {
			err = m.followCap(ctx, c)
		} else {
			err = m.takeOver(ctx, p)
		}
		if err != nil {
			return err
		}
	}
	for _, name := range m.names {
		if _, was := known[name]; !was && !slices.Contains(there, name) && !slices.Contains(m.mark.Views, name) {
			return exit.With(exit.NotFound, fmt.Errorf("the source %s has no collection %s (write it as DATABASE.COLLECTION)", m.from.hosts, name))
		}
	}
	for name, state := range known { // a change to come says that it was dropped
		db, collection := splitName(name)
		state.Copied = true
		m.add(liveCollection{database: db, collection: collection, name: name}, state)
	}
	return nil
}

func (m *liveCopy) wanted(name string) bool {
	return len(m.names) == 0 || slices.Contains(m.names, name)
}

// add makes a part of the copy.
func (m *liveCopy) add(c liveCollection, state liveState) *livePart {
	p := &livePart{liveCollection: c, state: state, store: newClientStore(m.db, c.name), unsettled: c.kind != "", rejected: map[string]int{}}
	_, noValidator := c.options.LookupErr(validator.FieldValidator)
	p.store.bypass = m.bypass || noValidator == nil // see settlePolicies
	p.run = &importRun{
		documentReader: documentReader{limits: storedLimits},
		store:          p.store, source: c.name, onConflict: ConflictReplace, timeout: m.timeout, report: m.report, rejects: m.rejects, rejectFile: c.name,
	}
	m.parts[c.name] = p
	return p
}

// takeOver creates a collection that the copy begins with. One that others have filled is left alone.
func (m *liveCopy) takeOver(ctx context.Context, p *livePart) error {
	if !m.replace {
		for _, err := range m.store(p).Scan(ctx, client.Limit(1), client.NoBody()) {
			if exit.HasCode(err, api.CodeCollectionNotFound) {
				break
			}
			if err != nil {
				return err
			}
			return exit.With(exit.Conflict, fmt.Errorf("%s already has documents that this import did not write (--replace makes the collection equal to the source)", p.name))
		}
	}
	if slices.Contains(m.mark.Views, p.name) {
		if err := m.dropView(ctx, p.name); err != nil {
			return err
		}
	}
	options, _ := bson.Read(p.options) // settleCollections reports options that it cannot read
	order, err := mongodb.OrderOptions(options)
	if err != nil {
		return fmt.Errorf("the options of %s: %w", p.name, err)
	}
	if err := createLike(ctx, m.db, p.name, order, nil, func(string, ...any) {}); err != nil {
		return err
	}
	if m.replace {
		p.state.Prune = true
		// Until settle, for documents that go may have unique values of those that come.
		if err := reduceIndexes(ctx, m.db.Collection(p.name), nil); err != nil {
			return err
		}
	} else if err := m.followCap(ctx, p.liveCollection); err != nil { // an existing collection needs the order now
		return err
	}
	return m.savePart(ctx, p)
}

func (m *liveCopy) store(p *livePart) *client.Collection { return p.store.coll }

func (m *liveCopy) save(ctx context.Context) error {
	m.saved = time.Now()
	_, err := m.db.Collection(LiveStates).Put(ctx, m.id, m.mark)
	return err
}

func (m *liveCopy) savePart(ctx context.Context, p *livePart) error {
	_, err := m.db.Collection(LiveStates).Put(ctx, m.id+"/"+p.name, p.state)
	return err
}

// forget removes what is kept of a collection, or of the copy.
func (m *liveCopy) forget(ctx context.Context, name string) error {
	id := m.id
	if name != "" {
		id += "/" + name
	}
	_, err := m.db.Collection(LiveStates).Delete(ctx, id)
	if exit.HasCode(err, api.CodeNotFound) {
		return nil
	}
	return err
}

// piece is a run of documents that is being written.
type piece struct {
	last driver.Raw // {"_id": …}
	done chan struct{}
}

// copyPart copies the documents of a collection, several runs of them side by side. What is saved is the
// end of the last run before which all are written.
func (m *liveCopy) copyPart(ctx context.Context, p *livePart) error {
	started, before := time.Now(), m.documents.Load()
	ordered, err := p.store.ordered(ctx)
	if err != nil {
		return err
	}
	cur, err := m.from.documents(ctx, p.liveCollection, p.state.After, ordered)
	if err != nil {
		return err
	}
	defer cur.Close(context.WithoutCancel(ctx))
	g, inner := errgroup.WithContext(ctx)
	pieces := make(chan piece, m.workers)
	g.Go(func() error {
		defer close(pieces)
		var last liveKey
		for {
			documents, err := m.nextDocuments(inner, p, cur, &last)
			if err != nil || len(documents) == 0 {
				return err
			}
			next := piece{driver.Raw(last), make(chan struct{})}
			select {
			case pieces <- next:
			case <-inner.Done():
				return inner.Err()
			}
			g.Go(func() error {
				if err := m.write(inner, p, documents); err != nil {
					return err
				}
				close(next.done)
				return nil
			})
			if ordered { // one run after the other
				select {
				case <-next.done:
				case <-inner.Done():
					return inner.Err()
				}
			}
		}
	})
	g.Go(func() error {
		saved := time.Now()
		for next := range pieces {
			select {
			case <-next.done:
			case <-inner.Done():
				return inner.Err()
			}
			p.state.After = next.last
			if time.Since(saved) > time.Second {
				saved = time.Now()
				if err := m.savePart(inner, p); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if err := g.Wait(); err != nil {
		return err
	}
	if p.state.Prune {
		if err := m.prune(ctx, p); err != nil {
			return err
		}
	}
	if p.isSeries() && !m.once {
		m.report("%s is a time series, which has no change stream: the run with --once copies it again", p.name)
	}
	p.state.Copied, p.state.After = true, nil
	n := m.documents.Load() - before
	m.report("%s: %s copied in %.1f s", p.name, display.Plural(int(n), "document"), time.Since(started).Seconds())
	return m.savePart(ctx, p)
}

// nextDocuments returns the next batch of a cursor in _id order, or none at its end. last is the key of the
// previous document. A sharded source or a time series can repeat an _id; all but the first are rejected.
func (m *liveCopy) nextDocuments(ctx context.Context, p *livePart, cur *mongo.Cursor, last *liveKey) (documents []driver.Raw, err error) {
	previous, _ := last.id()
	repeats := 0
	for size := 0; size < importBatchBytes && len(documents) < importBatchDocs && cur.Next(ctx); {
		*last = keyOfDocument(cur.Current)
		id, _ := last.id()
		if id == previous {
			repeats++
			text := record{bson: cur.Current}.text()
			if err := m.rejectNth(ctx, p, *last, repeats, text, p.duplicateID()); err != nil {
				return nil, err
			}
			continue
		}
		previous, repeats = id, 0
		documents = append(documents, slices.Clone(cur.Current))
		size += len(cur.Current)
	}
	return documents, m.from.explain(cur.Err())
}

// write stores documents of the source.
func (m *liveCopy) write(ctx context.Context, p *livePart, documents []driver.Raw) error {
	w := m.worker(ctx, p)
	for _, d := range documents {
		item, ok, err := m.convert(ctx, p, d)
		if ok {
			err = w.add(ctx, item)
		}
		if err != nil {
			return err
		}
	}
	if err := w.flush(ctx); err != nil {
		return err
	}
	m.documents.Add(int64(len(documents)))
	return nil
}

// prune deletes the documents of a collection that the source does not have.
func (m *liveCopy) prune(ctx context.Context, p *livePart) error {
	return m.onlyInTarget(ctx, p, func(ids []string) error {
		b := m.db.Bulk()
		for _, id := range ids {
			b.Delete(m.store(p), id)
		}
		_, err := b.Do(ctx)
		return err
	})
}
