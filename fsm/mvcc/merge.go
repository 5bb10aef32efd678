package mvcc

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/placement"
)

// readAheadBytes bounds the documents that a scan has read ahead, in all its partitions together.
// With many partitions it grows to partitionReadAhead for each, up to four times as much, so that a seek
// still yields several documents.
const (
	readAheadBytes     = 1 << 20
	partitionReadAhead = 16 << 10
)

// maxFirstFill limits the documents that a partition reads ahead because of Scan.Expected.
const maxFirstFill = 12

// queue buffers the next documents of one partition. All queues of a scan share an iterator, so filling one costs a
// seek. Each fill reads as many documents as all earlier ones together. So a long scan seeks rarely, and a short one
// wastes few reads.
type queue struct {
	partitionCursor
	partition placement.PartitionID

	docs   []queued
	head   int // in docs
	bodies []byte
	filled int // documents so far
	first  int // documents of the first fill, besides one
	// left: the last of docs did not fit, and its body is still in the engine.
	left, ended bool
}

type queued struct {
	id  string
	row Row
}

// queuedBytes is the size of a queued, without its ID and body.
const queuedBytes = 96

// fill replaces the documents by the next ones, of at most maxBytes.
func (q *queue) fill(reverse bool, maxBytes int) error {
	if !reverse && len(q.doc) > 0 { // the iterator has been elsewhere
		q.lower, q.doc = immediateSuccessor(q.lower[:0], q.doc), q.doc[:0]
	}
	q.docs, q.head, q.bodies, q.left = q.docs[:0], 0, q.bodies[:0], false
	for !q.ended && !q.left && len(q.docs) < cmp.Or(q.filled, 1+q.first) {
		more, err := q.next(reverse)
		if q.ended = !more; err != nil || !more {
			return err
		}
		d := queued{row: q.row}
		if d.id, err = decodeID(q.id()); err != nil {
			return err
		}
		maxBytes -= queuedBytes + len(d.id) + len(d.row.Body)
		if q.left = maxBytes < 0; !q.left {
			q.bodies = append(q.bodies, d.row.Body...)
			d.row.Body, d.row.Provenance = slices.Clip(q.bodies[len(q.bodies)-len(d.row.Body):]), nil
		}
		q.docs = append(q.docs, d)
	}
	q.filled += len(q.docs)
	return nil
}

// Documents calls fn with every live document of the scan, merged over the partitions in ID order, until fn returns
// false. The row's body is valid until fn returns, and its provenance may be missing. fn may use the reader.
func (r *Reader) Documents(s *Scan, fn func(id string, row Row) (more bool)) error {
	return r.LocatedDocuments(s, func(x LocatedID, row *Row) bool { return fn(x.ID, *row) })
}

// LocatedDocuments is Documents with the partition of each.
func (r *Reader) LocatedDocuments(s *Scan, fn func(LocatedID, *Row) (more bool)) (err error) {
	it, err := r.iterator()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	order := func(a, b *queue) int {
		if s.Reverse {
			a, b = b, a
		}
		return strings.Compare(a.docs[a.head].id, b.docs[b.head].id)
	}
	budget := min(max(readAheadBytes, partitionReadAhead*len(s.Partitions)), 4*readAheadBytes)
	all, share := make([]queue, len(s.Partitions)), budget/max(1, len(s.Partitions))
	queues := make([]*queue, 0, len(all)) // by their next ID
	for i, p := range s.Partitions {
		q := &all[i]
		q.r, q.it, q.partition = r, it, p
		q.first = min((s.Expected+s.Expected/2)/len(s.Partitions), maxFirstFill)
		q.open(s, p)
		if err := q.fill(s.Reverse, share); err != nil {
			return err
		}
		if len(q.docs) > 0 {
			queues = append(queues, q)
		}
	}
	slices.SortFunc(queues, order)
	for len(queues) > 0 {
		q := queues[0]
		d := &q.docs[q.head]
		if q.head++; q.left && q.head == len(q.docs) {
			if err := q.reposition(); err != nil {
				return err
			}
			d.row = q.row
		}
		if !fn(LocatedID{d.id, q.partition}, &d.row) {
			return nil
		}
		if q.head == len(q.docs) {
			if err := q.fill(s.Reverse, share); err != nil {
				return err
			}
		}
		if len(q.docs) == 0 {
			queues = queues[1:]
			continue
		}
		n, _ := slices.BinarySearchFunc(queues[1:], q, order)
		copy(queues, queues[1:n+1])
		queues[n] = q
	}
	return nil
}
