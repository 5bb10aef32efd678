package fsm

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// indexFaults checks that each key of a document's newest version has its index entry.
func (r *checkRun) indexFaults(p placement.PartitionID, k *mvcc.DocumentKey, row *mvcc.Row, doc []byte) error {
	set := r.view.indexes.Get(k.Collection)
	if set == nil {
		return nil
	}
	for _, x := range set.list {
		if !x.covers(doc) {
			continue
		}
		x.KeysOfVersion(&r.keys, k.ID, row.Body, index.Times{Created: row.Created, Updated: k.Time})
		for i, key := range r.keys.List() {
			has, stored, err := r.get.HasEntry(mvcc.AppendEntry(nil, r.m.group, x.id, key, p, k.ID))
			if err != nil {
				return err
			}
			if !has {
				r.fault(p, k.Collection, k.ID, "the index %s does not have the document under its key %x", x.Spec().Name, key)
			} else if !bytes.Equal(stored, r.keys.Payload(i)) {
				r.fault(p, k.Collection, k.ID, "the index %s stores other fields under the key %x than the document has", x.Spec().Name, key)
			}
		}
	}
	return nil
}

// indexPart is the entries of one partition in an index.
type indexPart struct {
	index     placement.IndexID
	partition placement.PartitionID
}

// entryFaults checks that the document of a live entry has the entry's key. If documents can have many keys,
// that would take time quadratic in their number, so the entry is only counted in live.
func (r *checkRun) entryFaults(e *mvcc.Entry, live map[indexPart]int) error {
	c, x := r.view.indexed(e.Index)
	if x == nil {
		r.fault(StatePartition, 0, e.ID(), "an entry of index %d, which does not exist", e.Index)
		return nil
	}
	switch r.view.moves[e.Partition].phase {
	case MoveImporting, MoveRemoving:
		return nil // its rows are incomplete, and the clock rises only when all have arrived
	}
	if e.Time > r.meta.clock {
		r.fault(e.Partition, c, e.ID(), "an entry of the index %s is of %d, above the group's clock %d", x.Spec().Name, e.Time, r.meta.clock)
	}
	if e.Deleted {
		return nil
	}
	if x.Configured() || x.traits&index.Multikey != 0 {
		live[indexPart{e.Index, e.Partition}]++
		return nil
	}
	return r.compareEntry(c, x, e)
}

func (r *checkRun) compareEntry(c placement.CollectionID, x *groupIndex, e *mvcc.Entry) error {
	row, found, err := r.get.Newest(mvcc.AppendDocument(nil, r.m.group, e.Partition, c, e.ID()))
	if err != nil {
		return err
	}
	x.KeysOfVersion(&r.keys, e.ID(), row.Body, timesOf(&row))
	if !found || !slices.ContainsFunc(r.keys.List(), func(key []byte) bool { return bytes.Equal(key, e.Key) }) {
		r.fault(e.Partition, c, e.ID(), "the index %s has the document under the key %x, which it has not", x.Spec().Name, e.Key)
	}
	return nil
}

// entries checksums and checks all index entries. They are not ordered by partition, so they count as rows that
// belong to no partition.
func (r *checkRun) entries() error {
	start, end := mvcc.KindSpan(r.m.group, mvcc.KindIndex)
	var last []byte // key of the previous version's entry
	live := map[indexPart]int{}
	err := r.scan.Each(start, end, func(key, value []byte) error {
		e, err := mvcc.DecodeEntry(key[groupBytes:], value)
		if err != nil {
			r.fault(StatePartition, 0, "", "%v", err)
		} else if entry := key[:len(key)-8]; !bytes.Equal(entry, last) { // the newest version
			last = append(last[:0], entry...)
			if err := r.entryFaults(&e, live); err != nil {
				return err
			}
		}
		return r.row(key, value)
	})
	for _, part := range slices.SortedFunc(maps.Keys(live), func(a, b indexPart) int {
		return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.partition, b.partition))
	}) {
		if err == nil {
			err = r.surplusEntries(part, live[part])
		}
	}
	return err
}

// surplusEntries compares a number of entries with that of the documents' keys, and names the entries without
// a key if they differ. indexFaults finds keys without an entry.
func (r *checkRun) surplusEntries(part indexPart, entries int) error {
	c, x := r.view.indexed(part.index)
	start, end := mvcc.CollectionSpan(r.m.group, part.partition, c)
	err := r.scan.EachNewest(start, end, func(doc []byte, id string, row mvcc.Row) (bool, error) {
		if x.covers(doc) {
			x.KeysOfVersion(&r.keys, id, row.Body, timesOf(&row))
			entries -= len(r.keys.List())
		}
		return true, r.charge(rowCharge + len(row.Body))
	})
	if err != nil || entries == 0 {
		return err
	}
	all := mvcc.IndexScan{Group: r.m.group, Index: x.id, To: index.All.To}
	return r.scan.Entries(&all, func(e mvcc.Entry) (bool, error) {
		if e.Partition != part.partition {
			return true, nil
		}
		return true, cmp.Or(r.compareEntry(c, x, &e), r.charge(rowCharge))
	})
}
