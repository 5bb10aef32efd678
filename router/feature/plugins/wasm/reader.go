package wasm

import (
	"encoding/binary"
	"math"
)

// reader reads the binary format of WebAssembly. The first error is kept, and ends the input.
type reader struct {
	rest []byte
	err  error
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = errorf(Invalid, format, args...)
	}
	r.rest = nil
}

func (r *reader) unsupported(feature string) {
	r.fail("the module uses %s, which plugins cannot use", feature)
}

func (r *reader) take(n int) []byte {
	if n > len(r.rest) {
		r.fail("the module is truncated")
		return nil
	}
	b := r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

func (r *reader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

// integer returns the bytes of an LEB128 number.
func (r *reader) integer(maxBytes int) []byte {
	for i, b := range r.rest[:min(maxBytes, len(r.rest))] {
		if b < 0x80 {
			return r.take(i + 1)
		}
	}
	r.fail("the module has a malformed number")
	return nil
}

func (r *reader) uint() int {
	v, _ := binary.Uvarint(r.integer(5))
	if v > math.MaxUint32 {
		r.fail("the module has a malformed number")
		return 0
	}
	return int(v)
}

// atMost reads a number that has a limit.
func (r *reader) atMost(limit int, what string) int {
	n := r.uint()
	if n > limit {
		r.fail("the module has %d %s; the limit is %d", n, what, limit)
		return 0
	}
	return n
}

// count reads the length of a list, whose entries have at least one byte each.
func (r *reader) count(limit int, what string) int {
	n := r.atMost(limit, what)
	if n > len(r.rest) {
		r.fail("the module is truncated")
		return 0
	}
	return n
}

// index reads an index into a list of n entries.
func (r *reader) index(n int, what string) int {
	i := r.uint()
	if i >= n {
		r.fail("the module refers to %s %d, which does not exist", what, i)
		return 0
	}
	return i
}

func (r *reader) bytes() []byte { return r.take(r.uint()) }

// within runs read on the next part that has a length prefix. It must read the whole part.
func (r *reader) within(read func()) {
	part := r.bytes()
	after := r.rest
	r.rest = part
	if r.err == nil {
		read()
	}
	if len(r.rest) > 0 {
		r.fail("the module has a section or function with trailing bytes")
	}
	if r.err == nil {
		r.rest = after
	}
}

// Value types.
const (
	typeI32  = 0x7f
	typeI64  = 0x7e
	typeF64  = 0x7c
	typeV128 = 0x7b
	typeFunc = 0x70
	typeNone = 0x40 // of a block
)

func (r *reader) valueType() byte {
	t := r.byte()
	switch {
	case t == typeV128:
		r.unsupported("SIMD")
	case t < typeF64 || t > typeI32:
		r.unsupported("reference types")
	}
	return t
}

func appendUint(dst []byte, v int) []byte { return binary.AppendUvarint(dst, uint64(v)) }

func appendBytes(dst, b []byte) []byte { return append(appendUint(dst, len(b)), b...) }

// appendConst appends i32.const with a value that is not negative.
func appendConst(dst []byte, v int) []byte {
	dst = append(dst, opI32Const)
	for ; v >= 0x40; v >>= 7 {
		dst = append(dst, byte(v)|0x80)
	}
	return append(dst, byte(v))
}
