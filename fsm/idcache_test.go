package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// spreadReplica has the collection 1 in many partitions.
type spreadReplica struct {
	*jobReplica
	of Footprint
}

func newSpreadReplica(t *testing.T, partitions int) *spreadReplica {
	r := &spreadReplica{jobReplica: &jobReplica{replica: newReplica(t, nil), t: t}}
	all := make([]placement.PartitionID, partitions)
	for i := range all {
		all[i] = placement.PartitionID(i)
	}
	r.of = Footprint{Ranges: []Range{{Collection: 1, Partitions: all, Epoch: 1}}}
	r.do(Command{Own: &Own{Epoch: 1, Partitions: all}}, Command{Raise: &Raise{To: placement.LatestLevel}})
	return r
}

// spreadID returns IDs of which some are prefixes of others, or end with a zero byte.
func spreadID(n int) string { return fmt.Sprintf("%04d", n/3) + []string{"", "\x00", "a"}[n%3] }

func (r *spreadReplica) write(op api.WriteOp, numbers ...int) {
	for some := range slices.Chunk(numbers, MaxCommands) {
		var commands []Command
		for _, n := range some {
			r.requests++
			item := api.WriteItem{RequestID: request(r.requests, r.requests), Op: op, ID: spreadID(n)}
			if op == api.OpPut {
				item.Body = body(r.t, `{}`)
			}
			p := placement.PartitionID(n * 7919 % len(r.of.Ranges[0].Partitions))
			commands = append(commands, Command{Time: hlc.Timestamp(r.requests), Write: &Write{Partition: p, Epoch: 1, Collection: 1, Item: item}})
		}
		r.do(commands...)
	}
}

func firstIDs(t *testing.T, s Snapshot, after string, reverse bool, most int) (ids []string, rows uint64) {
	t.Helper()
	defer s.Close()
	err := s.Iterate(0, after, reverse, func(d api.Document) bool {
		ids = append(ids, d.ID)
		return len(ids) < most
	})
	if err != nil {
		t.Fatal(err)
	}
	return ids, s.Cost().Rows
}

// compareScans checks an optimistic scan against one that uses no cache.
func compareScans(t *testing.T, m *Machine, of Footprint, after string, reverse bool, most int) {
	t.Helper()
	want, _ := firstIDs(t, m.Read(0, of), after, reverse, most)
	if got, _ := firstIDs(t, m.OptimisticRead(of), after, reverse, most); !slices.Equal(got, want) {
		t.Fatalf("after %q, reverse %v: got %q, want %q", after, reverse, got, want)
	}
}

func TestCachedIDs(t *testing.T) {
	const documents = 900
	for seed := range uint64(4) {
		rng, r := rand.New(rand.NewPCG(seed, 0)), newSpreadReplica(t, 5)
		r.write(api.OpPut, rng.Perm(documents)[:documents/2]...)
		for turn := range 200 {
			if turn%10 == 0 {
				r.ids.reset(r.Clock())
			}
			after, reverse := spreadID(rng.IntN(documents)), rng.IntN(2) == 0
			if rng.IntN(5) == 0 {
				after = ""
			}
			early := r.OptimisticRead(r.of) // it caches IDs of a state from before the writes
			if err := early.open(); err != nil {
				t.Fatal(err)
			}
			hot := rng.IntN(documents)
			r.write(api.OpPut, hot, hot, hot, hot, hot)
			r.write(api.OpPut, rng.Perm(documents)[:5]...)
			r.write(api.OpDelete, rng.Perm(documents)[:5]...)
			firstIDs(t, early, after, reverse, rng.IntN(100))
			compareScans(t, r.Machine, r.of, after, reverse, 1+rng.IntN(200))
		}
	}
}

// A scan that begins just before cached IDs does not read those again.
func TestCachedIDsFillGaps(t *testing.T) {
	for step, reverse := range map[int]bool{-10: false, 10: true} {
		r := newSpreadReplica(t, 31)
		r.write(api.OpPut, rand.New(rand.NewPCG(1, 1)).Perm(2000)...)
		firstIDs(t, r.OptimisticRead(r.of), spreadID(1000), reverse, 20)
		if _, rows := firstIDs(t, r.OptimisticRead(r.of), spreadID(1000+step), reverse, 20); rows > 40 {
			t.Errorf("reverse %v: 20 documents take %d rows", reverse, rows)
		}
		compareScans(t, r.Machine, r.of, spreadID(1000+2*step), reverse, 50)
	}
}

// A repeated scan reads its documents and nothing else, in whatever number of partitions. An empty partition
// costs no seek at a timestamp.
func TestCachedIDsSaveSeeks(t *testing.T) {
	r := newSpreadReplica(t, 271)
	r.write(api.OpPut, rand.New(rand.NewPCG(1, 1)).Perm(3000)...)
	for _, reverse := range []bool{false, true} {
		firstIDs(t, r.OptimisticRead(r.of), "", reverse, 20)
		r.write(api.OpPut, 3000)
		if _, rows := firstIDs(t, r.OptimisticRead(r.of), "", reverse, 20); rows != 20 {
			t.Errorf("reverse %v: 20 documents take %d rows", reverse, rows)
		}
	}
	view := r.OptimisticRead(r.of)
	firstIDs(t, view, "", false, 20)
	if spans := len(view.ReadSet().spans); spans != 1 {
		t.Errorf("the scan is validated with %d spans", spans)
	}
	r.do(Command{Drop: &Drop{Collection: 1}})
	if bytes := r.engine.IDMemory().Bytes(); bytes != 0 {
		t.Errorf("%d bytes are reserved after the drop", bytes)
	}
}

func TestCachedIDsAfterMoves(t *testing.T) {
	for seed := range uint64(3) {
		m := newMover(t, seed)
		check := func() {
			for _, g := range m.groups {
				_, owned := g.Owned()
				for c := placement.CollectionID(1); c <= 3 && len(owned) > 0; c++ {
					if g.readable(c) == nil {
						compareScans(t, g.Machine, Footprint{Ranges: []Range{{Collection: c, Partitions: owned}}}, "", false, 200)
					}
				}
			}
		}
		for i := range m.groups {
			m.apply(i, Command{Raise: &Raise{To: placement.Level4}})
		}
		m.work(60)
		for i := range 2 * workPartitions {
			m.move(placement.PartitionID(i%workPartitions), 0)
			check()
		}
	}
}

// A partition that has left has no counts, but a scan that began before must still read it.
func TestScanAfterPartitionLeft(t *testing.T) {
	r := newSpreadReplica(t, 2)
	r.write(api.OpPut, 0, 1)
	s := r.Read(r.Clock(), r.of)
	if _, err := s.(*snapshot).scan(0); err != nil {
		t.Fatal(err)
	}
	r.do(Command{Time: r.Clock(), Move: &Move{Partition: 1, Number: 1, Fence: &MoveFence{To: 2}}})
	if ids, _ := firstIDs(t, s, "", false, 10); len(ids) != 2 {
		t.Errorf("the scan takes partition 1 for empty: %q", ids)
	}
}

// A short scan at a timestamp returns the documents of then, also if writes arrive while it runs.
func TestCachedIDsAtTimestamp(t *testing.T) {
	const documents = 3000
	rng, r := rand.New(rand.NewPCG(1, 0)), newSpreadReplica(t, 101)
	r.write(api.OpPut, rng.Perm(documents)[:documents/2]...)
	short := Footprint{Ranges: slices.Clone(r.of.Ranges)}
	short.Ranges[0].Expected = 20
	firstIDs(t, r.Read(r.Clock(), short), "", false, 20)
	if _, rows := firstIDs(t, r.Read(r.Clock(), short), "", false, 20); rows != 20 {
		t.Errorf("20 documents take %d rows", rows)
	}
	for range 100 {
		at, after, reverse, most := r.Clock(), spreadID(rng.IntN(documents)), rng.IntN(2) == 0, 1+rng.IntN(200)
		want, _ := firstIDs(t, r.Read(at, r.of), after, reverse, most)
		r.write(api.OpPut, rng.Perm(documents)[:50]...)
		var got []string
		s, deleteAt := r.Read(at, short), rng.IntN(100)
		err := s.Iterate(0, after, reverse, func(d api.Document) bool {
			if len(got) == deleteAt {
				r.write(api.OpDelete, rng.Perm(documents)[:50]...)
			}
			got = append(got, d.ID)
			return len(got) < most
		})
		s.Close()
		again, _ := firstIDs(t, r.Read(at, short), after, reverse, most)
		if err != nil || !slices.Equal(got, want) || !slices.Equal(again, want) {
			t.Fatalf("got %q and %q, want %q; %v", got, again, want, err)
		}
	}
}

// The build of a unique index reads without an epoch, also after a rename has bound the collection to a later one.
func TestShortScanOfABoundCollection(t *testing.T) {
	r := newSpreadReplica(t, 101)
	r.write(api.OpPut, rand.New(rand.NewPCG(1, 0)).Perm(200)...)
	r.do(Command{Raise: &Raise{To: placement.LatestLevel}})
	r.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Bound: 9}})
	own := Footprint{Ranges: []Range{{Collection: 1, Expected: 20}}}
	if ids, _ := firstIDs(t, r.Read(0, own), "", false, 20); len(ids) != 20 {
		t.Errorf("the scan has found %q", ids)
	}
}
