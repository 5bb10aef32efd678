package transfer

import (
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router"
)

// WriteTarget gives path what write writes, packed if path ends in .gz. Links
// are followed, also to a file that is not there yet.
//
//	pipe, device:  gets the bytes as they come
//	no file:       appears when it is complete
//	regular file:  keeps its content until the new one is complete, then is
//	               replaced in one step; mode, owner and other names stay
//
// Where a new file cannot take the old one's place as it is (the directory is
// not writable, the owner is somebody else, the file has a second name or is a
// mount), the complete content is written into the old file, after the disk has
// given the space for it.
func WriteTarget(ctx context.Context, path string, write func(io.Writer) error) error {
	info, err := os.Stat(path)
	switch {
	case err == nil && info.IsDir():
		return exit.Refusedf("%s is a directory: name a file in it", path)
	case err == nil && !info.Mode().IsRegular():
		return writeStream(ctx, path, info, write)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
	}
	name, err := linkEnd(path)
	if err != nil {
		return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
	}
	if info == nil {
		return writeNew(path, name, write)
	}
	return replaceFile(path, name, info, write)
}

// linkEnd follows the links of a name to where the file is, or would be. The
// kernel does the same when it opens a file, but tells no name.
func linkEnd(name string) (string, error) {
	for range 40 { // as many as Linux follows
		info, err := os.Lstat(name)
		if errors.Is(err, fs.ErrNotExist) || err == nil && info.Mode()&fs.ModeSymlink == 0 {
			return name, nil
		}
		if err != nil {
			return "", err
		}
		to, err := os.Readlink(name)
		if err != nil {
			return "", err
		}
		if !filepath.IsAbs(to) {
			dir, _ := filepath.Split(name)
			to = dir + to // not cleaned: dir may be a link, and to begin with ".."
		}
		name = to
	}
	return "", syscall.ELOOP
}

// pack runs write on f, packed where path says so. An error of the file names
// path; one of the documents' source comes back as it is.
func pack(f io.Writer, path string, write func(io.Writer) error) error {
	out := &targetWriter{f: f}
	buffered := bufio.NewWriterSize(out, 256<<10)
	var err error
	if strings.HasSuffix(path, ".gz") {
		packer := gzip.NewWriter(buffered)
		if err = write(packer); err == nil {
			err = packer.Close()
		}
	} else {
		err = write(buffered)
	}
	if err == nil {
		err = buffered.Flush()
	}
	if out.err != nil {
		return ofTarget(path, out.err)
	}
	return err
}

// targetWriter keeps the error of its file.
type targetWriter struct {
	f   io.Writer
	err error
}

func (w *targetWriter) Write(p []byte) (n int, err error) {
	n, w.err = w.f.Write(p)
	return n, w.err
}

func ofTarget(path string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", path, exit.Bare(err))
}

// pipeTick is how often a pipe that nobody reads yet is tried again.
const pipeTick = 20 * time.Millisecond

// writeStream writes into what is no regular file.
func writeStream(ctx context.Context, path string, info fs.FileInfo, write func(io.Writer) error) error {
	if info.Mode()&fs.ModeSocket != 0 {
		return exit.Refusedf("%s is a socket: name a file or a pipe", path)
	}
	var f *os.File
	for {
		// Without O_NONBLOCK the open of a pipe would wait for its reader, and
		// nothing could interrupt it.
		var err error
		f, err = os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if err == nil {
			break
		}
		if info.Mode()&fs.ModeNamedPipe == 0 || !errors.Is(err, syscall.ENXIO) {
			return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
		}
		if !router.Pause(ctx, pipeTick) {
			return ctx.Err()
		}
	}
	unblock := context.AfterFunc(ctx, func() { _ = f.SetWriteDeadline(time.Unix(1, 0)) })
	var out io.Writer = f
	if info.Mode()&fs.ModeCharDevice != 0 { // such as /dev/stdout on a terminal
		out = display.Filter(f)
	}
	err := pack(out, path, write)
	unblock()
	if closeErr := f.Close(); err == nil {
		err = ofTarget(path, closeErr)
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, syscall.EPIPE):
		return fmt.Errorf("%s: its reader ended before the export did", path)
	}
	return err
}

// createBeside makes a file with a name of its own in the directory of name.
func createBeside(name string, mode fs.FileMode) (*os.File, error) {
	dir, _ := filepath.Split(name)
	for {
		f, err := os.OpenFile(fmt.Sprintf("%s.idb-export-%08x", dir, rand.Uint32()), os.O_RDWR|os.O_CREATE|os.O_EXCL, mode)
		if !errors.Is(err, fs.ErrExist) {
			return f, err
		}
	}
}

// writeNew makes the file name, which has the mode that the umask leaves.
func writeNew(path, name string, write func(io.Writer) error) error {
	f, err := createBeside(name, 0o666)
	if err != nil {
		return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := pack(f, path, write); err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return ofTarget(path, err)
	}
	if err := os.Rename(f.Name(), name); err != nil {
		return fmt.Errorf("%s cannot be written: %w", path, linkCause(err))
	}
	return nil
}

// replaceFile gives the regular file name new content.
func replaceFile(path, name string, info fs.FileInfo, write func(io.Writer) error) error {
	old, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil { // a file that is closed to writers is not replaced either
		return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
	}
	defer old.Close()

	// Only its owner reads the new file until it has the old one's mode.
	f, err := createBeside(name, 0o600)
	atOnce := err == nil && replaceable(name, info) && likeOwner(f, info) == nil
	elsewhere := err != nil
	if elsewhere {
		if f, err = os.CreateTemp("", "idb-export-*"); err != nil {
			return exit.Refusedf("%s: its directory is not writable, and neither is the one for temporary files: %w (TMPDIR names another)", path, exit.Bare(err))
		}
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if err := pack(f, path, write); err != nil {
		if elsewhere && errors.Is(err, syscall.ENOSPC) {
			return fmt.Errorf("%w in the directory for temporary files, %s (TMPDIR names another)", err, os.TempDir())
		}
		return err
	}
	if atOnce {
		const kept = fs.ModePerm | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
		if err := errors.Join(f.Chmod(info.Mode()&kept), f.Sync()); err != nil {
			return ofTarget(path, err)
		}
		err := os.Rename(f.Name(), name)
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EBUSY) && !errors.Is(err, syscall.EXDEV) { // a mount
			return fmt.Errorf("%s cannot be replaced: %w", path, linkCause(err))
		}
	}
	return ofTarget(path, overwrite(old, f))
}

// replaceable says that name is the file of info and its only name, so that a
// rename over it replaces all there is.
func replaceable(name string, info fs.FileInfo) bool {
	there, err := os.Lstat(name)
	return err == nil && os.SameFile(there, info) && names(info) == 1
}

// overwrite gives old the content of f. The disk gives the space first, behind
// the old content: when it is full, the old content is still whole.
func overwrite(old oldFile, f *os.File) error {
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	was, err := old.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if size > was {
		_, err := io.CopyN(old, zeros{}, size-was)
		if err == nil {
			err = old.Sync()
		}
		if err != nil {
			return errors.Join(err, old.Truncate(was))
		}
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := old.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if _, err := io.Copy(old, f); err != nil {
		return err
	}
	return errors.Join(old.Truncate(size), old.Sync())
}

// oldFile is what overwrite needs of an *os.File.
type oldFile interface {
	io.WriteSeeker
	Truncate(size int64) error
	Sync() error
}

// zeros is an endless run of zero bytes.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func linkCause(err error) error {
	if le := (*os.LinkError)(nil); errors.As(err, &le) {
		return le.Err
	}
	return err
}
