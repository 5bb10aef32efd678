package seglog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// A segment file:
//
//	| header, one block | batch | batch | … | old bytes or zeros |
//
// The header, which has this layout in all versions:
//
//	| magic "IDBSEGMT" | version u32 | owner u32 | segment u64 | salt u64 | crc u32 | 0… |
//
// owner is Options.Owner, or zero in segments that were created without one. An encrypted segment has version 2, and
// a header of package crypt follows this one (seal.go).
//
// A batch starts at a block boundary and is padded with zeros to the next:
//
//	| magic u32 | version u8 | 0 u24 | body length u32 | body crc u32 | number u64 | low u64 | header crc u32 | body… |
//
// number counts the batches of the whole log without a gap. low is the oldest segment that is still needed. Checksums
// are CRC32C. Those of a batch are seeded with the checksum of its segment's number and salt. So neither the earlier
// contents of the file nor a client's document can pass for a batch of this segment.
//
// A body is a sequence of records, which take effect atomically:
//
//	| 1 entry     | group u32 | index u64 | length u32 | crc u32 | payload… |
//	| 2 relocated | the same: an entry copied from an older segment       |
//	| 3 front     | group u32 | last u64 |    removes the entries up to last
//	| 4 back      | group u32 | first u64 |   removes the entries from first on
//	| 5 set       | kind u8 | group u32 | length u32 | value… |
//	| 6 delete    | kind u8 | group u32 |
//
// An entry's crc covers its group, index, length and payload, so that it can be read without its batch. All integers
// are big-endian.
const (
	block         = 4096
	segmentMagic  = "IDBSEGMT"
	batchMagic    = 0x1db0ba7c
	formatVersion = 1
	sealedVersion = 2 // of an encrypted segment

	segmentHeader = 8 + 4 + 4 + 8 + 8 + 4
	batchHeader   = 4 + 4 + 4 + 4 + 8 + 8 + 4

	recEntry     = 1
	recRelocated = 2
	recFront     = 3
	recBack      = 4
	recSet       = 5
	recDelete    = 6

	entryHeader      = 1 + 4 + 8 + 4 + 4
	truncationRecord = 1 + 4 + 8
	setHeader        = 1 + 1 + 4 + 4
	deleteRecord     = 1 + 1 + 4

	// maxIndex keeps sums of indexes from overflowing.
	maxIndex = 1<<62 - 1
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	// ErrDamaged: data that was known to be durable is corrupt or missing.
	ErrDamaged = errors.New("damaged")
	// ErrNewer: written by a newer version of the program.
	ErrNewer = errors.New("written by a newer version")
	// ErrForeign: a segment belongs to another owner's log.
	ErrForeign = errors.New("another node's")
)

func appendSegmentHeader(b []byte, version, owner uint32, number, salt uint64) []byte {
	at := len(b)
	b = append(b, segmentMagic...)
	b = binary.BigEndian.AppendUint32(b, version)
	b = binary.BigEndian.AppendUint32(b, owner)
	b = binary.BigEndian.AppendUint64(b, number)
	b = binary.BigEndian.AppendUint64(b, salt)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[at:], castagnoli))
}

func decodeSegmentHeader(b []byte) (owner uint32, number, salt uint64, err error) {
	if len(b) < segmentHeader || string(b[:8]) != segmentMagic ||
		binary.BigEndian.Uint32(b[32:]) != crc32.Checksum(b[:32], castagnoli) {
		return 0, 0, 0, fmt.Errorf("its header is %w", ErrDamaged)
	}
	switch v := binary.BigEndian.Uint32(b[8:]); {
	case v == 0:
		return 0, 0, 0, fmt.Errorf("its header has version 0 (%w)", ErrDamaged)
	case v > sealedVersion:
		return 0, 0, 0, fmt.Errorf("it has version %d, this program reads up to %d (%w)", v, sealedVersion, ErrNewer)
	}
	return binary.BigEndian.Uint32(b[12:]), binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:]), nil
}

// seedOf returns the seed of the checksums of a segment's batches.
func seedOf(number, salt uint64) uint32 {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], number)
	binary.BigEndian.PutUint64(b[8:], salt)
	return crc32.Checksum(b[:], castagnoli)
}

// header is the decoded header of a batch.
type header struct {
	length  uint32 // of the body
	bodyCRC uint32
	number  uint64
	low     uint64
}

// size returns the batch's size in the file, including padding.
func (h *header) size() int64 { return blocks(batchHeader + int64(h.length)) }

// blocks rounds up to whole blocks.
func blocks(n int64) int64 { return (n + block - 1) &^ (block - 1) }

// finishBatch fills in the header of a batch whose body begins at b[batchHeader].
func finishBatch(b []byte, seed uint32, number, low uint64) {
	body := b[batchHeader:]
	binary.BigEndian.PutUint32(b, batchMagic)
	binary.BigEndian.PutUint32(b[4:], formatVersion<<24)
	binary.BigEndian.PutUint32(b[8:], uint32(len(body)))
	binary.BigEndian.PutUint32(b[12:], crc32.Update(seed, castagnoli, body))
	binary.BigEndian.PutUint64(b[16:], number)
	binary.BigEndian.PutUint64(b[24:], low)
	binary.BigEndian.PutUint32(b[32:], crc32.Update(seed, castagnoli, b[:32]))
}

// decodeBatchHeader returns false if b is not a batch header of this segment, which is normal at the end of the log.
func decodeBatchHeader(b []byte, seed uint32) (h header, ok bool, err error) {
	if len(b) < batchHeader || binary.BigEndian.Uint32(b) != batchMagic ||
		binary.BigEndian.Uint32(b[32:]) != crc32.Update(seed, castagnoli, b[:32]) {
		return h, false, nil
	}
	switch v := b[4]; {
	case v == 0:
		return h, false, fmt.Errorf("a batch has version 0 (%w)", ErrDamaged)
	case v > formatVersion:
		return h, false, fmt.Errorf("a batch has version %d, this program reads up to %d (%w)", v, formatVersion, ErrNewer)
	}
	return header{
		length:  binary.BigEndian.Uint32(b[8:]),
		bodyCRC: binary.BigEndian.Uint32(b[12:]),
		number:  binary.BigEndian.Uint64(b[16:]),
		low:     binary.BigEndian.Uint64(b[24:]),
	}, true, nil
}

// beginEntry appends an entry's header. The caller appends the payload, and then calls finishEntry with the offset at
// which the entry began.
func beginEntry(b []byte, kind byte, group uint32, index uint64) []byte {
	b = append(b, kind)
	b = binary.BigEndian.AppendUint32(b, group)
	b = binary.BigEndian.AppendUint64(b, index)
	return append(b, 0, 0, 0, 0, 0, 0, 0, 0)
}

func finishEntry(b []byte, at int) {
	e := b[at:]
	binary.BigEndian.PutUint32(e[13:], uint32(len(e)-entryHeader))
	binary.BigEndian.PutUint32(e[17:], entryCRC(e))
}

// entryCRC is the checksum of an entry with its header.
func entryCRC(e []byte) uint32 {
	return crc32.Update(crc32.Checksum(e[1:17], castagnoli), castagnoli, e[entryHeader:])
}

// checkEntry verifies the group, index, length and checksum of e, an entry with its header.
func checkEntry(e []byte, group uint32, index uint64) error {
	if (e[0] != recEntry && e[0] != recRelocated) ||
		binary.BigEndian.Uint32(e[1:]) != group || binary.BigEndian.Uint64(e[5:]) != index ||
		binary.BigEndian.Uint32(e[13:]) != uint32(len(e)-entryHeader) || binary.BigEndian.Uint32(e[17:]) != entryCRC(e) {
		return fmt.Errorf("the entry on disk is %w", ErrDamaged)
	}
	return nil
}

func appendTruncation(b []byte, kind byte, group uint32, index uint64) []byte {
	b = append(b, kind)
	b = binary.BigEndian.AppendUint32(b, group)
	return binary.BigEndian.AppendUint64(b, index)
}

func appendSet(b []byte, k Key, value []byte) []byte {
	b = append(b, recSet, k.Kind)
	b = binary.BigEndian.AppendUint32(b, k.Group)
	b = binary.BigEndian.AppendUint32(b, uint32(len(value)))
	return append(b, value...)
}

func appendDelete(b []byte, k Key) []byte {
	return binary.BigEndian.AppendUint32(append(b, recDelete, k.Kind), k.Group)
}

// record is one record of a body.
type record struct {
	kind  byte
	group uint32
	index uint64
	key   Key
	value []byte // of a set; aliases the body
	start []byte // of a set: the additional authenticated data of its value
	size  uint32 // of an entry's payload
	at    int    // where the record begins in the body
	len   int
}

var errBody = fmt.Errorf("a batch does not consist of records (%w)", ErrDamaged)

// decodeRecord decodes the record at body[at:].
func decodeRecord(body []byte, at int) (r record, err error) {
	b := body[at:]
	r = record{kind: b[0], at: at}
	switch r.kind {
	case recEntry, recRelocated:
		if len(b) < entryHeader {
			return r, errBody
		}
		r.group, r.index, r.size = binary.BigEndian.Uint32(b[1:]), binary.BigEndian.Uint64(b[5:]), binary.BigEndian.Uint32(b[13:])
		if uint64(r.size) > uint64(len(b)-entryHeader) {
			return r, errBody
		}
		r.len = entryHeader + int(r.size)
	case recFront, recBack:
		if len(b) < truncationRecord {
			return r, errBody
		}
		r.group, r.index = binary.BigEndian.Uint32(b[1:]), binary.BigEndian.Uint64(b[5:])
		r.len = truncationRecord
	case recSet:
		if len(b) < setHeader {
			return r, errBody
		}
		r.key = Key{Kind: b[1], Group: binary.BigEndian.Uint32(b[2:])}
		n := binary.BigEndian.Uint32(b[6:])
		if uint64(n) > uint64(len(b)-setHeader) {
			return r, errBody
		}
		r.start, r.value = b[:setContext], b[setHeader:setHeader+int(n)]
		r.len = setHeader + int(n)
	case recDelete:
		if len(b) < deleteRecord {
			return r, errBody
		}
		r.key = Key{Kind: b[1], Group: binary.BigEndian.Uint32(b[2:])}
		r.len = deleteRecord
	default:
		return r, errBody
	}
	return r, nil
}
