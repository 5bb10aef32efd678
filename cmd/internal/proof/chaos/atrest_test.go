package chaos

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
)

// planted are random texts, by where they are stored. Compression leaves their first occurrence in a block
// as it is.
type planted map[string]string

func plant(t *testing.T, ctx context.Context, db *client.DB) planted {
	t.Helper()
	p := planted{}
	for _, where := range []string{"collection", "ID", "small document", "large document", "index key"} {
		p[where] = strings.ToLower(rand.Text())
	}
	c := db.Collection("c" + p["collection"])
	_, err := c.Put(ctx, p["ID"], client.D{"text": p["small document"]})
	if err == nil {
		_, err = c.CreateIndex(ctx, client.Index{Fields: []string{"key"}})
	}
	for i := 0; i < 20 && err == nil; i++ {
		_, err = c.Put(ctx, fmt.Sprint(i), client.D{"key": p["index key"], "text": strings.Repeat(p["large document"], 20)})
	}
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// in lists the files below dir that have the middle of a text, as "where: file".
func (p planted) in(dir string) (found []string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		b, _ := os.ReadFile(path)
		for where, text := range p {
			if bytes.Contains(b, []byte(text[6:20])) {
				found = append(found, where+": "+strings.Map(dropDigit, strings.TrimPrefix(path, dir+"/")))
			}
		}
		return nil
	})
	return found
}

func dropDigit(r rune) rune {
	if r >= '0' && r <= '9' {
		return -1
	}
	return r
}

// spills reports whether a sort that does not fit into memory writes a text into its temporary files.
func spills(t *testing.T, ctx context.Context, c *Cluster, db *client.DB) bool {
	t.Helper()
	text := rand.Text()
	if _, err := db.Collection("spill").Put(ctx, "a", client.D{"text": strings.Repeat(text, 20_000)}); err != nil {
		t.Fatal(err)
	}
	sort := []client.D{{"$set": client.D{"n": client.D{"$range": []int{0, 150}}}}, {"$unwind": "$n"}, {"$sort": client.D{"n": -1}}, {"$skip": 149}}
	for range 20 { // the files may be gone before they are seen
		sorting, sorted := context.WithCancel(ctx)
		seen := make(chan *os.File)
		go func() { seen <- openSpill(sorting, c) }()
		for last, err := range db.Collection("spill").Aggregate(ctx, sort) {
			if err != nil || !bytes.Contains(last, []byte(text+text)) {
				t.Errorf("the sort returns other bytes (%v)", err)
			}
		}
		sorted()
		if f := <-seen; f != nil {
			defer f.Close()
			b, err := io.ReadAll(io.LimitReader(f, 4<<20))
			if err != nil || len(b) == 0 {
				t.Fatalf("a spill file of %d bytes, %v", len(b), err)
			}
			return bytes.Contains(b, []byte(text))
		}
	}
	t.Fatal("the sort does not spill")
	return false
}

// openSpill waits for a temporary file of a node. It has no name, so it is opened by the node's descriptor.
func openSpill(ctx context.Context, c *Cluster) *os.File {
	for ; ctx.Err() == nil; pause(ctx, 2*time.Millisecond) {
		for _, n := range c.Nodes {
			descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.PID()))
			for _, path := range descriptors {
				if name, _ := os.Readlink(path); strings.Contains(name, "/scratch/") {
					f, _ := os.Open(path)
					return f
				}
			}
		}
	}
	return nil
}

// TestEncryptionAtRest encrypts a plain cluster, and then kills, moves, rebuilds and rotates. No file has a
// planted text, which the same search finds in every kind of file before.
func TestEncryptionAtRest(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs /proc (make test-all PARTS=chaos)")
	}
	c := start(t, Options{Shards: 2, NodeArgs: []string{"--election-timeout", "200ms"}})
	ctx := within(t, 5*time.Minute)
	db, keys := dial(t, c), t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	command := func(args ...string) string {
		t.Helper()
		out, err := c.Command(ctx, args...)
		must(err)
		return out
	}
	// newMaster replaces the master key of n1 or n2, or the version that the KMS of n3 uses.
	newMaster := func(n *Node) {
		must(os.WriteFile(filepath.Join(keys, n.ID), fmt.Appendf(nil, "%x\n", sha256.Sum256([]byte(rand.Text()))), 0o600))
	}
	const kms = `case $2 in status) cut -c-8 $1;; *) tr A-Za-z N-ZA-Mn-za-m;; esac`
	must(os.WriteFile(filepath.Join(keys, "kms"), []byte(kms), 0o600))
	// awaitKeys returns when every node has all its bytes under one key.
	awaitKeys := func() []client.NodeEncryption {
		t.Helper()
		for {
			nodes, err := db.EncryptionStatus(ctx)
			if err == nil && !slices.ContainsFunc(nodes, func(n client.NodeEncryption) bool { return n.PlainBytes > 0 || len(n.Keys) != 1 }) {
				return nodes
			}
			if pause(ctx, 20*time.Millisecond); ctx.Err() != nil {
				t.Fatalf("%+v, %v", nodes, err)
			}
		}
	}
	var all []planted
	nothingFound := func(when string) {
		t.Helper()
		for _, n := range c.Nodes {
			for _, p := range all {
				if found := p.in(n.Dir); found != nil {
					t.Fatalf("%s, %s has %q", when, n.ID, found)
				}
			}
		}
	}

	all = append(all, plant(t, ctx, db))
	if !spills(t, ctx, c, db) {
		t.Error("the search finds nothing in plain spill files")
	}
	if _, err := c.Command(ctx, "encryption", "rotate"); err == nil || !strings.Contains(err.Error(), "no node is encrypted") {
		t.Errorf("rotating a plain cluster: %v", err)
	}
	must(c.Nodes[0].Stop(ctx))
	found := all[0].in(c.Nodes[0].Dir)
	for _, want := range []string{
		"collection: TOPOLOGY", "collection: placement/raft.db", "ID: log/.seg", "index key: log/.seg", "large document: log/.seg",
		"ID: state/.sst", "index key: state/.sst", "small document: state/.sst", "large document: state/.blob",
	} {
		if !slices.Contains(found, want) {
			t.Errorf("the search of a plain node misses %q among %q", want, found)
		}
	}

	c.KillAll()
	for _, n := range c.Nodes {
		newMaster(n)
		flag := []string{"--encryption-key-file", filepath.Join(keys, n.ID)}
		if n.ID == "n3" {
			flag = []string{"--encryption-key-command", "sh " + filepath.Join(keys, "kms") + " " + flag[1]}
		}
		n.args = slices.Concat(n.args, flag)
	}
	must(c.Heal(ctx))
	all = append(all, plant(t, ctx, db))
	awaitKeys()
	nothingFound("after encryption was switched on")
	if spills(t, ctx, c, db) {
		t.Error("a spill file has plain text")
	}

	// n2 receives snapshots from nodes with other keys, and partitions move.
	must(c.Lose(c.Nodes[1]))
	must(c.readmit(ctx, c.Nodes[1]))
	move := []string{"cluster", "move", "--wait", "2m"}
	for partition := range 30 {
		move = append(move, fmt.Sprint(partition))
	}
	command(append(move, "g2")...)
	all = append(all, plant(t, ctx, db))
	before := awaitKeys()
	nothingFound("after a rebuild and moves")

	// All nodes are killed in the middle of a rotation of data keys and master keys.
	for _, n := range c.Nodes {
		old, err := os.ReadFile(filepath.Join(keys, n.ID))
		must(err)
		newMaster(n)
		current, err := os.ReadFile(filepath.Join(keys, n.ID))
		must(err)
		if n.ID != "n3" {
			must(os.WriteFile(filepath.Join(keys, n.ID), append(current, old...), 0o600))
		}
	}
	job := strings.TrimSpace(command("encryption", "rotate", "--no-wait"))
	for ctx.Err() == nil {
		if nodes, _ := db.EncryptionStatus(ctx); len(nodes) > 0 && nodes[0].Error == "" && nodes[0].MasterKey != before[0].MasterKey {
			break
		}
	}
	c.KillAll()
	nothingFound("after a kill")
	must(c.Heal(ctx))
	all = append(all, plant(t, ctx, db))
	command("job", "wait", job)
	after, err := db.EncryptionStatus(ctx)
	must(err)
	for i, n := range after {
		if n.PlainBytes != 0 || len(n.Keys) != 1 || n.Keys[0].ID == before[i].Keys[0].ID || n.Keys[0].Bytes == 0 || n.MasterKey == before[i].MasterKey {
			t.Errorf("after the rotation %+v, before %+v", n, before[i])
		}
	}
	if out := command("encryption", "status"); strings.Count(out, "active") != 3 || strings.Contains(out, "not encrypted") {
		t.Errorf("status:\n%s", out)
	}

	// The old keys are not needed any more.
	c.KillAll()
	nothingFound("after the rotation")
	for _, n := range c.Nodes {
		must(os.Truncate(filepath.Join(keys, n.ID), 65))
	}
	if n := c.Nodes[0]; *released != "" {
		out, err := exec.CommandContext(ctx, *released, "node", "--id", n.ID, "--data", n.Dir, "--client-addr", n.ClientAddr, "--peer-addr", n.PeerAddr, "--http-addr", n.HTTPAddr).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "has format 9") {
			t.Errorf("the released build: %v, %s", err, out)
		}
	}
	must(c.Heal(ctx))
	for _, p := range all {
		coll := db.Collection("c" + p["collection"])
		d, err := coll.Get(ctx, p["ID"])
		must(err)
		if n, err := coll.CountWhere(ctx, client.D{"key": p["index key"]}); n != 20 || !bytes.Contains(d.Body(), []byte(p["small document"])) {
			t.Errorf("%d documents by the index, %v", n, err)
		}
	}
	command("check")
}
