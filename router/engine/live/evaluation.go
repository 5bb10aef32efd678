package live

import (
	"cmp"
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// maxReads is how many results a node reads from the shard groups at once.
	maxReads = 16
	// maxBacklog bounds the bytes of the changes that wait for one such read.
	maxBacklog = 16 << 20
	// maxSteps bounds an expression for one document, because all live queries of the node wait for it.
	maxSteps = 50_000
)

// evaluation is a query that its subscriptions share. Manager.mu guards all but q and key.
//
// Invariant: while it has no result, all its subscriptions are marked as changed.
type evaluation struct {
	q           *liveQuery
	key         string
	terms       []term
	subscribers map[*subscription]struct{}

	result   *result    // as of Manager.now; nil: it has to be read
	snapshot *snapshot  // of result; nil: none was taken since it changed
	load     *load      // in flight; nil: none
	err      *api.Error // the query has failed for good
	visited  uint64     // the last change that it was tested against
}

// load reads a result in the background, while the node's timestamp advances.
type load struct {
	backlog []change // after the timestamp of the read
	bytes   int
	cancel  context.CancelFunc
	done    chan struct{}
}

// applyLocked passes a write to an evaluation, and reports whether the evaluation needs settleLocked.
func (m *Manager) applyLocked(ctx context.Context, ev *evaluation, event *feed.Event) bool {
	if ev.result == nil && ev.load == nil || !strings.HasPrefix(event.ID, ev.q.find.Prefix) {
		return false
	}
	defer m.recoverLocked(ev)
	m.stats.FilterTests++
	before, errBefore := ev.q.match(ctx, &event.Before)
	after, errAfter := ev.q.match(ctx, &event.Document)
	switch err := cmp.Or(errBefore, errAfter); {
	case err != nil:
		m.discardLocked(ev, ev.q.failed(scan.ShowID(event.ID), err))
	case before.doc == nil && after.doc == nil:
	case ev.load != nil:
		ev.load.backlog = append(ev.load.backlog, change{before.detached(), after.detached()})
		if ev.load.bytes += len(event.Before.Body) + len(event.Document.Body) + 512; ev.load.bytes > maxBacklog {
			m.discardLocked(ev, nil)
		}
	default:
		if e := ev.result.apply(ctx, change{before, after}); e != nil {
			m.discardLocked(ev, e)
		}
		return true
	}
	return false
}

// settleLocked completes an evaluation's changes, and wakes its subscriptions if they are affected.
func (m *Manager) settleLocked(ctx context.Context, ev *evaluation) {
	r := ev.result
	if r == nil {
		return
	}
	defer m.recoverLocked(ev)
	if e := r.settle(ctx); e != nil || r.exhausted() {
		m.discardLocked(ev, e)
	} else if r.changed {
		r.changed, ev.snapshot = false, nil
		m.notifyLocked(ev)
	}
}

// recoverLocked ends an evaluation whose query has panicked. The reader goes on with the others.
func (m *Manager) recoverLocked(ev *evaluation) {
	if p := recover(); p != nil {
		m.discardLocked(ev, m.Panicked("a live query", p))
	}
}

// discardLocked forgets an evaluation's result. The next delivery reads it again, unless e is final.
func (m *Manager) discardLocked(ev *evaluation, e *api.Error) {
	if ev.load != nil {
		ev.load.cancel()
	}
	ev.result.release()
	ev.result, ev.snapshot, ev.load = nil, nil, nil
	if e != nil && !isTransient(e) {
		ev.err = e
		m.unlistLocked(ev) // a later subscription starts afresh
	}
	m.notifyLocked(ev)
}

// isTransient reports whether a read may succeed later, or at a later timestamp.
func isTransient(e *api.Error) bool {
	switch e.Code {
	case api.CodeHistoryExpired, api.CodeCollectionNotFound, api.CodeDiskFull, api.CodeTooManyRequests, api.CodeTooManyConns:
		return true
	}
	return e.Code.Retryable() || e.Code.Unknown()
}

func (m *Manager) notifyLocked(ev *evaluation) {
	for sub := range ev.subscribers {
		if sub.set.markLocked(sub) {
			m.stats.Wakeups++
		}
	}
}

// loadLocked starts to read an evaluation's result, unless that is in flight. It returns a channel that is
// closed when the attempt has ended.
func (m *Manager) loadLocked(ev *evaluation) <-chan struct{} {
	if ev.load != nil {
		return ev.load.done
	}
	ctx, cancel := context.WithCancel(m.Background)
	l, at := &load{cancel: cancel, done: make(chan struct{})}, m.now
	ev.load = l
	run := func(context.Context) {
		defer close(l.done)
		defer cancel()
		r, e := m.read(ctx, ev.q, at)
		m.mu.Lock()
		defer m.mu.Unlock()
		if ev.load != l {
			r.release()
			return
		}
		defer m.recoverLocked(ev)
		ev.load, ev.result = nil, r
		for i := 0; i < len(l.backlog) && e == nil; i++ {
			e = r.apply(ctx, l.backlog[i])
		}
		if e != nil {
			m.discardLocked(ev, e)
		}
		m.settleLocked(ctx, ev)
	}
	if !m.Go(run) {
		cancel()
		close(l.done)
	}
	return l.done
}

// read computes the result of a query at a timestamp. The caller releases it.
func (m *Manager) read(ctx context.Context, q *liveQuery, at hlc.Timestamp) (*result, *api.Error) {
	subj := router.Subject{Collection: q.find.Collection}
	select {
	case m.reading <- struct{}{}:
		defer func() { <-m.reading }()
	case <-ctx.Done():
		return nil, m.ToReadError(ctx.Err(), subj)
	}
	m.reads.Add(1)
	r := newResult(q, m.Memory.Live)
	fill := func() error { return m.fill(auth.WithRules(ctx, q.rules), r, at) }
	if err := m.Guard("a live query", fill); err != nil {
		r.release()
		return nil, m.ToReadError(err, subj)
	}
	return r, nil
}

func (m *Manager) fill(ctx context.Context, r *result, at hlc.Timestamp) error {
	pages := pipeline.Pages{Request: r.q.source(uint64(at)), Read: m.find}
	for page, existed := (exec.Batch{}), false; r.bound == nil; existed = true {
		if err := pages.Next(ctx, &page); err != nil {
			return pipeline.IgnoreMissing(err, existed)
		}
		if len(page.Docs) == 0 {
			break
		}
		for i := range page.Docs {
			found := match{&page.Docs[i], -1}
			if fields := r.q.fields; fields != nil && fields.Positional() {
				_, found.element, _ = r.q.filter.MatchContext(ctx, found.doc.Body, scan.MetaOf(found.doc)) // it has matched at the shard group
			}
			if e := r.apply(ctx, change{after: found}); e != nil {
				return e
			}
		}
	}
	if e := r.settle(ctx); e != nil {
		return e
	}
	return ctx.Err()
}

// find reads one response as the node itself: the context has the rules of the query's subscribers.
func (m *Manager) find(ctx context.Context, req api.FindRequest) (*api.FindPage, error) {
	var docs []api.Document
	last, e := m.executor.Find(ctx, nil, &req, func(part api.Message) error {
		docs = append(docs, part.(*api.FindPage).Docs...)
		return nil
	})
	if e != nil {
		return nil, e
	}
	last.Docs = append(docs, last.Docs...)
	return last, nil
}
