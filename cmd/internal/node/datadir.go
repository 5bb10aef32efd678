package node

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/shardgroup"
)

// formatVersion is the layout of the data directory that this build writes, and
// oldestFormat the first that it opens: it makes the newest of it at the start.
//
//	1  the log was a storage engine
//	2  the log is segment files (shardgroup/seglog)
//	3  the placement group stores the results of requests (placement/results.go)
//	4  results and counts are checkpointed, many in a row (fsm/metadata.go)
//	5  the coordinator partition may stage a transaction (txn/DESIGN.md)
//	6  transaction records begin in the entry metadata (fsm/metadata.go)
//	7  the outcomes of transactions are stored like results (fsm/outcomes.go)
//	8  every store has a stamp (shardgroup/stores.go), identity counts the starts
//	9  only if the directory is encrypted: it has KEYS
const (
	formatVersion   = 8
	oldestFormat    = 7
	encryptedFormat = 9
)

// Files and folders of a data directory:
//
//	LOCK        held while a process uses the directory
//	IDENTITY    whose it is: node name, incarnation, format
//	CLUSTER     the cluster it was adopted by; absent before
//	KEYS        the data keys, wrapped; absent without encryption
//	TOPOLOGY    the last placement map seen
//	METRICS     the history of the node's metrics
//	QUERIES     the history of query shapes
//	raft.db     terms and votes of all groups
//	log/        the log of all groups   state/  the state engine
//	placement/  the placement group     install/ snapshots being received
//	reserve/    space for a full disk   probe    what the watchdog writes
//	scratch/    what pipelines gather and memory does not hold
const (
	fileLock     = "LOCK"
	fileIdentity = "IDENTITY"
	fileCluster  = "CLUSTER"
	fileTopology = "TOPOLOGY"
	fileKeys     = "KEYS"
	fileMetrics  = "METRICS"
	fileQueries  = "QUERIES"
	dirReserve   = "reserve"
	dirScratch   = "scratch"
)

// spareBytes is allocated for a full disk. It is what the node may have to write
// although it refuses writes: three memory tables of the state engine, and a
// segment of the log.
const spareBytes = 64 << 20

// parts are the names that a data directory has at its top.
var parts = map[string]bool{
	fileLock: true, fileIdentity: true, fileCluster: true, fileTopology: true, dirReserve: true, dirScratch: true,
	"raft.db": true, "log": true, "log.made": true, "state": true, "state.made": true,
	"placement": true, "install": true, "probe": true,
	fileIdentity + ".tmp": true, fileCluster + ".tmp": true, fileTopology + ".tmp": true,
	fileKeys: true, fileKeys + ".tmp": true, fileMetrics: true, fileMetrics + ".tmp": true,
	fileQueries: true, fileQueries + ".tmp": true,
	"log.made.tmp": true, "state.made.tmp": true, ".probe": true, ".probe.tmp": true,
}

// litter says that a file was left by a system, an editor or a file manager, and
// not by anybody who keeps something here.
func litter(name string) bool {
	switch strings.ToLower(name) {
	case "lost+found", ".ds_store", "thumbs.db", "desktop.ini", ".directory", ".localized",
		".spotlight-v100", ".fseventsd", ".trashes", ".temporaryitems", "@eadir", "$recycle.bin", "system volume information":
		return true
	}
	return strings.HasPrefix(name, "._") || strings.HasPrefix(name, ".Trash-") || strings.HasPrefix(name, ".nfs") ||
		strings.HasPrefix(name, ".") && (strings.HasSuffix(name, ".swp") || strings.HasSuffix(name, ".swo")) ||
		strings.HasPrefix(name, "#") && strings.HasSuffix(name, "#") || strings.HasPrefix(name, ".#") || strings.HasSuffix(name, "~")
}

// identity is the IDENTITY file. Incarnation is random and made with the
// directory: a node that lost its disk is another voter, whatever its name.
type identity struct {
	Format      int    `json:"format"`
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// Life is how often the node was started; every store knows it too.
	Life uint64 `json:"life,omitempty"`
}

// whose reads the identity of a data directory, whose node may run.
func whose(fs vfs.FS, path string) (id identity, err error) {
	b, err := vfs.ReadFile(fs, filepath.Join(path, fileIdentity), maxIdentityBytes)
	if errors.Is(err, os.ErrNotExist) {
		return id, fmt.Errorf("%s is not the data directory of a node: it has no file %s", path, fileIdentity)
	}
	if err == nil {
		err = json.Unmarshal(b, &id)
	}
	if err != nil {
		err = fmt.Errorf("data directory %s: its %s file is damaged: %w (%s)", path, fileIdentity, exit.Bare(err), shardgroup.AdviceBadStore)
	}
	return id, err
}

// dataDir is an open, locked data directory.
type dataDir struct {
	fs        vfs.FS // for everything in the directory
	path      string
	id        identity
	lock      io.Closer
	spare     *vfs.Spare
	keyFile   *crypt.KeyFile // nil: the directory is not encrypted, or not unlocked yet
	strangers []string       // files that are not the node's
	open      error          // why others may read it; nil: they may not
}

// openDataDir locks path and checks that it is this node's, or makes it so if
// it is empty. Every refusal is one line that says what to do.
func openDataDir(fs vfs.FS, path, node string) (_ *dataDir, err error) {
	if err := vfs.MakeDir(fs, path); err != nil {
		return nil, fmt.Errorf("data directory %s cannot be made: %w (check the path and its permissions)", path, exit.Bare(err))
	}
	spare, err := vfs.OpenSpare(fs, filepath.Join(path, dirReserve), spareBytes)
	if err != nil {
		return nil, fmt.Errorf("data directory %s cannot be read: %w (check its permissions)", path, exit.Bare(err))
	}
	real := fs
	fs = spare.Guard(fs)
	lock, err := fs.Lock(filepath.Join(path, fileLock))
	if err != nil {
		if errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES) && canWrite(fs, path) || strings.Contains(err.Error(), "held by current process") {
			return nil, fmt.Errorf("data directory %s is in use by another idb process (stop it, or give this node a directory of its own)", path)
		}
		return nil, fmt.Errorf("data directory %s is not writable: %w (check permissions and free space)", path, exit.Bare(err))
	}
	d := &dataDir{fs: fs, path: path, lock: lock, spare: spare}
	defer func() {
		if err != nil {
			lock.Close()
		}
	}()

	if real == vfs.OS() {
		d.open = keepPrivate(path)
	}
	names, err := d.fs.List(path)
	if err != nil {
		return nil, fmt.Errorf("data directory %s cannot be read: %w", path, exit.Bare(err))
	}
	for _, n := range names {
		if !parts[n] {
			d.strangers = append(d.strangers, n)
		}
	}
	err = d.readJSON(fileIdentity, &d.id)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return d, d.create(node, names)
	case err != nil:
		return nil, fmt.Errorf("data directory %s: its %s file is damaged: %w (%s)", path, fileIdentity, err, shardgroup.AdviceBadStore)
	case d.id.Format > encryptedFormat:
		return nil, fmt.Errorf("data directory %s has format %d and this idb (%s) reads up to %d: use a newer idb", path, d.id.Format, Version, encryptedFormat)
	case d.id.Format >= 1 && d.id.Format < oldestFormat:
		return nil, fmt.Errorf("data directory %s has format %d and this idb (%s) reads formats %d to %d: start the cluster with the idb that wrote it, export its collections, and import them into a new cluster", path, d.id.Format, Version, oldestFormat, formatVersion)
	case d.id.Format < 1 || d.id.Incarnation == "" || (d.id.Format < formatVersion) && d.id.Life != 0:
		return nil, fmt.Errorf("data directory %s: its %s file is damaged (%s)", path, fileIdentity, shardgroup.AdviceBadStore)
	case d.id.Node != node && d.foreignIdentity():
		return nil, fmt.Errorf("data directory %s: its %s file is another node's (%s)", path, fileIdentity, shardgroup.AdviceBadStore)
	case d.id.Node != node:
		return nil, fmt.Errorf("data directory %s belongs to node %q, not %q (start with --id %s, or give another directory)", path, d.id.Node, node, d.id.Node)
	}
	return d, nil
}

// foreignIdentity says that the rest of the directory belongs to another node
// than its identity.
func (d *dataDir) foreignIdentity() bool {
	whose, known := shardgroup.StampedFor(d.fs, d.path)
	return known && whose != d.id.Incarnation
}

// life is the number of the start that runs.
func (d *dataDir) life() uint64 { return d.id.Life + 1 }

// begin makes the start count. By now every store has its number, and nothing
// was promised yet. A directory of an older format has the newest from here on;
// until here the version that wrote it can go on with it.
func (d *dataDir) begin() error {
	id := d.id
	id.Format, id.Life = max(id.Format, formatVersion), d.life()
	if err := d.writeJSON(fileIdentity, id); err != nil {
		return fmt.Errorf("data directory %s: its %s file cannot be written: %w (check permissions and free space)", d.path, fileIdentity, exit.Bare(err))
	}
	d.id = id
	return nil
}

// keepPrivate lets only the owner read what is below dir, and goes on where it
// may not change that.
func keepPrivate(dir string) error {
	var failed error
	_ = filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			if e != nil && e.IsDir() && path != dir {
				return filepath.SkipDir // lost+found
			}
			return nil
		}
		info, err := os.Stat(path) // a link leads to what is meant
		if err != nil || info.Mode().Perm()&0o077 == 0 || litter(e.Name()) && path != dir {
			return nil
		}
		if err := os.Chmod(path, info.Mode().Perm()&0o700); err != nil && failed == nil {
			failed = err
		}
		return nil
	})
	return failed
}

// create makes an empty directory this node's.
func (d *dataDir) create(node string, names []string) error {
	for _, n := range names {
		// A half-made identity is ours, and the space may come first.
		if n == fileLock || n == fileIdentity+".tmp" || n == dirReserve || litter(n) {
			continue
		}
		if parts[n] {
			return fmt.Errorf("data directory %s: its %s file is missing, and there is %q (%s)", d.path, fileIdentity, n, shardgroup.AdviceBadStore)
		}
		return fmt.Errorf("data directory %s is not empty and not an idb directory (it holds %q): give an empty one", d.path, n)
	}
	var raw [16]byte
	_, _ = rand.Read(raw[:])
	d.id = identity{Format: formatVersion, Node: node, Incarnation: hex.EncodeToString(raw[:])}
	if err := d.writeJSON(fileIdentity, d.id); err != nil {
		return fmt.Errorf("data directory %s is not writable: %w (check permissions and free space)", d.path, exit.Bare(err))
	}
	return nil
}

// Close releases the lock.
func (d *dataDir) Close() error { return d.lock.Close() }

func (d *dataDir) readJSON(name string, v any) error {
	b, err := vfs.ReadFile(d.fs, filepath.Join(d.path, name), 64<<20)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// writeJSON replaces a file so that after a crash it is the old or the new one.
func (d *dataDir) writeJSON(name string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return vfs.WriteFile(d.fs, filepath.Join(d.path, name), append(b, '\n'))
}

func canWrite(fs vfs.FS, dir string) bool {
	name := filepath.Join(dir, ".probe")
	if err := vfs.WriteFile(fs, name, nil); err != nil {
		return false
	}
	return fs.Remove(name) == nil
}
