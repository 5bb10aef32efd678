package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/txn/hlc"
)

// moments reads a collection as of random times of day, and in the end restores it from backups and reverts
// it to some. The result must have every write that was acknowledged by then. Meanwhile the clients do what could
// drive timestamps ahead of the time of day: they read a feed, change the catalog, and run transactions.
//
// Each client increments a counter of its own, so one number says which of its writes a result has.
type moments struct {
	*scratch
	ahead time.Duration // how far the nodes' time of day may be ahead of the clients'

	backups backup.Store
	dir     string // of backups, if it is temporary

	state  sync.Mutex                // guards the rest
	acks   map[string][]acknowledged // by document, in order
	checks int
}

// acknowledged says that a counter had a value by a time.
type acknowledged struct {
	by    time.Time
	count int64
}

// clockRounding is how far the nodes' time of day, which counts whole milliseconds, may be from their wall clocks.
const clockRounding = 5 * time.Millisecond

func newMoments(o Options) Workload {
	return &moments{scratch: newScratch("moment", o, ""), acks: map[string][]acknowledged{}}
}

func (w *moments) Setup(ctx context.Context, db *client.DB) error {
	w.ahead = max(time.Until(db.Now().Time()), 0) + clockRounding
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	w.backups = w.o.Backups
	if w.backups == nil {
		dir, err := os.MkdirTemp("", "idb-verify-")
		if err != nil {
			return fmt.Errorf("workload moment: %w", err)
		}
		w.dir, w.backups = dir, backup.OpenDir(dir)
	}
	_, err := w.backUp(ctx, db)
	for isUnsupported(err) && ctx.Err() == nil { // the cluster's level rises soon after its start
		time.Sleep(100 * time.Millisecond)
		_, err = w.backUp(ctx, db)
	}
	return err
}

func (w *moments) Cleanup(ctx context.Context, db *client.DB) error {
	return errors.Join(os.RemoveAll(w.dir), w.scratch.Cleanup(ctx, db))
}

func isUnsupported(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == api.CodeUnsupported
}

// backUp adds a backup. The collection retains its history, so the cluster need not keep any for the next one.
func (w *moments) backUp(ctx context.Context, db *client.DB) (*backup.Copy, error) {
	source := oneCollection{backup.Cluster{DB: db}, w.full("")}
	made, err := backup.Create(ctx, source, w.backups, backup.CreateOptions{})
	if err != nil {
		return nil, fmt.Errorf("workload moment: backup: %w", err)
	}
	return made, nil
}

// oneCollection is a backup source that hides the rest of a cluster, which may be in production.
type oneCollection struct {
	backup.Source
	name string
}

func (s oneCollection) Hold(ctx context.Context, h client.HoldRequest) (*client.Held, error) {
	held, err := s.Source.Hold(ctx, h)
	if err != nil {
		return nil, err
	}
	held.Collections = slices.DeleteFunc(held.Collections, func(c api.CollectionInfo) bool { return c.Name != s.name })
	held.Catalog, held.Revisions.List = nil, nil
	return held, nil
}

func (oneCollection) Views(context.Context) ([]client.View, error) { return nil, nil }

func (oneCollection) Plugins(context.Context) ([]client.PluginInfo, error) { return nil, nil }

func (oneCollection) ExportAccess(context.Context) (*api.AccessState, error) {
	return &api.AccessState{}, nil
}

func (oneCollection) AccessRevisions(context.Context) (api.Revisions, error) {
	return api.Revisions{}, nil
}

func (w *moments) Client(s Session) Step {
	c, id := s.DB.Collection(w.full("")), fmt.Sprint("c", s.Number)
	var changed time.Time
	return func(ctx context.Context) history.Outcome {
		name, step := "increment", func() error { return w.increment(ctx, c, id) }
		switch n := s.Rng.IntN(10); {
		case n == 0 && time.Since(changed) > time.Second:
			changed = time.Now()
			name, step = "change the catalog", func() error { return w.changeCatalog(ctx, s.DB, w.full(id)) }
		case n == 1:
			name, step = "transaction", func() error { return w.transact(ctx, s.DB, id) }
		case n < 5:
			name, step = "read the past", func() error { return w.readPast(ctx, s) }
		}
		span := w.recorder.BeginSpan(s.Number, name)
		outcome, reason := history.Done, ""
		if err := step(); errors.Is(err, client.ErrTxConflict) || errors.Is(err, client.ErrTxAborted) {
			outcome, reason = history.Refused, err.Error()
		} else if err != nil {
			outcome, reason = w.outcome(name, err), err.Error()
		}
		span.End(outcome, reason)
		return outcome
	}
}

func (w *moments) increment(ctx context.Context, c *client.Collection, id string) error {
	r, err := c.Upsert(ctx, id, client.Inc("n", 1), client.ReturnDoc())
	if err != nil {
		return err
	}
	ack := acknowledged{by: time.Now().Add(w.ahead)}
	if !w.o.SharedClock {
		ack.by = r.Timestamp.Time()
	}
	if lead := r.Timestamp.Time().Sub(ack.by); lead > 0 {
		w.anomaly("future timestamp", "a write to %s has the timestamp %s, %v after its acknowledgement", id, r.Timestamp, lead)
	}
	b, err := decode(r.Doc)
	ack.count = b.Count
	w.state.Lock()
	defer w.state.Unlock()
	w.acks[id] = append(w.acks[id], ack)
	return err
}

// changeCatalog creates and drops a collection just after a feed has started.
func (w *moments) changeCatalog(ctx context.Context, db *client.DB, name string) error {
	feed, err := db.Collection(w.full("")).Watch(ctx)
	if err != nil {
		return err
	}
	defer feed.Close(ctx)
	if _, err := db.CreateCollection(ctx, name, client.CollectionOptions{}); err != nil {
		return err
	}
	if err := db.DropCollection(ctx, name); !errors.Is(err, client.ErrCollectionNotFound) {
		return err
	}
	return nil // an earlier drop was late
}

// transact reads at a timestamp, which a later leader must stay above.
func (w *moments) transact(ctx context.Context, db *client.DB, id string) error {
	return db.Transact(ctx, func(tx *client.Tx) error {
		if _, err := tx.Collection(w.full("")).Get(ctx, id); !errors.Is(err, client.ErrNotFound) {
			return err
		}
		return nil
	})
}

// choose returns a time shortly after a recent write, or the zero time if there was none.
func (w *moments) choose(id string, random *rand.Rand) time.Time {
	w.state.Lock()
	defer w.state.Unlock()
	acks := w.acks[id]
	if len(acks) == 0 {
		return time.Time{}
	}
	by := acks[len(acks)-1-random.IntN(min(len(acks), 20))].by
	if !w.o.SharedClock {
		return by // a later time may not have come
	}
	return by.Add(time.Duration(random.IntN(20)) * time.Millisecond)
}

func (w *moments) readPast(ctx context.Context, s Session) error {
	at := w.choose(fmt.Sprint("c", s.Number), s.Rng)
	if at.IsZero() {
		return nil
	}
	docs, err := client.Collect(s.other().Collection(w.full("")).Scan(ctx, client.AtTime(at)))
	if errors.Is(err, client.ErrHistoryExpired) && !w.o.SharedClock {
		return nil // the clocks have jumped past the retention
	} else if err != nil {
		return err
	}
	return w.compare("a read as of", at, docs)
}

// compare checks that documents have the writes that were acknowledged by a time.
func (w *moments) compare(what string, at time.Time, docs []*client.Document) error {
	counts := map[string]int64{}
	for _, d := range docs {
		b, err := decode(d)
		if err != nil {
			return err
		}
		counts[d.ID] = b.Count
	}
	w.state.Lock()
	defer w.state.Unlock()
	w.checks++
	for id, acks := range w.acks {
		n := sort.Search(len(acks), func(i int) bool { return acks[i].by.After(at) })
		if n > 0 && counts[id] < acks[n-1].count {
			w.anomaly("missed write", "%s %s has %d in %s, and %d was acknowledged %v earlier",
				what, at.UTC().Format(time.RFC3339Nano), counts[id], id, acks[n-1].count, at.Sub(acks[n-1].by))
		}
	}
	return nil
}

// restores is how many times of day are restored.
const restores = 4

func (w *moments) Final(ctx context.Context, db *client.DB) error {
	var times []time.Time
	for _, acks := range w.acks {
		for _, ack := range acks {
			times = append(times, ack.by)
		}
	}
	if len(times) == 0 {
		return nil
	}
	slices.SortFunc(times, time.Time.Compare)
	random := rand.New(rand.NewPCG(uint64(len(times)), 0))
	last, err := w.backUp(ctx, db)
	if err != nil {
		return err
	}
	for i := range restores {
		at := times[random.IntN(len(times))]
		if !at.Before(last.Time.Time()) { // by rounding
			continue
		}
		if err := w.restore(ctx, db, at, w.full(fmt.Sprint("restored", i))); err != nil {
			return fmt.Errorf("workload moment: restore: %w", err)
		}
	}
	if !w.o.SharedClock {
		return nil // the clocks may have jumped past the retention
	}
	if err := w.revert(ctx, db, times[random.IntN(len(times))]); err != nil {
		return fmt.Errorf("workload moment: revert: %w", err)
	}
	return nil
}

func (w *moments) restore(ctx context.Context, db *client.DB, at time.Time, into string) error {
	o := backup.RestoreOptions{At: hlc.EndOf(at), Collections: []string{w.full("")}, Into: into, NoUsers: true}
	if _, err := backup.Restore(ctx, w.backups, backup.Cluster{DB: db}, o); err != nil {
		return err
	}
	docs, err := client.Collect(db.Collection(into).Scan(ctx))
	if err != nil {
		return err
	}
	return w.compare("a restore to", at, docs)
}

func (w *moments) revert(ctx context.Context, db *client.DB, at time.Time) error {
	c := db.Collection(w.full(""))
	job, err := c.Revert(ctx, client.RevertOptions{To: hlc.EndOf(at)})
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodeBadClusterRequest {
		return nil // an upgrade is not finalized yet
	}
	if err != nil {
		return err
	}
	if _, err := db.WaitJob(ctx, job.ID, nil); err != nil {
		return err
	}
	docs, err := client.Collect(c.Scan(ctx))
	if err != nil {
		return err
	}
	return w.compare("a revert to", at, docs)
}

func (w *moments) Judge() []history.Verdict { return w.checked(w.checks, "times of day") }
