package index

import (
	"math"

	"github.com/impossibledb/idb/client/doc"
)

// roundTrips reports whether a value's key preserves its encoding, so that doc.DecodeOrderedKey returns the same
// bytes. It conservatively returns false for rare kinds.
func roundTrips(v doc.Raw) bool {
	var space [24]byte
	switch v.Kind() {
	case doc.KindNull, doc.KindString, doc.KindBool, doc.KindObjectID:
		return true
	case doc.KindInt:
		n, _ := v.Int()
		return v.Equal(doc.AppendInt(space[:0], n))
	case doc.KindFloat:
		f, _ := v.Float()
		return f == f && f != math.Trunc(f) && v.Equal(doc.AppendFloat(space[:0], f))
	case doc.KindTime:
		t, _ := v.Time()
		return v.Equal(doc.AppendTime(space[:0], t))
	}
	return false
}
