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

// A node's promises rest on several stores: log, state, votes, and those of the
// placement group. One that is gone, or was put there from another node or from
// an older copy, would have the node vote twice or forget what it acknowledged.
// So each store has a stamp: the node's incarnation, and from which of the
// node's starts it is (Config.Life). Every start raises the number in all
// stores, and then in the node's identity, before the node speaks to anybody.
// After a crash in between, stores with the next number are right too.

// ErrPart: a store of the node is missing, damaged, or not its own. The node
// must not start.
var ErrPart = errors.New("shardgroup: the data directory is not whole")

// AdvicePart is what can be done about a part of a data directory that is
// missing, damaged, or not the node's.
const AdvicePart = "put back the very one that was here: a copy from another node or of another day will not do. If it is lost, start the node with an empty data directory and --join, and run idb cluster replace: it is rebuilt from the others"

func partError(path, what string) error {
	return fmt.Errorf("%w: %s %s (%s)", ErrPart, path, what, AdvicePart)
}

// stampKey is where a store of votes has its stamp.
var stampKey = []byte("stamp")

// A stamp:
//
//	| version u8 | life u64 | incarnation str8 |
func (h *Host) stamp() []byte {
	b := binary.BigEndian.AppendUint64([]byte{recordVersion}, h.cfg.Life)
	return appendStr8(b, h.cfg.Incarnation)
}

// checkStamp says whether a store with this stamp belongs to the node as its
// identity is; nil is no stamp.
func (h *Host) checkStamp(path string, b []byte) error {
	if mutant.On(mutant.PartUnchecked) {
		return nil
	}
	if b == nil {
		if h.cfg.Life == 1 {
			return nil
		}
		return partError(path, "is missing or was emptied")
	}
	r := recordReader{b: b}
	r.version()
	life, incarnation := r.u64(), r.str8()
	if err := r.done(); err != nil {
		return fmt.Errorf("%w: the stamp of %s: %w (%s)", ErrPart, path, err, AdvicePart)
	}
	switch {
	case incarnation != h.cfg.Incarnation:
		return partError(path, "is another node's, or IDENTITY is")
	case life > h.cfg.Life:
		return partError(h.cfg.path("IDENTITY"), fmt.Sprintf("is older than %s", path))
	case life+1 < h.cfg.Life:
		return partError(path, fmt.Sprintf("is an older copy: it is of this node's start %d, the last one was %d", life, h.cfg.Life-1))
	}
	return nil
}

// owner marks the segments of the node's log.
func (h *Host) owner() uint32 {
	if h.cfg.Life == 0 {
		return 0
	}
	return max(crc32.ChecksumIEEE([]byte(h.cfg.Incarnation)), 1)
}

// Begun says that this node has replicas, or had.
func (h *Host) Begun() bool {
	return h.logs.Get(groupKey(keyPlaced, 0)) != nil || len(h.logs.Groups(keyGroup)) > 0
}

// checkStamps refuses stores that do not belong together.
func (h *Host) checkStamps() error {
	if h.cfg.Life == 0 {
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

// stateStamp is a file beside the state engine's own, which ignores it.
func (h *Host) stateStamp() string { return h.cfg.path("state", stampFile) }

const stampFile = "STAMP"

// checkVotes refuses a store of votes that is not the node's.
func (h *Host) checkVotes(path string, s raft.StableStore) error {
	if h.cfg.Life == 0 {
		return nil
	}
	b, err := s.Get(stampKey)
	if err != nil && err.Error() != errNotFound.Error() {
		return fmt.Errorf("shardgroup: read %s: %w", path, err)
	}
	return h.checkStamp(path, b)
}

// writeStamps raises the number in all stores.
func (h *Host) writeStamps() error {
	if h.cfg.Life == 0 {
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
	if h.places != nil {
		return h.stampVotes(h.places)
	}
	return nil
}

func (h *Host) stampVotes(s raft.StableStore) error {
	if h.cfg.Life == 0 {
		return nil
	}
	if err := h.cfg.Spare.Retry(func() error { return s.Set(stampKey, h.stamp()) }); err != nil {
		return fmt.Errorf("shardgroup: stamp a store of votes: %w", err)
	}
	return nil
}

// present refuses a file that must have content and has none: what opens it
// would make it anew.
func (h *Host) present(path string) error {
	info, err := h.cfg.FS.Stat(path)
	switch ok, e := files.Exists(h.cfg.FS, path); {
	case e == nil && !ok:
		return partError(path, "is missing")
	case err != nil:
		return fmt.Errorf("shardgroup: %w", err)
	case info.Size() == 0:
		return partError(path, "is empty")
	}
	return nil
}

// StampedFor is the incarnation that the state in a data directory belongs to;
// false if that is not known.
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

// stateFailed ends the node because of its state engine. A damaged table stays
// damaged.
func (h *Host) stateFailed(err error) {
	if errors.Is(err, mvcc.ErrDamagedTable) {
		err = fmt.Errorf("%w (move the data directory away, start the node with an empty one and --join, and run idb cluster replace: it is rebuilt from the others)", err)
	}
	h.fatal(err)
}

// stateError is why the state engine did not open.
func (h *Host) stateError(begun bool, err error) error {
	if !begun || files.NoSpace(err) || files.NoDescriptors(err) || errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("shardgroup: %w", err)
	}
	return fmt.Errorf("%w: %v (%s)", ErrPart, oneLine{err}, AdvicePart)
}

// oneLine prints joined errors on one line.
type oneLine struct{ error }

func (e oneLine) Unwrap() error { return e.error }

func (e oneLine) Error() string {
	return strings.Join(strings.FieldsFunc(e.error.Error(), func(r rune) bool { return r == '\n' }), "; ")
}

// checkState refuses a state directory without the file that the engine begins
// with: it would begin anew.
func (h *Host) checkState(dir string) error {
	names, err := h.cfg.FS.List(dir)
	if ok, e := files.Exists(h.cfg.FS, dir); e == nil && !ok {
		return partError(dir, "is missing")
	}
	if err != nil {
		return fmt.Errorf("shardgroup: %w", err)
	}
	for _, n := range names {
		if strings.HasPrefix(n, "marker.manifest.") {
			return nil
		}
	}
	return partError(h.cfg.FS.PathJoin(dir, "marker.manifest.*"), "is missing")
}

// checkGroups compares what the stores have of each group, before the start
// counts: until then what was there before can be put back.
func (h *Host) checkGroups() error {
	for _, n := range h.logs.Groups(keyGroup) {
		id := placement.GroupID(n)
		if h.logs.Get(groupKey(keyPending, id)) != nil {
			continue // they meet when the install is complete
		}
		spec, err := decodeGroup(id, h.logs.Get(groupKey(keyGroup, id)))
		if err != nil {
			return err
		}
		if spec.phase == phaseClearing || spec.phase == phaseGoing {
			continue // nothing of it is kept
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
		if err := h.checkMeet(id, m, machine.Applied(), logs, stable); err != nil {
			return err
		}
	}
	return nil
}

// checkMeet refuses a replica whose log, state and votes do not meet: one of them
// was put back from another time. m is its snapshot, applied how far its state is.
func (h *Host) checkMeet(id placement.GroupID, m marker, applied uint64, logs raft.LogStore, stable raft.StableStore) error {
	if applied < m.applied {
		return partError(h.cfg.path("state"), fmt.Sprintf("is older than the log: it has %s at %d, and had it at %d", id, applied, m.applied))
	}
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}
	if first > m.index+1 {
		return partError(h.cfg.path("log"), fmt.Sprintf("lacks entries of %s: it begins at %d, the snapshot ends at %d", id, first, m.index))
	}
	last, err := logs.LastIndex()
	if err != nil {
		return err
	}
	if applied > max(last, m.index) {
		return partError(h.cfg.path("log"), fmt.Sprintf("lacks entries of %s: it ends at %d, and %d was applied", id, max(last, m.index), applied))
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

// checkTerm refuses votes that are older than the log beside them: a node knows
// a term before it has an entry of it. The very first entry is written before.
//
// The first release also took entries of a term that it did not know yet, from a
// leader that was just deposed (package transport refuses to send them). The first
// start after it raises the known term to that of the log. The node has no vote in
// that term that it could forget.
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
	case h.cfg.Life == 1 && known > 0:
		return stable.SetUint64(keyTerm, term)
	}
	return partError(path, fmt.Sprintf("is older than the log: it knows term %d of %s, the log has entries of term %d", known, what, term))
}
