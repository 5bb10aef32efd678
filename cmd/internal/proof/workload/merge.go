package workload

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// merges is a part of the workload counter: pipelines whose $merge adds one to each of some documents. A
// job without an answer is run again under its name, and so are some that were answered.
type merges struct {
	*scratch
	acknowledged, unknown atomic.Int64
	counts                []int64 // at rest
}

// mergedIDs are the documents that every job adds to.
var mergedIDs = []string{"a", "b", "c"}

// step runs one job.
func (w *merges) step(ctx context.Context, s Session) history.Outcome {
	name := client.NewID()
	out := w.run(ctx, s.DB, name)
	if out == history.Unknown || out == history.Done && s.Rng.IntN(4) == 0 {
		again, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Again)
		defer cancel()
		if w.run(again, s.other(), name) == history.Done {
			out = history.Done
		}
	}
	switch out {
	case history.Done:
		w.acknowledged.Add(1)
	case history.Unknown:
		w.unknown.Add(1)
	}
	return out
}

func (w *merges) run(ctx context.Context, db *client.DB, name string) history.Outcome {
	var ones []client.D
	for _, id := range mergedIDs {
		ones = append(ones, client.D{"_id": id, "n": 1})
	}
	add := []client.D{{"$set": client.D{"n": client.D{"$add": []string{"$n", "$$new.n"}}}}}
	stages := []client.D{{"$documents": ones}, {"$merge": client.D{"into": w.full("merged"), "whenMatched": add}}}
	for _, err := range db.Collection("").Aggregate(ctx, stages, client.Job(name)) {
		var e *client.Error
		if errors.As(err, &e) && e.Code == api.CodeUnsupported { // an upgrade is not finalized yet
			return history.Refused
		}
		return w.outcome("merge", err)
	}
	return history.Done
}

// final reads the documents at rest.
func (w *merges) final(ctx context.Context, db *client.DB) error {
	docs, err := db.Collection(w.full("merged")).GetMany(ctx, mergedIDs)
	if err != nil {
		return fmt.Errorf("workload counter: the last read of what was merged: %w", err)
	}
	w.counts = make([]int64, len(docs))
	for i, d := range docs {
		if d == nil {
			continue
		}
		b, err := decode(d)
		if err != nil {
			return fmt.Errorf("workload counter: %w", err)
		}
		w.counts[i] = b.Count
	}
	return nil
}

// judge adds to a verdict what is wrong with the counts.
func (w *merges) judge(v *history.Verdict) {
	least, unknown := w.acknowledged.Load(), w.unknown.Load()
	for i, n := range w.counts {
		text := fmt.Sprintf("merged document %s: count is %d, after %d jobs that were acknowledged and %d that are unknown", mergedIDs[i], n, least, unknown)
		if n < least {
			v.Anomalies = append(v.Anomalies, history.Anomaly{Name: "lost update", Text: text})
		} else if n > least+unknown {
			v.Anomalies = append(v.Anomalies, history.Anomaly{Name: "applied twice", Text: text})
		}
	}
	v.Judged += fmt.Sprintf(", and %d jobs that merge", least)
}
