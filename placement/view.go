package placement

import (
	"iter"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client/api"
)

// View is a State with the derived data that requests need. It is immutable, so a request takes one pointer and sees
// one version throughout.
type View struct {
	*State
	fenceEpoch Epoch // the last that a unique or global index, or a fenced change, started
	audits     bool  // some collection is audited

	divide  sync.Once
	byGroup map[GroupID][]PartitionID // set by divide
}

// NewView returns the view of a state.
func NewView(s *State) *View {
	v := &View{State: s, fenceEpoch: s.Collections.lastEpoch(), audits: s.Settings.AuditAll == api.AuditAllOn}
	for range s.Collections.Audited() {
		v.audits = true
		break
	}
	return v
}

// Collection returns the live collection with that name. It must not be modified.
func (v *View) Collection(name string) (*Collection, bool) {
	c := v.Collections.live.Get(name)
	return c, c != nil
}

// Numbered returns the live collection with that name, if it has that ID.
func (v *View) Numbered(name string, number CollectionID) (*Collection, bool) {
	c, ok := v.Collection(name)
	if !ok || c.ID != number {
		return nil, false
	}
	return c, true
}

// Dropped returns the collection with that name whose drop some group has not confirmed.
func (v *View) Dropped(name string) (*Collection, bool) {
	c := v.Collections.dropping.Get(name)
	return c, c != nil
}

// Owner returns the group that the map assigns a partition to, or zero if there is no such partition.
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

// EffectiveEpoch returns the epoch to send with a write that was prepared at the epoch routed. That is the current
// epoch, unless a unique or global index or a fenced change has started one since. Then the write could lack index
// entries, so it keeps its old epoch and groups can reject it.
func (v *View) EffectiveEpoch(routed Epoch) Epoch {
	if routed >= v.fenceEpoch {
		return v.Epoch
	}
	return min(v.Epoch, routed)
}

// nodeIDs returns the IDs of all nodes of the cluster.
func (v *View) nodeIDs() []NodeID {
	ids := make([]NodeID, len(v.Nodes))
	for i, n := range v.Nodes {
		ids[i] = n.ID
	}
	return ids
}

// Nearest returns the live collection name that a mistyped one probably meant, or "". Every first write to a
// collection calls it, so in a large catalog it compares only the names that sort next to it.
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
