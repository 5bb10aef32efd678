package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestWrittenRows: the list says what was written since an entry, or that it does not know.
func TestWrittenRows(t *testing.T) {
	var w writtenRows
	w.reset(10, 0)
	add := func(index uint64, keys ...string) {
		var b rowKeys
		for _, k := range keys {
			b.add([]byte("grup"+k), 1)
		}
		w.add(index, &b)
	}
	add(11, "a", "b")
	add(13, "a")
	add(14)
	for _, tc := range []struct {
		since      uint64
		key        string
		hit, known bool
	}{
		{9, "c", false, false}, {10, "b", true, true}, {11, "b", false, true}, {12, "a", true, true}, {13, "a", false, true}, {20, "a", false, true},
	} {
		hit, known := w.any(tc.since, func(k string) bool { return k == tc.key })
		if hit != tc.hit || known != tc.known {
			t.Errorf("%s since %d: %v, known %v", tc.key, tc.since, hit, known)
		}
	}
	for n := range uint64(maxWritten) {
		add(20+n, "x")
	}
	if _, known := w.any(12, func(string) bool { return false }); known {
		t.Error("the list knows of an entry whose rows it has dropped")
	}
	if hit, known := w.any(13, func(k string) bool { return k != "x" }); hit || !known {
		t.Error("the list has dropped more than it had to")
	}
	add(9000, strings.Repeat("long", maxWrittenBytes/4))
	if hit, known := w.any(8999, func(string) bool { return true }); !hit || !known {
		t.Error("one long row is not listed")
	}
	if len(w.rows) != 1 {
		t.Errorf("%d rows with %d bytes are listed", len(w.rows), w.size)
	}
}

// TestReadersFillMemory: what a reader has found in the engine is remembered, unless the document
// was written since.
func TestReadersFillMemory(t *testing.T) {
	r := newReplica(t, nil)
	r.shut()
	r.opts.NewestBytes = 64 << 10
	r.open()
	index := uint64(1)
	r.mustApply(mustEntry(t, 1, Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{1}}}))
	put := func(id string) {
		index++
		r.mustApply(mustEntry(t, index, Command{Time: hlc.Timestamp(index), Write: &Write{Partition: 1, Epoch: 1, Collection: 1, Item: api.WriteItem{
			Op: api.OpPut, ID: id, RequestID: request(index, index), Body: body(t, fmt.Sprintf(`{"text":%q}`, strings.Repeat("x", 1000))),
		}}}))
	}
	key := func(id string) ReadKey { return ReadKey{Partition: 1, Epoch: 1, Collection: 1, ID: id} }
	put("a")
	put("b")
	for range 2 {
		if _, err := r.Get(key("a"), At{}, true); err != nil {
			t.Fatal(err)
		}
	}
	if m, err := r.engine.Metrics(); err != nil || m.NewestHits != 1 {
		t.Errorf("%d reads of the second one were answered from memory (%v)", m.NewestHits, err)
	}

	old := r.Read(0, Footprint{Documents: []ReadKey{key("b"), key("a")}})
	defer old.Close()
	if _, err := old.Get(key("b"), 0); err != nil { // from the engine, as it is now
		t.Fatal(err)
	}
	put("a")
	for n := range 200 { // nothing remembers it
		put(fmt.Sprint("other", n))
	}
	if d, err := old.Get(key("a"), 0); err != nil || d.Version != 1 {
		t.Fatalf("version %d, %v: the test does not look at what it should", d.Version, err)
	}
	if d, err := r.Get(key("a"), At{}, true); err != nil || d.Version != 2 {
		t.Errorf("version %d, want 2 (%v)", d.Version, err)
	}
}
