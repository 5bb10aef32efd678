package fsm

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// ResidentRead reads the entries of one key. Each one is either visible in a copy, or passed to Entry.
type ResidentRead struct {
	Key []byte
	New func() Resident
	// Suits reports whether the search can use a copy. Otherwise it builds another one. It may be nil.
	Suits func(Resident) bool
	// Copy searches a copy. It must ignore the entries that are not visible. Both stay valid until the snapshot is closed.
	Copy  func(r Resident, visible func(p placement.PartitionID, id string) bool) (more bool)
	Entry func(IndexEntry) (more bool)
}

// ResidentKeys is a summary of all keys with a prefix. Each key ends at the first zero byte after that.
type ResidentKeys struct {
	Copy    Resident
	Changed [][]byte // the keys whose entries may differ from those that were added, in order
	IsWhole bool     // all entries that were added belong to the range
}

// resident returns the copy of some entries of a range, if one serves the snapshot.
func (s *snapshot) resident(in int, x *plan.Index, read *ResidentRead, byKey bool) (v residentView, inPartitions []placement.PartitionID, err error) {
	if s.readState == nil {
		return v, nil, errClosed
	}
	if err := s.open(); err != nil {
		return v, nil, err
	}
	if inPartitions, err = s.rangePartitions(in); err != nil {
		return v, nil, err
	}
	head := mvcc.AppendNumbered(nil, 0, mvcc.KindIndex, x.Number)[groupBytes:]
	v, fresh := s.m.residentOf(string(head)+string(read.Key), byKey, read.Suits)
	if fresh != nil {
		built, err := s.m.buildResident(fresh, read.New(), s.throttle)
		if err != nil {
			return v, nil, err
		}
		if built.serves(s.at) {
			v = built
		}
	}
	v.rewind(s.at)
	// A copy that was built after its index was dropped is empty.
	if _, live := s.m.view.Load().indexed(placement.IndexID(x.Number)); live == nil || !v.serves(s.at) {
		return residentView{}, inPartitions, nil
	}
	// The copy may be newer than the reader: it has no entries of a partition that has left since.
	if _, err := s.m.partitions(&s.of.Ranges[in]); err != nil {
		return v, nil, err
	}
	s.m.keepResident(v)
	return v, inPartitions, s.m.CheckOwnedSince(s.resolved, inPartitions...)
}

// Resident reads the entries of one key like Entries, but in no order, and from memory if it can.
func (s *snapshot) Resident(in int, x *plan.Index, read *ResidentRead) error {
	v, inPartitions, err := s.resident(in, x, read, false)
	if err != nil {
		return err
	}
	if v.data == nil {
		return s.Entries(in, x, index.Range{From: read.Key, To: index.After(read.Key)}, false, read.Entry)
	}
	changed, err := documentsOf(v.changed)
	if err != nil {
		return err
	}
	prefix := s.of.Ranges[in].Prefix
	more := read.Copy(v.data, func(p placement.PartitionID, id string) bool {
		_, isInRange := slices.BinarySearch(inPartitions, p)
		return isInRange && strings.HasPrefix(id, prefix) && !changed[id]
	})
	rows := slices.Compact(slices.Sorted(slices.Values(v.changed))) // each merge may list a row again
	for i := 0; i < len(rows) && more && err == nil; i++ {
		row := slices.Concat(read.Key, []byte(rows[i]))
		err = s.Entries(in, x, index.Range{From: row, To: index.After(row)}, false, func(e IndexEntry) bool {
			more = read.Entry(e)
			return false
		})
	}
	return err
}

// ResidentKeys returns the summary of the keys with a prefix, or nil if the replica has none for the snapshot.
func (s *snapshot) ResidentKeys(in int, x *plan.Index, prefix []byte, summary func() Resident) (*ResidentKeys, error) {
	v, inPartitions, err := s.resident(in, x, &ResidentRead{Key: prefix, New: summary}, true)
	if err != nil || v.data == nil {
		return nil, err
	}
	isOutside := func(p placement.PartitionID) bool {
		_, found := slices.BinarySearch(inPartitions, p)
		return !found
	}
	isWhole := s.of.Ranges[in].Prefix == "" && !slices.ContainsFunc(v.partitions, isOutside)
	return &ResidentKeys{Copy: v.data, Changed: v.sortedKeys(), IsWhole: isWhole}, nil
}

// ResidentKeys is like snapshot.ResidentKeys, and adds the prefix to the read set.
func (g *OptimisticRead) ResidentKeys(
	in int, x *plan.Index, prefix []byte, summary func() Resident,
) (*ResidentKeys, error) {
	if !g.dependOnKeys(in, x, prefix) {
		return nil, nil
	}
	return g.snapshot.ResidentKeys(in, x, prefix, summary)
}

// Resident implements Snapshot. It adds the key to the read set.
func (g *OptimisticRead) Resident(in int, x *plan.Index, read *ResidentRead) error {
	id := placement.IndexID(x.Number)
	traits := x.Traits
	if g.planned != nil { // x has the combined traits of all groups of a JointRead
		traits = g.planned.find(id).traits
	}
	g.trackIndexScan(in, indexSpan(id, read.Key, index.After(read.Key)), scannedIndex{id, traits})
	return g.snapshot.Resident(in, x, read)
}

// Resident implements Snapshot.
func (j *JointRead) Resident(in int, x *plan.Index, read *ResidentRead) error {
	for _, g := range j.reads {
		if err := g.Resident(in, x, read); err != nil {
			return err
		}
	}
	return nil
}
