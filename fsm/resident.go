package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// A search reads all entries of a key, which is too slow in the storage engine. So a replica keeps a resident copy of
// them, in a form that the index kind chooses. The first search builds it, and its entries never change. Apply only
// lists the entries that were written since, and searches read those from the engine. A search rebuilds the copy when
// these reads have cost as much as a build, unless the copy is Revisable.
//
// A copy may instead summarize all keys with a prefix. Apply then lists the keys whose entries were written.
//
// Invariant: a copy is listed before its build opens a reader, and Apply notes a batch after it is readable and
// before it is published. So each entry is either as the copy has it, with no version after floor, or among the
// changed ones.

// Resident is a copy of some entries, which are added in order. It is searched only after its last Add.
type Resident interface {
	Add(e *IndexEntry)
	// Bytes is its size. If that grows later, the next search charges it.
	Bytes() int64
}

const (
	// entriesPerLookup is how many entries a build reads in the time of one lookup of a changed entry.
	entriesPerLookup = 8
	// A copy is dropped if more than maxChanged entries have changed, and more than one in entriesPerLookup.
	maxChanged = 256
	// residentRetry is how long searches go without a copy that did not fit.
	residentRetry = 10 * time.Second
	// residentBytes is what a copy takes beside its data and its prefix.
	residentBytes = 512
)

// residents are the copies of one replica.
type residents struct {
	due chan struct{} // of capacity 1; see RevisionsDue

	mu    sync.RWMutex
	clock hlc.Timestamp // guarded by mu; of the last batch that was noted
	view  *view         // guarded by mu; of that batch
	// Guarded by mu. ownership counts the changes of the group's partitions, up to the view checked.
	ownership uint64
	checked   *view
	// Guarded by mu. Each is in the order of the prefixes, none of which begins another one.
	ofKeys, ofPrefixes []*resident
}

type resident struct {
	prefix string // of the keys of its rows, without the group
	byKey  bool   // it summarizes several keys, each of which ends at the first zero byte after prefix
	share  mvcc.Reservation

	lookups, bytes atomic.Int64

	// Guarded by residents.mu.
	floor      hlc.Timestamp
	ownership  uint64    // that of residents when the copy was begun
	data       Resident  // nil: it is being built, or has failed
	failed     time.Time // when the build has failed
	entries    int
	partitions []placement.PartitionID // with byKey, those of the entries
	changed    []string                // rows or keys, after prefix; append only
	isListed   map[string]bool         // in changed, since the last merge began

	// Of a Revisable copy. Guarded by residents.mu.
	isRevisable bool
	isSettled   bool // it has no improved revision
	searched    time.Time
	merged      []mergedRows // the oldest first
	mergedCount int          // of their rows
}

func (r *resident) index() placement.IndexID {
	return placement.IndexID(binary.BigEndian.Uint32([]byte(r.prefix[1:5])))
}

func (all *residents) list(byKey bool) *[]*resident {
	if byKey {
		return &all.ofPrefixes
	}
	return &all.ofKeys
}

// hasLocked reports whether a copy has not been dropped.
func (all *residents) hasLocked(r *resident) bool {
	_, listed := findResident(*all.list(r.byKey), r.prefix)
	return listed == r
}

// findResident returns the copy whose prefix begins a row, or nil and its insertion position in the list.
func findResident(list []*resident, row string) (at int, r *resident) {
	at, found := slices.BinarySearchFunc(list, row, func(r *resident, row string) int {
		return strings.Compare(r.prefix, row[:min(len(row), len(r.prefix))])
	})
	if found {
		r = list[at]
	}
	return at, r
}

// noteResident lists the rows of a batch that is readable in the copies that have them.
func (m *Machine) noteResident(written *rowKeys, v *view, clock hlc.Timestamp) {
	all := &m.residents
	all.mu.Lock()
	defer all.mu.Unlock()
	all.clock = clock
	if all.view != v {
		all.view = v
		m.dropResidentsLocked(func(r *resident) bool {
			_, x := v.indexed(r.index())
			return x == nil || r.mayRetry()
		})
	}
	if len(all.ofKeys)+len(all.ofPrefixes) == 0 || mutant.On(mutant.ResidentStale) {
		return
	}
	rows, start := string(written.keys), 0
	for _, end := range written.ends {
		for _, list := range [...][]*resident{all.ofKeys, all.ofPrefixes} {
			_, r := findResident(list, rows[start:end])
			if r == nil {
				continue
			}
			isKept := r.note(rows[start+len(r.prefix) : end])
			if isKept {
				all.scheduleLocked(r)
			} else {
				m.dropResidentLocked(r)
			}
		}
		start = end
	}
}

// note lists the rest of a row as changed, and reports whether the copy is still worth keeping.
func (r *resident) note(rest string) bool {
	if r.byKey {
		rest = rest[:strings.IndexByte(rest, 0)+1]
	}
	if !r.isListed[rest] {
		if r.isListed == nil {
			r.isListed = map[string]bool{}
		}
		rest = strings.Clone(rest)
		r.changed = append(r.changed, rest)
		r.isListed[rest] = true
	}
	isBuilding := r.data == nil && r.failed.IsZero()
	return isBuilding || len(r.changed) <= r.mostChanged()
}

func (r *resident) mostChanged() int { return max(maxChanged, r.entries/entriesPerLookup) }

func (r *resident) mayRetry() bool { return !r.failed.IsZero() && time.Since(r.failed) > residentRetry }

// resetResident drops all copies, because rows were added or removed that Apply does not list.
func (m *Machine) resetResident(clock hlc.Timestamp) {
	m.residents.mu.Lock()
	defer m.residents.mu.Unlock()
	m.residents.clock = clock
	m.dropResidentsLocked(func(*resident) bool { return true })
}

func (m *Machine) dropResidentsLocked(drop func(*resident) bool) {
	for _, byKey := range []bool{false, true} {
		list := m.residents.list(byKey)
		*list = slices.DeleteFunc(*list, func(r *resident) bool {
			dropped := drop(r)
			if dropped {
				m.engine.Resident().Release(&r.share)
			}
			return dropped
		})
	}
}

func (m *Machine) dropResidentLocked(r *resident) {
	list := m.residents.list(r.byKey)
	if at, listed := findResident(*list, r.prefix); listed == r {
		*list = slices.Delete(*list, at, at+1)
	}
	m.engine.Resident().Release(&r.share)
}

func (m *Machine) dropResident(r *resident) {
	m.residents.mu.Lock()
	defer m.residents.mu.Unlock()
	m.dropResidentLocked(r)
}

// residentView is a copy with the changes that a read has to know.
type residentView struct {
	*resident
	data    Resident // nil: there is no copy
	floor   hlc.Timestamp
	changed []string
	merged  []mergedRows
}

func (r *resident) viewLocked() residentView {
	return residentView{r, r.data, r.floor, r.changed, r.merged}
}

// serves reports whether a read at a timestamp (0: now) can use the copy.
func (v residentView) serves(at hlc.Timestamp) bool {
	return v.data != nil && (at == 0 || at >= v.floor || mutant.On(mutant.ResidentTimeless))
}

// checkOwnershipLocked outdates all copies if a view has other partitions than that of the last search.
func (all *residents) checkOwnershipLocked(now *view) {
	if all.checked != now && all.checked != nil && !maps.Equal(all.checked.since, now.since) {
		all.ownership++
	}
	all.checked = now
}

// residentOf returns the copy of some rows. If the caller is to build a new one, that is fresh. suits may be nil.
func (m *Machine) residentOf(prefix string, byKey bool, suits func(Resident) bool) (v residentView, fresh *resident) {
	all, now := &m.residents, m.view.Load()
	all.mu.Lock()
	defer all.mu.Unlock()
	all.checkOwnershipLocked(now)
	list := all.list(byKey)
	at, r := findResident(*list, prefix)
	if r != nil {
		isUsable := r.ownership == all.ownership && !r.mayRetry() && (r.data == nil || suits == nil || suits(r.data))
		if isUsable && r.data != nil {
			v = r.viewLocked()
		}
		if isUsable && r.isRevisable {
			r.lookups.Add(int64(len(r.changed)))
			r.searched = time.Now()
			all.scheduleLocked(r)
			return v, nil
		}
		if isUsable && (r.data == nil || r.countLookups() <= int64(r.entries)) {
			return v, nil
		}
		m.dropResidentLocked(r) // so its memory is free for the next one
	}
	fresh = &resident{prefix: prefix, byKey: byKey, floor: all.clock, ownership: all.ownership}
	*list = slices.Insert(*list, at, fresh)
	return v, fresh
}

// countLookups counts a search, and returns what the changes have cost all searches, in entries of a build.
func (r *resident) countLookups() int64 {
	n := r.lookups.Add(int64(len(r.changed)))
	if r.byKey { // a changed key is only compared
		return n
	}
	return n * entriesPerLookup
}

// charge reserves the memory of a copy, and reports whether it fits.
func (m *Machine) charge(r *resident, data Resident) bool {
	bytes := data.Bytes() + int64(residentBytes+len(r.prefix))
	if bytes != r.bytes.Load() && !m.engine.Resident().Resize(&r.share, bytes, func() { m.dropResident(r) }) {
		return false
	}
	r.bytes.Store(bytes)
	return true
}

// buildResident fills a fresh copy. It has no data afterwards if it does not fit, or was dropped meanwhile.
func (m *Machine) buildResident(r *resident, data Resident, throttle func()) (residentView, error) {
	entries, fits := 0, m.charge(r, data)
	partitions := map[placement.PartitionID]bool{}
	reader, err := m.reader()
	if err == nil {
		key := []byte(r.prefix[keyHeader-groupBytes:])
		w := mvcc.IndexScan{Group: m.group, Index: r.index(), From: key, To: index.After(key), At: r.floor}
		err = reader.Entries(&w, func(e mvcc.Entry) (bool, error) {
			throttle()
			data.Add(&e)
			if r.byKey && !partitions[e.Partition] {
				partitions[e.Partition] = true
			}
			if entries++; entries%256 == 0 {
				fits = m.charge(r, data)
			}
			return fits, nil
		})
		err = errors.Join(err, reader.Close())
	}
	fits = fits && m.charge(r, data)
	all := &m.residents
	all.mu.Lock()
	defer all.mu.Unlock()
	if err != nil || !fits || !all.hasLocked(r) {
		r.failed = time.Now()
		m.engine.Resident().Release(&r.share)
		return residentView{}, err
	}
	r.data, r.entries, r.partitions = data, entries, slices.Collect(maps.Keys(partitions))
	_, r.isRevisable = data.(Revisable)
	r.searched = time.Now()
	all.scheduleLocked(r)
	return r.viewLocked(), nil
}

// keepResident charges what a copy has grown by, or drops it. The caller may still search it.
func (m *Machine) keepResident(v residentView) {
	v.share.Touch()
	if v.isRevisable || v.data.Bytes()+int64(residentBytes+len(v.prefix)) == v.bytes.Load() {
		return
	}
	fits := m.charge(v.resident, v.data)
	all := &m.residents
	all.mu.Lock()
	defer all.mu.Unlock()
	if !fits || !all.hasLocked(v.resident) {
		m.dropResidentLocked(v.resident)
	}
}

// sortedKeys returns the changed keys of a copy by key.
func (v residentView) sortedKeys() [][]byte {
	prefix, keys := v.prefix[keyHeader-groupBytes:], make([][]byte, len(v.changed))
	for i, rest := range v.changed {
		keys[i] = []byte(prefix + rest)
	}
	slices.SortFunc(keys, bytes.Compare)
	return keys
}
