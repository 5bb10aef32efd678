package fsm

import (
	"math/rand/v2"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

const scannedPartitions = 7

// scanOf is the part of a transaction that has just scanned the IDs with a prefix.
func (r *spreadReplica) scanOf(prefix string) txn.Part {
	share := txn.GroupPartitions{Epoch: 1, Partitions: scannedPartitions}
	return txn.Part{Ranges: []txn.Range{{Collection: 1, Prefix: prefix, At: r.Clock(), Group: share}}}
}

// last applies one entry, and returns the result of its last command.
func (r *spreadReplica) last(commands ...Command) *Result {
	r.entries++
	return &r.mustApply(mustEntry(r.t, r.entries, commands...))[0][len(commands)-1]
}

func (r *spreadReplica) preparing(p placement.PartitionID, epoch placement.Epoch, part txn.Part) Command {
	r.requests++
	id := txn.ID(request(r.requests, r.requests))
	return Command{Txn: &Txn{ID: id, Partition: p, Epoch: epoch, Prepare: &Prepare{CoordinatorPartition: 99, Deadline: hlc.Max, Part: part}}}
}

func (r *spreadReplica) abort(c Command) {
	r.do(Command{Txn: &Txn{ID: c.Txn.ID, Partition: c.Txn.Partition, Epoch: c.Txn.Epoch, Resolve: &Resolve{}}})
}

func (r *spreadReplica) putting(p placement.PartitionID, id string) Command {
	r.requests++
	item := api.WriteItem{RequestID: request(r.requests, r.requests), Op: api.OpPut, ID: id, Body: body(r.t, `{}`)}
	return Command{Write: &Write{Partition: p, Epoch: 1, Collection: 1, Item: item}}
}

// A group range conflicts with a write exactly if that lies in it, whatever the replica remembers.
func TestGroupRangeValidation(t *testing.T) {
	rng, r := rand.New(rand.NewPCG(1, 2)), newSpreadReplica(t, scannedPartitions)
	for turn := range 200 {
		part, id := r.scanOf("a"), []string{"a1", "b1"}[rng.IntN(2)]
		put := r.putting(placement.PartitionID(rng.IntN(scannedPartitions)), id)
		prepare := r.preparing(0, 1, part)
		entry := []Command{put, prepare}
		if rng.IntN(2) == 0 {
			r.do(put)
			entry = entry[1:]
		}
		if rng.IntN(2) == 0 {
			r.written.reset(r.Applied(), r.Clock()+1)
		}
		vote := r.last(entry...).Txn
		conflict, err := r.Verify([]PartitionPart{{0, part}}, 1)
		if want := id == "a1"; err != nil || (vote.State == txn.VotedNo) != want || (conflict != nil) != want {
			t.Fatalf("turn %d, a write of %s: %+v, %+v, %v", turn, id, vote, conflict, err)
		}
		r.abort(prepare)
	}
}

func TestGroupRangeLocks(t *testing.T) {
	r := newSpreadReplica(t, scannedPartitions)
	write := txn.Write{Collection: 1, ID: "a1", Ops: []txn.Op{{Op: api.OpPut, Body: body(t, `{}`)}}}
	writer := r.preparing(3, 1, txn.Part{Writes: []txn.Write{write}})
	r.do(writer)
	if vote := r.last(r.preparing(0, 1, r.scanOf("a"))).Txn; vote.State != txn.VotedNo {
		t.Errorf("a scan beside an intent is %v", vote.State)
	}
	r.abort(writer)
	r.do(r.preparing(0, 1, r.scanOf("a")))
	if e := r.last(r.putting(4, "a2")).Wire.Error; e == nil || e.Code != api.CodeLocked {
		t.Errorf("another partition writes into a locked range: %v", e)
	}
	if e := r.last(r.putting(4, "b2")).Wire.Error; e != nil {
		t.Errorf("a write beside the range: %v", e)
	}
}

func TestGroupRangeBesideMoves(t *testing.T) {
	r := newSpreadReplica(t, scannedPartitions)
	fence := Command{Move: &Move{Partition: 5, Number: 1, Fence: &MoveFence{To: 4}}}
	scan := r.preparing(0, 1, r.scanOf(""))
	r.do(scan)
	if r.last(fence).Wire.Error == nil {
		t.Fatal("a partition leaves beside a scan")
	}
	r.abort(scan)
	// The fence takes a partition away. The new one restores their number, but is of a later epoch.
	for _, change := range []Command{fence, {Own: &Own{Epoch: 2, Partitions: []placement.PartitionID{9}}}} {
		r.do(change)
		if e := r.last(r.preparing(0, 1, r.scanOf(""))).Wire.Error; e == nil || e.Code != api.CodeStaleEpoch {
			t.Fatalf("with other partitions, a gateway with the old map gets %v", e)
		}
		if vote := r.last(r.preparing(0, 2, r.scanOf(""))).Txn; vote.State != txn.VotedNo {
			t.Fatalf("with other partitions, the vote is %v", vote.State)
		}
		if _, err := r.Verify([]PartitionPart{{0, r.scanOf("")}}, 1); err == nil {
			t.Fatal("with other partitions, a read is valid")
		}
	}
	current := r.scanOf("")
	current.Ranges[0].Group.Epoch = 2
	if vote := r.last(r.preparing(0, 2, current)).Txn; vote.State != txn.Prepared {
		t.Errorf("by the new map, the vote is %+v", vote)
	}
}
