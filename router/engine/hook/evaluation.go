package hook

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// Evaluation computes the next version of one document, for a single write or for a commit:
//
//  1. The conditions and operators of each item see the document as the access policy shows it, with the
//     fields that a Deriver computes from the earlier items.
//  2. The policy puts back what it has concealed.
//  3. The actions of references change the result.
//  4. The hooks change or reject it.
//  5. The policy checks the final version.
type Evaluation struct {
	Writer
	Collection *placement.Collection
	Rules      *access.Rules // of the writer; nil: no policy restricts it
	Hooks      Chain
	Now        hlc.Timestamp
	Limits     doc.Limits

	ID    string
	Old   api.Document     // its body is nil if the document does not exist
	Items []*api.WriteItem // none: only a reference may change the document
	// Deleted is the last version of a document that the item restores under Rules; otherwise nil.
	Deleted *api.Document

	// A commit sets the following.
	Exists func(id string) bool // see Change
	// Applying is called before each item. exists says that the earlier items have left a document.
	Applying func(item *api.WriteItem, exists bool)
	// Act is step 3. It reports whether a reference has changed the body.
	Act func(body []byte) (next []byte, changed bool)
}

// Result is the outcome of an Evaluation. At most one of Refused and Rejection is set.
type Result struct {
	Body      []byte             // nil: the document no longer exists
	Refused   *fsm.RejectedWrite // by a condition or an operator
	Rejection *api.Error         // by the access policy or a hook
	Rewritten bool               // a hook has changed the body
}

// Run evaluates the write. An error fails only this attempt.
func (e *Evaluation) Run(ctx context.Context) (r Result, err error) {
	guard := e.Rules.Guard(e.ID, e.Old, uint64(e.Now))
	next := guard.Visible
	derivers, derived := e.derivers(), false
	// advance makes the next evaluation see a body with its derived fields as if it were stored, unless a rule would reject it.
	advance := func(body doc.Raw) error {
		stored := e.Old
		body, rejection, err := e.derive(ctx, derivers, guard, body)
		if err == nil && rejection == nil && guard.Admit(body) == nil {
			stored.Body = body
			guard, derived = e.Rules.Guard(e.ID, stored, uint64(e.Now)), true
			next.Body = guard.Visible.Body
		}
		return err
	}
	for i, item := range e.Items {
		if e.Applying != nil {
			e.Applying(item, next.Body != nil)
		}
		r.Body, r.Refused, err = router.Evaluate(ctx, item, &next, e.Now, e.Limits)
		if r.Refused == nil && err == nil && e.precedes(derivers, guard, next.Body, r.Body) {
			if err = advance(guard.Stored()); err == nil {
				r.Body, r.Refused, err = router.Evaluate(ctx, item, &next, e.Now, e.Limits)
			}
		}
		if r.Refused != nil || err != nil {
			return r, err
		}
		next.Body = r.Body
		next.Version = guard.Visible.Version + 1
		if i == len(e.Items)-1 || len(derivers) == 0 || next.Body == nil || mutant.On(mutant.DerivesOnlyLast) {
			continue
		}
		if body, rejection := guard.Merge(next.Body, e.Limits.MaxBytes); rejection == nil {
			err = advance(body)
		}
		if err != nil {
			return r, err
		}
	}
	if e.Deleted != nil {
		r.Body, r.Rejection = guard.Undelete(*e.Deleted, next.Body, e.Limits.MaxBytes)
	} else {
		r.Body, r.Rejection = guard.Merge(next.Body, e.Limits.MaxBytes)
	}
	if derived && r.Body != nil && r.Rejection == nil {
		r.Body, r.Rejection, err = e.derive(ctx, derivers, guard, r.Body)
	}
	if r.Rejection != nil || err != nil {
		return r, err
	}

	acted := false
	if e.Act != nil {
		r.Body, acted = e.Act(r.Body)
	}
	if !acted && len(e.Items) == 0 {
		return r, nil
	}

	if len(e.Hooks) > 0 && (e.Old.Body != nil || r.Body != nil) {
		change := Change{
			Writer: e.Writer, Collection: e.Collection, ID: e.ID, Old: e.Old.Body, New: r.Body,
			Guard: new(guard), Exists: e.Exists,
			Bypass: !acted && e.Items[len(e.Items)-1].BypassValidation,
		}
		if len(e.Items) == 0 && e.Origin == User {
			change.Origin = Cascade
		}
		r.Rejection, err = e.Hooks.Run(ctx, &change, e.Limits)
		if r.Rejection != nil || err != nil {
			return r, err
		}
		r.Rewritten = derived || !bytes.Equal(change.New, r.Body)
		r.Body = change.New
	}
	r.Rejection = guard.Admit(r.Body)
	return r, nil
}

// derivers returns the hooks that run between the items.
func (e *Evaluation) derivers() (all Chain) {
	for _, h := range e.Hooks {
		if _, ok := h.(Deriver); ok {
			all = append(all, h)
		}
	}
	return all
}

// precedes reports whether an item writes fields that a Deriver has yet to compute for the stored document.
// before and after are the item's input and result.
func (e *Evaluation) precedes(derivers Chain, guard access.Guard, before, after doc.Raw) bool {
	return slices.ContainsFunc(derivers, func(h Hook) bool {
		return h.(Deriver).Precedes(e.Collection, guard.Stored(), after) && bytes.Equal(before, guard.Visible.Body)
	})
}

func (e *Evaluation) derive(ctx context.Context, derivers Chain, guard access.Guard, next doc.Raw) (doc.Raw, *api.Error, error) {
	change := Change{Writer: e.Writer, Collection: e.Collection, ID: e.ID, Old: guard.Stored(), New: next, Guard: &guard}
	rejection, err := derivers.Run(ctx, &change, e.Limits)
	return change.New, rejection, err
}
