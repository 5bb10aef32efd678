package fsm

import (
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// IndexEntry is a document's key in an index, with the fields that the index stores (index.Keys). It is valid until
// the next entry is read.
type IndexEntry = mvcc.Entry

// PositionOf returns an entry's position among the keys of its index. A scan from that position starts with the
// entry.
func PositionOf(e *IndexEntry) []byte {
	head := len(mvcc.AppendNumbered(nil, 0, mvcc.KindIndex, 0))
	return mvcc.AppendEntry(nil, 0, 0, e.Key, e.Partition, e.ID())[head:]
}

// indexes returns a range's indexes as they were before the first read, and as they are now. An index that was
// complete then has the entries of all rows that are read. The current traits are from after the rows were pinned. An
// optimistic read pins nothing, so Machine.ValidateReadSet checks whether the traits have changed.
func (s *snapshot) indexes(in int) (was, now *indexSet, err error) {
	if s.readState == nil {
		return nil, nil, errClosed
	}
	if s.before == nil && s.optimistic {
		s.before = s.m.view.Load()
	}
	if s.before == nil {
		err = s.open()
	}
	if err == nil {
		_, err = s.rangePartitions(in)
	}
	if err != nil {
		return nil, nil, err
	}
	c := s.of.Ranges[in].Collection
	return s.before.indexes.Get(c), s.m.view.Load().indexes.Get(c), nil
}

// complete reports whether an index, in its state before the first read, has all documents at the snapshot's
// timestamp.
func (s *snapshot) complete(was *groupIndex) bool {
	return was != nil && (was.built || mutant.On(mutant.IndexUsedEarly)) && (s.at == 0 || s.at >= was.since || mutant.On(mutant.IndexTimeless))
}

func (s *snapshot) Indexes(in int) (out []plan.Index, docs uint64, err error) {
	before, now, err := s.indexes(in)
	if now == nil || err != nil {
		return nil, 0, err
	}
	c := s.of.Ranges[in].Collection
	for _, x := range now.list {
		if s.complete(before.find(x.id)) {
			out = append(out, plan.Index{Number: uint32(x.id), Index: x.Index, Traits: x.traits})
		}
	}
	slices.SortFunc(out, func(a, b plan.Index) int { return strings.Compare(a.Spec().Name, b.Spec().Name) })
	if docs, _, err = s.m.Count(c); err == nil {
		err = s.m.attachStatistics(out, docs)
	}
	return out, docs, err
}

func (s *snapshot) Plans() *plan.Cache { return &s.m.stats.plans }

func (s *snapshot) Entries(in int, x *plan.Index, keys index.Range, reverse bool, fn func(IndexEntry) (more bool)) error {
	if s.readState == nil {
		return errClosed
	}
	id := placement.IndexID(x.Number)
	var all mvcc.EntryList // the entries of one key, if they are to be cached
	if s.oneKey(&keys, reverse) {
		if known, err := s.cachedEntries(in, id, keys.From, fn); known || err != nil {
			return err
		}
		all = make(mvcc.EntryList, 0, 64)
	}
	c, inPartitions, err := s.cursor(in, id, &keys, reverse)
	if err != nil {
		return err
	}
	fill, err := s.newColumnFiller(in, x, &keys)
	if err != nil {
		return errors.Join(err, c.Close())
	}
	more, err := c.Next()
	for ; more; more, err = c.Next() {
		s.throttle()
		fill.see(&c.Entry)
		if all = gather(all, keys.From, &c.Entry); s.inRange(in, inPartitions, &c.Entry) && !fn(c.Entry) {
			all = nil
			break
		}
	}
	err = errors.Join(err, c.Close())
	if fill.end(err == nil && !more); err == nil && all != nil {
		s.cacheEntries(id, keys.From, all)
	}
	return err
}

// cursor returns a cursor over the group's entries between two keys, and the partitions of the range.
func (s *snapshot) cursor(in int, x placement.IndexID, keys *index.Range, reverse bool) (c *mvcc.EntryCursor, inPartitions []placement.PartitionID, err error) {
	if s.readState == nil {
		return nil, nil, errClosed
	}
	if err = s.open(); err == nil {
		inPartitions, err = s.rangePartitions(in)
	}
	if err != nil {
		return nil, nil, err
	}
	w := mvcc.IndexScan{Group: s.m.group, Index: x, From: keys.From, To: keys.To, Reverse: reverse, At: s.at}
	if mutant.On(mutant.IndexTimeless) {
		w.At = 0
	}
	c, err = s.reader.Cursor(&w)
	return c, inPartitions, err
}

// inRange reports whether an entry's document belongs to a range, which covers the given partitions.
func (s *snapshot) inRange(in int, inPartitions []placement.PartitionID, e *mvcc.Entry) bool {
	prefix := s.of.Ranges[in].Prefix
	return hasPartition(inPartitions, e.Partition) && (prefix == "" || strings.HasPrefix(e.ID(), prefix))
}
