package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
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
				}{{r.OptimisticRead(of), now}, {r.Read(r.Clock(), of), now}, {r.Read(earlier, of), history[earlier]}} {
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

// jobReplica has the collection 1 with the index 7, in which job i has the key i.
type jobReplica struct {
	*replica
	t                 *testing.T
	entries, requests uint64
}

func newJobReplica(t *testing.T) *jobReplica {
	r := &jobReplica{replica: newReplica(t, nil), t: t}
	r.do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}}, Command{Raise: &Raise{To: placement.Level2}})
	return r
}

func (r *jobReplica) do(commands ...Command) {
	r.entries++
	r.mustApply(mustEntry(r.t, r.entries, commands...))
}

func (r *jobReplica) createIndex() {
	r.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 7, Spec: workIndexes[0]}}}})
	for b := r.NextBuild(); b != nil; b = r.NextBuild() {
		r.do(Command{BuildIndex: b})
	}
}

// write puts or deletes n jobs.
func (r *jobReplica) write(op api.WriteOp, first, n int) {
	var commands []Command
	for i := first; i < first+n; i++ {
		r.requests++
		item := api.WriteItem{RequestID: request(r.requests, r.requests), Op: op, ID: fmt.Sprintf("%05d", i)}
		if op == api.OpPut {
			item.Body = body(r.t, fmt.Sprintf(`{"n":%d}`, i))
		}
		commands = append(commands, Command{Time: hlc.Timestamp(r.requests), Write: &Write{Partition: 0, Epoch: 1, Collection: 1, Item: item}})
	}
	for some := range slices.Chunk(commands, MaxCommands) {
		r.do(some...)
	}
}

var allJobs = Footprint{Ranges: []Range{{Collection: 1, Partitions: []placement.PartitionID{0}}}}

// scanJobs returns the IDs by the index, by the index in reverse, and by the documents.
func (r *jobReplica) scanJobs(s Snapshot) (ids [3][]string, rows uint64) {
	defer s.Close()
	usable, _, err := s.Indexes(0)
	for i := 0; i < 2 && err == nil; i++ {
		err = s.Entries(0, &usable[0], index.All, i == 1, func(e IndexEntry) bool {
			ids[i] = append(ids[i], e.ID())
			return true
		})
	}
	if err == nil {
		err = s.Iterate(0, "", false, func(d api.Document) bool {
			ids[2] = append(ids[2], d.ID)
			return true
		})
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return ids, s.Cost().Rows
}

// Gaps anywhere in an index or a collection hide nothing: not from earlier timestamps, and not if they are
// written into while the scan that finds them is open.
func TestScansSkipDeletedRuns(t *testing.T) {
	const jobs = 200
	for seed := range uint64(2) {
		rng, r := rand.New(rand.NewPCG(seed, 0)), newJobReplica(t)
		r.createIndex()
		r.write(api.OpPut, 0, jobs)
		history := map[hlc.Timestamp][3][]string{}
		var times []hlc.Timestamp
		for turn := range 50 {
			check := func(s Snapshot, at hlc.Timestamp) {
				if got, _ := r.scanJobs(s); fmt.Sprint(got) != fmt.Sprint(history[at]) {
					t.Fatalf("seed %d, turn %d: got %q, want %q", seed, turn, got, history[at])
				}
			}
			record := func() hlc.Timestamp {
				history[r.Clock()], _ = r.scanJobs(r.Read(0, allJobs)) // which uses no gaps
				times = append(times, r.Clock())
				return r.Clock()
			}
			r.write(api.OpDelete, rng.IntN(jobs), rng.IntN(60))
			before := record()
			open := r.Read(before, allJobs)
			if _, _, err := open.Indexes(0); err != nil { // it pins the state
				t.Fatal(err)
			}
			r.write(api.OpPut, rng.IntN(jobs), 1+rng.IntN(2)*rng.IntN(20))
			check(open, before)
			now, earlier := record(), times[rng.IntN(len(times))]
			check(r.Read(now, allJobs), now)
			check(r.OptimisticRead(allJobs), now)
			check(r.Read(earlier, allJobs), earlier)
		}
	}
}

// A job costs as many rows after 2,500 others as after 50, also with an open job before the finished ones.
func TestQueueCostIsConstant(t *testing.T) {
	r := newJobReplica(t)
	r.createIndex()
	r.write(api.OpPut, 0, 1)
	next := 1
	rowsAfter := func(finished int) (rows uint64) {
		r.write(api.OpPut, next, finished)
		r.write(api.OpDelete, next, finished)
		next += finished
		r.scanJobs(r.Read(r.Clock(), allJobs))
		for range 2 * 16 {
			r.write(api.OpPut, next, 1)
			at := r.Clock()
			_, scanned := r.scanJobs(r.Read(at, allJobs))
			changed, validated := r.searchJobs(0, 1<<20, at)
			if changed {
				t.Fatal("nothing was written since the search")
			}
			rows += scanned + validated
			r.write(api.OpDelete, next, 1)
			next++
		}
		return rows
	}
	if early, late := rowsAfter(50), rowsAfter(2500); late > early*5/4 {
		t.Errorf("32 jobs examine %d rows at first, and %d later", early, late)
	}
}

// searchJobs validates a search of the keys from first to last, and compares the result with the stored rows.
func (r *jobReplica) searchJobs(first, last int, at hlc.Timestamp) (changed bool, rows uint64) {
	from, _ := index.Compared(index.GreaterOrEqual, doc.AppendInt(nil, int64(first)))
	to, _ := index.Compared(index.LessOrEqual, doc.AppendInt(nil, int64(last)))
	keys := index.Intersect(from, to)
	search := &txn.Range{Collection: 1, Index: 7, From: string(keys.From), To: string(keys.To), At: at}
	reader, err := r.reader()
	if err != nil {
		r.t.Fatal(err)
	}
	defer reader.Close()
	conflict, err := r.searchChanged(r.view.Load(), func() (*mvcc.Reader, error) { return reader, nil }, search)
	if err != nil {
		r.t.Fatal(err)
	}
	rows = reader.Keys
	start, end := searchSpan(r.group, search)
	if younger, err := reader.FirstNewer(start, end, at); err != nil || (younger != nil) != (conflict != nil) {
		r.t.Fatalf("keys %d to %d since %d: conflict %v, but the rows say %q, %v", first, last, at, conflict, younger, err)
	}
	return conflict != nil, rows
}

// Every replica validates a search as its rows do, whatever its list of written rows has.
func TestSearchValidatedByList(t *testing.T) {
	rng, r := rand.New(rand.NewPCG(1, 0)), newJobReplica(t)
	check := func() {
		for range 200 {
			first := rng.IntN(200)
			r.searchJobs(first, first+rng.IntN(10), r.Clock()-hlc.Timestamp(rng.Uint64N(min(uint64(r.Clock()), 10<<rng.IntN(10)))))
		}
	}
	r.write(api.OpPut, 0, 100)
	r.createIndex() // its entries are not listed
	check()
	r.write(api.OpPut, 100, 100)
	r.write(api.OpDelete, 50, 100)
	check()
	if err := r.load(); err != nil { // as after a restart
		t.Fatal(err)
	}
	check()
	r.write(api.OpPut, 60, 50)
	r.write(api.OpPut, 1000, maxWritten/2)
	check()
}
