package fsm

import (
	"runtime"
	"slices"
	"testing"

	"github.com/impossibledb/idb/fsm/testutil/race"
	"github.com/impossibledb/idb/placement"
)

// Creating and building an index and dropping its collection allocates about as much beside 5,000
// other collections as beside 50.
func TestCatalogChangeCost(t *testing.T) {
	r := newReplica(t, nil)
	entry, last := uint64(0), placement.CollectionID(0)
	apply := func(commands ...Command) {
		entry++
		r.mustApply(mustEntry(t, entry, commands...))
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
	create := func() Command {
		last++
		return Command{SetIndexes: &SetIndexes{Collection: last, At: 1, Indexes: []IndexDefinition{{ID: placement.IndexID(last), Spec: workIndexes[0]}}}}
	}
	cost := func(collections placement.CollectionID) uint64 {
		for last < collections {
			var creations, builds []Command
			for range 50 {
				creations = append(creations, create())
				builds = append(builds, Command{BuildIndex: &BuildIndex{Collection: last, Index: placement.IndexID(last), Documents: buildDocuments, Bytes: buildBytes}})
			}
			apply(creations...)
			apply(builds...)
		}
		for range 2 { // the second pass finds nothing left to do
			if _, err := r.UpdateStatistics(1, true); err != nil {
				t.Fatal(err)
			}
		}
		if known, pending := len(r.stats.of), len(r.stats.pending); known != r.view.Load().owners.Len() || pending > 0 {
			t.Errorf("%d indexes have statistics, and each pass visits %d", known, pending)
		}
		var costs []uint64
		for range 15 {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			apply(create())
			apply(Command{BuildIndex: r.NextBuild()})
			if len(r.IndexSet(last).Built) != 1 || r.NextBuild() != nil {
				t.Fatalf("collection %d has the indexes %+v", last, r.IndexSet(last))
			}
			apply(Command{Drop: &Drop{Collection: last}})
			runtime.ReadMemStats(&after)
			costs = append(costs, after.TotalAlloc-before.TotalAlloc)
		}
		return slices.Min(costs) // the others include work of the storage engine's goroutines
	}
	small, large := cost(50), cost(5000)
	if t.Logf("%d and %d bytes", small, large); large > 2*small && !race.Enabled {
		t.Error("the cost grows with the number of collections")
	}
}

// Concurrent creations reach a group out of order. Only many such indexes are worth a pass over all.
func TestLateIndexesAreFoundTogether(t *testing.T) {
	r, apply := replicaAtLevel(t, placement.Level5)
	for _, step := range []struct{ from, to, known int }{{100, 180, 80}, {1, 2, 80}, {2, 21, 100}} {
		for i := step.from; i < step.to; i++ {
			indexes := []IndexDefinition{{ID: placement.IndexID(i), Spec: workIndexes[0]}}
			apply(Command{SetIndexes: &SetIndexes{Collection: placement.CollectionID(i), At: 1, Indexes: indexes}})
		}
		if _, err := r.UpdateStatistics(1, true); err != nil || len(r.stats.of) != step.known {
			t.Errorf("%+v: %d indexes have statistics, %v", step, len(r.stats.of), err)
		}
	}
}
