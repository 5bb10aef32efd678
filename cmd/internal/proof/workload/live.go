package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// live runs live queries over two collections while others write to them, alone and in transactions.
// Subscribers add and remove queries, and lose their connections.
//
// Every result of a set must equal the query's answer at the set's timestamp. That timestamp never decreases,
// and a new query's result includes every acknowledged write.
type live struct {
	*scratch

	mu          sync.Mutex
	written     client.Timestamp // guarded by mu; of the newest acknowledged write
	subscribers []*subscriber    // guarded by mu
}

// liveDocuments is the size of each collection. It exceeds what the server keeps for a query with a small limit.
const liveDocuments = 48

// liveQuery is a query that can run live, or at a timestamp.
type liveQuery struct {
	collection string
	filter     client.D
	group      client.D
	opts       []client.ReadOption
}

var liveQueries = []liveQuery{
	{collection: "a", filter: client.D{"room": 1}},
	{collection: "b", filter: client.D{"room": client.D{"$in": []int{0, 2}}}, opts: []client.ReadOption{client.Sort("-n"), client.Fields("n")}},
	{collection: "a", filter: client.D{}, opts: []client.ReadOption{client.Sort("n"), client.Limit(3)}},
	{collection: "b", filter: client.D{"n": client.D{"$gte": 10}}, opts: []client.ReadOption{client.Sort("n"), client.Skip(1), client.Limit(2)}},
	{collection: "a", filter: client.D{}, group: client.D{"_id": "$room", "docs": client.D{"$sum": 1}, "total": client.D{"$sum": "$n"}}},
	{collection: "b", filter: client.D{"room": 1}, group: client.D{"_id": nil, "mean": client.D{"$avg": "$n"}}},
}

func newLive(o Options) Workload { return &live{scratch: newScratch("live", o, "a", "b")} }

func (w *live) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	b := db.Bulk()
	for i := range 2 * liveDocuments {
		b.Put(db.Collection(w.full("ab"[i%2:][:1])), fmt.Sprint("d", i/2), client.D{"room": i % 3, "n": i})
	}
	if _, err := b.Do(ctx); err != nil {
		return fmt.Errorf("workload live: %w", err)
	}
	return nil
}

func (w *live) Client(s Session) Step {
	if s.Number%2 == 0 {
		sub := &subscriber{w: w, set: s.DB.Live(), queries: make([]*client.LiveQuery, len(liveQueries))}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.subscribers = append(w.subscribers, sub)
		return func(ctx context.Context) history.Outcome { return sub.step(ctx, s) }
	}
	return func(ctx context.Context) history.Outcome {
		at, err := w.write(ctx, s)
		if err != nil && !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrTxConflict) && !errors.Is(err, client.ErrTxAborted) {
			return w.outcome("write", err)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.written = max(w.written, at)
		return history.Done
	}
}

func (w *live) write(ctx context.Context, s Session) (client.Timestamp, error) {
	id := func() string { return fmt.Sprint("d", s.Rng.IntN(liveDocuments)) }
	value := func() client.D { return client.D{"room": s.Rng.IntN(3), "n": s.Rng.IntN(200)} }
	c := s.DB.Collection(w.full("ab"[s.Rng.IntN(2):][:1]))
	switch x := s.Rng.IntN(10); {
	case x < 1:
		r, err := c.Delete(ctx, id())
		return r.Timestamp, err
	case x < 5:
		r, err := c.Put(ctx, id(), value())
		return r.Timestamp, err
	}
	var last *client.Tx
	err := s.DB.Transact(ctx, func(tx *client.Tx) (err error) {
		last = tx
		for i := range 2 + s.Rng.IntN(12) {
			err = cmp.Or(err, tx.Collection(w.full("ab"[i%2:][:1])).Put(id(), value()))
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	return last.Result().Timestamp, nil
}

func (w *live) newest() client.Timestamp {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.written
}

// subscriber follows a live set, and checks what it delivers.
type subscriber struct {
	w       *live
	set     *client.LiveSet
	queries []*client.LiveQuery // as in liveQueries; nil: it is not in the set
	added   client.Timestamp    // the newest write when a query was added

	unchecked []liveResult // their answers could not be read yet
	checked   int
}

// liveResult is what a set had for one query.
type liveResult struct {
	query int
	at    client.Timestamp
	docs  []string
}

func (sub *subscriber) step(ctx context.Context, s Session) history.Outcome {
	if i := s.Rng.IntN(len(liveQueries)); sub.queries[i] == nil {
		sub.add(i)
	} else if s.Rng.IntN(8) == 0 {
		sub.queries[i].Stop()
		sub.add(i)
	}
	// A timeout drops the connection, so the next step resumes at another node.
	waiting, cancel := context.WithTimeout(ctx, time.Duration(10+s.Rng.IntN(200))*time.Millisecond)
	defer cancel()
	if sub.set.Time() < sub.w.newest() && s.Rng.IntN(10) > 0 {
		sub.set.Include(sub.w.newest())
		waiting = ctx
	}
	if err := sub.next(waiting); err != nil && (waiting.Err() == nil || ctx.Err() != nil) {
		return sub.w.outcome("live", err)
	}
	if err := sub.check(ctx, s.other()); err != nil {
		return sub.w.outcome("query", err)
	}
	return history.Done
}

func (sub *subscriber) add(i int) {
	q, name := liveQueries[i], sub.w.full(liveQueries[i].collection)
	sub.added = sub.w.newest()
	if q.group != nil {
		sub.queries[i] = sub.set.Group(name, q.filter, q.group)
	} else {
		sub.queries[i] = sub.set.Find(name, q.filter, q.opts...)
	}
}

// next takes a delivery, and notes the results of all queries: those without an update are claims too.
func (sub *subscriber) next(ctx context.Context) error {
	before := sub.set.Time()
	if _, err := sub.set.Next(ctx); err != nil {
		return err
	}
	at := sub.set.Time()
	if at < max(before, sub.added) {
		sub.w.anomaly("stale live result", "a set is at %s, after %s and a subscription that followed a write at %s", at, before, sub.added)
	}
	for i, q := range sub.queries {
		switch {
		case q == nil:
		case q.Err() != nil:
			sub.w.report("a live query has ended: %v", q.Err()) // no fault may end one
			sub.queries[i] = nil
		default:
			r := liveResult{query: i, at: at}
			for _, d := range q.Documents() {
				r.docs = append(r.docs, liveText(d))
			}
			sub.unchecked = append(sub.unchecked, r)
		}
	}
	return nil
}

func liveText(d *client.Document) string { return fmt.Sprintf("%d:%s", d.Version, d) }

// check compares the results that were delivered with the answers at their timestamps.
func (sub *subscriber) check(ctx context.Context, db *client.DB) error {
	for len(sub.unchecked) > 0 {
		r := sub.unchecked[0]
		want, err := sub.w.answer(ctx, db, liveQueries[r.query], r.at)
		if err != nil {
			return err
		}
		if liveQueries[r.query].group != nil { // GroupWhere has no order
			slices.Sort(want)
			slices.Sort(r.docs)
		}
		if !slices.Equal(r.docs, want) {
			sub.w.anomaly("wrong live result", "query %d at %s has %v; the answer is %v", r.query, r.at, r.docs, want)
		}
		sub.unchecked, sub.checked = sub.unchecked[1:], sub.checked+1
	}
	return nil
}

func (w *live) answer(ctx context.Context, db *client.DB, q liveQuery, at client.Timestamp) (docs []string, err error) {
	c, opts := db.Collection(w.full(q.collection)), append(slices.Clip(q.opts), client.AtTimestamp(at))
	if q.group != nil {
		groups, err := c.GroupWhere(ctx, q.filter, q.group, opts...)
		for _, g := range groups {
			docs = append(docs, "0:"+string(doc.Form2.AppendJSON(nil, g)))
		}
		return docs, err
	}
	for d, err := range c.Find(ctx, q.filter, opts...) {
		if err != nil {
			return nil, err
		}
		docs = append(docs, liveText(d))
	}
	return docs, nil
}

// Final takes every set up to the last write.
func (w *live) Final(ctx context.Context, db *client.DB) error {
	for _, sub := range w.subscribers {
		err := sub.finish(ctx)
		if errors.Is(err, client.ErrClosed) { // with the load's clients
			sub.set = db.Live()
			for i := range sub.queries {
				sub.add(i)
			}
			err = sub.finish(ctx)
		}
		if err = cmp.Or(err, sub.check(ctx, db)); err != nil {
			return fmt.Errorf("workload live: %w", err)
		}
	}
	return nil
}

func (sub *subscriber) finish(ctx context.Context) (err error) {
	defer sub.set.Close()
	for sub.set.Include(sub.w.written); err == nil && sub.set.Time() < sub.w.written; {
		err = sub.next(ctx)
	}
	return err
}

func (w *live) Judge() []history.Verdict {
	checked := 0
	for _, sub := range w.subscribers {
		checked += sub.checked
	}
	v := w.answers()
	v.Checker, v.Judged = "live", fmt.Sprintf("%d results of %d sets", checked, len(w.subscribers))
	return []history.Verdict{v}
}
