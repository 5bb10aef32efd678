package node

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/fsm/vfs"
)

func TestDataDirKeepsIdentity(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "a", "b")
	d, err := openDataDir(vfs.OS(), dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	first := d.id
	if first.Incarnation == "" || first.Format != formatVersion {
		t.Fatalf("identity is %+v", first)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	d, err = openDataDir(vfs.OS(), dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if d.id != first {
		t.Fatalf("reopened: %+v, was %+v", d.id, first)
	}
}

// Every way in which a directory can be the wrong one has a line of its own.
func TestDataDirRefusals(t *testing.T) {
	t.Parallel()
	make1 := func(t *testing.T, dir string) *dataDir {
		d, err := openDataDir(vfs.OS(), dir, "n1")
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	tests := []struct {
		name string
		prep func(t *testing.T, dir string)
		node string
		want string
	}{
		{"in use", func(t *testing.T, dir string) {
			d := make1(t, dir)
			t.Cleanup(func() { d.Close() })
		}, "n1", "is in use by another idb process"},
		{"another node's", func(t *testing.T, dir string) { make1(t, dir).Close() }, "n2", `belongs to node "n1", not "n2"`},
		{"foreign", func(t *testing.T, dir string) {
			if err := os.WriteFile(filepath.Join(dir, "photo.jpg"), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}, "n1", `not empty and not an idb directory (it holds "photo.jpg")`},
		{"newer", func(t *testing.T, dir string) {
			d := make1(t, dir)
			d.id.Format = encryptedFormat + 1
			if err := d.writeJSON(fileIdentity, d.id); err != nil {
				t.Fatal(err)
			}
			d.Close()
		}, "n1", "use a newer idb"},
		{"older", func(t *testing.T, dir string) {
			d := make1(t, dir)
			d.id.Format = oldestFormat - 1
			if err := d.writeJSON(fileIdentity, d.id); err != nil {
				t.Fatal(err)
			}
			d.Close()
		}, "n1", fmt.Sprintf("has format %d and this idb", oldestFormat-1)},
		{"damaged", func(t *testing.T, dir string) {
			make1(t, dir).Close()
			if err := os.WriteFile(filepath.Join(dir, fileIdentity), []byte("{"), 0o644); err != nil {
				t.Fatal(err)
			}
		}, "n1", "IDENTITY file is damaged"},
		{"a file", func(t *testing.T, dir string) {
			if err := os.Remove(dir); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(dir, nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}, "n1", "cannot be made"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			tt.prep(t, dir)
			d, err := openDataDir(vfs.OS(), dir, tt.node)
			if err == nil {
				d.Close()
				t.Fatal("no error")
			}
			if !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("error is %q, want it to contain %q", err, tt.want)
			}
			if strings.Contains(err.Error(), "\n") {
				t.Fatalf("error has more than one line: %q", err)
			}
		})
	}
}

func TestConfigRefusals(t *testing.T) {
	t.Parallel()
	good := Config{ID: "n1", DataDir: "x"}
	tests := []struct {
		name string
		edit func(*Config)
		want string
	}{
		{"no ID", func(c *Config) { c.ID = "" }, "use --id"},
		{"bad ID", func(c *Config) { c.ID = "N 1" }, `node ID "N 1"`},
		{"no directory", func(c *Config) { c.DataDir = "" }, "use --data DIR"},
		{"bad address", func(c *Config) { c.PeerAddr = "localhost" }, `--peer-addr "localhost": want HOST:PORT`},
		{"wildcard", func(c *Config) { c.ClientAddr = "0.0.0.0:1" }, "set --advertise-client-addr"},
		{"wildcard, empty host", func(c *Config) { c.HTTPAddr = ":1" }, "set --advertise-http-addr"},
		{"peer without a port", func(c *Config) { c.Peers = map[string]string{"n2": "10.0.0.2"} }, `--peers: "10.0.0.2" of node n2: want HOST:PORT`},
		{"peer without a name", func(c *Config) { c.Peers = map[string]string{"": "10.0.0.2:1"} }, `--peers: "" is no node ID`},
		{"document limit", func(c *Config) { c.MaxDocumentBytes = 1 << 30 }, "max document size"},
		{"election timeout", func(c *Config) { c.ElectionTimeout = 1 }, "election timeout 1ns"},
	}
	if err := good.withDefaults().validate(); err != nil {
		t.Fatalf("defaults are refused: %v", err)
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := good
			tt.edit(&c)
			err := c.withDefaults().validate()
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("error is %v, want it to contain %q", err, tt.want)
			}
		})
	}
}

// What systems and editors leave in a directory is in nobody's way, before the
// node's first start and after it, and is named once.
func TestLitterIsLeftAlone(t *testing.T) {
	t.Parallel()
	litter := []string{".DS_Store", "._x", "Thumbs.db", "desktop.ini", "lost+found", "notes.txt~", ".IDENTITY.swp"}
	dir := t.TempDir()
	put := func(sub string) {
		for _, name := range litter {
			if err := os.WriteFile(filepath.Join(dir, sub, name), []byte("x"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	put(".")
	for _, start := range []string{"first", "second"} {
		var said bytes.Buffer
		n, err := Start(t.Context(), Config{
			ID: "n1", DataDir: dir, ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0",
		}, hclog.New(&hclog.LoggerOptions{Output: &said, Mutex: new(sync.Mutex)}))
		if err != nil {
			t.Fatalf("%s start: %v", start, err)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
		want := 1
		if start == "second" {
			want = 2 // in log/, too
		}
		if have := strings.Count(said.String(), "Thumbs.db"); have != want {
			t.Errorf("%s start: named %d times, want %d:\n%s", start, have, want, said.String())
		}
		for _, sub := range []string{"log", "state", "install", "reserve"} {
			put(sub)
		}
	}
}

// Only its owner reads a data directory, also one that others could read before.
func TestDataDirIsPrivate(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	config := Config{ID: "n1", DataDir: dir, ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0"}
	for range 2 {
		n, err := Start(t.Context(), config, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := e.Info()
			if err == nil && info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s has mode %v", path, info.Mode())
			}
			return nil
		})
		if err := errors.Join(err, n.Close()); err != nil {
			t.Fatal(err)
		}
		// As the released build left it.
		if err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
			if err == nil && e.IsDir() {
				return os.Chmod(path, 0o755)
			}
			return errors.Join(err, os.Chmod(path, 0o644))
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// TestDiskUsedBehindLink: systemd makes the data directory a link.
func TestDiskUsedBehindLink(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "data"), 0o700), os.Symlink("data", link)); err != nil {
		t.Fatal(err)
	}
	n, err := Start(t.Context(), Config{ID: "n1", DataDir: link, ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if used := n.status(t.Context()).DiskUsedBytes; used < 1<<20 {
		t.Errorf("the node uses %d bytes", used)
	}
}
