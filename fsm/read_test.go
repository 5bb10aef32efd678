package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// ScanSpec says which page of a range a test reads.
type ScanSpec struct {
	Collection placement.CollectionID
	Prefix     string
	After      string
	Reverse    bool
	Limit      int // documents; 0: 1000
	MaxBytes   int // of IDs and bodies, the last document may pass it; 0: 4 MiB
	At         hlc.Timestamp
	NoBody     bool
	Partitions []placement.PartitionID
	Epoch      placement.Epoch
}

func (m *Machine) readRange(s *ScanSpec) Snapshot {
	return m.Read(s.At, Footprint{Ranges: []Range{{Collection: s.Collection, Prefix: s.Prefix, Partitions: s.Partitions, Epoch: s.Epoch}}})
}

// Scan reads a page by a snapshot; more says that there are others beyond it.
func (m *Machine) Scan(s ScanSpec) (docs []api.Document, more bool, cost Cost, err error) {
	snap := m.readRange(&s)
	defer snap.Close()
	limit, most, size := cmp.Or(s.Limit, defaultPage), cmp.Or(s.MaxBytes, defaultPageBytes), 0
	err = snap.Iterate(0, s.After, s.Reverse, func(d api.Document) bool {
		if len(docs) == limit || size >= most {
			more = true
			return false
		}
		if d.Body = bytes.Clone(d.Body); s.NoBody {
			d.Body = nil
		}
		size += len(d.ID) + len(d.Body)
		docs = append(docs, d)
		return true
	})
	return docs, more, snap.Cost(), err
}

// CountPrefix counts by reading, also what has a kept count.
func (m *Machine) CountPrefix(s ScanSpec) (n uint64, cost Cost, err error) {
	snap := m.readRange(&s)
	defer snap.Close()
	if s.Prefix != "" || s.At != 0 {
		n, _, err = snap.Count(0)
		return n, snap.Cost(), err
	}
	scan, err := snap.(*snapshot).scan(0)
	if err == nil {
		n, err = snap.(*snapshot).reader.Count(scan)
	}
	return n, snap.Cost(), err
}

// History lists versions by a snapshot.
func (m *Machine) History(k ReadKey, before uint64, limit int, noBody bool) ([]api.Document, bool, error) {
	s := m.Read(0, Footprint{Documents: []ReadKey{k}})
	defer s.Close()
	return s.History(k, before, limit, noBody)
}

// GetMany is Visit with copies.
func (m *Machine) GetMany(keys []ReadKey, at At, noBody bool, fn func(i int, d api.Document, err error)) error {
	return m.Visit(keys, at, noBody, func(i int, d api.Document, err error) {
		d.Body = bytes.Clone(d.Body)
		fn(i, d, err)
	})
}

// Visit reads documents by a snapshot of their own.
func (m *Machine) Visit(keys []ReadKey, at At, noBody bool, fn func(i int, d api.Document, err error)) error {
	s := m.Read(at.Time, Footprint{Documents: keys})
	defer s.Close()
	return s.Visit(at.Version, func(i int, d api.Document, err error) {
		if noBody {
			d.Body = nil
		}
		fn(i, d, err)
	})
}

// A snapshot walks from any ID in both directions, is used while it walks, and reads
// nothing that it was not taken for.
func TestSnapshot(t *testing.T) {
	r := newTxnRig(t)
	ids := []string{"a", "a\x00", "a\x00b", "b", "ba", "c", "d"}
	for i, id := range ids {
		r.put(hlc.Timestamp(100+i), placement.PartitionID(i%3), id, fmt.Sprintf(`{"n":%d}`, i))
	}
	all := Range{Collection: 1}
	s := r.Read(0, Footprint{Ranges: []Range{all, {Collection: 1, Prefix: "b"}, {Collection: 1, Partitions: []placement.PartitionID{1}}}})
	walk := func(in int, after string, reverse bool) (got []string) {
		t.Helper()
		err := s.Iterate(in, after, reverse, func(d api.Document) bool {
			body := string(d.Body)
			for i, id := range ids { // another read does not disturb the walk
				if e, err := s.Get(ReadKey{Partition: placement.PartitionID(i % 3), Epoch: 1, Collection: 1, ID: id}, 0); id == d.ID && (err != nil || string(e.Body) != body) {
					t.Errorf("%q: %+v, %v", id, e, err)
				}
			}
			if string(d.Body) != body {
				t.Errorf("%q has changed under the walk", d.ID)
			}
			got = append(got, d.ID)
			return true
		})
		if err != nil {
			t.Error(err)
		}
		return got
	}
	for after := 0; after <= len(ids); after++ {
		from, want := "", ids
		if after > 0 {
			from, want = ids[after-1], ids[after:]
		}
		if got := walk(0, from, false); !slices.Equal(got, want) {
			t.Errorf("after %q: %q, want %q", from, got, want)
		}
		back := slices.Clone(ids)
		if after > 0 {
			back = slices.Clone(ids[:after-1])
		}
		slices.Reverse(back)
		if got := walk(0, from, true); !slices.Equal(got, back) {
			t.Errorf("below %q: %q, want %q", from, got, back)
		}
	}
	if got := walk(1, "", false); !slices.Equal(got, []string{"b", "ba"}) {
		t.Errorf("with a prefix: %q", got)
	}
	if got := walk(2, "", false); !slices.Equal(got, []string{"a\x00", "ba"}) {
		t.Errorf("in a partition: %q", got)
	}
	if n, _, err := s.Count(1); err != nil || n != 2 {
		t.Errorf("counted %d, %v", n, err)
	}
	if _, err := s.Get(ReadKey{Partition: 1, Epoch: 1, Collection: 2, ID: "a"}, 0); err == nil {
		t.Error("a snapshot of one collection reads another")
	}
	s.Close()
	s.Close()
	if _, err := s.Get(ReadKey{Epoch: 1, Collection: 1, ID: "a"}, 0); !errors.Is(err, errClosed) {
		t.Errorf("a closed snapshot: %v", err)
	}
	if err := s.Iterate(0, "", false, nil); !errors.Is(err, errClosed) {
		t.Errorf("a closed snapshot: %v", err)
	}
}

// A snapshot says what it has read: the newest version of a, an older one of b, and
// that c is deleted.
func TestSnapshotCost(t *testing.T) {
	r := newTxnRig(t)
	a, b := body(t, `{"n":1}`), body(t, `{"longer":"text"}`)
	r.put(100, 0, "a", `{"n":1}`)
	r.put(101, 0, "b", `{"longer":"text"}`)
	r.put(102, 0, "c", `{}`)
	r.do(103, Command{Write: &Write{Partition: 0, Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: request(103, 1), Op: api.OpDelete, ID: "c"}}})
	r.put(104, 0, "b", `{}`)
	r.put(105, 0, "b", `{"n":2}`)
	all := Footprint{Documents: []ReadKey{{Epoch: 1, Collection: 1, ID: "b"}}, Ranges: []Range{{Collection: 1}}}
	past := uint64(len(a) + len(b))
	for _, x := range []struct {
		name string
		at   hlc.Timestamp
		read func(Snapshot) error
		want Cost
	}{
		{"iterate", 103, func(s Snapshot) error { return s.Iterate(0, "", false, func(api.Document) bool { return true }) }, Cost{Rows: 5, Skipped: 3, Bytes: past}},
		{"in reverse", 103, func(s Snapshot) error { return s.Iterate(0, "", true, func(api.Document) bool { return true }) }, Cost{Rows: 3, Skipped: 1, Bytes: past}},
		{"the first", 103, func(s Snapshot) error { return s.Iterate(0, "", false, func(api.Document) bool { return false }) }, Cost{Rows: 1, Bytes: uint64(len(a))}},
		{"count", 103, func(s Snapshot) error { _, _, err := s.Count(0); return err }, Cost{Rows: 5, Skipped: 3}},
		{"get", 0, func(s Snapshot) error { _, err := s.Get(all.Documents[0], 0); return err }, Cost{Rows: 1, Bytes: uint64(len(body(t, `{"n":2}`)))}},
		{"get a version", 0, func(s Snapshot) error { _, err := s.Get(all.Documents[0], 1); return err }, Cost{Rows: 3, Skipped: 2, Bytes: uint64(len(b))}},
	} {
		s := r.Read(x.at, all)
		if err := x.read(s); err != nil || s.Cost() != x.want {
			t.Errorf("%s: it cost %+v, %v; want %+v", x.name, s.Cost(), err, x.want)
		}
		s.Close()
	}
}

// The engine closes when the last snapshot is closed. Until then open readers continue, and new ones are rejected.
func TestSnapshotCloses(t *testing.T) {
	e, err := mvcc.OpenEngine("state", mvcc.EngineOptions{FS: pvfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	m, err := Open(Options{Group: testGroup, Engine: e})
	if err != nil {
		t.Fatal(err)
	}
	first := func(s Snapshot) error {
		return s.Iterate(0, "", false, func(api.Document) bool { return false })
	}
	all := Footprint{Ranges: []Range{{Collection: 1}}}
	s := m.Read(0, all)
	if err := first(s); err != nil {
		t.Fatal(err)
	}
	closed, refused := make(chan error, 1), make(chan error, 1)
	go func() { closed <- e.Close() }()
	go func() {
		for {
			late := m.Read(0, all)
			err := first(late)
			late.Close()
			if err != nil {
				refused <- err
				return
			}
		}
	}()
	ended := func(what string, c <-chan error) error {
		select {
		case err := <-c:
			return err
		case <-time.After(10 * time.Second):
			t.Fatalf("%s waits", what)
			return nil
		}
	}
	if err := ended("a reader that comes late", refused); !errors.Is(err, mvcc.ErrClosed) {
		t.Errorf("a reader that comes late: %v", err)
	}
	if err := first(s); err != nil || len(closed) > 0 {
		t.Errorf("the engine has closed under a snapshot: %v", err)
	}
	s.Close()
	if err := ended("the engine, for a snapshot that is closed,", closed); err != nil {
		t.Error(err)
	}
}

// A read of a replica that is being removed is rejected: its rows are deleted, but the documents still exist
// elsewhere.
func TestReadOfRemoved(t *testing.T) {
	r := newTxnRig(t)
	r.put(100, 1, "b", `{"n":1}`)
	k := ReadKey{Partition: 1, Epoch: 1, Collection: 1, ID: "b"}
	begun := r.Read(0, Footprint{Documents: []ReadKey{k}, Ranges: []Range{{Collection: 1, Epoch: 1, Partitions: []placement.PartitionID{1}}}})
	defer begun.Close()
	r.Leave()
	if err := r.engine.RemoveGroup(testGroup); err != nil {
		t.Fatal(err)
	}
	var refusal *Error
	if d, err := begun.Get(k, 0); !errors.As(err, &refusal) || refusal.Code != api.CodeStaleEpoch {
		t.Errorf("it reads %+v, %v", d, err)
	}
	if err := begun.Iterate(0, "", false, func(api.Document) bool { return true }); !errors.As(err, &refusal) || refusal.Code != api.CodeStaleEpoch {
		t.Errorf("a walk ends with %v", err)
	}
}
