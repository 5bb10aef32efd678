package mvcc

import (
	"bytes"
	"errors"
	"slices"

	"github.com/impossibledb/idb/placement"
)

// LocatedID is the ID of a document, and its partition.
type LocatedID struct {
	ID        string
	Partition placement.PartitionID
}

// FirstIDs reads the IDs of up to perPartition live documents in each partition of a scan, with one seek
// for each. The IDs are at or above from and below to, whatever the scan's own bounds are.
// It returns, in no order, those up to the ID last, before which no partition has others. last is
// empty if they are all IDs of the scan. It reads the newest versions, and no bodies.
func (r *Reader) FirstIDs(s *Scan, from, to string, perPartition int) (ids []LocatedID, last string, err error) {
	l := partitionCursor{r: r, keysOnly: true}
	if l.it, err = r.iterator(); err != nil {
		return nil, "", err
	}
	defer func() { err = errors.Join(err, l.it.Close()) }()
	isBeyondLast := func(x LocatedID) bool { return last != "" && x.ID != last && x.ID < last == s.Reverse }
	step := func() (bool, error) { return l.next(false) }
	if s.Reverse {
		step = l.previousID
	}
	for _, p := range s.Partitions {
		l.open(s, p)
		l.lower = AppendID(AppendCollection(l.lower[:0], s.Group, p, s.Collection), from)
		l.upper = AppendID(AppendCollection(l.upper[:0], s.Group, p, s.Collection), to)
		for n := 1; ; n++ {
			more, err := step()
			if err != nil {
				return nil, "", err
			}
			if !more {
				break
			}
			x := LocatedID{Partition: p}
			if x.ID, err = decodeID(l.id()); err != nil {
				return nil, "", err
			}
			if isBeyondLast(x) {
				break
			}
			ids = append(ids, x)
			if n == perPartition {
				last = x.ID
				break
			}
		}
	}
	return slices.DeleteFunc(ids, isBeyondLast), last, nil
}

// previousID is like back for the newest versions, without reading their rows. It needs no seek, because it may leave
// the iterator before the document.
func (l *partitionCursor) previousID() (bool, error) {
	if len(l.doc) == 0 {
		l.it.SeekLT(l.upper)
	}
	for l.it.Valid() && bytes.Compare(l.it.Key(), l.lower) >= 0 {
		key := l.it.Key()
		l.doc = append(l.doc[:0], key[:split(key)]...)
		live := false
		for n := 0; l.it.Valid() && bytes.HasPrefix(l.it.Key(), l.doc); n++ { // the oldest version comes first
			l.r.Keys++
			if n == fewVersions && !l.it.SeekGE(l.doc) {
				return false, errors.Join(l.it.Error(), ErrDamaged)
			}
			var err error
			if live, err = l.read(); err != nil {
				return false, err
			}
			l.it.Prev()
		}
		if live {
			return true, l.it.Error()
		}
	}
	return false, l.it.Error()
}

// IDMemory is the budget of the IDs that groups keep in memory for scans.
func (e *Engine) IDMemory() *ResidentMemory { return e.ids }
