package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/impossibledb/idb/fsm/vfs"
)

// Store is a backup destination. Names have slashes.
type Store interface {
	// Put writes a file. It appears under its name when all of it is there and
	// durable, or not at all.
	Put(ctx context.Context, name string, write func(io.Writer) error) error
	// Open reads a file; fs.ErrNotExist if there is none.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List names the files below a folder, in order.
	List(ctx context.Context, folder string) ([]string, error)
	// Remove deletes files. One that is gone already is no error.
	Remove(ctx context.Context, names ...string) error
	// Lock keeps other processes from creating or expiring backups here. ErrInUse: one
	// does. held ends when another process has taken the lock over.
	Lock(ctx context.Context) (held context.Context, unlock func() error, err error)
	// String is the destination as a person wrote it.
	String() string
}

// ErrInUse: another process is creating or expiring backups here.
var ErrInUse = errors.New("the destination is locked by another idb backup command, or by a scheduled backup")

// Dir is a Store in a folder of this machine.
type Dir struct {
	path string
	sync func(folder string) error // makes the names in a folder durable
	mode fs.FileMode               // of new folders; files get it without the execute bits
}

// OpenDir is the store in a folder, which is made when something is written.
func OpenDir(path string) *Dir {
	return &Dir{path, func(dir string) error { return vfs.SyncDir(vfs.OS(), dir) }, 0o700}
}

// OpenPublic is Open for files that a web server serves: other local users can read them, and objects
// have the media type of their name.
func OpenPublic(destination string, getenv func(string) string) (Store, error) {
	s, err := Open(destination, getenv)
	switch s := s.(type) {
	case *Dir:
		s.mode = 0o755
	case *Bucket:
		s.typed = true
	}
	return s, err
}

func (d *Dir) String() string { return d.path }

func (d *Dir) file(name string) string { return filepath.Join(d.path, filepath.FromSlash(name)) }

// partEnding is of files that are being written. What a crash has left of them is
// written over.
const partEnding = ".part"

// Put implements Store.
func (d *Dir) Put(_ context.Context, name string, write func(io.Writer) error) (err error) {
	path := d.file(name)
	if err := d.make(filepath.Dir(path)); err != nil {
		return err
	}
	f, err := os.OpenFile(path+partEnding, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, d.mode&^0o111)
	if err != nil {
		return err
	}
	if err = errors.Join(write(f), f.Sync()); err != nil {
		return errors.Join(err, f.Close(), os.Remove(path+partEnding))
	}
	if err := f.Close(); err != nil {
		return err
	}
	if err := os.Rename(path+partEnding, path); err != nil {
		return err
	}
	// The name must be durable too, and those of the folders, which a crash may have left without.
	for dir, top := filepath.Dir(path), filepath.Clean(d.path); ; dir = filepath.Dir(dir) {
		if err := d.sync(dir); err != nil || dir == top {
			return err
		}
	}
}

// make makes a folder, whose name is durable then, and those above it.
func (d *Dir) make(folder string) error {
	if _, err := os.Stat(folder); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	above := filepath.Dir(folder)
	if err := d.make(above); err != nil {
		return err
	}
	if err := os.Mkdir(folder, d.mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return d.sync(above)
}

// Open implements Store.
func (d *Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.file(name))
}

// List implements Store.
func (d *Dir) List(_ context.Context, folder string) (names []string, err error) {
	root := d.file(folder) + string(filepath.Separator) // so that a symbolic link to the folder is followed
	err = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrPermission) && path != root {
			return nil // a folder of another user
		}
		if err != nil || e.IsDir() || strings.HasSuffix(path, partEnding) {
			return err
		}
		rel, err := filepath.Rel(d.path, path)
		names = append(names, filepath.ToSlash(rel))
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

// Remove implements Store. A backup's data folder goes with its last file.
func (d *Dir) Remove(_ context.Context, names ...string) error {
	for _, name := range names {
		for _, path := range []string{d.file(name), d.file(name) + partEnding} {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		if backupOf(name) != "" {
			_ = syscall.Rmdir(filepath.Dir(d.file(name))) // fails unless it is an empty folder
		}
	}
	return nil
}

// Lock implements Store.
func (d *Dir) Lock(ctx context.Context) (context.Context, func() error, error) {
	if err := d.make(filepath.Clean(d.path)); err != nil {
		return nil, nil, err
	}
	if info, err := os.Stat(d.file(lockName)); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
		return nil, nil, &FileError{d.path, lockName, ErrForeign} // locking would truncate it
	}
	lock, err := vfs.OS().Lock(d.file(lockName))
	if failed := (*fs.PathError)(nil); errors.As(err, &failed) || errors.Is(err, syscall.ENOLCK) {
		return nil, nil, err // the file cannot be written, or its file system has no locks
	}
	if err != nil {
		return nil, nil, errors.Join(ErrInUse, err)
	}
	return ctx, lock.Close, nil
}
