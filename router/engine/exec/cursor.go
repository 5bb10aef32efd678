package exec

import (
	"bytes"
	"encoding/binary"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
)

// cursor is the position of a scan. It is opaque to clients:
//
//	version u8 = 2 | flags u8 | collection u32 | time u64 |
//	prefix length u16, prefix | last ID length u16, last ID |
//	made u64 | if there are history leases: reader 16, renewed u64, seconds u32 |
//	first 4 bytes of xxhash64 of the above
//
// Numbers are big-endian. Version 1, from older nodes, ends after the last ID. The checksum detects
// corruption, not forgery: a client may request anything that a cursor contains.
type cursor struct {
	collection placement.CollectionID
	prefix     string
	after      string // the last ID returned
	reverse    bool
	anyOrder   bool // partition by partition
	time       hlc.Timestamp
	made       hlc.Timestamp // 0: unknown, and there are no leases
	leased     leased
}

const (
	cursorVersion = 2
	cursorReverse = 1 << 0
	cursorLeased  = 1 << 1
	cursorAny     = 1 << 2

	cursorHead    = 1 + 1 + 4 + 8
	cursorSum     = 4
	cursorLease   = 16 + 8 + 4
	maxCursorSize = cursorHead + 2 + api.MaxIDBytes + 2 + api.MaxIDBytes + 8 + cursorLease + cursorSum
)

func (c cursor) encode() []byte {
	b := make([]byte, 0, cursorHead+4+len(c.prefix)+len(c.after)+8+cursorLease+cursorSum)
	var flags byte
	if c.reverse {
		flags |= cursorReverse
	}
	if c.leased.reader != ([16]byte{}) {
		flags |= cursorLeased
	}
	if c.anyOrder {
		flags |= cursorAny
	}
	version := byte(cursorVersion)
	if c.made == 0 {
		version = 1
	}
	b = append(b, version, flags)
	b = binary.BigEndian.AppendUint32(b, uint32(c.collection))
	b = binary.BigEndian.AppendUint64(b, uint64(c.time))
	for _, s := range []string{c.prefix, c.after} {
		b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
		b = append(b, s...)
	}
	if version == 1 {
		return binary.BigEndian.AppendUint32(b, uint32(xxhash.Sum64(b)>>32))
	}
	b = binary.BigEndian.AppendUint64(b, uint64(c.made))
	if flags&cursorLeased != 0 {
		b = append(b, c.leased.reader[:]...)
		b = binary.BigEndian.AppendUint64(b, uint64(c.leased.renewed))
		b = binary.BigEndian.AppendUint32(b, uint32(c.leased.lasts/time.Second))
	}
	return binary.BigEndian.AppendUint32(b, uint32(xxhash.Sum64(b)>>32))
}

// decodeCursor rejects anything that encode did not produce.
func decodeCursor(b []byte) (cursor, *api.Error) {
	bad := func(why string) (cursor, *api.Error) {
		return cursor{}, api.Refuse(api.CodeBadCursor, "the cursor %s (start the scan again without one)", why)
	}
	switch {
	case isFindCursor(b):
		return bad("is of a find")
	case len(b) > maxCursorSize || len(b) < cursorHead+4+cursorSum:
		return bad("has an impossible length")
	case b[0] > cursorVersion:
		return bad("was made by a newer server")
	case b[0] == 0 || b[1]&^(cursorReverse|cursorLeased|cursorAny) != 0 || b[0] == 1 && b[1]&cursorLeased != 0:
		return bad("was not made by this cluster")
	}
	content, sum := b[:len(b)-cursorSum], binary.BigEndian.Uint32(b[len(b)-cursorSum:])
	if uint32(xxhash.Sum64(content)>>32) != sum {
		return bad("is damaged")
	}
	c := cursor{
		reverse:    b[1]&cursorReverse != 0,
		anyOrder:   b[1]&cursorAny != 0,
		collection: placement.CollectionID(binary.BigEndian.Uint32(b[2:])),
		time:       hlc.Timestamp(binary.BigEndian.Uint64(b[6:])),
	}
	rest := content[cursorHead:]
	for i, field := range []*string{&c.prefix, &c.after} {
		if len(rest) < 2 {
			return bad("is cut")
		}
		n := int(binary.BigEndian.Uint16(rest))
		if n > api.MaxIDBytes || n > len(rest)-2 || i == 0 && !utf8.Valid(rest[2:2+n]) {
			return bad("was not made by this cluster")
		}
		*field, rest = string(rest[2:2+n]), rest[2+n:]
	}
	if b[0] > 1 {
		if len(rest) < 8 {
			return bad("is cut")
		}
		if c.made, rest = hlc.Timestamp(binary.BigEndian.Uint64(rest)), rest[8:]; c.made == 0 {
			return bad("was not made by this cluster")
		}
	}
	if b[1]&cursorLeased != 0 && len(rest) >= cursorLease {
		copy(c.leased.reader[:], rest)
		c.leased.renewed = hlc.Timestamp(binary.BigEndian.Uint64(rest[16:]))
		c.leased.lasts = time.Duration(binary.BigEndian.Uint32(rest[24:])) * time.Second
		rest = rest[cursorLease:]
		if c.leased.reader == ([16]byte{}) {
			return bad("was not made by this cluster")
		}
	}
	if len(rest) != 0 || c.time == 0 || c.collection == 0 || c.after != "" && (doc.CheckID(c.after) != nil || !strings.HasPrefix(c.after, c.prefix)) {
		return bad("was not made by this cluster")
	}
	return c, nil
}

// findCursor is the position of a find:
//
//	f1 | hash of the query u64 | key length u32, sort key of the last document | a scan's cursor |
//	first 4 bytes of xxhash64 of the above
//
// From cluster level 5 on, it begins with f2, and has more fields before the checksum:
//
//	ID | ID length u8 | $$NOW as Unix milliseconds u64
type findCursor struct {
	query     uint64
	key       []byte
	scan      []byte // with the last document's ID
	id        string // see running.NewCursorID; empty: the cursor has the earlier format
	nowMillis int64  // 0: it has none
}

const (
	findCursorMark  = 0xf1
	namedCursorMark = 0xf2
	namedCursorTail = 1 + 8
	findCursorHead  = 1 + 8 + 4
)

func isFindCursor(b []byte) bool {
	return len(b) > 0 && (b[0] == findCursorMark || b[0] == namedCursorMark)
}

func (c findCursor) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{findCursorMark}, c.query)
	b = append(binary.BigEndian.AppendUint32(b, uint32(len(c.key))), c.key...)
	b = append(b, c.scan...)
	if c.id != "" {
		b[0] = namedCursorMark
		b = append(b, c.id...)
		b = append(b, byte(len(c.id)))
		b = binary.BigEndian.AppendUint64(b, uint64(c.nowMillis))
	}
	return binary.BigEndian.AppendUint32(b, uint32(xxhash.Sum64(b)>>32))
}

func decodeFindCursor(b []byte) (c findCursor, e *api.Error) {
	bad := func(why string) (findCursor, *api.Error) {
		return findCursor{}, api.Refuse(api.CodeBadCursor, "the cursor %s (start the query again without one)", why)
	}
	if len(b) < findCursorHead+cursorSum || !isFindCursor(b) {
		return bad("is not of a find")
	}
	content, sum := b[:len(b)-cursorSum], binary.BigEndian.Uint32(b[len(b)-cursorSum:])
	n := binary.BigEndian.Uint32(b[9:])
	if uint32(xxhash.Sum64(content)>>32) != sum || uint64(n) > uint64(len(content)-findCursorHead) {
		return bad("is damaged")
	}
	c.query, c.key = binary.BigEndian.Uint64(b[1:]), bytes.Clone(content[findCursorHead:findCursorHead+n])
	c.scan = content[findCursorHead+n:]
	if b[0] == findCursorMark {
		return c, nil
	}
	if end := len(c.scan) - namedCursorTail; end >= 0 && int(c.scan[end]) <= end {
		start := end - int(c.scan[end])
		c.id = string(c.scan[start:end])
		c.nowMillis = int64(binary.BigEndian.Uint64(c.scan[end+1:]))
		c.scan = c.scan[:start]
	}
	if !running.IsCursorID(c.id) || c.nowMillis < 0 {
		return bad("is damaged")
	}
	return c, nil
}

// PartitionCursor is the cursor of a scan that goes partition by partition, and continues after an ID at
// any timestamp. The caller retains the history, so the cursor claims a lease that needs no renewal yet.
func PartitionCursor(collection uint32, after string, at, now hlc.Timestamp) []byte {
	held := leased{reader: [16]byte{1}, renewed: now, lasts: maxLeaseTime}
	return cursor{collection: placement.CollectionID(collection), after: after, anyOrder: true, time: at, made: now, leased: held}.encode()
}
