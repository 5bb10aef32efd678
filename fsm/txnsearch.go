package fsm

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A transaction that has scanned an index depends on the scanned key range (txn.Range.Index): no document may have
// gained or lost a key in it since. The documents that it has found are separate ranges of single IDs. While the
// transaction is prepared, it blocks the writes that would change keys in the range.

// keyedIn reports whether a version of a document has a key in the range, or has traits for which the scan's plan may
// have missed it.
func keyedIn(x *groupIndex, r *txn.Range, keys *index.Keys, id string, body doc.Raw, times index.Times) bool {
	x.KeysOfVersion(keys, id, body, times)
	return anyKeyIn(r, keys)
}

// pendingIn is keyedIn for a version that is not committed yet, at any timestamp that it can get.
func pendingIn(x *groupIndex, r *txn.Range, keys *index.Keys, id string, body doc.Raw, times index.Pending) bool {
	open := x.PendingKeys(keys, id, body, times)
	if mutant.On(mutant.PendingTimesUnseen) {
		open = nil
	}
	return anyKeyIn(r, keys) || open != nil && string(open.From) < r.To && r.From < string(open.To)
}

// pendingTimes describes the version of an intent that commits at or after a timestamp.
func pendingTimes(n *txn.Intent, earliest hlc.Timestamp) index.Pending {
	return index.Pending{Created: n.Created, Earliest: earliest - min(earliest, hlc.Timestamp(n.CreatedOffset))}
}

func anyKeyIn(r *txn.Range, keys *index.Keys) bool {
	return keys.Traits&^index.Traits(r.Traits) != 0 ||
		slices.ContainsFunc(keys.List(), func(key []byte) bool { return string(key) >= r.From && string(key) < r.To })
}

// searchedIndex returns the range's index, or a conflict if the index or the group's partitions have changed since
// the scan.
func searchedIndex(v *view, r *txn.Range) (*groupIndex, *txn.Conflict) {
	x := v.indexes.Get(r.Collection).find(r.Index)
	if x == nil || !x.built || x.traits&^index.Traits(r.Traits) != 0 {
		return nil, &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, Range: true, Detail: "was searched by an index that has changed since"}
	}
	if r.At <= v.ownershipChanged && v.ownershipChanged != 0 && !mutant.On(mutant.MoveBesideSearch) {
		return nil, &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, Range: true, Detail: "was searched by an index before a partition changed its shard group"}
	}
	return x, nil
}

func searchSpan(g placement.GroupID, r *txn.Range) (start, end []byte) {
	start = mvcc.AppendNumbered(nil, g, mvcc.KindIndex, uint32(r.Index))
	return append(slices.Clip(start), r.From...), append(slices.Clip(start), r.To...)
}

func searchConflict(r *txn.Range) *txn.Conflict {
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, Range: true, Detail: "has other documents now where an index was searched"}
}

// searchChanged returns a conflict if a document has gained or lost a key in the range since it was scanned, in the
// reader's state. The list of written rows usually saves a scan, which would pass every deleted entry. Replicas have
// different lists, but get the same result.
func (m *Machine) searchChanged(v *view, rows func() (*mvcc.Reader, error), r *txn.Range) (*txn.Conflict, error) {
	if _, no := searchedIndex(v, r); no != nil {
		return no, nil
	}
	if r.At < v.horizons.Get(r.Collection) {
		return tooOld(r), nil
	}
	start, end := searchSpan(m.group, r)
	if m.written.untouched(start, end, r.At) {
		return nil, nil
	}
	reader, err := rows()
	if err != nil {
		return nil, err
	}
	entry, err := reader.FirstNewer(start, end, r.At)
	if entry == nil || err != nil || mutant.On(mutant.SearchesUnvalidated) {
		return nil, err
	}
	return searchConflict(r), nil
}

// validateSearch validates an index range for validate.
func (a *applier) validateSearch(r *txn.Range, self txn.ID) (*txn.Conflict, error) {
	if no := a.notDropped(r.Collection); no != nil {
		return no, nil
	}
	x, no := searchedIndex(a.view, r)
	if no != nil {
		return no, nil
	}
	if h, id, err := a.writerIn(x, r, self); h != nil || err != nil {
		return lockConflict(h, r.Collection, id), err
	}
	if start, end := searchSpan(a.m.group, r); a.written.hasNewer(start, end, r.At) && !mutant.On(mutant.SearchesUnvalidated) {
		return searchConflict(r), nil
	}
	return a.m.searchChanged(a.view, a.read, r)
}

// writerIn returns another transaction whose intent adds or removes a key in the range, and the ID of that document.
func (a *applier) writerIn(x *groupIndex, r *txn.Range, self txn.ID) (*preparedTxn, string, error) {
	for _, h := range a.m.txns.otherWriters(self) {
		for i := range h.rec.Intents {
			n := &h.rec.Intents[i]
			if n.Collection != r.Collection || n.LockOnly {
				continue
			}
			if pendingIn(x, r, &a.indexKeys.now, n.ID, n.Body, pendingTimes(n, h.rec.At)) {
				return h, n.ID, nil
			}
			old, err := a.storedRow(h.partition, n.Collection, n.ID)
			if err != nil || keyedIn(x, r, &a.indexKeys.old, n.ID, old.Body, timesOf(&old)) {
				return h, n.ID, err
			}
		}
	}
	return nil, "", nil
}

// otherWriters returns the other transactions with intents. They are sorted, so that every replica reports the same
// one.
func (t *lockTable) otherWriters(self txn.ID) (others []*preparedTxn) {
	for _, h := range t.prepared {
		if h.id != self && len(h.rec.Intents) > 0 {
			others = append(others, h)
		}
	}
	slices.SortFunc(others, func(a, b *preparedTxn) int { return a.txnKey.compare(b.txnKey) })
	return others
}

// storedRow returns a document's newest version. It has no body if the document does not exist.
func (a *applier) storedRow(p placement.PartitionID, c placement.CollectionID, id string) (mvcc.Row, error) {
	a.key = mvcc.AppendDocument(a.key[:0], a.m.group, p, c, id)
	before, inBatch := a.docs[string(a.key)]
	row, _, _, err := a.current(api.OpUpdate, before, inBatch) // with its body
	return row, err
}

// indexLockHolder returns another prepared transaction that blocks a write of the document at a.key, or nil. That
// transaction has locked an index range in which the document has an old or a new key, or a filter that the document
// satisfies.
func (a *applier) indexLockHolder(c placement.CollectionID, id string, was *prior, next doc.Raw, times index.Pending, self txn.ID) (*preparedTxn, error) {
	if mutant.On(mutant.SearchesUnlocked) {
		return nil, nil
	}
	var old doc.Raw
	looked := a.m.txns.hasFilters(c)
	if looked {
		var err error
		old, err = a.bodyBefore(was)
		if err != nil {
			return nil, err
		}
		if h := a.m.txns.filterHolder(c, id, self, old, next); h != nil {
			return h, nil
		}
	}
	for _, h := range a.m.txns.ranged {
		for i := 0; h.id != self && i < len(h.rec.Ranges); i++ {
			r := &h.rec.Ranges[i]
			if r.Index == 0 || r.Collection != c {
				continue
			}
			x := a.view.indexes.Get(c).find(r.Index)
			if x == nil {
				// The index was dropped. The transaction can still commit, but the keys can no longer be computed, so
				// it blocks all writes.
				if a.level() >= placement.Level5 && !mutant.On(mutant.SearchEndsWithIndex) {
					return h, nil
				}
				continue
			}
			if !looked {
				var err error
				if old, err = a.bodyBefore(was); err != nil {
					return nil, err
				}
				looked = true
			}
			if keyedIn(x, r, &a.indexKeys.old, id, old, was.times) ||
				pendingIn(x, r, &a.indexKeys.now, id, next, times) {
				return h, nil
			}
		}
	}
	return nil, nil
}

// indexLockHolderOf is indexLockHolder for a transaction's write.
func (a *applier) indexLockHolderOf(p placement.PartitionID, n *txn.Intent, self txn.ID) (*preparedTxn, error) {
	if len(a.m.txns.ranged) == 0 {
		return nil, nil
	}
	old, err := a.storedRow(p, n.Collection, n.ID)
	if err != nil {
		return nil, err
	}
	times := pendingTimes(n, a.meta.clock)
	if n.Created != 0 && a.level() < placement.Level5 { // these levels ignore a restored creation timestamp
		times.Created = old.Created
	}
	return a.indexLockHolder(n.Collection, n.ID, &prior{live: len(old.Body) > 0, body: old.Body, times: timesOf(&old)}, n.Body, times, self)
}

// lockedRejection returns the rejection of a single write that h blocks, or nil if h is nil.
func lockedRejection(h *preparedTxn) *writeRejection {
	if h == nil {
		return nil
	}
	return &writeRejection{code: api.CodeLocked, holder: h.id}
}

// IndexReadSets returns a ReadSet for each index range that a transaction has scanned. Machine.ConflictingIntents
// finds the transactions that would change it.
func IndexReadSets(parts []PartitionPart) (out []*ReadSet) {
	for i := range parts {
		for j := range parts[i].Part.Ranges {
			if r := &parts[i].Part.Ranges[j]; r.Index != 0 {
				s := &ReadSet{Collection: r.Collection, indexes: []scannedIndex{{r.Index, index.Traits(r.Traits)}}}
				s.addSpan(searchSpan(0, r))
				out = append(out, s)
			}
		}
	}
	return out
}
