package mvcc

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Scan selects documents of a collection.
type Scan struct {
	Group      placement.GroupID
	Partitions []placement.PartitionID
	Collection placement.CollectionID
	Prefix     string // of the ID
	After      string // only IDs beyond this one (below it, in reverse); empty: from the start
	Before     string // only IDs below this one; empty: up to the end
	Reverse    bool
	At         hlc.Timestamp // 0: the newest versions
	Expected   int           // estimated number of documents that the caller of a merge takes; 0: unknown
}

// span returns the scan's keys [lower, upper) in one partition.
func (s *Scan) span(p placement.PartitionID) (lower, upper []byte) {
	lower = AppendID(AppendCollection(make([]byte, 0, docHeader+len(s.Prefix)), s.Group, p, s.Collection), s.Prefix)
	upper = AppendEnd(nil, lower)
	if s.Before != "" {
		if before := AppendDocument(nil, s.Group, p, s.Collection, s.Before); bytes.Compare(before, upper) < 0 {
			upper = before
		}
	}
	if s.After == "" {
		return lower, upper
	}
	after := AppendDocument(nil, s.Group, p, s.Collection, s.After)
	if s.Reverse {
		if bytes.Compare(after, upper) < 0 {
			upper = after
		}
		return lower, upper
	}
	if after = immediateSuccessor(nil, after); bytes.Compare(after, lower) > 0 {
		lower = after
	}
	return lower, upper
}

// partitionCursor iterates over a scan's documents in one partition. Its iterator reads the same state as the
// reader's.
type partitionCursor struct {
	r            *Reader
	it           iterator
	lower, upper []byte
	at           hlc.Timestamp
	doc          []byte // the document's key
	row          Row
	keysOnly     bool   // the rows are not needed
	key          []byte // scratch
	deleted      deletedRun
}

func (r *Reader) iterator() (iterator, error) { return iteratorOf(r.it).Clone(pebble.CloneOptions{}) }

// open positions the cursor before a partition's first document.
func (l *partitionCursor) open(s *Scan, p placement.PartitionID) {
	if l.at = s.At; l.at == 0 {
		l.at = hlc.Max
	}
	l.lower, l.upper = s.span(p)
	l.doc = l.doc[:0]
}

// reposition moves the shared iterator back to the cursor's document.
func (l *partitionCursor) reposition() (err error) {
	l.key = AppendTime(append(l.key[:0], l.doc...), l.row.Updated)
	if !l.it.SeekGE(l.key) {
		return errors.Join(l.it.Error(), ErrDamaged) // it was there a moment ago
	}
	l.row, err = rowAt(l.it)
	return err
}

// next advances to the next live document that is visible to the scan. It returns false at the end.
func (l *partitionCursor) next(reverse bool) (bool, error) {
	if reverse {
		return l.back()
	}
	ok := false
	if len(l.doc) == 0 {
		ok = l.it.SeekGE(l.lower)
	} else {
		ok = l.it.NextPrefix()
	}
	defer l.deleted.end(l.r.Gaps)
	for ok && bytes.Compare(l.it.Key(), l.upper) < 0 {
		l.r.Keys++
		key := l.it.Key()
		newest, written := !bytes.Equal(l.doc, key[:split(key)]), timeOf(key)
		l.doc = append(l.doc[:0], key[:split(key)]...)
		if written > l.at {
			l.deleted.end(l.r.Gaps)
			// The version is too new. The visible one often follows directly, so step a few times before seeking.
			l.key = AppendTime(append(l.key[:0], l.doc...), l.at)
			ok = l.it.Next()
			for i := 0; ok && i < 3 && bytes.Compare(l.it.Key(), l.key) < 0; i++ {
				l.r.Keys++
				ok = l.it.Next()
			}
			if ok && bytes.Compare(l.it.Key(), l.key) < 0 {
				ok = l.it.SeekGE(l.key)
			}
			continue
		}
		if live, err := l.read(); live || err != nil {
			return live, err
		}
		if newest && l.deleted.add(l.r.Gaps, l.doc, written, l.at) {
			l.key = append(append(l.key[:0], l.doc[:groupBytes]...), l.deleted.to...)
			ok = l.it.SeekGE(l.key)
		} else {
			ok = l.it.NextPrefix()
		}
	}
	return false, l.it.Error()
}

// back is next in reverse. The iterator reaches a document's oldest version first, so back seeks to the visible
// version, and the next call seeks to before the document.
func (l *partitionCursor) back() (bool, error) {
	ok := false
	if len(l.doc) == 0 {
		ok = l.it.SeekLT(l.upper)
	} else {
		ok = l.it.SeekLT(l.doc)
	}
	for ; ok && bytes.Compare(l.it.Key(), l.lower) >= 0; ok = l.it.SeekLT(l.doc) {
		l.r.Keys++
		key := l.it.Key()
		l.doc = append(l.doc[:0], key[:split(key)]...)
		l.key = AppendTime(append(l.key[:0], l.doc...), l.at)
		if !l.it.SeekGE(l.key) || !bytes.HasPrefix(l.it.Key(), l.doc) {
			if err := l.it.Error(); err != nil {
				return false, err
			}
			continue // it did not exist at that timestamp
		}
		if live, err := l.read(); live || err != nil {
			return live, err
		}
	}
	return false, l.it.Error()
}

func (l *partitionCursor) read() (live bool, err error) {
	if l.keysOnly {
		gone, err := tombstoneAt(l.it)
		return err == nil && !gone.Deleted, err
	}
	l.row, err = rowAt(l.it)
	return err == nil && !l.row.Deleted, err
}

// id returns the document's escaped ID, which sorts like the ID.
func (l *partitionCursor) id() []byte { return l.doc[docHeader : len(l.doc)-2] }

// ByPartition calls fn with every live document of the scan, one partition after the other and each in ID order,
// until fn returns false. So it needs one iterator and no merge. Unless inside is empty, it starts the first
// partition after that ID.
func (r *Reader) ByPartition(s *Scan, inside string, fn func(p placement.PartitionID, id string, row Row) (more bool)) (err error) {
	l := partitionCursor{r: r}
	if l.it, err = r.iterator(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.it.Close()) }()
	for i, p := range s.Partitions {
		in := *s
		if i == 0 {
			in.After = max(s.After, inside)
		}
		l.open(&in, p)
		more, err := l.next(false)
		for ; more; more, err = l.next(false) {
			id, err := decodeID(l.id())
			if err != nil || !fn(p, id, l.row) {
				return err
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Count counts the documents of a scan, one partition after the other.
func (r *Reader) Count(s *Scan) (n uint64, err error) {
	l := partitionCursor{r: r, keysOnly: true}
	if l.it, err = r.iterator(); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.it.Close()) }()
	for _, p := range s.Partitions {
		l.open(s, p)
		more, err := l.next(false)
		for ; more; more, err = l.next(false) {
			n++
		}
		if err != nil {
			return 0, err
		}
	}
	return n, nil
}
