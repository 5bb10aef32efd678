//go:build unix

package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// writes is a write of s.
func writes(s string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, s)
		return err
	}
}

// files is a directory for tests of WriteTarget.
type files struct {
	t   *testing.T
	dir string
}

func newFiles(t *testing.T) files {
	t.Helper()
	mask := syscall.Umask(0o027)
	t.Cleanup(func() { syscall.Umask(mask) })
	return files{t, t.TempDir()}
}

func (d files) path(name string) string { return filepath.Join(d.dir, name) }

func (d files) write(name, content string, mode fs.FileMode) {
	d.t.Helper()
	if err := errors.Join(os.WriteFile(d.path(name), []byte(content), 0o600), os.Chmod(d.path(name), mode)); err != nil {
		d.t.Fatal(err)
	}
}

func (d files) link(to, name string) {
	d.t.Helper()
	if err := os.Symlink(to, d.path(name)); err != nil {
		d.t.Fatal(err)
	}
}

// list is "mode name[ -> target] content" of all there is.
func (d files) list() string {
	d.t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(d.dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == d.dir {
			return err
		}
		name, _ := filepath.Rel(d.dir, path)
		info, err := e.Info()
		if err != nil {
			return err
		}
		switch {
		case info.Mode().IsRegular():
			content, err := os.ReadFile(path)
			fmt.Fprintf(&b, "%v %s %s\n", info.Mode(), name, content)
			return err
		case info.Mode()&fs.ModeSymlink != 0:
			to, err := os.Readlink(path)
			fmt.Fprintf(&b, "link %s %s\n", name, to)
			return err
		}
		fmt.Fprintf(&b, "%v %s\n", info.Mode(), name)
		return nil
	})
	if err != nil {
		d.t.Fatal(err)
	}
	return b.String()
}

func TestWriteTarget(t *testing.T) {
	t.Parallel()
	failed := errors.New("the cluster is gone")
	for _, tc := range []struct {
		name    string
		prepare func(d files)
		path    string
		fail    bool
		want    string
	}{
		{name: "a new file has the mode that umask leaves", path: "new", want: "-rw-r----- new NEW\n"},
		{name: "an old file keeps its mode", prepare: func(d files) { d.write("old", "OLD", 0o604) }, path: "old", want: "-rw----r-- old NEW\n"},
		{name: "an interrupted export leaves the old file", prepare: func(d files) { d.write("old", "OLD", 0o600) }, path: "old", fail: true, want: "-rw------- old OLD\n"},
		{name: "an interrupted export leaves no new file", path: "new", fail: true},
		{name: "a link", prepare: func(d files) { d.write("old", "OLD", 0o600); d.link("old", "link") }, path: "link",
			want: "link link old\n-rw------- old NEW\n"},
		{name: "a dangling link through a linked directory", prepare: func(d files) {
			if err := os.MkdirAll(d.path("a/b"), 0o755); err != nil {
				d.t.Fatal(err)
			}
			d.link("a/b", "dir")
			d.link("../new", "a/b/two")
			d.link("dir/two", "one")
		}, path: "one", want: "drwxr-x--- a\ndrwxr-x--- a/b\nlink a/b/two ../new\n-rw-r----- a/new NEW\nlink dir a/b\nlink one dir/two\n"},
		{name: "a file with two names keeps both", prepare: func(d files) {
			d.write("old", "A LONGER OLD ONE", 0o600)
			if err := os.Link(d.path("old"), d.path("same")); err != nil {
				d.t.Fatal(err)
			}
		}, path: "old", want: "-rw------- old NEW\n-rw------- same NEW\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newFiles(t)
			if tc.prepare != nil {
				tc.prepare(d)
			}
			err := WriteTarget(t.Context(), d.path(tc.path), func(w io.Writer) error {
				if err := writes("NEW")(w); err != nil || !tc.fail {
					return err
				}
				return failed
			})
			if want := map[bool]error{true: failed}[tc.fail]; err != want {
				t.Errorf("error %v, want %v", err, want)
			}
			if got := d.list(); got != tc.want {
				t.Errorf("there is\n%swant\n%s", got, tc.want)
			}
		})
	}
}

func TestWriteTargetRefuses(t *testing.T) {
	t.Parallel()
	d := newFiles(t)
	d.link("loop", "loop")
	d.write("file", "OLD", 0o600)
	for path, want := range map[string]string{
		".":          "DIR is a directory: name a file in it",
		"loop":       "DIR/loop cannot be written: too many levels of symbolic links",
		"none/file":  "DIR/none/file cannot be written: no such file or directory",
		"file/below": "DIR/file/below cannot be written: not a directory",
	} {
		err := WriteTarget(t.Context(), d.path(path), writes("NEW"))
		if err == nil || strings.ReplaceAll(err.Error(), d.dir, "DIR") != want || exit.Code(err) != exit.Refused {
			t.Errorf("%s: %v, want %s", path, err, want)
		}
	}
}

// TestWriteTargetPipe: a pipe gets the bytes, whenever its reader comes.
func TestWriteTargetPipe(t *testing.T) {
	t.Parallel()
	d := newFiles(t)
	pipe := d.path("pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	big := strings.Repeat("0123456789abcdef", 64<<10) // more than a pipe holds
	done := make(chan error, 1)
	go func() { done <- WriteTarget(t.Context(), pipe, writes(big)) }()
	got, err := os.ReadFile(pipe)
	if err := errors.Join(err, <-done); err != nil || string(got) != big {
		t.Errorf("the reader got %d bytes, want %d; %v", len(got), len(big), err)
	}

	// A reader that goes away, and none at all until Ctrl-C.
	go func() { done <- WriteTarget(t.Context(), pipe, writes(big)) }()
	r, err := os.Open(pipe)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(r, make([]byte, 10)); err != nil {
		t.Fatal(err)
	}
	r.Close()
	if err := <-done; err == nil || !strings.Contains(err.Error(), "pipe: its reader ended before the export did") {
		t.Errorf("a reader that goes away: %v", err)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	go func() { done <- WriteTarget(ctx, pipe, writes(big)) }()
	interrupt()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted without a reader: %v", err)
	}
	// A reader that reads nothing more.
	ctx, interrupt = context.WithCancel(t.Context())
	go func() { done <- WriteTarget(ctx, pipe, writes(big)) }()
	if r, err = os.Open(pipe); err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := io.ReadFull(r, make([]byte, 10)); err != nil {
		t.Fatal(err)
	}
	interrupt()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted with a reader that stands still: %v", err)
	}
	if info, err := os.Lstat(pipe); err != nil || info.Mode()&fs.ModeNamedPipe == 0 {
		t.Errorf("the pipe is %v, %v", info.Mode(), err)
	}
}

// TestWriteTargetClosedDirectory: the file may be written, its directory not.
// A process of root may write everywhere, so root tests the last step alone.
func TestWriteTargetClosedDirectory(t *testing.T) {
	t.Parallel()
	d := newFiles(t)
	d.write("old", "A LONGER OLD ONE", 0o600)
	if os.Getuid() != 0 {
		if err := os.Chmod(d.dir, 0o500); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = os.Chmod(d.dir, 0o700) })
		if err := WriteTarget(t.Context(), d.path("old"), writes("NEW")); err != nil {
			t.Fatal(err)
		}
		if got, want := d.list(), "-rw------- old NEW\n"; got != want {
			t.Errorf("there is %swant %s", got, want)
		}
		if err := WriteTarget(t.Context(), d.path("other"), writes("NEW")); exit.Code(err) != exit.Refused {
			t.Errorf("a new file in a closed directory: %v", err)
		}
		return
	}
	for _, content := range []string{"SHORT", strings.Repeat("a long one ", 10_000), ""} {
		d.write("new", content, 0o600)
		old, err := os.OpenFile(d.path("old"), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		from, err := os.Open(d.path("new"))
		if err != nil {
			t.Fatal(err)
		}
		err = overwrite(old, from)
		old.Close()
		from.Close()
		if got, readErr := os.ReadFile(d.path("old")); err != nil || readErr != nil || !bytes.Equal(got, []byte(content)) {
			t.Errorf("%d bytes of %d, %v, %v", len(got), len(content), err, readErr)
		}
	}
}

// fullDisk is a file that cannot grow above most bytes.
type fullDisk struct {
	oldFile
	most int64
}

func (d fullDisk) Write(p []byte) (int, error) {
	at, err := d.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, err
	}
	if room := max(0, d.most-at); int64(len(p)) > room {
		n, err := d.oldFile.Write(p[:room])
		return n, errors.Join(err, syscall.ENOSPC)
	}
	return d.oldFile.Write(p)
}

func TestOverwriteOnFullDisk(t *testing.T) {
	t.Parallel()
	d := newFiles(t)
	d.write("old", "OLD", 0o600)
	d.write("new", strings.Repeat("NEW", 100), 0o600)
	old, err := os.OpenFile(d.path("old"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	from, err := os.Open(d.path("new"))
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	err = overwrite(fullDisk{old, 200}, from)
	if got, readErr := os.ReadFile(d.path("old")); !errors.Is(err, syscall.ENOSPC) || readErr != nil || string(got) != "OLD" {
		t.Errorf("error %v; the old file has %q, %v", err, got, readErr)
	}
}
