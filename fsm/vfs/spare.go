package vfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sparePieces is the number of files in a Spare. Releasing one also frees an inode, and a burst of writes leaves some
// for the next start.
const sparePieces = 16

// Spare is a reserve of disk space (a ballast). When the disk runs out of bytes, inodes or quota, the node deletes
// one piece of it and retries the write, so the node survives when another program fills the disk. The pieces are
// preallocated files without content; a file system that cannot preallocate has no spare space. The zero value and
// nil have none.
type Spare struct {
	fs    FS
	dir   string
	piece int64 // bytes

	wake chan struct{} // capacity 1; see Released

	mu       sync.Mutex
	have     int    // guarded by mu; existing pieces, named 0 … have-1
	releases uint64 // guarded by mu; how often a piece was released
}

// OpenSpare finds the pieces in dir, which need not exist. Refill creates the missing ones, up to a total of bytes.
func OpenSpare(fs FS, dir string, bytes uint64) (*Spare, error) {
	s := &Spare{fs: fs, dir: dir, piece: int64(bytes / sparePieces), wake: make(chan struct{}, 1)}
	names, err := fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, fmt.Errorf("spare space in %s: %w", dir, err)
	}
	there := make(map[string]bool, len(names))
	for _, n := range names {
		there[n] = true
	}
	for s.have < sparePieces && there[pieceName(s.have)] {
		s.have++
	}
	return s, nil
}

func pieceName(i int) string { return fmt.Sprintf("%02d", i) }

// IsComplete reports whether no piece was released since the last successful Refill.
func (s *Spare) IsComplete() bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.piece == 0 || s.have == sparePieces
}

// Released returns a channel that signals when a piece was released, which means that the disk is full.
func (s *Spare) Released() <-chan struct{} {
	if s == nil {
		return nil
	}
	return s.wake
}

// Missing returns the number of bytes that Refill would allocate.
func (s *Spare) Missing() uint64 {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(sparePieces-s.have) * uint64(s.piece)
}

// Refill allocates the missing pieces. Any error other than a full disk disables further refills.
func (s *Spare) Refill() error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.refillLocked()
	if err != nil && !NoSpace(err) {
		s.piece = 0
	}
	return err
}

func (s *Spare) refillLocked() error {
	if s.piece == 0 || s.have == sparePieces {
		return nil
	}
	if err := s.fs.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	for s.have < sparePieces {
		name := s.fs.PathJoin(s.dir, pieceName(s.have))
		f, err := create(s.fs, name, Unspecified)
		if err != nil {
			return err
		}
		err = f.Preallocate(0, s.piece)
		if errors.Is(err, errors.ErrUnsupported) {
			err = nil // the piece is an inode only
		}
		if err = errors.Join(err, f.Close()); err != nil {
			return errors.Join(err, s.fs.Remove(name))
		}
		s.have++
	}
	return nil
}

// Retry repeats op as long as it fails because the disk is full and a piece can be released.
func (s *Spare) Retry(op func() error) error {
	if s == nil {
		return op()
	}
	for {
		s.mu.Lock()
		releases := s.releases
		s.mu.Unlock()
		err := op()
		if !NoSpace(err) || !s.release(releases) {
			return err
		}
	}
}

// release deletes a piece, unless another goroutine has done so since the caller read s.releases. It reports whether
// a retry may succeed.
func (s *Spare) release(releases uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.releases != releases {
		return true
	}
	if s.have == 0 {
		return false
	}
	if s.fs.Remove(s.fs.PathJoin(s.dir, pieceName(s.have-1))) != nil {
		return false
	}
	s.have--
	s.releases++
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return true
}

// NoSpace reports whether a write failed because the disk is out of bytes or inodes, or the user's quota is
// exhausted.
func NoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// NoDescriptors reports whether a file was not opened because the process or the system has too many open files.
func NoDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Guard wraps fs for a node's data directory: writes to a full disk use the spare space, and only the owner can read
// the files.
func (s *Spare) Guard(fs FS) FS {
	return &guarded{FS: fs, spare: s}
}

// private restricts a file to its owner, if the file system has modes.
func private(fs FS, name string) error {
	if vfs.Root(fs) != vfs.Default {
		return nil
	}
	return os.Chmod(name, 0o600)
}

// create is fs.Create with mode 0600. Pebble creates files with 0666.
func create(fs FS, name string, c WriteCategory) (File, error) {
	if fs != vfs.Default {
		return fs.Create(name, c)
	}
	if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	return openReadWrite(fs, name, c)
}

// openReadWrite is fs.OpenReadWrite with mode 0600 for a new file.
func openReadWrite(fs FS, name string, c WriteCategory, opts ...vfs.OpenOption) (File, error) {
	if fs == vfs.Default {
		f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return nil, err
		}
		defer f.Close()
	}
	return fs.OpenReadWrite(name, c, opts...)
}

type guarded struct {
	FS
	spare *Spare
}

// Unwrap returns the underlying file system, for the storage engine.
func (g *guarded) Unwrap() FS { return g.FS }

// file opens a file with retries, restricts it to its owner, and guards its writes.
func (g *guarded) file(name string, open func() (File, error)) (f File, err error) {
	err = g.spare.Retry(func() error {
		f, err = open()
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := private(g.FS, name); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &guardedFile{File: f, spare: g.spare}, nil
}

func (g *guarded) Create(name string, c WriteCategory) (File, error) {
	return g.file(name, func() (File, error) { return create(g.FS, name, c) })
}

func (g *guarded) OpenReadWrite(name string, c WriteCategory, opts ...vfs.OpenOption) (File, error) {
	return g.file(name, func() (File, error) { return openReadWrite(g.FS, name, c, opts...) })
}

func (g *guarded) ReuseForWrite(from, to string, c WriteCategory) (File, error) {
	return g.file(to, func() (File, error) { return g.FS.ReuseForWrite(from, to, c) })
}

func (g *guarded) Link(from, to string) error {
	return g.spare.Retry(func() error { return g.FS.Link(from, to) })
}

func (g *guarded) Rename(from, to string) error {
	return g.spare.Retry(func() error { return g.FS.Rename(from, to) })
}

func (g *guarded) MkdirAll(dir string, perm os.FileMode) error {
	return g.spare.Retry(func() error { return g.FS.MkdirAll(dir, perm&0o700) })
}

func (g *guarded) Lock(name string) (c io.Closer, err error) {
	err = g.spare.Retry(func() error {
		c, err = g.FS.Lock(name)
		return err
	})
	if err != nil {
		return nil, err
	}
	_ = private(g.FS, name) // it is empty; another user may have made it
	return c, nil
}

type guardedFile struct {
	File
	spare *Spare
}

func (f *guardedFile) Write(b []byte) (n int, err error) {
	err = f.spare.Retry(func() error {
		m, err := f.File.Write(b[n:])
		n += m
		return err
	})
	return n, err
}

func (f *guardedFile) WriteAt(b []byte, at int64) (n int, err error) {
	err = f.spare.Retry(func() error {
		m, err := f.File.WriteAt(b[n:], at+int64(n))
		n += m
		return err
	})
	return n, err
}

func (f *guardedFile) Preallocate(at, length int64) error {
	return f.spare.Retry(func() error { return f.File.Preallocate(at, length) })
}
