package engine

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// Batch is one transaction of a job. Its writes and counters take effect together, exactly once.
type Batch struct {
	Tx   *session.Tx
	Docs []api.Document
	// Collection is the present name of the visited collection.
	Collection string

	j    *Job
	pin  session.Pin
	next checkpoint
}

// Add adds to a counter of the job's result. The sum must be below 2^63.
func (b *Batch) Add(name string, n uint64) {
	if b.next.Values == nil {
		b.next.Values = map[string]uint64{}
	}
	b.next.Values[name] += n
}

// Skip counts a document as "skipped", and lists it in the job's result if it is among the first.
func (b *Batch) Skip(id, reason string) {
	if b.Add("skipped", 1); len(b.next.Skipped) < api.MaxSkipped {
		b.next.Skipped = append(b.next.Skipped, api.SkippedDocument{Collection: b.Collection, ID: doc.FormatID(id), Reason: audit.Clean(reason, 300)})
	}
}

// Note lists a remark on a collection in the job's result, once.
func (b *Batch) Note(collection, reason string) {
	note := api.SkippedDocument{Collection: collection, Reason: reason}
	if !slices.Contains(b.next.Skipped, note) && len(b.next.Skipped) < api.MaxSkipped {
		b.next.Skipped = append(b.next.Skipped, note)
	}
}

// Expect adds to the number of documents that the job is going to visit.
func (b *Batch) Expect(documents uint64) { b.next.Total += documents }

// finished counts a call of Step or Visit, and reports whether an earlier attempt has finished it.
func (j *Job) finished() bool {
	j.calls++
	return j.calls <= j.progress.Steps
}

// Commit commits the writes and counters so far, and begins a new b.Tx. The job stays before b.Docs, so after a
// failure it gets them again, and must recognize the writes that it has committed.
func (b *Batch) Commit(ctx context.Context) error {
	if b.Tx.Written() > 0 {
		counted := b.next.clone()
		partial := b.j.progress
		partial.Values, partial.Skipped = counted.Values, counted.Skipped
		if err := b.j.commit(ctx, b.Tx, partial, b.j.Key); err != nil {
			return err
		}
	}
	b.rollback(ctx)
	now, err := b.j.latest(ctx)
	b.begin(now)
	return err
}

func (j *Job) newBatch(collection string, pin session.Pin, from hlc.Timestamp) *Batch {
	b := &Batch{Collection: collection, j: j, pin: pin, next: j.progress.clone()}
	b.begin(from)
	return b
}

func (b *Batch) begin(from hlc.Timestamp) {
	b.Tx = b.j.Session.Begin(session.Options{From: from, Label: api.JobLabel(b.j.ID), Pin: b.pin})
}

func (b *Batch) rollback(ctx context.Context) { b.Tx.Rollback(ctx) }

// Step runs a batch without documents, unless an earlier attempt has committed it. What do changes outside
// of b.Tx may be repeated.
func (j *Job) Step(ctx context.Context, do func(context.Context, *Batch) error) error {
	if j.finished() {
		return nil
	}
	now, err := j.latest(ctx)
	if err != nil {
		return err
	}
	b := j.newBatch(j.Entry.Collection, session.Pin{}, now)
	defer b.rollback(ctx)
	if err := do(ctx, b); err != nil {
		return err
	}
	b.next.Steps++
	return j.commit(ctx, b.Tx, b.next, j.Key)
}
