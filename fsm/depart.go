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

// Departure reads a partition's rows for another group, while they change.
//
//	Next … all rows, as each of them is when it is read ─► Next … what has changed since ─► MoveFence is applied ─► Next … the rest
//
// Apply notes which rows it changes from the beginning on, so each chunk is read from the
// state of its moment. The leader alone has one: if another one leads, the move begins anew.
type Departure struct {
	m *Machine
	p placement.PartitionID

	// The walk: kinds that are left, and where it is in the first of them.
	kinds []mvcc.Kind
	end   []byte // nil: at the end of the kind; the walk goes back from there

	// What is left of a round of changes.
	ranges  [][2]string
	sets    []string // in the order in which they are sent
	deletes []string
	sizes   map[string]int // of sets
	left    int            // the sum of those that are left

	// indexBytes is what the rows of one call of Next change in the target's text and search indexes.
	indexBytes int

	broken atomic.Bool // the rows were replaced

	mu      sync.Mutex
	changed map[string]int // guarded by mu; keys without the group, and the sizes of their rows
	fresh   int            // guarded by mu; the sum of changed
	removed [][2]string    // guarded by mu; ranges
}

// ErrDeparting: the partition has a departure already.
var ErrDeparting = errors.New("fsm: the partition is moving already")

// Depart begins a departure. A partition has one at a time.
func (m *Machine) Depart(p placement.PartitionID) (*Departure, error) {
	m.applyMu.Lock() // no batch is being committed
	defer m.applyMu.Unlock()
	d := &Departure{m: m, p: p, kinds: slices.Clone(mvcc.PartitionKinds[:]), changed: map[string]int{}}
	if _, exists := m.departing.LoadOrStore(p, d); exists {
		return nil, ErrDeparting
	}
	return d, nil
}

var errBroken = errors.New("fsm: the replica has got a snapshot while a partition was leaving")

// Close ends it.
func (d *Departure) Close() { d.m.departing.CompareAndDelete(d.p, d) }

// departures yields those that are in progress.
func (m *Machine) departures(yield func(*Departure) bool) {
	m.departing.Range(func(_, d any) bool { return yield(d.(*Departure)) && !mutant.On(mutant.MoveNotesOne) })
}

// note is told of every batch, when it is readable.
func (d *Departure) note(b *mvcc.Batch) error {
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

// Lag is how many changes of rows wait to be sent; walked: all rows were sent once.
func (d *Departure) Lag() (changes int, walked bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.changed) + len(d.removed) + len(d.sets) + len(d.deletes) + len(d.ranges), len(d.kinds) == 0
}

// Backlog is about how many bytes of changed rows wait to be sent. Who calls Next may ask.
func (d *Departure) Backlog() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.left + d.fresh
}

// moveIndexBytes ends the rows of a step, once they change so many bytes in text and search indexes.
const moveIndexBytes = 8 << 20

// Next is the next rows for MoveRows, of about so many bytes; nil: there is nothing to send
// now.
func (d *Departure) Next(most int) (rows []byte, err error) {
	if d.broken.Load() {
		return nil, errBroken
	}
	if len(d.kinds) == 0 && len(d.ranges)+len(d.sets)+len(d.deletes) == 0 {
		d.round() // before there is the reader, which has to have what was noted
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
		if rows, err = d.walk(r, rows, most); err != nil || len(d.kinds) == had {
			return rows, err
		}
	}
	if len(rows) == 0 {
		return d.Next(most)
	}
	return rows, nil
}

// walk takes rows of the first kind that is left, the last ones first: so the older versions
// of a document come before the newer ones.
func (d *Departure) walk(r *mvcc.Reader, rows []byte, most int) ([]byte, error) {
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

// round takes what was noted. Ranges go first, then rows that are there, and then those that
// are not: the target looks at a document's older version to keep its indexes.
func (d *Departure) round() {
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

func (d *Departure) changes(r *mvcc.Reader, most int) (rows []byte, err error) {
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

// isFull reports whether a row of a size must wait for the next step.
func (d *Departure) isFull(rows []byte, size, most int) bool {
	return len(rows) > 0 && (len(rows)+size > most || d.indexBytes >= moveIndexBytes)
}

// measure adds a row to indexBytes, if it is a version of a document.
func (d *Departure) measure(key, value []byte) (err error) {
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

// importedIndex marks the log index at the end of a key that another group's log has given:
// no index of the target's own log is as large.
const importedIndex = 1 << 63

// sentKey is a row's key in the target. Answers and changes have the log index of the entry
// that has written them, so that keys differ; there it is a number that the target does not
// use itself.
func (d *Departure) sentKey(rest string) []byte {
	key := []byte(rest)
	if k := mvcc.Kind(key[0]); k != mvcc.KindAnswers && k != mvcc.KindChanges {
		return key
	}
	at := key[len(key)-8:]
	var b [12]byte
	binary.BigEndian.PutUint32(b[:], uint32(d.m.group))
	copy(b[4:], at)
	binary.BigEndian.PutUint64(at, xxhash.Sum64(b[:])|importedIndex)
	return key
}

// MoveState is what the target has to know to go on with the partition. It is asked for when
// MoveFence is applied, and before, to find out whether the target would take it.
func (m *Machine) MoveState(p placement.PartitionID) (s MoveState, err error) {
	r, err := m.reader()
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	m.mu.RLock()
	defer m.mu.RUnlock()
	v := m.view.Load()
	s = MoveState{Level: v.level, Clock: m.meta.clock, Requests: m.meta.requests, Youngest: m.meta.youngest, Ordered: v.ordered}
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
	for c, at := range v.kept {
		s.Kept = append(s.Kept, HistoryHorizon{Collection: c, At: at})
	}
	sortHorizons(s.Kept)
	slices.SortFunc(s.Leases, func(a, b Lease) int { return a.ID.compare(b.ID) })
	return s, nil
}
