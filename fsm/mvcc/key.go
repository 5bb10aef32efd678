package mvcc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Kind is a key's second part. Numbers are on disk and never change meaning.
type Kind uint8

const (
	KindMetadata         Kind = 0x01 // slot
	KindOwned            Kind = 0x02 // partition
	KindCounts           Kind = 0x03 // partition, collection
	KindDropped          Kind = 0x04 // collection
	KindHorizon          Kind = 0x05 // collection
	KindLevel            Kind = 0x06 // nothing more
	KindCollectedVersion Kind = 0x07 // partition, collection
	KindLease            Kind = 0x08 // collection, reader
	KindTimeMarkers      Kind = 0x09 // nothing more
	KindIndexes          Kind = 0x0a // collection
	// KindAuditState has nothing more, KindAudit the number of a row's first record.
	KindAuditState Kind = 0x0b
	KindAudit      Kind = 0x32

	KindDocument Kind = 0x10 // partition, collection, id, ^ts
	KindIndex    Kind = 0x11 // index, key, partition, id, ^ts
	KindChanges  Kind = 0x12 // partition, collection, last time, after time, index
	KindTxn      Kind = 0x22 // partition, role, time, random
	KindRequest  Kind = 0x30 // partition, time, random
	KindResults  Kind = 0x31 // partition, last time, first time, index
	KindMove     Kind = 0x40 // partition
	// 0x20 and 0x21 are reserved.
)

// MaxGroup is the largest group ID: the span of a group ends where the next
// one begins, so the very last number cannot be used.
const MaxGroup = placement.GroupID(math.MaxUint32 - 1)

const (
	groupBytes    = 4
	headerBytes   = groupBytes + 1              // group, kind
	docHeader     = headerBytes + 4 + 4         // and partition, collection
	suffixBytes   = 8                           // ^ts
	minDocKey     = docHeader + 2 + suffixBytes // an empty ID
	escape        = 0x00
	escapedZero   = 0xff
	terminator    = 0x01
	RequestKeyLen = headerBytes + 4 + 8 + 16
	ResultsKeyLen = headerBytes + 4 + 8 + 8 + 8
	TxnKeyLen     = headerBytes + 4 + 1 + 8 + 16
	LeaseKeyLen   = headerBytes + 4 + 16
	ChangesKeyLen = headerBytes + 4 + 4 + 8 + 8 + 8
)

var errKey = errors.New("mvcc: malformed key")

// AppendHeader appends the group and the kind.
func AppendHeader(dst []byte, g placement.GroupID, k Kind) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(g))
	return append(dst, byte(k))
}

// GroupSpan returns the span [start, end) of all rows of a group.
func GroupSpan(g placement.GroupID) (start, end []byte) {
	return binary.BigEndian.AppendUint32(nil, uint32(g)), binary.BigEndian.AppendUint32(nil, uint32(g)+1)
}

// KindSpan returns the span of a group's rows of one kind.
func KindSpan(g placement.GroupID, k Kind) (start, end []byte) {
	return AppendHeader(nil, g, k), AppendHeader(nil, g, k+1)
}

// MetadataSlots is the number of slots in a group's ring of metadata rows.
const MetadataSlots = 1024

// AppendMetadataKey appends the key of an entry's metadata row, which is a slot of the ring.
func AppendMetadataKey(dst []byte, g placement.GroupID, index uint64) []byte {
	return binary.BigEndian.AppendUint16(AppendHeader(dst, g, KindMetadata), uint16(index%MetadataSlots))
}

// AppendNumbered appends a key of up to two numbers after the header.
func AppendNumbered(dst []byte, g placement.GroupID, k Kind, numbers ...uint32) []byte {
	dst = AppendHeader(dst, g, k)
	for _, n := range numbers {
		dst = binary.BigEndian.AppendUint32(dst, n)
	}
	return dst
}

// DecodeNumbered decodes the numbers of a key from AppendNumbered.
func DecodeNumbered(key []byte, numbers ...*uint32) error {
	if len(key) != headerBytes+4*len(numbers) {
		return fmt.Errorf("%w: %x", errKey, key)
	}
	for i, n := range numbers {
		*n = binary.BigEndian.Uint32(key[headerBytes+4*i:])
	}
	return nil
}

// AppendRequestKey appends the key of a result that is stored in its own row.
func AppendRequestKey(dst []byte, g placement.GroupID, p placement.PartitionID, time uint64, random *[16]byte) []byte {
	dst = AppendHeader(dst, g, KindRequest)
	dst = binary.BigEndian.AppendUint32(dst, uint32(p))
	dst = binary.BigEndian.AppendUint64(dst, time)
	return append(dst, random[:]...)
}

// AppendResultsKey appends the key of a partition's results that the entry at index has checkpointed. last and first
// are the largest and the smallest request time in the row.
func AppendResultsKey(dst []byte, g placement.GroupID, p placement.PartitionID, last, first, index uint64) []byte {
	dst = AppendNumbered(dst, g, KindResults, uint32(p))
	dst = binary.BigEndian.AppendUint64(dst, last)
	dst = binary.BigEndian.AppendUint64(dst, first)
	return binary.BigEndian.AppendUint64(dst, index)
}

// DecodeResultsKey decodes a key from AppendResultsKey.
func DecodeResultsKey(key []byte) (p placement.PartitionID, last, first, index uint64, err error) {
	if len(key) != ResultsKeyLen || Kind(key[groupBytes]) != KindResults {
		return 0, 0, 0, 0, fmt.Errorf("%w: not of answers: %x", errKey, key)
	}
	rest := key[headerBytes:]
	return placement.PartitionID(binary.BigEndian.Uint32(rest)), binary.BigEndian.Uint64(rest[4:]), binary.BigEndian.Uint64(rest[12:]), binary.BigEndian.Uint64(rest[20:]), nil
}

// ResultsFrom returns the span of a partition's checkpointed result rows whose largest time is at or above from.
func ResultsFrom(g placement.GroupID, p placement.PartitionID, from uint64) (start, end []byte) {
	start = AppendNumbered(nil, g, KindResults, uint32(p))
	end = AppendEnd(nil, start)
	return binary.BigEndian.AppendUint64(start, from), end
}

// ResultsSpan returns the span of a partition's checkpointed result rows whose largest time is below a horizon.
func ResultsSpan(g placement.GroupID, p placement.PartitionID, below hlc.Timestamp) (start, end []byte) {
	start = AppendNumbered(nil, g, KindResults, uint32(p))
	end = AppendNumbered(nil, g, KindResults, uint32(p))
	return start, binary.BigEndian.AppendUint64(end, uint64(below))
}

// RequestSpan returns the span of a partition's single-result rows whose time is below a horizon.
func RequestSpan(g placement.GroupID, p placement.PartitionID, below hlc.Timestamp) (start, end []byte) {
	start = AppendNumbered(nil, g, KindRequest, uint32(p))
	end = AppendNumbered(nil, g, KindRequest, uint32(p))
	return start, binary.BigEndian.AppendUint64(end, uint64(below))
}

// AppendAuditKey appends the key of audit records: the number of the first.
func AppendAuditKey(dst []byte, g placement.GroupID, first uint64) []byte {
	return binary.BigEndian.AppendUint64(AppendHeader(dst, g, KindAudit), first)
}

// Role is the type of a transaction record, as stored in its key. The values are stored on disk.
type Role uint8

const (
	RolePrepared  Role = 1 // of a participant that voted yes
	RoleCommitted Role = 2 // of the coordinator partition, until all participants have resolved
)

// AppendTxnKey appends the key of a transaction's record.
func AppendTxnKey(dst []byte, g placement.GroupID, p placement.PartitionID, r Role, time uint64, random *[16]byte) []byte {
	dst = append(AppendNumbered(dst, g, KindTxn, uint32(p)), byte(r))
	dst = binary.BigEndian.AppendUint64(dst, time)
	return append(dst, random[:]...)
}

// TxnSpan returns the span of a partition's transaction records of one role.
func TxnSpan(g placement.GroupID, p placement.PartitionID, r Role) (start, end []byte) {
	start = append(AppendNumbered(nil, g, KindTxn, uint32(p)), byte(r))
	return start, append(AppendNumbered(nil, g, KindTxn, uint32(p)), byte(r)+1)
}

// DecodeTxnKey decodes a key from AppendTxnKey.
func DecodeTxnKey(key []byte) (p placement.PartitionID, r Role, time uint64, random [16]byte, err error) {
	if len(key) != TxnKeyLen || Kind(key[groupBytes]) != KindTxn {
		return 0, 0, 0, random, fmt.Errorf("%w: not a transaction's: %x", errKey, key)
	}
	rest := key[headerBytes:]
	p, r = placement.PartitionID(binary.BigEndian.Uint32(rest)), Role(rest[4])
	if r < RolePrepared || r > RoleCommitted {
		return 0, 0, 0, random, fmt.Errorf("%w: role %d of a transaction: %x", errKey, r, key)
	}
	time = binary.BigEndian.Uint64(rest[5:])
	copy(random[:], rest[13:])
	return p, r, time, random, nil
}

// AppendLeaseKey appends the key of a reader's history lease on a collection.
func AppendLeaseKey(dst []byte, g placement.GroupID, c placement.CollectionID, reader *[16]byte) []byte {
	return append(AppendNumbered(dst, g, KindLease, uint32(c)), reader[:]...)
}

// DecodeLeaseKey decodes a key from AppendLeaseKey.
func DecodeLeaseKey(key []byte) (c placement.CollectionID, reader [16]byte, err error) {
	if len(key) != LeaseKeyLen || Kind(key[groupBytes]) != KindLease {
		return 0, reader, fmt.Errorf("%w: not of a history lease: %x", errKey, key)
	}
	copy(reader[:], key[headerBytes+4:])
	return placement.CollectionID(binary.BigEndian.Uint32(key[headerBytes:])), reader, nil
}

// AppendChangesKey appends the key of the changes of a collection in a partition that the entry at index has
// checkpointed. Their timestamps are in (after, last].
func AppendChangesKey(dst []byte, g placement.GroupID, p placement.PartitionID, c placement.CollectionID, last, after hlc.Timestamp, index uint64) []byte {
	dst = AppendNumbered(dst, g, KindChanges, uint32(p), uint32(c))
	dst = binary.BigEndian.AppendUint64(dst, uint64(last))
	dst = binary.BigEndian.AppendUint64(dst, uint64(after))
	return binary.BigEndian.AppendUint64(dst, index)
}

// ChangesKey is a decoded key from AppendChangesKey.
type ChangesKey struct {
	Partition   placement.PartitionID
	Collection  placement.CollectionID
	Last, After hlc.Timestamp
	Index       uint64
}

// DecodeChangesKey decodes a key from AppendChangesKey.
func DecodeChangesKey(key []byte) (k ChangesKey, err error) {
	if len(key) != ChangesKeyLen || Kind(key[groupBytes]) != KindChanges {
		return k, fmt.Errorf("%w: not of changes: %x", errKey, key)
	}
	rest := key[headerBytes:]
	k.Partition, k.Collection = placement.PartitionID(binary.BigEndian.Uint32(rest)), placement.CollectionID(binary.BigEndian.Uint32(rest[4:]))
	k.Last, k.After = hlc.Timestamp(binary.BigEndian.Uint64(rest[8:])), hlc.Timestamp(binary.BigEndian.Uint64(rest[16:]))
	k.Index = binary.BigEndian.Uint64(rest[24:])
	return k, nil
}

// ChangesSpan returns the span of a collection's change rows in a partition whose last change is in [from, to].
func ChangesSpan(g placement.GroupID, p placement.PartitionID, c placement.CollectionID, from, to hlc.Timestamp) (start, end []byte) {
	start = AppendNumbered(nil, g, KindChanges, uint32(p), uint32(c))
	end = slices.Clone(start)
	if to == hlc.Max {
		end = AppendEnd(nil, end)
	} else {
		end = binary.BigEndian.AppendUint64(end, uint64(to)+1)
	}
	return binary.BigEndian.AppendUint64(start, uint64(from)), end
}

// AppendID appends an escaped ID without the terminator. The result is a prefix of the keys of all IDs that start
// with id.
func AppendID(dst []byte, id string) []byte {
	for i := range len(id) {
		dst = append(dst, id[i])
		if id[i] == escape {
			dst = append(dst, escapedZero)
		}
	}
	return dst
}

// AppendCollection appends the common prefix of a collection's document keys in a partition.
func AppendCollection(dst []byte, g placement.GroupID, p placement.PartitionID, c placement.CollectionID) []byte {
	dst = AppendHeader(dst, g, KindDocument)
	dst = binary.BigEndian.AppendUint32(dst, uint32(p))
	return binary.BigEndian.AppendUint32(dst, uint32(c))
}

// CollectionSpan returns the span of all versions of a collection's documents in a partition.
func CollectionSpan(g placement.GroupID, p placement.PartitionID, c placement.CollectionID) (start, end []byte) {
	start = AppendCollection(nil, g, p, c)
	return start, AppendEnd(nil, start)
}

// AppendDocument appends a document's key without a timestamp: the prefix of
// all its versions.
func AppendDocument(dst []byte, g placement.GroupID, p placement.PartitionID, c placement.CollectionID, id string) []byte {
	dst = AppendCollection(dst, g, p, c)
	dst = AppendID(dst, id)
	return append(dst, escape, terminator)
}

// AppendTime appends a version's timestamp to a document's key. Newer versions
// come first.
func AppendTime(dst []byte, ts hlc.Timestamp) []byte {
	return binary.BigEndian.AppendUint64(dst, ^uint64(ts))
}

// AppendEnd appends the smallest key that is larger than every key with this
// prefix. The prefix must not be all 0xff.
func AppendEnd(dst, prefix []byte) []byte {
	n := len(prefix)
	for n > 0 && prefix[n-1] == 0xff {
		n--
	}
	if n == 0 {
		panic("mvcc: a prefix of 0xff has no end")
	}
	dst = append(dst, prefix[:n]...)
	dst[len(dst)-1]++
	return dst
}

// DocumentKey is the decoded key of a document version.
type DocumentKey struct {
	Partition  placement.PartitionID
	Collection placement.CollectionID
	ID         string
	Time       hlc.Timestamp
}

// DecodeDocument decodes the key of a document version. rest is the key without the group.
func DecodeDocument(rest []byte) (DocumentKey, error) {
	if len(rest) < minDocKey-groupBytes || Kind(rest[0]) != KindDocument {
		return DocumentKey{}, fmt.Errorf("%w: not a document version: %x", errKey, rest)
	}
	k := DocumentKey{
		Partition:  placement.PartitionID(binary.BigEndian.Uint32(rest[1:])),
		Collection: placement.CollectionID(binary.BigEndian.Uint32(rest[5:])),
		Time:       hlc.Timestamp(^binary.BigEndian.Uint64(rest[len(rest)-suffixBytes:])),
	}
	id := rest[docHeader-groupBytes : len(rest)-suffixBytes]
	if id[len(id)-2] != escape || id[len(id)-1] != terminator {
		return DocumentKey{}, fmt.Errorf("%w: ID without an end: %x", errKey, rest)
	}
	var err error
	k.ID, err = decodeID(id[:len(id)-2])
	return k, err
}

// checkID reports whether AppendID may have written the bytes.
func checkID(b []byte) error {
	for i, c := range b {
		if c == escape && (i+1 == len(b) || b[i+1] != escapedZero) {
			return fmt.Errorf("%w: escape in ID: %x", errKey, b)
		}
	}
	return nil
}

// decodeID undoes AppendID.
func decodeID(b []byte) (string, error) {
	if bytes.IndexByte(b, escape) < 0 {
		return string(b), nil
	}
	if err := checkID(b); err != nil {
		return "", err
	}
	out := make([]byte, 0, 64)
	for i := 0; i < len(b); i++ {
		out = append(out, b[i])
		if b[i] == escape {
			i++
		}
	}
	return string(out), nil
}

// TimeOf returns the timestamp in a version's key.
func TimeOf(key []byte) hlc.Timestamp { return timeOf(key) }

// timeOf returns the timestamp in a version's full key.
func timeOf(key []byte) hlc.Timestamp {
	return hlc.Timestamp(^binary.BigEndian.Uint64(key[len(key)-suffixBytes:]))
}
