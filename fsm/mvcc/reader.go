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

// Reader reads the state of the engine at the reader's creation. It keeps the engine open and old tables on disk, so
// it must be closed promptly. It is not safe for concurrent use.
//
// The bodies of returned rows alias the engine's memory, and are valid until the next call.
type Reader struct {
	e    *Engine
	it   iterator
	key  []byte // scratch
	span [2 * groupBytes]byte

	// Keys counts the rows examined.
	Keys uint64
	// Gaps, if set, lets scans skip deleted index entries and documents.
	Gaps Gaps
}

// readers pools Readers, because every point read needs one.
var readers = sync.Pool{New: func() any { return new(Reader) }}

// NewReader returns a reader of a group's rows. expectAbsent enables the Bloom filters of the lowest level, which pay
// off if most looked-up keys do not exist there.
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

// Close releases the reader, which must not be used afterwards.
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

// EachLazy calls fn with every key of [start, end), until fn returns false. A value is read only if fn calls value.
func (r *Reader) EachLazy(start, end []byte, fn func(key []byte, value func() ([]byte, error)) (more bool, err error)) error {
	for ok := r.it.SeekGE(start); ok && bytes.Compare(r.it.Key(), end) < 0; ok = r.it.Next() {
		r.Keys++
		if more, err := fn(r.it.Key(), r.it.ValueAndErr); err != nil || !more {
			return err
		}
	}
	return r.it.Error()
}

// First returns the group's first key at or above key, or nil. The result aliases the engine's memory.
func (r *Reader) First(key []byte) ([]byte, error) {
	r.Keys++
	if !r.it.SeekGE(key) {
		return nil, r.it.Error()
	}
	return r.it.Key(), nil
}

// Newest returns the newest version of the document with this key (AppendDocument), which may be a tombstone.
func (r *Reader) Newest(doc []byte) (Row, bool, error) {
	r.Keys++
	if !r.it.SeekPrefixGE(doc) {
		return Row{}, false, r.it.Error()
	}
	row, err := r.row()
	return row, err == nil, err
}

// AtTime returns the version that was current at ts.
func (r *Reader) AtTime(doc []byte, ts hlc.Timestamp) (Row, bool, error) {
	r.Keys++
	r.key = AppendTime(append(r.key[:0], doc...), ts)
	if !r.it.SeekPrefixGE(r.key) {
		return Row{}, false, r.it.Error()
	}
	row, err := r.row()
	return row, err == nil, err
}

// Versions calls fn with the document's versions, newest first, until fn returns false.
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

// Numbered returns the document's version with a number. Version numbers increase with timestamps, so beyond the
// newest few it uses a binary search by timestamp.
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
	for from, to := hlc.Timestamp(0), row.Updated; from < to; { // its timestamp is in [from, to)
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

// Neighbours describes the document version with this full key: when it was superseded (0 if it is the newest), and
// whether it exists. For a newest tombstone, older reports whether an older version exists for which gone is false.
// row is set only for a tombstone; no body is read.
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

// Oldest returns the timestamps of up to limit of a document's oldest versions, oldest first.
func (r *Reader) Oldest(doc []byte, limit int) (times []hlc.Timestamp, err error) {
	for ok := r.it.SeekLT(AppendEnd(nil, doc)); ok && len(times) < limit && bytes.HasPrefix(r.it.Key(), doc); ok = r.it.Prev() {
		r.Keys++
		times = append(times, timeOf(r.it.Key()))
	}
	return times, r.it.Error()
}

// Version is the current position of EachVersion.
type Version struct {
	Doc    []byte // the document's key
	Time   hlc.Timestamp
	Newest bool
	r      *Reader
}

// Row reads the version itself.
func (v Version) Row() (Row, error) { return v.r.row() }

// Deleted reports whether the version is a tombstone. It reads no body.
func (v Version) Deleted() (bool, error) {
	row, err := tombstoneAt(v.r.it)
	return row.Deleted, err
}

// EachVersion calls fn with every version in [start, end), newest first within a document, until fn returns false.
// Values are read only on demand.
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

// DurableReader returns a reader of the state that would survive a crash now.
func (e *Engine) DurableReader(g placement.GroupID) (*Reader, error) {
	return newReader(e, g, &pebble.IterOptions{OnlyReadGuaranteedDurable: true})
}
