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

// events are logins, refusals and what else has no log entry of its own, on their way to the
// placement group's audit log. Nobody waits for them: a login must not depend on a majority. The
// first event of its kind is sent at once, its repetitions together a minute later, so a program that
// guesses or connects all the time fills no log. What a node has not sent when it ends is lost.
type events struct {
	send func(ctx context.Context, records []audit.Record) error
	now  func() uint64 // hlc timestamp
	// settled is closed when now knows the time of day; nil: it always does. An earlier batch would be
	// dated 1970, and dropped as a repetition.
	settled <-chan struct{}

	mu      sync.Mutex
	seen    map[audit.Record]*eventCount // guarded by mu; by the event without time and document
	running bool                         // guarded by mu
	wake    chan struct{}
}

type eventCount struct {
	n    uint64    // since it was sent
	id   string    // of the first of them
	sent time.Time // zero: never
}

const (
	repeatEvery = time.Minute
	// sendAgain is the pause after an attempt that was refused.
	sendAgain = 10 * time.Second
	// maxEvents bounds the events of a minute. Further ones count as one.
	maxEvents = 1000
)

// note notes an event; spawn runs the goroutine that sends it.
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
		// The texts are in the memory of a request.
		r.Collection, r.Detail = strings.Clone(r.Collection), strings.Clone(r.Detail)
		e.seen[r] = c
	}
	if c.n++; c.n == 1 {
		c.id = strings.Clone(id)
	}
	if !e.running {
		e.running = spawn(e.run)
	}
	select {
	case e.wake <- struct{}{}:
	default:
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
		for len(records) > 0 && e.send(ctx, records) != nil { // a full disk, perhaps
			if !router.Pause(ctx, sendAgain) {
				return
			}
		}
		if next == 0 && e.done() {
			return
		}
		t := time.NewTimer(next)
		select {
		case <-t.C:
		case <-e.wake:
		case <-ctx.Done():
			t.Stop()
			return
		}
		t.Stop()
	}
}

// due are the events to send now, and how long until there are others; 0: there are none.
func (e *events) due(now time.Time) (records []audit.Record, next time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for r, c := range e.seen {
		wait := repeatEvery - now.Sub(c.sent)
		switch {
		case wait > 0 && !c.sent.IsZero():
		case c.n == 0:
			delete(e.seen, r)
			continue
		case len(records) < maxEvents:
			r.Time = e.now()
			if r.ID = c.id; c.n > 1 {
				r.ID, r.Times = "", c.n // of several documents
			}
			records = append(records, r)
			c.n, c.sent, wait = 0, now, repeatEvery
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
	e.running = len(e.seen) > 0
	return !e.running
}

// RecordEvent records something that happened to a cluster that has users, or can have an audit log.
func (r *Authorizer) RecordEvent(rec audit.Record) {
	if v := r.Opts.Placement.View(); v.Level < placement.Level2 || v.ClusterID == "" {
		return
	}
	rec.Collection, rec.Detail = audit.Clean(rec.Collection, api.MaxCollectionBytes), audit.Clean(rec.Detail, 1000)
	r.events.note(rec, r.Go)
}

// sendEvents is events.send. Every attempt has the same number, so that one counts.
func (r *Authorizer) sendEvents(ctx context.Context, records []audit.Record) error {
	_, err := r.Opts.Placement.Propose(ctx, placement.Command{Record: &placement.Record{Node: r.Opts.Self, Batch: records[len(records)-1].Time, Records: records}})
	return err
}
