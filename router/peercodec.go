package router

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/txn"
)

// Message is a request or response between nodes in the varint format. Its Fields method is its schema:
// it visits the fields in order, and the Codec writes or reads each one. A decoder rejects trailing
// bytes, so a released message cannot grow without a new cluster level.
type Message interface{ Fields(*Codec) }

// Codec encodes or decodes one Message. After the first error, every field decodes as zero.
type Codec struct {
	decoding bool
	out      []byte
	in       txn.Reader // also keeps the error of an encoder
}

// Encode returns m's encoding. It fails only for commands that do not fit a log entry.
func Encode(m Message) ([]byte, error) {
	c := Codec{out: make([]byte, 0, 64)}
	m.Fields(&c)
	return c.out, c.in.Err()
}

// Decode fills m from body. Strings and bytes point into body.
func Decode(body []byte, m Message) error {
	c := Codec{decoding: true, in: txn.NewReader(body)}
	m.Fields(&c)
	return c.in.End()
}

// Reject fails the message.
func (c *Codec) Reject(format string, args ...any) { c.in.Fail(fmt.Errorf(format, args...)) }

// Version visits the byte PeerVersion.
func (c *Codec) Version() {
	version := byte(PeerVersion)
	if Byte(c, &version); version != PeerVersion {
		c.Reject("version %d", version)
	}
}

// Trailer visits a flag and the optional fields that end a message. They are encoded only if present reports that
// they have a value, so a decoder rejects a trailer without one.
func (c *Codec) Trailer(present func() bool, fields func()) {
	if c.decoding && len(c.in.B) == 0 || !c.decoding && !present() {
		return
	}
	flag := true
	Bool(c, &flag)
	if flag {
		fields()
	}
	if !flag || !present() {
		c.Reject("an empty trailer")
	}
}

// Byte visits one byte.
func Byte[T ~uint8](c *Codec, v *T) {
	if c.decoding {
		*v = T(c.in.U8())
	} else {
		c.out = append(c.out, byte(*v))
	}
}

// Bool visits a byte that is 0 or 1.
func Bool(c *Codec, v *bool) {
	b := BoolByte(*v)
	if Byte(c, &b); b > 1 {
		c.Reject("%d is not a boolean", b)
	} else if c.decoding {
		*v = b == 1
	}
}

// Uvarint visits an unsigned varint.
func Uvarint[T ~uint32 | ~uint64](c *Codec, v *T) {
	if !c.decoding {
		c.out = binary.AppendUvarint(c.out, uint64(*v))
		return
	}
	n := c.in.Uvarint()
	if *v = T(n); uint64(*v) != n {
		c.Reject("%d does not fit 32 bits", n)
	}
}

// Fixed64 visits a number of eight bytes, big-endian.
func Fixed64[T ~uint64](c *Codec, v *T) {
	if c.decoding {
		*v = T(c.in.U64())
	} else {
		c.out = binary.BigEndian.AppendUint64(c.out, uint64(*v))
	}
}

// Array visits the bytes of an array, without a length.
func Array(c *Codec, v []byte) {
	if c.decoding {
		copy(v, c.in.Take(len(v)))
	} else {
		c.out = append(c.out, v...)
	}
}

// Bytes visits at most limit bytes, after their length.
func Bytes(c *Codec, v *[]byte, limit int) {
	Custom(c, v, func(dst []byte, v *[]byte) []byte { return field.AppendBytes(dst, *v) }, func(r *txn.Reader) []byte { return r.Bytes(limit) })
}

// Text is Bytes for a string. An encoder truncates it to limit.
func Text(c *Codec, v *string, limit int) {
	if c.decoding {
		*v = c.in.Text(limit)
	} else {
		c.out = field.AppendBytes(c.out, (*v)[:min(len(*v), limit)])
	}
}

// TxnID visits a transaction's ID.
func TxnID(c *Codec, id *txn.ID) {
	Fixed64(c, &id.Time)
	Array(c, id.Random[:])
}

// List visits at most limit entries of at least minBytes each, after their number. A decoded list is
// never nil.
func List[T any](c *Codec, list *[]T, minBytes, limit int, visit func(*Codec, *T)) {
	if c.decoding {
		*list = make([]T, c.in.Count(minBytes, limit))
	} else {
		c.out = binary.AppendUvarint(c.out, uint64(len(*list)))
	}
	for i := range *list {
		visit(c, &(*list)[i])
	}
}

// Optional reports whether the last field is present, and allocates it for a decoder.
func Optional[T any](c *Codec, v **T) bool {
	if c.decoding && len(c.in.B) > 0 {
		*v = new(T)
	}
	return *v != nil
}

// Custom visits a value whose encoding another package defines.
func Custom[T any](c *Codec, v *T, write func([]byte, *T) []byte, read func(*txn.Reader) T) {
	if c.decoding {
		*v = read(&c.in)
	} else {
		c.out = write(c.out, v)
	}
}

// Body visits a message of the client protocol, which must be the last field.
func Body(c *Codec, m api.Message) {
	if c.decoding {
		c.in.Stop(api.Decode(c.in.Take(len(c.in.B)), m))
	} else {
		c.out = m.AppendTo(c.out)
	}
}

// Commands visits a log entry, which must be the last field. Every command must satisfy allowed.
func Commands(c *Codec, commands *[]fsm.Command, allowed func(fsm.Command) bool) {
	var err error
	if c.decoding {
		*commands, err = fsm.DecodeEntry(c.in.Take(len(c.in.B)))
	} else {
		c.out, err = fsm.AppendEntry(c.out, *commands)
	}
	if err == nil && slices.ContainsFunc(*commands, func(x fsm.Command) bool { return !allowed(x) }) {
		err = errors.New("a command of another kind")
	}
	c.in.Stop(err)
}
