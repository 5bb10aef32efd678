// Package field decodes binary records: log entries, stored rows, and messages between nodes. They are encoded by
// appending, with package encoding/binary and AppendBytes.
package field

import (
	"encoding/binary"
	"errors"
	"fmt"
	"unsafe"
)

var (
	// ErrDamaged: bytes that no version wrote.
	ErrDamaged = errors.New("damaged")
	// ErrNewer: written by a newer version of the program. Nothing is damaged,
	// but this program must not touch it.
	ErrNewer = errors.New("written by a newer version")

	errShort  = errors.New("it ends too soon")
	errNumber = errors.New("bad number")
	errLarge  = errors.New("number too large")
)

// Damage is an ErrDamaged with details: Err is the defect, found Left bytes before the end of the record.
type Damage struct {
	Err  error
	Left int
}

func (d *Damage) Error() string { return d.Err.Error() + ": " + ErrDamaged.Error() }

// Is makes a Damage match ErrDamaged.
func (d *Damage) Is(target error) bool { return target == ErrDamaged }

// Unwrap returns Err.
func (d *Damage) Unwrap() error { return d.Err }

// AppendBytes appends bytes or a string, prefixed by the length as a uvarint.
func AppendBytes[T ~string | ~[]byte](dst []byte, s T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

// Reader consumes fields from the front of B. After the first failure B is empty and every field is zero, so callers
// check for an error once, at the end. Results share B's memory. Fixed-size integers are big-endian.
type Reader struct {
	B   []byte
	err error
}

// Err returns the first failure.
func (r *Reader) Err() error { return r.err }

// End returns the first failure, or an error if bytes remain.
func (r *Reader) End() error {
	if r.err == nil && len(r.B) != 0 {
		r.Fail(fmt.Errorf("%d bytes after its end", len(r.B)))
	}
	return r.err
}

// Fail stops the reader with a Damage that wraps err.
func (r *Reader) Fail(err error) {
	if r.err == nil {
		r.Stop(&Damage{err, len(r.B)})
	}
}

// Stop stops the reader with any other error, usually ErrNewer. A nil error has no effect.
func (r *Reader) Stop(err error) {
	if r.err == nil && err != nil {
		r.err, r.B = err, nil
	}
}

// Take reads n bytes.
func (r *Reader) Take(n int) []byte {
	if n > len(r.B) {
		r.Fail(errShort)
		return nil
	}
	v := r.B[:n:n]
	r.B = r.B[n:]
	return v
}

// U8 reads a byte.
func (r *Reader) U8() byte {
	if len(r.B) < 1 {
		r.Fail(errShort)
		return 0
	}
	v := r.B[0]
	r.B = r.B[1:]
	return v
}

// U32 reads four bytes.
func (r *Reader) U32() uint32 {
	if len(r.B) < 4 {
		r.Fail(errShort)
		return 0
	}
	v := binary.BigEndian.Uint32(r.B)
	r.B = r.B[4:]
	return v
}

// U64 reads eight bytes.
func (r *Reader) U64() uint64 {
	if len(r.B) < 8 {
		r.Fail(errShort)
		return 0
	}
	v := binary.BigEndian.Uint64(r.B)
	r.B = r.B[8:]
	return v
}

// Uvarint reads a number. It accepts only the shortest form, so that a record has one encoding.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.B)
	if n <= 0 || n > 1 && r.B[n-1] == 0 {
		r.Fail(errNumber)
		return 0
	}
	r.B = r.B[n:]
	return v
}

// Uvarint32 reads a number of 32 bits.
func (r *Reader) Uvarint32() uint32 {
	v := r.Uvarint()
	if v > 1<<32-1 {
		r.Fail(errLarge)
		return 0
	}
	return uint32(v)
}

// Count reads the number of following items, each of at least size bytes. It fails if the number exceeds limit or the
// remaining bytes, so the caller may safely allocate that many.
func (r *Reader) Count(size, limit int) int {
	n := r.Uvarint()
	if n > uint64(min(limit, len(r.B)/size)) {
		r.Fail(errLarge)
		return 0
	}
	return int(n)
}

// Bytes reads what AppendBytes wrote, at most limit bytes. It returns nil for an empty value.
func (r *Reader) Bytes(limit int) []byte {
	n := r.Uvarint()
	if n == 0 {
		return nil
	}
	if n > uint64(limit) {
		r.Fail(errLarge)
		return nil
	}
	return r.Take(int(n))
}

// Text is Bytes as a string.
func (r *Reader) Text(limit int) string {
	b := r.Bytes(limit)
	return unsafe.String(unsafe.SliceData(b), len(b))
}
