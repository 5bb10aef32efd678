package fsm

import (
	"bytes"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// keyBuffers holds the index keys of two versions of a document.
type keyBuffers struct{ old, now index.Keys }

func timesOf(row *mvcc.Row) index.Times {
	return index.Times{Created: row.Created, Updated: row.Updated}
}

// updateIndexes updates the collection's indexes for a new version of the document at a.key. It writes an entry for
// each added key, and a tombstone for each removed key. Both get the version's timestamp, so a read at an older
// timestamp finds the old keys and their stored fields.
func (a *applier) updateIndexes(set *indexSet, k countKey, id string, next *mvcc.Row, was *prior) error {
	var old doc.Raw
	looked := false
	for _, x := range set.list {
		if !x.covers(a.key) {
			continue
		}
		if !looked {
			var err error
			if old, err = a.bodyBefore(was); err != nil {
				return err
			}
			looked = true
		}
		if a.level() >= placement.Level5 && x.Unchanged(old, next.Body) {
			continue
		}
		x.KeysOfVersion(&a.indexKeys.old, id, old, was.times)
		x.KeysOfVersion(&a.indexKeys.now, id, next.Body, timesOf(next))
		if was.late {
			lower(a.late, x.id, next.Updated)
		}
		if err := a.changeKeys(x, k.partition, id, next.Updated, &a.indexKeys.old, &a.indexKeys.now); err != nil {
			return err
		}
		if err := a.addTraits(k.collection, x.id, a.indexKeys.now.Traits); err != nil {
			return err
		}
	}
	return nil
}

// misfit returns why a document does not fit one of the collection's indexes, or an empty string.
func (a *applier) misfit(c placement.CollectionID, id string, body doc.Raw) string {
	if set := a.view.indexes.Get(c); set != nil {
		for _, x := range set.list {
			if why := a.oversized(x, id, body); why != "" {
				return why
			}
			if why := x.Misfit(id, body); why != "" {
				return why
			}
		}
	}
	return ""
}

// oversized returns why a document is too large to compute its keys, or an empty string.
func (a *applier) oversized(x *groupIndex, id string, body doc.Raw) string {
	if a.level() < placement.Level5 {
		return ""
	}
	return x.Oversized(id, body)
}

// lower lowers the timestamp of an index to at, or adds it.
func lower(times map[placement.IndexID]hlc.Timestamp, id placement.IndexID, at hlc.Timestamp) {
	if was, there := times[id]; !there || at < was {
		times[id] = at
	}
}

// bodyBefore returns the body that a new version replaces, or nil.
func (a *applier) bodyBefore(was *prior) (doc.Raw, error) {
	switch {
	case !was.live:
		return nil, nil
	case was.body != nil:
		return was.body, nil
	case was.inBatch:
		return was.pending.newest.Body, nil
	}
	// This lookup makes even a replica without readers cache its indexed documents. Until a batch with a move is
	// committed, the cache may have versions from before the partition left.
	if row, ok := a.m.newest.Get(a.key, 0, a.old); ok && !a.moved {
		a.old = row.Body[:0]
		return row.Body, nil
	}
	reader, err := a.read()
	if err != nil {
		return nil, err
	}
	row, _, err := reader.Newest(a.key)
	return row.Body, err
}

// changeKeys writes the difference between two sorted lists of a document's keys. An entry whose key stays gets a new
// version if its payload changes.
func (a *applier) changeKeys(x *groupIndex, p placement.PartitionID, id string, at hlc.Timestamp, was, is *index.Keys) error {
	old, now := was.List(), is.List()
	for len(old) > 0 || len(now) > 0 {
		i, j := len(was.List())-len(old), len(is.List())-len(now)
		c := 0
		switch {
		case len(old) == 0:
			c = 1
		case len(now) == 0:
			c = -1
		default:
			c = bytes.Compare(old[0], now[0])
		}
		var err error
		switch {
		case c == 0:
			if !bytes.Equal(was.Payload(i), is.Payload(j)) && !mutant.On(mutant.IndexStoredKept) {
				err = a.setEntry(x, now[0], p, id, at, false, is.Payload(j))
			}
			old, now = old[1:], now[1:]
		case c < 0:
			if !mutant.On(mutant.IndexGoneKept) {
				err = a.setEntry(x, old[0], p, id, at, true, nil)
			}
			old = old[1:]
		default:
			err = a.setEntry(x, now[0], p, id, at, false, is.Payload(j))
			now = now[1:]
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *applier) setEntry(x *groupIndex, key []byte, p placement.PartitionID, id string, at hlc.Timestamp, gone bool, stored []byte) error {
	a.key2 = mvcc.AppendEntry(a.key2[:0], a.m.group, x.id, key, p, id)
	if !mutant.On(mutant.LookEntriesUnlisted) {
		a.written.add(a.key2, at)
	}
	a.points.add(a.key2[:keyHeader+len(key)], at)
	a.key2 = mvcc.AppendTime(a.key2, at)
	a.row = mvcc.AppendEntryValue(a.row[:0], key, gone, stored)
	return a.set(a.key2, a.row)
}

// addTraits adds a document's traits to those of an index.
func (a *applier) addTraits(c placement.CollectionID, id placement.IndexID, t index.Traits) error {
	set := a.view.indexes.Get(c)
	x := set.find(id)
	if x.traits|t == x.traits {
		return nil
	}
	more := *x
	more.traits |= t
	return a.storeIndexes(c, set.with(&more))
}
