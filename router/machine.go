package router

import (
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// machineError words what a machine refused; nil if it was not a machine.
func (r *Router) machineError(err error, s Subject) *api.Error {
	var refusal *fsm.Error
	if !errors.As(err, &refusal) {
		return nil
	}
	return r.Describe(&api.Error{Code: refusal.Code, Version: refusal.Version, Epoch: uint64(refusal.Epoch)}, s, "")
}

// Limits bound the documents that writes make at a view's cluster level.
func (r *Router) Limits(v *placement.View) doc.Limits {
	form := v.Level.Form()
	lim := doc.Limits{MaxBytes: r.Opts.MaxDocument, MaxDepth: form.MaxDepth(), Form: form}
	if lim.MaxBytes == 0 {
		lim.MaxBytes = form.MaxBytes()
	}
	return lim
}

// MaxDocument is how large a document may be now.
func (r *Router) MaxDocument() int64 { return int64(r.Limits(r.Opts.Placement.View()).MaxBytes) }
