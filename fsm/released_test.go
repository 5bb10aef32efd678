package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// releasedDigests are the digests that commit 0153f17 computes for the entries of TestReleased. This file runs in its
// tree as well.
var releasedDigests = [...]uint64{0x37d11b39936f79af, 0x6c6162805c73ada6, 0xbce8d5d2c27b82fb, 0x237b775f40b5f8ed}

// At cluster level 1, entries have the same effects and results as in the released build. The digest covers both.
func TestReleased(t *testing.T) {
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 153))
		r := newReplica(t, nil)
		r.mustApply(mustEntry(t, 1, Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0, 1}}}))
		ids := []string{"a", "b", "é", "a\x00", "", "\xf8 5", "\xff", strings.Repeat("x", 512)}
		met := map[api.Code]int{}
		for index := uint64(2); index < 1500; index++ {
			now := hlc.Timestamp(index * 10)
			id, p := ids[rng.IntN(len(ids))], placement.PartitionID(rng.IntN(2))
			op := []api.WriteOp{api.OpPut, api.OpInsert, api.OpUpsert, api.OpUpdate, api.OpUpdate, api.OpUpdate, api.OpDelete}[rng.IntN(7)]
			var b doc.Raw
			switch op {
			case api.OpPut, api.OpInsert:
				b = releasedFields(t, rng, 3)
			case api.OpUpdate, api.OpUpsert:
				b = releasedUpdate(t, rng)
			}
			most := []uint32{0, 0, 60}[rng.IntN(3)]
			c := Command{Time: now}
			if rng.IntN(4) == 0 {
				w := txn.Write{Collection: 1, ID: id, MaxBytes: most, Ops: []txn.Op{{Op: op, Body: b}}}
				x := txn.ID(request(uint64(now), index))
				c.Txn = &Txn{ID: x, Partition: p, Epoch: 1, Commit: &Commit{Parts: []PartitionPart{{p, txn.Part{Writes: []txn.Write{w}}}}}}
			} else {
				c.Write = &Write{Partition: p, Epoch: 1, Collection: 1, MaxBytes: most, Item: api.WriteItem{RequestID: request(uint64(now), index), Op: op, ID: id, Body: b, ReturnDoc: rng.IntN(2) == 0}}
			}
			res := r.mustApply(mustEntry(t, index, c))[0][0]
			switch {
			case res.Wire.Error != nil:
				met[res.Wire.Error.Code]++
			case res.Txn != nil && res.Txn.Conflict != nil:
				met[res.Txn.Conflict.Code]++
			default:
				met[api.CodeOK]++
			}
		}
		for _, code := range []api.Code{api.CodeOK, api.CodeBadID, api.CodeBadUpdate, api.CodeUpdateFailed, api.CodeDocumentTooLarge, api.CodeNotFound} {
			if met[code] < 5 {
				t.Errorf("seed %d: only %d answers have code %d: %v", seed, met[code], code, met)
			}
		}
		if got := r.Stats().Digest; seed >= uint64(len(releasedDigests)) || got != releasedDigests[seed] {
			t.Errorf("seed %d: the digest is %#016x", seed, got)
		}
	}
}

func releasedValue(rng *rand.Rand, depth int) any {
	switch rng.IntN(12) {
	case 0:
		return nil
	case 1, 2, 3:
		return int64(rng.IntN(9) - 3)
	case 4:
		return float64(rng.IntN(9)) / 2
	case 5:
		return []int64{1<<31 - 1, 1 << 31, 1 << 53, 1<<63 - 1, -1 << 63}[rng.IntN(5)]
	case 6:
		return strings.Repeat("s", rng.IntN(40))
	case 7:
		return rng.IntN(2) == 0
	}
	if depth == 0 {
		return []byte{byte(rng.IntN(3))}
	}
	if rng.IntN(2) == 0 {
		list := make([]any, rng.IntN(5))
		for i := range list {
			list[i] = releasedValue(rng, depth-1)
		}
		return list
	}
	d := doc.D{}
	for range rng.IntN(5) {
		d[releasedName(rng)] = releasedValue(rng, depth-1)
	}
	return d
}

func releasedName(rng *rand.Rand) string {
	return []string{"a", "b", "c", "l", "n", "0", "2", "10"}[rng.IntN(8)]
}

func releasedFields(t *testing.T, rng *rand.Rand, depth int) doc.Raw {
	d := doc.D{}
	for range 1 + rng.IntN(6) {
		d[releasedName(rng)] = releasedValue(rng, depth)
	}
	raw, err := doc.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func releasedUpdate(t *testing.T, rng *rand.Rand) doc.Raw {
	u := doc.D{}
	for range 1 + rng.IntN(4) {
		path := releasedName(rng)
		for range rng.IntN(3) {
			path += "." + releasedName(rng)
		}
		if rng.IntN(40) == 0 {
			path = []string{"_id", "__v", "$_version", "$x", "a..b"}[rng.IntN(5)]
		}
		op := []string{"$set", "$set", "$set", "$unset", "$inc", "$mul", "$min", "$max", "$push", "$addToSet", "$pull", "$pop", "$rename", "$currentDate", "$setOnInsert"}[rng.IntN(15)]
		value := releasedValue(rng, 1)
		switch op {
		case "$inc", "$mul":
			value = []any{int64(2), int64(-1), 0.5, int64(1 << 40)}[rng.IntN(4)]
		case "$pop":
			value = int64(1)
		case "$rename":
			value = releasedName(rng)
		case "$currentDate":
			value = []any{true, doc.D{"$type": "date"}, doc.D{"$type": "timestamp"}}[rng.IntN(3)]
		case "$push":
			value = []any{value, doc.D{"$each": []any{value, int64(3)}, "$sort": int64(-1)}, doc.D{"$each": []any{value}, "$sort": doc.D{"a": int64(-1)}, "$slice": int64(3)},
				doc.D{"$each": []any{}, "$sort": doc.D{"a": int64(1), "b": int64(1)}}}[rng.IntN(4)]
		}
		if u[op] == nil {
			u[op] = doc.D{}
		}
		u[op].(doc.D)[path] = value
	}
	raw, err := doc.Marshal(u)
	if err != nil {
		t.Fatal(fmt.Errorf("%v: %w", u, err))
	}
	return raw
}
