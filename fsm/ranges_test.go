package fsm

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A transaction that has missed thousands of documents depends on a range for each. Nobody waits for seconds until
// they are compared with what others have written a moment ago, or are about to.
func TestManySingleRanges(t *testing.T) {
	r := newTxnRig(t)
	part := func(name string, missed int) (p txn.Part) {
		for i := range 8000 {
			p.Writes = append(p.Writes, txn.Write{Collection: 1, ID: fmt.Sprint(name, i), Ops: []txn.Op{{Op: api.OpPut, Body: body(t, `{}`)}}})
		}
		for i := range missed {
			id := fmt.Sprint("missed", i)
			p.Ranges = append(p.Ranges, txn.Range{Collection: 1, From: id, To: id, At: 90})
		}
		return p
	}
	preparing := testutil.CPUTime(func() {
		expect(t, "prepare", r.step(95, prepare(1, 1, part("prepared", 0))), txn.Prepared, 95)
	})
	var entries []Entry
	for i, missed := range []int{0, 9000, 9000} {
		r.index++
		p := []PartitionPart{{Partition: 2, Part: part(fmt.Sprint("written", i, "-"), missed)}}
		entries = append(entries, mustEntry(t, r.index, Command{Time: hlc.Timestamp(100 + i), Txn: &Txn{ID: txnID(uint64(10 + i)), Partition: 2, Epoch: 1, Commit: &Commit{Parts: p}}}))
	}
	testutil.CostsAtMost(t, 30, preparing, "three commits", func() {
		for i, res := range r.mustApply(entries...) {
			if a := res[0].Txn; a == nil || a.State != txn.Committed {
				t.Fatalf("commit %d: %+v", i, res[0])
			}
		}
	})
	// The ranges still say what has come into them.
	p := txn.Part{Ranges: []txn.Range{{Collection: 1, From: "written0-7", To: "written0-7", At: 99}}}
	expect(t, "a document that came", r.step(200, prepare(2, 2, p)), txn.VotedNo, 0)
	p = txn.Part{Ranges: []txn.Range{{Collection: 1, From: "prepared7", To: "prepared7", At: 99}}}
	expect(t, "a document that may come", r.step(201, prepare(3, 1, p)), txn.VotedNo, 0)
}

// Nor do writes beside such a transaction: they look for a document, and not at every range.
func TestWritesBesideSingleRanges(t *testing.T) {
	r := newTxnRig(t)
	var missed, writes txn.Part
	for i := range 9000 {
		id := fmt.Sprint("missed", i)
		missed.Ranges = append(missed.Ranges, txn.Range{Collection: 1, From: id, To: id, At: 90})
		writes.Writes = append(writes.Writes, txn.Write{Collection: 1, ID: fmt.Sprint("w", i), Ops: []txn.Op{{Op: api.OpPut, Body: body(t, `{}`)}}})
	}
	expect(t, "prepare", r.step(95, prepare(1, 1, missed)), txn.Prepared, 95)
	if n := len(r.txns.ranged); n != 0 {
		t.Errorf("%d transactions are asked for their ranges by every write", n)
	}
	commit := &Commit{Parts: []PartitionPart{{Partition: 1, Part: writes}}}
	expect(t, "commit", r.step(100, Txn{ID: txnID(2), Partition: 1, Commit: commit}), txn.Committed, 100)
	if res := r.put(101, 1, "missed7", `{}`); res.Holder != txnID(1) {
		t.Errorf("a document that must not come is written: %+v", res)
	}
	r.verify()
	r.step(102, Txn{ID: txnID(1), Partition: 1, Resolve: &Resolve{}})
	if res := r.put(103, 1, "missed7", `{}`); res.Wire.Error != nil {
		t.Errorf("a document is held by nobody: %+v", res)
	}
	r.verify()
}
