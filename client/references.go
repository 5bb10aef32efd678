package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
)

// Reference requires that each value of a field is null or the _id of an existing document:
//
//	orders.AddReference(ctx, client.Reference{Field: "customer", To: "customers", OnDelete: client.Cascade})
//
// A write that would break it fails with ErrReferenceViolation. docs/references.md has the rules.
type Reference = reference.Reference

// What the delete of a referenced document does.
const (
	Restrict = reference.Restrict // it fails; the default
	Cascade  = reference.Cascade  // it deletes the referencing documents
	SetNull  = reference.SetNull  // it replaces their values with null
)

// References returns the references of the collection's fields, with their states.
func (c *Collection) References(ctx context.Context) ([]Reference, error) {
	policies, err := c.Policies(ctx)
	all, _ := referencesOf(policies)
	return all, err
}

// References returns the references of all collections whose definitions the user may see, by collection.
func (db *DB) References(ctx context.Context) (map[string][]Reference, error) {
	descriptors, err := db.describeDatabase(ctx, "list references", "", api.DescribeRequest{Policies: true})
	byCollection := map[string][]Reference{}
	for _, d := range descriptors {
		if all, _ := referencesOf(d.Policies); all != nil {
			byCollection[d.Collection.Name] = all
		}
	}
	return byCollection, err
}

func referencesOf(policies []api.Policy) (all []Reference, version uint64) {
	if p := api.FindPolicy(policies, api.PolicyReferences); p != nil {
		version = p.Version
	}
	return reference.Of(policies), version
}

// AddReference adds a reference, or replaces the one of its field. It creates an index of the field if there is
// none, and waits for its build. From its return on, writes observe the reference, and the cluster checks the
// existing documents in the background: see AwaitReference. It needs the manage permission on both collections,
// and cluster level 4. Below level 5 every reference has IgnorePolicy.
func (c *Collection) AddReference(ctx context.Context, r Reference) error {
	r.OnDelete, r.State = cmp.Or(r.OnDelete, Restrict), ""
	if err := r.Check(); err != nil {
		return refused(api.CodeBadPolicy, "add reference", c.name, "", "%v", err)
	}
	if !r.ObservesPolicy() {
		return c.thenUncheck(ctx, r.Field, c.addReference(ctx, r))
	}
	changed, err := c.setChecked(ctx, r.Field, true) // first, so that the action never ignores the policy
	if err != nil {
		return err
	}
	err = c.addReference(ctx, r)
	if e, ok := errors.AsType[*Error](err); ok && changed && !e.Code.Unknown() {
		_, _ = c.setChecked(ctx, r.Field, false) // what stays only restricts
	}
	return err
}

// setChecked says whether the action of a field's reference observes the access policy.
func (c *Collection) setChecked(ctx context.Context, field string, checked bool) (changed bool, err error) {
	for {
		policies, err := c.Policies(ctx)
		change, needed := reference.SetChecked(policies, field, checked)
		if err != nil || !needed {
			return false, err
		}
		_, err = c.SetPolicy(ctx, change)
		if e, ok := errors.AsType[*Error](err); ok && e.Code == api.CodeUnsupported {
			return false, nil
		}
		if !errors.Is(err, ErrVersionConflict) {
			return err == nil, err
		}
	}
}

// thenUncheck completes a change that has left a field without an action that observes the access policy.
func (c *Collection) thenUncheck(ctx context.Context, field string, err error) error {
	if err == nil {
		_, err = c.setChecked(ctx, field, false)
	}
	return err
}

func (c *Collection) addReference(ctx context.Context, r Reference) error {
	add := func(all []Reference) ([]Reference, error) {
		if old := reference.Find(all, r.Field); old != nil {
			*old = r
			return all, nil
		}
		return append(all, r), nil
	}
	err := c.changeReferences(ctx, add)
	if !errors.Is(err, ErrIndexNeeded) {
		return err
	}
	x := Index{Fields: []string{IndexFieldName(api.IndexField{Path: r.Field})}}
	if inherited, _ := c.DefaultCollation(ctx); inherited != nil { // a reference compares IDs by their bytes
		x.Collation = D{"locale": "simple"}
	}
	info, err := c.CreateIndex(ctx, x)
	if e, ok := errors.AsType[*Error](err); ok && e.Code == api.CodeIndexExists { // a partial one, for example
		x.Name = r.Field + "_reference"
		info, err = c.CreateIndex(ctx, x)
	}
	if err == nil {
		err = c.AwaitIndex(ctx, info.Name)
	}
	if err != nil {
		return err
	}
	err = c.changeReferences(ctx, add)
	if e, ok := errors.AsType[*Error](err); ok && !e.Code.Unknown() {
		e.Message += "; its index " + info.Name + " was created, and remains"
	}
	return err
}

// DropReference removes the reference of a field. Its index stays.
func (c *Collection) DropReference(ctx context.Context, field string) error {
	err := c.changeReferences(ctx, func(all []Reference) ([]Reference, error) {
		if reference.Find(all, field) == nil {
			return nil, refused(api.CodeNotFound, "drop reference", c.name, "", "the field %s has no reference", field)
		}
		return slices.DeleteFunc(all, func(r Reference) bool { return r.Field == field }), nil
	})
	return c.thenUncheck(ctx, field, err)
}

func (c *Collection) changeReferences(ctx context.Context, change func([]Reference) ([]Reference, error)) error {
	for {
		policies, err := c.Policies(ctx)
		if err != nil {
			return err
		}
		all, version := referencesOf(policies)
		if all, err = change(all); err != nil {
			return err
		}
		_, err = c.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicyReferences, Body: reference.Encode(all), Conditional: true, IfVersion: version})
		if !errors.Is(err, ErrVersionConflict) {
			return err
		}
	}
}

// AwaitReference returns when the existing documents have been checked against the reference of a field. If one
// of them has a value without a target, the error is an ErrReferenceViolation, and writes ignore the reference
// until it is added again.
func (c *Collection) AwaitReference(ctx context.Context, field string) error {
	const op = "await reference"
	for pause := 10 * time.Millisecond; ; pause = min(pause*5/4, time.Second) {
		all, err := c.References(ctx)
		switch r := reference.Find(all, field); {
		case err != nil:
			return err
		case r == nil:
			return refused(api.CodeNotFound, op, c.name, "", "the field %s has no reference", field)
		case r.State == reference.Valid:
			return nil
		case r.State == reference.Failed:
			return refused(api.CodeReferenceViolation, op, c.name, "", "%s has values that are not in %s, so the reference is not enforced (list them with idb reference check, correct them, and add it again)", field, r.To)
		}
		select {
		case <-ctx.Done():
			e := refused(api.CodeTimeout, op, c.name, "", "the reference of %s is still being checked (the check continues; wait again)", field)
			return e.causedBy(ctx.Err())
		case <-time.After(pause):
		}
	}
}

// Dangling is a value without a target.
type Dangling struct {
	ID    string // of the document that has it
	Value Raw
}

// DanglingValues lists the values of r.Field that are not the _id of a document in r.To, as of one snapshot. The
// reference need not exist. It needs the read permission on both collections.
func (c *Collection) DanglingValues(ctx context.Context, r Reference) iter.Seq2[Dangling, error] {
	const batchValues = 1000
	return func(yield func(Dangling, error) bool) {
		r.OnDelete = Restrict
		if err := r.Check(); err != nil {
			yield(Dangling{}, refused(api.CodeBadPolicy, "check reference", c.name, "", "%v", err))
			return
		}
		var batch []Dangling
		it := c.Iterator()
		for more := true; more; {
			if more = it.Next(ctx); more {
				for _, value := range r.Values(it.Document().body) {
					batch = append(batch, Dangling{it.Document().ID, slices.Clone(value)})
				}
			} else if it.Err() != nil {
				yield(Dangling{}, it.Err())
				return
			}
			for len(batch) >= batchValues || !more && len(batch) > 0 {
				some := batch[:min(len(batch), batchValues)]
				missing, err := c.db.Collection(r.To).missing(ctx, some, it.Timestamp())
				if err != nil {
					yield(Dangling{}, err)
					return
				}
				for _, d := range missing {
					if !yield(d, nil) {
						return
					}
				}
				batch = batch[len(some):]
			}
		}
	}
}

// missing removes the values that are IDs in the collection.
func (c *Collection) missing(ctx context.Context, values []Dangling, at Timestamp) ([]Dangling, error) {
	var ids []Raw
	for _, d := range values {
		if reference.Target(d.Value) != "" {
			ids = append(ids, d.Value)
		}
	}
	found := map[string]bool{}
	for d, err := range c.Find(ctx, reference.In(doc.FieldID, ids), Fields(doc.FieldID), AtTimestamp(at)) {
		if err != nil {
			return nil, err
		}
		found[d.ID] = true
	}
	return slices.DeleteFunc(values, func(d Dangling) bool { return found[reference.Target(d.Value)] }), nil
}
