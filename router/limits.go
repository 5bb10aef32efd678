package router

import (
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// machineError converts an error of the state machine. It returns nil for other errors.
func (r *Router) machineError(err error, s Subject) *api.Error {
	var apiErr *fsm.Error
	if !errors.As(err, &apiErr) {
		return nil
	}
	return r.Describe(&api.Error{Code: apiErr.Code, Version: apiErr.Version, Epoch: uint64(apiErr.Epoch)}, s, "")
}

// Limits returns the document limits at a view's cluster level.
func (r *Router) Limits(v *placement.View) doc.Limits {
	form := v.Level.Form()
	lim := doc.Limits{MaxBytes: r.Opts.MaxDocument, MaxDepth: form.MaxDepth(), Form: form}
	if lim.MaxBytes == 0 {
		lim.MaxBytes = form.MaxBytes()
	}
	return lim
}

// MaxDocument returns the current maximum document size in bytes.
func (r *Router) MaxDocument() int64 { return int64(r.Limits(r.Opts.Placement.View()).MaxBytes) }
