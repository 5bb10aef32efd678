package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// buildIndex indexes the next documents. Each entry gets the timestamp of its document's newest version. The step
// runs first in its log entry, so it reads the rows as of the end of the preceding one.
func (a *applier) buildIndex(c *BuildIndex) error {
	set := a.view.indexes.Get(c.Collection)
	x := set.find(c.Index)
	if x == nil || x.built || !bytes.Equal(x.done, c.After) {
		return nil // a repeated or obsolete step
	}
	reader, err := a.read()
	if err != nil {
		return err
	}
	next := *x
	docs, size := 0, 0
	keys := &a.indexKeys.now
	partitions := a.view.resident()
	if a.level() >= placement.Level5 && len(partitions) == len(a.view.partitions) { // only owned ones have counts
		partitions = a.occupied(c.Collection)
	}
	for _, p := range partitionsFrom(partitions, x.done) {
		start, end := spanAfter(a.m.group, p, c.Collection, x.done)
		if bytes.Compare(start, end) >= 0 {
			continue
		}
		full := false
		err := reader.EachNewest(start, end, func(doc []byte, id string, row mvcc.Row) (bool, error) {
			if row.Deleted && a.level() < placement.Level3 {
				return true, nil
			}
			if full = docs >= int(c.Documents) || size >= int(c.Bytes); full {
				return false, nil
			}
			next.done = append(next.done[:0:0], doc[groupBytes:]...)
			if row.Deleted { // there may be millions of consecutive tombstones
				size += len(doc)
				return true, nil
			}
			docs++
			size += len(row.Body)
			if why := a.oversized(x, id, row.Body); why != "" {
				next.noteMisfit(id, why) // the build fails, so the keys are not needed
				return true, nil
			}
			if why := x.Misfit(id, row.Body); why != "" {
				next.noteMisfit(id, why)
			}
			x.KeysOfVersion(keys, id, row.Body, timesOf(&row))
			next.traits |= keys.Traits
			if a.level() >= placement.Level3 { // a small document may have a megabyte of entries
				for i, key := range keys.List() {
					size += len(key) + len(id) + len(keys.Payload(i))
				}
			}
			return true, a.changeKeys(x, p, id, row.Updated, new(index.Keys), keys)
		})
		if err != nil {
			return err
		}
		if next.docs = x.docs + uint64(docs); full {
			return a.storeIndexes(c.Collection, set.with(&next))
		}
		if mutant.On(mutant.IndexBuildShort) && docs > 0 {
			break
		}
	}
	a.finishBuild(&next)
	return a.storeIndexes(c.Collection, set.with(&next))
}

// finishBuild marks an index as built, in a copy that is not published yet.
func (a *applier) finishBuild(x *groupIndex) {
	x.built, x.done, x.since = true, nil, a.meta.clock
	for _, s := range a.view.moves {
		x.since = max(x.since, s.at) // of an arriving partition, only the newest versions were indexed
	}
}

// hasNoRows reports whether the counts prove that a build would find nothing. Only owned partitions have counts.
func (a *applier) hasNoRows(c placement.CollectionID) bool {
	if mutant.On(mutant.IndexBuildSkipped) {
		return true
	}
	hasRows := func(p placement.PartitionID) bool { return a.countsOf(countKey{p, c}).rows > 0 }
	return len(a.view.resident()) == len(a.view.partitions) && !slices.ContainsFunc(a.occupied(c), hasRows)
}

// partitionsFrom omits the partitions before that of a document, whose key is without the group and may be nil.
func partitionsFrom(ascending []placement.PartitionID, key []byte) []placement.PartitionID {
	p, _ := mvcc.PartitionOf(key)
	first, _ := slices.BinarySearch(ascending, p)
	return ascending[first:]
}

// spanAfter returns the keys of a collection in a partition that follow a document, whose key is without the
// group. If there are none, start is not below end.
func spanAfter(g placement.GroupID, p placement.PartitionID, c placement.CollectionID, key []byte) (start, end []byte) {
	start, end = mvcc.CollectionSpan(g, p, c)
	if key == nil {
		return start, end
	}
	after := mvcc.AppendEnd(nil, append(start[:groupBytes:groupBytes], key...))
	if bytes.Compare(after, start) > 0 {
		start = after
	}
	return start, end
}

// noteMisfit counts a document that does not fit, in a copy of the index that is not published yet.
func (x *groupIndex) noteMisfit(id, why string) {
	if x.misfits++; x.misfits == 1 {
		x.firstMisfit = describeMisfit(id, why)
	}
}

func describeMisfit(id, why string) string {
	// %+q, because the result of %q depends on the Unicode version of the build.
	return fmt.Sprintf("document %+.80q %s", doc.FormatID(id), why)
}

// failure describes why the finished build has failed.
func (x *groupIndex) failure() string {
	if x.misfits == 1 {
		return x.firstMisfit
	}
	return fmt.Sprintf("at least %d documents are invalid; %s", x.misfits, x.firstMisfit)
}

// Limits of one build step. A step blocks Apply, so it must be short.
const (
	buildDocuments = 500
	buildBytes     = 1 << 20
)

// Building reports whether any index is not built yet.
func (m *Machine) Building() bool { return m.view.Load().building.Len() > 0 }

// NextBuild returns the next step of an index build, or nil if all indexes are built. The leader proposes it once
// CheckBuild passes.
func (m *Machine) NextBuild() *BuildIndex {
	v := m.view.Load()
	for c := range v.building.All() {
		for _, x := range v.indexes.Get(c).list {
			if !x.built {
				return &BuildIndex{Collection: c, Index: x.id, After: x.done, Documents: buildDocuments, Bytes: buildBytes}
			}
		}
	}
	return nil
}

// IndexProgress is the progress of one index build in the group.
type IndexProgress struct {
	Built     bool
	Documents uint64 // of the collection in this group
	Done      uint64 // documents that the build has examined; all, once it has finished
	Traits    uint8  // index.Traits
	// Epoch is that of the oldest placement map by which writes to the collection may be routed.
	Epoch placement.Epoch
}

// IndexProgress returns the progress of an index build. It fails if the group does not know the index.
func (m *Machine) IndexProgress(c placement.CollectionID, id placement.IndexID) (p IndexProgress, err error) {
	set := m.view.Load().indexes.Get(c)
	x := set.find(id)
	if x == nil {
		return p, errNoIndex
	}
	docs, _, err := m.Count(c)
	p = IndexProgress{Built: x.built && x.misfits == 0, Documents: docs, Done: min(x.docs, docs), Traits: uint8(x.traits), Epoch: set.epoch}
	if x.built {
		p.Done = docs
	}
	return p, err
}

// ErrNoIndex reports whether an error of IndexProgress means that the group does not know the index.
func ErrNoIndex(err error) bool { return errors.Is(err, errNoIndex) }
