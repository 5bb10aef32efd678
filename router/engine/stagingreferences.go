package engine

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
)

// The results of $out can reference each other in any order, also in a cycle. So a temporary collection has no
// self-references while it is filled. They are then added again, and checked like new ones.

// suspendSelfReferences removes the self-references of the temporary collection until Check.
func (t *staging) suspendSelfReferences(ctx context.Context) error {
	c, _ := t.s.e.Opts.Placement.View().CollectionByID(placement.CollectionID(t.swap.Number))
	isSelf := func(r reference.Reference) bool { return r.To == c.Name }
	if !slices.ContainsFunc(c.AllReferences(), isSelf) {
		return nil
	}
	t.references = c.AllReferences()
	for i, r := range t.references {
		if isSelf(r) && r.State == reference.Failed { // it would not follow the rename
			t.references[i].To = t.swap.To
		}
	}
	return t.setReferences(ctx, slices.DeleteFunc(c.AllReferences(), isSelf))
}

// Check implements pipeline.Staging.
func (t *staging) Check(ctx context.Context) error {
	if t.references == nil {
		return nil
	}
	if err := t.setReferences(ctx, t.references); err != nil {
		return err
	}
	var c placement.Collection
	isChecking := func(r reference.Reference) bool { return r.State == reference.Checking }
	_, err := t.s.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		c, _ = v.CollectionByID(placement.CollectionID(t.swap.Number))
		return !slices.ContainsFunc(c.References(), isChecking)
	})
	if err != nil {
		return err
	}
	for _, r := range c.AllReferences() {
		before := reference.Find(t.references, r.Field)
		if r.State == reference.Failed && before != nil && before.State != reference.Failed {
			return api.Refuse(api.CodeReferenceViolation, "%s: %s references a document that is not among the results "+
				"(write them to a new collection, and run idb reference check there)", t.swap.To, r.Field)
		}
	}
	return nil
}

func (t *staging) setReferences(ctx context.Context, all []reference.Reference) error {
	id := t.s.e.NewRequestID()
	change := api.PolicyChange{Kind: api.PolicyReferences, Body: reference.Encode(all)}
	set := &placement.SetPolicy{Request: id, Collection: t.swap.Name, Change: change, Time: id.Time}
	_, err := t.s.ChangeNames(ctx, t.swap.To, id, placement.Command{SetPolicy: set})
	if e, ok := err.(*api.Error); ok && !e.Code.Unknown() {
		return api.Refuse(e.Code, "%s", strings.ReplaceAll(e.Message, t.swap.Name, t.swap.To))
	}
	return t.notReady(err)
}
