package placement

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
)

// An index becomes unique or non-unique through a successor: an ordinary index, built under another name, that
// then takes its place in one step. Until that step both are independent, so a failed build changes nothing.

// promotesSuccessor reports whether the command is that step. It also changes only the Definition of an index.
func (c *CreateIndex) promotesSuccessor() bool {
	return c.Replace && c.Definition != nil && !c.Spec.IsSearch()
}

func (s *State) promoteSuccessor(c *CreateIndex) *Result {
	have, at, rejection := s.indexOf(c.Collection, c.Spec.Name)
	if rejection != nil {
		return rejection
	}
	old := have.Indexes[at]
	isSuccessor := func(x Index) bool {
		spec := inheritSettings(x.Spec, &old.Spec)
		isReady := len(x.Building) == 0 && x.Failed == "" && !x.isChanging()
		isEligible := x.Definition != nil && x.Own == old.Own && !x.Spec.Expires && index.Outdated(&x.Spec) == ""
		return isReady && isEligible && spec.Equal(&c.Spec)
	}
	wanted := old.Spec
	wanted.Unique = c.Spec.Unique
	next := slices.IndexFunc(have.Indexes, isSuccessor)
	switch {
	case old.Spec.Equal(&c.Spec) && old.Failed == "":
		return s.define(s.alter(have), api.IndexInfo{Spec: old.Spec, Definition: c.Definition})
	case next < 0 || !wanted.Equal(&c.Spec):
		return reject(api.CodeIndexNotFound, "%s: the index %s or its successor has changed meanwhile (retry)",
			c.Collection, c.Spec.Name)
	}
	x := have.Indexes[next]
	x.Spec = inheritSettings(x.Spec, &old.Spec)
	x.Definition = c.Definition
	x.parse()

	drop := DropIndex{Collection: c.Collection, Name: c.Spec.Name}
	result := drop.apply(s)
	if result.Code != api.CodeOK {
		return result
	}
	remaining, _, next := s.numberedIndex(have.ID, x.ID)
	return s.replaceIndex(&remaining, next, &x)
}

// inheritSettings returns spec with the properties of another index that do not affect its entries.
func inheritSettings(spec api.IndexSpec, from *api.IndexSpec) api.IndexSpec {
	spec.Name, spec.Hidden = from.Name, from.Hidden
	spec.Expires, spec.ExpireAfter = from.Expires, from.ExpireAfter
	return spec
}
