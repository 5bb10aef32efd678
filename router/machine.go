package router

import (
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/update"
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

// checkUpdate refuses operators that do not parse. They are parsed again where
// they are applied, by every replica; here it is for the answer's sake, before
// anything is logged.
func checkUpdate(body []byte, s Subject, lim doc.Limits) *api.Error {
	// What is larger than a document, operators and paths aside, makes no
	// document that may be stored.
	if most := lim.MaxBytes + 64<<10; len(body) > most {
		return api.Refuse(api.CodeDocumentTooLarge, "%s: the update has %d bytes, at most %d are allowed", s, len(body), most)
	}
	if _, err := update.Parse(body, lim.Form); err != nil {
		code := api.CodeBadUpdate
		var wrong *update.Error
		if errors.As(err, &wrong) {
			code = wrong.Code
		}
		return api.Refuse(code, "%s: %v", s, err)
	}
	return nil
}
