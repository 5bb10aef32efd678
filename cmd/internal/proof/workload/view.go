package workload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// views writes pairs of documents whose amounts cancel out, under two materialized views. The grouped view
// always sums to zero, because it takes whole transactions. At rest each view equals its pipeline's result.
type views struct {
	*scratch
	compared int
}

// viewPipelines are the views by name. Only "rows" is rebuilt, so a defect of "sums" lasts until the end.
var viewPipelines = map[string]string{
	"sums": `[{"$group": {"_id": "$group", "total": {"$sum": "$amount"}, "n": {"$count": {}}}}]`,
	"rows": `[{"$match": {"amount": {"$gt": 20}}}, {"$project": {"twice": {"$multiply": ["$amount", 2]}}}]`,
}

func newViews(o Options) Workload { return &views{scratch: newScratch("view", o, "")} }

func (w *views) Setup(ctx context.Context, db *client.DB) error {
	err := w.scratch.Setup(ctx, db)
	for _, name := range slices.Sorted(maps.Keys(viewPipelines)) {
		if err == nil {
			err = db.CreateMaterializedView(ctx, client.View{Name: w.full(name), On: w.full(""), Pipeline: json.RawMessage(viewPipelines[name])})
		}
	}
	return err
}

func (w *views) Client(s Session) Step {
	return func(ctx context.Context) history.Outcome {
		var err error
		switch n := s.Rng.IntN(200); {
		case n == 0:
			err = s.DB.RebuildView(ctx, client.View{Name: w.full("rows")})
		case n < 30:
			err = w.checkSum(ctx, s)
		default:
			err = s.DB.Transact(ctx, func(tx *client.Tx) error { return w.writePair(ctx, s, tx.Collection(w.full(""))) })
		}
		switch {
		case err == nil:
			return history.Done
		case errors.Is(err, client.ErrTxConflict), errors.Is(err, client.ErrTxAborted), errors.Is(err, client.ErrCollectionNotFound): // a build has replaced the view
			return history.Refused
		}
		return w.outcome("view", err)
	}
}

func (w *views) writePair(ctx context.Context, s Session, c *client.TxCollection) error {
	pair, amount := s.Rng.IntN(5*w.o.Documents), s.Rng.IntN(100)
	plus, minus := fmt.Sprint("p", pair), fmt.Sprint("m", pair)
	exists, err := c.Exists(ctx, plus)
	switch {
	case err != nil:
		return err
	case exists && amount%4 == 0:
		return errors.Join(c.Delete(plus), c.Delete(minus))
	}
	return errors.Join(c.Put(plus, client.D{"group": s.Rng.IntN(8), "amount": amount}), c.Put(minus, client.D{"group": s.Rng.IntN(8), "amount": -amount}))
}

func (w *views) checkSum(ctx context.Context, s Session) error {
	var sum int64
	for d, err := range s.other().Collection(w.full("sums")).Scan(ctx) {
		if err != nil {
			return err
		}
		field, _ := d.Get("total")
		total, _ := field.Int()
		sum += total
	}
	if sum != 0 {
		w.anomaly("partial transaction", "the groups of the view sum to %d, and every transaction adds 0", sum)
	}
	return nil
}

func (w *views) Final(ctx context.Context, db *client.DB) error {
	w.compared = 0
	for _, name := range slices.Sorted(maps.Keys(viewPipelines)) {
		if info, err := db.AwaitView(ctx, w.full(name)); info.State == api.ViewFailed {
			w.anomaly("view failed", "%v", err)
			continue
		} else if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		stored, storedErr := sortedResults(ctx, db.Collection(w.full(name)), `[{"$unset": ["_version", "_createdAt", "_updatedAt"]}]`)
		computed, err := sortedResults(ctx, db.Collection(w.full("")), viewPipelines[name])
		if err := errors.Join(storedErr, err); err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		if w.compared += len(computed); !slices.Equal(stored, computed) {
			w.anomaly("view differs", "the view %s has %v, and its pipeline gives %v", name, stored, computed)
		}
	}
	return nil
}

func sortedResults(ctx context.Context, c *client.Collection, pipeline string) (all []string, err error) {
	for d, err := range c.Aggregate(ctx, json.RawMessage(pipeline)) {
		if err != nil {
			return nil, err
		}
		all = append(all, d.String())
	}
	slices.Sort(all)
	return all, nil
}

func (w *views) Judge() []history.Verdict { return w.checked(w.compared, "rows of views") }
