package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Reader reads one state of the engine: the one at its creation. It keeps the
// engine open and old tables on disk, so it is closed soon. Not safe for
// concurrent use.
//
// Bodies in the rows that it returns are the engine's memory, valid until the
// next call.
type Reader struct {
	e    *Engine
	it   iterator
	key  []byte // scratch
	span [2 * groupBytes]byte

	// Keys counts the rows looked at.
	Keys uint64
	// Gaps, if set, lets scans skip deleted index entries and documents.
	Gaps Gaps
}

// readers are used again: point reads make one each.
var readers = sync.Pool{New: func() any { return new(Reader) }}

// NewReader reads everything of a group. The filters of the lowest level are
// used only if most looked-up keys are expected to be absent or new.
func (e *Engine) NewReader(g placement.GroupID, expectAbsent bool) (*Reader, error) {
	return newReader(e, g, &pebble.IterOptions{UseL6Filters: expectAbsent})
}

// newReader reads the group's span with these options.
func newReader(e *Engine, g placement.GroupID, o *pebble.IterOptions) (*Reader, error) {
	if err := e.acquire(); err != nil {
		return nil, err
	}
	r := readers.Get().(*Reader)
	binary.BigEndian.PutUint32(r.span[:], uint32(g))
	binary.BigEndian.PutUint32(r.span[groupBytes:], uint32(g)+1)
	o.LowerBound, o.UpperBound = r.span[:groupBytes], r.span[groupBytes:]
	it, err := dbOf(e).NewIter(o)
	if err != nil {
		e.release()
		return nil, err
	}
	r.e, r.it, r.Keys = e, it, 0
	return r, nil
}

// Close lets the engine go on. The reader must not be used any more.
func (r *Reader) Close() error {
	e, it := r.e, r.it
	r.e, r.it, r.Gaps = nil, nil, nil
	readers.Put(r)
	err := it.Close()
	e.release()
	return err
}

// Get reads a row that has no versions. The value is the engine's memory.
func (r *Reader) Get(key []byte) (value []byte, found bool, err error) {
	r.Keys++
	if !r.it.SeekPrefixGE(key) {
		return nil, false, r.it.Error()
	}
	value, err = r.it.ValueAndErr()
	return value, err == nil, err
}

// Each calls fn with every key and value of [start, end). Both are the
// engine's memory.
func (r *Reader) Each(start, end []byte, fn func(key, value []byte) error) error {
	for ok := r.it.SeekGE(start); ok && bytes.Compare(r.it.Key(), end) < 0; ok = r.it.Next() {
		r.Keys++
		v, err := r.it.ValueAndErr()
		if err != nil {
			return err
		}
		if err := fn(r.it.Key(), v); err != nil {
			return err
		}
	}
	return r.it.Error()
}

// EachLazy calls fn with every key of [start, end), until it answers false.
// Values are read only if asked for.
func (r *Reader) EachLazy(start, end []byte, fn func(key []byte, value func() ([]byte, error)) (more bool, err error)) error {
	for ok := r.it.SeekGE(start); ok && bytes.Compare(r.it.Key(), end) < 0; ok = r.it.Next() {
		r.Keys++
		if more, err := fn(r.it.Key(), r.it.ValueAndErr); err != nil || !more {
			return err
		}
	}
	return r.it.Error()
}

// First is the first key at or above a key, the engine's memory; nil if none
// is left in the group.
func (r *Reader) First(key []byte) ([]byte, error) {
	r.Keys++
	if !r.it.SeekGE(key) {
		return nil, r.it.Error()
	}
	return r.it.Key(), nil
}

// Newest is the newest version of the document with this key (AppendDocument),
// a tombstone included.
func (r *Reader) Newest(doc []byte) (Row, bool, error) {
	r.Keys++
	if !r.it.SeekPrefixGE(doc) {
		return Row{}, false, r.it.Error()
	}
	row, err := r.row()
	return row, err == nil, err
}

// AtTime is the version that was current at ts.
func (r *Reader) AtTime(doc []byte, ts hlc.Timestamp) (Row, bool, error) {
	r.Keys++
	r.key = AppendTime(append(r.key[:0], doc...), ts)
	if !r.it.SeekPrefixGE(r.key) {
		return Row{}, false, r.it.Error()
	}
	row, err := r.row()
	return row, err == nil, err
}

// Versions calls fn with the document's versions, newest first, until fn
// answers false.
func (r *Reader) Versions(doc []byte, fn func(Row) (more bool, err error)) error {
	for ok := r.it.SeekPrefixGE(doc); ok; ok = r.it.Next() {
		r.Keys++
		row, err := r.row()
		if err != nil {
			return err
		}
		if more, err := fn(row); err != nil || !more {
			return err
		}
	}
	return r.it.Error()
}

// Numbered is the document's version with a number. A later version has a later time, so behind the newest few it is
// searched for by time.
func (r *Reader) Numbered(doc []byte, version uint64) (row Row, found bool, err error) {
	near := 32
	err = r.Versions(doc, func(v Row) (more bool, err error) {
		row, found = v, v.Version == version
		near--
		return v.Version > version && near > 0, nil
	})
	if err != nil || found || near > 0 || row.Version < version {
		return row, found, err
	}
	for from, to := hlc.Timestamp(0), row.Updated; from < to; { // it is not before from, and before to
		at := from + (to-from)/2
		row, found, err = r.AtTime(doc, at)
		switch {
		case err != nil, found && row.Version == version:
			return row, found, err
		case found && row.Version > version:
			to = row.Updated
		default:
			from = at + 1
		}
	}
	return Row{}, false, nil
}

// Neighbours says what lies around the document version with this full key:
// whether it exists and when it was superseded (0: it is the newest). Of a
// tombstone that is the newest it says whether an older version lies under it,
// those that gone knows left out. The row is the version's own if it is a tombstone; of others nothing is read.
func (r *Reader) Neighbours(key []byte, gone func(key []byte) bool) (row Row, superseded hlc.Timestamp, older, found bool, err error) {
	n := split(key)
	doc := key[:n]
	if r.it.SeekLT(key) && bytes.HasPrefix(r.it.Key(), doc) {
		superseded = timeOf(r.it.Key())
	}
	if err := r.it.Error(); err != nil {
		return Row{}, 0, false, false, err
	}
	r.Keys += 2
	if !r.it.SeekGE(key) || !bytes.Equal(r.it.Key(), key) {
		return Row{}, 0, false, false, r.it.Error()
	}
	if row, err = tombstoneAt(r.it); err != nil {
		return Row{}, 0, false, false, err
	}
	for row.Deleted && superseded == 0 && !older && r.it.Next() && bytes.HasPrefix(r.it.Key(), doc) {
		r.Keys++
		older = !gone(r.it.Key())
	}
	return row, superseded, older, true, r.it.Error()
}

// Oldest is when the document's oldest versions were written, the oldest first:
// most of them, or all that there are.
func (r *Reader) Oldest(doc []byte, most int) (times []hlc.Timestamp, err error) {
	for ok := r.it.SeekLT(AppendEnd(nil, doc)); ok && len(times) < most && bytes.HasPrefix(r.it.Key(), doc); ok = r.it.Prev() {
		r.Keys++
		times = append(times, timeOf(r.it.Key()))
	}
	return times, r.it.Error()
}

// Version is a step of EachVersion.
type Version struct {
	Doc    []byte // the document's key
	Time   hlc.Timestamp
	Newest bool
	r      *Reader
}

// Row reads the version itself.
func (v Version) Row() (Row, error) { return v.r.row() }

// Deleted says whether the version is a tombstone. It reads no body.
func (v Version) Deleted() (bool, error) {
	row, err := tombstoneAt(v.r.it)
	return row.Deleted, err
}

// EachVersion calls fn with every version in [start, end), newest first within
// a document, until fn answers false. Values are read only if asked for.
func (r *Reader) EachVersion(start, end []byte, fn func(Version) (more bool, err error)) error {
	var doc []byte
	for ok := r.it.SeekGE(start); ok && bytes.Compare(r.it.Key(), end) < 0; ok = r.it.Next() {
		r.Keys++
		key := r.it.Key()
		n := split(key)
		v := Version{Time: timeOf(key), Newest: !bytes.Equal(doc, key[:n]), r: r}
		if v.Newest {
			doc = append(doc[:0], key[:n]...)
		}
		v.Doc = doc
		if more, err := fn(v); err != nil || !more {
			return err
		}
	}
	return r.it.Error()
}

// row decodes the version that the iterator is at.
func (r *Reader) row() (Row, error) { return rowAt(r.it) }

func rowAt(it iterator) (Row, error) {
	v, err := it.ValueAndErr()
	if err != nil {
		return Row{}, err
	}
	row, err := DecodeRow(v)
	if err != nil {
		return Row{}, fmt.Errorf("key %x: %w", it.Key(), err)
	}
	row.Updated = timeOf(it.Key())
	return row, nil
}

// tombstoneAt decodes the version that the iterator is at if it is a tombstone; else the row is empty. Tombstones are
// short. The bodies of others may lie in files of their own, and are not read.
func tombstoneAt(it iterator) (Row, error) {
	if v := iteratorOf(it).LazyValue(); v.Len() > maxTombstone {
		return Row{}, nil
	}
	row, err := rowAt(it)
	if err != nil || !row.Deleted {
		return Row{}, err
	}
	return row, nil
}

// DurableReader reads what would be found after a crash now.
func (e *Engine) DurableReader(g placement.GroupID) (*Reader, error) {
	return newReader(e, g, &pebble.IterOptions{OnlyReadGuaranteedDurable: true})
}
