package live

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/scan"
)

func rowOf(id string, key byte, version uint64) *row {
	x := &row{&entry{Position: scan.Position{Key: []byte{key}, ID: id}}, api.Document{ID: id, Version: version}}
	x.digest = new(liveQuery).digestOf(x)
	return x
}

func resultOf(rows []*row) *result {
	r := newResult(&liveQuery{find: &api.FindRequest{}}, nil)
	for _, x := range rows {
		r.put(x)
	}
	return r
}

// The patches turn the old list into the new one, with one patch for each document that differs.
func TestDiff(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	ops := map[api.LiveOp]int{}
	for range 500 {
		var before, after []*row
		differing := 0
		for i := range rng.IntN(30) {
			old := rowOf(fmt.Sprint(i), byte(rng.IntN(10)), 1)
			now := []*row{old, old, nil, rowOf(old.ID, old.Key[0], 2), rowOf(old.ID, byte(rng.IntN(10)), 2)}[rng.IntN(5)]
			if now != nil && rng.IntN(5) == 0 {
				old = nil
			}
			if before, after = append(before, old), append(after, now); old != now {
				differing++
			}
		}
		sorted := func(rows []*row) []*row {
			rows = slices.DeleteFunc(rows, func(x *row) bool { return x == nil })
			slices.SortFunc(rows, func(a, b *row) int { return a.Compare(b.Position) })
			return rows
		}
		before, after = sorted(before), sorted(after)
		var list []api.Document
		for _, x := range before {
			list = append(list, x.doc)
		}
		r := resultOf(before)
		from := r.snapshot().entries
		for _, x := range before {
			if !slices.Contains(after, x) {
				r.delete(x.Position)
			}
		}
		for _, x := range after {
			if !slices.Contains(before, x) {
				r.put(x)
			}
		}
		if rng.IntN(4) == 0 { // a result that was read again shares nothing with the baseline
			r = resultOf(after)
		}
		patches := diff(from, r.snapshot(), 0, false)
		for _, p := range patches {
			ops[p.Op]++
			if p.Op != api.LiveEnter {
				if list[p.From].ID != p.Doc.ID {
					t.Fatalf("%+v removes %s", p, list[p.From].ID)
				}
				list = slices.Delete(list, int(p.From), int(p.From)+1)
			}
			if p.Op != api.LiveLeave {
				list = slices.Insert(list, int(p.To), p.Doc)
			}
		}
		same := func(d api.Document, x *row) bool { return d.ID == x.ID && d.Version == x.doc.Version }
		if !slices.EqualFunc(list, after, same) || len(patches) != differing {
			t.Fatalf("%d patches for %d differences give %v", len(patches), differing, list)
		}
	}
	if len(ops) != 4 {
		t.Errorf("kinds of patches: %v", ops)
	}
}

func TestPaginate(t *testing.T) {
	large := api.LiveUpdate{Query: 1, Reset: true, Expired: true, Digest: 7}
	for i := range 3 * api.MaxItems {
		large.Patches = append(large.Patches, api.LivePatch{Op: api.LiveEnter, To: uint32(i)})
	}
	large.Patches[5].Doc.Body = bytes.Repeat([]byte{1}, 3*pageBytes)
	var pages []*api.LivePage
	whole := &api.LivePage{Set: 2, Time: 3, Updates: []api.LiveUpdate{large, {Query: 2, Reset: true}}}
	last, err := paginate(whole, func(m api.Message) error {
		pages = append(pages, m.(*api.LivePage))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	next, resets := uint32(0), 0
	for _, page := range append(pages, last) {
		for _, u := range page.Updates {
			if page.Set != 2 || page.Time != 3 || len(u.Patches) > api.MaxItems || u.Query == 1 && u.Reset != (next == 0) {
				t.Fatalf("a page of set %d at %d has %d patches after %d, reset %v", page.Set, page.Time, len(u.Patches), next, u.Reset)
			}
			for _, p := range u.Patches {
				if p.To != next {
					t.Fatalf("patch %d comes in place of %d", p.To, next)
				}
				next++
			}
			if u.Reset {
				resets++
			}
		}
	}
	if int(next) != len(large.Patches) || resets != 2 || len(pages[0].Updates[0].Patches) != 6 {
		t.Errorf("%d patches and %d resets in %d pages", next, resets, len(pages)+1)
	}
}

func TestPauseAfter(t *testing.T) {
	quiet, saturated := pauseAfter(4*time.Millisecond, 10, 2), pauseAfter(200*time.Millisecond, 2000, 2)
	if afterElection := pauseAfter(time.Minute, 10, 2); quiet > 2*time.Millisecond || saturated != maxPause || afterElection > 50*time.Millisecond {
		t.Errorf("%s on a quiet node, %s on a saturated one, %s after an election", quiet, saturated, afterElection)
	}
}

// Frozen windows keep their entries, whatever happens to the tree afterwards.
func TestFrozenWindows(t *testing.T) {
	rng := rand.New(rand.NewPCG(2, 2))
	var order tree
	var model []*entry
	frozen := map[*node][]*entry{}
	for range 2000 {
		e := rowOf(fmt.Sprint(rng.IntN(200)), 0, 1).entry
		if i, found := order.search(e.Position); found != nil {
			order.delete(i)
			model = slices.Delete(model, i, i+1)
		} else {
			order.insert(i, e)
			model = slices.Insert(model, i, e)
		}
		if rng.IntN(10) == 0 {
			from, count := rng.IntN(len(model)+1), rng.IntN(200)
			frozen[order.freeze(from, count)] = slices.Clone(model[from:min(from+count, len(model))])
		}
	}
	for window, want := range frozen {
		var got []*entry
		var digest uint64
		for e := range edits(nil, window) {
			got = append(got, e.entry)
			digest += e.digest
		}
		sorted := slices.IsSortedFunc(got, func(a, b *entry) int { return a.Compare(b.Position) })
		if sums := window.sums(); !slices.Equal(got, want) || !sorted || sums.count != len(want) || sums.digest != digest {
			t.Fatalf("a window of %d entries has %d, and the sums %+v", len(want), len(got), sums)
		}
	}
}
