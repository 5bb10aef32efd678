package node

import (
	"crypto/rand"
	"crypto/sha256"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/crypt"
)

func newMasterKey(t testing.TB) crypt.Master {
	path := filepath.Join(t.TempDir(), "master.key")
	if err := os.WriteFile(path, fmt.Appendf(nil, "%x\n", sha256.Sum256([]byte(rand.Text()))), 0o600); err != nil {
		t.Fatal(err)
	}
	return crypt.Master{File: path}
}

func fileSums(dir string) map[string][32]byte {
	sums := map[string][32]byte{}
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		b, _ := os.ReadFile(path)
		sums[path] = sha256.Sum256(b)
		return nil
	})
	return sums
}

// Without its key, neither a node nor an offline tool changes an encrypted directory.
func TestEncryptedDirectoryNeedsItsKey(t *testing.T) {
	t.Parallel()
	root, key := t.TempDir(), newMasterKey(t)
	d, err := StartDev(t.Context(), DevConfig{Dir: root, Shards: 1, Node: Config{MasterKey: key}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	// A rotation that cannot read the master key fails, and can be resumed.
	db, moved := dial(t, d), key.File+".moved"
	if err := os.Rename(key.File, moved); err != nil {
		t.Fatal(err)
	}
	job, err := db.RotateKeys(t.Context(), "")
	if err == nil {
		_, err = db.WaitJob(t.Context(), job.ID, nil)
	}
	if err == nil || !strings.Contains(err.Error(), "node n1 keeps its keys: the master key cannot be read") {
		t.Errorf("a rotation without the master key: %v", err)
	}
	if err = os.Rename(moved, key.File); err == nil {
		if _, err = db.ResumeJob(t.Context(), job.ID); err == nil {
			job, err = db.WaitJob(t.Context(), job.ID, nil)
		}
	}
	if err != nil || job.State != api.JobSucceeded {
		t.Errorf("the resumed rotation: %+v, %v", job, err)
	}
	db.Close()
	stopDev(t, d)

	dir := filepath.Join(root, "n1")
	if id, err := whose(d.nodes[0].dir.fs, dir); err != nil || id.Format <= formatVersion {
		t.Errorf("older versions would open format %d (%v)", id.Format, err)
	}
	refused := func(master crypt.Master, want string) {
		t.Helper()
		before := fileSums(dir)
		cfg := Config{ID: "n1", DataDir: dir, MasterKey: master, ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0"}
		_, started := Start(t.Context(), cfg, nil)
		_, opened := cfg.OpenStopped()
		u, err := CheckUpgrade(t.Context(), dir, master)
		if err != nil {
			t.Fatal(err)
		}
		for _, got := range []string{fmt.Sprint(started), fmt.Sprint(opened), u.Refused} {
			if !strings.Contains(got, want) {
				t.Errorf("%q, want %q", got, want)
			}
		}
		if !maps.Equal(before, fileSums(dir)) {
			t.Errorf("%s: the directory has changed", want)
		}
	}
	refused(crypt.Master{}, "set --encryption-key-file")
	refused(newMasterKey(t), "has only other keys")
	refused(crypt.Master{File: moved}, "the master key cannot be read")

	if u, err := CheckUpgrade(t.Context(), dir, key); err != nil || u.Refused != "" || u.Level == 0 || u.Becomes != u.Format {
		t.Errorf("upgrade check with the key: %+v, %v", u, err)
	}
	stopped, err := Config{DataDir: dir, MasterKey: key}.OpenStopped()
	if err != nil {
		t.Fatal(err)
	}
	if report, err := stopped.Report(); err != nil || len(report.Replicas) != 2 || len(report.Groups) != 1 {
		t.Errorf("report with the key: %+v, %v", report, err)
	}
	if err := stopped.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(dir, fileKeys)); err != nil {
		t.Fatal(err)
	}
	refused(key, "its KEYS file is missing")
}

var encryptionOps = flag.Int("encryption.ops", 30_000, "operations in each round of BenchmarkEncryptionCost")

// BenchmarkEncryptionCost compares the CPU time of two clusters of three nodes, one of them encrypted. Each runs in
// a process of its own. A round writes and reads random incompressible documents of 1 KiB,
// with caches so small that most reads decrypt. The rounds alternate, and the median ratio counts.
func BenchmarkEncryptionCost(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	const clients, rounds = 32, 7
	small := []string{"--state-cache", "1MiB", "--read-cache", "0"}
	var dbs []*client.DB
	for _, args := range [][]string{small, append(small, "--encryption-key-file", newMasterKey(b).File)} {
		db, err := client.Dial(b.Context(), startDevProcess(b, "3", args...))
		if err != nil {
			b.Fatal(err)
		}
		defer db.Close()
		dbs = append(dbs, db)
	}
	cpu := func(db *client.DB) float64 {
		s, err := db.NodeStatus(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		return float64(s.Load.CPUMicros)
	}
	each := *encryptionOps / clients / 2
	cost := func(db *client.DB, round int) float64 {
		var g errgroup.Group
		before, c := cpu(db), db.Collection("c")
		for w := range clients {
			g.Go(func() (err error) {
				rng, body := mathrand.New(mathrand.NewPCG(uint64(round), uint64(w))), make([]byte, 1024)
				for i := round * each; i < (round+1)*each && err == nil; i++ {
					_, _ = rand.Read(body)
					if _, err = c.Put(b.Context(), fmt.Sprint(w, "-", i), client.D{"body": body}); err == nil {
						_, err = c.Get(b.Context(), fmt.Sprint(w, "-", rng.IntN(i+1)))
					}
				}
				return err
			})
		}
		if err := g.Wait(); err != nil {
			b.Fatal(err)
		}
		return (cpu(db) - before) / float64(2*each*clients)
	}
	var ratios []float64
	for round := range rounds {
		var costs [2]float64
		for i := range 2 {
			side := (round + i) % 2
			costs[side] = cost(dbs[side], round)
		}
		b.Logf("server CPU per operation: plain %.1f µs, encrypted %.1f µs (%.3f times)", costs[0], costs[1], costs[1]/costs[0])
		ratios = append(ratios, costs[1]/costs[0])
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[rounds/2], "encrypted/plain")
	if ratios[rounds/2] > 1.10 {
		b.Error("encryption costs more than 1.10 times")
	}
}
