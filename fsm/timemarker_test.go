package fsm

import (
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/txn/hlc"
)

// Time markers stay few, and there is one close to any age.
func TestMomentsAreThinned(t *testing.T) {
	const step = 10 * time.Minute
	var list []TimeMarker
	for n := 1; n <= 6*24*90; n++ { // three months
		before := slices.Clone(list)
		next := addTimeMarker(list, TimeMarker{Elapsed: time.Duration(n) * step, Clock: hlc.Timestamp(n)})
		if !slices.Equal(before, list) {
			t.Fatal("the list that readers have was changed")
		}
		list = next
	}
	if len(list) > 400 {
		t.Errorf("%d moments of three months", len(list))
	}
	now := list[len(list)-1].Elapsed
	for i := 1; i < len(list); i++ {
		if gap, age := list[i].Elapsed-list[i-1].Elapsed, now-list[i].Elapsed; gap > max(step, age/markerPrecision) {
			t.Errorf("between %v and %v ago there is nothing", age, age+gap)
		}
	}
	if list[0].Elapsed != step {
		t.Errorf("the oldest is of %v", list[0].Elapsed)
	}
	if got := addTimeMarker(list, TimeMarker{Elapsed: now, Clock: 1 << 60}); !slices.Equal(got, list) {
		t.Error("a moment that is not later was taken")
	}
}

func TestMomentsRow(t *testing.T) {
	list := []TimeMarker{
		{Elapsed: time.Second, Clock: 7, NewestRequest: 9}, {Elapsed: time.Hour, Clock: 8, NewestRequest: 1 << 63},
	}
	row := appendTimeMarkers(nil, list)
	got, err := decodeTimeMarkers(row)
	if err != nil || !slices.Equal(got, list) {
		t.Errorf("%v, %v", got, err)
	}
	for name, bad := range map[string][]byte{"empty": {}, "torn": row[:len(row)-1], "after 300 years": append([]byte{1, 1}, row[2:]...), "newer": append([]byte{2}, row[1:]...), "format 0": append([]byte{0}, row[1:]...)} {
		if _, err := decodeTimeMarkers(bad); err == nil {
			t.Errorf("%s: it is read", name)
		}
	}
}
