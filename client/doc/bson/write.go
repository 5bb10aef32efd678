package bson

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"github.com/tinylib/msgp/msgp"

	"github.com/impossibledb/idb/client/doc"
)

// Options say how Append deals with what BSON cannot hold.
type Options struct {
	// CutTimes cuts timestamps to the millisecond, which is all that BSON has.
	// Without it a finer one is an error.
	CutTimes bool
}

// Append appends a map as a BSON document. What BSON has no form for is an
// error of kind doc.ErrForm: a name with a zero byte, and a timestamp finer than
// a millisecond. The bytes must be checked ones.
func Append(dst []byte, r doc.Raw, how Options) ([]byte, error) {
	w := writer{dst: dst, how: how}
	if err := w.document(r, 0); err != nil {
		return dst, err
	}
	return w.dst, nil
}

// Size is the length of what Append appends, which can be ten times that of the map. It needs
// memory for the largest scalar only.
func Size(r doc.Raw, how Options) (int, error) {
	if r.Kind() != doc.KindMap {
		return 0, (&writer{}).document(r, 0)
	}
	w := writer{how: how}
	size, top := 0, true
	for walk := r.Walk(); walk.Next(); top = false {
		if walk.Ended() {
			size++
			continue
		}
		if !top {
			if w.dst = append(w.dst[:0], walk.Name()...); walk.Name() == nil {
				w.dst = strconv.AppendInt(w.dst, int64(walk.Index()), 10)
			} else if bytes.IndexByte(w.dst, 0) >= 0 {
				return 0, refuse(string(w.dst), "BSON has no field names with a zero byte")
			}
			if v := walk.Value(); v != nil {
				if _, err := w.value(v, walk.Name(), 0); err != nil {
					return 0, err
				}
			}
			size += 2 + len(w.dst) // with the type, and the end of the name
		}
		if kind := walk.Kind(); kind == doc.KindMap || kind == doc.KindArray {
			size += 4
		}
	}
	return size, nil
}

// maxScopes bounds the recursion into scopes of code in bytes nobody checked.
const maxScopes = 200

type writer struct {
	dst []byte
	how Options
}

func (w *writer) document(r doc.Raw, scopes int) error {
	if r.Kind() != doc.KindMap || scopes > maxScopes {
		return &doc.Error{Kind: doc.ErrInvalid, Text: "only a map can be a BSON document, not " + r.Kind().Phrase()}
	}
	return w.container(r, scopes)
}

// The tags of msgpack that container reads itself. They are most of a document, and a doc.Walker takes twice as long.
const (
	tagFixMap   = 0x80 // below: small integers
	tagFixArray = 0x90
	tagFixStr   = 0xa0
	tagNull     = 0xc0
	tagFloat64  = 0xcb
	tagArray16  = 0xdc
	tagMap16    = 0xde
	tagMap32    = 0xdf
)

func damaged() error { return &doc.Error{Kind: doc.ErrInvalid, Text: "the stored bytes are damaged"} }

func isContainer(tag byte) bool {
	return tag >= tagFixMap && tag < tagFixStr || tag >= tagArray16 && tag <= tagMap32
}

// openContainer is a map or an array whose elements are being written.
type openContainer struct {
	start       int // of its length, in the output
	next, count int
	isMap       bool
}

// open reads the head of a map or an array, and returns what follows it.
func (c *openContainer) open(src []byte, start int) (rest []byte) {
	tag := src[0]
	*c = openContainer{start: start, count: int(tag & 0x0f), isMap: tag < tagFixArray || tag >= tagMap16}
	if tag < tagFixStr {
		return src[1:]
	}
	it := doc.Raw(src).Iter()
	if it.End() == 0 { // damaged, so an element is missing
		return nil
	}
	c.count = it.Left()
	return src[it.End():]
}

// container appends a map with everything in it.
func (w *writer) container(src []byte, scopes int) (err error) {
	var in openContainer
	outer := make([]openContainer, 0, 8)
	src = in.open(src, len(w.dst))
	dst := append(w.dst, 0, 0, 0, 0)
	for {
		if in.next == in.count {
			dst = append(dst, 0)
			binary.LittleEndian.PutUint32(dst[in.start:], uint32(len(dst)-in.start))
			if len(outer) == 0 {
				w.dst = dst
				return nil
			}
			in, outer = outer[len(outer)-1], outer[:len(outer)-1]
			continue
		}
		typeAt := len(dst)
		dst = append(dst, 0)
		var name []byte
		if in.isMap {
			name, src = cutString(src)
			for _, c := range name { // names are short
				if c == 0 {
					return refuse(string(name), "BSON has no field names with a zero byte")
				}
				dst = append(dst, c)
			}
		} else {
			dst = appendIndex(dst, in.next)
		}
		dst = append(dst, 0)
		in.next++
		if len(src) == 0 {
			return damaged()
		}
		switch tag := src[0]; {
		case tag < tagFixMap:
			dst[typeAt] = typeInt32
			dst, src = append(dst, tag, 0, 0, 0), src[1:]
		case isContainer(tag):
			outer = append(outer, in)
			src = in.open(src, len(dst))
			dst[typeAt] = typeArray
			if in.isMap {
				dst[typeAt] = typeDocument
			}
			dst = append(dst, 0, 0, 0, 0)
		case tag < tagNull && int(tag-tagFixStr) < len(src):
			end := 1 + tag - tagFixStr
			dst[typeAt] = typeString
			dst, src = appendText(dst, src[1:end]), src[end:]
		case tag == tagFloat64 && len(src) > 8:
			dst[typeAt] = typeDouble
			dst, src = binary.LittleEndian.AppendUint64(dst, binary.BigEndian.Uint64(src[1:])), src[9:]
		default:
			w.dst = dst
			src, err = w.scalar(src, name, typeAt, scopes)
			if err != nil {
				return err
			}
			dst = w.dst
		}
	}
}

// cutString returns the string at the start of src and what follows it, or nothing if there is none.
func cutString(src []byte) (text, rest []byte) {
	if len(src) > 0 && src[0]&^0x1f == tagFixStr && int(src[0]-tagFixStr) < len(src) {
		end := 1 + src[0] - tagFixStr
		return src[1:end], src[end:]
	}
	text, rest, err := msgp.ReadStringZC(src)
	if err != nil {
		return nil, nil
	}
	return text, rest
}

func appendIndex(dst []byte, index int) []byte {
	if index < 10 {
		return append(dst, '0'+byte(index))
	}
	return strconv.AppendInt(dst, int64(index), 10)
}

// scalar appends the value at the start of src, sets its type, and returns what follows it.
func (w *writer) scalar(src, name []byte, typeAt, scopes int) (rest []byte, err error) {
	rest, err = msgp.Skip(src)
	if err != nil {
		return nil, damaged()
	}
	v := doc.Raw(src[:len(src)-len(rest)])
	t, err := w.value(v, name, scopes)
	w.dst[typeAt] = t
	return rest, err
}

func refuse(name, text string) error {
	return &doc.Error{Kind: doc.ErrForm, Path: name, Text: text}
}

// appendText appends a string with its length.
func appendText(dst, s []byte) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(s)+1))
	return append(append(dst, s...), 0)
}

// value appends a value that is neither a map nor an array, and returns its type.
func (w *writer) value(v doc.Raw, name []byte, scopes int) (byte, error) {
	switch v.Kind() {
	case doc.KindInvalid:
		return 0, damaged()
	case doc.KindNull:
		return typeNull, nil
	case doc.KindInt:
		n, bits := v.IntOf()
		if bits == 32 {
			w.dst = binary.LittleEndian.AppendUint32(w.dst, uint32(n))
			return typeInt32, nil
		}
		w.dst = binary.LittleEndian.AppendUint64(w.dst, uint64(n))
		return typeInt64, nil
	case doc.KindFloat:
		f, _ := v.Float()
		w.dst = binary.LittleEndian.AppendUint64(w.dst, math.Float64bits(f))
		return typeDouble, nil
	case doc.KindString:
		s, _ := v.Text()
		w.dst = appendText(w.dst, s)
		return typeString, nil
	case doc.KindBool:
		if yes, _ := v.Bool(); yes {
			w.dst = append(w.dst, 1)
		} else {
			w.dst = append(w.dst, 0)
		}
		return typeBool, nil
	case doc.KindTime:
		t, _ := v.Time()
		if t.Nanosecond()%1e6 != 0 && !w.how.CutTimes {
			return 0, refuse(string(name), "BSON keeps timestamps to the millisecond, this one is finer")
		}
		w.dst = binary.LittleEndian.AppendUint64(w.dst, uint64(t.UnixMilli()))
		return typeDate, nil
	case doc.KindBytes, doc.KindBinary:
		subtype, p, _ := v.Binary()
		n := len(p)
		if subtype == doc.SubtypeOldBinary {
			n += 4
		}
		w.dst = append(binary.LittleEndian.AppendUint32(w.dst, uint32(n)), subtype)
		if subtype == doc.SubtypeOldBinary {
			w.dst = binary.LittleEndian.AppendUint32(w.dst, uint32(len(p)))
		}
		w.dst = append(w.dst, p...)
		return typeBinary, nil
	case doc.KindObjectID:
		id, _ := v.ObjectID()
		w.dst = append(w.dst, id[:]...)
		return typeObjectID, nil
	case doc.KindDecimal:
		d, _ := v.Decimal()
		hi, lo := d.Bits()
		w.dst = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(w.dst, lo), hi)
		return typeDecimal, nil
	case doc.KindMongoTime:
		t, _ := v.MongoTime()
		w.dst = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(w.dst, t.Counter), t.Seconds)
		return typeTimestamp, nil
	case doc.KindUndefined:
		return typeUndefined, nil
	case doc.KindMinKey:
		return typeMinKey, nil
	case doc.KindMaxKey:
		return typeMaxKey, nil
	}
	return w.rare(v, scopes)
}

func (w *writer) rare(v doc.Raw, scopes int) (byte, error) {
	var x any
	if err := v.Decode(&x); err != nil {
		return 0, err
	}
	switch x := x.(type) {
	case doc.Regex:
		w.dst = append(append(w.dst, x.Pattern...), 0)
		w.dst = append(append(w.dst, x.Options...), 0)
		return typeRegex, nil
	case doc.DBPointer:
		w.dst = appendText(w.dst, []byte(x.Collection))
		w.dst = append(w.dst, x.ID[:]...)
		return typeDBPointer, nil
	case doc.Symbol:
		w.dst = appendText(w.dst, []byte(x))
		return typeSymbol, nil
	case doc.Code:
		if x.Scope == nil {
			w.dst = appendText(w.dst, []byte(x.Text))
			return typeCode, nil
		}
		at := len(w.dst)
		w.dst = append(w.dst, 0, 0, 0, 0)
		w.dst = appendText(w.dst, []byte(x.Text))
		if err := w.document(x.Scope, scopes+1); err != nil {
			return 0, err
		}
		binary.LittleEndian.PutUint32(w.dst[at:], uint32(len(w.dst)-at))
		return typeScopedCode, nil
	}
	return 0, damaged()
}
