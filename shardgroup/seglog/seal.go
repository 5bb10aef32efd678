package seglog

import (
	"encoding/binary"
	"fmt"

	"github.com/impossibledb/idb/fsm/crypt"
)

// In an encrypted segment, each entry's payload and each set's value is sealed by itself, so that one entry
// can be read without its batch. Lengths and checksums are those of the sealed bytes. The start of the record,
// up to its length, is authenticated with them.
const (
	entryContext = 1 + 4 + 8
	setContext   = 1 + 1 + 4
)

func (s *segment) key() crypt.KeyID {
	if s.cipher == nil {
		return crypt.Plain
	}
	return s.cipher.Key
}

// sealedBytes returns by how many bytes a body grows when it is sealed.
func sealedBytes(body []byte) (n int) {
	for at := 0; at < len(body); {
		r, _ := decodeRecord(body, at) // this process has encoded it
		if r.kind == recEntry || r.kind == recRelocated || r.kind == recSet {
			n += crypt.Overhead
		}
		at += r.len
	}
	return n
}

// appendSealed appends the encrypted form of a body.
func appendSealed(b []byte, c *crypt.Cipher, body []byte) []byte {
	for at := 0; at < len(body); {
		r, _ := decodeRecord(body, at)
		plain, start := body[at:at+r.len], len(b)
		switch r.kind {
		case recEntry, recRelocated:
			b = c.Seal(append(b, plain[:entryHeader]...), plain[entryHeader:], plain[:entryContext])
			finishEntry(b, start)
		case recSet:
			b = binary.BigEndian.AppendUint32(append(b, plain[:setContext]...), uint32(len(r.value)+crypt.Overhead))
			b = c.Seal(b, r.value, plain[:setContext])
		default:
			b = append(b, plain...)
		}
		at += r.len
	}
	return b
}

// open returns the plaintext of a record's payload or value.
func (s *segment) open(stored, context []byte) ([]byte, error) {
	if s.cipher == nil {
		return stored, nil
	}
	plain, err := s.cipher.Open(stored, context)
	if err != nil {
		return nil, fmt.Errorf("an encrypted record is %w", ErrDamaged)
	}
	return plain, nil
}
