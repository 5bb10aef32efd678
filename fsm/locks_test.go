package fsm

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// The lock table finds the holders that its records name, and keeps nothing of the records that are gone.
func TestLockTableFollowsRecords(t *testing.T) {
	rng, table := rand.New(rand.NewPCG(1, 0)), newLockTable()
	whole := txn.Range{Collection: 1}
	var all []*preparedTxn
	for n := 1; n < 2000 || len(all) > 0; n++ {
		p := placement.PartitionID(rng.IntN(3))
		if i := rng.IntN(12); i < len(all) {
			table.remove(all[i])
			all = slices.Delete(all, i, i+1)
		} else if n < 2000 {
			h := &preparedTxn{txnKey: txnKey{p, txn.ID{Time: uint64(n)}}}
			h.rec.Intents = []txn.Intent{{Collection: 1, ID: strconv.Itoa(n)}}[:rng.IntN(2)]
			h.rec.Reads = []txn.Read{{Collection: 1, ID: "read"}}[:rng.IntN(2)]
			h.rec.Ranges = []txn.Range{{Collection: 1, From: "read", To: "read"}, whole}[:rng.IntN(3)]
			table.add(h)
			all = append(all, h)
		}
		writes := slices.ContainsFunc(all, func(h *preparedTxn) bool {
			return h.partition == p && len(h.rec.Intents) > 0
		})
		reads := slices.ContainsFunc(all, func(h *preparedTxn) bool { return h.partition == p && len(h.rec.Reads)+len(h.rec.Ranges) > 0 })
		writer, _ := table.intentIn(p, &whole, txn.ID{})
		if reader := table.blocks(p, 1, "read"); (writer != nil) != writes || (reader != nil) != reads {
			t.Fatalf("step %d: writer %v and reader %v, want %v and %v", n, writer, reader, writes, reads)
		}
	}
	if len(table.writers)+len(table.ranged)+len(table.shared)+len(table.excl) > 0 {
		t.Errorf("left: %+v", table)
	}
}

// Releasing a range lock does not copy the list of the others, of which there may be one for each partition.
func TestRangeLockReleaseAllocatesNothing(t *testing.T) {
	table := newLockTable()
	var all []*preparedTxn
	for p := range placement.PartitionID(271) {
		h := &preparedTxn{txnKey: txnKey{partition: p}, rec: txn.PreparedRecord{Ranges: []txn.Range{{Collection: 1}}}}
		table.add(h)
		all = append(all, h)
	}
	allocations := testing.AllocsPerRun(100, func() {
		table.remove(all[0])
		all = all[1:]
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}
