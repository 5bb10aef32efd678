package bson

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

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
			if _, err := w.value(walk, 0); err != nil {
				return 0, err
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
	open := make([]int, 0, 16) // where the lengths of the open documents are
	walk := r.Walk()
	for walk.Next() {
		if walk.Ended() {
			w.dst = append(w.dst, 0)
			at := open[len(open)-1]
			binary.LittleEndian.PutUint32(w.dst[at:], uint32(len(w.dst)-at))
			open = open[:len(open)-1]
			continue
		}
		if len(open) > 0 { // not the document itself
			at := len(w.dst)
			if !w.name(walk) {
				return refuse(string(walk.Name()), "BSON has no field names with a zero byte")
			}
			t, err := w.value(walk, scopes)
			if err != nil {
				return err
			}
			w.dst[at] = t
		}
		if kind := walk.Kind(); kind == doc.KindMap || kind == doc.KindArray {
			open = append(open, len(w.dst))
			w.dst = append(w.dst, 0, 0, 0, 0)
		}
	}
	if len(open) > 0 {
		return &doc.Error{Kind: doc.ErrInvalid, Text: "the stored bytes are damaged"}
	}
	return nil
}

// name appends a byte for the type, and the name or index. It fails for a name with a zero byte.
func (w *writer) name(walk *doc.Walker) bool {
	dst := append(w.dst, 0)
	switch name, index := walk.Name(), walk.Index(); {
	case name != nil:
		for _, c := range name { // names are short
			if c == 0 {
				return false
			}
			dst = append(dst, c)
		}
	case index < 10:
		dst = append(dst, '0'+byte(index))
	default:
		dst = strconv.AppendInt(dst, int64(index), 10)
	}
	w.dst = append(dst, 0)
	return true
}

func refuse(name, text string) error {
	return &doc.Error{Kind: doc.ErrForm, Path: name, Text: text}
}

// text appends a string with its length.
func (w *writer) text(s []byte) {
	w.dst = binary.LittleEndian.AppendUint32(w.dst, uint32(len(s)+1))
	w.dst = append(append(w.dst, s...), 0)
}

// value appends a value and answers its type. Of a map or an array it appends
// nothing.
func (w *writer) value(walk *doc.Walker, scopes int) (byte, error) {
	v := walk.Value()
	switch walk.Kind() {
	case doc.KindMap:
		return typeDocument, nil
	case doc.KindArray:
		return typeArray, nil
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
		w.text(s)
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
			return 0, refuse(string(walk.Name()), "BSON keeps timestamps to the millisecond, this one is finer")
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
		w.text([]byte(x.Collection))
		w.dst = append(w.dst, x.ID[:]...)
		return typeDBPointer, nil
	case doc.Symbol:
		w.text([]byte(x))
		return typeSymbol, nil
	case doc.Code:
		if x.Scope == nil {
			w.text([]byte(x.Text))
			return typeCode, nil
		}
		at := len(w.dst)
		w.dst = append(w.dst, 0, 0, 0, 0)
		w.text([]byte(x.Text))
		if err := w.document(x.Scope, scopes+1); err != nil {
			return 0, err
		}
		binary.LittleEndian.PutUint32(w.dst[at:], uint32(len(w.dst)-at))
		return typeScopedCode, nil
	}
	return 0, &doc.Error{Kind: doc.ErrInvalid, Text: "the stored bytes are damaged"}
}
