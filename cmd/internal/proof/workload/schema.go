package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// schemas tightens a collection's schema while clients create documents at its limit. Version v of the
// schema requires n ≥ v, and no document is written twice. So once a version is acknowledged, the number of
// documents below it must never grow.
type schemas struct {
	*scratch

	mu           sync.Mutex
	proposed     int64            // guarded by mu; the highest version that a client has tried to set
	acknowledged int64            // guarded by mu
	below        map[int64]uint64 // guarded by mu; by version, counted after it was acknowledged
}

func newSchemas(o Options) Workload {
	return &schemas{scratch: newScratch("schema", o, ""), below: map[int64]uint64{}}
}

// versions raises the two versions, and returns them.
func (w *schemas) versions(proposed, acknowledged int64) (int64, int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.proposed, w.acknowledged = max(w.proposed, proposed), max(w.acknowledged, acknowledged)
	return w.proposed, w.acknowledged
}

func (w *schemas) Client(s Session) Step {
	written := 0
	return func(ctx context.Context) history.Outcome {
		name, step := "set schema", func() error { return w.tighten(ctx, s) }
		if s.Rng.IntN(25) != 0 {
			written++
			id := fmt.Sprintf("d%d-%06d", s.Number, written)
			name, step = "write "+id, func() error { return w.write(ctx, s, id) }
		}
		span, outcome, reason := w.recorder.BeginSpan(s.Number, name), history.Done, ""
		if err := step(); errors.Is(err, client.ErrTxConflict) || errors.Is(err, client.ErrTxAborted) {
			outcome, reason = history.Refused, err.Error()
		} else if err != nil {
			outcome, reason = w.outcome(name, err), err.Error()
		}
		span.End(outcome, reason)
		return outcome
	}
}

// tighten sets the next version of the schema, and counts the documents that violate it.
func (w *schemas) tighten(ctx context.Context, s Session) error {
	c := s.DB.Collection(w.full(""))
	current, err := c.Schema(ctx)
	if err != nil {
		return err
	}
	next := int64(1)
	if current != nil {
		next += int64(current.Version)
	}
	schema := client.Schema{JSONSchema: client.D{"properties": client.D{"n": client.D{"minimum": next}}}}
	if s.Rng.IntN(2) == 0 {
		schema = client.Schema{Validator: client.D{"n": client.D{"$gte": next}}}
	}
	w.versions(next, 0)
	if _, err := c.ReplaceSchema(ctx, uint64(next-1), schema); errors.Is(err, client.ErrVersionConflict) {
		return nil
	} else if err != nil {
		return err
	}
	w.versions(0, next)
	n, err := w.countBelow(ctx, s.other(), next)
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.below[next] = n
	}
	return err
}

func (w *schemas) countBelow(ctx context.Context, db *client.DB, version int64) (uint64, error) {
	return db.Collection(w.full("")).CountWhere(ctx, client.D{"n": client.D{"$lt": version}})
}

// write creates a document that is just invalid, or just valid, in one of several ways.
func (w *schemas) write(ctx context.Context, s Session, id string) (err error) {
	_, floor := w.versions(0, 0)
	c, n := s.DB.Collection(w.full("")), floor-1+s.Rng.Int64N(3)
	switch s.Rng.IntN(4) {
	case 0:
		_, err = c.Insert(ctx, id, client.D{"n": n})
	case 1:
		_, err = c.Upsert(ctx, id, client.Inc("n", n))
	default:
		operators := s.Rng.IntN(2) == 0
		err = s.DB.Transact(ctx, func(tx *client.Tx) error {
			c := tx.Collection(w.full(""))
			if operators {
				return errors.Join(c.Upsert(id, client.Inc("n", n)), c.Upsert(id+"b", client.Inc("n", n)))
			}
			return errors.Join(c.Put(id, client.D{"n": n}), c.Put(id+"b", client.D{"n": n}))
		})
	}
	switch proposed, _ := w.versions(0, 0); {
	case err == nil && floor > 0 && n < floor:
		w.anomaly("schema violated", "%s with n = %d was written after the schema had required %d", id, n, floor)
	case !errors.Is(err, client.ErrWriteRejected):
		return err
	case proposed == 0 || n >= proposed:
		w.anomaly("valid document rejected", "%s with n = %d was rejected, and no schema required more than %d", id, n, proposed)
	}
	return nil
}

func (w *schemas) Final(ctx context.Context, db *client.DB) error {
	w.mu.Lock()
	below := maps.Clone(w.below)
	w.mu.Unlock()
	for _, version := range slices.Sorted(maps.Keys(below)) {
		n, err := w.countBelow(ctx, db, version)
		if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		if n != below[version] {
			w.anomaly("schema violated", "%d documents had n < %d when that schema was acknowledged, and %d have at the end", below[version], version, n)
		}
	}
	return nil
}

func (w *schemas) Judge() []history.Verdict { return []history.Verdict{w.answers()} }
