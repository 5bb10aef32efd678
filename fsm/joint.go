package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// JointRead combines the optimistic reads of several groups on one node, as if one group had all their documents. So
// a small query is planned once, and a scan of an index in sort order reads only the first documents of all groups
// together. Each OptimisticRead still records the read set of its own group.
//
// The footprint of every OptimisticRead has either documents or one range.
type JointRead struct {
	reads  []*OptimisticRead
	owners []placement.GroupID // by partition
}

// Join combines optimistic reads. owners is the placement map by which the read was routed.
func Join(each []*OptimisticRead, owners []placement.GroupID) *JointRead {
	return &JointRead{each, owners}
}

// Get implements Snapshot.
func (j *JointRead) Get(k ReadKey, version uint64) (api.Document, error) {
	for _, g := range j.reads {
		if g.readState != nil && g.m.group == j.owners[k.Partition] {
			return g.Get(k, version)
		}
	}
	return api.Document{}, fmt.Errorf("fsm: the look was not taken to read %q of collection %d in partition %d", k.ID, k.Collection, k.Partition)
}

// ErrJointScan rejects a collection scan of a JointRead. Each group can be scanned separately.
var ErrJointScan = errors.New("fsm: groups are scanned separately")

// Iterate is rejected.
func (j *JointRead) Iterate(int, string, bool, func(api.Document) bool) error { return ErrJointScan }

// ByPartition is rejected.
func (j *JointRead) ByPartition(int, string, string, func(placement.PartitionID, *api.Document) bool) error {
	return ErrJointScan
}

// Unordered is rejected.
func (j *JointRead) Unordered(int, string, string, func(*api.Document) bool) error {
	return ErrJointScan
}

// IDAfter is rejected.
func (j *JointRead) IDAfter(int, string, bool, int, int) (string, int, error) {
	return "", 0, ErrJointScan
}

// UseScanCache reports false, as each OptimisticRead does.
func (j *JointRead) UseScanCache() (bool, error) { return false, nil }

// InColumns reports false, as each OptimisticRead does.
func (j *JointRead) InColumns(int) (bool, error) { return false, nil }

// Indexes returns the indexes that are complete in every group, with the union of their traits. Documents are
// distributed evenly, so it returns the statistics and the document count of the first group.
func (j *JointRead) Indexes(in int) (indexes []plan.Index, docs uint64, err error) {
	if indexes, docs, err = j.reads[0].Indexes(in); err != nil {
		return nil, 0, err
	}
	for _, g := range j.reads {
		was, now, err := g.indexes(in)
		if err != nil {
			return nil, 0, err
		}
		g.planned = now
		indexes = slices.DeleteFunc(indexes, func(x plan.Index) bool {
			id := placement.IndexID(x.Number)
			return now.find(id) == nil || !g.complete(was.find(id))
		})
		for i := range indexes {
			if !mutant.On(mutant.JointTraitsOfFirst) {
				indexes[i].Traits |= now.find(placement.IndexID(indexes[i].Number)).traits
			}
		}
	}
	return indexes, docs, nil
}

// Level returns the first group's cluster level.
func (j *JointRead) Level() placement.Level { return j.reads[0].Level() }

// Plans returns the first group's plan cache.
func (j *JointRead) Plans() *plan.Cache { return j.reads[0].Plans() }

// Untracked calls OptimisticRead.Untracked for all groups.
func (j *JointRead) Untracked() (restore func()) {
	all := make([]func(), len(j.reads))
	for i, g := range j.reads {
		all[i] = g.Untracked()
	}
	return func() {
		for _, restore := range all {
			restore()
		}
	}
}

// Entries implements Snapshot. x must be one of Indexes.
func (j *JointRead) Entries(
	in int, x *plan.Index, keys index.Range, reverse bool, fn func(IndexEntry) (more bool),
) error {
	id := placement.IndexID(x.Number)
	if len(j.reads[0].readSet.spans) >= maxReadSetSpans {
		return ErrReadTooLarge
	}
	var err error
	if keys.Whole { // entries with the same key need no merge, and may be cached
		err = j.scanSequentially(in, x, keys, fn)
	} else {
		keys, err = j.merge(in, id, keys, reverse, fn)
	}
	span := indexSpan(id, keys.From, keys.To)
	for _, g := range j.reads {
		g.trackIndexScan(in, span, scannedIndex{id, g.planned.find(id).traits})
	}
	return err
}

// SkipEntries implements Snapshot. It scans the groups sequentially.
func (j *JointRead) SkipEntries(
	in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (skip int, more bool),
) error {
	more := true
	for _, g := range j.reads {
		own := *x
		own.Traits = g.planned.find(placement.IndexID(x.Number)).traits
		err := g.SkipEntries(in, &own, keys, func(e IndexEntry) (skip int, _ bool) {
			skip, more = fn(e)
			return skip, more
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// Count returns the sum of OptimisticRead.Count over all groups.
func (j *JointRead) Count(in int) (docs, bytes uint64, err error) {
	for _, g := range j.reads {
		n, size, err := g.Count(in)
		if err != nil {
			return 0, 0, err
		}
		docs, bytes = docs+n, bytes+size
	}
	return docs, bytes, nil
}

func (j *JointRead) scanSequentially(in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (more bool)) error {
	more := true
	for _, g := range j.reads {
		err := g.snapshot.Entries(in, x, keys, false, func(e IndexEntry) bool {
			more = fn(e)
			return more
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// groupCursor is one group's input to a merge, positioned at its next entry.
type groupCursor struct {
	*mvcc.EntryCursor
	of         *OptimisticRead
	partitions []placement.PartitionID
}

// next advances to the next entry in the group's range. It returns false at the end.
func (l *groupCursor) next(in int) (bool, error) {
	for {
		if more, err := l.Next(); !more || l.of.inRange(in, l.partitions, &l.Entry) {
			return more, err
		}
	}
}

// merge calls fn with the entries of all groups in key order, and returns the key range that it has covered.
func (j *JointRead) merge(in int, id placement.IndexID, keys index.Range, reverse bool, fn func(IndexEntry) (more bool)) (passed index.Range, err error) {
	all := make([]groupCursor, 0, len(j.reads))
	defer func() {
		for _, l := range all {
			err = errors.Join(err, l.Close())
		}
	}()
	order := func(a, b *groupCursor) int {
		if reverse {
			a, b = b, a
		}
		return bytes.Compare(a.Entry.Key, b.Entry.Key)
	}
	cursors := make([]*groupCursor, 0, len(j.reads)) // by their next key
	for _, g := range j.reads {
		cursor, inPartitions, err := g.cursor(in, id, &keys, reverse)
		if err != nil {
			return keys, err
		}
		all = append(all, groupCursor{cursor, g, inPartitions})
		l := &all[len(all)-1]
		if more, err := l.next(in); err != nil {
			return keys, err
		} else if more {
			cursors = append(cursors, l)
		}
	}
	slices.SortFunc(cursors, order)
	for len(cursors) > 0 {
		l := cursors[0]
		if !fn(l.Entry) {
			return upTo(keys, l.Entry.Key, reverse), nil
		}
		if more, err := l.next(in); err != nil {
			return keys, err
		} else if !more {
			cursors = cursors[1:]
			continue
		}
		if !mutant.On(mutant.JointUnmerged) {
			n, _ := slices.BinarySearchFunc(cursors[1:], l, order)
			copy(cursors, cursors[1:n+1])
			cursors[n] = l
		}
	}
	return keys, nil
}

// Cost returns the sum over all groups.
func (j *JointRead) Cost() (sum Cost) {
	for _, g := range j.reads {
		c := g.Cost()
		sum.Rows, sum.Skipped, sum.Bytes = sum.Rows+c.Rows, sum.Skipped+c.Skipped, sum.Bytes+c.Bytes
	}
	return sum
}
