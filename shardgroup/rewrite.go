package shardgroup

import "github.com/impossibledb/idb/placement"

// Barrier has a position in the logs of some groups.
type Barrier []GroupIndex

// GroupIndex is an entry of a group's log.
type GroupIndex struct {
	Group placement.GroupID
	Index uint64
}

// Index is the position of a group; 0 if it has none.
func (b Barrier) Index(g placement.GroupID) (index uint64) {
	for _, at := range b {
		if at.Group == g {
			index = max(index, at.Index)
		}
	}
	return index
}
