package fsm

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// A vector search reads all entries of one key, which is too slow in the storage engine. So a replica keeps
// a resident copy of them, in a form that the index kind chooses. The first search builds it, and nothing
// changes it afterwards. Apply only lists the entries that were written since, and searches read those
// from the engine. A search builds the copy anew when these reads have cost as much as a build.
//
// Invariant: a copy is listed before its build opens a reader, and Apply notes a batch after it is readable
// and before it is published. So each entry is either as the copy has it, with no version after floor, or
// among the changed ones.

// Resident is a copy of the entries of one key. It is read only after its last Add.
type Resident interface {
	Add(e *IndexEntry)
	Bytes() int64
}

// ResidentRead reads the entries of one key. Each one is either visible in a copy, or passed to Entry.
type ResidentRead struct {
	Key []byte
	New func() Resident
	// Copy searches a copy. It must ignore the entries that are not visible.
	Copy  func(r Resident, visible func(p placement.PartitionID, id string) bool) (more bool)
	Entry func(IndexEntry) (more bool)
}

const (
	// entriesPerLookup is how many entries a build reads in the time of one lookup of a changed entry.
	entriesPerLookup = 8
	// A copy is dropped if more than maxChanged entries have changed, and more than one in entriesPerLookup.
	maxChanged = 256
	// residentRetry is how long searches go without a copy that did not fit.
	residentRetry = 10 * time.Second
)

// residents are the copies of one replica.
type residents struct {
	mu    sync.RWMutex
	clock hlc.Timestamp // guarded by mu; of the last batch that was noted
	all   []*resident   // guarded by mu
}

type resident struct {
	prefix string // of the keys of its rows, without the group
	floor  hlc.Timestamp
	since  map[placement.PartitionID]placement.Epoch
	share  mvcc.Residence

	lookups atomic.Int64

	// Guarded by residents.mu.
	data     Resident  // nil: it is being built, or has failed
	failed   time.Time // when the build has failed
	entries  int
	changed  []string       // keys of rows, after prefix; append only
	position map[string]int // in changed
}

func (r *resident) index() placement.IndexID {
	return placement.IndexID(binary.BigEndian.Uint32([]byte(r.prefix[1:5])))
}

// noteResident lists the rows of a batch that is readable in the copies that have them.
func (m *Machine) noteResident(written *rowKeys, v *view, clock hlc.Timestamp) {
	all := &m.residents
	all.mu.Lock()
	defer all.mu.Unlock()
	all.clock = clock
	m.dropResidentLocked(func(r *resident) bool {
		start := 0
		for _, end := range written.ends {
			key := written.keys[start:end]
			if start = end; len(key) < len(r.prefix) || string(key[:len(r.prefix)]) != r.prefix || mutant.On(mutant.ResidentStale) {
				continue
			}
			if _, known := r.position[string(key[len(r.prefix):])]; !known {
				r.changed = append(r.changed, string(key[len(r.prefix):]))
				r.position[r.changed[len(r.changed)-1]] = len(r.changed) - 1
			}
		}
		_, x := v.indexed(r.index())
		building := r.data == nil && r.failed.IsZero()
		return x == nil || !building && len(r.changed) > max(maxChanged, r.entries/entriesPerLookup)
	})
}

// resetResident drops all copies, because rows have come or gone that Apply does not list.
func (m *Machine) resetResident(clock hlc.Timestamp) {
	m.residents.mu.Lock()
	defer m.residents.mu.Unlock()
	m.residents.clock = clock
	m.dropResidentLocked(func(*resident) bool { return true })
}

func (m *Machine) dropResidentLocked(drop func(*resident) bool) {
	m.residents.all = slices.DeleteFunc(m.residents.all, func(r *resident) bool {
		dropped := drop(r)
		if dropped {
			m.engine.Resident().Release(&r.share)
		}
		return dropped
	})
}

func (m *Machine) dropResident(r *resident) {
	m.residents.mu.Lock()
	defer m.residents.mu.Unlock()
	m.dropResidentLocked(func(other *resident) bool { return other == r })
}

// residentView is a copy with the changes that a read has to know.
type residentView struct {
	*resident
	data    Resident // nil: there is no copy
	changed []string
}

// residentOf returns the copy of some rows. If the caller is to build a new one, that is fresh.
func (m *Machine) residentOf(prefix string, places []placement.PartitionID) (v residentView, fresh *resident) {
	all, now := &m.residents, m.view.Load()
	all.mu.Lock()
	defer all.mu.Unlock()
	m.dropResidentLocked(func(r *resident) bool {
		moved := slices.ContainsFunc(places, func(p placement.PartitionID) bool { return r.since[p] != now.since[p] })
		return moved || !r.failed.IsZero() && time.Since(r.failed) > residentRetry
	})
	pending := false
	for _, r := range all.all {
		if r.prefix == prefix && r.data != nil {
			v = residentView{r, r.data, r.changed}
		} else if r.prefix == prefix {
			pending = true
		}
	}
	if pending || v.data != nil && v.lookups.Add(int64(len(v.changed)))*entriesPerLookup <= int64(v.entries) {
		return v, nil
	}
	if v.data != nil { // so its memory is free for the next one
		m.dropResidentLocked(func(r *resident) bool { return r == v.resident })
	}
	fresh = &resident{prefix: prefix, floor: all.clock, since: now.since, position: map[string]int{}}
	all.all = append(all.all, fresh)
	return v, fresh
}

// buildResident fills a fresh copy. It has no data afterwards if it does not fit, or was dropped meanwhile.
func (m *Machine) buildResident(r *resident, read *ResidentRead, pace func()) (residentView, error) {
	data, entries := read.New(), 0
	resize := func() bool { return m.engine.Resident().Resize(&r.share, data.Bytes(), func() { m.dropResident(r) }) }
	fits := resize()
	reader, err := m.reader()
	if err == nil {
		w := mvcc.Walk{Group: m.group, Index: r.index(), From: read.Key, To: index.After(read.Key), At: r.floor}
		err = reader.Entries(&w, func(e mvcc.Entry) (bool, error) {
			pace()
			data.Add(&e)
			if entries++; entries%256 == 0 {
				fits = resize()
			}
			return fits, nil
		})
		err = errors.Join(err, reader.Close())
	}
	fits = fits && resize()
	all := &m.residents
	all.mu.Lock()
	defer all.mu.Unlock()
	if err != nil || !fits || !slices.Contains(all.all, r) {
		r.failed = time.Now()
		m.engine.Resident().Release(&r.share)
		return residentView{}, err
	}
	r.data, r.entries = data, entries
	return residentView{r, data, r.changed}, nil
}

// Resident reads the entries of one key like Entries, but in no order, and from memory if it can.
func (s *snapshot) Resident(in int, x *plan.Index, read *ResidentRead) error {
	if s.visit == nil {
		return errClosed
	}
	if err := s.open(); err != nil {
		return err
	}
	places, err := s.lies(in)
	if err != nil {
		return err
	}
	head := mvcc.AppendNumbered(nil, 0, mvcc.KindIndex, x.Number)[groupBytes:]
	serves := func(v residentView) bool {
		return v.data != nil && (s.at == 0 || s.at >= v.floor || mutant.On(mutant.ResidentTimeless))
	}
	v, fresh := s.m.residentOf(string(head)+string(read.Key), places)
	if fresh != nil {
		built, err := s.m.buildResident(fresh, read, s.pace)
		if err != nil {
			return err
		}
		if serves(built) {
			v = built
		}
	}
	// A copy that was built after its index was dropped is empty.
	if _, live := s.m.view.Load().indexed(placement.IndexID(x.Number)); live == nil || !serves(v) {
		return s.Entries(in, x, index.Range{From: read.Key, To: index.After(read.Key)}, false, read.Entry)
	}
	// The copy may be younger than the reader: it has no entries of a partition that has left since.
	if _, err := s.m.partitions(&s.of.Ranges[in]); err != nil {
		return err
	}
	if err := s.m.Here(s.resolved, places...); err != nil {
		return err
	}
	v.share.Touch()
	s.recent += uint64(v.entries)
	more := read.Copy(v.data, s.visibleIn(in, places, &v))
	for i := 0; i < len(v.changed) && more && err == nil; i++ {
		row := slices.Concat(read.Key, []byte(v.changed[i]))
		err = s.Entries(in, x, index.Range{From: row, To: index.After(row)}, false, func(e IndexEntry) bool {
			more = read.Entry(e)
			return false
		})
	}
	return err
}

// visibleIn reports whether an entry of a copy belongs to the range, and has not changed.
func (s *snapshot) visibleIn(in int, places []placement.PartitionID, v *residentView) func(placement.PartitionID, string) bool {
	prefix, all := s.of.Ranges[in].Prefix, &s.m.residents
	var row []byte
	return func(p placement.PartitionID, id string) bool {
		if _, ok := slices.BinarySearch(places, p); !ok || !strings.HasPrefix(id, prefix) {
			return false
		}
		if len(v.changed) == 0 {
			return true
		}
		row = mvcc.AppendEntry(row[:0], 0, 0, nil, p, id)
		all.mu.RLock()
		defer all.mu.RUnlock()
		at, changed := v.position[string(row[keyHeader:])]
		return !changed || at >= len(v.changed)
	}
}

// Resident is Snapshot's.
func (g *Glance) Resident(in int, x *plan.Index, read *ResidentRead) error {
	id := placement.IndexID(x.Number)
	traits := x.Traits
	if g.planned != nil { // x has those of all groups of a Joint
		traits = g.planned.find(id).traits
	}
	g.searched(in, indexSpan(id, read.Key, index.After(read.Key)), seenIndex{id, traits})
	return g.snapshot.Resident(in, x, read)
}

// Resident is Snapshot's.
func (j *Joint) Resident(in int, x *plan.Index, read *ResidentRead) error {
	for _, g := range j.each {
		if err := g.Resident(in, x, read); err != nil {
			return err
		}
	}
	return nil
}
