package definition

import (
	"bytes"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
)

// The rules of the parts that are not policies. Options are always carried first, because they create the collection.
var (
	// An import builds indexes first, so that a unique index rejects single rows and not the whole build.
	indexRule = Always(Carry).Except(Import, CarryFirst)
	// MongoDB has no such setting. A branch is under a temporary name until its last step.
	auditRule = Always(Carry).Except(LiveImport, Ignore).Except(Branch, CarryLast)
)

// SetAudit is the action of a Change that sets the auditing. No AlterRequest has it.
const SetAudit api.AlterAction = math.MaxUint8

// Change is one change of a catalog.
type Change struct {
	api.AlterRequest
	Audited api.Audited // of SetAudit
}

// Plan has the changes that give a collection a definition, in order.
type Plan struct {
	First []Change // before its documents are written
	Then  []Change // after them
	Last  []Change // after the First and Then of all collections
	// Omitted has a message for each part that the copy lacks.
	Omitted []string
	// Excluded completes "the collection is" if it must not be copied. There are then no changes.
	Excluded string
}

// All returns the changes of all phases.
func (p *Plan) All() []Change { return slices.Concat(p.First, p.Then, p.Last) }

func (p *Plan) add(d Decision, changes ...Change) {
	switch d.action {
	case carryFirst:
		p.First = append(p.First, changes...)
	case carry:
		p.Then = append(p.Then, changes...)
	case carryLast:
		p.Last = append(p.Last, changes...)
	case report:
		p.Omitted = append(p.Omitted, d.reason)
	}
}

// Plan returns the changes that turn one definition into another. have is nil if the target does not exist.
func (r Rules) Plan(have, want *api.Descriptor, purpose Purpose) (plan Plan) {
	if plan.Excluded = r.Excluded(want.Policies, purpose); plan.Excluded != "" {
		return plan
	}
	change := func(req api.AlterRequest) Change {
		req.Name = want.Collection.Name
		return Change{AlterRequest: req}
	}
	if want.View != nil {
		plan.add(CarryLast, change(api.AlterRequest{Action: api.AlterReplaceView, View: *want.View}))
		return plan
	}

	options := want.Collection.Options
	if have == nil {
		have = new(api.Descriptor)
		plan.add(CarryFirst, change(api.AlterRequest{Action: api.AlterCreate, Options: options}))
	} else {
		for _, req := range optionChanges(have.Collection.Options, options) {
			plan.add(CarryFirst, change(req))
		}
	}

	for _, x := range have.Indexes { // the catalog rejects an index that it has under another name
		if isRenamed(x.Spec, have, want) {
			plan.add(indexRule.For(purpose), change(api.AlterRequest{Action: api.AlterDropIndex, Index: x}))
		}
	}
	for _, x := range want.Indexes {
		for _, req := range indexChanges(IndexNamed(have, x.Spec.Name), x) {
			plan.add(indexRule.For(purpose), change(req))
		}
	}
	for _, kind := range kindsOf(have, want) {
		if body := PolicyBody(want, kind); !bytes.Equal(body, PolicyBody(have, kind)) {
			plan.add(r.decision(kind, purpose), change(api.AlterRequest{Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: kind, Body: body}}))
		}
	}
	if want.Collection.Audited != have.Collection.Audited {
		audit := change(api.AlterRequest{Action: SetAudit})
		audit.Audited = want.Collection.Audited
		plan.add(auditRule.For(purpose), audit)
	}
	for _, x := range have.Indexes { // after the references that needed them
		if IndexNamed(want, x.Spec.Name) == nil && !isRenamed(x.Spec, have, want) {
			plan.add(CarryLast, change(api.AlterRequest{Action: api.AlterDropIndex, Index: x}))
		}
	}
	return plan
}

// Carried returns the policies that a purpose copies.
func (r Rules) Carried(policies []api.Policy, purpose Purpose) []api.Policy {
	return slices.DeleteFunc(slices.Clone(policies), func(p api.Policy) bool {
		return r.decision(p.Kind, purpose).action > carryLast
	})
}

// optionChanges returns the changes of those options that an existing collection can change.
func optionChanges(have, want api.CollectionOptions) (all []api.AlterRequest) {
	if have.RetentionSeconds != want.RetentionSeconds || have.RetentionVersions != want.RetentionVersions {
		retention := api.CollectionOptions{RetentionSeconds: want.RetentionSeconds, RetentionVersions: want.RetentionVersions}
		all = append(all, api.AlterRequest{Action: api.AlterOptions, Options: retention, SetRetention: true, SetVersions: true})
	}
	sameCap := have.CappedBytes == want.CappedBytes && have.CappedDocuments == want.CappedDocuments
	if want.InsertionOrder() && !(have.InsertionOrder() && sameCap) {
		order := api.CollectionOptions{Order: api.OrderByInsertion, CappedBytes: want.CappedBytes, CappedDocuments: want.CappedDocuments}
		all = append(all, api.AlterRequest{Action: api.AlterOptions, Options: order, SetCappedDocuments: true})
	}
	return all
}

// isRenamed reports whether an index has taken the name of another one, whose uniqueness has thereby changed.
func isRenamed(spec api.IndexSpec, have, want *api.Descriptor) bool {
	return IndexNamed(want, spec.Name) == nil && slices.ContainsFunc(want.Indexes, func(x api.IndexInfo) bool {
		old := IndexNamed(have, x.Spec.Name)
		x.Spec.Name = spec.Name
		return old != nil && old.Spec.Unique != spec.Unique && x.Spec.Equal(&spec)
	})
}

// indexChanges returns the changes that turn an index, which may be nil, into another one of the same name.
func indexChanges(have *api.IndexInfo, want api.IndexInfo) []api.AlterRequest {
	create := api.AlterRequest{Action: api.AlterCreateIndex, Index: want}
	switch {
	case want.Failed != "", have != nil && Equal(have, &want):
		return nil
	case have == nil:
		return []api.AlterRequest{create}
	}
	adjusted := have.Spec
	adjusted.Hidden, adjusted.ExpireAfter = want.Spec.Hidden, want.Spec.ExpireAfter
	adjusted.Global = want.Spec.Global
	if !Equal(&adjusted, &want.Spec) {
		return []api.AlterRequest{{Action: api.AlterDropIndex, Index: want}, create}
	}
	all := []api.AlterRequest{{Action: api.AlterHideIndex, Index: want}}
	if want.Spec.Expires {
		all = append(all, api.AlterRequest{Action: api.AlterExpireIndex, Index: want})
	}
	if want.Spec.Global != have.Spec.Global {
		all = append(all, api.AlterRequest{Action: api.AlterGlobalIndex, Index: want})
	}
	if want.Definition != nil && catalog.IsPrepared(want.Definition) != catalog.IsPrepared(have.Definition) {
		all = append(all, api.AlterRequest{Action: api.AlterReplaceIndex, Index: want})
	}
	return all
}

// kindsOf returns the sorted kinds of the policies that either descriptor has.
func kindsOf(a, b *api.Descriptor) (kinds []string) {
	for _, p := range slices.Concat(a.Policies, b.Policies) {
		kinds = append(kinds, p.Kind)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

// PolicyBody returns the body of a descriptor's policy, or nil. d may be nil.
func PolicyBody(d *api.Descriptor, kind string) doc.Raw {
	if d == nil || d.Policy(kind) == nil {
		return nil
	}
	return d.Policy(kind).Body
}

// IndexNamed returns an index of a descriptor, or nil.
func IndexNamed(d *api.Descriptor, name string) *api.IndexInfo {
	if i := slices.IndexFunc(d.Indexes, func(x api.IndexInfo) bool { return x.Spec.Name == name }); i >= 0 {
		return &d.Indexes[i]
	}
	return nil
}

// Equal reports whether two definitions, or parts of them, have the same encoding.
func Equal(a, b api.Message) bool { return bytes.Equal(api.Append(nil, a), api.Append(nil, b)) }
