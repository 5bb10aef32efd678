package router

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

// Limits returns the document limits at a view's cluster level.
func (r *Router) Limits(v *placement.View) doc.Limits {
	form := v.Level.Form()
	lim := doc.Limits{MaxBytes: r.Opts.MaxDocument, MaxDepth: form.MaxDepth(), Form: form}
	lim.DollarNames = v.Level >= placement.Level5
	if lim.MaxBytes == 0 {
		lim.MaxBytes = form.MaxBytes()
	}
	return lim
}

// MaxDocument returns the current maximum document size in bytes.
func (r *Router) MaxDocument() int64 { return int64(r.Limits(r.Opts.Placement.View()).MaxBytes) }
