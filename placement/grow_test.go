package placement

import "testing"

// A cluster with the default partitions grows to more than 1,000 shard groups, and none is far above the average.
func TestDefaultPartitionsServeManyGroups(t *testing.T) {
	var owners []GroupID
	groups := 0
	for groups < 1000 {
		before := groups
		groups = EvenGroups(groups+groups/8+1, DefaultPartitions)
		if groups <= before {
			t.Fatalf("the cluster cannot grow beyond %d groups", before)
		}
		var err error
		if owners, err = ComputeMap(groupIDs(groups), DefaultPartitions, owners); err != nil {
			t.Fatal(err)
		}
		owned, most := map[GroupID]int{}, 0
		for _, g := range owners {
			owned[g]++
			most = max(most, owned[g])
		}
		if len(owned) != groups || 4*most*groups > 5*DefaultPartitions {
			t.Fatalf("%d of %d groups have partitions, up to %d each", len(owned), groups, most)
		}
	}
}
