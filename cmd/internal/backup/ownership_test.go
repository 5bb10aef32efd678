package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Expire, and the cleanup of an interrupted backup, delete only what idb wrote.
func TestForeignFilesSurvive(t *testing.T) {
	key, _ := NewKey()
	for name, c := range map[string]struct {
		s   Store
		key *Key
	}{"folder": {OpenDir(t.TempDir()), nil}, "encrypted": {OpenDir(t.TempDir()), key}, "bucket": {openBucket(t), nil}} {
		t.Run(name, func(t *testing.T) {
			ctx, s, w := t.Context(), c.s, newWorld(t)
			users := w.create("users")
			create := func(to Store) (*Copy, error) {
				w.write(users, "ada", 1)
				return Create(ctx, w, to, CreateOptions{Key: c.key, Full: true})
			}
			old, err := create(s)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := create(&full{s, 1}); !errors.Is(err, errCut) {
				t.Fatal(err)
			}
			own, err := s.List(ctx, "data")
			if err != nil || len(own) != 2 {
				t.Fatal(own, err)
			}
			content, err := readAll(ctx, s, own[0])
			if err != nil {
				t.Fatal(err)
			}
			foreign := map[string][]byte{
				"data/data/" + old.ID + "/000001": content, // of another destination
				"data/" + old.ID + "/000001.bak":  content,
			}
			for _, name := range []string{
				"data/readme.txt", "data/2024/report.csv", "data/.git/HEAD", "data/0/000001", "copies/notes.json", "locks/door",
				"data/20200101T000000.000Z/000001", "data/" + old.ID + "/000009", "data/" + old.ID + "/notes.txt",
				"data/" + backupOf(own[1]) + "/000009", "data/" + backupOf(own[1]) + "/sub/000001",
			} {
				foreign[name] = []byte("not idb's")
			}
			for name, b := range foreign {
				if err := writeAll(ctx, s, name, b); err != nil {
					t.Fatal(err)
				}
			}
			w.recovery = "r1" // the interrupted backup cannot resume
			last, err := create(s)
			if err != nil {
				t.Fatal(err)
			}
			if gone, err := Expire(ctx, s, last.Time); err != nil || len(gone) != 1 {
				t.Fatal(gone, err)
			}
			left, err := s.List(ctx, "")
			if err != nil {
				t.Fatal(err)
			}
			for name := range foreign {
				if !slices.Contains(left, name) {
					t.Errorf("%s was deleted", name)
				}
			}
			for _, name := range own {
				if slices.Contains(left, name) {
					t.Errorf("%s was not deleted", name)
				}
			}
		})
	}
}

// A foreign file under a name that a backup needs is neither overwritten nor deleted.
func TestForeignFileInTheWay(t *testing.T) {
	for _, name := range []string{lockName, unfinished} {
		for _, s := range []Store{OpenDir(t.TempDir()), openBucket(t)} {
			const content = `{"owner": "another program"}`
			if err := writeAll(t.Context(), s, name, []byte(content)); err != nil {
				t.Fatal(err)
			}
			if _, err := Create(t.Context(), newWorld(t), s, CreateOptions{}); !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s/%s: %v", s, name, err)
			}
			if b, err := readAll(t.Context(), s, name); string(b) != content {
				t.Errorf("%s/%s is now %q, %v", s, name, b, err)
			}
		}
	}
}

// The destination and its folders may be symbolic links.
func TestSymbolicLinksSurvive(t *testing.T) {
	top := t.TempDir()
	dest := filepath.Join(top, "dest")
	links := []string{dest, filepath.Join(dest, "data"), filepath.Join(dest, copies)}
	for _, link := range links {
		if err := os.Symlink(t.TempDir(), link); err != nil {
			t.Fatal(err)
		}
	}
	w, s := newWorld(t), OpenDir(dest)
	users := w.create("users")
	for i := range 2 {
		w.write(users, "ada", i)
		made, err := Create(t.Context(), w, s, CreateOptions{Full: true})
		if err != nil {
			t.Fatal(err)
		}
		if gone, err := Expire(t.Context(), s, made.Time); err != nil || len(gone) != i {
			t.Fatal(gone, err)
		}
	}
	for _, link := range links {
		if _, err := os.Readlink(link); err != nil {
			t.Error(err)
		}
	}
}
