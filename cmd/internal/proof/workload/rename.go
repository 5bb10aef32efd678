package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// renames has two collections, x and y, whose names a and b are swapped, replaced, dropped and undropped by
// one change at a time. Every document says which collection it is in, so each read shows a binding of the
// names. It must be one that was current during the read, and none older than an earlier read has shown.
type renames struct {
	*scratch

	changing sync.Mutex          // held by the client that sends a change
	pending  *api.AlterRequest   // guarded by changing; repeated until it has a result
	dropped  string              // guarded by changing; the last name of the collection that has none
	since    client.Timestamp    // guarded by changing; before the change that dropped it
	diskFull bool                // guarded by changing; a disk was filled before that change ended
	purged   bool                // guarded by changing; it is no longer retained
	state    sync.Mutex          // guards the rest
	bindings [][2]string         // what a and b stood for after each change that was begun; "": nothing
	oldest   int                 // the first of the bindings that may still be current
	writes   map[string]inserted // by ID
}

// inserted is an insert by the name a, and the collections that it may have reached.
type inserted struct {
	outcome history.Outcome
	may     []string
}

// marked is a document of the workload. Key is unique.
type marked struct {
	In  string `idb:"in,omitempty"` // empty: the writer did not know
	Key string `idb:"key"`
}

// marks is how many documents name their collection from the start. They lie in several shard groups.
const marks = 8

func newRenames(o Options) Workload {
	w := &renames{scratch: newScratch("rename", o), bindings: [][2]string{{"x", "y"}}, writes: map[string]inserted{}}
	for i := range 2 {
		w.collections[w.named(i)] = client.CollectionOptions{RetentionSeconds: o.retention(), Unique: []client.Unique{{Fields: []string{"key"}}}}
	}
	return w
}

func (w *renames) named(i int) string { return w.full([]string{"a", "b"}[i]) }

func (w *renames) Setup(ctx context.Context, db *client.DB) error {
	err := w.scratch.Setup(ctx, db)
	for n := 0; n < 2*marks && err == nil; n++ {
		id := fmt.Sprint("mark", n/2)
		_, err = db.Collection(w.named(n%2)).Put(ctx, id, marked{w.bindings[0][n%2], id})
	}
	return err
}

func (w *renames) Client(s Session) Step {
	written := 0
	return func(ctx context.Context) history.Outcome {
		written++
		id, db, which := fmt.Sprintf("d%d-%06d", s.Number, written), s.other(), s.Rng.IntN(2)
		var name string
		var step func() error
		switch n := s.Rng.IntN(20); {
		case n == 0 && w.changing.TryLock():
			defer w.changing.Unlock()
			name, step = "change the names", func() error { return w.change(ctx, db, s.Rng.IntN(4)) }
		case n < 8:
			name, step = "insert "+id, func() error { return w.insert(ctx, db, id, n < 4) }
		default:
			name, step = "read "+w.named(which), func() error { return w.read(ctx, db, which, n%3, s.Rng.IntN(marks)) }
		}
		span, reason := w.recorder.BeginSpan(s.Number, name), ""
		err := step()
		if err != nil {
			reason = err.Error()
		}
		outcome := w.result(name, err)
		span.End(outcome, reason)
		return outcome
	}
}

func (w *renames) result(what string, err error) history.Outcome {
	switch {
	case err == nil:
		return history.Done
	case errors.Is(err, client.ErrTxConflict), errors.Is(err, client.ErrTxAborted):
		return history.Refused
	}
	return w.outcome(what, err)
}

// change sends the pending change, or begins the next one. The name a always stands for a collection.
func (w *renames) change(ctx context.Context, db *client.DB, choice int) error {
	if w.purged {
		return nil
	}
	if w.pending == nil {
		w.state.Lock()
		a, b, now := w.named(0), w.named(1), w.bindings[len(w.bindings)-1]
		next := [2]string{now[1], now[0]}
		w.pending = &api.AlterRequest{Name: b, Action: api.AlterRename, To: a, Rename: api.RenameSwap}
		switch {
		case now[1] == "":
			next = [2]string{now[0], map[string]string{"x": "y", "y": "x"}[now[0]]}
			w.pending = &api.AlterRequest{Name: w.dropped, Action: api.AlterUndrop, To: b}
		case choice == 0:
			next, w.pending.Rename, w.dropped, w.since = [2]string{now[1]}, api.RenameReplace, a, db.Now()
		case choice == 1:
			next, w.pending, w.dropped, w.since = [2]string{now[0]}, &api.AlterRequest{Name: b, Action: api.AlterDrop}, b, db.Now()
		}
		w.bindings, w.pending.RequestID = append(w.bindings, next), db.NewRequestID()
		w.state.Unlock()
	}
	_, err := db.Alter(ctx, *w.pending)
	w.state.Lock()
	defer w.state.Unlock()
	switch {
	case err == nil:
		w.pending, w.oldest = nil, len(w.bindings)-1
		w.diskFull = w.o.DiskFilled()
	case errors.Is(err, client.ErrCollectionNotFound) && w.pending.Action == api.AlterUndrop && w.mayBePurged(db):
		w.purged, w.pending, w.bindings, err = true, nil, w.bindings[:len(w.bindings)-1], nil
	}
	return err
}

// mayBePurged reports whether the dropped collection need not be retained: it was dropped while a disk was full, or
// its retention has ended, as after a jump of the clocks. A node compares the drop with its own clock.
func (w *renames) mayBePurged(db *client.DB) bool {
	if w.diskFull || !w.o.SharedClock && w.o.DiskFilled() {
		return true
	}
	age := db.Now().Time().Sub(w.since.Time())
	return age > time.Duration(min(w.o.retention(), 24*3600))*time.Second
}

// begin returns the oldest binding that an operation may see.
func (w *renames) begin() int {
	w.state.Lock()
	defer w.state.Unlock()
	return w.oldest
}

// read finds out which collection has a name: by a get, a query or a scan.
func (w *renames) read(ctx context.Context, db *client.DB, which, how, mark int) (err error) {
	c, id, from := db.Collection(w.named(which)), fmt.Sprint("mark", mark), w.begin()
	began := time.Now()
	docs := make([]*client.Document, 1)
	switch how {
	case 0:
		docs[0], err = c.Get(ctx, id)
	case 1:
		docs, err = client.Collect(c.Find(ctx, client.D{"_id": id}))
	default:
		docs, err = client.Collect(c.Scan(ctx, client.Prefix("mark"), client.PageSize(5)))
	}
	var m marked
	if how == 2 && errors.Is(err, client.ErrBadRequest) {
		return nil // its collection was dropped between two pages
	} else if errors.Is(err, client.ErrCollectionNotFound) {
		docs = nil
	} else if err != nil {
		return err
	} else if len(docs) != []int{1, 1, marks}[how] {
		w.anomaly("lost write", "%s has %d of the documents that were read", w.named(which), len(docs))
	}
	for i, d := range docs {
		before := m.In
		if err := d.Decode(&m); err != nil || i > 0 && m.In != before {
			w.anomaly("mixed collections", "one scan of %s has documents of %s and of %s (%v)", w.named(which), before, m.In, err)
		}
	}
	w.state.Lock()
	defer w.state.Unlock()
	at := slices.IndexFunc(w.bindings[from:], func(b [2]string) bool { return b[which] == m.In })
	if at < 0 {
		w.anomaly("old name", "%s was read as %q by a %s that began at %s, and a and b were %q meanwhile",
			w.named(which), m.In, []string{"get", "query", "scan"}[how], began.Format(time.StampMilli), w.bindings[from:])
	} else if m.In != "" { // a drop takes effect in one group after the other
		w.oldest = max(w.oldest, from+at)
	}
	return nil
}

// insert writes a new document by the name a. A transaction copies the mark that it has read there.
func (w *renames) insert(ctx context.Context, db *client.DB, id string, transaction bool) (err error) {
	from := w.begin()
	if transaction {
		err = db.Transact(ctx, func(tx *client.Tx) error {
			var m marked
			d, err := tx.Collection(w.named(0)).Get(ctx, "mark0")
			if err == nil {
				err = d.Decode(&m)
			}
			if err != nil {
				return err
			}
			return tx.Collection(w.named(0)).Insert(id, marked{m.In, id})
		})
	} else {
		_, err = db.Collection(w.named(0)).Insert(ctx, id, marked{Key: id})
	}
	x := inserted{outcome: w.result("insert "+id, err)}
	w.state.Lock()
	defer w.state.Unlock()
	for _, b := range w.bindings[from:] {
		x.may = append(x.may, b[0])
	}
	w.writes[id] = x
	return err
}

// Final gives both collections a name, and compares their documents with what the writers were told.
func (w *renames) Final(ctx context.Context, db *client.DB) error {
	for !w.purged && (w.pending != nil || w.bindings[len(w.bindings)-1][1] == "") {
		if err := w.change(ctx, db, 0); err != nil {
			return fmt.Errorf("workload rename: %w", err)
		}
	}
	last, found := w.bindings[len(w.bindings)-1], map[string]bool{}
	for which, in := range last {
		if in == "" {
			continue
		}
		for d, err := range db.Collection(w.named(which)).Scan(ctx, client.Prefix("d")) {
			var m marked
			if err == nil {
				err = d.Decode(&m)
			}
			switch x := w.writes[m.Key]; {
			case err != nil:
				return fmt.Errorf("workload rename: %w", err)
			case found[d.ID]:
				w.anomaly("applied twice", "%s is in both collections", d.ID)
			case x.outcome == history.Refused:
				w.anomaly("phantom", "%s was rejected, and is in %s", d.ID, in)
			case m.In != "" && m.In != in:
				w.anomaly("old name", "a transaction has read %s, and written %s to %s", m.In, d.ID, in)
			case x.outcome == history.Done && !slices.Contains(x.may, in):
				w.anomaly("old name", "%s is in %s, and its name stood for %q during the insert", d.ID, in, x.may)
			}
			found[d.ID] = true
		}
	}
	for id, x := range w.writes {
		if x.outcome == history.Done && !found[id] && !w.purged {
			w.anomaly("lost write", "%s was acknowledged, and is in neither collection", id)
		}
	}
	return nil
}

func (w *renames) Judge() []history.Verdict { return []history.Verdict{w.answers()} }
