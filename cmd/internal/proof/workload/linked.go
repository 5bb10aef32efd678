package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// LinkedName is the name of the workload that needs Options.Links.
const LinkedName = "linked"

const (
	convergeWithin = 30 * time.Second
	// quietFor is how long links must receive nothing after the clusters have converged.
	quietFor = time.Second
	// writesPerDocument is after how many writes a document is left, so that many end deleted.
	writesPerDocument = 6
)

// linkedClusters writes to one collection in all of several linked clusters:
//
//	c0, c1, …  counters, in the field n
//	d0, d1, …  documents whose fields are overwritten, and that are deleted and created again
//	from, to   two counters that transactions change by opposite amounts
type linkedClusters struct {
	*scratch
	history            history.Linked
	increments, writes atomic.Int64
	snapshots          atomic.Int64 // of from and to

	// At rest.
	final  map[string]linkedBody
	losers map[string]bool
	rest   history.Verdict
}

type linkedBody struct {
	A string `idb:"a,omitempty"`
	B string `idb:"b,omitempty"`
	N int64  `idb:"n,omitempty"`
}

func (b linkedBody) values() (values []string) {
	for _, value := range []string{b.A, b.B} {
		if value != "" {
			values = append(values, value)
		}
	}
	return values
}

func newLinked(o Options) Workload { return &linkedClusters{scratch: newScratch(LinkedName, o, "")} }

// Setup gives all clusters the same counter before it links them.
func (w *linkedClusters) Setup(ctx context.Context, _ *client.DB) error {
	for _, c := range w.o.Links.Clusters {
		if err := w.scratch.Setup(ctx, c.DB); err != nil {
			return err
		}
		if _, err := c.DB.Collection(w.full("")).Put(ctx, "existing", linkedBody{N: 7}); err != nil {
			return err
		}
	}
	return w.o.Links.create(ctx, w.full(""), "n=counter")
}

func (w *linkedClusters) Client(s Session) Step {
	db := w.o.Links.Clusters[s.Number%len(w.o.Links.Clusters)].DB
	return func(ctx context.Context) history.Outcome {
		switch k := s.Rng.IntN(10); {
		case k < 2:
			return w.increment(ctx, db)
		case k < 4:
			return w.transfer(ctx, db, 1+s.Rng.Int64N(1000))
		case k < 6:
			return w.readBoth(ctx, db)
		}
		return w.write(ctx, db, s)
	}
}

// ended is the outcome of a request whose condition may fail.
func (w *linkedClusters) ended(what string, err error) history.Outcome {
	switch {
	case err == nil:
		return history.Done
	case errors.Is(err, client.ErrVersionConflict), errors.Is(err, client.ErrAlreadyExists),
		errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrTxConflict), errors.Is(err, client.ErrTxAborted):
		return history.Refused
	}
	return w.outcome(what, err)
}

func (w *linkedClusters) increment(ctx context.Context, db *client.DB) history.Outcome {
	n := int(w.increments.Add(1) - 1)
	key, i := fmt.Sprint("c", n/history.IncrementsPerCounter), n%history.IncrementsPerCounter
	_, err := db.Collection(w.full("")).Upsert(ctx, key, client.Inc("n", int64(1)<<(2*i)))
	outcome := w.ended("increment "+key, err)
	w.history.Incremented(key, i, outcome)
	return outcome
}

// write reads a document, and changes one field or deletes it if it is still that version.
func (w *linkedClusters) write(ctx context.Context, db *client.DB, s Session) history.Outcome {
	n := w.writes.Add(1)
	// Some writes return to old documents, whose tombstones may have been collected.
	number := n/writesPerDocument + s.Rng.Int64N(3)
	if s.Rng.IntN(4) == 0 {
		number = s.Rng.Int64N(number + 1)
	}
	write := history.LinkedWrite{Key: fmt.Sprint("d", number), Value: fmt.Sprint("w", n)}
	c := db.Collection(w.full(""))
	var body linkedBody
	condition := client.IfAbsent()
	d, err := c.Get(ctx, write.Key)
	if err == nil {
		condition, err = client.IfVersion(d.Version), d.Decode(&body)
	}
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return w.ended("get "+write.Key, err)
	}

	if d != nil && s.Rng.IntN(3) == 0 {
		write.Value, write.Replaced = "", body.values()
		_, err = c.Delete(ctx, write.Key, condition)
	} else {
		field := []*string{&body.A, &body.B}[s.Rng.IntN(2)]
		write.Replaced, *field = []string{*field}, write.Value
		_, err = c.Put(ctx, write.Key, body, condition)
	}
	write.Outcome = w.ended("write "+write.Key, err)
	w.history.Wrote(write)
	return write.Outcome
}

func (w *linkedClusters) transfer(ctx context.Context, db *client.DB, amount int64) history.Outcome {
	return w.ended("transfer", db.Transact(ctx, func(tx *client.Tx) error {
		c := tx.Collection(w.full(""))
		return errors.Join(c.Upsert("from", client.Inc("n", -amount)), c.Upsert("to", client.Inc("n", amount)))
	}))
}

// readBoth checks that a snapshot has every transfer wholly or not at all.
func (w *linkedClusters) readBoth(ctx context.Context, db *client.DB) history.Outcome {
	var both [2]linkedBody
	err := db.Transact(ctx, func(tx *client.Tx) error {
		both = [2]linkedBody{}
		for i, key := range []string{"from", "to"} {
			if err := tx.Collection(w.full("")).GetInto(ctx, key, &both[i]); err != nil && !errors.Is(err, client.ErrNotFound) {
				return err
			}
		}
		return nil
	})
	if err == nil {
		w.snapshots.Add(1)
		if both[0].N != -both[1].N {
			w.anomaly("partial transaction", "one snapshot has from = %d and to = %d", both[0].N, both[1].N)
		}
	}
	return w.ended("read both", err)
}

// Final waits until the clusters have the same documents, and the links have nothing to apply.
func (w *linkedClusters) Final(ctx context.Context, _ *client.DB) error {
	w.rest = history.Verdict{Checker: "convergence"}
	deadline := time.Now().Add(convergeWithin)
	bounded, cancel := context.WithDeadline(ctx, deadline.Add(5*quietFor))
	defer cancel()
	anomaly, err := w.compareAtRest(bounded)
	for (err != nil || anomaly != nil) && time.Now().Before(deadline) && ctx.Err() == nil {
		anomaly, err = w.compareAtRest(bounded)
	}
	if err != nil {
		return err
	}
	if anomaly != nil {
		w.rest.Anomalies = append(w.rest.Anomalies, *anomaly)
	}
	w.losers, err = w.o.Links.losers(ctx, w.full(""))
	return err
}

// compareAtRest watches the links for quietFor, and then compares the clusters.
func (w *linkedClusters) compareAtRest(ctx context.Context) (*history.Anomaly, error) {
	before, errBefore := w.o.Links.await(ctx)
	select {
	case <-time.After(quietFor):
	case <-ctx.Done():
	}
	var anomaly *history.Anomaly
	for i, c := range w.o.Links.Clusters {
		documents, err := w.documents(ctx, c.DB)
		if err != nil {
			return nil, errors.Join(errBefore, err) // the wait may have used up the time
		}
		if i == 0 {
			w.final = documents
		} else if !maps.Equal(documents, w.final) {
			anomaly = &history.Anomaly{Name: "diverged", Text: fmt.Sprintf("%s has %v, but %s has %v",
				w.o.Links.Clusters[0].Name, without(w.final, documents), c.Name, without(documents, w.final))}
		}
	}
	after, err := w.o.Links.await(ctx)
	w.rest.Judged = fmt.Sprintf("%d clusters, %d changes received, %d resynchronizations", len(w.o.Links.Clusters), after.Received, after.Resyncs)
	if anomaly == nil && after.Received != before.Received {
		anomaly = &history.Anomaly{Name: "echo", Text: fmt.Sprintf("the links received %d changes in %v without any write", after.Received-before.Received, quietFor)}
	}
	return anomaly, errors.Join(errBefore, err)
}

// without returns the documents of a that b lacks or has differently.
func without[V comparable](a, b map[string]V) map[string]V {
	a = maps.Clone(a)
	maps.DeleteFunc(a, func(key string, body V) bool {
		other, ok := b[key]
		return ok && other == body
	})
	return a
}

func (w *linkedClusters) documents(ctx context.Context, db *client.DB) (map[string]linkedBody, error) {
	all := map[string]linkedBody{}
	for d, err := range db.Collection(w.full("")).Scan(ctx) {
		var body linkedBody
		if err == nil {
			err = d.Decode(&body)
		}
		if err != nil {
			return nil, fmt.Errorf("workload %s: %w", w.name, err)
		}
		all[d.ID] = body
	}
	return all, nil
}

func (w *linkedClusters) Judge() []history.Verdict {
	if w.losers == nil {
		return []history.Verdict{w.answers()} // Final has failed
	}
	counters, values := map[string]int64{}, map[string]bool{}
	for key, body := range w.final {
		counters[key] = body.N
		for _, value := range body.values() {
			values[value] = true
		}
	}
	if counters["existing"] != 7 {
		w.anomaly("repeated increment", "a counter that was 7 in every cluster before the link is %d", counters["existing"])
	}
	if counters["from"] != -counters["to"] {
		w.anomaly("partial transaction", "at rest, from = %d and to = %d", counters["from"], counters["to"])
	}
	answers := w.answers()
	answers.Judged += fmt.Sprintf(", %d snapshots of transactions", w.snapshots.Load())
	return []history.Verdict{answers, w.rest, w.history.JudgeCounters(counters), w.history.JudgeWrites(values, w.losers)}
}

func (w *linkedClusters) Cleanup(ctx context.Context, _ *client.DB) error {
	err := w.o.Links.Drop(ctx)
	for _, c := range w.o.Links.Clusters {
		err = errors.Join(err, w.scratch.Cleanup(ctx, c.DB))
	}
	return err
}
