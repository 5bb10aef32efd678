package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// PartitionExport reads a partition's rows for a move, while writes continue. Successive calls of Next return:
//  1. All rows, each as it is when it is read.
//  2. The rows that have changed since, in rounds.
//  3. After MoveFence is applied, the remaining changes.
//
// Apply reports every changed key from the start of the export on, so the chunks need no common snapshot. The export
// exists only in the leader's memory. After a leader change, the move starts again.
type PartitionExport struct {
	m *Machine
	p placement.PartitionID

	// The initial scan: the remaining kinds of rows, and the position in the first of them.
	kinds []mvcc.Kind
	end   []byte // the scan runs backward from here; nil: from the end of the kind

	// The unsent part of the current round of changes.
	ranges  [][2]string
	sets    []string // in the order in which they are sent
	deletes []string
	sizes   map[string]int // of sets
	left    int            // total size of the unsent sets

	// indexBytes is what the rows of one call of Next change in the target's text and search indexes.
	indexBytes int

	broken atomic.Bool // the rows were replaced or erased

	mu      sync.Mutex
	changed map[string]int // guarded by mu; keys without the group, and the sizes of their rows
	fresh   int            // guarded by mu; total size of changed
	removed [][2]string    // guarded by mu; ranges
}

// ErrAlreadyExporting means that the partition already has a PartitionExport.
var ErrAlreadyExporting = errors.New("fsm: the partition is moving already")

// ExportPartition starts an export. A partition can have only one at a time.
func (m *Machine) ExportPartition(p placement.PartitionID) (*PartitionExport, error) {
	m.applyMu.Lock() // no batch is being committed
	defer m.applyMu.Unlock()
	d := &PartitionExport{m: m, p: p, kinds: slices.Clone(mvcc.PartitionKinds[:]), changed: map[string]int{}}
	if _, exists := m.exports.LoadOrStore(p, d); exists {
		return nil, ErrAlreadyExporting
	}
	return d, nil
}

var errBroken = errors.New("fsm: the replica has got a snapshot while a partition was leaving")

// Close ends the export.
func (d *PartitionExport) Close() { d.m.exports.CompareAndDelete(d.p, d) }

// eachExport yields the exports in progress.
func (m *Machine) eachExport(yield func(*PartitionExport) bool) {
	m.exports.Range(func(_, d any) bool { return yield(d.(*PartitionExport)) && !mutant.On(mutant.MoveNotesOne) })
}

// note records the partition's keys that a batch has changed. Apply calls it once the batch is readable.
func (d *PartitionExport) note(b *mvcc.Batch) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return b.Changed(func(start, end []byte, size int) {
		rest := start[groupBytes:]
		if p, ok := mvcc.PartitionOf(rest); !ok || p != d.p {
			return
		}
		if end == nil {
			d.fresh += size - d.changed[string(rest)]
			d.changed[string(rest)] = size
			return
		}
		d.removed = append(d.removed, [2]string{string(rest), string(end[groupBytes:])})
	})
}

// Lag returns the number of unsent row changes. walked reports whether the initial scan is complete.
func (d *PartitionExport) Lag() (changes int, walked bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.changed) + len(d.removed) + len(d.sets) + len(d.deletes) + len(d.ranges), len(d.kinds) == 0
}

// Backlog estimates the bytes of unsent row changes. Only the goroutine that calls Next may call it.
func (d *PartitionExport) Backlog() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.left + d.fresh
}

// moveIndexBytes ends a step once its rows change that many bytes in text and search indexes.
const moveIndexBytes = 8 << 20

// Next returns about most bytes of rows for a MoveRows, or nil if there is currently nothing to send.
func (d *PartitionExport) Next(most int) (rows []byte, err error) {
	if d.broken.Load() {
		return nil, errBroken
	}
	if len(d.kinds) == 0 && len(d.ranges)+len(d.sets)+len(d.deletes) == 0 {
		d.round() // before the reader is opened, so that it sees the noted changes
	}
	r, err := d.m.reader()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	d.indexBytes = 0
	if len(d.kinds) == 0 {
		return d.changes(r, most)
	}
	for len(d.kinds) > 0 {
		had := len(d.kinds)
		if rows, err = d.scanRows(r, rows, most); err != nil || len(d.kinds) == had {
			return rows, err
		}
	}
	if len(rows) == 0 {
		return d.Next(most)
	}
	return rows, nil
}

// scanRows continues the initial scan of the first remaining kind. It scans backward, so that a document's older
// versions precede its newer ones.
func (d *PartitionExport) scanRows(r *mvcc.Reader, rows []byte, most int) ([]byte, error) {
	start, end := mvcc.PartitionSpan(d.m.group, d.kinds[0], d.p)
	if d.end != nil {
		end = d.end
	}
	full := false
	err := r.EachBack(start, end, func(key, value []byte) (bool, error) {
		full = d.isFull(rows, len(key)+len(value), most)
		if full {
			return false, nil
		}
		d.end = append(d.end[:0:0], key...)
		rows = (&moveRow{opSet, d.sentKey(string(key[groupBytes:])), value}).append(rows)
		return true, d.measure(key, value)
	})
	if err == nil && !full {
		d.kinds, d.end = d.kinds[1:], nil
	}
	return rows, err
}

// round starts a round with the noted changes. Range deletions are sent first, then existing rows, then deleted rows,
// because the target needs a document's older version to update its indexes.
func (d *PartitionExport) round() {
	d.mu.Lock()
	changed, fresh, removed := d.changed, d.fresh, d.removed
	d.changed, d.fresh, d.removed = map[string]int{}, 0, nil
	d.mu.Unlock()
	d.ranges = removed
	if !mutant.On(mutant.MoveChangesLost) {
		d.sizes, d.left = changed, fresh
		d.sets = slices.SortedFunc(maps.Keys(changed), func(a, b string) int { return strings.Compare(b, a) })
	}
}

func (d *PartitionExport) changes(r *mvcc.Reader, most int) (rows []byte, err error) {
	for ; len(d.ranges) > 0 && len(rows) < most; d.ranges = d.ranges[1:] {
		rows = (&moveRow{opDeleteRange, []byte(d.ranges[0][0]), []byte(d.ranges[0][1])}).append(rows)
	}
	for ; len(d.sets) > 0 && len(d.ranges) == 0 && len(rows) < most; d.sets = d.sets[1:] {
		rest := d.sets[0]
		key := append(binary.BigEndian.AppendUint32(nil, uint32(d.m.group)), rest...)
		value, found, err := r.Exact(key)
		if err != nil {
			return nil, err
		}
		if !found {
			d.deletes = append(d.deletes, rest)
			d.left -= d.sizes[rest]
			continue
		}
		if d.isFull(rows, len(key)+len(value), most) {
			return rows, nil
		}
		if err := d.measure(key, value); err != nil {
			return nil, err
		}
		rows = (&moveRow{opSet, d.sentKey(rest), value}).append(rows)
		d.left -= d.sizes[rest]
	}
	for ; len(d.deletes) > 0 && len(d.sets)+len(d.ranges) == 0 && len(rows) < most; d.deletes = d.deletes[1:] {
		rows = (&moveRow{op: opDelete, key: d.sentKey(d.deletes[0])}).append(rows)
	}
	return rows, nil
}

// isFull reports whether a row of this size must wait for the next step.
func (d *PartitionExport) isFull(rows []byte, size, most int) bool {
	return len(rows) > 0 && (len(rows)+size > most || d.indexBytes >= moveIndexBytes)
}

// measure adds a row to indexBytes, if it is a version of a document.
func (d *PartitionExport) measure(key, value []byte) (err error) {
	if mvcc.Kind(key[groupBytes]) != mvcc.KindDocument {
		return nil
	}
	k, err := mvcc.DecodeDocument(key[groupBytes:])
	if err != nil {
		return err
	}
	set := d.m.view.Load().indexes.Get(k.Collection)
	if set == nil || !slices.ContainsFunc(set.list, isAnalyzed) {
		return nil
	}
	row, err := mvcc.DecodeRow(value)
	if err != nil {
		return err
	}
	r, err := d.m.reader() // the caller's reader must keep its position
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	before, _, err := r.AtTime(key[:len(key)-8], k.Time-1)
	if err != nil {
		return err
	}
	all, changed := measureVersion(set.list, k.ID, before.Body, row.Body)
	isBuilding := func(x *groupIndex) bool { return isAnalyzed(x) && !x.built }
	if all > maxDocumentIndexBytes && slices.ContainsFunc(set.list, isBuilding) {
		return errOversized // the target's CheckBuild may be over, so the build here must see the document
	}
	d.indexBytes += changed
	return nil
}

// importedIndex marks a key suffix that was derived from another group's log index. No index of the target's own log
// is that large.
const importedIndex = 1 << 63

// sentKey returns a row's key at the target. The keys of results and changes end with the log index of their
// checkpoint, which makes them unique. sentKey replaces it with a number that the target does not use.
func (d *PartitionExport) sentKey(rest string) []byte {
	key := []byte(rest)
	if k := mvcc.Kind(key[0]); k != mvcc.KindResults && k != mvcc.KindChanges {
		return key
	}
	at := key[len(key)-8:]
	var b [12]byte
	binary.BigEndian.PutUint32(b[:], uint32(d.m.group))
	copy(b[4:], at)
	binary.BigEndian.PutUint64(at, xxhash.Sum64(b[:])|importedIndex)
	return key
}

// MoveState returns the state that the target of a move must adopt. The source's leader calls it after MoveFence is
// applied, and also before, to check whether the target would accept the partition.
func (m *Machine) MoveState(p placement.PartitionID) (s MoveState, err error) {
	r, err := m.reader()
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	m.mu.RLock()
	defer m.mu.RUnlock()
	v := m.view.Load()
	s = MoveState{Level: v.level, Clock: m.meta.clock, Requests: m.meta.requests, NewestRequest: m.meta.newestRequest, Ordered: v.changeLogStart}
	here := map[placement.CollectionID]bool{}
	for k := range m.counts {
		if k.partition == p {
			here[k.collection] = true
		}
	}
	start, end := mvcc.PartitionSpan(m.group, mvcc.KindCounts, p)
	err = r.Each(start, end, func(key, _ []byte) error {
		var q, c uint32
		err := mvcc.DecodeNumbered(key, &q, &c)
		here[placement.CollectionID(c)] = true
		return err
	})
	if err != nil {
		return s, fmt.Errorf("fsm: the counts of partition %d: %w", p, err)
	}
	for c, at := range v.horizons.All() {
		if here[c] {
			s.History = append(s.History, HistoryHorizon{Collection: c, At: at})
		}
	}
	s.Indexes = slices.Grow(s.Indexes, v.indexes.Len())
	for c, set := range v.indexes.All() {
		s.Indexes = append(s.Indexes, MoveIndexes{Collection: c, At: set.at})
	}
	for id, l := range v.leases {
		if l.Ended == LeaseLive && (id.Collection == 0 || here[id.Collection]) {
			s.Leases = append(s.Leases, l.Lease)
		}
	}
	for c, at := range v.retained {
		s.Kept = append(s.Kept, HistoryHorizon{Collection: c, At: at})
	}
	sortHorizons(s.Kept)
	slices.SortFunc(s.Leases, func(a, b Lease) int { return a.ID.compare(b.ID) })
	return s, nil
}
