package placement

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// An exact standby may have indexes of its own, for its readers. They change no document and need no other shard
// group. One stays until the primary has an index of its name, or one that conflicts with it.

// changeOwnIndex applies a command that concerns such an index. It returns nil for any other.
func (s *State) changeOwnIndex(c *Command) *Result {
	have := s.Collections.live.Get(c.traits().name)
	if link := s.Links.Primary(); link == nil || link.State == LinkPromoting || have == nil || !IsMirrored(have.Name) {
		return nil
	}
	switch {
	case c.DropIndex != nil && have.HasOwnIndex(c.DropIndex.Name):
		return c.DropIndex.apply(s)
	case c.HideIndex != nil && have.HasOwnIndex(c.HideIndex.Name):
		return c.HideIndex.apply(s)
	case c.CreateIndex == nil || c.CreateIndex.Unbuilt:
		return nil
	}
	create := c.CreateIndex
	if _, exists := have.Index(create.Spec.Name); exists && !have.HasOwnIndex(create.Spec.Name) {
		return nil
	}
	if create.Spec.ByValue() || create.Spec.Expires {
		return reject(api.CodeWriteRejected, "%s: this cluster is a read-only standby, and cannot have a unique, global or TTL index of its own "+
			"(create it at the primary)", have.Name)
	}
	last := s.NextIndex
	result := create.apply(s)
	if s.NextIndex > last {
		changed := *s.Collections.byID.Get(have.ID)
		changed.markOwn(func(x *Index) bool { return x.Own || x.ID > last })
		s.put(&changed)
	}
	return result
}

// HasOwnIndex reports whether the index of a name was created at an exact standby.
func (c *Collection) HasOwnIndex(name string) bool {
	x, exists := c.Index(name)
	return exists && x.Own
}

func (c *Collection) markOwn(isOwn func(*Index) bool) {
	c.Indexes = slices.Clone(c.Indexes)
	for i := range c.Indexes {
		c.Indexes[i].Own = isOwn(&c.Indexes[i])
	}
}

// mirrorIndexes gives a collection the indexes of the primary. It keeps those of its own that allow this.
func (s *State) mirrorIndexes(c *Collection, want []api.IndexInfo, at uint64) *Result {
	var kept []IndexID
	for _, x := range c.Indexes {
		isWanted := slices.ContainsFunc(want, func(other api.IndexInfo) bool { return other.Spec.Name == x.Spec.Name })
		trial := *s
		if x.Own && !isWanted && trial.replaceIndexes(*c, want, append(kept, x.ID), at).Code == api.CodeOK {
			kept = append(kept, x.ID)
		}
	}
	return s.replaceIndexes(*c, want, kept, at)
}

func (s *State) replaceIndexes(c Collection, want []api.IndexInfo, own []IndexID, at uint64) *Result {
	c.markOwn(func(x *Index) bool { return slices.Contains(own, x.ID) })
	s.put(&c)
	for _, step := range indexSteps(&c, want, at) {
		if result := step.apply(s); result.Code != api.CodeOK {
			return result
		}
	}
	return &Result{}
}

func (c *Collection) hasOwnIndexes() bool {
	return slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.Own })
}

// A section of a state:
//
//	| 144 | for each index of each collection: Own |
const ownIndexesSection = 144

func (f *codec) ownIndexes(all []*Collection) {
	if !f.section(ownIndexesSection, slices.ContainsFunc(all, (*Collection).hasOwnIndexes)) {
		return
	}
	for _, c := range all {
		for i := range c.Indexes {
			f.bool(&c.Indexes[i].Own)
		}
	}
}
