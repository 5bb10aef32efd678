package fsm

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// bodiesRead counts reads of the files that the engine has for bodies.
type bodiesRead struct {
	vfs.FS
	n atomic.Int64
}

func (b *bodiesRead) Open(name string, opts ...pvfs.OpenOption) (vfs.File, error) {
	f, err := b.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	return &bodiesFile{f, b}, nil
}

type bodiesFile struct {
	vfs.File
	of *bodiesRead
}

func (f *bodiesFile) ReadAt(b []byte, at int64) (int, error) {
	f.of.n.Add(1)
	return f.File.ReadAt(b, at)
}

// TestBodiesUnread: garbage collection and counting do not read the bodies of documents. If these exceed the memory,
// each would cost a disk read.
func TestBodiesUnread(t *testing.T) {
	fs := &bodiesRead{FS: pvfs.NewMem()}
	h := &historian{replica: newReplica(t, fs), now: 1000}
	h.do(Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}})
	const docs = 50
	large := body(t, fmt.Sprintf(`{"text":%q}`, strings.Repeat("x", 1000)))
	for i := range 3 * docs {
		h.now++
		item := api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("d", i%docs), Body: large, RequestID: request(h.now, h.now)}
		h.do(Command{Time: hlc.Timestamp(h.now), Write: &Write{Epoch: 1, Collection: 1, Item: item}})
	}
	h.write(0, 1, api.OpDelete, "d7", 0)
	unread := func(what string, do func()) {
		t.Helper()
		if _, err := h.Flush(); err != nil {
			t.Fatal(err)
		}
		h.shut()
		h.open() // with nothing in memory
		fs.n.Store(0)
		if do(); fs.n.Load() != 0 {
			t.Errorf("%s has read bodies %d times", what, fs.n.Load())
		}
	}
	unread("counting", func() {
		s := h.Read(0, Footprint{Ranges: []Range{{Collection: 1, Prefix: "d"}}})
		defer s.Close()
		if n, _, err := s.Count(0); err != nil || n != docs-1 {
			t.Errorf("there are %d documents (%v), want %d", n, err, docs-1)
		}
	})
	unread("collecting", func() {
		h.horizon(1, h.Clock())
		h.collectAll(SweepLimits{}, nil)
	})
	if rows := h.Stats().Rows; rows != docs-1 {
		t.Errorf("%d versions are left of %d documents", rows, docs-1)
	}
	h.verify()
}
