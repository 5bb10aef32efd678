package doc

import (
	"math/big"
	"reflect"
)

// What Go's big numbers, and arrays of bytes of other packages, are by their own
// kind.

var (
	typeBigInt   = reflect.TypeFor[big.Int]()
	typeBigFloat = reflect.TypeFor[big.Float]()
	typeBigRat   = reflect.TypeFor[big.Rat]()
)

// native writes a field with the tag's option of this name. It answers whether
// it has written (or refused) it.
func (m *marshaler) native(v reflect.Value) bool {
	for v.Kind() == reflect.Pointer && !v.IsNil() {
		v = v.Elem()
	}
	v = addressable(v)
	t := v.Type()
	switch {
	case t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8 && t.Len() == 16:
		m.raw(AppendBinary(nil, SubtypeUUID, v.Bytes()))
		return true
	case t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8 && t.Len() == 12:
		m.raw(AppendObjectID(nil, ObjectID(v.Bytes())))
		return true
	}
	var r *big.Rat
	switch x := v.Addr().Interface().(type) {
	case *big.Int:
		r = new(big.Rat).SetInt(x)
	case *big.Rat:
		r = x
	case *big.Float:
		if x.IsInf() {
			f, _ := x.Float64()
			m.Float(f)
			return true
		}
		if f, accuracy := x.Float64(); accuracy == big.Exact {
			m.Float(f)
			return true
		}
		r, _ = x.Rat(nil)
	default:
		return false
	}
	if r.IsInt() && r.Num().IsInt64() {
		m.Int(r.Num().Int64())
		return true
	}
	if f, exact := r.Float64(); exact && !r.IsInt() {
		m.Float(f)
		return true
	}
	digits, exact := r.FloatPrec()
	if d, err := parseDecimal(r.FloatString(digits)); exact && err == nil {
		m.raw(appendDecimal(nil, d))
		return true
	}
	m.refuse("a number has no exact form of 34 digits (leave out the tag's option native to store its text)")
	return true
}

// fromNative sets v to a value of another kind than its type's own methods make.
func fromNative(v reflect.Value, r Raw) bool {
	t := v.Type()
	if t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8 {
		subtype, p, ok := r.Binary()
		ok = ok && len(p) == 16 && (subtype == 0 || subtype == SubtypeUUID)
		if id, isID := r.ObjectID(); isID {
			p, ok = id[:], true
		}
		if ok = ok && len(p) == t.Len(); ok {
			reflect.Copy(v, reflect.ValueOf(p).Convert(reflect.SliceOf(t.Elem())))
		}
		return ok
	}
	if t != typeBigInt && t != typeBigFloat && t != typeBigRat {
		return false
	}
	x, ok := rational(r)
	if !ok {
		return false
	}
	switch n := v.Addr().Interface().(type) {
	case *big.Int:
		if ok = x.IsInt(); ok {
			n.Set(x.Num())
		}
	case *big.Rat:
		n.Set(x)
	case *big.Float:
		n.SetPrec(0).SetRat(x) // at least 64 bits, and as many as numerator and denominator have
		back, _ := n.Rat(nil)
		ok = back.Cmp(x) == 0
	}
	return ok
}

// rational is the exact value of a finite number.
func rational(r Raw) (*big.Rat, bool) {
	if n, ok := r.Int(); ok {
		return new(big.Rat).SetInt64(n), true
	}
	if f, ok := r.Float(); ok {
		x := new(big.Rat).SetFloat64(f)
		return x, x != nil
	}
	d, ok := r.Decimal()
	if !ok {
		return nil, false
	}
	return d.Rat()
}
