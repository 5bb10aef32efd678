package exec

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Operator is a node of a query plan. It pulls batches from its inputs and produces batches.
// One goroutine uses it at a time.
type Operator interface {
	// Next replaces the contents of out with the next documents. An empty batch ends the stream.
	// After an error, only Close may be called.
	Next(ctx context.Context, out *Batch) error
	// Close releases what the operator and its inputs hold. It may be called more than once.
	Close()
}

// Batch is a run of documents in the order of the plan. The caller of Next owns it and may reuse
// it. An operator never modifies a body that it has returned, so the caller may retain bodies.
type Batch struct {
	Docs []api.Document // a computed document, such as a group, has only a Body
}

// Reset empties the batch and keeps its capacity.
func (b *Batch) Reset() {
	clear(b.Docs)
	b.Docs = b.Docs[:0]
}

func (b *Batch) appendBodies(bodies ...doc.Raw) {
	b.Docs = slices.Grow(b.Docs, len(bodies))
	for _, body := range bodies {
		b.Docs = append(b.Docs, api.Document{Body: body})
	}
}
