package fsm

import (
	"fmt"
	"runtime"
	"testing"
	"weak"
)

// The memory of a copy is limited, and that of a view is not. So a copy must not keep the view of its last search.
func TestResidentsKeepNoViews(t *testing.T) {
	m := newReplica(t, nil).Machine
	var views []weak.Pointer[view]
	for i := range 20 {
		v := m.view.Load().clone()
		m.view.Store(v)
		views = append(views, weak.Make(v))
		m.residentOf(fmt.Sprintf("term %02d", i), false, nil)
	}
	runtime.GC()
	for i, v := range views[:len(views)-1] {
		if v.Value() != nil {
			t.Fatalf("view %d is retained", i)
		}
	}

	if _, fresh := m.residentOf("term 00", false, nil); fresh != nil {
		t.Error("a copy is built again although the group has the same partitions")
	}
	moved := m.view.Load().clone()
	moved.since[1]++
	m.view.Store(moved)
	for _, term := range []string{"term 00", "term 01"} {
		if _, fresh := m.residentOf(term, false, nil); fresh == nil {
			t.Errorf("the copy of %s is kept although a partition has arrived", term)
		}
	}
}
