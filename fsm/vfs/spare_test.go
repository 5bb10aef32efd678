package vfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	pvfs "github.com/cockroachdb/pebble/v2/vfs"
)

// quota is a file system on which so many files fit, and each write takes one
// more.
type quota struct {
	FS
	is error

	mu   sync.Mutex
	left int // guarded by mu
}

func (q *quota) take(n int) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.left < n {
		return &os.PathError{Op: "write", Err: q.is}
	}
	q.left -= n
	return nil
}

func (q *quota) Create(name string, c WriteCategory) (File, error) {
	if err := q.take(1); err != nil {
		return nil, err
	}
	f, err := q.FS.Create(name, c)
	return &quotaFile{f, q}, err
}

func (q *quota) Remove(name string) error {
	_ = q.take(-1)
	return q.FS.Remove(name)
}

type quotaFile struct {
	File
	q *quota
}

func (f *quotaFile) Write(b []byte) (int, error) {
	if err := f.q.take(1); err != nil {
		half, _ := f.File.Write(b[:len(b)/2]) // as much as there was room for
		return half, err
	}
	return f.File.Write(b)
}

// Whatever it is that a disk lacks, the spare space helps as long as there is
// some, and what was written is whole.
func TestSpare(t *testing.T) {
	for _, lack := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		disk := &quota{FS: pvfs.NewMem(), is: lack, left: 100}
		s, err := OpenSpare(disk, "spare", 16<<20)
		if err != nil {
			t.Fatal(err)
		}
		if s.IsComplete() || s.Missing() != 16<<20 {
			t.Errorf("%v: new: %v, %d missing", lack, s.IsComplete(), s.Missing())
		}
		if err := s.Refill(); err != nil || !s.IsComplete() || s.Missing() != 0 {
			t.Fatalf("%v: refilled: %v, %d missing", lack, err, s.Missing())
		}
		disk.mu.Lock()
		disk.left = 0
		disk.mu.Unlock()
		fs, written := s.Guard(disk), 0
		for ; written < 100; written++ {
			if err = WriteFile(fs, fmt.Sprint("f", written), []byte("some content")); err != nil {
				break
			}
			if b, err := ReadFile(fs, fmt.Sprint("f", written), 100); err != nil || string(b) != "some content" {
				t.Fatalf("%v: %q, %v", lack, b, err)
			}
		}
		if written != sparePieces/2 || !NoSpace(err) { // each is a file and a write
			t.Errorf("%v: %d files were written, then %v", lack, written, err)
		}
		select {
		case <-s.Released():
		default:
			t.Errorf("%v: nobody was told", lack)
		}
		if err := s.Refill(); !NoSpace(err) || s.IsComplete() {
			t.Errorf("%v: refilled on a full disk: %v", lack, err)
		}
		// What is left is found again.
		disk.mu.Lock()
		disk.left = 5
		disk.mu.Unlock()
		if err := s.Refill(); !NoSpace(err) {
			t.Errorf("%v: %v", lack, err)
		}
		if s, err = OpenSpare(disk, "spare", 16<<20); err != nil || s.Missing() != 11<<20 {
			t.Errorf("%v: opened again: %d missing, %v", lack, s.Missing(), err)
		}
	}
}

// Errors that are no want of space are not tried again.
func TestSpareKeepsErrors(t *testing.T) {
	var none *Spare
	tries := 0
	op := func() error { tries++; return os.ErrPermission }
	if err := none.Retry(op); !errors.Is(err, os.ErrPermission) || tries != 1 || !none.IsComplete() {
		t.Errorf("%v after %d tries", err, tries)
	}
}

// What a node writes is for its owner alone, whatever the umask says.
func TestGuardedFilesArePrivate(t *testing.T) {
	dir := t.TempDir()
	s, err := OpenSpare(OS(), filepath.Join(dir, "spare"), 0)
	if err != nil {
		t.Fatal(err)
	}
	fs := s.Guard(OS())
	if err := MakeDir(fs, filepath.Join(dir, "a")); err != nil {
		t.Fatal(err)
	}
	if err := WriteFile(fs, filepath.Join(dir, "a", "b"), []byte("secret")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]os.FileMode{"a": 0o700, "a/b": 0o600} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v", name, info.Mode().Perm(), err)
		}
	}
}

// A file has mode 0600 from its creation: a descriptor that is opened before a chmod keeps its access.
func TestNewFilesAreNeverReadable(t *testing.T) {
	name := filepath.Join(t.TempDir(), "a")
	fs := new(Spare).Guard(OS())
	var done atomic.Bool
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer done.Store(true)
	watcher.Go(func() {
		for !done.Load() {
			if info, err := os.Stat(name); err == nil && info.Mode().Perm() != 0o600 {
				t.Errorf("the file had mode %v", info.Mode())
				return
			}
		}
	})
	for range 1000 {
		replaced, err := fs.OpenReadWrite(name, Unspecified)
		if err != nil {
			t.Fatal(err)
		}
		f, err := fs.Create(name, Unspecified)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(replaced.Close(), f.Close(), fs.Remove(name)); err != nil {
			t.Fatal(err)
		}
	}
}
