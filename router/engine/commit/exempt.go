package commit

import (
	"context"

	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
)

// Exemption selects the references that a commit neither checks nor acts on, because another cluster has done so.
type Exemption func(*placement.Collection, *reference.Reference) bool

type exemptionKey struct{}

// WithExemption gives the commits of a context an exemption.
func WithExemption(ctx context.Context, e Exemption) context.Context {
	return context.WithValue(ctx, exemptionKey{}, e)
}

func exemptionOf(ctx context.Context) Exemption {
	if e, ok := ctx.Value(exemptionKey{}).(Exemption); ok {
		return e
	}
	return func(*placement.Collection, *reference.Reference) bool { return false }
}
