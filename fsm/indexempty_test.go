package fsm

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// replicaAtLevel returns a replica with two partitions, and a function that applies one entry.
func replicaAtLevel(t *testing.T, level placement.Level) (*replica, func(...Command) *Result) {
	r, at := newReplica(t, nil), uint64(0)
	apply := func(all ...Command) *Result {
		at++
		for i := range all {
			all[i].Time = hlc.Timestamp(at * 10)
		}
		return &r.mustApply(mustEntry(t, at, all...))[0][0]
	}
	apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{1, 2}}})
	for to := placement.Level2; to <= level; to++ {
		apply(Command{Raise: &Raise{To: to}})
	}
	return r, apply
}

func TestIndexOfEmptyCollection(t *testing.T) {
	set := Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{1, workIndexes[0]}}}}
	item := api.WriteItem{Op: api.OpPut, ID: "a", Body: body(t, `{"n":1}`), RequestID: request(1, 1)}
	put := Command{Write: &Write{Partition: 2, Epoch: 1, Collection: 1, Item: item}}
	for name, tc := range map[string]struct {
		level placement.Level
		entry []Command
		built bool
	}{
		"before a write": {placement.Level5, []Command{set, put}, true},
		"after a write":  {placement.Level5, []Command{put, set}, false},
		"released":       {placement.Level4, []Command{set, put}, false},
	} {
		r, apply := replicaAtLevel(t, tc.level)
		apply(tc.entry...)
		if built := r.NextBuild() == nil; built != tc.built {
			t.Errorf("%s, the index is built: %t", name, built)
		}
		r.verifyIndexes()
	}
}
