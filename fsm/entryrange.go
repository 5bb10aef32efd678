package fsm

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// A query may find its documents by the entries of a unique or global index. Its transaction then depends on a range
// of those entries, which protects it only while all writes maintain them.

// staleEntries returns a conflict if a range is of entries that the group has removed, or that may have been
// replaced since the epoch.
func (v *view) staleEntries(r *txn.Range, epoch placement.Epoch) *txn.Conflict {
	if !unique.IsEntries(r.Collection) || !v.isDropped(r.Collection) && epoch >= v.bound(r.Collection) {
		return nil
	}
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, Range: true, Detail: "was searched by an index that has changed since"}
}

// outdatedEntry reports whether the write of a global index's entry was routed before the last fenced change, which
// may have given its value other buckets.
func (a *applier) outdatedEntry(c placement.CollectionID, epoch placement.Epoch) bool {
	id, ofIndex := unique.OfIndex(c)
	if !ofIndex || a.level() < placement.Level5 {
		return false
	}
	owner, x := a.view.indexed(id)
	return x != nil && isGlobal(x) && a.view.outdated(owner, epoch)
}

func isGlobal(x *groupIndex) bool { return x.Spec().Global }

// locksRemovedEntries reports whether a prepared transaction reads or writes entries that the group has removed.
func (m *Machine) locksRemovedEntries() bool {
	if m.locks.count.Load() == 0 {
		return false
	}
	v := m.view.Load()
	isRemoved := func(c placement.CollectionID) bool { return unique.IsEntries(c) && v.isDropped(c) }
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	for _, h := range m.locks.table.prepared {
		if slices.ContainsFunc(h.rec.Ranges, func(r txn.Range) bool { return isRemoved(r.Collection) }) ||
			slices.ContainsFunc(h.rec.Intents, func(n txn.Intent) bool { return !n.LockOnly && isRemoved(n.Collection) }) {
			return true
		}
	}
	return false
}

// withGlobal returns the index as a global or a local one, and removes the entries by value of the latter.
func (a *applier) withGlobal(x *groupIndex, global bool) (*groupIndex, error) {
	spec := *x.Spec()
	if spec.Global == global {
		return x, nil
	}
	spec.Global = global
	changed := *x
	var err error
	changed.Index, err = index.New(&spec)
	if err != nil || global {
		return &changed, err
	}
	a.rebound = true         // optimistic reads of the entries fail
	a.forceCheckpoint = true // the entries' changes in the entry metadata must not outlast them
	a.fork()
	return &changed, a.removeAll(unique.IndexEntries(x.id), false)
}
