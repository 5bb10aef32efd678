package node

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pebble "github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup"
)

const releasedDir = "../../../testdata/formats/datadir-v7"

// unpackReleased unpacks what the released build left when it was killed.
func unpackReleased(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Open(releasedDir + ".tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o755)
		} else {
			var b []byte
			if b, err = io.ReadAll(r); err == nil {
				err = os.WriteFile(path, b, 0o644)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// startReleased starts the three nodes, soon after they were killed.
func startReleased(t *testing.T, dir string) *Dev {
	t.Helper()
	begun := time.Now()
	killed := time.Date(2026, 12, 18, 17, 31, 0, 0, time.UTC)
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 3, Node: Config{
		Now: func() time.Time { return killed.Add(time.Since(begun)) },
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// What three nodes of the released build held when they were killed under load
// is there, as that build says: documents, versions, what is unique, and every
// write that was acknowledged. It stays so when the cluster level rises, and at
// the next start.
func TestReleasedDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	unpackReleased(t, dir)
	for _, round := range []string{"migrated", "started again"} {
		d := startReleased(t, dir)
		db := dial(t, d)
		checkReleased(t, db)
		awaitLevel(t, d, placement.Level2)
		checkReleased(t, db)
		checkOrderBegins(t, db)
		_, err := db.Collection("accounts").Insert(t.Context(), "eve", map[string]any{"email": "robert@example.org"})
		if !errors.Is(err, client.ErrDuplicate) {
			t.Errorf("%s: a second robert@example.org: %v", round, err)
		}
		db.Close()
		stopDev(t, d)
		if t.Failed() {
			t.Fatal(round)
		}
	}
	// The released build refuses a larger number than it knows.
	for _, node := range []string{"n1", "n2", "n3"} {
		var id identity
		b, err := os.ReadFile(filepath.Join(dir, node, fileIdentity))
		if err == nil {
			err = json.Unmarshal(b, &id)
		}
		if err != nil || id.Format != formatVersion || id.Life != 2 {
			t.Errorf("%s: %+v, %v", node, id, err)
		}
	}
}

// checkOrderBegins: the released build noted no changes, and a reader is told so. From
// the upgrade on they are in order.
func checkOrderBegins(t *testing.T, db *client.DB) {
	t.Helper()
	if _, err := db.Changes(t.Context(), client.ChangesQuery{After: 1}); !errors.Is(err, client.ErrHistoryExpired) {
		t.Errorf("changes from before the upgrade: %v", err)
	}
	hold := client.HoldRequest{Hold: db.NewRequestID(), Seconds: 60}
	held, err := db.Hold(t.Context(), hold)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := db.Collection("since").Put(t.Context(), "now", client.D{"n": 1}); err != nil {
			t.Fatal(err)
		}
	}
	page, err := db.Changes(t.Context(), client.ChangesQuery{After: held.Time})
	if err != nil || len(page.Changes) != 2 || page.Changes[1].ID != "now" || page.Changes[1].UpdatedAt <= page.Changes[0].UpdatedAt {
		t.Errorf("changes since: %+v, %v", page, err)
	}
	hold.Seconds = 0
	if _, err := db.Hold(t.Context(), hold); err != nil {
		t.Error(err)
	}
}

// awaitLevel waits until every group's replicas are at a cluster level.
func awaitLevel(t *testing.T, d *Dev, level placement.Level) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for _, n := range d.Nodes() {
		for _, g := range n.Host().Groups() {
			for g.Machine().Level() < level {
				if time.Now().After(deadline) {
					t.Fatalf("a group stays at cluster level %d", g.Machine().Level())
				}
				time.Sleep(time.Millisecond)
			}
		}
	}
}

// checkReleased compares with what was written down.
func checkReleased(t *testing.T, db *client.DB) {
	t.Helper()
	f, err := os.Open(releasedDir + ".txt")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	same := func(what, want string, d *client.Document) {
		t.Helper()
		var a, b map[string]any
		have := string(d.JSON())
		if err := errors.Join(json.Unmarshal([]byte(want), &a), json.Unmarshal([]byte(have), &b)); err != nil {
			t.Fatal(err)
		}
		if a["_deleted"] == true {
			if !d.Deleted || float64(d.Version) != a["_version"] {
				t.Errorf("%s: have %s, want %s", what, have, want)
			}
			return
		}
		if !reflect.DeepEqual(a, b) {
			t.Errorf("%s: have %s, want %s", what, have, want)
		}
	}
	lines, section := make(map[string][]string), ""
	for s := bufio.NewScanner(f); s.Scan(); {
		if line := s.Text(); strings.HasPrefix(line, "# ") {
			section = line[2:]
		} else {
			lines[section] = append(lines[section], line)
		}
	}
	if len(lines["acknowledged load"]) < 60 || len(lines["history accounts"]) == 0 {
		t.Fatalf("%s.txt lacks something: %v", releasedDir, lines)
	}
	for section, want := range lines {
		words := strings.Fields(section)
		switch c := db.Collection(words[1]); words[0] {
		case "scan":
			i := 0
			for d, err := range c.Scan(t.Context()) {
				if err != nil {
					t.Fatal(err)
				}
				if i < len(want) {
					same(section, want[i], d)
				}
				i++
			}
			if i != len(want) {
				t.Errorf("%s: %d documents, want %d", section, i, len(want))
			}
		case "history":
			versions := make(map[string][]string)
			for _, line := range want {
				id := strings.Split(line, `"`)[3]
				versions[id] = append(versions[id], line)
			}
			for id, want := range versions {
				i := 0
				for d, err := range c.History(t.Context(), id) {
					if err != nil {
						t.Fatal(err)
					}
					if i < len(want) {
						same(section+" "+id, want[i], d)
					}
					i++
				}
				if i != len(want) {
					t.Errorf("%s %s: %d versions, want %d", section, id, i, len(want))
				}
			}
		case "acknowledged":
			docs, err := db.Collection("load").GetMany(t.Context(), want)
			if err != nil {
				t.Fatal(err)
			}
			for i, d := range docs {
				if d == nil {
					t.Errorf("load/%s was acknowledged and is gone", want[i])
				}
			}
		}
	}
}

// startAlone opens one node's directory; nobody else is there.
func startAlone(t *testing.T, dir string, fs vfs.FS) error {
	t.Helper()
	n, err := Start(t.Context(), Config{
		ID: "n1", DataDir: dir, FS: fs,
		ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0",
	}, nil)
	if err != nil {
		return err
	}
	return n.Close()
}

// fileTree is every file below a directory, with its content.
func fileTree(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	m := make(map[string][]byte)
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		name, _ := filepath.Rel(dir, path)
		m[filepath.ToSlash(name)], err = os.ReadFile(path)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func plant(t *testing.T, dir string, m map[string][]byte) {
	t.Helper()
	for name, b := range m {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, b, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

// harmless is what no promise rests on: the node makes it anew.
func harmless(name string) bool {
	return name == fileLock || name == fileTopology || name == fileQueries || name == fileMetrics || name == "probe" || strings.HasSuffix(name, ".made") ||
		strings.HasPrefix(name, dirReserve+"/") || strings.HasPrefix(name, "state/OPTIONS-") ||
		name == "state/LOCK" || strings.HasSuffix(name, ".log") || strings.HasPrefix(name, "state/marker.format-version.")
}

// Every file on which a node's promises rest, gone, emptied, of another node, or
// of an earlier day, ends the start with a line that names the file or its
// directory. Once it is put back, the node starts.
func TestEveryPartIsMissed(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes its time")
	}
	root := t.TempDir()
	unpackReleased(t, root)
	released := fileTree(t, filepath.Join(root, "n1"))
	d := startReleased(t, root)
	stopDev(t, d)
	before := fileTree(t, filepath.Join(root, "n1"))
	for range 2 {
		stopDev(t, startReleased(t, root))
	}
	mine, other := fileTree(t, filepath.Join(root, "n1")), fileTree(t, filepath.Join(root, "n2"))
	var segments []string
	for name := range mine {
		if strings.HasSuffix(name, ".seg") {
			segments = append(segments, name)
		}
	}
	prepared := slices.Max(segments) // nothing is in it
	manifest := ""                   // the one that counts
	for name := range mine {
		if _, m, ok := strings.Cut(name, "MANIFEST-"); ok && strings.HasPrefix(name, "state/marker.manifest.") {
			manifest = "state/MANIFEST-" + m
		}
	}
	// Single files of the state, of the same size, are told apart by idb check.
	untold := func(name, what string) bool {
		switch what {
		case "gone":
			return name == prepared
		case "another node's":
			return name == fileCluster || strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob")
		}
		return false
	}
	try := func(what, name string, b []byte, m map[string][]byte) {
		t.Helper()
		dir := t.TempDir()
		changed := make(map[string][]byte, len(m))
		for n, old := range m {
			changed[n] = old
		}
		if changed[name] = b; b == nil {
			delete(changed, name)
		}
		plant(t, dir, changed)
		err := startAlone(t, dir, nil)
		if err == nil {
			if !untold(name, what) {
				t.Errorf("%s is %s, and the node starts", name, what)
			}
			return
		}
		part, _, _ := strings.Cut(name, "/")
		if !strings.Contains(err.Error(), part) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s is %s: the line does not say so: %v", name, what, err)
		}
		if os.Getenv("IDB_TEST_SHOW") != "" {
			t.Logf("%s is %s: %v", name, what, err)
		}
		// The start has changed nothing that matters.
		plant(t, dir, map[string][]byte{name: m[name]})
		if err := startAlone(t, dir, nil); err != nil {
			t.Errorf("%s was %s and is put back: %v", name, what, err)
		}
	}
	for name, b := range mine {
		if harmless(name) || strings.HasPrefix(name, "state/MANIFEST-") && name != manifest {
			continue
		}
		try("gone", name, nil, mine)
		if len(b) > 0 {
			try("emptied", name, []byte{}, mine)
		}
		if o, ok := other[name]; ok && !reflect.DeepEqual(o, b) {
			try("another node's", name, o, mine)
		}
	}
	for _, name := range []string{"raft.db", "placement/raft.db", "state/STAMP", fileIdentity} {
		try("of an earlier day", name, before[name], mine)
	}
	// The same of a directory that the released build wrote.
	for _, name := range []string{"raft.db", "placement/raft.db", fileCluster, fileIdentity, "log/0000000002.seg"} {
		try("gone", name, nil, released)
		try("emptied", name, []byte{}, released)
	}
}

// watched calls changes before everything that changes the file system.
type watched struct {
	vfs.FS
	changes func()
}

func (w watched) Create(name string, c vfs.WriteCategory) (vfs.File, error) {
	w.changes()
	f, err := w.FS.Create(name, c)
	return watchedFile{f, w.changes}, err
}

func (w watched) OpenReadWrite(name string, c vfs.WriteCategory, o ...pebble.OpenOption) (vfs.File, error) {
	w.changes()
	f, err := w.FS.OpenReadWrite(name, c, o...)
	return watchedFile{f, w.changes}, err
}

func (w watched) Rename(from, to string) error {
	w.changes()
	return w.FS.Rename(from, to)
}

func (w watched) Remove(name string) error {
	w.changes()
	return w.FS.Remove(name)
}

type watchedFile struct {
	vfs.File
	changes func()
}

func (f watchedFile) Write(b []byte) (int, error) {
	f.changes()
	return f.File.Write(b)
}

func (f watchedFile) WriteAt(b []byte, at int64) (int, error) {
	f.changes()
	return f.File.WriteAt(b, at)
}

// A node that is killed at any step of its first start on a directory of the
// released build starts again, and until the last step that build would, too.
func TestMigrationIsKilled(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes its time")
	}
	dir := t.TempDir()
	unpackReleased(t, dir)
	dir = filepath.Join(dir, "n1")
	var mu sync.Mutex
	var left []map[string][]byte // what a kill would have left
	format := func(m map[string][]byte) int {
		var id identity
		if err := json.Unmarshal(m[fileIdentity], &id); err != nil {
			t.Errorf("%s: %v", m[fileIdentity], err)
		}
		return id.Format
	}
	err := startAlone(t, dir, watched{vfs.OS(), func() {
		mu.Lock()
		defer mu.Unlock()
		if n := len(left); n > 0 && format(left[n-1]) == formatVersion {
			return
		}
		m := make(map[string][]byte)
		_ = filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return nil // it was renamed meanwhile
			}
			name, _ := filepath.Rel(dir, path)
			if b, err := os.ReadFile(path); err == nil {
				m[filepath.ToSlash(name)] = b
			}
			return nil
		})
		if n := len(left); n == 0 || !reflect.DeepEqual(left[n-1], m) {
			left = append(left, m)
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	if len(left) < 10 || format(left[0]) != 7 || format(left[len(left)-2]) != 7 || format(left[len(left)-1]) != formatVersion {
		t.Fatalf("%d steps were seen", len(left))
	}
	for i, m := range left {
		dir := t.TempDir()
		plant(t, dir, m)
		for _, start := range []string{"first", "second"} {
			if err := startAlone(t, dir, nil); err != nil {
				t.Errorf("killed at step %d of %d, %s start: %v", i, len(left), start, err)
				break
			}
		}
	}
}

// A copy of the votes that was made since the last start has the right stamp.
// The log tells that they are old once there was an election.
func TestVotesAreOlderThanTheLog(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	unpackReleased(t, root)
	d := startReleased(t, root)
	votes := filepath.Join(root, "n1", "raft.db")
	old, err := os.ReadFile(votes)
	if err != nil {
		t.Fatal(err)
	}
	was := make(map[uint32]uint64)
	for _, g := range d.Nodes()[0].Groups() {
		was[g.ID] = g.Term
	}
	deadline := time.Now().Add(time.Minute)
	for elected := false; !elected; {
		if time.Now().After(deadline) {
			t.Fatal("no election")
		}
		for _, n := range d.Nodes() {
			n.Host().HandOver(t.Context())
		}
		for _, g := range d.Nodes()[0].Groups() {
			// Its first entry is in this node's log.
			elected = elected || g.ID != 0 && g.Term > was[g.ID] && g.Applied == g.LastIndex && g.Leader != ""
		}
	}
	stopDev(t, d)
	dir := filepath.Join(root, "n1")
	now, err := os.ReadFile(votes)
	if err == nil {
		err = os.WriteFile(votes, old, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	err = startAlone(t, dir, nil)
	if !errors.Is(err, shardgroup.ErrBadStore) || !strings.Contains(err.Error(), "raft.db is older than the log") {
		t.Fatalf("with votes of before: %v", err)
	}
	if err := os.WriteFile(votes, now, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := startAlone(t, dir, nil); err != nil {
		t.Errorf("with its own votes: %v", err)
	}
}
