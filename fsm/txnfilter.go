package fsm

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// A query without an index depends only on the documents that can match it (txn.Range.Filter). Its range is
// valid if, of each document that was written since, no version from the read timestamp on satisfies the filter.
// While the transaction is prepared, it keeps out the writes whose old or new version satisfies it.

const (
	// maxExaminedBytes bounds the versions that one validation examines. Beyond it, any write is a conflict.
	maxExaminedBytes = 32 << 20
	// versionBytes is what a version counts besides its body.
	versionBytes = 2 << 10
)

// filteredRange is a range of IDs with its parsed filter.
type filteredRange struct {
	*txn.Range
	filter *index.Index // nil: the client has sent an invalid one, so all documents match
}

func newFilteredRange(r *txn.Range) filteredRange {
	filter, err := index.OfFilter(doc.Raw(r.Filter))
	if err != nil {
		filter = nil
	}
	return filteredRange{r, filter}
}

// matches reports whether a version satisfies the filter. A tombstone has no body. The commit still changes an
// unstamped event.
func (r filteredRange) matches(id string, body doc.Raw) bool {
	return r.filter == nil || api.IsUnstamped(body) || r.filter.Matches(id, body)
}

// hasFilters reports whether a prepared transaction has scanned a collection with a filter.
func (t *lockTable) hasFilters(c placement.CollectionID) bool {
	return slices.ContainsFunc(t.ranged, func(h *preparedTxn) bool {
		return slices.ContainsFunc(h.filtered, func(r filteredRange) bool { return r.Collection == c })
	})
}

// filterHolder returns another prepared transaction whose filter one of a document's versions satisfies.
func (t *lockTable) filterHolder(c placement.CollectionID, id string, self txn.ID, versions ...doc.Raw) *preparedTxn {
	if mutant.On(mutant.FilterUnlocked) {
		return nil
	}
	for _, h := range t.ranged {
		for _, r := range h.filtered {
			covers := h.id != self && r.Collection == c && r.Contains(id)
			if covers && slices.ContainsFunc(versions, func(body doc.Raw) bool { return r.matches(id, body) }) {
				return h
			}
		}
	}
	return nil
}

// writerInRange returns another transaction that is about to change what a range of IDs depends on, and the document.
func (a *applier) writerInRange(p placement.PartitionID, r *txn.Range, self txn.ID) (*preparedTxn, string, error) {
	first, id := a.m.txns.intentIn(p, r, self)
	// A replica may or may not still see the rows of a dropped collection, depending on its caches and batches.
	isDropped := a.view.isDropped(r.Collection) && !mutant.On(mutant.FilterReadsDropped)
	if first == nil || r.Filter == "" || isDropped {
		return first, id, nil
	}
	filtered := newFilteredRange(r)
	for _, h := range a.m.txns.otherWriters(self) {
		for i := range h.rec.Intents {
			n := &h.rec.Intents[i]
			if n.Collection != r.Collection || n.LockOnly || !r.Contains(n.ID) ||
				mutant.On(mutant.FilterIntentsUnseen) {
				continue
			}
			old, err := a.storedRow(h.partition, n.Collection, n.ID)
			if err != nil || filtered.matches(n.ID, old.Body) || filtered.matches(n.ID, n.Body) {
				return h, n.ID, err
			}
		}
	}
	return nil, "", nil
}

// versionSource reads the stored versions and, in Apply, those of the batch. Its results do not depend on which
// entries share a batch.
type versionSource struct {
	group    placement.GroupID
	reader   *mvcc.Reader
	batch    map[string]pending
	examined *int // bytes, for all ranges of the validation
}

// changedMatch finds the first document of a range that was written since its timestamp, and has matched meanwhile.
func (s versionSource) changedMatch(partitions []placement.PartitionID, r filteredRange) (id string, found bool, err error) {
	for _, p := range partitions {
		keys, err := s.changedKeys(p, r.Range)
		if err != nil {
			return "", false, err
		}
		for _, key := range keys {
			k, err := mvcc.DecodeDocument(mvcc.AppendTime([]byte(key), 0)[groupBytes:])
			if err != nil {
				return "", false, err
			}
			found, err = s.hasMatched(key, k.ID, r)
			if found || err != nil {
				return k.ID, found, err
			}
		}
	}
	return "", false, nil
}

// changedKeys lists a partition's documents in a range that were written since its timestamp, in order. It may
// omit those that lie beyond maxExaminedBytes.
func (s versionSource) changedKeys(p placement.PartitionID, r *txn.Range) (keys []string, err error) {
	start, end := rangeSpan(s.group, p, r)
	for from := start; len(keys) <= maxExaminedBytes/versionBytes && bytes.Compare(from, end) < 0; {
		key, err := s.reader.FirstNewer(from, end, r.At)
		if err != nil {
			return nil, err
		}
		if key == nil {
			break
		}
		keys = append(keys, string(key))
		from = key
		from[len(from)-1]++ // after all its versions; see rangeSpan
	}
	for key, written := range s.batch {
		if written.newest.Updated > r.At && key >= string(start) && key < string(end) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys), nil
}

// hasMatched reports whether a version from the range's timestamp on satisfies the filter, or too many were examined.
func (s versionSource) hasMatched(key, id string, r filteredRange) (found bool, err error) {
	visit := func(version mvcc.Row) (more bool, err error) {
		more = version.Updated > r.At
		*s.examined += versionBytes + len(version.Body)
		if more || !mutant.On(mutant.FilterNewOnly) {
			found = *s.examined > maxExaminedBytes || r.matches(id, version.Body)
		}
		return more && !found, nil
	}
	if written, ok := s.batch[key]; ok {
		for _, version := range slices.Backward(append(slices.Clip(written.older), written.newest)) {
			if more, _ := visit(version); !more {
				return found, nil
			}
		}
	}
	err = s.reader.Versions([]byte(key), visit)
	return found, err
}
