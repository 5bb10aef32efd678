package shardgroup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	files "github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// Raft's safety depends on several stores of a node: the log, the state, the votes and the placement group's store.
// If one is lost, or replaced by another node's or by an older copy, the node could vote twice or lose acknowledged
// entries.
//
// So each store has a stamp: the node's incarnation and its start count (Config.StartCount). Every start raises the
// count in all stores and then in the node's identity file, before the node sends any message. A crash in between
// leaves stores that are one start ahead of the identity, which is also valid.

// ErrBadStore: one of the node's stores is missing, corrupt or not its own. The node must not start.
var ErrBadStore = errors.New("shardgroup: the data directory is not whole")

// AdviceBadStore tells the operator how to recover from ErrBadStore.
const AdviceBadStore = "put back the very one that was here: a copy from another node or of another day will not do. If it is lost, start the node with an empty data directory and --join, and run idb cluster replace: it is rebuilt from the others"

func storeError(path, what string) error {
	return fmt.Errorf("%w: %s %s (%s)", ErrBadStore, path, what, AdviceBadStore)
}

// stampKey is the key of the stamp in a vote store.
var stampKey = []byte("stamp")

// stamp encodes the stamp of this start:
//
//	| version u8 | start count u64 | incarnation str8 |
func (h *Host) stamp() []byte {
	b := binary.BigEndian.AppendUint64([]byte{recordVersion}, h.cfg.StartCount)
	return appendStr8(b, h.cfg.Incarnation)
}

// checkStamp checks that a store's stamp matches the node's identity. b is nil if the store has no stamp.
func (h *Host) checkStamp(path string, b []byte) error {
	if mutant.On(mutant.PartUnchecked) {
		return nil
	}
	if b == nil {
		if h.cfg.StartCount == 1 {
			return nil
		}
		return storeError(path, "is missing or was emptied")
	}
	r := recordReader{b: b}
	r.version()
	startCount, incarnation := r.u64(), r.str8()
	if err := r.done(); err != nil {
		return fmt.Errorf("%w: the stamp of %s: %w (%s)", ErrBadStore, path, err, AdviceBadStore)
	}
	switch {
	case incarnation != h.cfg.Incarnation:
		return storeError(path, "is another node's, or IDENTITY is")
	case startCount > h.cfg.StartCount:
		return storeError(h.cfg.path("IDENTITY"), fmt.Sprintf("is older than %s", path))
	case startCount+1 < h.cfg.StartCount:
		return storeError(path, fmt.Sprintf("is an older copy: it is of this node's start %d, the last one was %d", startCount, h.cfg.StartCount-1))
	}
	return nil
}

// owner returns the value that identifies this node in the headers of log segments.
func (h *Host) owner() uint32 {
	if h.cfg.StartCount == 0 {
		return 0
	}
	return max(crc32.ChecksumIEEE([]byte(h.cfg.Incarnation)), 1)
}

// Begun reports whether this node has a record of a shard group or of the placement group.
func (h *Host) Begun() bool {
	return h.logs.Get(groupKey(keyPlaced, 0)) != nil || len(h.logs.Groups(keyGroup)) > 0
}

// checkStamps checks the stamps of the log and the state.
func (h *Host) checkStamps() error {
	if h.cfg.StartCount == 0 {
		return nil
	}
	if err := h.checkStamp(h.cfg.path("log"), h.logs.Get(groupKey(keyStamp, 0))); err != nil {
		return err
	}
	b, err := files.ReadFile(h.cfg.FS, h.stateStamp(), 1<<10)
	if ok, e := files.Exists(h.cfg.FS, h.stateStamp()); e == nil && !ok {
		b, err = nil, nil
	}
	if err != nil {
		return fmt.Errorf("shardgroup: %w", err)
	}
	return h.checkStamp(h.cfg.path("state"), b)
}

// stateStamp returns the path of the state's stamp. The file is in the engine's directory, and the engine ignores it.
func (h *Host) stateStamp() string { return h.cfg.path("state", stampFile) }

const stampFile = "STAMP"

// checkVotes checks the stamp of a vote store.
func (h *Host) checkVotes(path string, s raft.StableStore) error {
	if h.cfg.StartCount == 0 {
		return nil
	}
	b, err := s.Get(stampKey)
	if err != nil && err.Error() != errNotFound.Error() {
		return fmt.Errorf("shardgroup: read %s: %w", path, err)
	}
	return h.checkStamp(path, b)
}

// writeStamps writes the current start count to all stores.
func (h *Host) writeStamps() error {
	if h.cfg.StartCount == 0 {
		return nil
	}
	stamp := h.stamp()
	if err := h.logs.Update(seglog.Change{Key: groupKey(keyStamp, 0), Value: stamp}); err != nil {
		return fmt.Errorf("shardgroup: stamp the log: %w", err)
	}
	if err := files.WriteFile(h.cfg.FS, h.stateStamp(), stamp); err != nil {
		return fmt.Errorf("shardgroup: stamp the state: %w", err)
	}
	if err := h.stampVotes(h.stable); err != nil {
		return err
	}
	if h.placementStore != nil {
		return h.stampVotes(h.placementStore)
	}
	return nil
}

func (h *Host) stampVotes(s raft.StableStore) error {
	if h.cfg.StartCount == 0 {
		return nil
	}
	if err := h.cfg.Spare.Retry(func() error { return s.Set(stampKey, h.stamp()) }); err != nil {
		return fmt.Errorf("shardgroup: stamp a store of votes: %w", err)
	}
	return nil
}

// requireFile fails if a file is missing or empty. Opening it as a store would silently re-create it.
func (h *Host) requireFile(path string) error {
	info, err := h.cfg.FS.Stat(path)
	switch ok, e := files.Exists(h.cfg.FS, path); {
	case e == nil && !ok:
		return storeError(path, "is missing")
	case err != nil:
		return fmt.Errorf("shardgroup: %w", err)
	case info.Size() == 0:
		return storeError(path, "is empty")
	}
	return nil
}

// StampedFor returns the incarnation that owns the state in a data directory, or false if that is not known.
func StampedFor(fs files.FS, dir string) (incarnation string, ok bool) {
	b, err := files.ReadFile(fs, fs.PathJoin(dir, "state", stampFile), 1<<10)
	if err != nil {
		return "", false
	}
	r := recordReader{b: b}
	r.version()
	r.u64()
	incarnation = r.str8()
	return incarnation, r.done() == nil
}

// stateFailed handles a fatal error of the state engine. A restart does not fix a corrupt table, so that error comes
// with advice.
func (h *Host) stateFailed(err error) {
	if errors.Is(err, mvcc.ErrDamagedTable) {
		err = fmt.Errorf("%w (move the data directory away, start the node with an empty one and --join, and run idb cluster replace: it is rebuilt from the others)", err)
	}
	h.fatal(err)
}

// stateError wraps the error with which the state engine failed to open.
func (h *Host) stateError(begun bool, err error) error {
	if !begun || files.NoSpace(err) || files.NoDescriptors(err) || errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("shardgroup: %w", err)
	}
	return fmt.Errorf("%w: %v (%s)", ErrBadStore, oneLine{err}, AdviceBadStore)
}

// oneLine prints joined errors on one line.
type oneLine struct{ error }

func (e oneLine) Unwrap() error { return e.error }

func (e oneLine) Error() string {
	return strings.Join(strings.FieldsFunc(e.error.Error(), func(r rune) bool { return r == '\n' }), "; ")
}

// checkState fails if the state directory has no manifest marker. The engine would silently create an empty store.
func (h *Host) checkState(dir string) error {
	names, err := h.cfg.FS.List(dir)
	if ok, e := files.Exists(h.cfg.FS, dir); e == nil && !ok {
		return storeError(dir, "is missing")
	}
	if err != nil {
		return fmt.Errorf("shardgroup: %w", err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, "marker.manifest.") {
			return nil
		}
	}
	return storeError(h.cfg.FS.PathJoin(dir, "marker.manifest.*"), "is missing")
}

// checkGroups checks that the stores agree about each group. It runs before the stamps are raised, so after a failure
// the operator can still put the right files back.
func (h *Host) checkGroups() error {
	for _, n := range h.logs.Groups(keyGroup) {
		id := placement.GroupID(n)
		if h.logs.Get(groupKey(keyPending, id)) != nil {
			continue // the stores agree again when the install completes
		}
		spec, err := decodeGroup(id, h.logs.Get(groupKey(keyGroup, id)))
		if err != nil {
			return err
		}
		if spec.phase == phaseClearing || spec.phase == phaseRemoving {
			continue // the replica is being deleted
		}
		m, err := h.markerOf(id)
		if err != nil {
			return err
		}
		machine, err := fsm.Open(fsm.Options{Group: id, Engine: h.state, Logger: h.cfg.Logger})
		if err != nil {
			return fmt.Errorf("shardgroup: open %s: %w", id, oneLine{err})
		}
		logs := openLogStore(h.logs, id, h.clock, h.fatal, func() {})
		stable := newGroupStable(h.stable, h.cfg.Spare, id, h.clock, h.fatal, func() {})
		if err := h.checkConsistent(id, m, machine.Applied(), logs, stable); err != nil {
			return err
		}
	}
	return nil
}

// checkConsistent checks that a replica's log, state and votes fit together. If they do not, one of them was restored
// from another time. m is the snapshot marker, and applied is the state's applied index.
func (h *Host) checkConsistent(id placement.GroupID, m marker, applied uint64, logs raft.LogStore, stable raft.StableStore) error {
	if applied < m.applied {
		return storeError(h.cfg.path("state"), fmt.Sprintf("is older than the log: it has %s at %d, and had it at %d", id, applied, m.applied))
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}
	if first > m.index+1 {
		return storeError(h.cfg.path("log"), fmt.Sprintf("lacks entries of %s: it begins at %d, the snapshot ends at %d", id, first, m.index))
	}
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	if applied > max(last, m.index) {
		return storeError(h.cfg.path("log"), fmt.Sprintf("lacks entries of %s: it ends at %d, and %d was applied", id, max(last, m.index), applied))
	}
	term := m.term
	if last > 0 {
		var l raft.Log
		if err := logs.GetLog(last, &l); err != nil {
			return err
		}
		term = max(term, l.Term)
	}
	return h.checkTerm(h.cfg.path("raft.db"), stable, id.String(), max(last, m.index), term)
}

// checkTerm fails if the vote store is older than the log. A node persists a term before it stores an entry of that
// term. The only exception is the bootstrap entry.
//
// The first release could also store entries of an unknown term, sent by a leader that had just been deposed (package
// transport now prevents that). The first start after an upgrade from it raises the stored term to that of the log.
// This is safe, because the node cast no vote in that term.
func (h *Host) checkTerm(path string, stable raft.StableStore, what string, last, term uint64) error {
	if last <= 1 {
		return nil
	}
	known, err := currentTerm(stable)
	if err != nil {
		return err
	}
	switch {
	case known >= term:
		return nil
	case h.cfg.StartCount == 1 && known > 0:
		return stable.SetUint64(keyTerm, term)
	}
	return storeError(path, fmt.Sprintf("is older than the log: it knows term %d of %s, the log has entries of term %d", known, what, term))
}
