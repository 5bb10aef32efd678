package fsm

import (
	"bytes"
	"errors"
	"slices"
	"sort"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/placement"
)

// The second read of a few fields of all documents caches those fields, as one column for each partition
// (mvcc.Column). A column is as of that read's timestamp. The timestamp is closed, so the column stays valid, and
// Apply does not maintain it. A read at another timestamp starts from the column, and looks up only the documents
// that the change log lists between the two timestamps.

// A lookup costs as much as scanning a few dozen documents. So columns are rebuilt if more than one in docsPerChange
// documents has changed, and more than fewChanges.
const (
	docsPerChange = 16
	fewChanges    = 64
)

// columns holds the columns of a range at the snapshot's timestamp.
type columns struct {
	s          *snapshot
	in         int
	key        mvcc.ColumnKey // without the partition
	since      map[placement.PartitionID]placement.Epoch
	part       index.Part
	partitions []placement.PartitionID
	of         []*mvcc.Column // parallel to partitions; nil: not cached
	body       []byte         // scratch
}

// columnsOf returns the columns of a range, or nil if the range is not read from columns.
func (s *snapshot) columnsOf(in int) (*columns, error) {
	if s.readState == nil {
		return nil, errClosed
	}
	r := &s.of.Ranges[in]
	if r.Reads == nil || r.Prefix != "" || s.at == 0 {
		return nil, nil
	}
	if s.columns != nil && s.columns.in == in {
		return s.columns, nil
	}
	generation := s.m.columnGeneration.Load()
	scan, err := s.scan(in)
	if err != nil {
		return nil, err
	}
	if isThin(s.m.images.imageDocs(r.Collection), len(scan.Partitions)) {
		return nil, nil // the image is read as fast as such short columns
	}
	s.skipEmpty(scan)
	paths := slices.Compact(slices.Sorted(slices.Values(r.Reads)))
	c := &columns{s: s, in: in, since: s.m.view.Load().since, part: index.PartOf(paths), partitions: scan.Partitions}
	c.key = mvcc.ColumnKey{Generation: generation, Collection: r.Collection, Fields: strings.Join(paths, "\x00")}
	for i := range c.partitions {
		c.of = append(c.of, c.memory().Get(c.keyOf(i)))
	}
	if err := c.update(); err != nil {
		return nil, err
	}
	s.columns = c
	return c, nil
}

func (c *columns) memory() *mvcc.ColumnMemory { return c.s.m.engine.Columns() }

func (c *columns) keyOf(i int) mvcc.ColumnKey {
	k := c.key
	k.Partition, k.Since = c.partitions[i], c.since[c.partitions[i]]
	return k
}

// update brings the columns to the snapshot's timestamp, and drops those for which that fails.
func (c *columns) update() error {
	at := c.s.at
	from, to, docs := at, at, 0
	for _, column := range c.of {
		if column != nil {
			from, to, docs = min(from, column.At), max(to, column.At), docs+column.Len()
		}
	}
	if mutant.On(mutant.ColumnsForwardOnly) {
		to = at
	}
	if from == to {
		return nil
	}
	q := ChangesQuery{Partitions: c.partitions, Collection: c.key.Collection, From: AfterChanges(from), To: to, Limit: max(docs/docsPerChange, fewChanges)}
	changed, known, err := c.s.m.changedIDs(&q, c.since)
	if err != nil {
		return err
	}
	for i, old := range c.of {
		if old == nil {
			continue
		}
		if c.of[i] = nil; known {
			if c.of[i], err = c.patched(old, c.partitions[i], changed[c.partitions[i]]); err != nil {
				return err
			}
		}
		if c.of[i] != nil {
			c.memory().Keep(c.keyOf(i), c.of[i])
		} else if old.At < at { // it would be useless for the next read too
			c.memory().Forget(c.keyOf(i))
		}
	}
	return nil
}

// changedIDs returns the sorted IDs of the documents that have changed in a time span. known is false if they exceed
// the limit, if the changes have expired, or if a partition has moved after its epoch in since.
func (m *Machine) changedIDs(q *ChangesQuery, since map[placement.PartitionID]placement.Epoch) (ids map[placement.PartitionID][]string, known bool, err error) {
	if !m.changed.after(q.Collection, q.From.Time) {
		return nil, true, nil
	}
	// A snapshot's reader may be older than a column, and lack changes that the column has.
	r, applied, err := m.changeReader()
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	v := m.view.Load() // after the reader: horizons rise before rows are deleted
	moved := func(p placement.PartitionID) bool { return !v.check(p, since[p]) }
	if m.checkComplete(v, q, q.Partitions) != nil || slices.ContainsFunc(q.Partitions, moved) {
		return nil, false, nil
	}
	found, truncated, err := m.positions(r, v, q, q.Partitions, applied)
	if err != nil || truncated && !mutant.On(mutant.ColumnsChangesCut) {
		return nil, false, err
	}
	ids = map[placement.PartitionID][]string{}
	for _, change := range found {
		ids[change.Partition] = append(ids[change.Partition], change.ID)
	}
	for p := range ids {
		slices.Sort(ids[p])
		ids[p] = slices.Compact(ids[p])
	}
	return ids, true, nil
}

// patched returns a copy of a column in which the changed documents are read from the snapshot. It returns nil if the
// copy exceeds the memory budget.
func (c *columns) patched(old *mvcc.Column, p placement.PartitionID, changed []string) (*mvcc.Column, error) {
	s := c.s
	if len(changed) == 0 {
		same := *old
		same.At = s.at
		return &same, nil
	}
	b := c.memory().Builder(c.key)
	defer b.Discard()
	next := 0
	for _, id := range changed {
		for ; next < old.Len(); next++ {
			other, body := old.Row(next)
			if other > id {
				break
			}
			if other < id {
				b.Add(other, body)
			}
		}
		s.throttle()
		s.key = mvcc.AppendDocument(s.key[:0], s.m.group, p, c.key.Collection, id)
		row, found, err := s.reader.AtTime(s.key, s.at)
		if err != nil {
			return nil, err
		}
		if found && !row.Deleted {
			c.add(b, id, row.Body)
		}
	}
	for ; next < old.Len(); next++ {
		b.Add(old.Row(next))
	}
	return b.Column(s.at), nil
}

// add adds the fields of a document to a builder. It returns false if the builder has failed.
func (c *columns) add(b *mvcc.ColumnBuilder, id string, body []byte) bool {
	if b.Failed() {
		return false
	}
	c.body = c.part.Append(c.body[:0], body)
	return b.Add(id, c.body)
}

// builder begins the column of a partition. It accepts no documents in the first read of these fields,
// because most queries are never repeated.
func (c *columns) builder(i int) *mvcc.ColumnBuilder {
	b := c.memory().Builder(c.key)
	if !c.memory().WasRead(c.keyOf(i)) {
		b.Discard()
	}
	return b
}

// keep finishes a builder that has been offered all documents of a partition, and caches its column.
func (c *columns) keep(i int, b *mvcc.ColumnBuilder) {
	c.memory().NoteRead(c.keyOf(i))
	if c.of[i] = b.Column(c.s.at); c.of[i] != nil {
		c.memory().Keep(c.keyOf(i), c.of[i])
	}
}

func (s *snapshot) InColumns(in int) (bool, error) {
	c, err := s.columnsOf(in)
	return c != nil && len(c.of) > 0 && !slices.Contains(c.of, nil), err
}

// each implements Snapshot.ByPartition. It builds columns for the partitions that it reads completely from the
// engine.
func (c *columns) each(scan mvcc.Scan, inside string, fn func(placement.PartitionID, *api.Document) (more bool)) (err error) {
	if inside != "" && len(c.partitions) > 0 && c.partitions[0] != scan.Partitions[0] { // it belongs to a partition without rows
		inside = ""
	}
	more := true
	for i := 0; i < len(c.partitions) && more && err == nil; i, inside = i+1, "" {
		if c.of[i] != nil {
			more = c.fromMemory(i, inside, fn)
		} else {
			scan.Partitions = c.partitions[i : i+1]
			more, err = c.fromEngine(i, &scan, inside, fn)
		}
	}
	return err
}

func (c *columns) fromMemory(i int, inside string, fn func(placement.PartitionID, *api.Document) (more bool)) (more bool) {
	s, p, column := c.s, c.partitions[i], c.of[i]
	first := sort.Search(column.Len(), func(n int) bool { id, _ := column.Row(n); return id > inside })
	var d api.Document
	for n := first; n < column.Len(); n++ {
		d.ID, d.Body = column.Row(n)
		s.throttle()
		s.recent, s.returned, s.bytes = s.recent+1, s.returned+1, s.bytes+uint64(len(d.Body))
		if !fn(p, &d) {
			return false
		}
	}
	return true
}

func (c *columns) fromEngine(i int, scan *mvcc.Scan, inside string, fn func(placement.PartitionID, *api.Document) (more bool)) (more bool, err error) {
	b := c.builder(i)
	defer b.Discard()
	more, whole := true, inside == ""
	err = c.s.byPartition(scan, inside, func(p placement.PartitionID, d *api.Document) bool {
		if whole && c.add(b, d.ID, d.Body) {
			d.Body = c.body // fn finds the fields faster in the projection
		}
		more = fn(p, d)
		return more
	})
	if err == nil && whole && (more || mutant.On(mutant.ColumnOfPart)) {
		c.keep(i, b)
	}
	return more, err
}

// columnFiller builds the missing columns from the entries of an index scan. A nil columnFiller builds none.
type columnFiller struct {
	*columns
	builders []*mvcc.ColumnBuilder // parallel to partitions; nil: no new column
}

// newColumnFiller returns nil unless the scan visits every document once, and the entries store all fields that are
// read.
func (s *snapshot) newColumnFiller(in int, x *plan.Index, keys *index.Range) (*columnFiller, error) {
	reads := s.of.Ranges[in].Reads
	if reads == nil || !bytes.Equal(keys.From, index.All.From) || !bytes.Equal(keys.To, index.All.To) ||
		x.Traits&(index.Multikey|index.Overflow) != 0 ||
		(x.Spec().Sparse || x.Partial()) && !mutant.On(mutant.ColumnOfSome) ||
		len(x.Spec().Include) == 0 || slices.ContainsFunc(reads, func(path string) bool { return !x.Stores(path) }) {
		return nil, nil
	}
	c, err := s.columnsOf(in)
	if c == nil {
		return nil, err
	}
	f := &columnFiller{c, make([]*mvcc.ColumnBuilder, len(c.partitions))}
	for i := range f.builders {
		if c.of[i] == nil {
			f.builders[i] = c.builder(i)
		}
	}
	return f, nil
}

func (f *columnFiller) see(e *IndexEntry) {
	if f == nil {
		return
	}
	i, ok := slices.BinarySearch(f.partitions, e.Partition)
	if !ok || f.builders[i] == nil || f.builders[i].Failed() {
		return
	}
	if len(e.Stored) == 0 || !f.add(f.builders[i], e.ID(), e.Stored) { // the fields are too long for an entry, or for memory
		f.builders[i].Discard()
		f.builders[i] = nil
	}
}

// end caches the columns if the scan has visited all entries.
func (f *columnFiller) end(all bool) {
	if f == nil {
		return
	}
	for i, b := range f.builders {
		if b != nil && all {
			f.keep(i, b)
		} else if b != nil {
			b.Discard()
		}
	}
}
