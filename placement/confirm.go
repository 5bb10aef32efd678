package placement

import (
	"context"
	"sync"

	"github.com/impossibledb/idb/client/api"
)

const kindConfirm = 148

// maxConfirmations keeps a Confirm below maxRecentBytes.
const maxConfirmations = 512

// Confirm carries the confirmations of several shard groups in one log entry.
//
// Every shard group confirms each fenced change of the catalog and each index build (descriptor.go). Every entry
// wakes all nodes, so with one entry for each confirmation the cost of a change would grow with groups times nodes.
// From Level5 on, the leader therefore batches them:
//  1. A confirmation joins the open batch, or opens one if there is none or it is full.
//  2. The caller that opened the batch waits for the previous batch, then seals its own and proposes it.
//  3. Apply runs the confirmations one by one, and all callers get the entry's result.
//
// Invariants:
//   - No caller gets a successful response before its confirmation is committed.
//   - The confirmations of a batch were concurrent, so separate entries could have had the same order.
//   - A confirmation that may finish a rename is never batched, because it writes to the journal.
type Confirm struct {
	Heard []IndexHeard // without a Time
	Built []IndexBuilt
}

func (*Confirm) traits() traits {
	return traits{kind: kindConfirm, version: indexesVersion, level: Level5}
}

func (c *Confirm) fields(f *codec) {
	each(f, &c.Heard, func(h *IndexHeard) {
		number(f, &h.Collection)
		number(f, &h.Index)
		number(f, &h.Group)
		number(f, &h.At)
	})
	each(f, &c.Built, func(b *IndexBuilt) { b.fields(f) })
}

func (c *Confirm) apply(s *State) *Result {
	for i := range c.Heard {
		s.confirmIndex(&c.Heard[i])
	}
	for i := range c.Built {
		s.indexBuilt(&c.Built[i])
	}
	return &Result{}
}

// fitsConfirm reports whether a command can be part of a Confirm. The confirmation of a rename cannot, because it
// must wait for its turn at the journal.
func (c *Command) fitsConfirm(v *View) bool {
	isPlainHeard := c.IndexHeard != nil && c.IndexHeard.Time == 0 && !c.changesJournal(v)
	return v.Level >= Level5 && (c.IndexBuilt != nil || isPlainHeard)
}

// confirmations is the leader's group commit: those that arrive while one Confirm is in flight form the next.
type confirmations struct {
	mu   sync.Mutex
	last *confirmBatch // guarded by mu
}

type confirmBatch struct {
	command  Confirm         // guarded by confirmations.mu until sealed
	sealed   bool            // guarded by confirmations.mu
	previous <-chan struct{} // the done of the batch before it; nil: none

	done   chan struct{} // closed when result and err are set
	result *Result
	err    error
}

// propose returns the outcome of the entry that has c. The first caller of a batch proposes it.
func (q *confirmations) propose(ctx context.Context, log Log, c *Command) (*Result, error) {
	b, isFirst := q.join(c)
	if isFirst {
		q.commit(ctx, log, b)
		return b.result, b.err
	}
	select {
	case <-b.done:
		return b.result, b.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (q *confirmations) join(c *Command) (b *confirmBatch, isFirst bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	b = q.last
	isFirst = b == nil || b.sealed || len(b.command.Heard)+len(b.command.Built) == maxConfirmations
	if isFirst {
		b = &confirmBatch{done: make(chan struct{})}
		if q.last != nil {
			b.previous = q.last.done
		}
		q.last = b
	}
	if c.IndexHeard != nil {
		b.command.Heard = append(b.command.Heard, *c.IndexHeard)
	} else {
		b.command.Built = append(b.command.Built, *c.IndexBuilt)
	}
	return b, isFirst
}

func (q *confirmations) commit(ctx context.Context, log Log, b *confirmBatch) {
	defer close(b.done)
	if b.previous != nil {
		select {
		case <-b.previous:
		case <-ctx.Done():
		}
	}
	q.mu.Lock()
	b.sealed = true
	q.mu.Unlock()
	if ctx.Err() != nil {
		b.err = api.Refuse(api.CodeUnavailable, "the confirmation timed out (nothing was done; retry)")
		return
	}
	b.result, b.err = proposeTo(ctx, log, Command{Confirm: &b.command}.Encode())
}
