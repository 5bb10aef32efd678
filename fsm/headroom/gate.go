package headroom

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// LargeDocument is the size above which a read must be admitted before it copies a document. Budgets count
// pages, but a page has at least one document from each shard group, however large that is.
const LargeDocument = 1 << 20

// Gate admits the large documents of one request.
type Gate interface {
	// Admit reports whether the request may hold documents of a size. It does not wait.
	Admit(bytes int) bool
	// Wait waits until the sizes that Admit has denied are admitted, and reports whether they are.
	Wait(ctx context.Context) bool
	// Admitted is the largest size that is admitted.
	Admitted() int
}

type gateKey struct{}

// WithGate sets the gate of a request. Work without one, such as a job, is always admitted.
func WithGate(ctx context.Context, g Gate) context.Context {
	return context.WithValue(ctx, gateKey{}, g)
}

// GateOf returns the gate of a request, or nil.
func GateOf(ctx context.Context) Gate {
	g, _ := ctx.Value(gateKey{}).(Gate)
	return g
}

// Busy is the error of a read that is not admitted.
func Busy() *api.Error {
	return api.Refuse(api.CodeOverloaded, "other requests use the node's memory for documents above 1 MiB (back off, then retry)")
}

// Admit returns Busy unless the request may hold a document of a size. It does not wait.
func Admit(ctx context.Context, bytes int) error {
	if bytes <= LargeDocument {
		return nil
	}
	if g := GateOf(ctx); g != nil && !g.Admit(bytes) {
		return Busy()
	}
	return nil
}

// Await is Admit for a document that is already in memory. It waits for admission, unless the heap is full.
func Await(ctx context.Context, bytes int) error {
	err := Admit(ctx, bytes)
	if err != nil && Has(0) && GateOf(ctx).Wait(ctx) {
		return nil
	}
	return err
}

// Read calls read until its large documents are admitted. It holds no result while it waits. largest returns the
// size of the largest document of a result, which another node may have read.
func Read[R any](ctx context.Context, read func() (R, *api.Error), largest func(R) int) (none R, _ *api.Error) {
	g := GateOf(ctx)
	if g == nil {
		return read()
	}
	for {
		before := g.Admitted()
		result, e := read()
		switch {
		case e == nil && Admit(ctx, largest(result)) == nil:
			return result, nil
		case e == nil:
			e = Busy()
		case e.Code != api.CodeOverloaded:
			return none, e
		}
		if !g.Wait(ctx) || g.Admitted() == before {
			return none, e
		}
	}
}
