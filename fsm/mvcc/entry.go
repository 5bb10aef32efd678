package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// An index entry records that a document has a key in an index, from a timestamp on. Like a document it has versions,
// and a version may be a tombstone:
//
//	group u32 | kind u8 | index u32 | the document's key | partition u32 | id, 00→00 ff | 00 01 | ^ts
//	→ format u8 = 1 | flags u8 | length of the document's key uvarint | what the entry stores of the document
//
// No document's key is a prefix of another one's in the same index (package fsm/index). Pebble treats these keys as
// having no suffix: the middle of one may look like the end of an ID, so Split could not find the timestamp.
const (
	entryFormat    = 1
	entryDeleted   = 1 << 0
	entryStores    = 1 << 1
	entryHeader    = headerBytes + 4
	entryTail      = 4 + 2 // partition, and the end of an empty ID
	minEntryKey    = entryHeader + 1 + entryTail + suffixBytes
	entryRestBytes = minEntryKey - groupBytes
)

// Entry is one version of an index entry.
type Entry struct {
	Index     placement.IndexID
	Key       []byte // the indexed key
	Partition placement.PartitionID
	Time      hlc.Timestamp
	Deleted   bool // a tombstone: the document no longer has the key
	Stored    []byte
	id        []byte // escaped, as in the row's key
}

// Clone returns a copy that shares no memory with the entry.
func (e *Entry) Clone() Entry {
	c := *e
	c.Key, c.Stored, c.id = bytes.Clone(e.Key), bytes.Clone(e.Stored), bytes.Clone(e.id)
	return c
}

// ID returns the document's ID. It is decoded on demand, because many callers do not need it.
func (e *Entry) ID() string {
	id, _ := decodeID(e.id) // DecodeEntry has validated it
	return id
}

// AppendEntry appends an entry's key without a timestamp: the prefix of all its versions.
func AppendEntry(dst []byte, g placement.GroupID, x placement.IndexID, key []byte, p placement.PartitionID, id string) []byte {
	dst = append(AppendNumbered(dst, g, KindIndex, uint32(x)), key...)
	dst = AppendID(binary.BigEndian.AppendUint32(dst, uint32(p)), id)
	return append(dst, escape, terminator)
}

// EntryID returns the document's ID in the part of AppendEntry's result that follows the key.
func EntryID(rest []byte) (string, error) {
	if len(rest) < 4+2 {
		return "", fmt.Errorf("%w: not the end of an index entry: %x", errKey, rest)
	}
	return decodeID(rest[4 : len(rest)-2])
}

// AppendEntryValue appends the value of a version of an entry.
func AppendEntryValue(dst []byte, key []byte, gone bool, stored []byte) []byte {
	flags := byte(0)
	if gone {
		flags = entryDeleted
	}
	if len(stored) > 0 {
		flags |= entryStores
	}
	return append(binary.AppendUvarint(append(dst, entryFormat, flags), uint64(len(key))), stored...)
}

// DecodeEntryKey returns the index and the timestamp of a version of an entry, from its key without the group.
func DecodeEntryKey(rest []byte) (x placement.IndexID, at hlc.Timestamp, err error) {
	if n := len(rest) - suffixBytes; len(rest) < entryRestBytes || Kind(rest[0]) != KindIndex || rest[n-2] != escape || rest[n-1] != terminator {
		return 0, 0, fmt.Errorf("%w: not an index entry: %x", errKey, rest)
	}
	return placement.IndexID(binary.BigEndian.Uint32(rest[1:])), timeOf(rest), nil
}

// DecodeEntry decodes a version of an entry, whose key is without the group. The key and the ID alias rest, and
// Stored aliases value.
func DecodeEntry(rest, value []byte) (e Entry, err error) {
	err = e.decode(rest, value)
	return e, err
}

func (e *Entry) decode(rest, value []byte) (err error) {
	if e.Index, e.Time, err = DecodeEntryKey(rest); err != nil {
		return err
	}
	n, gone, stored, err := decodeEntryValue(value)
	if err != nil {
		return err
	}
	e.Deleted, e.Stored = gone, stored
	rest = rest[entryHeader-groupBytes : len(rest)-suffixBytes-2]
	if n == 0 || n+4 > len(rest) {
		return fmt.Errorf("%w: an index entry whose key has %d bytes: %x", ErrDamaged, n, rest)
	}
	e.Key, rest = rest[:n:n], rest[n:]
	e.Partition = placement.PartitionID(binary.BigEndian.Uint32(rest))
	if e.id = rest[4:]; bytes.IndexByte(e.id, escape) >= 0 {
		err = checkID(e.id)
	}
	return err
}

func decodeEntryValue(b []byte) (keyLen int, gone bool, stored []byte, err error) {
	if len(b) > 0 && b[0] > entryFormat {
		return 0, false, nil, fmt.Errorf("mvcc: index entry of format %d: %w", b[0], ErrNewer)
	}
	if len(b) < 3 || b[0] != entryFormat || b[1]&^(entryDeleted|entryStores) != 0 {
		return 0, false, nil, fmt.Errorf("mvcc: index entry %.100x: %w", b, ErrDamaged)
	}
	n, size := binary.Uvarint(b[2:])
	if size <= 0 || n > 1<<20 || (len(b) > 2+size) != (b[1]&entryStores != 0) {
		return 0, false, nil, fmt.Errorf("mvcc: index entry %.100x: %w", b, ErrDamaged)
	}
	return int(n), b[1]&entryDeleted != 0, b[2+size:], nil
}

// IndexSpan returns the span of all entries of an index.
func IndexSpan(g placement.GroupID, x placement.IndexID) (start, end []byte) {
	start = AppendNumbered(nil, g, KindIndex, uint32(x))
	return start, AppendEnd(nil, start)
}

// isVersion reports whether key is a version of entry.
func isVersion(key, entry []byte) bool {
	return len(key) == len(entry)+suffixBytes && bytes.HasPrefix(key, entry)
}

// EntryAround describes the version of an entry with this full key: whether it is a tombstone, when it was superseded
// (0 if it is the newest), and whether it exists. For a newest tombstone, older reports whether an older version
// exists for which removed is false.
func (r *Reader) EntryAround(key []byte, removed func(key []byte) bool) (gone bool, superseded hlc.Timestamp, older, found bool, err error) {
	entry := key[:len(key)-suffixBytes]
	if r.it.SeekLT(key) && isVersion(r.it.Key(), entry) {
		superseded = timeOf(r.it.Key())
	}
	if err := r.it.Error(); err != nil {
		return false, 0, false, false, err
	}
	r.Keys += 2
	if !r.it.SeekGE(key) || !bytes.Equal(r.it.Key(), key) {
		return false, 0, false, false, r.it.Error()
	}
	value, err := r.it.ValueAndErr()
	if err == nil {
		_, gone, _, err = decodeEntryValue(value)
	}
	if err != nil {
		return false, 0, false, false, err
	}
	for gone && superseded == 0 && !older && r.it.Next() && isVersion(r.it.Key(), entry) {
		r.Keys++
		older = !removed(r.it.Key())
	}
	return gone, superseded, older, true, r.it.Error()
}

// HasEntry reports whether an entry currently exists, by its key without a timestamp, and returns its payload. The
// payload is valid until the reader is used again.
func (r *Reader) HasEntry(entry []byte) (has bool, stored []byte, err error) {
	r.Keys++
	if !r.it.SeekGE(entry) || !isVersion(r.it.Key(), entry) {
		return false, nil, r.it.Error()
	}
	value, err := r.it.ValueAndErr()
	if err != nil {
		return false, nil, err
	}
	_, gone, stored, err := decodeEntryValue(value)
	return !gone, stored, err
}

// EachNewest calls fn with the key, the ID and the newest version of every document in [start, end), including
// tombstones, until fn returns false. The body aliases the engine's memory.
func (r *Reader) EachNewest(start, end []byte, fn func(doc []byte, id string, row Row) (more bool, err error)) error {
	for ok := r.it.SeekGE(start); ok && bytes.Compare(r.it.Key(), end) < 0; ok = r.it.NextPrefix() {
		r.Keys++
		row, err := r.row()
		if err != nil {
			return err
		}
		doc := r.it.Key()[:split(r.it.Key())]
		id, err := decodeID(doc[docHeader : len(doc)-2])
		if err != nil {
			return err
		}
		if more, err := fn(doc, id, row); err != nil || !more {
			return err
		}
	}
	return r.it.Error()
}
