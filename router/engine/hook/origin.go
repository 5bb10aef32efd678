package hook

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Origin is the cause of a write. Hooks, references and the readers of feeds decide by it. No request has an
// origin, so a client can cause only User and, with the manage permission, Restore.
type Origin uint8

// The origins.
const (
	User    Origin = iota // a client, or a job or plugin that acts for one
	Link                  // a change that another cluster has made
	Mirror                // Link, but the change must run no action of a reference
	Revert                // an earlier version that a revert writes again
	Restore               // a document of a backup or a branch, which must be stored unchanged
	View                  // a row of a materialized view
	TTL                   // a delete by a TTL index or a cap
	Cascade               // the action of a reference, in a write of another origin
	Erasure               // a delete or an emptied event of an erasure
	Standby               // a version that the primary of an exact standby has stored; no hook or reference sees it
	Trigger               // a write of a plugin's trigger
)

// IsLink reports whether a write comes from another cluster.
func (o Origin) IsLink() bool { return o == Link || o == Mirror || o == Standby }

// Label returns the label of the origin's transactions, by which the readers of feeds know it, or "".
func (o Origin) Label() string {
	switch {
	case o.IsLink():
		return api.JobLabel("link")
	case o == View:
		return api.JobLabel("view")
	}
	return ""
}

// Writer is who causes the writes of a request, and why.
type Writer struct {
	Actor  audit.By // the user, address and protocol; empty: the cluster itself
	Origin Origin
}

type writerKey struct{}

// WithWriter names the writer of a request in its context. It replaces that of an enclosing request.
func WithWriter(ctx context.Context, w Writer) context.Context {
	return context.WithValue(ctx, writerKey{}, w)
}

// WriterOf returns what WithWriter has set.
func WriterOf(ctx context.Context) Writer {
	w, _ := ctx.Value(writerKey{}).(Writer)
	return w
}
