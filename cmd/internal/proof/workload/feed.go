package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// feed follows changes while others write, alone and in transactions, and while a collection comes
// and goes. Followers begin again and again, through any node, behind the last event that they have.
//
// What is owed: every version of every document once, in the order of its versions and of the commit
// times; the writes of a transaction together; of a collection that was dropped everything that was
// acknowledged, before its end.
type feed struct {
	*scratch
	begin []byte // a token from before all writes

	mu        sync.Mutex
	followers []*follower // guarded by mu
	passing   []string    // guarded by mu; documents of the passing collection that are surely written

	stored map[string][]history.Stored // at rest
	read   bool
}

const (
	// feedDocuments are shared by all writers.
	feedDocuments = 8
	// A follower stalls after one of feedStalls reads, long enough that a collection is purged with unread changes.
	feedStalls = 20
	feedStall  = 2 * time.Second
)

func newFeed(o Options) Workload { return feedNamed("feed", o) }

func feedNamed(name string, o Options) *feed { return &feed{scratch: newScratch(name, o, "x.docs")} }

// database is the one that MongoDB's clients would see the collections in.
func (w *feed) database() string { return w.full("x") }

func (w *feed) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil || w.o.Released {
		return err
	}
	for {
		f, err := db.Watch(ctx, client.InDatabase(w.database()))
		if err == nil {
			w.begin = f.Token()
			f.Close(ctx)
			return nil
		}
		var e *client.Error
		if !errors.As(err, &e) || e.Code != api.CodeUnsupported && !e.Code.Retryable() || ctx.Err() != nil {
			return fmt.Errorf("workload feed: %w", err)
		}
		time.Sleep(50 * time.Millisecond) // the cluster's level rises soon after its start
	}
}

func (w *feed) Client(s Session) Step {
	docs, passing := s.DB.Collection(w.full("x.docs")), s.DB.Collection(w.full("x.passing"))
	if s.Number%4 == 0 && !w.o.Released {
		f := w.follower(s)
		return func(ctx context.Context) history.Outcome {
			outcome := f.follow(ctx, s.other(), 1+s.Rng.IntN(40), time.Duration(s.Rng.IntN(300))*time.Millisecond)
			if outcome == history.Done && s.Rng.IntN(feedStalls) == 0 { // its history lease is placed
				select {
				case <-time.After(feedStall):
				case <-ctx.Done():
				}
			}
			return outcome
		}
	}
	n := 0
	return func(ctx context.Context) history.Outcome {
		n++
		in := history.Input{Key: fmt.Sprintf("k%d", s.Rng.IntN(feedDocuments)), Verb: history.Put, Value: fmt.Sprintf("c%d-%d", s.Number, n)}
		switch x := s.Rng.IntN(100); {
		case x < 25:
			return w.together(ctx, s, in.Value)
		case x < 40:
			in.Verb, in.Value = history.Delete, ""
		case x < 55 && s.Number%4 == 1:
			_, err := passing.Put(ctx, in.Value, body{Value: in.Value})
			if err != nil {
				return w.outcome("put "+in.Value, err)
			}
			w.mu.Lock()
			w.passing = append(w.passing, in.Value)
			w.mu.Unlock()
			return history.Done
		case x < 57 && s.Number%4 == 1:
			if err := s.DB.DropCollection(ctx, passing.Name()); err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
				return w.outcome("drop", err)
			}
			_ = s.DB.PurgeCollection(ctx, passing.Name(), 0) // then only a history lease keeps its last changes
			return history.Done
		}
		p := w.recorder.Begin(s.Number, in)
		out := w.do(ctx, docs, in)
		p.End(out)
		return asked(out.Outcome)
	}
}

// together writes some documents in one transaction. Their value tells how many they are.
func (w *feed) together(ctx context.Context, s Session, value string) history.Outcome {
	keys := s.Rng.Perm(feedDocuments)[:2+s.Rng.IntN(3)]
	err := s.DB.Transact(ctx, func(tx *client.Tx) error {
		for _, k := range keys {
			if err := tx.Collection(w.full("x.docs")).Put(fmt.Sprintf("k%d", k), body{Value: fmt.Sprintf("%d/%s", len(keys), value)}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && !errors.Is(err, client.ErrTxConflict) && !errors.Is(err, client.ErrTxAborted) {
		return w.outcome("transaction", err)
	}
	return history.Done
}

func (w *feed) follower(s Session) *follower {
	f := &follower{w: w, name: fmt.Sprint(w.full(""), " ", s.Number), token: w.begin, seen: map[string][]history.Stored{}, passed: map[string][]string{}}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.followers = append(w.followers, f)
	return f
}

// follower reads the feed, and judges it on the way.
type follower struct {
	w     *feed
	name  string
	token []byte

	last   client.Timestamp
	seen   map[string][]history.Stored
	passed map[string][]string // documents of the passing collection, and as what they came
	one    []string            // values of the commit that is read
	lives  int                 // collections of the passing name that have begun and not ended
}

func (f *follower) follow(ctx context.Context, db *client.DB, most int, wait time.Duration) history.Outcome {
	feed, err := db.Watch(ctx, client.InDatabase(f.w.database()), client.ResumeFrom(f.token), client.AsConsumer(f.name, time.Hour, 0))
	if err != nil {
		return f.w.outcome("feed", err)
	}
	for range most {
		if !feed.TryNext(ctx, wait) {
			break
		}
		f.see(feed.Event())
	}
	if err := feed.Err(); err != nil {
		return f.w.outcome("feed", err)
	}
	return history.Done
}

func (f *follower) see(e *client.Event) {
	w := f.w
	if e.Time < f.last {
		w.anomaly("reordered feed", "a change of %s at %s comes after one at %s", e.Collection, e.Time, f.last)
	}
	f.token, f.last = e.Token, e.Time
	if e.Document == nil {
		f.catalog(e)
		return
	}
	v := history.Stored{Version: e.Document.Version, Time: uint64(e.Document.UpdatedAt), Deleted: e.Document.Deleted}
	if !v.Deleted {
		b, err := decode(e.Document)
		if err != nil {
			w.report("the feed's %s: %v", e.Document.ID, err)
		}
		v.Value, v.Count = b.Value, b.Count
	}
	if e.Collection != w.full("x.docs") {
		f.passed[e.Document.ID] = append(f.passed[e.Document.ID], fmt.Sprintf("version %d in collection %d at %s", v.Version, e.Number, e.Time))
		if f.lives != 1 {
			w.anomaly("change without a collection", "%s comes while %d collections of its name exist", e.Document.ID, f.lives)
		}
		return
	}
	if f.change(e.Document.ID, v); !e.More {
		f.ended()
	}
}

// change is the next version of a document.
func (f *follower) change(id string, v history.Stored) {
	before := f.seen[id]
	if n := uint64(len(before)) + 1; v.Version != n {
		f.w.anomaly(map[bool]string{true: "gap in feed", false: "double in feed"}[v.Version > n], "%s comes with version %d, after version %d", id, v.Version, n-1)
	}
	if twice := slices.IndexFunc(before, func(o history.Stored) bool { return o.Value == v.Value && o.Version != v.Version }); twice >= 0 && !v.Deleted {
		f.w.anomaly("write done twice", "%s is %s in version %d and in version %d", id, v.Value, before[twice].Version, v.Version)
	}
	f.seen[id] = append(before, v)
	f.one = append(f.one, v.Value)
}

// ended looks at the changes of a commit when all have come.
func (f *follower) ended() {
	for _, value := range f.one {
		var want int
		if _, err := fmt.Sscanf(value, "%d/c", &want); err != nil {
			continue
		}
		got := 0
		for _, other := range f.one {
			if other == value {
				got++
			}
		}
		if got != want {
			f.w.anomaly("divided transaction", "of transaction %s, %d writes come together", value, got)
			break
		}
	}
	f.one = f.one[:0]
}

func (f *follower) catalog(e *client.Event) {
	if !strings.HasSuffix(e.Collection, "passing") {
		return
	}
	switch e.Kind {
	case client.EventCreated:
		f.lives++
	case client.EventDropped:
		f.lives--
	}
}

func (w *feed) Final(ctx context.Context, db *client.DB) error {
	var keys []string
	for i := range feedDocuments {
		keys = append(keys, fmt.Sprintf("k%d", i))
	}
	var err error
	if w.stored, err = w.scratch.stored(ctx, db.Collection(w.full("x.docs")), keys); err != nil {
		return err
	}
	for _, f := range w.followers {
		// A response without events does not mean that there are none: it ends at the gateway's clock.
		end := time.Now().Add(feedLag)
		for token := []byte(nil); !slices.Equal(token, f.token) || f.behind() && time.Now().Before(end); {
			var wait time.Duration
			if token = f.token; f.behind() {
				wait = 100 * time.Millisecond
			}
			if o := f.follow(ctx, db, 1000, wait); o != history.Done {
				return fmt.Errorf("workload feed: the feed cannot be read at rest (%v)", o)
			}
		}
		if err := db.ForgetConsumer(ctx, f.name); err != nil {
			return fmt.Errorf("workload feed: %w", err)
		}
	}
	w.read = true
	return nil
}

// feedLag is how long a feed may take to deliver the last changes of a cluster at rest.
const feedLag = 5 * time.Second

// behind reports whether the follower lacks a version that is stored.
func (f *follower) behind() bool {
	for key, stored := range f.w.stored {
		if len(f.seen[key]) < len(stored) {
			return true
		}
	}
	return false
}

func (w *feed) Judge() []history.Verdict {
	v := history.Verdict{Checker: "feed"}
	events := 0
	add := func(name, format string, args ...any) {
		if len(v.Anomalies) < 10 {
			v.Anomalies = append(v.Anomalies, history.Anomaly{Name: name, Text: fmt.Sprintf(format, args...)})
		}
	}
	for _, f := range w.followers {
		for key, stored := range w.stored {
			got := f.seen[key]
			events += len(got)
			for i, want := range slices.Backward(stored) { // the newest is the first
				n := len(stored) - 1 - i
				if n >= len(got) {
					add("gap in feed", "%s has version %d, and %s was not told", key, want.Version, f.name)
					break
				}
				if got[n] != want {
					add("another change", "%s was told of %s that it became %+v; it is %+v", f.name, key, got[n], want)
					break
				}
			}
			if len(got) > len(stored) {
				add("change that never was", "%s was told of %d versions of %s; it has %d", f.name, len(got), key, len(stored))
			}
		}
		for _, id := range w.passing {
			if len(f.passed[id]) == 0 {
				add("gap in feed", "%s was written before its collection was dropped, and does not come", id)
			}
		}
		for _, id := range slices.Sorted(maps.Keys(f.passed)) { // also what was not acknowledged
			if came := f.passed[id]; len(came) > 1 {
				add("double in feed", "%s was written once, and comes %d times: %s", id, len(came), strings.Join(came, ", "))
			}
		}
	}
	v.Judged = fmt.Sprintf("%d events of %d followers, %d documents of dropped collections", events, len(w.followers), len(w.passing))
	checks := []history.Verdict{w.answers()}
	if w.read {
		checks = append(checks, v)
	}
	return checks
}
