package placement

import "strconv"

// GroupID identifies a shard group, and is never reused. Group 0 is the placement group.
type GroupID uint32

// String returns the name that users see, such as "g3". The placement group is "placement".
func (g GroupID) String() string {
	if g == 0 {
		return "placement"
	}
	return "g" + strconv.FormatUint(uint64(g), 10)
}

// PartitionID identifies a partition. It is below State.Partitions.
type PartitionID uint32

// CollectionID names one incarnation of a collection; a dropped and recreated
// name has a new ID, and IDs are never reused.
type CollectionID uint32

// IndexID identifies an index, and is never reused.
type IndexID uint32

// NodeID is the name given with `idb node --id`.
type NodeID string

// Epoch counts versions of the placement map; zero is none.
type Epoch uint64
