package fsm

import (
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

var timeIndexes = []api.IndexSpec{
	{Name: "created", Version: index.Version3, Fields: []api.IndexField{{Path: "n"}, {Path: "_createdAt"}}},
	{Name: "updated", Version: index.Version3, Fields: []api.IndexField{{Path: "n"}, {Path: "_updatedAt", Descending: true}}},
	{Name: "both", Version: index.Version3, Fields: []api.IndexField{{Path: "n"}, {Path: "_updatedAt"}, {Path: "_createdAt", Descending: true}, {Path: "list"}}},
}

// The entries follow the times through builds, late commits, garbage collection, moves and restarts.
func TestTimeIndexesFollowDocuments(t *testing.T) {
	for seed := range testutil.Rounds[uint64](16, 3) {
		m := newMover(t, seed)
		for i := range m.groups {
			m.works[i].timed = true
			m.apply(i, Command{Raise: &Raise{To: placement.Level5}})
		}
		for range 8 {
			m.work(60)
			m.move(placement.PartitionID(m.works[0].rng.IntN(workPartitions)), m.works[0].rng.IntN(8))
			for i, r := range m.groups {
				r.verify()
				r.verifyIndexes()
				m.groups[i] = r.interrupted(m.works[0].rng.IntN(4))
			}
		}
	}
}

// A write conflicts with a search of the times that it can still get, and with no other.
func TestSearchOfPendingTimes(t *testing.T) {
	const now = 1000
	for _, spec := range timeIndexes {
		x, err := index.New(&spec)
		if err != nil {
			t.Fatal(err)
		}
		for _, tc := range []struct {
			n, millis int64
			conflicts bool
		}{{1, now, true}, {1, now + 500, true}, {1, now - 2, false}, {2, now, false}} {
			r, at := newReplica(t, nil), uint64(0)
			do := func(c Command) *Result {
				at++
				c.Time = hlc.FromMillis(now)
				return &r.mustApply(mustEntry(t, at, c))[0][0]
			}
			do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{1}}})
			do(Command{Raise: &Raise{To: placement.Level5}})
			do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{1, spec}}}})
			prefix := doc.AppendOrderedKey(nil, doc.AppendInt(nil, tc.n))
			keys := x.AppendRange(prefix, 1, index.PointOf(doc.AppendOrderedKey(nil, doc.AppendTime(nil, time.UnixMilli(tc.millis)))))
			search := txn.Part{Ranges: []txn.Range{{Collection: 1, Index: 1, From: string(keys.From), To: string(keys.To), At: r.Clock()}}}
			write := txn.Part{Writes: []txn.Write{{Collection: 1, ID: "a", Ops: []txn.Op{{Op: api.OpPut, Body: body(t, `{"n":1}`)}}}}}
			id := func(n byte) txn.ID { return txn.ID{Time: 1, Random: [16]byte{n, 15: 1}} }
			isRejected := func(n byte, part txn.Part) bool {
				prepare := &Prepare{CoordinatorPartition: 9, Deadline: hlc.Max, Part: part}
				return do(Command{Txn: &Txn{ID: id(n), Partition: 1, Epoch: 1, Prepare: prepare}}).Txn.State != txn.Prepared
			}

			if isRejected(1, write) {
				t.Fatal("the write is rejected")
			}
			holders, err := r.ConflictingIntents(IndexReadSets([]PartitionPart{{1, search}})[0])
			got := []bool{len(holders) > 0, isRejected(2, search)}
			do(Command{Txn: &Txn{ID: id(1), Partition: 1, Epoch: 1, Resolve: &Resolve{}}})
			if err != nil || isRejected(3, search) {
				t.Fatal("the search is rejected", err)
			}
			item := api.WriteItem{Op: api.OpPut, ID: "b", Body: body(t, `{"n":1}`), RequestID: request(1, 1)}
			single := do(Command{Write: &Write{Partition: 1, Epoch: 1, Collection: 1, Item: item}})
			got = append(got, single.Wire.Error != nil, isRejected(4, write))
			if slices.Contains(got, !tc.conflicts) {
				t.Errorf("%s, %+v: conflicts of an optimistic read, a search, a single write and a prepared write: %v", spec.Name, tc, got)
			}
		}
	}
}
