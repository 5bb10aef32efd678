package mongo

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// A frame is
//
//	length i32, all of it | request ID i32 | ID that it answers i32 | opcode i32 | content
//
// with all numbers in little endian.
const (
	frameHead = 16
	// maxFrameBytes is what hello tells clients.
	maxFrameBytes = 48_000_000

	opReply      = 1
	opQuery      = 2004
	opCompressed = 2012
	opMsg        = 2013
)

// Flags of OP_MSG. An unknown one among the lower 16 must be refused.
const (
	flagChecksum = 1 << 0 // a CRC-32C follows the sections
	flagMore     = 1 << 1 // from a client: no answer is wanted; from a server: another one follows
	flagExhaust  = 1 << 16
)

// frame is a message as it came.
type frame struct {
	id      int32
	answers int32 // the ID of the message that it answers
	op      int32
	content []byte
	packer  byte // the compressor that the client has used; plain: none
}

// errFrame: the bytes are not of this protocol. There is nothing to answer to.
var errFrame = errors.New("not a frame of MongoDB's protocol")

// head reads a frame's head, and gives the size of what follows it.
func (f *frame) head(b []byte) (size int, err error) {
	n := int32(binary.LittleEndian.Uint32(b))
	f.id = int32(binary.LittleEndian.Uint32(b[4:]))
	f.answers = int32(binary.LittleEndian.Uint32(b[8:]))
	f.op = int32(binary.LittleEndian.Uint32(b[12:]))
	if n < frameHead || n > maxFrameBytes {
		return 0, fmt.Errorf("%w: it says that it has %d bytes", errFrame, n)
	}
	if f.op != opMsg && f.op != opQuery && f.op != opCompressed {
		return 0, fmt.Errorf("%w: opcode %d", errFrame, f.op)
	}
	return int(n) - frameHead, nil
}

// firstBytes is how much memory a frame gets before any of its content has come.
const firstBytes = 64 << 10

// read takes the content from r. Memory grows with what has come, not with what was
// announced.
func (f *frame) read(r io.Reader, size int) error {
	b := make([]byte, 0, min(size, firstBytes))
	for len(b) < size {
		if len(b) == cap(b) {
			grown := make([]byte, len(b), min(size, 4*cap(b)))
			copy(grown, b)
			b = grown
		}
		n, err := io.ReadFull(r, b[len(b):cap(b)])
		b = b[:len(b)+n]
		if err != nil {
			return err
		}
	}
	f.content = b
	return nil
}

// message is what a client asks: the fields of a command.
type message struct {
	id     int32
	old    bool // it came as OP_QUERY
	silent bool // no answer is wanted
	follow bool // the client reads several answers
	db     string
	fields []field
}

// field is one of a command's.
type field struct {
	name  string
	value doc.Raw
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// parse takes a frame apart. An *Error is for the client, any other ends the connection.
func parse(f *frame) (*message, error) {
	if f.op == opQuery {
		return parseQuery(f)
	}
	b := f.content
	if len(b) < 4 {
		return nil, errFrame
	}
	flags := binary.LittleEndian.Uint32(b)
	m := &message{id: f.id, silent: flags&flagMore != 0, follow: flags&flagExhaust != 0}
	if unknown := flags & 0xffff &^ (flagChecksum | flagMore); unknown != 0 {
		return nil, fmt.Errorf("%w: flags %#x", errFrame, unknown)
	}
	if flags&flagChecksum != 0 {
		if len(b) < 8 {
			return nil, errFrame
		}
		sum := binary.LittleEndian.Uint32(b[len(b)-4:])
		b = b[:len(b)-4]
		var head [frameHead]byte
		binary.LittleEndian.PutUint32(head[:], uint32(frameHead+len(f.content)))
		binary.LittleEndian.PutUint32(head[4:], uint32(f.id))
		binary.LittleEndian.PutUint32(head[8:], uint32(f.answers))
		binary.LittleEndian.PutUint32(head[12:], uint32(f.op))
		if crc32.Update(crc32.Checksum(head[:], castagnoli), castagnoli, b) != sum {
			return m, refuse(codeChecksum, "the message's checksum is wrong")
		}
	}
	var lists []field
	body := false
	for b = b[4:]; len(b) > 0; {
		kind := b[0]
		part, rest, err := cut(b[1:])
		if err != nil {
			return nil, err
		}
		b = rest
		switch {
		case kind == 0 && !body:
			body = true
			raw, err := bson.Read(part)
			if err != nil {
				return m, badBSON(err)
			}
			m.take(raw)
		case kind == 1:
			one, err := readList(part)
			if errors.Is(err, errFrame) {
				return nil, err
			}
			if err != nil {
				return m, err
			}
			lists = append(lists, one)
		default:
			return nil, fmt.Errorf("%w: section %d", errFrame, kind)
		}
	}
	if !body {
		return nil, fmt.Errorf("%w: it has no body", errFrame)
	}
	for _, one := range lists {
		if _, twice := m.field(one.name); twice {
			return m, refuse(codeDuplicateField, "the field %s is there twice", one.name)
		}
		m.fields = append(m.fields, one)
	}
	return m, nil
}

// cut takes what begins with its own length off b.
func cut(b []byte) (part, rest []byte, err error) {
	if len(b) < 4 {
		return nil, nil, errFrame
	}
	n := int64(int32(binary.LittleEndian.Uint32(b)))
	if n < 5 || n > int64(len(b)) {
		return nil, nil, fmt.Errorf("%w: a section of %d bytes in %d", errFrame, n, len(b))
	}
	return b[:n], b[n:], nil
}

// readList reads a section of documents: its length, the name of the field that they
// are the elements of, and the documents.
func readList(b []byte) (field, error) {
	end := 4
	for end < len(b) && b[end] != 0 {
		end++
	}
	if end == len(b) {
		return field{}, errFrame
	}
	name, b := string(b[4:end]), b[end+1:]
	count := 0
	for rest := b; len(rest) > 0; count++ {
		var err error
		if _, rest, err = cut(rest); err != nil {
			return field{}, err
		}
	}
	out := doc.AppendArrayHead(make([]byte, 0, len(b)+8), count)
	for len(b) > 0 {
		part, rest, _ := cut(b)
		var err error
		if out, err = bson.AppendRead(out, part); err != nil {
			return field{}, badBSON(err)
		}
		b = rest
	}
	return field{name, out}, nil
}

// parseQuery reads the handshake of drivers that do not know yet what the server speaks:
//
//	flags i32 | collection, which is admin.$cmd | skip i32 | documents i32 | a document
func parseQuery(f *frame) (*message, error) {
	b := f.content
	end := 4
	for end < len(b) && b[end] != 0 {
		end++
	}
	if end+9 > len(b) {
		return nil, errFrame
	}
	part, _, err := cut(b[end+9:])
	if err != nil {
		return nil, err
	}
	m := &message{id: f.id, old: true}
	raw, err := bson.Read(part)
	if err != nil {
		return m, badBSON(err)
	}
	m.take(raw)
	if query, ok := m.field("$query"); ok && query.Kind() == doc.KindMap {
		m.fields = m.fields[:0]
		m.take(query)
	}
	const suffix = ".$cmd"
	ns := string(b[4:end])
	if len(ns) <= len(suffix) || ns[len(ns)-len(suffix):] != suffix || len(m.fields) == 0 || !handshakeCommands[m.fields[0].name] {
		return m, refuse(codeUnsupportedOp, "OP_QUERY is for hello, buildInfo and authentication only (update the driver)")
	}
	m.db = ns[:len(ns)-len(suffix)]
	return m, nil
}

func (m *message) take(raw doc.Raw) {
	m.fields = make([]field, 0, raw.Len())
	for it := raw.Iter(); it.Next(); {
		if string(it.Key()) == "$db" {
			m.db, _ = it.Value().Str()
			continue
		}
		m.fields = append(m.fields, field{string(it.Key()), it.Value()})
	}
}

func (m *message) field(name string) (doc.Raw, bool) {
	for i := range m.fields {
		if m.fields[i].name == name {
			return m.fields[i].value, true
		}
	}
	return nil, false
}

func badBSON(err error) *Error {
	if e, ok := errors.AsType[*doc.Error](err); ok && e.Kind == doc.ErrTooDeep {
		return refuse(codeOverflow, "%v", err)
	}
	return refuse(codeInvalidBSON, "%v", err)
}

// appendHead begins a frame whose length setLength fills in.
func appendHead(dst []byte, id, answers int32, op uint32) []byte {
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(id))
	dst = binary.LittleEndian.AppendUint32(dst, uint32(answers))
	return binary.LittleEndian.AppendUint32(dst, op)
}

func setLength(b []byte) { binary.LittleEndian.PutUint32(b, uint32(len(b))) }
