package placement

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Grants belong to a name, so from Level5 on its access policy and its auditing do too. When a collection loses
// its name, they stay in State.Protected. The next collection that gets the name takes them over, in the same entry.
// Only SetPolicy and SetAudit remove them.

// maxProtectedBytes bounds State.Protected. It does not count in State.size, so that a drop frees that space.
const maxProtectedBytes = 1 << 20

// Protection returns the collection of a name, or a descriptor without an ID that has what the name has kept of
// its last collection. It is nil if there is neither.
func (s *State) Protection(name string) *Collection {
	if c := s.Collections.live.Get(name); c != nil {
		return c
	}
	if i, found := s.protectedAt(name); found {
		return s.Protected[i]
	}
	return nil
}

func (s *State) protectedAt(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Protected, name, func(c *Collection, name string) int { return strings.Compare(c.Name, name) })
}

// protectionOf returns what a name keeps of a collection, or nil.
func (s *State) protectionOf(c *Collection) *Collection {
	if s.Level < Level5 || api.IsTemporary(c.Name) || mutant.On(mutant.NameUnprotected) {
		return nil
	}
	kept := &Collection{Name: c.Name, Audit: AuditOf{Audited: c.Audit.Own()}}
	if p := c.Policy(api.PolicyAccess); p != nil {
		kept.Policies = []api.Policy{*p}
	}
	if kept.isUnprotected() {
		return nil
	}
	return kept
}

func (c *Collection) isUnprotected() bool { return len(c.Policies) == 0 && c.Audit.Audited == 0 }

// setProtected replaces what a name without a collection has. kept may be nil.
func (s *State) setProtected(name string, kept *Collection) {
	i, found := s.protectedAt(name)
	if found {
		s.Protected = slices.Delete(slices.Clone(s.Protected), i, i+1)
	}
	if kept != nil && !kept.isUnprotected() {
		s.Protected = slices.Insert(slices.Clip(s.Protected), i, kept)
	}
}

// leaveName keeps the protection of a collection for the name that it loses.
func (s *State) leaveName(c *Collection) { s.setProtected(c.Name, s.protectionOf(c)) }

// leaveNameByDrop keeps nothing of a branch, because the next one of that name gets the protection of its source.
func (s *State) leaveNameByDrop(c *Collection) *Result {
	if c.Policy(api.PolicyBranch) != nil {
		return nil
	}
	rejection := s.rejectIfUnprotected(c)
	if rejection == nil {
		s.leaveName(c)
	}
	return rejection
}

// rejectIfUnprotected returns a rejection if what leaveName would keep exceeds maxProtectedBytes.
func (s *State) rejectIfUnprotected(c *Collection) *Result {
	kept := s.protectionOf(c)
	if kept == nil {
		return nil
	}
	size := kept.size()
	for _, other := range s.Protected {
		size += other.size()
	}
	if size <= maxProtectedBytes {
		return nil
	}
	return reject(api.CodeTooManyItems, "%s: names without a collection already keep %d KiB of access policies, such as %s (first run "+
		"idb policy remove and idb audit off for this collection, or for such a name)", c.Name, maxProtectedBytes>>10, s.Protected[0].Name)
}

// takeName gives a collection, which the caller then stores, the protection of its new name.
func (s *State) takeName(c *Collection, at uint64) {
	if i, found := s.protectedAt(c.Name); found {
		c.inherit(s.Protected[i], at)
		s.setProtected(c.Name, nil)
	}
}

func (c *Collection) inherit(kept *Collection, at uint64) {
	c.Audit.Audited |= kept.Audit.Audited
	c.Audit.Added &^= kept.Audit.Audited
	if p := kept.Policy(api.PolicyAccess); p != nil && !c.hasAccessPolicy(p) {
		c.setPolicy(api.PolicyAccess, p.Body, at)
	}
}

func (c *Collection) hasAccessPolicy(p *api.Policy) bool {
	own := c.Policy(api.PolicyAccess)
	return own != nil && bytes.Equal(own.Body, p.Body)
}

// rejectOtherPolicy rejects a name for a collection that has another access policy. Either could be the weaker one.
func (s *State) rejectOtherPolicy(c *Collection, name string) *Result {
	holder := s.Protection(name)
	if s.Level < Level5 || holder == nil || c.Policy(api.PolicyAccess) == nil {
		return nil
	}
	if p := holder.Policy(api.PolicyAccess); p == nil || c.hasAccessPolicy(p) {
		return nil
	}
	return reject(api.CodeCollectionExists, "the name %s has another access policy than %s (give both the same one with idb policy set, "+
		"or first run idb policy remove %[1]s)", name, c.Name)
}

// unprotect changes what a name without a collection has kept. It returns nil if the name has nothing.
func (s *State) unprotect(name string, change func(kept *Collection)) *Result {
	i, found := s.protectedAt(name)
	if !found {
		return nil
	}
	kept := *s.Protected[i]
	change(&kept)
	s.setProtected(name, &kept)
	s.Catalog++
	return &Result{Collection: kept.Info()}
}

// A section of a state:
//
//	| 142 | for each name: the name, its auditing, its policies |
const protectedSection = 142

func (f *codec) protected(all *[]*Collection) {
	if !f.section(protectedSection, len(*all) > 0) {
		return
	}
	eachPointer(f, all, func(c *Collection) {
		f.text(&c.Name)
		number(f, &c.Audit.Audited)
		each(f, &c.Policies, f.policy)
		for _, p := range c.Policies {
			f.require(len(p.Body) > 0, "a name with an empty policy")
		}
	})
	f.require(len(*all) > 0, "no protected names")
}
