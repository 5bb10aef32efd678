package shardgroup

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/shardgroup/seglog"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// pinAfterSend is how long the log stays pinned after a snapshot was sent, so that the follower can continue from it.
const pinAfterSend = time.Minute

// snapshotStore implements a group's raft.SnapshotStore.
//
// Raft expects a snapshot to be a copy of the state. The state engine's files already are one, so the store holds
// only a marker (index, term and configuration), and no data.
//
// To take a local snapshot and truncate the log (Host.trim):
//
//  1. applier.Snapshot records the applied index.
//  2. Persist flushes the state engine. One flush serves several groups.
//  3. The sink writes the marker to the node's log, and syncs it.
//  4. Group.truncate removes entries up to the marker at most.
//
// To send a snapshot, Open exports the current state, whose index may be above the marker's. The log is pinned from
// that index, so that the follower can continue after the transfer.
//
// To receive and install a snapshot:
//
//  1. The transport streams it into tables (staging), which are synced. Raft learns of it only afterward, so its main
//     loop is not blocked during the transfer.
//  2. The sink writes a pendingInstall record, and syncs it.
//  3. install removes the log up to the snapshot, and also the rest if it conflicts with the snapshot.
//  4. install ingests the tables, which replaces the group's rows atomically.
//  5. install replaces the pending record with the marker, in one synced batch.
//
// Invariants:
//
//   - A marker is written only when the state on disk has reached it, and the log is truncated only up to the marker
//     or a pending install. So after a crash the log has every entry that the state lacks.
//   - An install takes effect exactly if step 2 completes. After an earlier crash the next start deletes the tables.
//     After a later one it repeats steps 3 to 5 before raft starts.
type snapshotStore struct {
	g *Group

	marking chan struct{} // semaphore; held while the marker is written to disk

	mu            sync.Mutex
	mark          marker          // guarded by mu; index 0: none yet
	receiving     *staging        // guarded by mu; being received; nil: none
	staged        *staging        // guarded by mu; fully received, being passed to raft
	pending       *pendingInstall // guarded by mu; its record is on disk
	pins          []*logPin       // guarded by mu; of snapshots being sent or recently sent
	serial        int             // guarded by mu; makes directory names unique
	rejectedBytes int64           // guarded by mu; size of the last snapshot if it did not fit, else 0
	closed        bool            // guarded by mu
}

var (
	_ raft.SnapshotStore         = (*snapshotStore)(nil)
	_ transport.SnapshotReceiver = (*snapshotStore)(nil)
)

// openSnapshotStore reads the marker and any pending install, and removes the remains of incomplete snapshots.
func openSnapshotStore(g *Group) (*snapshotStore, error) {
	mark, err := g.host.markerOf(g.id)
	if err != nil {
		return nil, err
	}
	s := &snapshotStore{g: g, marking: make(chan struct{}, 1), mark: mark}
	if b := g.host.logs.Get(groupKey(keyPending, g.id)); b != nil {
		p, err := decodePending(b)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", g.id, err)
		}
		s.pending = &p
	}
	fs, dir := g.host.cfg.FS, g.host.cfg.path("install")
	names, err := fs.List(dir)
	if err != nil {
		return nil, fmt.Errorf("shardgroup: list %s: %w", dir, err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, g.id.String()+"-") && (s.pending == nil || name != s.pending.dir) {
			if err := fs.RemoveAll(fs.PathJoin(dir, name)); err != nil {
				return nil, fmt.Errorf("shardgroup: remove %s: %w", name, err)
			}
		}
	}
	return s, nil
}

func (s *snapshotStore) marker() marker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mark
}

// logPin retains the log from the index of a snapshot that is being sent.
type logPin struct {
	index uint64
	until time.Time // expiry; zero while the snapshot is being sent
}

// pinned returns the lowest pinned index, or 0 if there is none.
func (s *snapshotStore) pinned() (first uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.pins = slices.DeleteFunc(s.pins, func(h *logPin) bool { return !h.until.IsZero() && now.After(h.until) })
	for _, h := range s.pins {
		if first == 0 || h.index < first {
			first = h.index
		}
	}
	return first
}

func (s *snapshotStore) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

func (m *marker) meta(id string, size int64) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 id,
		Index:              m.index,
		Term:               m.term,
		Configuration:      m.conf,
		ConfigurationIndex: m.confIndex,
		Size:               size,
	}
}

func (m *marker) markerID() string  { return fmt.Sprintf("marker-%d-%d", m.term, m.index) }
func (m *marker) installID() string { return fmt.Sprintf("install-%d-%d", m.term, m.index) }

// List returns the marker, if there is one.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	m := s.marker()
	if m.index == 0 {
		return nil, nil
	}
	return []*raft.SnapshotMeta{m.meta(m.markerID(), 0)}, nil
}

// Create starts a snapshot. It becomes a local one if Persist is called with the sink, or a received one if raft
// copies into the sink.
func (s *snapshotStore) Create(_ raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &snapshotSink{store: s, mark: marker{index: index, term: term, applied: index, conf: conf, confIndex: confIndex}}, nil
}

// Open exports the current state for a follower, or opens the snapshot that was just received for Restore.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	mark, pending := s.mark, s.pending
	s.mu.Unlock()
	if pending != nil && id == pending.installID() {
		return pending.meta(id, 0), io.NopCloser(strings.NewReader("")), nil
	}
	if mark.index == 0 || id != mark.markerID() {
		return nil, nil, fmt.Errorf("shardgroup: %s has no snapshot %s", s.g.id, id)
	}
	return s.export(id, mark)
}

// export pins the current state. The returned metadata has the state's index, term and configuration.
func (s *snapshotStore) export(id string, at marker) (_ *raft.SnapshotMeta, _ io.ReadCloser, err error) {
	if h := s.g.halted.Load(); h != nil {
		return nil, nil, h
	}
	keep := &logPin{index: at.index}
	s.mu.Lock()
	s.pins = append(s.pins, keep)
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if keep.index = at.index; err != nil {
			keep.until = time.Now()
		}
	}()
	for {
		members := s.g.members.Load()
		x, err := s.g.machine.Snapshot()
		if err != nil {
			return nil, nil, fmt.Errorf("shardgroup: export %s: %w", s.g.id, err)
		}
		if s.g.members.Load() != members {
			_ = x.Close() // only read from
			continue
		}
		if x.Applied > at.index {
			term, ok := s.g.logs.termOf(x.Applied)
			if !ok {
				_ = x.Close() // only read from
				return nil, nil, fmt.Errorf("shardgroup: export %s: entry %d is not in the log", s.g.id, x.Applied)
			}
			at.index, at.term = x.Applied, term
			at.conf, at.confIndex = members.conf, members.index
		}
		return at.meta(id, 0), &exportReader{store: s, export: x, keep: keep}, nil
	}
}

// exportReader adapts an fsm.Export to the reader that raft expects. It supports only WriteTo, which is what the
// transport uses.
type exportReader struct {
	store  *snapshotStore
	export *fsm.Export
	keep   *logPin
	sent   bool // WriteTo succeeded
	once   sync.Once
	err    error
}

var _ transport.Sized = (*exportReader)(nil)

// Size returns the exact number of bytes. It scans the whole state, so the transport calls it only after it has
// reached the follower.
func (r *exportReader) Size() (int64, error) { return r.export.Size() }

func (r *exportReader) Read([]byte) (int, error) {
	return 0, errors.New("shardgroup: a snapshot is streamed with WriteTo")
}

// WriteTo streams the state.
func (r *exportReader) WriteTo(w io.Writer) (int64, error) {
	n, err := r.export.WriteTo(&rateLimitedWriter{w: w, p: &r.store.g.host.snapshotLimiter, stop: r.store.g.host.stop})
	r.sent = err == nil
	return n, err
}

// Close releases the pinned state.
func (r *exportReader) Close() error {
	r.once.Do(func() {
		r.err = r.export.Close()
		r.store.mu.Lock()
		defer r.store.mu.Unlock()
		r.keep.until = time.Now()
		if r.sent {
			r.keep.until = r.keep.until.Add(pinAfterSend)
		}
	})
	return r.err
}

// snapshotSink writes a marker or a pending install.
type snapshotSink struct {
	store *snapshotStore
	mark  marker
	local bool     // the state is flushed up to mark.applied
	taken *staging // the snapshot that was received
}

// ID returns the ID by which raft opens the snapshot.
func (k *snapshotSink) ID() string {
	if k.taken != nil {
		return k.mark.installID()
	}
	return k.mark.markerID()
}

// Write always fails. Snapshots arrive through ReceiveSnapshot.
func (k *snapshotSink) Write([]byte) (int, error) {
	return 0, errors.New("shardgroup: a snapshot arrives through the transport's receiver")
}

// ReadFrom takes ownership of the staged snapshot. It reads nothing, because the data was received before raft was
// involved, but it returns the size that raft expects.
func (k *snapshotSink) ReadFrom(io.Reader) (int64, error) {
	s := k.store
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.staged
	if st == nil || st.meta.LastLogIndex != k.mark.index || st.meta.LastLogTerm != k.mark.term {
		return 0, fmt.Errorf("shardgroup: no snapshot of %s at %d was received", s.g.id, k.mark.index)
	}
	st.taken, k.taken, s.staged = true, st, nil
	k.mark.applied = st.imported.Applied
	return st.meta.Size, nil
}

// Close writes the marker or the pending install.
func (k *snapshotSink) Close() error {
	s := k.store
	switch {
	case k.taken != nil:
		p := pendingInstall{marker: k.mark, dir: k.taken.dir}
		if err := s.g.host.logs.Update(seglog.Change{Key: groupKey(keyPending, s.g.id), Value: encodePending(p)}); err != nil {
			err = fmt.Errorf("shardgroup: write pending install of %s: %w", s.g.id, err)
			s.g.host.fatal(err)
			return err
		}
		s.mu.Lock()
		s.pending = &p
		s.mu.Unlock()
		return nil
	case k.local:
		s.marking <- struct{}{}
		defer func() { <-s.marking }()
		if have := s.marker().index; have > k.mark.index {
			return fmt.Errorf("shardgroup: the snapshot of %s at %d was overtaken by one at %d", s.g.id, k.mark.index, have)
		}
		if err := s.g.host.logs.Update(seglog.Change{Key: groupKey(keyMarker, s.g.id), Value: encodeMarker(k.mark)}); err != nil {
			err = fmt.Errorf("shardgroup: write snapshot marker of %s: %w", s.g.id, err)
			s.g.host.fatal(err)
			return err
		}
		s.mu.Lock()
		s.mark = k.mark
		s.mu.Unlock()
		s.g.logs.bytes.Store(0)
		s.g.apply.entriesIn.Store(0)
		return nil
	default:
		return fmt.Errorf("shardgroup: snapshot of %s was closed before it was made", s.g.id)
	}
}

// Cancel discards the snapshot.
func (k *snapshotSink) Cancel() error {
	if k.taken != nil {
		return k.taken.imported.Remove()
	}
	return nil
}

// staging is a snapshot that is being received.
type staging struct {
	store    *snapshotStore
	meta     raft.InstallSnapshotRequest
	dir      string
	importer *fsm.Importer
	imported *fsm.Imported // after Finish
	taken    bool          // guarded by store.mu; a sink owns it
	begun    time.Time
	got      atomic.Int64 // bytes received
}

// Ready returns an error if the replica is stopping, or if the last rejected snapshot would still not fit.
func (s *snapshotStore) Ready() error {
	if err := s.g.check(); err != nil {
		return err
	}
	s.mu.Lock()
	size := s.rejectedBytes
	s.mu.Unlock()
	if size == 0 {
		return nil
	}
	return s.fits(size)
}

// fits rejects a snapshot that would fill the disk. Snapshots of all groups may arrive at once, and the data that
// each replaces stays until it is installed. So the bytes that other groups still expect count too.
func (s *snapshotStore) fits(size int64) error {
	h := s.g.host
	free, err := h.cfg.FreeSpace()
	if err != nil {
		return nil // free space is unknown
	}
	others := uint64(0)
	for _, g := range h.Groups() {
		if g != s.g {
			b := g.snaps.rebuild()
			others += b.Expected - b.Received
		}
	}
	// Keep half of the reserve, because staging.Write aborts the transfer at a quarter.
	if free < uint64(size)+others+h.cfg.DiskReserve/2 {
		return fmt.Errorf("shardgroup: snapshot of %s has %d bytes, the disk has %d left, and %d are for other groups' snapshots: %w", s.g.id, size, free, others, ErrDiskFull)
	}
	return nil
}

// ReceiveSnapshot starts receiving a snapshot into tables.
func (s *snapshotStore) ReceiveSnapshot(meta *raft.InstallSnapshotRequest) (transport.Staging, error) {
	if err := s.g.check(); err != nil {
		return nil, err
	}
	s.g.host.incoming.Lock()
	defer s.g.host.incoming.Unlock()
	err := s.fits(meta.Size)
	s.mu.Lock()
	s.rejectedBytes = 0
	if err != nil {
		s.rejectedBytes = meta.Size
	}
	s.mu.Unlock()
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrStopped
	}
	if s.pending != nil {
		return nil, fmt.Errorf("shardgroup: a snapshot of %s is being installed", s.g.id)
	}
	s.serial++
	dir := fmt.Sprintf("%s-%d-%d", s.g.id, meta.LastLogIndex, s.serial)
	im, err := s.g.machine.NewImporter(s.g.host.cfg.path("install", dir))
	if err != nil {
		return nil, fmt.Errorf("shardgroup: receive snapshot of %s: %w", s.g.id, err)
	}
	s.g.log.Info("receiving snapshot", "index", meta.LastLogIndex, "bytes", meta.Size)
	s.receiving = &staging{store: s, meta: *meta, dir: dir, importer: im, begun: time.Now()}
	return s.receiving, nil
}

func (st *staging) Write(p []byte) (int, error) {
	if st.store.g.host.critical.Load() {
		return 0, errCritical // the remaining space is for the log and the state
	}
	n, err := st.importer.Write(p)
	st.got.Add(int64(n))
	return n, err
}

// rebuild returns the progress of the snapshot that is being received.
func (s *snapshotStore) rebuild() (b api.Rebuild) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.receiving; st != nil {
		b.Received, b.Expected = uint64(st.got.Load()), uint64(st.meta.Size)
		b.Millis = uint64(time.Since(st.begun).Milliseconds())
	}
	return b
}

// Finish completes and syncs the tables and offers them to raft's sink.
func (st *staging) Finish() (io.Reader, error) {
	im, err := st.importer.Finish()
	if err != nil {
		return nil, fmt.Errorf("shardgroup: receive snapshot of %s: %w", st.store.g.id, err)
	}
	st.imported = im
	st.store.mu.Lock()
	defer st.store.mu.Unlock()
	st.store.staged = st
	return strings.NewReader(""), nil
}

// Release removes the tables unless raft has taken them.
func (st *staging) Release() {
	s := st.store
	s.mu.Lock()
	if s.staged == st {
		s.staged = nil
	}
	if s.receiving == st {
		s.receiving = nil
	}
	taken := st.taken
	s.mu.Unlock()
	if taken {
		return
	}
	var err error
	if st.imported != nil {
		err = st.imported.Remove()
	} else {
		err = st.importer.Abort()
	}
	if err != nil {
		s.g.log.Warn("tables of an unused snapshot were not removed", "dir", st.dir, "error", err)
	}
}

// finishPending completes an install that a crash interrupted, before raft
// starts.
func (s *snapshotStore) finishPending() error {
	s.mu.Lock()
	pending := s.pending
	s.mu.Unlock()
	if pending == nil || mutant.On(mutant.InstallUnfinished) {
		return nil
	}
	s.g.log.Info("completing an interrupted snapshot install", "index", pending.index)
	_, err := s.install()
	return err
}

// errLogConflict makes the process exit once. At the next start the log is empty, and the replica continues from the
// snapshot.
var errLogConflict = errors.New("the log went on after the snapshot with other entries and was discarded; starting again resolves it")

// install installs the pending snapshot. Every step is idempotent.
func (s *snapshotStore) install() (marker, error) {
	s.mu.Lock()
	pending := s.pending
	s.mu.Unlock()
	if pending == nil {
		return marker{}, errors.New("no snapshot is pending")
	}
	g := s.g
	first, _ := g.logs.FirstIndex()
	last, _ := g.logs.LastIndex()
	conflict := false
	if last > pending.index {
		term, ok := g.logs.termOf(pending.index)
		conflict = first <= pending.index && (!ok || term != pending.term)
	}
	if first != 0 {
		upto := pending.index
		if conflict {
			upto = last
		}
		if err := g.logs.DeleteRange(first, upto); err != nil {
			return marker{}, err
		}
	}
	imported, err := mvcc.OpenImported(g.host.state.FS(), g.host.cfg.path("install", pending.dir))
	if err != nil {
		return marker{}, err
	}
	if imported != nil {
		if err := g.machine.Install(imported); err != nil {
			return marker{}, err
		}
	}
	if have := g.machine.Applied(); have < pending.applied {
		return marker{}, fmt.Errorf("the tables of the snapshot at %d are missing, the state is at %d", pending.applied, have)
	}
	s.marking <- struct{}{}
	defer func() { <-s.marking }()
	if err := g.host.logs.Update(
		seglog.Change{Key: groupKey(keyMarker, g.id), Value: encodeMarker(pending.marker)},
		seglog.Change{Key: groupKey(keyPending, g.id)},
	); err != nil {
		return marker{}, err
	}
	s.mu.Lock()
	s.mark, s.pending = pending.marker, nil
	s.mu.Unlock()
	g.logs.bytes.Store(0)
	if conflict && g.running.Load() {
		return marker{}, errLogConflict
	}
	return pending.marker, nil
}
