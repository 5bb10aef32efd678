package fsm

import (
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/txn/hlc"
)

// Revisable is a copy of one key's entries that costs too much to build anew after some writes.
// ReviseResidents replaces it with revisions instead, while searches keep the one that they have. A merge
//
//  1. takes the changed rows and the group clock, and has Apply list these rows again if it writes them,
//  2. reads the rows at that clock, and derives a revision that has them,
//  3. publishes the revision with that clock as its floor, and remembers the rows with the former floor.
//
// A read between the two floors treats the remembered rows as changed, so a transaction keeps the use of the copy.
//
// Invariant: one goroutine derives revisions, always from the latest one. So they may share append-only memory.
type Revisable interface {
	Resident
	// Without returns a revision that lacks the entries of some documents, and accepts Add.
	Without(ids map[string]bool) Revisable
	// Improved returns a revision with the same entries that is cheaper to search, or nil if there is none.
	// It takes some milliseconds.
	Improved() Revisable
	// Len is the number of entries.
	Len() int
}

// mergedRows are the rows that a merge has read, and the floor before it.
type mergedRows struct {
	floor hlc.Timestamp
	rows  []string
}

const (
	// mergedPerLookup is how many entries a merge passes over in the time of one lookup of a changed entry.
	mergedPerLookup = 512
	// mergeAfterSearch is how long after a search writes alone cause merges. Later the copy may be dropped.
	mergeAfterSearch = time.Minute
)

// RevisionsDue receives a value when ReviseResidents has work.
func (m *Machine) RevisionsDue() <-chan struct{} { return m.residents.due }

// scheduleLocked signals if a copy needs a revision.
func (all *residents) scheduleLocked(r *resident) {
	if r.needsRevision() {
		select {
		case all.due <- struct{}{}:
		default:
		}
	}
}

func (r *resident) needsRevision() bool { return r.isRevisable && (!r.isSettled || r.needsMerge()) }

func (r *resident) needsMerge() bool {
	if r.lookups.Load()*mergedPerLookup > int64(r.entries) {
		return true
	}
	return len(r.changed) >= maxChanged/2 && time.Since(r.searched) < mergeAfterSearch
}

// ReviseResidents does one step for each copy that needs a revision, and reports whether there was any.
// Calls must not overlap. An error drops the copy.
func (m *Machine) ReviseResidents() (revised bool, err error) {
	all := &m.residents
	var due []*resident
	all.mu.RLock()
	for _, r := range all.ofKeys {
		if r.needsRevision() {
			due = append(due, r)
		}
	}
	all.mu.RUnlock()
	for _, r := range due {
		isKept, err := m.mergeChanged(r)
		if !isKept {
			m.dropResident(r)
			return true, err
		}
		m.improveResident(r)
	}
	return len(due) > 0, nil
}

// mergeChanged merges the changed rows into a copy, if that is due. It reports whether the copy is still usable.
func (m *Machine) mergeChanged(r *resident) (isKept bool, err error) {
	all := &m.residents
	all.mu.Lock()
	rows, clock, data := r.changed, all.clock, r.data.(Revisable)
	if !r.needsMerge() {
		all.mu.Unlock()
		return true, nil
	}
	if !mutant.On(mutant.MergeMissesRewrite) {
		r.isListed = nil
	}
	all.mu.Unlock()

	data, err = m.withRows(r, data, rows, clock)
	if err != nil {
		return false, err
	}
	fits := m.charge(r, data)

	all.mu.Lock()
	defer all.mu.Unlock()
	if !fits || !all.hasLocked(r) {
		return false, nil
	}
	r.remember(rows)
	r.data, r.entries, r.floor = data, data.Len(), clock
	r.changed = slices.Clone(r.changed[len(rows):])
	r.isSettled = false
	r.lookups.Store(0)
	return true, nil
}

// withRows returns a revision that has some rows as they are at a timestamp. Each is listed once.
func (m *Machine) withRows(r *resident, data Revisable, rows []string, at hlc.Timestamp) (Revisable, error) {
	ids, err := documentsOf(rows)
	if err != nil {
		return nil, err
	}
	reader, err := m.reader()
	if err != nil {
		return nil, err
	}
	data = data.Without(ids)
	for i := 0; i < len(rows) && err == nil; i++ {
		row := []byte(r.prefix[keyHeader-groupBytes:] + rows[i])
		w := mvcc.IndexScan{Group: m.group, Index: r.index(), From: row, To: index.After(row), At: at}
		err = reader.Entries(&w, func(e mvcc.Entry) (bool, error) {
			data.Add(&e)
			return false, nil
		})
	}
	return data, errors.Join(err, reader.Close())
}

// documentsOf returns the IDs in some changed rows.
func documentsOf(rows []string) (map[string]bool, error) {
	ids := make(map[string]bool, len(rows))
	for _, row := range rows {
		id, err := mvcc.EntryID([]byte(row))
		if err != nil {
			return nil, err
		}
		ids[id] = true
	}
	return ids, nil
}

// remember keeps the rows of a merge. It drops the oldest ones if their lookups would cost more than a scan.
func (r *resident) remember(rows []string) {
	r.merged = append(r.merged, mergedRows{r.floor, rows})
	r.mergedCount += len(rows)
	for r.mergedCount > r.mostChanged() {
		r.mergedCount -= len(r.merged[0].rows)
		r.merged = r.merged[1:]
	}
}

// improveResident replaces a copy with its improved revision, if there is one and it fits.
func (m *Machine) improveResident(r *resident) {
	data := r.data.(Revisable).Improved() // no other goroutine writes r.data
	fits := data != nil && m.charge(r, data)
	all := &m.residents
	all.mu.Lock()
	defer all.mu.Unlock()
	switch {
	case !all.hasLocked(r):
		m.dropResidentLocked(r)
	case fits:
		r.data = data
	default:
		r.isSettled = true
	}
}

// rewind lowers the view's floor to a timestamp, as far as the merges are remembered.
func (v *residentView) rewind(at hlc.Timestamp) {
	v.changed = slices.Clip(v.changed)
	for i := len(v.merged) - 1; i >= 0 && at != 0 && at < v.floor; i-- {
		v.floor = v.merged[i].floor
		if !mutant.On(mutant.MergeForgetsPast) {
			v.changed = append(v.changed, v.merged[i].rows...)
		}
	}
}
