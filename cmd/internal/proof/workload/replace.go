package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// replacements gives one name to one collection or view after the other, under statements and transactions.
// Each is a generation, and its only document has that number, which no client changes. So an older number shows
// that a name was resolved by an old catalog, or that a document was written to its collection's successor.
type replacements struct {
	*scratch
	by replaceProtocol

	changing sync.Mutex                                // held by the client that works on a change
	pending  []func(context.Context, *client.DB) error // guarded by changing; each is repeated until it succeeds
	changed  time.Time                                 // guarded by changing; when the last change began

	state       sync.Mutex   // guards the rest
	generations []generation // all that were begun
	current     int          // the last one whose change is complete
	checks      int
}

// generation is what the name stands for after one change.
type generation struct {
	view, empty bool
	gap         bool // the name has no document for a while before
}

const (
	// noGeneration is what a request sees that finds no document, and viewGeneration one that needs a collection.
	noGeneration, viewGeneration = -1, -2
	// maxGenerations and generationTime bound the dropped collections that the cluster retains.
	maxGenerations = 200
	generationTime = 200 * time.Millisecond
)

// generational is the document of the workload.
type generational struct {
	Generation int `idb:"generation" bson:"generation"`
}

// replaceProtocol sends the workload's requests. Each returns the generation that it has seen.
type replaceProtocol interface {
	read(ctx context.Context, s Session, byID bool) (int, error)
	update(ctx context.Context, s Session, byID bool) (int, error)
	// transact runs fn, again after a conflict. write stores a generation in the document, or in the log.
	transact(ctx context.Context, s Session, byID bool, fn func(read func() (int, error), write replaceWrite) error) error
	outcome(what string, err error) history.Outcome
}

type replaceWrite func(g int, toLog bool) error

func newReplacements(o Options) Workload {
	w := &replacements{scratch: newScratch("replace", o, "base", "log", "live")}
	w.by = nativeReplace{w.scratch}
	return w
}

func (w *replacements) Setup(ctx context.Context, db *client.DB) error {
	w.generations = []generation{{}}
	err := w.scratch.Setup(ctx, db)
	for _, name := range []string{"base", "live"} {
		if err == nil {
			_, err = db.Collection(w.full(name)).Put(ctx, "d", generational{})
		}
	}
	return err
}

func (w *replacements) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		byID := s.Rng.IntN(2) == 0
		name, request := "read", w.by.read
		switch n := s.Rng.IntN(10); {
		case n == 0:
			return w.attempt(s, "change", w.outcome, func() error { return w.change(ctx, s.other(), s.Rng) })
		case n < 4:
			return w.attempt(s, "transaction", w.by.outcome, func() error { return w.transact(ctx, s, byID) })
		case n < 7:
			name, request = "update", w.by.update
		}
		return w.attempt(s, name, w.by.outcome, func() error {
			from := w.completed()
			g, err := request(ctx, s, byID)
			if err == nil {
				w.check(name, from, g)
			}
			return err
		})
	}
}

// attempt records one operation in the timeline.
func (w *replacements) attempt(s Session, name string, outcome func(string, error) history.Outcome, do func() error) history.Outcome {
	span := w.recorder.BeginSpan(s.Number, name)
	result, reason := history.Done, ""
	if err := do(); err != nil {
		result, reason = outcome(name, err), err.Error()
	}
	span.End(result, reason)
	return result
}

func (w *replacements) completed() int {
	w.state.Lock()
	defer w.state.Unlock()
	return w.current
}

// check compares what a request has seen with the generations from the one that was complete when it began.
func (w *replacements) check(what string, from, seen int) {
	w.state.Lock()
	defer w.state.Unlock()
	w.checks++
	since := w.generations[from:]
	switch seen {
	case noGeneration:
		if !since[0].empty && !slices.ContainsFunc(since[1:], func(g generation) bool { return g.gap || g.empty }) {
			w.anomaly("lost write", "a %s found nothing in generation %d, which has a document: %+v", what, from, since)
		}
	case viewGeneration:
		if !slices.ContainsFunc(since, func(g generation) bool { return g.view }) {
			w.anomaly("old name", "a %s met a view in generation %d, which is a collection", what, from)
		}
	default:
		if seen < from {
			w.anomaly("old name", "a %s found the document of generation %d in generation %d", what, seen, from)
		}
	}
}

// transact reads the name, and writes what it has read. The name may change in between.
func (w *replacements) transact(ctx context.Context, s Session, byID bool) error {
	changes, again, toLog := s.Rng.IntN(2) == 0, s.Rng.IntN(2) == 0, s.Rng.IntN(2) == 0
	from := w.completed()
	var first, second, beforeCommit int
	err := w.by.transact(ctx, s, byID, func(read func() (int, error), write replaceWrite) (err error) {
		first, err = read()
		second = first
		if err != nil || first < 0 { // a write would create a missing collection
			return err
		}
		if changes {
			changes = false
			_ = w.change(ctx, s.other(), s.Rng) // the next client goes on with it
		}
		if again {
			second, err = read()
		}
		beforeCommit = w.completed()
		if err != nil {
			return err
		}
		return write(first, toLog)
	})
	switch {
	case err != nil:
		return err
	case first != second:
		w.anomaly("old name", "a transaction read generation %d and then %d, and committed", first, second)
	case first >= 0:
		w.check("transaction's commit", beforeCommit, first)
	default:
		w.check("transaction", from, first)
	}
	return nil
}

// change completes the pending change or the next one, unless another client is doing that.
func (w *replacements) change(ctx context.Context, db *client.DB, random *rand.Rand) error {
	if !w.changing.TryLock() {
		return nil
	}
	defer w.changing.Unlock()
	if len(w.pending) == 0 {
		if w.completed() == maxGenerations || time.Since(w.changed) < generationTime {
			return nil
		}
		w.changed = time.Now()
		w.plan(db, random.IntN(5))
	}
	for ; len(w.pending) > 0; w.pending = w.pending[1:] {
		if err := w.pending[0](ctx, db); err != nil {
			return err
		}
	}
	w.state.Lock()
	defer w.state.Unlock()
	w.current++
	return nil
}

// plan begins the next generation: a view, or a collection that is renamed, reloaded or left empty.
func (w *replacements) plan(db *client.DB, choice int) {
	w.state.Lock()
	defer w.state.Unlock()
	live, staged, number := w.full("live"), w.full("next"), len(w.generations)
	alter := func(req api.AlterRequest) {
		req.RequestID = db.NewRequestID()
		w.pending = append(w.pending, func(ctx context.Context, db *client.DB) error {
			_, err := db.Alter(ctx, req)
			return err
		})
	}
	fill := func(name string) {
		w.pending = append(w.pending, func(ctx context.Context, db *client.DB) error {
			_, err := db.Collection(name).Insert(ctx, "d", generational{number})
			if errors.Is(err, client.ErrAlreadyExists) { // by an earlier attempt, or the readers will tell
				return nil
			}
			return err
		})
	}
	last, next := w.generations[number-1], generation{view: choice < 2, empty: choice == 2}
	renames := choice == 3
	if renames {
		alter(api.AlterRequest{Name: staged, Action: api.AlterCreate})
		fill(staged)
	}
	switch {
	case last.view && !next.view:
		next.gap = true
		alter(api.AlterRequest{Name: live, Action: api.AlterDropView})
	case !last.view && !renames:
		next.gap = true
		alter(api.AlterRequest{Name: live, Action: api.AlterDrop})
	}
	switch {
	case next.view:
		stages, _ := doc.FromJSON(fmt.Appendf(nil, `[{"$set":{"generation":%d}}]`, number)) // it is valid
		alter(api.AlterRequest{Name: live, Action: api.AlterReplaceView, View: api.View{On: w.full("base"), Pipeline: stages}})
	case renames:
		alter(api.AlterRequest{Name: staged, Action: api.AlterRename, To: live, Rename: api.RenameReplace})
	default:
		alter(api.AlterRequest{Name: live, Action: api.AlterCreate})
		if !next.empty {
			fill(live)
		}
	}
	w.generations = append(w.generations, next)
}

func (w *replacements) Final(ctx context.Context, db *client.DB) error {
	g, err := nativeReplace{w.scratch}.read(ctx, Session{DB: db}, false)
	if err != nil {
		return fmt.Errorf("workload %s: %w", w.name, err)
	}
	w.check("last read", w.completed(), g)
	return nil
}

func (w *replacements) Judge() []history.Verdict {
	return w.checked(w.checks, fmt.Sprintf("requests in %d generations", len(w.generations)))
}

func (w *replacements) Cleanup(ctx context.Context, db *client.DB) error {
	err := db.DropView(ctx, w.full("live"))
	if errors.Is(err, client.ErrCollectionNotFound) {
		err = nil
	}
	return errors.Join(err, w.scratch.Cleanup(ctx, db))
}

// nativeReplace is the replaceProtocol of the Go client.
type nativeReplace struct{ *scratch }

// generationFilter matches the document.
func generationFilter(byID bool) map[string]any {
	if byID {
		return map[string]any{"_id": "d"}
	}
	return map[string]any{"generation": map[string]any{"$gte": 0}}
}

// seen returns the generation of a request's result.
func (nativeReplace) seen(docs []*client.Document, err error) (int, error) {
	e, _ := errors.AsType[*client.Error](err)
	switch {
	case e != nil && e.Mongo == api.MongoIsView:
		return viewGeneration, nil
	case errors.Is(err, client.ErrCollectionDropped):
		return 0, err
	case errors.Is(err, client.ErrCollectionNotFound), errors.Is(err, client.ErrNotFound):
		return noGeneration, nil
	case err != nil:
		return 0, err
	case len(docs) == 0 || docs[0] == nil:
		return noGeneration, nil
	}
	var d generational
	err = docs[0].Decode(&d)
	return d.Generation, err
}

func (p nativeReplace) read(ctx context.Context, s Session, byID bool) (int, error) {
	g, err := p.seen(client.Collect(s.DB.Collection(p.full("live")).Find(ctx, generationFilter(byID))))
	if g == viewGeneration {
		p.anomaly("old name", "a query was rejected because its name is a view's")
	}
	return g, err
}

func (p nativeReplace) update(ctx context.Context, s Session, byID bool) (int, error) {
	d, _, err := s.DB.Collection(p.full("live")).FindAndUpdate(ctx, generationFilter(byID), client.Inc("n", 1))
	return p.seen([]*client.Document{d}, err)
}

func (p nativeReplace) transact(ctx context.Context, s Session, byID bool, fn func(func() (int, error), replaceWrite) error) error {
	return s.DB.Transact(ctx, func(tx *client.Tx) error {
		live := tx.Collection(p.full("live"))
		read := func() (int, error) {
			if byID {
				d, err := live.Get(ctx, "d")
				return p.seen([]*client.Document{d}, err)
			}
			return p.seen(client.Collect(live.Find(ctx, generationFilter(false))))
		}
		return fn(read, func(g int, toLog bool) error {
			if toLog {
				return tx.Collection(p.full("log")).Put(fmt.Sprint("c", s.Number), generational{g})
			}
			return live.Put("d", generational{g})
		})
	})
}

func (p nativeReplace) outcome(what string, err error) history.Outcome {
	if errors.Is(err, client.ErrTxConflict) || errors.Is(err, client.ErrTxAborted) || errors.Is(err, client.ErrCollectionDropped) {
		return history.Refused
	}
	return p.scratch.outcome(what, err)
}
