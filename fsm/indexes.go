package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/cow"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// SetIndexes replaces the list of a collection's indexes. New indexes are built (BuildIndex), and those that are
// missing from the list are removed.
type SetIndexes struct {
	Collection placement.CollectionID
	// At is the number of the catalog change. The group ignores the list unless it is newer than its own.
	At      uint64
	Indexes []IndexDefinition
	// Epoch is that of the newest unique or global index. The group rejects writes to the collection that were routed
	// by an older placement map, because they do not maintain that index.
	Epoch placement.Epoch
	// Audited is the collection's name if its writes are audited (see Audit), and otherwise empty.
	Audited string
	// Bound, unless it is 0, is the oldest epoch by which reads and writes may be routed (bound.go).
	// Such a command advances the clock and returns it, even if its list is ignored.
	Bound placement.Epoch
}

// IndexDefinition is an index with its number.
type IndexDefinition struct {
	ID   placement.IndexID
	Spec api.IndexSpec
}

// BuildIndex is one step of an online index build.
//
// A build must index the existing documents without blocking writes, must produce the same rows on every replica, and
// must survive a leader change. So it runs in bounded steps in the log, and its position is replicated:
//  1. SetIndexes adds the index, unbuilt and with an empty position (groupIndex.done).
//  2. The leader proposes a step (Machine.NextBuild, Machine.CheckBuild). Apply indexes the newest versions of the
//     next documents in key order, and advances the position. The step reads the state before its log entry, and runs
//     before that entry's other commands.
//  3. Meanwhile, a write at or before the position maintains the index. A write after the position does not, because
//     a later step indexes that document.
//  4. The last step marks the index as built, and records the group clock (groupIndex.since). If a document does not
//     fit the index, the build is reported as failed.
//
// Invariants:
//   - The index has the entries of exactly the documents up to the position, so the build and the writes never do the
//     same work.
//   - A step applies only at the position for which it was proposed, so a repeated step has no effect.
//   - Queries use only built indexes, and not at a timestamp below since, because older versions have no entries.
type BuildIndex struct {
	Collection placement.CollectionID
	Index      placement.IndexID
	// After is the position of the build when the step was proposed.
	After []byte
	// Documents and Bytes limit the step.
	Documents, Bytes uint32
}

// indexSet is the group's state of a collection's indexes. It is immutable.
type indexSet struct {
	at    uint64
	epoch placement.Epoch // SetIndexes.Epoch
	bound placement.Epoch // SetIndexes.Bound
	list  []*groupIndex
	// audited is the collection's name, if its writes are audited.
	audited string
	row     []byte // the stored encoding
}

// groupIndex is the group's state of one index. It is immutable.
type groupIndex struct {
	*index.Index
	id     placement.IndexID
	traits index.Traits // of all documents that were ever in it
	// Until built is set, only the documents up to done have entries. See BuildIndex.
	built bool
	done  []byte // key of the last indexed document, without the group and timestamp; nil: none yet
	docs  uint64 // documents that the build has examined
	// since is the group clock at the end of the build. The index serves reads at or after it.
	since hlc.Timestamp
	// misfits counts the documents that the build has found not to fit (index.Checker), and firstMisfit
	// describes one. With any the build fails, and the catalog removes the index from the groups.
	misfits     uint64
	firstMisfit string
}

// covers reports whether the index has the entries of a document. The key includes the group.
func (x *groupIndex) covers(doc []byte) bool {
	return x.built || x.done != nil && bytes.Compare(doc[groupBytes:], x.done) <= 0
}

// renamed returns the index under the name of the one that it has succeeded (placement/successor.go).
func (x *groupIndex) renamed(name string) (_ *groupIndex, err error) {
	spec := *x.Spec()
	spec.Name = strings.Clone(name)
	changed := *x
	changed.Index, err = index.New(&spec)
	return &changed, err
}

// The row of a collection's indexes:
//
//	format u8 = 1 | at, epoch, number uvarint |
//	(id uvarint | flags, traits u8 | since u64 | documents uvarint | done | definition |
//	 with the flag indexMisfits: their number uvarint, the first one's description) …
//
// With format 2 the collection's name follows: its writes are audited. With format 3 that name, perhaps
// empty, and the bound follow.
const (
	indexesFormat = 1
	auditedFormat = 2
	boundFormat   = 3
	indexBuilt    = 1 << 0
	indexMisfits  = 1 << 1
	maxMisfit     = 2048 // bytes of a description
)

// newIndexSet returns a set with its encoded row.
func newIndexSet(at uint64, epoch, bound placement.Epoch, audited string, list []*groupIndex) *indexSet {
	b := binary.AppendUvarint([]byte{indexesFormat}, at)
	b = binary.AppendUvarint(b, uint64(epoch))
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, x := range list {
		b = binary.AppendUvarint(b, uint64(x.id))
		flags := byte(0)
		if x.built {
			flags |= indexBuilt
		}
		if x.misfits > 0 {
			flags |= indexMisfits
		}
		b = binary.BigEndian.AppendUint64(append(b, flags, byte(x.traits)), uint64(x.since))
		b = field.AppendBytes(binary.AppendUvarint(b, x.docs), x.done)
		b = index.AppendSpec(b, x.Spec())
		if x.misfits > 0 {
			b = field.AppendBytes(binary.AppendUvarint(b, x.misfits), x.firstMisfit)
		}
	}
	if audited != "" || bound != 0 {
		b[0] = auditedFormat
		b = field.AppendBytes(b, audited)
	}
	if bound != 0 {
		b[0] = boundFormat
		b = binary.AppendUvarint(b, uint64(bound))
	}
	return &indexSet{at: at, epoch: epoch, bound: bound, list: list, audited: audited, row: b}
}

func decodeIndexSet(row []byte) (*indexSet, error) {
	r := field.Reader{B: row}
	format := r.U8()
	if format > boundFormat {
		return nil, fmt.Errorf("fsm: indexes of format %d: %w", format, ErrNewer)
	}
	s := &indexSet{at: r.Uvarint(), epoch: placement.Epoch(r.Uvarint()), row: bytes.Clone(row)}
	for range r.Count(12, api.MaxIndexes) {
		x := &groupIndex{id: placement.IndexID(r.Uvarint32())}
		flags := r.U8()
		if flags&^(indexBuilt|indexMisfits) != 0 {
			r.Stop(ErrNewer)
		}
		x.built, x.traits, x.since, x.docs = flags&indexBuilt != 0, index.Traits(r.U8()), hlc.Timestamp(r.U64()), r.Uvarint()
		x.done = bytes.Clone(r.Bytes(maxKeyLength))
		spec := index.ReadSpec(&r)
		if flags&indexMisfits != 0 {
			x.misfits, x.firstMisfit = r.Uvarint(), string(r.Bytes(maxMisfit))
		}
		if r.Err() != nil {
			break
		}
		var err error
		if x.Index, err = index.Shared(&spec); err != nil {
			return nil, fmt.Errorf("fsm: index %d: %w: %w", x.id, err, ErrDamaged)
		}
		s.list = append(s.list, x)
	}
	if format >= auditedFormat {
		s.audited = string(r.Bytes(api.MaxCollectionBytes))
	}
	if format == boundFormat {
		s.bound = placement.Epoch(r.Uvarint())
	}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("fsm: a collection's indexes: %w", err)
	}
	return s, nil
}

// find returns the index with an ID, or nil.
func (s *indexSet) find(id placement.IndexID) *groupIndex {
	if s == nil {
		return nil
	}
	i := slices.IndexFunc(s.list, func(x *groupIndex) bool { return x.id == id })
	if i < 0 {
		return nil
	}
	return s.list[i]
}

// with returns a copy of the set in which one index is replaced.
func (s *indexSet) with(x *groupIndex) *indexSet {
	list := slices.Clone(s.list)
	for i := range list {
		if list[i].id == x.id {
			list[i] = x
		}
	}
	return newIndexSet(s.at, s.epoch, s.bound, s.audited, list)
}

// setIndexes replaces a collection's indexes. A nil set removes them.
func (v *view) setIndexes(c placement.CollectionID, set *indexSet) {
	if old := v.indexes.Get(c); old != nil {
		for _, x := range old.list {
			if set.find(x.id) == nil {
				v.owners.Delete(x.id)
			}
		}
	}
	v.building.Delete(c)
	if set == nil {
		v.indexes.Delete(c)
		return
	}
	v.indexes.Set(c, set)
	for _, x := range set.list {
		if v.owners.Get(x.id) != c {
			v.owners.Set(x.id, c)
		}
		if !x.built {
			v.building.Set(c, struct{}{})
		}
	}
}

// outdated reports whether a write was routed before the collection got its newest unique or global index. Such a
// write does not maintain that index.
func (v *view) outdated(c placement.CollectionID, epoch placement.Epoch) bool {
	s := v.indexes.Get(c)
	return s != nil && epoch < s.epoch && !mutant.On(mutant.UniqueUnheard)
}

const outdatedDetail = "the collection got a unique or global index, or its writes are audited, since the write was routed"

// indexed returns the index with an ID, and its collection.
func (v *view) indexed(id placement.IndexID) (placement.CollectionID, *groupIndex) {
	c := v.owners.Get(id)
	return c, v.indexes.Get(c).find(id)
}

func sameIndexes(a, b cow.Map[placement.CollectionID, *indexSet]) bool {
	return maps.EqualFunc(maps.Collect(a.All()), maps.Collect(b.All()), func(x, y *indexSet) bool { return bytes.Equal(x.row, y.row) })
}

func (a *applier) setIndexes(c *SetIndexes) error {
	have := a.view.indexes.Get(c.Collection)
	if a.view.isDropped(c.Collection) || have != nil && have.at >= c.At {
		return nil
	}
	list := make([]*groupIndex, 0, len(c.Indexes))
	for i := range c.Indexes {
		d := &c.Indexes[i]
		if x := have.find(d.ID); x != nil {
			x, err := a.withGlobal(x, d.Spec.Global)
			if err == nil && a.level() >= placement.Level5 && x.Spec().Name != d.Spec.Name {
				x, err = x.renamed(d.Spec.Name)
			}
			if err != nil {
				return fmt.Errorf("index %d of collection %d: %w", d.ID, c.Collection, err)
			}
			list = append(list, x)
			continue
		}
		x, err := index.Shared(&d.Spec)
		if err != nil {
			return fmt.Errorf("index %d of collection %d: %w: %w", d.ID, c.Collection, err, ErrDamaged)
		}
		added := &groupIndex{Index: x, id: d.ID}
		if a.level() >= placement.Level5 && a.hasNoRows(c.Collection) {
			a.finishBuild(added)
		}
		list = append(list, added)
	}
	a.rebound = a.rebound || c.Bound != a.view.bound(c.Collection)
	if have != nil && have.epoch != c.Epoch && slices.ContainsFunc(list, isGlobal) {
		a.rebound = true // an optimistic read may lack a new bucket
	}
	set := newIndexSet(c.At, c.Epoch, c.Bound, strings.Clone(c.Audited), list)
	if have != nil {
		for _, x := range have.list {
			if set.find(x.id) == nil {
				if err := a.removeIndex(x); err != nil {
					return err
				}
			}
		}
	}
	return a.storeIndexes(c.Collection, set)
}

func (a *applier) storeIndexes(c placement.CollectionID, set *indexSet) error {
	a.fork().setIndexes(c, set)
	a.key2 = mvcc.AppendNumbered(a.key2[:0], a.m.group, mvcc.KindIndexes, uint32(c))
	return a.set(a.key2, set.row)
}

// removeIndex removes an index with its entries, and with those by value.
func (a *applier) removeIndex(x *groupIndex) error {
	start, end := mvcc.IndexSpan(a.m.group, x.id)
	a.freed += reclaimIndex
	if err := a.deleteRange(start, end); err != nil || !x.Spec().ByValue() {
		return err
	}
	a.fork()
	return a.removeAll(unique.IndexEntries(x.id), false)
}

// reclaimIndex is the assumed size of a dropped index, so that the engine reclaims its space soon.
const reclaimIndex = 1 << 20

// dropIndexes removes the indexes of a dropped collection.
func (a *applier) dropIndexes(c placement.CollectionID) error {
	set := a.view.indexes.Get(c)
	if set == nil {
		return nil
	}
	for _, x := range set.list {
		if err := a.removeIndex(x); err != nil {
			return err
		}
	}
	a.fork().setIndexes(c, nil)
	a.key2 = mvcc.AppendNumbered(a.key2[:0], a.m.group, mvcc.KindIndexes, uint32(c))
	return a.delete(a.key2)
}

// IndexSet reports the state of a collection's indexes in this group.
func (m *Machine) IndexSet(c placement.CollectionID) (set placement.IndexSet) {
	if s := m.view.Load().indexes.Get(c); s != nil {
		set.At, set.Prepared = s.at, s.bound != 0 && len(m.IntentsIn(&Range{Collection: c})) > 0
		set.Locked = m.locksRemovedEntries()
		for _, x := range s.list {
			if x.built && x.misfits > 0 {
				set.Failed = append(set.Failed, placement.IndexFailed{Collection: c, Index: x.id, Reason: x.failure()})
			} else if x.built {
				set.Built = append(set.Built, x.id)
			}
			why := m.checks.get(x).failure
			if !x.built && why != "" {
				set.Failed = append(set.Failed, placement.IndexFailed{Collection: c, Index: x.id, Reason: why})
			}
		}
	}
	return set
}

func (c *SetIndexes) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(c.Collection)), c.At)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(c.Epoch)), uint64(len(c.Indexes)))
	for i := range c.Indexes {
		dst = index.AppendSpec(binary.AppendUvarint(dst, uint64(c.Indexes[i].ID)), &c.Indexes[i].Spec)
	}
	if c.Audited != "" || c.Bound != 0 {
		dst = field.AppendBytes(dst, c.Audited)
	}
	if c.Bound != 0 {
		dst = binary.AppendUvarint(dst, uint64(c.Bound))
	}
	return dst
}

func (c *SetIndexes) encodedLen() int {
	n := 6*binary.MaxVarintLen64 + len(c.Audited)
	for i := range c.Indexes {
		s := &c.Indexes[i].Spec
		n += 48 + len(s.Name) + len(s.Partial) + len(s.Collation) + len(s.Projection)
		for _, f := range s.Fields {
			n += len(f.Path) + 4
		}
		for _, path := range s.Include {
			n += len(path) + 4
		}
	}
	return n
}

func (d *entryDecoder) setIndexes(kind commandKind) *SetIndexes {
	c := &SetIndexes{Collection: placement.CollectionID(d.Uvarint32()), At: d.Uvarint(), Epoch: placement.Epoch(d.Uvarint())}
	for range d.Count(6, api.MaxIndexes) {
		c.Indexes = append(c.Indexes, IndexDefinition{ID: placement.IndexID(d.Uvarint32()), Spec: index.ReadSpec(&d.Reader.Reader)})
		if d.Err() != nil {
			return c
		}
	}
	switch kind {
	case kindSetAudited:
		if c.Audited = d.Text(api.MaxCollectionBytes); c.Audited == "" {
			d.Fail(errors.New("an audited collection without a name"))
		}
	case kindSetBound:
		if c.Audited, c.Bound = d.Text(api.MaxCollectionBytes), placement.Epoch(d.Uvarint()); c.Bound == 0 {
			d.Fail(errors.New("a bound of zero"))
		}
	}
	return c
}

func (c *BuildIndex) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(c.Collection)), uint64(c.Index))
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(c.Documents)), uint64(c.Bytes))
	return field.AppendBytes(dst, c.After)
}

func (d *entryDecoder) buildIndex() *BuildIndex {
	return &BuildIndex{
		Collection: placement.CollectionID(d.Uvarint32()), Index: placement.IndexID(d.Uvarint32()),
		Documents: d.Uvarint32(), Bytes: d.Uvarint32(), After: d.Bytes(maxKeyLength),
	}
}

var errNoIndex = errors.New("fsm: there is no such index")
