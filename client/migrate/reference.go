package migrate

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
)

// prepareReference notes the reference that a step replaces or drops, and the index that it has to create.
func (a *attempt) prepareReference(ctx context.Context) error {
	field := a.Step.text("field")
	all, err := a.collection().References(ctx)
	if r := reference.Find(all, field); r != nil {
		a.Undo.Previous, a.Undo.IgnorePolicy = reference.Encode([]client.Reference{*r}), r.IgnorePolicy
	}
	if err != nil || a.Step.Kind == DropReference {
		return err
	}
	indexes, err := a.collection().Indexes(ctx)
	if !slices.ContainsFunc(indexes, func(x client.IndexInfo) bool { return servedField(x.Wire()) == field }) {
		a.Undo.Index = referenceIndex(field)
	}
	return err
}

// servedField returns the field whose reference an index can serve, or "".
func servedField(x api.IndexInfo) string {
	plain := x.Spec.Kind == "" && len(x.Spec.Partial)+len(x.Spec.Collation) == 0 && !x.Spec.Hidden && x.Failed == "" && !x.Unbuilt
	if !plain || x.Spec.Fields[0].Hashed {
		return ""
	}
	return x.Spec.Fields[0].Path
}

// referenceIndex is the name of the index that an addReference step creates.
func referenceIndex(field string) string { return field + "_reference" }

func (a *attempt) addReference(ctx context.Context) error {
	r := a.Step.reference(a.m.name(a.Step.text("to")))
	if a.Undo.Index != "" {
		x := client.Index{Name: a.Undo.Index, Fields: []string{client.IndexFieldName(api.IndexField{Path: r.Field})}}
		inherited, err := a.collection().DefaultCollation(ctx)
		if err != nil {
			return err
		}
		if inherited != nil { // a reference compares IDs by their bytes
			x.Collation = client.D{"locale": "simple"}
		}
		spec, err := x.Spec()
		if err == nil {
			err = a.createIndex(ctx, api.IndexInfo{Spec: spec})
		}
		if err != nil {
			return err
		}
	}
	return a.setReference(ctx, []client.Reference{r})
}

// undoReference gives the step's field its previous reference, or none.
func (a *attempt) undoReference(ctx context.Context) error {
	previous, err := reference.Decode(a.Undo.Previous)
	for i := range previous {
		previous[i].IgnorePolicy = a.Undo.IgnorePolicy
	}
	if err == nil {
		err = a.setReference(ctx, previous)
	}
	if err == nil && a.Undo.Index != "" {
		err = a.dropIndex(ctx, a.Undo.Index)
	}
	return unless(err, api.CodeCollectionNotFound)
}

// setReference replaces the reference of the step's field with at most one, and waits for its check.
func (a *attempt) setReference(ctx context.Context, next []client.Reference) error {
	policies, err := a.collection().Policies(ctx)
	if err != nil {
		return err
	}
	change := api.PolicyChange{Kind: api.PolicyReferences, Conditional: true}
	var all []client.Reference
	if p := api.FindPolicy(policies, api.PolicyReferences); p != nil {
		change.IfVersion = p.Version
		if all, err = reference.Decode(p.Body); err != nil {
			return err
		}
	}
	all = slices.DeleteFunc(all, func(r client.Reference) bool { return r.Field == a.Step.text("field") })
	change.Body = reference.Encode(append(all, next...))
	changes := []api.PolicyChange{change}
	observes := len(next) > 0 && next[0].ObservesPolicy()
	if checked, needed := reference.SetChecked(policies, a.Step.text("field"), observes); needed && observes {
		changes = []api.PolicyChange{checked, change} // so that the action never ignores the access policy
	} else if needed {
		changes = append(changes, checked)
	}
	for _, change := range changes {
		req := api.AlterRequest{Name: a.name(), Action: api.AlterSetPolicy, Policy: change}
		if change.Kind == api.PolicyReferences {
			_, err = a.alter(ctx, 2, req)
		} else {
			_, err = a.alter(ctx, 3, req)
			err = unless(err, api.CodeUnsupported) // below cluster level 5
		}
		if err != nil {
			return err
		}
	}
	if len(next) == 0 || next[0].State == reference.Failed {
		return nil
	}
	return a.collection().AwaitReference(ctx, next[0].Field)
}
