package placement

import (
	"iter"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client/api"
)

// View is a State as requests use it. Like the State it is immutable, so a
// request takes one pointer and sees one version from its start to its end.
type View struct {
	*State
	values Epoch // the last that a unique or global index, or a fenced change of a descriptor, began
	audits bool  // some collection is audited

	divide  sync.Once
	byGroup map[GroupID][]PartitionID // set by divide
}

// NewView returns the view of a state.
func NewView(s *State) *View {
	v := &View{State: s, values: s.Collections.lastEpoch(), audits: s.Settings.AuditAll == api.AuditAllOn}
	for range s.Collections.Audited() {
		v.audits = true
		break
	}
	return v
}

// Collection is the live collection of that name. The pointer is into the
// immutable state.
func (v *View) Collection(name string) (*Collection, bool) {
	c := v.Collections.live.Get(name)
	return c, c != nil
}

// Numbered is the live collection of that name, if it has that number.
func (v *View) Numbered(name string, number CollectionID) (*Collection, bool) {
	c, ok := v.Collection(name)
	if !ok || c.ID != number {
		return nil, false
	}
	return c, true
}

// Dropped is the collection of that name whose drop is not yet confirmed by
// every group.
func (v *View) Dropped(name string) (*Collection, bool) {
	c := v.Collections.dropping.Get(name)
	return c, c != nil
}

// Owner is the group that the map gives a partition; zero when there is none.
func (v *View) Owner(p PartitionID) GroupID {
	if int(p) >= len(v.Owners) {
		return 0
	}
	return v.Owners[p]
}

// PartitionsByGroup lists the partitions of every group that has some, ascending. The result is shared and read only.
func (v *View) PartitionsByGroup() map[GroupID][]PartitionID {
	v.divide.Do(func() {
		v.byGroup = make(map[GroupID][]PartitionID, len(v.Groups))
		for p, g := range v.Owners {
			v.byGroup[g] = append(v.byGroup[g], PartitionID(p))
		}
	})
	return v.byGroup
}

// Routed is the map by which groups take writes that were made by an older one: the present
// map, unless the writes could lack entries in a unique or global index that began since.
func (v *View) Routed(made Epoch) Epoch {
	if made >= v.values {
		return v.Epoch
	}
	return min(v.Epoch, made)
}

// nodeIDs are all nodes of the cluster.
func (v *View) nodeIDs() []NodeID {
	ids := make([]NodeID, len(v.Nodes))
	for i, n := range v.Nodes {
		ids[i] = n.ID
	}
	return ids
}

// Nearest is the live collection name that a mistyped one probably meant, or "". Every first write to
// a collection comes here, so in a large catalog it compares only the names that sort next to it.
func (v *View) Nearest(name string) string {
	live, perSide := v.Collections.live, 256
	if live.Len() > perSide {
		perSide = 24
	}
	var names []string
	for _, side := range []iter.Seq2[string, *Collection]{live.Below(name), live.From(name)} {
		end := len(names) + perSide
		for other := range side {
			if names = append(names, other); len(names) == end {
				break
			}
		}
	}
	return nearest(name, slices.Values(names))
}
