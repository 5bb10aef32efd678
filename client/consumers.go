package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Errors of consumer groups and sinks.
var (
	// ErrConsumerNotFound means that no consumer group or sink has the name.
	ErrConsumerNotFound = errors.New("client: consumer not found")
	// ErrWorkerFenced means that a worker has timed out, and its batch is delivered again.
	ErrWorkerFenced = errors.New("client: worker fenced")
)

type (
	// ConsumerInfo describes a consumer group or a sink.
	ConsumerInfo = api.ConsumerInfo
	// SinkSpec says where and how a sink delivers.
	SinkSpec = api.SinkSpec
)

// Consumer defines a consumer group, or with Sink a sink.
type Consumer struct {
	Name, Collection string
	Filter           any       // only documents that match before or after the change; nil: all
	WithBefore       bool      // events include the previous version
	Since            Timestamp // start with the changes after it; 0: now
	// Keep is how long undelivered changes are retained while the consumer is inactive. 0: a day.
	Keep time.Duration
	Sink *SinkSpec
}

// CreateConsumer creates a consumer group or a sink. It succeeds if an equal one exists.
func (db *DB) CreateConsumer(ctx context.Context, c Consumer) error {
	return db.defineConsumer(ctx, api.ConsumersCreate, c)
}

// ReplaceSink changes the definition of a sink, and makes the user its owner. The sink keeps its position.
func (db *DB) ReplaceSink(ctx context.Context, c Consumer) error {
	return db.defineConsumer(ctx, api.ConsumersReplace, c)
}

func (db *DB) defineConsumer(ctx context.Context, action api.ConsumersAction, c Consumer) (err error) {
	spec := api.ConsumerSpec{Collection: c.Collection, Before: c.WithBefore, After: uint64(c.Since), Sink: c.Sink}
	if c.Keep != 0 {
		spec.KeepSeconds = uint32(min(max(c.Keep/time.Second, 1), 1<<31))
	}
	if c.Filter != nil {
		if spec.Filter, err = encode(c.Filter); err != nil {
			return refused(api.CodeBadQuery, "create consumer", c.Collection, "", "the filter: %v", err)
		}
	}
	return db.alterConsumer(ctx, api.ConsumersRequest{Action: action, Name: c.Name, Spec: spec})
}

// DropConsumer drops a consumer group or a sink, with its position and its dead letters.
func (db *DB) DropConsumer(ctx context.Context, name string) error {
	return db.alterConsumer(ctx, api.ConsumersRequest{Action: api.ConsumersDrop, Name: name})
}

// PauseSink stops a sink's deliveries. Its changes are retained for its Keep.
func (db *DB) PauseSink(ctx context.Context, name string) error {
	return db.alterConsumer(ctx, api.ConsumersRequest{Action: api.ConsumersPause, Name: name})
}

// ResumeSink continues a paused sink.
func (db *DB) ResumeSink(ctx context.Context, name string) error {
	return db.alterConsumer(ctx, api.ConsumersRequest{Action: api.ConsumersResume, Name: name})
}

func (db *DB) alterConsumer(ctx context.Context, req api.ConsumersRequest) error {
	req.RequestID = db.NewRequestID()
	return db.control(ctx, "change consumer", api.KindConsumers, &req, &api.ConsumersReply{})
}

// Consumers lists the consumer groups and sinks that the user may see, with their lag.
func (db *DB) Consumers(ctx context.Context) ([]ConsumerInfo, error) {
	var reply api.ConsumersReply
	err := db.control(ctx, "list consumers", api.KindConsumers, &api.ConsumersRequest{}, &reply)
	return reply.Consumers, err
}

// DeadLetter is an event that a sink's destination has rejected.
type DeadLetter struct {
	ID    string // the event's, as the destination got it
	Event *Event
	Error string // why it was rejected; empty if a retry has delivered it
}

// DeadLetters yields the dead letters of a sink, oldest first.
func (db *DB) DeadLetters(ctx context.Context, sink string) iter.Seq2[DeadLetter, error] {
	return db.deadLetters(ctx, sink, api.ConsumersListLetters)
}

// RetryDeadLetters delivers the dead letters again while it yields them. Those with an Error stay.
func (db *DB) RetryDeadLetters(ctx context.Context, sink string) iter.Seq2[DeadLetter, error] {
	return db.deadLetters(ctx, sink, api.ConsumersRetryLetters)
}

// DiscardDeadLetters deletes the dead letters while it yields them.
func (db *DB) DiscardDeadLetters(ctx context.Context, sink string) iter.Seq2[DeadLetter, error] {
	return db.deadLetters(ctx, sink, api.ConsumersDiscardLetters)
}

func (db *DB) deadLetters(ctx context.Context, sink string, action api.ConsumersAction) iter.Seq2[DeadLetter, error] {
	return func(yield func(DeadLetter, error) bool) {
		for req := (api.ConsumersRequest{Action: action, Name: sink}); ; {
			var reply api.ConsumersReply
			if err := db.control(ctx, "dead letters", api.KindConsumers, &req, &reply); err != nil {
				yield(DeadLetter{}, err)
				return
			}
			for _, letter := range reply.DeadLetters {
				if !yield(DeadLetter{letter.ID, eventOf(&letter.Event, false), letter.Error}, nil) {
					return
				}
			}
			if req.After = reply.Next; req.After == "" {
				return
			}
		}
	}
}

// WorkerOptions configure a worker of a consumer group. The zero value works.
type WorkerOptions struct {
	// Name must be unique in the group. Empty means a random one. A worker that restarts under its name gets
	// its partitions back at once.
	Name string
	// Timeout is how long the group waits for a silent worker before others take over. Zero means 30s.
	Timeout time.Duration
	// MaxEvents bounds a batch. Zero means 1,000.
	MaxEvents int
}

// Worker is one member of a consumer group. Most programs call DB.Consume instead of its methods. It is not
// safe for concurrent use.
type Worker struct {
	db      *DB
	base    api.ConsumeRequest
	receipt []byte // of the last batch
}

// Worker returns a worker, which joins the group with its first Fetch.
func (db *DB) Worker(group string, o WorkerOptions) *Worker {
	if o.Name == "" {
		o.Name = rand.Text()[:12]
	}
	o.Timeout = cmp.Or(o.Timeout, 30*time.Second)
	timeout := uint32(min(max(o.Timeout.Milliseconds(), 1), 1<<31))
	return &Worker{db: db, base: api.ConsumeRequest{Group: group, Worker: o.Name, TimeoutMillis: timeout, MaxEvents: uint32(min(uint(o.MaxEvents), 1<<31))}}
}

// Fetch returns the uncommitted events of the worker's partitions, in commit order. It waits at most as long
// as given, and may return none earlier.
func (w *Worker) Fetch(ctx context.Context, wait time.Duration) ([]*Event, error) {
	req := w.base
	req.WaitMillis = uint32(min(max(wait, 0), watchWait).Milliseconds())
	var page api.ConsumePage
	err := w.db.control(ctx, "consume", api.KindConsume, &req, &page)
	if w.receipt = nil; err != nil {
		return nil, err
	}
	events := make([]*Event, len(page.Events))
	for i := range page.Events {
		events[i] = eventOf(&page.Events[i], false)
	}
	w.receipt = page.Receipt
	return events, nil
}

// Commit records that the last batch has been processed. After ErrWorkerFenced, continue with Fetch.
func (w *Worker) Commit(ctx context.Context) error {
	return w.send(ctx, api.ConsumeHeartbeat, w.receipt)
}

// Heartbeat keeps the worker's partitions for another timeout.
func (w *Worker) Heartbeat(ctx context.Context) error { return w.send(ctx, api.ConsumeHeartbeat, nil) }

// Leave hands the worker's partitions over at once. It commits nothing.
func (w *Worker) Leave(ctx context.Context) error { return w.send(ctx, api.ConsumeLeave, nil) }

func (w *Worker) send(ctx context.Context, action api.ConsumeAction, receipt []byte) error {
	req := w.base
	req.Action, req.Commit = action, receipt
	return w.db.control(ctx, "consume", api.KindConsume, &req, &api.ConsumePage{})
}

// Consume works for a consumer group until ctx ends or an error occurs, and outlasts elections. It calls handle
// for each batch, and commits the batch if handle returns nil. Every event is delivered at least once, and the
// events of a document in order. If the worker loses its partitions meanwhile, the context of handle ends.
func (db *DB) Consume(ctx context.Context, group string, o WorkerOptions, handle func(context.Context, []*Event) error) error {
	w := db.Worker(group, o)
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeGrace)
		defer cancel()
		_ = w.Leave(ctx) // otherwise it times out
	}()
	for ctx.Err() == nil {
		events, err := w.Fetch(ctx, watchWait)
		if err == nil && len(events) > 0 {
			fenced, failure := w.process(ctx, events, handle)
			if fenced {
				continue
			}
			if failure != nil {
				return failure
			}
			// A batch that was processed is committed even if ctx has just ended.
			committing, cancel := context.WithTimeout(context.WithoutCancel(ctx), tryGrace)
			err = w.Commit(committing)
			cancel()
		}
		switch {
		case err == nil, ctx.Err() != nil, errors.Is(err, ErrWorkerFenced):
		case !isTransient(err) && !errors.Is(err, ErrOutcomeUnknown):
			return err
		default:
			select {
			case <-time.After(feedPause):
			case <-ctx.Done():
			}
		}
	}
	return ctx.Err()
}

// process runs handle, and sends heartbeats meanwhile.
func (w *Worker) process(ctx context.Context, events []*Event, handle func(context.Context, []*Event) error) (fenced bool, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	defer stop(nil)
	heartbeats.Go(func() {
		for tick := time.Tick(time.Duration(w.base.TimeoutMillis) * time.Millisecond / 3); ctx.Err() == nil; {
			select {
			case <-tick:
				if errors.Is(w.Heartbeat(ctx), ErrWorkerFenced) {
					stop(ErrWorkerFenced)
				}
			case <-ctx.Done():
			}
		}
	})
	err = handle(ctx, events)
	return context.Cause(ctx) == ErrWorkerFenced, err
}
