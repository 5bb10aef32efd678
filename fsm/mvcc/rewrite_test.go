package mvcc

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pvfs "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
)

func noRest(time.Duration) time.Duration { return 0 }

// kindsWith lists the kinds of files that contain a text.
func kindsWith(t *testing.T, fs vfs.FS, text string) string {
	names, err := fs.List("state")
	if err != nil {
		t.Fatal(err)
	}
	kinds := map[string]bool{}
	for _, name := range names {
		if b, _ := vfs.ReadFile(fs, "state/"+name, 1<<30); bytes.Contains(b, []byte(text)) {
			kinds[strings.Trim(name, "0123456789.-")] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(kinds)), " ")
}

// A deleted row leaves tables, value files and manifests, also in the lowest level and while it is read.
// Rows that stay get the new key.
func TestRewrite(t *testing.T) {
	disk := pvfs.NewMem()
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	e, err := OpenEngine("state", EngineOptions{FS: disk})
	must(err)
	id, body := rand.Text(), rand.Text()
	key := AppendTime(AppendDocument(nil, 9, 1, 1, id), 5)
	must(dbOf(e).Set(key, fmt.Appendf(nil, "%s%300s", body, ""), pebble.NoSync))
	for _, g := range []placement.GroupID{1, 2} { // the table of group 1 is overlapped by nothing later
		fill(t, e, g, 200, 2, 600, 1)
		must(dbOf(e).Compact(t.Context(), []byte{0}, fillerEnd, false))
	}
	reader, err := e.NewReader(9, false)
	must(err)
	must(dbOf(e).Delete(key, pebble.NoSync), e.Flush())
	if got := kindsWith(t, disk, id) + ", " + kindsWith(t, disk, body); got != "MANIFEST sst, blob" {
		t.Fatalf("before the rewrite the row is in: %s", got)
	}
	waiting, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if err := e.Rewrite(waiting, noRest); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("while a reader keeps old files: %v", err)
	}
	must(reader.Close(), e.Rewrite(t.Context(), noRest))
	if got := kindsWith(t, disk, id) + kindsWith(t, disk, body); got != "" {
		t.Errorf("after the rewrite the row is in: %s", got)
	}
	want := countRows(t, e)
	must(e.Close())

	keys := crypt.NewKeyring()
	e, err = OpenEngine("state", EngineOptions{FS: keys.FS(disk)})
	must(err)
	defer e.Close()
	for id := crypt.KeyID(2); id <= 3; id++ {
		keys.Add(id, []byte(rand.Text()+"123456"))
		u := crypt.Usage{}
		must(e.Rewrite(t.Context(), noRest), e.Check(), u.Add(disk, "state", func(string) (int64, bool) { return 0, true }))
		if got := countRows(t, e); len(u) != 1 || u[id] == 0 || got != want || want != 800 {
			t.Fatalf("key %d: usage %v, %d rows of %d", id, u, got, want)
		}
	}
}

// A rewrite in many spans goes on beside writes, flushes and compactions.
func TestRewriteUnderLoad(t *testing.T) {
	disk, keys := pvfs.NewMem(), crypt.NewKeyring()
	e, err := OpenEngine("state", EngineOptions{FS: keys.FS(disk), MemTableBytes: 128 << 10})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	const groups, rows = 6, 150 * 2
	for g := range placement.GroupID(groups) {
		fill(t, e, g, 150, 2, 600, 1)
		start, end := GroupSpan(g)
		if err := dbOf(e).Compact(t.Context(), start, end, false); err != nil {
			t.Fatal(err)
		}
	}
	keys.Add(2, []byte(rand.Text()+"123456"))
	spans, done := 0, make(chan error, 1)
	go func() {
		done <- e.rewrite(t.Context(), 1, func(time.Duration) time.Duration { spans++; return 0 })
	}()
	for i := uint64(0); len(done) == 0 && i < 60; i++ {
		fill(t, e, placement.GroupID(i%2*3), 150, 2, 600, i)
	}
	u := crypt.Usage{}
	err = errors.Join(<-done, e.Check(), u.Add(disk, "state", func(name string) (int64, bool) { return 0, IsDataFile(name) }))
	if got := countRows(t, e); err != nil || spans < groups/2 || u.Except(2) != 0 || got != groups*rows {
		t.Errorf("%d spans, usage %v, %d rows, %v", spans, u, got, err)
	}
}

func countRows(t *testing.T, e *Engine) (n int) {
	it, err := dbOf(e).NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if _, err := it.ValueAndErr(); err == nil {
			n++
		}
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	return n
}

// A crash while Pebble begins a manifest leaves a file that it never deletes.
func TestRewriteAfterUnfinishedManifest(t *testing.T) {
	disk := pvfs.NewMem()
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	e, err := OpenEngine("state", EngineOptions{FS: disk})
	must(err)
	fill(t, e, 1, 10, 1, 10, 1)
	must(e.Flush(), e.Close())
	const unfinished = "state/MANIFEST-000900"
	must(vfs.WriteFile(disk, unfinished, []byte("the key of a deleted row")))

	e, err = OpenEngine("state", EngineOptions{FS: disk})
	must(err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(e.Rewrite(ctx, noRest), e.Rewrite(ctx, noRest), e.Close())
	if _, err := disk.Stat(unfinished); !isNotExist(err) {
		t.Errorf("the unfinished manifest is kept (%v)", err)
	}
	e, err = OpenEngine("state", EngineOptions{FS: disk})
	must(err)
	must(e.Close())
}
