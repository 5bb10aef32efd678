package mvcc

import (
	"encoding/binary"

	"github.com/impossibledb/idb/placement"
)

// EntryList holds all entries of one index key, in the form that Newest caches:
//
//	partition u32 | length uvarint, ID as in keys | length uvarint, what the entry stores …
type EntryList []byte

// Add appends an entry.
func (l EntryList) Add(e *Entry) EntryList {
	l = binary.BigEndian.AppendUint32(l, uint32(e.Partition))
	l = append(binary.AppendUvarint(l, uint64(len(e.id))), e.id...)
	return append(binary.AppendUvarint(l, uint64(len(e.Stored))), e.Stored...)
}

// Each calls fn with the entries of the key until fn returns false. The entries alias the list.
func (l EntryList) Each(x placement.IndexID, key []byte, fn func(Entry) (more bool)) {
	part := func() (b []byte) {
		n, size := binary.Uvarint(l)
		b, l = l[size:size+int(n)], l[size+int(n):]
		return b
	}
	for len(l) > 0 {
		e := Entry{Index: x, Key: key, Partition: placement.PartitionID(binary.BigEndian.Uint32(l))}
		l = l[4:]
		e.id, e.Stored = part(), part()
		if !fn(e) {
			return
		}
	}
}
