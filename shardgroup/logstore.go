package shardgroup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// A log entry on disk. The enclosing seglog record has the group, the index and a checksum.
//
//	| version u8 = 1 | type u8 | term u64 | appended at, unix ns i64 | extensions u32 | extensions… | data… |
const (
	entryVersion = 1
	entryHeader  = 1 + 1 + 8 + 8 + 4
)

// Limits of a group's entry cache, which saves disk reads for the applier and for slightly lagging followers.
const (
	logCacheEntries = 512
	logCacheBytes   = 2 << 20
)

// logStore implements one group's raft.LogStore over the node's shared log.
//
// Invariant: the log holds the entries first … last without a gap, and first = last = 0 if it is empty. StoreLogs
// returns after the entries are synced, unless mayWriteAsync allows otherwise; Durable then waits for the sync. A
// failed write leaves the disk in an unknown state, so it is fatal.
type logStore struct {
	log   *seglog.Log
	group placement.GroupID
	fatal func(error)
	stop  func() // exits raft's goroutine, which would panic on the error
	busy  busy   // start of the oldest write in flight, for the watchdog
	// mayWriteAsync reports whether these entries may be replicated while they are being written. Nil means never.
	mayWriteAsync func([]*raft.Log) bool
	// stored is called with the last index after each append. It must not block. May be nil.
	stored func(last uint64)

	// bytes counts the bytes appended since the last snapshot, to trigger the next one.
	bytes atomic.Int64

	mu     sync.RWMutex
	first  uint64 // guarded by mu
	last   uint64 // guarded by mu
	closed bool   // guarded by mu; raft leaks a goroutine that still reads occasionally

	// writes holds the writes in flight, oldest first; guarded by mu. oldest is their lowest index, and can be read
	// without mu.
	writes []*logWrite
	oldest atomic.Uint64 // 0: none
	ended  chan struct{} // guarded by mu; closed when a write ends; nil: no waiters
	broken error         // guarded by mu; the error of a failed write
	down   chan struct{} // closed when closed is set
	traced tracedWrites

	cache      [logCacheEntries]raft.Log // guarded by mu; ring by index
	cacheLow   uint64                    // guarded by mu; cacheLow … last are cached; 0: none
	cacheBytes int                       // guarded by mu
}

// logWrite is a write in flight.
type logWrite struct {
	first uint64
	begun int64 // stopwatch time
}

var (
	errLogClosed = errors.New("shardgroup: log is closed")
	errUnwritten = errors.New("shardgroup: entry is not written yet")
)

func openLogStore(l *seglog.Log, g placement.GroupID, clock *stopwatch, fatal func(error), stop func()) *logStore {
	s := &logStore{log: l, group: g, fatal: fatal, stop: stop, busy: busy{clock: clock}, down: make(chan struct{})}
	s.first, s.last = l.Bounds(uint32(g))
	return s
}

// FirstIndex returns the index of the oldest entry, or 0 if the log is empty.
func (s *logStore) FirstIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.first, nil
}

// LastIndex returns the index of the newest entry, or 0 if the log is empty.
func (s *logStore) LastIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.last, nil
}

// GetLog reads one entry. The bytes it returns are shared and must not be changed.
func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	err := s.get(index, l)
	for err == errUnwritten { // evicted from the cache before it reached the disk
		if err = s.Durable(index, nil, nil); err == nil {
			err = s.get(index, l)
		}
	}
	if err == errLogClosed {
		return raft.ErrLogNotFound
	}
	if err != nil && err != raft.ErrLogNotFound {
		err = fmt.Errorf("shardgroup: entry %d of %s: %w", index, s.group, err)
		s.fatal(err)
		s.stop()
	}
	return err
}

func (s *logStore) get(index uint64, l *raft.Log) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed || index < s.first || index > s.last || s.first == 0 {
		return raft.ErrLogNotFound
	}
	if s.cacheLow != 0 && index >= s.cacheLow {
		*l = s.cache[index%logCacheEntries]
		return nil
	}
	if oldest := s.oldest.Load(); oldest != 0 && index >= oldest {
		return errUnwritten
	}
	v, err := s.log.Read(uint32(s.group), index)
	if errors.Is(err, seglog.ErrNotFound) {
		return errors.New("it is missing inside the log (damaged)")
	}
	if err != nil {
		return err
	}
	return decodeEntry(index, v, l)
}

// StoreLog stores one entry.
func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs appends entries. It returns when they are durable or, if mayWriteAsync allows it, when they are queued
// for writing.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	s.mu.RLock()
	first, last, closed := s.first, s.last, s.closed
	s.mu.RUnlock()
	if closed {
		return errLogClosed
	}
	next := logs[0].Index
	if next == 0 || first != 0 && next != last+1 {
		err := fmt.Errorf("shardgroup: log of %s holds %d to %d, cannot append %d", s.group, first, last, next)
		s.fatal(err)
		return err
	}
	size := 0
	for i, l := range logs {
		if l.Index != next+uint64(i) {
			err := fmt.Errorf("shardgroup: entries for %s have a hole: %d follows %d", s.group, l.Index, logs[i-1].Index)
			s.fatal(err)
			return err
		}
		size += entrySize(l)
	}
	w, synced := s.begin(next), s.traced.begin(logs)
	var err error
	if s.mayWriteAsync != nil && s.mayWriteAsync(logs) {
		err = s.log.AppendAsync(uint32(s.group), next, logEntries(logs), func(err error) {
			if synced != nil {
				synced()
			}
			_ = s.end(w, err)
		})
		if err != nil {
			err = s.end(w, err)
		}
	} else {
		err = s.end(w, s.log.Append(uint32(s.group), next, logEntries(logs)))
		if synced != nil {
			synced()
		}
	}
	if err != nil {
		return err
	}
	s.bytes.Add(int64(size))

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.first == 0 {
		s.first = next
	}
	for _, l := range logs {
		s.cacheLocked(l)
		s.last = max(s.last, l.Index)
	}
	if s.stored != nil {
		s.stored(s.last)
	}
	return nil
}

// begin registers a write of the entries from index first on.
func (s *logStore) begin(first uint64) *logWrite {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &logWrite{first: first, begun: s.busy.clock.now()}
	s.writes = append(s.writes, w)
	s.publishWritesLocked()
	return w
}

// end completes a write. An error is fatal, and leaves the write registered so that its entries never count as
// durable.
func (s *logStore) end(w *logWrite, err error) error {
	if err != nil {
		err = fmt.Errorf("shardgroup: write the log of %s: %w", s.group, err)
		s.mu.Lock()
		s.broken = err
		s.wakeLocked()
		s.mu.Unlock()
		s.fatal(err)
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes = slices.DeleteFunc(s.writes, func(o *logWrite) bool { return o == w })
	s.publishWritesLocked()
	return nil
}

// publishWritesLocked wakes the callers of Durable, and updates oldest and busy.
func (s *logStore) publishWritesLocked() {
	s.wakeLocked()
	if len(s.writes) == 0 {
		s.oldest.Store(0)
		s.busy.end()
		return
	}
	// A suffix may have been truncated before its write was completed here, so writes is not sorted by index.
	lowest := s.writes[0].first
	for _, w := range s.writes[1:] {
		lowest = min(lowest, w.first)
	}
	s.oldest.Store(lowest)
	s.busy.since.Store(s.writes[0].begun)
}

func (s *logStore) wakeLocked() {
	if s.ended != nil {
		close(s.ended)
		s.ended = nil
	}
}

// Durable waits until all entries up to index are on disk. It fails if the log fails or closes, or if cancel or stop
// is closed.
func (s *logStore) Durable(index uint64, cancel, stop <-chan struct{}) error {
	for {
		if oldest := s.oldest.Load(); oldest == 0 || index < oldest || mutant.On(mutant.DurabilityUnawaited) {
			return nil
		}
		s.mu.Lock()
		oldest, err := s.oldest.Load(), s.broken // under mu, so that no wakeup is missed
		if s.ended == nil {
			s.ended = make(chan struct{})
		}
		ended := s.ended
		s.mu.Unlock()
		if oldest == 0 || index < oldest {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case <-ended:
		case <-s.down:
			return errLogClosed
		case <-cancel:
			return errUnwritten
		case <-stop:
			return errUnwritten
		}
	}
}

// cacheLocked appends an entry to the cache.
func (s *logStore) cacheLocked(l *raft.Log) {
	if s.cacheLow != 0 && l.Index != s.last+1 {
		s.dropCacheLocked()
	}
	if s.cacheLow == 0 {
		s.cacheLow = l.Index
	}
	for s.cacheLow < l.Index && (l.Index-s.cacheLow >= logCacheEntries || s.cacheBytes+len(l.Data) > logCacheBytes) {
		old := &s.cache[s.cacheLow%logCacheEntries]
		s.cacheBytes -= len(old.Data)
		*old = raft.Log{}
		s.cacheLow++
	}
	// Copy the entry. l points into raft's future, which would keep the results of the whole batch alive.
	s.cache[l.Index%logCacheEntries] = *l
	s.cacheBytes += len(l.Data)
}

func (s *logStore) dropCacheLocked() {
	clear(s.cache[:])
	s.cacheLow, s.cacheBytes = 0, 0
}

// DeleteRange removes the entries from low to high inclusive. They are a prefix (after a snapshot) or a suffix (after
// a conflict with the leader).
//
// The entries are hidden before they are deleted, so that no reader requests a deleted entry. mu is not held during
// disk I/O.
func (s *logStore) DeleteRange(low, high uint64) error {
	back, err := s.hide(low, high)
	if err != nil {
		if err != errLogClosed {
			s.fatal(err)
		}
		return err
	}
	if back != 0 {
		// Truncating a suffix is synced, because the entries that replace it depend on that.
		w := s.begin(back)
		return s.end(w, s.log.TruncateBack(uint32(s.group), back))
	}
	return nil
}

// hide removes entries from the bounds, and truncates them if they are a proper prefix. It returns the index at which
// the caller must truncate a suffix, or 0.
func (s *logStore) hide(low, high uint64) (back uint64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return 0, errLogClosed
	}
	if s.first == 0 || high < s.first || low > s.last || low > high {
		return 0, nil
	}
	low, high = max(low, s.first), min(high, s.last)
	switch {
	case low != s.first && high != s.last:
		return 0, fmt.Errorf("shardgroup: deleting %d to %d would cut a hole into the log of %s, %d to %d", low, high, s.group, s.first, s.last)
	case low == s.first && high == s.last:
		s.first, s.last = 0, 0
		s.dropCacheLocked()
		return low, nil
	case low == s.first:
		return 0, s.truncateFrontLocked(high)
	default:
		s.last = low - 1
		s.dropCacheLocked()
		return low, nil
	}
}

// trim removes the entries up to an index. It always keeps the current last entry, which may have changed because
// raft truncates conflicting suffixes concurrently.
func (s *logStore) trim(upto uint64) {
	var err error
	s.mu.Lock()
	if upto = min(upto, s.last-1); !s.closed && s.first != 0 && upto >= s.first {
		err = s.truncateFrontLocked(upto)
	}
	s.mu.Unlock()
	if err != nil {
		s.fatal(err)
	}
}

// truncateFrontLocked removes a proper prefix of the log. It does not wait for the disk: a crash can only bring back
// entries that a snapshot covers.
func (s *logStore) truncateFrontLocked(upto uint64) error {
	if mutant.On(mutant.LogCutTooFar) {
		upto = min(upto+1<<10, s.last-1)
	}
	if err := s.log.TruncateFront(uint32(s.group), upto); err != nil {
		return fmt.Errorf("shardgroup: truncate the log of %s: %w", s.group, err)
	}
	s.first = upto + 1
	if s.cacheLow != 0 && s.cacheLow < s.first {
		for i := s.cacheLow; i < s.first; i++ {
			s.cacheBytes -= len(s.cache[i%logCacheEntries].Data)
			s.cache[i%logCacheEntries] = raft.Log{}
		}
		s.cacheLow = s.first
	}
	return nil
}

// termOf returns the term of the entry at index, or false if the log does not have it.
func (s *logStore) termOf(index uint64) (uint64, bool) {
	var l raft.Log
	if s.GetLog(index, &l) != nil {
		return 0, false
	}
	return l.Term, true
}

// close makes later calls fail without touching the shared log, which may then be closed.
func (s *logStore) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		close(s.down)
	}
	s.closed = true
	s.dropCacheLocked()
}

// logEntries implements seglog.Entries.
type logEntries []*raft.Log

func (e logEntries) Len() int                        { return len(e) }
func (e logEntries) Size(i int) int                  { return entrySize(e[i]) }
func (e logEntries) AppendTo(b []byte, i int) []byte { return appendEntry(b, e[i]) }

func entrySize(l *raft.Log) int { return entryHeader + len(l.Extensions) + len(l.Data) }

func appendEntry(b []byte, l *raft.Log) []byte {
	var at int64
	if !l.AppendedAt.IsZero() {
		at = l.AppendedAt.UnixNano()
	}
	b = append(b, entryVersion, byte(l.Type))
	b = binary.BigEndian.AppendUint64(b, l.Term)
	b = binary.BigEndian.AppendUint64(b, uint64(at))
	b = binary.BigEndian.AppendUint32(b, uint32(len(l.Extensions)))
	b = append(b, l.Extensions...)
	return append(b, l.Data...)
}

// decodeEntry decodes v into l, which then aliases v.
func decodeEntry(index uint64, v []byte, l *raft.Log) error {
	if len(v) < entryHeader {
		return fmt.Errorf("record of %d bytes is shorter than its header (damaged)", len(v))
	}
	if v[0] == 0 {
		return errors.New("record has version 0 (damaged)")
	}
	if v[0] > entryVersion {
		return fmt.Errorf("record has version %d, this program reads up to %d (written by a newer version)", v[0], entryVersion)
	}
	if raft.LogType(v[1]) > raft.LogConfiguration {
		return fmt.Errorf("record has unknown type %d (damaged)", v[1])
	}
	ext := binary.BigEndian.Uint32(v[18:])
	if uint64(ext) > uint64(len(v)-entryHeader) {
		return fmt.Errorf("record claims %d bytes of extensions in %d (damaged)", ext, len(v)-entryHeader)
	}
	*l = raft.Log{Index: index, Type: raft.LogType(v[1]), Term: binary.BigEndian.Uint64(v[2:])}
	if at := int64(binary.BigEndian.Uint64(v[10:])); at != 0 {
		l.AppendedAt = time.Unix(0, at)
	}
	body := v[entryHeader:]
	if ext > 0 {
		l.Extensions = body[:ext:ext]
	}
	if len(body) > int(ext) {
		l.Data = body[ext:]
	}
	return nil
}
