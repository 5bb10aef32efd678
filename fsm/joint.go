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
type Joint struct {
	each   []*Glance
	owners []placement.GroupID // by partition
}

// Join combines optimistic reads. owners is the placement map by which the read was routed.
func Join(each []*Glance, owners []placement.GroupID) *Joint { return &Joint{each, owners} }

// Get implements Snapshot.
func (j *Joint) Get(k ReadKey, version uint64) (api.Document, error) {
	for _, g := range j.each {
		if g.visit != nil && g.m.group == j.owners[k.Partition] {
			return g.Get(k, version)
		}
	}
	return api.Document{}, fmt.Errorf("fsm: the look was not taken to read %q of collection %d in partition %d", k.ID, k.Collection, k.Partition)
}

// ErrJointScan rejects a collection scan of a Joint. Each group can be scanned separately.
var ErrJointScan = errors.New("fsm: groups are scanned separately")

// Iterate is rejected.
func (j *Joint) Iterate(int, string, bool, func(api.Document) bool) error { return ErrJointScan }

// ByPartition is rejected.
func (j *Joint) ByPartition(int, string, string, func(placement.PartitionID, *api.Document) bool) error {
	return ErrJointScan
}

// Unordered is rejected.
func (j *Joint) Unordered(int, string, string, func(*api.Document) bool) error { return ErrJointScan }

// IDAfter is rejected.
func (j *Joint) IDAfter(int, string, bool, int, int) (string, int, error) { return "", 0, ErrJointScan }

// UseScanCache reports false, as each OptimisticRead does.
func (j *Joint) UseScanCache() (bool, error) { return false, nil }

// InColumns reports false, as each OptimisticRead does.
func (j *Joint) InColumns(int) (bool, error) { return false, nil }

// Indexes returns the indexes that are complete in every group, with the union of their traits. Documents are
// distributed evenly, so it returns the statistics and the document count of the first group.
func (j *Joint) Indexes(in int) (indexes []plan.Index, docs uint64, err error) {
	if indexes, docs, err = j.each[0].Indexes(in); err != nil {
		return nil, 0, err
	}
	for _, g := range j.each {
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
func (j *Joint) Level() placement.Level { return j.each[0].Level() }

// Plans returns the first group's plan cache.
func (j *Joint) Plans() *plan.Cache { return j.each[0].Plans() }

// Untracked calls OptimisticRead.Untracked for all groups.
func (j *Joint) Untracked() (restore func()) {
	all := make([]func(), len(j.each))
	for i, g := range j.each {
		all[i] = g.Untracked()
	}
	return func() {
		for _, restore := range all {
			restore()
		}
	}
}

// Entries implements Snapshot. x must be one of Indexes.
func (j *Joint) Entries(in int, x *plan.Index, keys index.Range, reverse bool, fn func(IndexEntry) (more bool)) error {
	id := placement.IndexID(x.Number)
	if len(j.each[0].seen.spans) >= maxSeen {
		return ErrGlance
	}
	var err error
	if keys.Whole { // entries with the same key need no merge, and may be cached
		err = j.oneAfterOther(in, x, keys, fn)
	} else {
		keys, err = j.merge(in, id, keys, reverse, fn)
	}
	span := indexSpan(id, keys.From, keys.To)
	for _, g := range j.each {
		g.searched(in, span, seenIndex{id, g.planned.find(id).traits})
	}
	return err
}

// SkipEntries implements Snapshot. It scans the groups sequentially.
func (j *Joint) SkipEntries(in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (skip int, more bool)) error {
	more := true
	for _, g := range j.each {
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
func (j *Joint) Count(in int) (docs, bytes uint64, err error) {
	for _, g := range j.each {
		n, size, err := g.Count(in)
		if err != nil {
			return 0, 0, err
		}
		docs, bytes = docs+n, bytes+size
	}
	return docs, bytes, nil
}

func (j *Joint) oneAfterOther(in int, x *plan.Index, keys index.Range, fn func(IndexEntry) (more bool)) error {
	more := true
	for _, g := range j.each {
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
type lane struct {
	*mvcc.EntryCursor
	of     *Glance
	places []placement.PartitionID
}

// next advances to the next entry in the group's range. It returns false at the end.
func (l *lane) next(in int) (bool, error) {
	for {
		if more, err := l.Next(); !more || l.of.sees(in, l.places, &l.Entry) {
			return more, err
		}
	}
}

// merge calls fn with the entries of all groups in key order, and returns the key range that it has covered.
func (j *Joint) merge(in int, id placement.IndexID, keys index.Range, reverse bool, fn func(IndexEntry) (more bool)) (passed index.Range, err error) {
	all := make([]lane, 0, len(j.each))
	defer func() {
		for _, l := range all {
			err = errors.Join(err, l.Close())
		}
	}()
	order := func(a, b *lane) int {
		if reverse {
			a, b = b, a
		}
		return bytes.Compare(a.Entry.Key, b.Entry.Key)
	}
	lanes := make([]*lane, 0, len(j.each)) // by their next key
	for _, g := range j.each {
		cursor, places, err := g.cursor(in, id, &keys, reverse)
		if err != nil {
			return keys, err
		}
		all = append(all, lane{cursor, g, places})
		l := &all[len(all)-1]
		if more, err := l.next(in); err != nil {
			return keys, err
		} else if more {
			lanes = append(lanes, l)
		}
	}
	slices.SortFunc(lanes, order)
	for len(lanes) > 0 {
		l := lanes[0]
		if !fn(l.Entry) {
			return upTo(keys, l.Entry.Key, reverse), nil
		}
		if more, err := l.next(in); err != nil {
			return keys, err
		} else if !more {
			lanes = lanes[1:]
			continue
		}
		if !mutant.On(mutant.JointUnmerged) {
			n, _ := slices.BinarySearchFunc(lanes[1:], l, order)
			copy(lanes, lanes[1:n+1])
			lanes[n] = l
		}
	}
	return keys, nil
}

// Cost returns the sum over all groups.
func (j *Joint) Cost() (sum Cost) {
	for _, g := range j.each {
		c := g.Cost()
		sum.Rows, sum.Skipped, sum.Bytes = sum.Rows+c.Rows, sum.Skipped+c.Skipped, sum.Bytes+c.Bytes
	}
	return sum
}
