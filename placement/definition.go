package placement

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// Definition is what a collection's descriptor says about its documents.
type Definition struct {
	Options  api.CollectionOptions
	Indexes  []api.IndexInfo
	Policies []api.Policy
}

// DefinitionAt returns the definition that a collection had at a time. later is Revisions since that time.
func (c *Collection) DefinitionAt(at uint64, later api.Revisions) (Definition, *api.Error) {
	if later.From == 0 || later.From > at {
		return Definition{}, api.Refuse(api.CodeHistoryExpired, "%s: the cluster has no record of its indexes and schema at that time (choose a later time; the record begins with idb cluster finalize)", c.Name)
	}
	d := Definition{c.Options, c.IndexInfos(), c.Policies}
	for _, r := range slices.Backward(later.List) {
		switch {
		case r.Collection != uint32(c.ID):
		case r.Kind == api.RevisionCollection:
			d.Options, d.Indexes = r.Options, r.Indexes
		case r.Kind == api.RevisionPolicy:
			if d.Policies = withoutPolicy(d.Policies, r.Name); r.Policy != nil {
				d.Policies = append(d.Policies, *r.Policy)
				slices.SortFunc(d.Policies, func(a, b api.Policy) int { return strings.Compare(a.Kind, b.Kind) })
			}
		}
	}
	return d, nil
}

// LastRevision is the latest time of a change of the catalog that has a revision.
func (s *State) LastRevision() uint64 {
	last := s.History.lastEvicted
	for _, r := range s.History.list {
		last = max(last, r.time)
	}
	return last
}
