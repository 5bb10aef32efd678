package dataset

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"unicode"
)

// dump reads BSON documents that follow one another:
//
//	| length u32, little-endian, itself included | elements | 00 | next document …
type dump struct {
	r     *bufio.Reader
	max   int
	count int
	buf   []byte
}

// leastBSON is the size of an empty document.
const leastBSON = 5

// isBSON says that a file begins with a BSON document: a length, the type of an
// element, and its name. No text does. The last byte of a length up to 64 MiB is
// 3 at most, and where UTF-16 has a line end in place of the type, the zero behind
// it leaves no name.
func isBSON(head []byte) bool {
	if len(head) < leastBSON || markOf(head) != "" {
		return false
	}
	n := int(binary.LittleEndian.Uint32(head))
	if n < leastBSON || n > 64<<20 || n <= len(head) && head[n-1] != 0 {
		return false
	}
	if n == leastBSON {
		return true
	}
	kind := head[4]
	name, _, ended := bytes.Cut(head[5:min(len(head), n)], []byte{0})
	known := kind > 0 && kind <= 0x13 || kind == 0x7f || kind == 0xff
	return known && ended && len(name) > 0 && bytes.IndexFunc(name, unicode.IsControl) < 0
}

func (d *dump) next() (Record, error) {
	d.count++
	head, err := d.r.Peek(4)
	if err == io.EOF && len(head) == 0 {
		return Record{}, io.EOF
	}
	cut := fmt.Errorf("document %d is not complete: the file ends early", d.count)
	if err != nil {
		if err == io.EOF {
			err = cut
		}
		return Record{}, err
	}
	n := int(binary.LittleEndian.Uint32(head))
	if n < leastBSON || n > d.max {
		return Record{}, fmt.Errorf("no BSON document begins where number %d is expected (is the file damaged?)", d.count)
	}
	// The length may be wrong: memory is taken for what is there.
	d.buf = d.buf[:0]
	for len(d.buf) < n {
		part := min(n-len(d.buf), sampleBytes)
		at := len(d.buf)
		d.buf = append(d.buf, make([]byte, part)...)
		if _, err := io.ReadFull(d.r, d.buf[at:]); err == io.EOF || err == io.ErrUnexpectedEOF {
			return Record{}, cut
		} else if err != nil {
			return Record{}, err
		}
	}
	return Record{Line: d.count, BSON: d.buf}, nil
}
