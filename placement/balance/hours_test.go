package balance

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/placement"
)

// Three weeks of traffic. The requests of partition 0 come from a by day and from b by night. Those of partition 1
// come from the same location as in the hour before, with changes at any time. Those of partition 2 always come from
// b.
func TestHours(t *testing.T) {
	begin := time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC)
	places := []string{"/a", "/b"}
	daily := func(h int) int {
		if h%24 >= 8 && h%24 < 20 {
			return 0
		}
		return 1
	}
	wandering := func(h int) int { return h / 17 % 2 } // 17 hours here, 17 there: no week is like another
	m := NewMeter(3, time.Minute)
	var h Hours
	kept := map[string][]byte{}
	counted := [3][2]uint64{}
	step := func(hour int, half time.Duration) time.Time {
		at := begin.Add(time.Duration(hour)*time.Hour + half)
		for p, from := range [3]int{daily(hour), wandering(hour), 1} {
			counted[p][from] += 1000
		}
		r := &Report{Node: "n", Start: 1, Locations: places}
		for p := range counted {
			r.Partitions = append(r.Partitions, PartitionStats{Partition: placement.PartitionID(p), Led: true, From: counted[p][:], Reads: counted[p][0] + counted[p][1]})
		}
		r, err := ReadReport("n", r.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		m.Add(at, []*Report{r})
		h.observe(at, m)
		if name, b := h.Record(); b != nil {
			kept[name] = b
		}
		return at
	}
	right := func(h *Hours, hours ...int) (n [3]int) {
		for _, hour := range hours {
			// The first minute of an hour: nothing is known of it yet.
			names, likely := h.Predict(begin.Add(time.Duration(hour) * time.Hour))
			for p, from := range [3]int{daily(hour), wandering(hour), 1} {
				if n := likely[placement.PartitionID(p)]; n != nil && names[best(names, n)] == places[from] {
					continue
				}
				n[p]++
			}
		}
		return n
	}
	wrong := [3]int{}
	for hour := range 3 * week {
		if hour >= 2*week {
			for p, n := range right(&h, hour) {
				wrong[p] += n
			}
		}
		step(hour, 10*time.Minute)
		step(hour, 40*time.Minute)
	}
	// By the last hour alone, partition 0 would be wrong twice a day: 14 times.
	if wrong[0] != 0 || wrong[2] != 0 {
		t.Errorf("in a week of hours the guess was wrong %v times", wrong)
	}
	if wrong[1] > week/17+1 {
		t.Errorf("where no week is like another, the last hour is the better guess, and the guess was wrong %d times", wrong[1])
	}

	// All partitions have the same rate, whichever predictor they use.
	_, likely := h.Predict(begin.Add(3 * week * time.Hour))
	for p, n := range likely {
		if total(n) < 1600 || total(n) > 2000 { // the first report was only a baseline
			t.Errorf("partition %d has 2,000 requests an hour, and %v are predicted", p, n)
		}
	}

	// Another node goes on with what was recorded.
	var other Hours
	for _, b := range kept {
		if err := other.Load(b); err != nil {
			t.Fatal(err)
		}
	}
	if len(kept) < 3*week-2 || len(other.list) != len(h.list) {
		t.Errorf("%d hours were kept, and %d of %d are known again", len(kept), len(other.list), len(h.list))
	}
	if n := right(&other, 3*week-1); n[0] != 0 || n[2] != 0 {
		t.Errorf("another node guesses wrong: %v", n)
	}
}

func FuzzRecords(f *testing.F) {
	r := Report{
		Node: "n", Start: 7, Locations: []string{"eu/a"},
		Partitions: []PartitionStats{{Partition: 0, Led: true, Documents: 5, Bytes: 9, Reads: 1, Writes: 2, From: []uint64{3}}, {Partition: 9, Reads: 4, From: []uint64{0}}},
		Hot:        []Hot{{Partition: 9, Collection: 3, ID: "x", Share: 600}},
	}
	f.Add(r.Append(nil))
	f.Add([]byte{1, 5, 1, 2, '/', 'a', 1, 3, 7})
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := ReadReport("n", b); err == nil {
			if again, err := ReadReport("n", r.Append(nil)); err != nil || string(again.Append(nil)) != string(r.Append(nil)) {
				t.Errorf("%x is read as %+v, and that as %+v, %v", b, r, again, err)
			}
			m := NewMeter(10, time.Second)
			m.Add(time.Unix(1, 0), []*Report{r})
			m.Add(time.Unix(2, 0), []*Report{r})
			m.Loads()
		}
		var h Hours
		if h.Load(b) == nil {
			h.Predict(time.Unix(0, 0))
		}
	})
}
