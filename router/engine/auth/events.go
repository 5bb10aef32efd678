package auth

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// events queues audit records without a log entry of their own, such as logins and denials, for the placement
// group. Requests do not wait for them: a login must not depend on a quorum. The first event of a kind is sent
// at once, and its repetitions as one record a minute later, so that a looping client cannot fill the log.
// A graceful shutdown flushes the queue. Events that are unsent after that are lost.
type events struct {
	send func(ctx context.Context, records []audit.Record) error
	now  func() uint64 // hlc timestamp
	// settled is closed when the clock is synchronized; nil means that it always is. An earlier batch would be
	// dated 1970 and dropped as a duplicate.
	settled <-chan struct{}
	direct  chan struct{} // full during RecordNow, whose batches must arrive in order

	mu       sync.Mutex
	seen     map[audit.Record]*eventCount // guarded by mu; keyed by the record without time and document ID
	stopped  chan struct{}                // guarded by mu; closed when run returns; nil: it does not run
	flushing bool                         // guarded by mu; repetitions are sent at once
	wake     chan struct{}
}

type eventCount struct {
	n    uint64    // occurrences since the last send
	id   string    // document of the first occurrence
	sent time.Time // zero: never
}

const (
	repeatEvery = time.Minute
	// resendDelay is the pause after a failed send.
	resendDelay = 10 * time.Second
	// maxEvents bounds the distinct events per minute. Further events share one record.
	maxEvents = 1000
)

// note queues an event. spawn starts the goroutine that sends it.
func (e *events) note(r audit.Record, spawn func(func(context.Context)) bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.seen == nil {
		e.seen, e.wake = map[audit.Record]*eventCount{}, make(chan struct{}, 1)
	}
	id := r.ID
	if r.ID = ""; e.seen[r] == nil && len(e.seen) >= maxEvents {
		id, r = "", audit.Record{Kind: audit.Log, Action: "leave out", Detail: "more kinds of events in a minute than are recorded"}
	}
	c := e.seen[r]
	if c == nil {
		c = &eventCount{}
		// Do not retain the request's buffer.
		r.Collection, r.Detail = strings.Clone(r.Collection), strings.Clone(r.Detail)
		e.seen[r] = c
	}
	if c.n++; c.n == 1 {
		c.id = strings.Clone(id)
	}
	if e.stopped == nil {
		stopped := make(chan struct{})
		started := spawn(func(ctx context.Context) {
			defer close(stopped)
			e.run(ctx)
		})
		if started {
			e.stopped = stopped
		}
	}
	router.TrySend(e.wake)
}

// flush sends all queued events, and waits until they are recorded. It returns false if ctx ends first. Later events
// are not delayed either.
func (e *events) flush(ctx context.Context) bool {
	e.mu.Lock()
	e.flushing = true
	stopped := e.stopped
	router.TrySend(e.wake)
	e.mu.Unlock()
	if stopped == nil {
		return true
	}
	select {
	case <-stopped:
		return true
	case <-ctx.Done():
		return false
	}
}

// run sends events until there are none.
func (e *events) run(ctx context.Context) {
	if e.settled != nil {
		select {
		case <-e.settled:
		case <-ctx.Done():
			return
		}
	}
	for {
		records, next := e.due(time.Now())
		for len(records) > 0 && e.send(ctx, records) != nil { // for example, a full disk
			if !router.Pause(ctx, resendDelay) {
				return
			}
		}
		if next == 0 && e.done() {
			return
		}
		select {
		case <-time.After(next):
		case <-e.wake:
		case <-ctx.Done():
			return
		}
	}
}

// due returns the events to send now, and the time until the next ones (0: none).
func (e *events) due(now time.Time) (records []audit.Record, next time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for r, c := range e.seen {
		wait := repeatEvery - now.Sub(c.sent)
		switch {
		case wait > 0 && !c.sent.IsZero() && !e.flushing:
		case c.n == 0:
			delete(e.seen, r)
			continue
		case len(records) < maxEvents:
			r.Time = e.now()
			if r.ID = c.id; c.n > 1 {
				r.ID, r.Times = "", c.n // the documents may differ
			}
			records = append(records, r)
			c.n, c.sent, wait = 0, now, repeatEvery
		}
		if e.flushing {
			wait = 0
		}
		if next == 0 || wait < next {
			next = max(wait, time.Millisecond)
		}
	}
	return records, next
}

func (e *events) done() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.seen) > 0 {
		return false
	}
	e.stopped = nil
	return true
}

// RecordEvent queues an audit record. It does nothing unless the cluster exists and has level 2 or later.
func (r *Authorizer) RecordEvent(rec audit.Record) {
	if v := r.Opts.Placement.View(); v.Level < placement.Level2 || v.ClusterID == "" {
		return
	}
	rec.Collection, rec.Detail = audit.Clean(rec.Collection, api.MaxCollectionBytes), audit.Clean(rec.Detail, 1000)
	r.events.note(rec, r.Go)
}

// FlushEvents records the queued audit records before a shutdown. It returns false if ctx ends first.
func (r *Authorizer) FlushEvents(ctx context.Context) bool { return r.events.flush(ctx) }

// sendEvents implements events.send. Retries have the same batch number, so a batch is recorded once.
func (r *Authorizer) sendEvents(ctx context.Context, records []audit.Record) error {
	_, err := r.Opts.Placement.Propose(ctx, placement.Command{Record: &placement.Record{Node: r.Opts.Self, Batch: records[len(records)-1].Time, Records: records}})
	return err
}

// RecordNow appends an audit record, and returns when it is durable. A call that fails may have appended it.
func (r *Authorizer) RecordNow(ctx context.Context, rec audit.Record) error {
	select {
	case r.events.direct <- struct{}{}:
		defer func() { <-r.events.direct }()
	case <-ctx.Done():
		return ctx.Err()
	}
	rec.Time = r.events.now()
	source := r.Opts.Self + " direct" // its batches are numbered apart from the queued ones
	return router.Propose(ctx, r.Opts.Placement, placement.Command{Record: &placement.Record{Node: source, Batch: rec.Time, Records: []audit.Record{rec}}})
}
