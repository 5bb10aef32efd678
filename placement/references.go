package placement

import (
	"cmp"
	"hash/fnv"
	"iter"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
)

// References are a policy of the referencing collection. Unlike other policies, the placement group interprets
// it, because it binds two collections:
//
//   - A change fences the referenced collections too, so no delete ignores it.
//   - An enforced reference keeps its target and its index from being dropped, and follows its target's renames.
//   - Only the cluster sets the state: SetPolicy → checking → ReferencesChecked → valid or failed.

// ReferencesChecked ends the check of existing documents. It does nothing if the policy has changed since.
type ReferencesChecked struct {
	Collection CollectionID
	Version    uint64 // of the policy
	Failed     string // the field that has a value without a target; empty: all references are valid
}

const kindReferencesChecked = 73

// Referrer is a reference with the collection that has it.
type Referrer struct {
	Collection *Collection
	*reference.Reference
}

// References returns the references that the writes of the collection observe. They must not be modified.
func (c *Collection) References() []reference.Reference { return c.references }

// AllReferences also returns those that have failed.
func (c *Collection) AllReferences() []reference.Reference {
	p := c.Policy(api.PolicyReferences)
	if p == nil {
		return nil
	}
	all, _ := reference.Decode(p.Body) // validated when it was set
	return all
}

func (c *Collection) enforcedReferences() []reference.Reference {
	all := slices.DeleteFunc(c.AllReferences(), func(r reference.Reference) bool { return r.State == reference.Failed })
	if len(all) == 0 || c.Dropping() {
		return nil
	}
	return all
}

// ReferenceIndex returns the index that finds the documents by a field, or nil. It may still be building.
func (c *Collection) ReferenceIndex(field string) (found *Index) {
	for i := range c.Indexes {
		x := &c.Indexes[i]
		plain := x.Spec.Kind == "" && len(x.Spec.Partial)+len(x.Spec.Collation) == 0 && !x.Spec.Hidden && !x.Dropped && x.Failed == ""
		if plain && x.Spec.Fields[0].Path == field && !x.Spec.Fields[0].Hashed && (found == nil || !found.Usable()) {
			found = x
		}
	}
	return found
}

// Referrers returns the enforced references to a collection, in the order of their collections' IDs.
func (s Collections) Referrers(name string) (all []Referrer) {
	position := namePosition(name)
	for key, id := range s.lists.From(listKey(listReferrers, position, 0)) {
		if key != listKey(listReferrers, position, id) {
			break
		}
		c := s.byID.Get(id)
		for i := range c.references {
			if c.references[i].To == name {
				all = append(all, Referrer{c, &c.references[i]})
			}
		}
	}
	return all
}

// CheckingReferences yields the collections that have a reference whose check has not ended.
func (s Collections) CheckingReferences() iter.Seq[*Collection] { return s.list(listChecking, 0) }

func namePosition(name string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(name)) // never fails
	return h.Sum64()
}

// admitReferences validates the body of a new policy, and returns it with the state of each reference.
func (s *State) admitReferences(have *Collection, body []byte) ([]byte, *Result) {
	all, err := reference.Decode(body)
	if err != nil {
		return nil, reject(api.CodeBadPolicy, "%s: %v", have.Name, err)
	}
	for i := range all {
		r := &all[i]
		if old := reference.Find(have.references, r.Field); old != nil && old.To == r.To {
			r.State = old.State
			continue
		}
		if r.State == reference.Failed {
			continue
		}
		if rejection := s.rejectReference(have, r); rejection != nil {
			return nil, rejection
		}
		r.State = reference.Checking
	}
	return reference.Encode(all), nil
}

// rejectReference returns why a collection cannot begin to enforce a reference, or nil.
func (s *State) rejectReference(c *Collection, r *reference.Reference) *Result {
	target, missing := s.collection(r.To)
	if missing != nil && r.To != c.Name {
		return reject(api.CodeBadPolicy, "%s: the field %s cannot reference %s: %s", c.Name, r.Field, r.To, missing.Message)
	}
	if c.Policy(api.PolicyMaterialized) != nil || missing == nil && target.Policy(api.PolicyMaterialized) != nil {
		return reject(api.CodeBadPolicy, "%s: the field %s cannot reference %s: a materialized view can neither have a reference nor be its target", c.Name, r.Field, r.To)
	}
	if missing == nil && target.Options.Capped() {
		return reject(api.CodeBadPolicy, "%s: the field %s cannot reference %s: a capped collection deletes its documents", c.Name, r.Field, r.To)
	}
	if c.ReferenceIndex(r.Field) == nil {
		return reject(api.CodeIndexNeeded, "%s: a reference needs an index that begins with %s and is not partial, hashed, hidden or collated (create one)", c.Name, r.Field)
	}
	return s.rejectReservedName(r.To)
}

// fenceTargets fences the other collections that a collection has begun or ceased to reference in some way.
func (s *State) fenceTargets(old, c *Collection) {
	var was []reference.Reference
	if old != nil {
		was = old.references
	}
	for _, r := range slices.Concat(was, c.references) {
		if target := s.Collections.live.Get(r.To); target != nil && target.ID != c.ID && slices.Contains(was, r) != slices.Contains(c.references, r) {
			s.fence(s.alter(target))
		}
	}
}

// rejectIfReferenced rejects the drop or the replacement of a collection that another one references.
func (s *State) rejectIfReferenced(c *Collection, ignored map[string]bool) *Result {
	for _, r := range s.Collections.Referrers(c.Name) {
		if r.Collection.ID != c.ID && !ignored[r.Collection.Name] {
			return reject(api.CodeReferenceViolation, "%s: the field %s of %s references this collection (drop that reference first)", c.Name, r.Field, r.Collection.Name)
		}
	}
	return nil
}

// rejectIfIndexNeeded rejects the drop or the hiding of the only index that serves a reference.
func (c *Collection) rejectIfIndexNeeded(at int) *Result {
	without := Collection{Indexes: slices.Delete(slices.Clone(c.Indexes), at, at+1)}
	for _, r := range c.references {
		if c.ReferenceIndex(r.Field) != nil && without.ReferenceIndex(r.Field) == nil {
			return reject(api.CodeReferenceViolation, "%s: the reference of %s needs the index %s (drop the reference first)", c.Name, r.Field, c.Indexes[at].Spec.Name)
		}
	}
	return nil
}

// editReferences changes each reference of a copy of a descriptor. The policy keeps its time unless at is later.
func (c *Collection) editReferences(at uint64, edit func(*reference.Reference)) {
	all := c.AllReferences()
	for i := range all {
		edit(&all[i])
	}
	if !slices.Equal(all, c.AllReferences()) {
		c.setPolicy(api.PolicyReferences, reference.Encode(all), max(at, c.Policy(api.PolicyReferences).Time))
	}
}

// retarget gives the targets of a copy of a descriptor their new names.
func (c *Collection) retarget(names map[string]string) {
	c.editReferences(0, func(r *reference.Reference) { r.To = cmp.Or(names[r.To], r.To) })
}

// followRenames makes references follow their targets, which have just got the new names.
func (s *State) followRenames(names map[string]string) {
	var referrers []CollectionID
	for old := range names {
		for _, r := range s.Collections.Referrers(old) {
			referrers = append(referrers, r.Collection.ID)
		}
	}
	slices.Sort(referrers)
	for _, id := range slices.Compact(referrers) {
		before, c := *s, s.alter(s.Collections.byID.Get(id))
		c.retarget(names)
		s.fence(c)
		s.revise(&before, &Command{SetPolicy: &SetPolicy{Collection: c.Name}, At: s.Journal.Latest()})
	}
}

// resumeReferences has the references of an undropped collection checked again: their targets may have changed.
func (s *State) resumeReferences(c *Collection, formerName string, at uint64) {
	c.editReferences(at, func(r *reference.Reference) {
		switch {
		case r.To == formerName:
			r.To = c.Name
		case r.State == reference.Failed || s.rejectReference(c, r) != nil:
			r.State = reference.Failed
		default:
			r.State = reference.Checking
		}
	})
}

func (c *ReferencesChecked) apply(s *State) *Result {
	have, _ := s.CollectionByID(c.Collection)
	if p := have.Policy(api.PolicyReferences); p == nil || p.Version != c.Version || have.Dropping() {
		return &Result{}
	}
	changed := s.alter(&have)
	changed.editReferences(0, func(r *reference.Reference) {
		switch {
		case r.State != reference.Checking:
		case c.Failed == "":
			r.State = reference.Valid
		case c.Failed == r.Field:
			r.State = reference.Failed
		}
	})
	return s.fence(changed)
}

func (c *ReferencesChecked) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Version)
	f.text(&c.Failed)
}

func (*ReferencesChecked) traits() traits {
	return traits{kind: kindReferencesChecked, version: indexesVersion, level: Level4}
}
