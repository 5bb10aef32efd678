package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// filteredScan is the part of a transaction that has looked for {n: 1} at a timestamp.
func (r *spreadReplica) filteredScan(at hlc.Timestamp) txn.Part {
	part := r.scanOf("")
	part.Ranges[0].At = at
	part.Ranges[0].Filter = string(body(r.t, `{"n":1}`))
	return part
}

// setting writes {n: n}, or deletes the document if n is 0.
func (r *spreadReplica) setting(document, n int) Command {
	c := r.putting(placement.PartitionID(document%scannedPartitions), fmt.Sprint("d", document))
	c.Write.Item.Body = body(r.t, fmt.Sprintf(`{"n":%d}`, n))
	if n == 0 {
		c.Write.Item.Op, c.Write.Item.Body = api.OpDelete, nil
	}
	return c
}

// A range with a filter conflicts exactly if a changed document has matched since it was read. That holds
// however the entries are batched, and whatever the replica remembers.
func TestFilteredRangeValidation(t *testing.T) {
	rng, r := rand.New(rand.NewPCG(1, 2)), newSpreadReplica(t, scannedPartitions)
	values, conflicts := map[int]int{}, 0
	const turns = 300
	for turn := range turns {
		var entry []Command
		// The writes get consecutive timestamps, so the read may lie inside the batch.
		at, before, want := r.Clock(), rng.IntN(3), false
		for i := range before + rng.IntN(4) {
			document, n := rng.IntN(12), rng.IntN(6)
			if n == 0 && values[document] == 0 {
				n = 2
			}
			if i < before {
				at++
			} else {
				want = want || n == 1 || values[document] == 1
			}
			values[document] = n
			entry = append(entry, r.setting(document, n))
		}
		if len(entry) > 0 && rng.IntN(2) == 0 {
			stored := 1 + rng.IntN(len(entry))
			r.last(entry[:stored]...)
			entry = entry[stored:]
		}
		if rng.IntN(2) == 0 {
			r.written.reset(r.Applied(), r.Clock()+1)
		}
		part := r.filteredScan(at)
		prepare := r.preparing(0, 1, part)
		vote := r.last(append(entry, prepare)...).Txn
		conflict, err := r.Verify([]PartitionPart{{0, part}}, 1)
		if err != nil || (vote.State == txn.VotedNo) != want || (conflict != nil) != want {
			t.Fatalf("turn %d, conflict %t: the vote is %+v, and a read gets %+v, %v", turn, want, vote, conflict, err)
		}
		if want {
			conflicts++
		}
		r.abort(prepare)
	}
	if conflicts < turns/10 || conflicts > turns*9/10 {
		t.Errorf("%d conflicts in %d turns", conflicts, turns)
	}
}

func TestFilteredRangeLocks(t *testing.T) {
	for _, c := range []struct{ old, next int }{{2, 3}, {0, 2}, {2, 0}, {1, 2}, {2, 1}, {0, 1}, {1, 0}, {1, 1}} {
		r, want := newSpreadReplica(t, scannedPartitions), c.old == 1 || c.next == 1
		if c.old != 0 {
			r.do(r.setting(3, c.old))
		}
		item := r.setting(3, c.next).Write.Item
		writes := txn.Part{Writes: []txn.Write{{Collection: 1, ID: item.ID, Ops: []txn.Op{{Op: item.Op, Body: item.Body}}}}}

		writer, scan := r.preparing(3, 1, writes), r.preparing(0, 1, r.filteredScan(r.Clock()))
		r.do(writer)
		blockers, _ := r.Blockers(&scan)
		if vote := r.last(scan).Txn; (vote.State == txn.VotedNo) != want || len(blockers) > 0 {
			t.Errorf("%v: a scan beside a prepared write is %v, and waits for %v", c, vote.State, blockers)
		}
		r.abort(writer)
		r.abort(scan)

		r.do(r.preparing(0, 1, r.filteredScan(r.Clock())))
		writer = r.preparing(3, 1, writes)
		blockers, _ = r.Blockers(&writer)
		if vote := r.last(writer).Txn; (vote.State == txn.VotedNo) != want || len(blockers) > 0 {
			t.Errorf("%v: a transaction beside a prepared scan is %v, and waits for %v", c, vote.State, blockers)
		}
		r.abort(writer)
		if e := r.last(r.setting(3, c.next)).Wire.Error; (e != nil) != want || want && e.Code != api.CodeLocked {
			t.Errorf("%v: a write beside a prepared scan gets %v", c, e)
		}
	}
}

func TestFilteredRangeLimits(t *testing.T) {
	r := newSpreadReplica(t, scannedPartitions)
	part := r.filteredScan(r.Clock())
	invalid := r.filteredScan(r.Clock())
	invalid.Ranges[0].Filter = "\xc1"
	r.do(r.setting(0, 2))
	if vote := r.last(r.preparing(0, 1, invalid)).Txn; vote.State != txn.VotedNo {
		t.Errorf("with an invalid filter, the vote is %v", vote.State)
	}
	const size = 512 << 10
	large := body(t, `{"text":"`+strings.Repeat("x", size)+`"}`)
	for range maxExaminedBytes / size {
		c := r.setting(0, 2)
		c.Write.Item.Body = large
		r.do(c)
	}
	if vote := r.last(r.preparing(0, 1, part)).Txn; vote.State != txn.VotedNo {
		t.Errorf("after too many writes, the vote is %v", vote.State)
	}
}
