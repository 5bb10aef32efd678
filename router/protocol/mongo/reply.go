package mongo

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/memory"
)

// reply is an answer, written as BSON while the command runs. Drivers of typed
// languages insist on the width of some numbers, so each has its method.
type reply struct {
	b    []byte
	open []int // where the lengths of the open documents are

	pool    *memory.Pool // nil: a batch is not charged
	granted int64        // of the pool
}

// smallBatch is the size up to which a batch is not charged.
const smallBatch = 256 << 10

// fits reports whether a batch may have a size. While the node is short of memory, batches get smaller.
func (r *reply) fits(bytes int) bool {
	if bytes <= smallBatch || r.pool == nil {
		return bytes <= maxBatchBytes
	}
	if r.granted == 0 {
		r.granted = r.pool.Grant(maxBatchBytes, smallBatch)
	}
	return int64(bytes) <= r.granted
}

// reserve makes room for a document of about some bytes. append alone would copy a large batch five times.
func (r *reply) reserve(bytes int) {
	needed := bytes + bytes/2 + 64
	if cap(r.b)-len(r.b) >= needed {
		return
	}
	most := smallBatch
	if r.pool == nil || r.granted > 0 {
		most = int(cmp.Or(r.granted, maxBatchBytes))
	}
	if spare, ok := r.spareBuffer(); ok && cap(*spare) >= len(r.b)+needed {
		r.b = append((*spare)[:0], r.b...)
		return
	}
	r.b = slices.Grow(r.b, max(needed, min(3*len(r.b), most+needed-len(r.b))))
}

// spareBuffer returns one if the reply is charged for a batch of any size.
func (r *reply) spareBuffer() (*[]byte, bool) {
	if r.granted < maxBatchBytes {
		return nil, false
	}
	return spareBuffers.take()
}

// release ends a reply that was sent.
func (r *reply) release() {
	if r.granted == maxBatchBytes && cap(r.b) > smallBatch && cap(r.b) <= maxBatchBytes+maxBatchBytes/4 {
		spareBuffers.put(new(r.b))
	}
	if r.granted > 0 {
		r.pool.Release(r.granted)
	}
}

// begin starts the answer itself.
func (r *reply) begin() {
	r.open = append(r.open, len(r.b))
	r.b = append(r.b, 0, 0, 0, 0)
}

// end closes the innermost document or array.
func (r *reply) end() {
	at := r.open[len(r.open)-1]
	r.open = r.open[:len(r.open)-1]
	r.b = append(r.b, 0)
	binary.LittleEndian.PutUint32(r.b[at:], uint32(len(r.b)-at))
}

func (r *reply) name(kind byte, name string) {
	r.b = append(append(append(r.b, kind), name...), 0)
}

func (r *reply) document(name string) { r.name(0x03, name); r.begin() }
func (r *reply) array(name string)    { r.name(0x04, name); r.begin() }

func (r *reply) double(name string, v float64) {
	r.name(0x01, name)
	r.b = binary.LittleEndian.AppendUint64(r.b, math.Float64bits(v))
}

func (r *reply) string(name, v string) {
	r.name(0x02, name)
	r.b = binary.LittleEndian.AppendUint32(r.b, uint32(len(v)+1))
	r.b = append(append(r.b, v...), 0)
}

// strings writes an array of strings.
func (r *reply) strings(name string, values ...string) {
	r.array(name)
	for i, v := range values {
		r.string(itoa(i), v)
	}
	r.end()
}

func (r *reply) int32(name string, v int) {
	r.name(0x10, name)
	r.b = binary.LittleEndian.AppendUint32(r.b, uint32(int32(v)))
}

func (r *reply) int64(name string, v int64) {
	r.name(0x12, name)
	r.b = binary.LittleEndian.AppendUint64(r.b, uint64(v))
}

// count is a number of documents: 32 bits where they are enough, as MongoDB has it.
func (r *reply) count(name string, n uint64) {
	if n <= math.MaxInt32 {
		r.int32(name, int(n))
		return
	}
	r.int64(name, int64(min(n, math.MaxInt64)))
}

func (r *reply) bool(name string, v bool) {
	r.name(0x08, name)
	r.b = append(r.b, router.BoolByte(v))
}

func (r *reply) binary(name string, v []byte) {
	r.name(0x05, name)
	r.b = binary.LittleEndian.AppendUint32(r.b, uint32(len(v)))
	r.b = append(append(r.b, 0), v...)
}

func (r *reply) null(name string) { r.name(0x0a, name) }

func (r *reply) date(name string, millis int64) {
	r.name(0x09, name)
	r.b = binary.LittleEndian.AppendUint64(r.b, uint64(millis))
}

func (r *reply) timestamp(name string, t doc.MongoTime) {
	r.name(0x11, name)
	r.b = binary.LittleEndian.AppendUint32(r.b, t.Counter)
	r.b = binary.LittleEndian.AppendUint32(r.b, t.Seconds)
}

func (r *reply) objectID(name string, id doc.ObjectID) {
	r.name(0x07, name)
	r.b = append(r.b, id[:]...)
}

// value writes any value.
func (r *reply) value(name string, v doc.Raw) error {
	if v.Kind() == doc.KindMap {
		r.name(0x03, name)
		return r.raw(v)
	}
	// A map around it is BSON's only way to have a value.
	start := len(r.b)
	if err := r.raw(append(doc.AppendString(doc.AppendMapHead(nil, 1), name), v...)); err != nil {
		return err
	}
	r.b = append(r.b[:start], r.b[start+4:len(r.b)-1]...)
	return nil
}

// raw appends a document without a name.
func (r *reply) raw(v doc.Raw) (err error) {
	r.b, err = bson.Append(r.b, v, bson.Options{CutTimes: true})
	return err
}

// undo takes back what was written since mark.
func (r *reply) undo(m mark) { r.b, r.open = r.b[:m.size], r.open[:m.open] }

// mark is a place in a reply.
type mark struct{ size, open int }

func (r *reply) mark() mark { return mark{len(r.b), len(r.open)} }
