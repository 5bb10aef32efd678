package workload

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

const (
	migratedDocs  = 300 // several batches of a job
	migratedHot   = 24  // of these, clients write to the first
	maxMigrations = 40
)

// migrations has any client deploy the next migration, so several do at once, and some time out in the middle.
// The first one expands the field old to new = -old in one collection. The others increment a field of all
// documents in a second collection. Meanwhile clients increment counters in both, through either shape.
type migrations struct {
	*scratch
	files            []migrate.Migration
	begun, applied   atomic.Int64
	shaped, migrated [migratedHot]increments
	total            int // migrations at rest
}

type increments struct{ acknowledged, unknown atomic.Int64 }

type migratedDoc struct {
	Old        *int64 `idb:"old,omitempty"`
	New        *int64 `idb:"new,omitempty"`
	Migrations int    `idb:"migrations"`
}

func newMigrations(o Options) Workload {
	return &migrations{scratch: newScratch("migrate", o, "", "shapes", "records")}
}

func (w *migrations) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	text := fmt.Sprintf(`steps: [expand: {collection: %q, forward: {new: {$subtract: [0, $old]}}, reverse: {old: {$subtract: [0, $new]}}}]`, w.full("shapes"))
	for n := 1; n <= maxMigrations; n++ {
		file, err := migrate.Parse(fmt.Sprint(n, ".yaml"), []byte(text))
		if err != nil {
			return err
		}
		w.files = append(w.files, file)
		text = fmt.Sprintf(`steps: [update: {collection: %q, update: {$inc: {migrations: 1}}}]`, w.full(""))
	}
	bulk := db.Bulk()
	for i := range migratedDocs {
		if bulk.Put(db.Collection(w.full("")), fmt.Sprint(i), client.D{"old": 0}); i < migratedHot {
			bulk.Put(db.Collection(w.full("shapes")), fmt.Sprint(i), client.D{"old": 0})
		}
	}
	_, err := bulk.Do(ctx)
	return err
}

func (w *migrations) migrator(db *client.DB) *migrate.Migrator {
	return migrate.New(db, migrate.Options{Records: w.full("records")})
}

func (w *migrations) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		i, expanded := s.Rng.IntN(migratedHot), w.applied.Load() > 0
		switch n := s.Rng.IntN(40); {
		case n < 4:
			return w.deploy(ctx, s.DB)
		case n < 16:
			return w.increment(ctx, s.DB, "", i, client.Inc("old", 1), &w.migrated[i])
		case n < 28 && expanded:
			return w.increment(ctx, s.DB, "shapes", i, client.Inc("new", -1), &w.shaped[i])
		}
		return w.increment(ctx, s.DB, "shapes", i, client.Inc("old", 1), &w.shaped[i])
	}
}

func (w *migrations) deploy(ctx context.Context, db *client.DB) history.Outcome {
	n := min(w.applied.Load()+1, maxMigrations)
	w.begun.CompareAndSwap(n-1, n)
	_, err := w.migrator(db).Up(ctx, w.files[:n], migrate.UpOptions{})
	switch {
	case err == nil:
		w.applied.CompareAndSwap(n-1, n)
		return history.Done
	case isUnfinalized(err), errors.Is(err, client.ErrTxConflict), errors.Is(err, client.ErrTxAborted):
		return history.Refused
	}
	return w.outcome("migrate up", err)
}

func isUnfinalized(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == api.CodeUnsupported
}

func (w *migrations) increment(ctx context.Context, db *client.DB, collection string, i int, by client.Update, count *increments) history.Outcome {
	expanded := collection == "shapes" && w.applied.Load() > 0
	r, err := db.Collection(w.full(collection)).Update(ctx, fmt.Sprint(i), by, client.ReturnDoc())
	if err != nil {
		out := w.outcome("increment", err)
		if out == history.Unknown {
			count.unknown.Add(1)
		}
		return out
	}
	count.acknowledged.Add(1)
	var d migratedDoc
	if r.Doc != nil && (r.Doc.Decode(&d) != nil || d.Old == nil || d.New == nil && expanded || d.New != nil && *d.New != -*d.Old) {
		w.anomaly("shapes differ", "%s is %s", w.full(collection), r.Doc)
	}
	return history.Done
}

// Final completes the migrations that have begun, and contracts the expansion.
func (w *migrations) Final(ctx context.Context, db *client.DB) error {
	w.total = int(max(w.begun.Load(), 2))
	if _, err := w.migrator(db).Up(ctx, w.files[:w.total], migrate.UpOptions{Finish: true}); isUnfinalized(err) {
		w.total = 0
	} else if err != nil {
		return fmt.Errorf("workload migrate: %w", err)
	}
	for collection, counts := range map[string]*[migratedHot]increments{"": &w.migrated, "shapes": &w.shaped} {
		for stored, err := range db.Collection(w.full(collection)).Scan(ctx) {
			var d migratedDoc
			if err == nil {
				err = stored.Decode(&d)
			}
			if err != nil {
				return fmt.Errorf("workload migrate: %w", err)
			}
			w.check(stored, &d, collection == "shapes" && w.total > 0, counts)
		}
	}
	return nil
}

func (w *migrations) check(stored *client.Document, d *migratedDoc, contracted bool, counts *[migratedHot]increments) {
	var value int64
	switch updates := max(w.total-1, 0); {
	case contracted != (d.Old == nil) || contracted != (d.New != nil):
		w.anomaly("wrong shape", "%s", stored)
		return
	case contracted:
		value = -*d.New
	case d.Migrations > updates:
		w.anomaly("applied twice", "%s after %d migrations", stored, updates)
		return
	case d.Migrations < updates:
		w.anomaly("not migrated", "%s after %d migrations", stored, updates)
		return
	default:
		value = *d.Old
	}
	var i int
	if _, err := fmt.Sscan(stored.ID, &i); err != nil || i >= migratedHot {
		return
	}
	if least, unknown := counts[i].acknowledged.Load(), counts[i].unknown.Load(); value < least || value > least+unknown {
		w.anomaly("lost update", "%s after %d increments that were acknowledged and %d that are unknown", stored, least, unknown)
	}
}

func (w *migrations) Judge() []history.Verdict {
	v := w.answers()
	v.Judged += fmt.Sprintf(", after %d migrations of %d documents", w.total, migratedDocs)
	return []history.Verdict{v}
}
