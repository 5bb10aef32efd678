package api

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/tinylib/msgp/msgp"

	"github.com/impossibledb/idb/client/doc"
)

// maxExpansion bounds the memory of a list for each byte of the message.
const maxExpansion = 288

// maxListed bounds the lists that are not tagged "items": nodes, groups, partitions.
const maxListed = 1 << 16

// maxCatalogItems bounds the lists that are tagged "catalog": all collections, views and retained collections.
const maxCatalogItems = 1 << 17

// reader reads the fields of nested arrays from a body, for the generated decoders. A read returns
// zero if the open array has no more fields, and after the first error. Strings and bytes point into
// the body.
type reader struct {
	b       []byte
	left    uint32 // fields left in the open array
	entries uint32 // of all lists so far
	err     error
}

// newReader starts at a body: one field that is not in an array.
func newReader(body []byte) reader { return reader{b: body, left: 1} }

func (r *reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.left, r.b = 0, nil
}

// wrongType fails because the next value is not what the schema expects.
func (r *reader) wrongType(want string) {
	r.fail(fmt.Errorf("%s where %s should be", msgp.NextType(r.b), want))
}

// next reports whether there is a field to read, and counts it.
func (r *reader) next() bool {
	if r.left == 0 {
		return false
	}
	r.left--
	return true
}

// peek is the first byte of the next value, or one that begins no value.
func (r *reader) peek() byte {
	if len(r.b) == 0 {
		return 0xc1
	}
	return r.b[0]
}

// open enters the array in the next field; a missing one is empty. It returns the argument for close.
func (r *reader) open() (outer uint32) {
	if !r.next() {
		return 0
	}
	n, rest, err := msgp.ReadArrayHeaderBytes(r.b)
	if err != nil {
		r.wrongType("an array")
		return 0
	}
	outer, r.left, r.b = r.left, n, rest
	return outer
}

// close skips the unknown fields of the open array, and leaves it.
func (r *reader) close(outer uint32) {
	for r.left > 0 {
		r.document()
	}
	if r.err == nil {
		r.left = outer
	}
}

// openList enters the list in the next field and sizes *list for its entries, in old's memory if that
// is enough. It checks the bounds first. If there are no entries, *list is nil and the list is closed.
func openList[T any](r *reader, list *[]T, old []T, what string, limit uint32) (outer uint32) {
	outer = r.open()
	if r.entries += r.left; r.left > limit {
		r.fail(Refuse(CodeTooManyItems, "message: %d %s, at most %d in one request (send several)", r.left, what, limit))
	} else if r.entries > MaxElements { // lists of lists are small in a frame and large in memory
		r.fail(Refuse(CodeTooManyItems, "message: more than %d entries in its lists (send several smaller requests)", MaxElements))
	} else if uint64(r.left)*uint64(unsafe.Sizeof(*new(T))) > maxExpansion*uint64(len(r.b))+4096 {
		r.fail(Refuse(CodeBadRequest, "message: its %s are too short to be valid", what))
	}
	switch n := int(r.left); {
	case n == 0:
		*list = nil
		r.close(outer)
	case n <= cap(old):
		*list = old[:n]
	default:
		*list = make([]T, n)
	}
	return outer
}

// skipNil reports whether the next field is nil or missing, and skips it then.
func (r *reader) skipNil() bool {
	if r.left > 0 && r.peek() != 0xc0 {
		return false
	}
	if r.next() {
		r.b = r.b[1:]
	}
	return true
}

func (r *reader) uint64() uint64 {
	if !r.next() {
		return 0
	}
	if c := r.peek(); c < 0x80 {
		r.b = r.b[1:]
		return uint64(c)
	}
	v, rest, err := msgp.ReadUint64Bytes(r.b)
	if err == nil {
		r.b = rest
		return v
	}
	if negative, _, err := msgp.ReadInt64Bytes(r.b); err == nil {
		r.fail(fmt.Errorf("%d is below zero", negative))
	}
	r.wrongType("a number")
	return 0
}

func (r *reader) uint(bits uint8) uint64 {
	v := r.uint64()
	if v>>bits != 0 {
		r.fail(fmt.Errorf("%d does not fit %d bits", v, bits))
		return 0
	}
	return v
}

func (r *reader) uint32() uint32 { return uint32(r.uint(32)) }
func (r *reader) uint16() uint16 { return uint16(r.uint(16)) }
func (r *reader) uint8() uint8   { return uint8(r.uint(8)) }

func (r *reader) int64() int64 {
	zigzag := r.uint64()
	return int64(zigzag>>1) ^ -int64(zigzag&1)
}

func (r *reader) bool() bool {
	if !r.next() {
		return false
	}
	c := r.peek()
	if c != 0xc2 && c != 0xc3 {
		r.wrongType("a bool")
		return false
	}
	r.b = r.b[1:]
	return c == 0xc3
}

func (r *reader) string() string {
	if !r.next() {
		return ""
	}
	v, rest, err := msgp.ReadStringZC(r.b)
	if err != nil {
		r.wrongType("a string")
		return ""
	}
	r.b = rest
	return unsafe.String(unsafe.SliceData(v), len(v))
}

// id reads a document ID. It checks only that an ID sent as bytes is a typed one.
func (r *reader) id() string {
	if c := r.peek(); r.left == 0 || c < 0xc4 || c > 0xc6 {
		return r.string()
	}
	b := r.bytes()
	id := unsafe.String(unsafe.SliceData(b), len(b))
	if r.err == nil && !doc.IsTypedID(id) {
		r.fail(errors.New("bytes where a document's ID should be: a string is one as it is, any other ID begins with f8"))
		return ""
	}
	return id
}

// bytes reads a bin field; an empty one is nil.
func (r *reader) bytes() []byte {
	if !r.next() {
		return nil
	}
	v, rest, err := msgp.ReadBytesZC(r.b)
	if err != nil {
		r.wrongType("bytes")
		return nil
	}
	r.b = rest
	if len(v) == 0 {
		return nil
	}
	return v[:len(v):len(v)]
}

// fixedBytes fills dst from a bin field of the same length, or with zeros from an empty one.
func (r *reader) fixedBytes(dst []byte, what string) {
	switch v := r.bytes(); len(v) {
	case len(dst):
		copy(dst, v)
	case 0:
		clear(dst)
	default:
		r.fail(fmt.Errorf("expected %d %s bytes, found %d", len(dst), what, len(v)))
	}
}

// document cuts out one whole value of any type; msgpack's nil is nil.
func (r *reader) document() []byte {
	if !r.next() {
		return nil
	}
	n := skip(r.b)
	if n < 0 {
		r.fail(errors.New("a value is truncated"))
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	if v[0] == 0xc0 {
		return nil
	}
	return v
}
