package migration

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/feature/views"
)

const (
	// planValues ends a page of a plan that has so many unique values or references.
	planValues = api.MaxItems / 2
	// lookupValues is how many targets of references one query looks for.
	lookupValues = 1000
	valueIDBytes = 100
)

// link is a value of a reference whose target a plan has yet to look for.
type link struct {
	id     string // of the document
	target doc.Raw
}

// constraints is what a step of a plan is checked against besides the hooks. Duplicates can lie on different
// pages, so the client finds them among the unique values.
type constraints struct {
	unique     *unique.Set // nil: the step changes no unique value
	references []reference.Reference
	links      map[*reference.Reference][]link
	copied     []string        // see fieldChanges
	level      placement.Level // whose limits unique has
}

// excessValues says why a document has too many values for a unique or global index, or returns "".
func (t *trial) excessValues(id string, body doc.Raw) string {
	if t.unique == nil || body == nil {
		return ""
	}
	return t.unique.Check(id, body, t.level)
}

// noteValues adds the unique values of a document to a step's effect.
func (t *trial) noteValues(d *api.Document) (n int) {
	if t.unique == nil {
		return 0
	}
	for _, held := range t.unique.Values(d.ID, d.Body) {
		if t.unique.AcquireOp(&held) != api.OpInsert { // of a global index
			continue
		}
		what := indexWhat(t.unique.Index(held.Constraint))
		if fields := t.collection.Options.Unique; held.Constraint < len(fields) {
			what = "unique constraint " + fields[held.Constraint].Name()
		}
		sum := sha256.Sum256([]byte(what + "\x00" + held.Entry))
		t.Values = append(t.Values, api.PlannedValue{What: what, Hash: sum[:16], ID: audit.Clean(doc.FormatID(d.ID), valueIDBytes)})
		n++
	}
	return n
}

// noteLinks keeps the values of references that a document has and did not have. old may be nil.
func (t *trial) noteLinks(id string, old, next doc.Raw) (n int) {
	for i := range t.references {
		ref := &t.references[i]
		known := map[string]bool{}
		for _, value := range ref.Values(old) {
			known[string(value)] = true
		}
		for _, value := range ref.Values(next) {
			if !known[string(value)] {
				t.links[ref] = append(t.links[ref], link{id, slices.Clone(value)})
				n++
			}
		}
	}
	return n
}

// checkLinks counts the documents with a value that has no target. It reports a target that the user may not read.
func (t *trial) checkLinks(ctx context.Context, s *engine.Session, samples uint64) error {
	failed := map[string]bool{}
	for i := range t.references {
		ref := &t.references[i]
		if len(t.links[ref]) > 0 && s.Require(api.RightRead, ref.To) != nil {
			t.Unchecked = append(t.Unchecked, ref.Field)
			continue
		}
		for links := range slices.Chunk(t.links[ref], lookupValues) {
			found, err := existing(ctx, s, ref.To, links)
			if err != nil {
				return err
			}
			for _, l := range links {
				if found[reference.Target(l.target)] || failed[l.id] {
					continue
				}
				failed[l.id] = true
				message := fmt.Sprintf("%s references %.200s, which is not in %s", ref.Field, l.target.JSON(), ref.To)
				if sample := t.fail(l.id, api.Refuse(api.CodeReferenceViolation, "%s", message), samples); sample != nil {
					t.Samples = append(t.Samples, *sample)
				}
			}
		}
	}
	return nil
}

// existing returns the IDs of the targets that a collection has.
func existing(ctx context.Context, s *engine.Session, collection string, links []link) (map[string]bool, error) {
	var values []doc.Raw
	for _, l := range links {
		if reference.Target(l.target) != "" {
			values = append(values, l.target)
		}
	}
	found := map[string]bool{}
	req := api.FindRequest{
		Collection: collection, Filter: reference.In(doc.FieldID, values), Fields: engine.Object(doc.FieldID, doc.AppendInt(nil, 1)),
		Collation: collation.Simple,
	}
	for d, err := range s.Documents(ctx, req) {
		if router.CodeOf(err) == api.CodeCollectionNotFound { // an earlier step creates it
			break
		}
		if err != nil {
			return nil, err
		}
		found[d.ID] = true
	}
	return found, nil
}

// checkCatalog rejects a step that the kind of a collection, or its access policy, rules out.
func checkCatalog(r *engine.Engine, v *placement.View, c *placement.Collection, steps []api.PlannedStep, trials []trial) *api.Error {
	for i := range trials {
		t := &trials[i]
		if views.IsMaterialized(v, c.Name) && (t.update != nil || len(t.references) > 0) {
			return api.Refuse(api.CodeWriteRejected, "%s is a materialized view, whose documents a migration can neither change nor constrain", c.Name)
		}
		if c.Replica && (t.update != nil || t.expansion != nil) {
			return api.Refuse(api.CodeWriteRejected, "%s", v.Links.ReadOnly(c.Name))
		}
		if t.index != nil {
			if e := r.CheckReadOnlyIndex(v, c, t.index.Spec()); e != nil {
				return e
			}
		}
		if t.expansion != nil {
			if e := checkBothShapes(c.Name, engine.PolicyBody(v, c.Name, api.PolicyAccess), steps[i].Body); e != nil {
				return e
			}
		}
		for _, ref := range t.references {
			if to, exists := v.Collection(ref.To); exists && (to.Options.Capped() || views.IsMaterialized(v, ref.To)) {
				return api.Refuse(api.CodeBadPolicy, "%s: the field %s cannot reference %s, which is capped or a materialized view", c.Name, ref.Field, ref.To)
			}
		}
	}
	return nil
}

// plannedCatalog follows a collection's definition through the steps of a plan.
type plannedCatalog struct {
	*placement.Collection
	policies   map[string][]byte
	indexes    []placement.Index
	references []reference.Reference
}

func newPlannedCatalog(c *placement.Collection) *plannedCatalog {
	p := &plannedCatalog{Collection: c, policies: map[string][]byte{}, references: slices.Clone(c.References())}
	for _, kind := range []string{api.PolicyExpansion, api.PolicySchema, api.PolicyCollation} {
		if policy := c.Policy(kind); policy != nil {
			p.policies[kind] = policy.Body
		}
	}
	for _, x := range c.Indexes {
		if !x.Dropped && x.Failed == "" && !x.IsOrder() && !x.Spec.IsAutomatic() {
			p.indexes = append(p.indexes, x)
		}
	}
	return p
}

// describe gives the nth step the definition that it will find, and notes what the step changes of it. A schema
// step has only its own policy, and the collation.
func (p *plannedCatalog) describe(v *placement.View, step *api.PlannedStep, trials []trial, n int) *api.Error {
	t := &trials[n]
	p.indexes = slices.DeleteFunc(p.indexes, func(x placement.Index) bool { return slices.Contains(step.Dropped, indexWhat(x.Spec.Name)) })
	p.references = slices.DeleteFunc(p.references, func(r reference.Reference) bool { return slices.Contains(step.Dropped, referenceWhat(r.Field)) })
	if step.Kind == api.PolicyExpansion || step.Kind == api.PolicySchema {
		p.policies[step.Kind] = step.Body
	}
	// An unused ID, because the hooks cache one compiled policy for each.
	t.collection = &placement.Collection{ID: ^placement.CollectionID(n), Name: p.Name}
	for kind, body := range p.policies {
		if len(body) > 0 && (step.Kind != api.PolicySchema || kind != api.PolicyExpansion) {
			t.collection.Policies = append(t.collection.Policies, api.Policy{Kind: kind, Body: body})
		}
	}
	t.links = map[*reference.Reference][]link{}
	var changes fieldChanges
	switch step.Kind {
	case api.PolicySchema:
		return nil
	case api.PolicyReferences:
		p.references = append(p.references, t.references...)
		return nil
	case api.StepIndex:
		if e := placement.IndexConflict(p.Name, p.indexes, t.index.Spec(), v.Level); e != nil {
			return e
		}
		t.collection.Indexes = []placement.Index{placement.IndexOf(&api.IndexInfo{Spec: *t.index.Spec()})}
		t.unique, t.level = unique.SetOf(t.collection), v.Level
		p.indexes = append(p.indexes, t.collection.Indexes...)
		return nil
	case api.PolicyExpansion:
		changes = changesOfExpansion(step.Body)
		if t.expansion.Keep != api.KeepBoth {
			delete(p.policies, api.PolicyExpansion)
		}
	default:
		changes = changesOfUpdate(t.update.Update)
	}
	t.collection.Options.Unique, t.collection.Indexes = p.Options.Unique, slices.Clone(p.indexes)
	if set := unique.SetOf(t.collection); set != nil && (changes.pipeline || set.Touches(changes.written)) {
		t.unique, t.level = set, v.Level
	}
	t.references = slices.Clone(p.references)
	var later []placement.Index
	for _, next := range trials[n:] {
		if next.index != nil {
			later = append(later, placement.Index{Spec: *next.index.Spec()})
		}
	}
	t.Dependents = changes.dependents(v, t.collection, p.references, later)
	t.copied = changes.copied
	return nil
}
