package txn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

var (
	// ErrDamaged is returned for bytes that no version writes.
	ErrDamaged = field.ErrDamaged
	// ErrNewer is returned for bytes that a newer version wrote.
	ErrNewer = field.ErrNewer
)

// The encoding of a Part. The enclosing command or record has the format version.
//
//	if it has a principal: byMark uvarint, by
//	if it has a label: labelMark uvarint, label
//	if it has an order: orderMark uvarint, inserts uvarint, after u64;
//	                 each write then has a created offset uvarint before its ops
//	reads uvarint  | (collection uvarint, id, at u64) ...
//	ranges uvarint | (collection uvarint, prefix, from, to, at u64) ...
//	                 or, of an index (0, collection, index uvarint, traits u8, from, to, at u64) ...
//	writes uvarint | (collection uvarint, id, max bytes uvarint, ops uvarint,
//	                  (op u8, condition u8, if-version uvarint, body, fields by flag) ...) ...
//
// IDs and bodies are a length uvarint and their bytes.

// AppendPart appends a part.
func AppendPart(dst []byte, p *Part) []byte {
	dst = appendMarked(appendMarked(dst, byMark, string(p.By)), labelMark, p.Label)
	if p.Order.Inserts > 0 {
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, orderMark), uint64(p.Order.Inserts))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.Order.After))
	}
	dst = appendReads(dst, p.Reads)
	dst = appendRanges(dst, p.Ranges)
	dst = binary.AppendUvarint(dst, uint64(len(p.Writes)))
	for i := range p.Writes {
		w := &p.Writes[i]
		dst = binary.AppendUvarint(dst, uint64(w.Collection))
		dst = field.AppendBytes(dst, w.ID)
		dst = binary.AppendUvarint(dst, uint64(w.MaxBytes))
		if p.Order.Inserts > 0 {
			dst = binary.AppendUvarint(dst, uint64(w.CreatedOffset))
		}
		dst = binary.AppendUvarint(dst, uint64(len(w.Ops)))
		for j := range w.Ops {
			o := &w.Ops[j]
			flags := o.Cond
			if o.RestoreCreatedAt != 0 {
				flags |= flagRestored
			}
			if o.Order != 0 || o.Paths != "" {
				flags |= flagStatement
			}
			if o.Event {
				flags |= flagEvent
			}
			dst = append(dst, byte(o.Op), flags)
			dst = binary.AppendUvarint(dst, o.IfVersion)
			dst = field.AppendBytes(dst, o.Body)
			if o.RestoreCreatedAt != 0 {
				dst = binary.AppendUvarint(binary.AppendUvarint(dst, o.RestoreVersion), o.RestoreCreatedAt)
			}
			if flags&flagStatement != 0 {
				dst = field.AppendBytes(binary.AppendUvarint(dst, uint64(o.Order)), o.Paths)
			}
		}
	}
	return dst
}

// PartLen returns an upper bound of the bytes that AppendPart appends.
func PartLen(p *Part) int {
	n := 3*5 + 5 + len(p.By) + 5 + len(p.Label)
	if p.Order.Inserts > 0 {
		n += 2 + 5 + 8 + 3*len(p.Writes)
	}
	for i := range p.Reads {
		n += 5 + 3 + len(p.Reads[i].ID) + 8
	}
	for i := range p.Ranges {
		r := &p.Ranges[i]
		n += 5 + 8 + 3*3 + len(r.Prefix) + len(r.From) + len(r.To) + 8
		if r.Filter != "" {
			n += len(filterMark) + 3 + len(r.Filter)
		}
		if r.IsGroupWide() {
			n += len(groupMark) + 10 + 5
		}
	}
	for i := range p.Writes {
		w := &p.Writes[i]
		n += 5 + 3 + len(w.ID) + 5 + 3
		for j := range w.Ops {
			n += 2 + 10 + 5 + len(w.Ops[j].Body) + 5 + 2 + len(w.Ops[j].Paths)
			if w.Ops[j].RestoreCreatedAt != 0 {
				n += 2 * 10
			}
		}
	}
	return n
}

// These flags share a byte with an operation's conditions. They indicate which fields follow its body.
const (
	flagRestored  = 1 << 5 // a version and a creation time
	flagStatement = 1 << 4 // an order and paths
	flagEvent     = 1 << 3 // no field; the flag is Op.Event
)

// A mark introduces an optional field. It stands where the number of reads would, which is at most OldMaxItems.
const (
	byMark    = OldMaxItems + 1
	labelMark = OldMaxItems + 2
	orderMark = OldMaxItems + 3
	// manyMark is followed by a number of reads above OldMaxItems.
	manyMark = OldMaxItems + 4
)

func appendMarked(dst []byte, mark uint64, text string) []byte {
	if text == "" {
		return dst
	}
	return field.AppendBytes(binary.AppendUvarint(dst, mark), text)
}

// takeMark consumes a mark if it comes next.
func (r *Reader) takeMark(mark uint64) bool {
	if v, n := binary.Uvarint(r.B); n <= 0 || v != mark {
		return false
	}
	r.Uvarint()
	return true
}

func (r *Reader) marked(mark uint64, limit int) string {
	if !r.takeMark(mark) {
		return ""
	}
	text := r.Text(limit)
	if text == "" {
		r.Fail(errors.New("a mark without its field"))
	}
	return text
}

func appendReads(dst []byte, reads []Read) []byte {
	if len(reads) > OldMaxItems {
		dst = binary.AppendUvarint(dst, manyMark)
	}
	dst = binary.AppendUvarint(dst, uint64(len(reads)))
	for i := range reads {
		dst = binary.AppendUvarint(dst, uint64(reads[i].Collection))
		dst = field.AppendBytes(dst, reads[i].ID)
		dst = binary.BigEndian.AppendUint64(dst, uint64(reads[i].At))
	}
	return dst
}

// groupMark introduces Range.Group. It would otherwise begin a range of an index of collection 0, which does not exist.
var groupMark = []byte{0, 0}

// filterMark introduces Range.Filter. It would otherwise begin a range of index 0, which does not exist.
var filterMark = []byte{0, 1, 0}

func appendRanges(dst []byte, ranges []Range) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(ranges)))
	for i := range ranges {
		r := &ranges[i]
		if r.Index != 0 {
			dst = append(dst, 0) // no collection has this number
			dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(r.Collection)), uint64(r.Index))
			dst = field.AppendBytes(field.AppendBytes(append(dst, r.Traits), r.From), r.To)
			dst = binary.BigEndian.AppendUint64(dst, uint64(r.At))
			continue
		}
		if r.Filter != "" {
			dst = field.AppendBytes(append(dst, filterMark...), r.Filter)
		}
		if r.IsGroupWide() {
			dst = append(dst, groupMark...)
			dst = binary.AppendUvarint(dst, uint64(r.Group.Epoch))
			dst = binary.AppendUvarint(dst, uint64(r.Group.Partitions))
		}
		dst = binary.AppendUvarint(dst, uint64(r.Collection))
		dst = field.AppendBytes(dst, r.Prefix)
		dst = field.AppendBytes(dst, r.From)
		dst = field.AppendBytes(dst, r.To)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.At))
	}
	return dst
}

// MaxIndexKey bounds the keys of an index's range.
const MaxIndexKey = 2 << 10

// AppendID appends an ID: time u64, random 16.
func AppendID(dst []byte, id ID) []byte {
	dst = binary.BigEndian.AppendUint64(dst, id.Time)
	return append(dst, id.Random[:]...)
}

// IDLen is an ID's length in bytes.
const IDLen = 8 + 16

// Reader extends field.Reader with the types of this package.
type Reader struct{ field.Reader }

// NewReader reads b.
func NewReader(b []byte) Reader { return Reader{field.Reader{B: b}} }

// Time reads a timestamp.
func (r *Reader) Time() hlc.Timestamp { return hlc.Timestamp(r.U64()) }

// ID reads a transaction's ID.
func (r *Reader) ID() (id ID) {
	id.Time = r.U64()
	copy(id.Random[:], r.Take(len(id.Random)))
	return id
}

// Partitions reads a list of partitions.
func (r *Reader) Partitions() []placement.PartitionID {
	n := r.Count(1, MaxParticipants)
	if n == 0 {
		return nil
	}
	ps := make([]placement.PartitionID, 0, n)
	for range n {
		ps = append(ps, placement.PartitionID(r.Uvarint32()))
	}
	return ps
}

// AppendPartitions appends a list of partitions.
func AppendPartitions(dst []byte, ps []placement.PartitionID) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(ps)))
	for _, p := range ps {
		dst = binary.AppendUvarint(dst, uint64(p))
	}
	return dst
}

func (r *Reader) reads(buffer []Read) []Read {
	many := r.takeMark(manyMark)
	n := r.Count(1+1+8, MaxItems)
	if many != (n > OldMaxItems) {
		r.Fail(fmt.Errorf("%d reads in the wrong form", n))
		return nil
	}
	if n == 0 {
		return nil
	}
	reads := slices.Grow(buffer[:0], n)
	for range n {
		reads = append(reads, Read{Collection: placement.CollectionID(r.Uvarint32()), ID: r.Text(api.MaxIDBytes), At: r.Time()})
	}
	return reads
}

func (r *Reader) ranges() []Range {
	n := r.Count(1+3+8, MaxItems)
	if n == 0 {
		return nil
	}
	ranges := make([]Range, 0, n)
	for range n {
		filter := r.filter()
		group := r.groupPartitions()
		c := placement.CollectionID(r.Uvarint32())
		if c == 0 && group == (GroupPartitions{}) && filter == "" {
			keys := Range{
				Collection: placement.CollectionID(r.Uvarint32()), Index: placement.IndexID(r.Uvarint32()), Traits: r.U8(),
				From: r.Text(MaxIndexKey), To: r.Text(MaxIndexKey), At: r.Time(),
			}
			if keys.Index == 0 {
				r.Fail(errors.New("an index range without an index"))
			}
			ranges = append(ranges, keys)
			continue
		}
		ranges = append(ranges, Range{
			Collection: c, Prefix: r.Text(api.MaxIDBytes), From: r.Text(api.MaxIDBytes), To: r.Text(api.MaxIDBytes), At: r.Time(),
			Group: group, Filter: filter,
		})
	}
	return ranges
}

// filter reads Range.Filter, if it comes next.
func (r *Reader) filter() string {
	if !bytes.HasPrefix(r.B, filterMark) {
		return ""
	}
	r.Take(len(filterMark))
	filter := r.Text(MaxFilterBytes)
	if filter == "" {
		r.Fail(errors.New("a range with an empty filter"))
	}
	return filter
}

// groupPartitions reads Range.Group, if it comes next.
func (r *Reader) groupPartitions() GroupPartitions {
	if !bytes.HasPrefix(r.B, groupMark) {
		return GroupPartitions{}
	}
	r.Take(len(groupMark))
	s := GroupPartitions{Epoch: placement.Epoch(r.Uvarint()), Partitions: r.Uvarint32()}
	if s.Partitions == 0 {
		r.Fail(errors.New("a range of a group without partitions"))
	}
	return s
}

// Check rejects a part that could be encoded but not decoded.
func (p *Part) Check() error {
	if n := max(len(p.Reads), len(p.Ranges), len(p.Writes)); n > MaxItems {
		return fmt.Errorf("a transaction's part has %d documents or ranges, at most %d are possible", n, MaxItems)
	}
	if len(p.Label) > api.MaxLabelBytes {
		return fmt.Errorf("a transaction's label has %d bytes, at most %d are possible", len(p.Label), api.MaxLabelBytes)
	}
	for i := range p.Writes {
		if n := len(p.Writes[i].Ops); n == 0 || n > MaxOps {
			return fmt.Errorf("a transaction has %d operations on one document or value, 1 to %d are possible", n, MaxOps)
		}
		if slices.ContainsFunc(p.Writes[i].Ops, func(o Op) bool { return len(o.Paths) > api.MaxPathsBytes }) {
			return fmt.Errorf("the paths of an update have more than %d bytes", api.MaxPathsBytes)
		}
	}
	return nil
}

// Part reads a part.
func (r *Reader) Part() (p Part) {
	p.By, p.Label = audit.By(r.marked(byMark, audit.MaxBy)), r.marked(labelMark, api.MaxLabelBytes)
	if r.takeMark(orderMark) {
		if p.Order = (Order{r.Uvarint32(), r.Time()}); p.Order.Inserts == 0 || p.Order.Inserts > MaxItems {
			r.Fail(fmt.Errorf("an order of %d inserts", p.Order.Inserts))
		}
	}
	p.Reads = r.reads(nil)
	p.Ranges = r.ranges()
	n := r.Count(1+1+1+1, MaxItems)
	if n == 0 {
		return p
	}
	p.Writes = make([]Write, 0, n)
	for range n {
		w := Write{Collection: placement.CollectionID(r.Uvarint32()), ID: r.Text(api.MaxIDBytes), MaxBytes: r.Uvarint32()}
		if p.Order.Inserts > 0 {
			if w.CreatedOffset = r.Uvarint32(); w.CreatedOffset >= p.Order.Inserts {
				r.Fail(errors.New("a position outside the transaction's order"))
			}
		}
		ops := r.Count(1+1+1+1, MaxOps)
		if ops == 0 {
			r.Fail(errors.New("a write without an operation"))
			return p
		}
		w.Ops = make([]Op, 0, ops)
		for range ops {
			o := Op{Op: api.WriteOp(r.U8()), Cond: r.U8(), IfVersion: r.Uvarint(), Body: r.Bytes(api.MaxFrameBytes)}
			o.Event, o.Cond = o.Cond&flagEvent != 0, o.Cond&^flagEvent
			if o.Cond&flagRestored != 0 {
				o.Cond &^= flagRestored
				if o.RestoreVersion, o.RestoreCreatedAt = r.Uvarint(), r.Uvarint(); o.RestoreCreatedAt == 0 {
					r.Fail(errors.New("a restored document without a creation time"))
				}
			}
			if o.Cond&flagStatement != 0 {
				o.Cond &^= flagStatement
				if o.Order, o.Paths = r.Uvarint32(), r.Text(api.MaxPathsBytes); o.Order == 0 && o.Paths == "" {
					r.Fail(errors.New("a statement without an order or paths"))
				}
			}
			if o.Op == 0 || o.Op > api.OpDelete || o.Cond&^(api.CondAbsent|api.CondPresent) != 0 {
				r.Stop(fmt.Errorf("operation %d with conditions %#x: %w", o.Op, o.Cond, ErrNewer))
			}
			w.Ops = append(w.Ops, o)
		}
		p.Writes = append(p.Writes, w)
	}
	return p
}
