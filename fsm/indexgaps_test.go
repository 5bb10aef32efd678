package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Scans skip the deleted entries that they begin with, and still find what is written among those later,
// and what was there at an earlier time.
func TestScansSkipDeletedEntries(t *testing.T) {
	for seed := range uint64(4) {
		rng, r, n := rand.New(rand.NewPCG(seed, 0)), newReplica(t, nil), uint64(0)
		apply := func(commands ...Command) {
			n++
			r.mustApply(mustEntry(t, n, commands...))
		}
		apply(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
		apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
		apply(Command{BuildIndex: r.NextBuild()})
		put := func(id string, value int) {
			item := api.WriteItem{RequestID: request(n+1, n), Op: api.OpPut, ID: id, Body: body(t, fmt.Sprintf(`{"n":%d}`, value))}
			apply(Command{Time: hlc.Timestamp(n + 1), Write: &Write{Partition: 0, Epoch: 1, Collection: 1, Item: item}})
		}
		of := Footprint{Ranges: []Range{{Collection: 1}}}
		scan := func(s Snapshot, reverse bool, most int) (ids []string, rows uint64) {
			defer s.Close()
			usable, _, err := s.Indexes(0)
			if err == nil {
				err = s.Entries(0, &usable[0], index.All, reverse, func(e IndexEntry) bool {
					ids = append(ids, fmt.Sprintf("%s %x", e.ID(), e.Key))
					return len(ids) < most
				})
			}
			if err != nil {
				t.Fatal(err)
			}
			return ids, s.Cost().Rows
		}
		// Two counters approach each other, and leave deleted entries at both ends of the index.
		const turns = 300
		history := map[hlc.Timestamp][]string{}
		var times []hlc.Timestamp
		for i := range turns {
			put("up", i)
			put("down", 2*turns-i)
			if rng.IntN(10) == 0 {
				put("stray", []int{turns, rng.IntN(2 * turns)}[rng.IntN(2)])
			}
			now, _ := scan(r.Read(0, of), false, 3) // which uses no gaps
			history[r.Clock()], times = now, append(times, r.Clock())
			earlier := times[rng.IntN(len(times))]
			for _, reverse := range []bool{false, true} {
				for _, tc := range []struct {
					from Snapshot
					want []string
				}{{r.Glance(of), now}, {r.Read(r.Clock(), of), now}, {r.Read(earlier, of), history[earlier]}} {
					got, _ := scan(tc.from, reverse, 3)
					if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(tc.want))) {
						t.Fatalf("seed %d, turn %d, reverse %v: got %q, want %q", seed, i, reverse, got, tc.want)
					}
				}
			}
		}
		put("stray", turns)
		for _, reverse := range []bool{false, true} {
			scan(r.Read(r.Clock(), of), reverse, 1)
			if _, rows := scan(r.Read(r.Clock(), of), reverse, 1); rows > turns/3 {
				t.Errorf("seed %d, reverse %v: the first entry takes %d rows", seed, reverse, rows)
			}
		}
	}
}
