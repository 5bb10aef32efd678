package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// consumers writes documents while the workers of one consumer group join, stall, crash and leave.
//
// Every version must be processed at least once, and none before the document's previous version. A batch
// whose commit was acknowledged must not be fetched again.
type consumers struct {
	*scratch

	mu        sync.Mutex
	processed map[string]uint64 // guarded by mu; the highest version of each document, as is committed
	committed map[string]uint64
	events    int // guarded by mu
	fenced    int // guarded by mu

	stored map[string][]history.Stored // at rest
}

const (
	consumerDocuments = 24
	workerTimeout     = time.Second
)

func newConsumers(o Options) Workload {
	return &consumers{scratch: newScratch("consumer", o, ""), processed: map[string]uint64{}, committed: map[string]uint64{}}
}

func (w *consumers) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	for {
		err := db.CreateConsumer(ctx, client.Consumer{Name: w.full(""), Collection: w.full(""), Keep: time.Hour})
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != api.CodeUnsupported || ctx.Err() != nil {
			return err
		}
		time.Sleep(50 * time.Millisecond) // the cluster's level rises soon after its start
	}
}

func (w *consumers) Cleanup(ctx context.Context, db *client.DB) error {
	err := db.DropConsumer(ctx, w.full(""))
	if errors.Is(err, client.ErrConsumerNotFound) {
		err = nil
	}
	return errors.Join(err, w.scratch.Cleanup(ctx, db))
}

func (w *consumers) Client(s Session) Step {
	var worker *client.Worker
	n := 0
	return func(ctx context.Context) history.Outcome {
		n++
		if s.Rng.IntN(3) > 0 {
			in := history.Input{Key: fmt.Sprint("k", s.Rng.IntN(consumerDocuments)), Verb: history.Put, Value: fmt.Sprintf("c%d-%d", s.Number, n)}
			p := w.recorder.Begin(s.Number, in)
			out := w.do(ctx, s.DB.Collection(w.full("")), in)
			p.End(out)
			return asked(out.Outcome)
		}
		if worker == nil {
			o := client.WorkerOptions{Name: fmt.Sprintf("c%d-%d", s.Number, n), Timeout: workerTimeout, MaxEvents: 1 + s.Rng.IntN(30)}
			worker = s.other().Worker(w.full(""), o)
		}
		var err error
		switch x := s.Rng.IntN(100); {
		case x < 2: // it crashes with a batch that it has not processed
			_, err = worker.Fetch(ctx, 0)
			worker = nil
		case x < 8:
			err, worker = worker.Leave(ctx), nil
		case x < 9:
			err = w.work(ctx, worker, 2*workerTimeout)
		default:
			err = w.work(ctx, worker, 0)
		}
		if err != nil {
			return w.outcome("consume", err)
		}
		return history.Done
	}
}

// work processes a batch, and commits it after a stall.
func (w *consumers) work(ctx context.Context, worker *client.Worker, stall time.Duration) error {
	w.mu.Lock()
	before := maps.Clone(w.committed)
	w.mu.Unlock()
	events, err := worker.Fetch(ctx, 20*time.Millisecond)
	if err != nil || len(events) == 0 {
		return err
	}
	w.mu.Lock()
	for _, e := range events {
		id, version := e.Document.ID, e.Document.Version
		if version > w.processed[id]+1 {
			w.anomaly("gap in consumer group", "%s is delivered with version %d, but only version %d was processed", id, version, w.processed[id])
		}
		if version <= before[id] {
			w.anomaly("commit lost", "%s is delivered with version %d, after version %d was committed", id, version, before[id])
		}
		w.processed[id] = max(w.processed[id], version)
	}
	w.events += len(events)
	w.mu.Unlock()

	select {
	case <-time.After(stall):
	case <-ctx.Done():
	}
	err = worker.Commit(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	if errors.Is(err, client.ErrWorkerFenced) {
		w.fenced++
		return nil
	}
	for _, e := range events {
		if err == nil {
			w.committed[e.Document.ID] = max(w.committed[e.Document.ID], e.Document.Version)
		}
	}
	return err
}

// Final has one worker take over from all others.
func (w *consumers) Final(ctx context.Context, db *client.DB) error {
	keys := make([]string, consumerDocuments)
	for i := range keys {
		keys[i] = fmt.Sprint("k", i)
	}
	stored, err := w.scratch.stored(ctx, db.Collection(w.full("")), keys)
	if err != nil {
		return err
	}
	w.stored = stored
	worker := db.Worker(w.full(""), client.WorkerOptions{Timeout: workerTimeout})
	for progress := time.Now(); len(w.missing()) > 0 && time.Since(progress) < feedLag+2*workerTimeout; {
		events := w.events
		if err := w.work(ctx, worker, 0); err != nil {
			w.stored = nil
			return fmt.Errorf("workload consumer: %w", err)
		}
		if w.events > events {
			progress = time.Now()
		}
	}
	return nil
}

// missing returns the documents whose last version no worker has processed.
func (w *consumers) missing() (anomalies []history.Anomaly) {
	for _, key := range slices.Sorted(maps.Keys(w.stored)) {
		if want := uint64(len(w.stored[key])); w.processed[key] != want {
			text := fmt.Sprintf("%s has %d versions, and the last processed one is %d", key, want, w.processed[key])
			anomalies = append(anomalies, history.Anomaly{Name: "gap in consumer group", Text: text})
		}
	}
	return anomalies
}

func (w *consumers) Judge() []history.Verdict {
	judged := fmt.Sprintf("%d deliveries, %d fenced commits", w.events, w.fenced)
	return []history.Verdict{w.answers(), {Checker: "consumer", Judged: judged, Anomalies: w.missing()}}
}
