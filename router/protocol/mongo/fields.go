package mongo

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

func itoa(n int) string { return strconv.Itoa(n) }

// shape says which values a command's field may have. null is like leaving the field
// out, whatever the shape.
type shape uint16

const (
	text    shape = 1 << iota
	object        // a map
	array         // of anything
	boolean       // true or false
	flag          // a bool or a number
	whole         // a number, without its fraction
	count         // the same, and not below 0
	stamp         // MongoDB's internal timestamp
	anything
	required
	own // null is a value as any other
)

var shapeNames = []struct {
	of   shape
	name string
}{{text, "string"}, {object, "object"}, {array, "array"}, {boolean, "bool"}, {flag, "bool"}, {whole | count, "int"}, {stamp, "timestamp"}}

// shapes are the fields of a command.
type shapes map[string]shape

// everywhere are the fields that all commands have. What a driver tells of its clock and its
// wishes for a replica set is accepted, and has no effect.
var everywhere = shapes{
	"lsid": object, "txnNumber": whole, "autocommit": boolean, "startTransaction": boolean,
	"$clusterTime": object, "$readPreference": object, "$audit": anything, "$client": anything, "$configServerState": anything,
	"$replData": anything, "$oplogQueryData": anything, "$traceCtx": anything, "operationTime": anything, "mayBypassWriteBlocking": anything,
	"apiVersion": text, "apiStrict": boolean, "apiDeprecationErrors": boolean,
	"comment": anything, "maxTimeMS": anything, "readConcern": object, "writeConcern": object,
	"maxTimeMSOpOnly": anything, "rawData": anything, "databaseVersion": anything, "shardVersion": anything,
}

func (s shape) fits(v doc.Raw) bool {
	kind := v.Kind()
	switch {
	case s&anything != 0:
		return true
	case kind == doc.KindString:
		return s&text != 0
	case kind == doc.KindMap:
		return s&object != 0
	case kind == doc.KindArray:
		return s&array != 0
	case kind == doc.KindBool:
		return s&(boolean|flag) != 0
	case kind == doc.KindMongoTime:
		return s&stamp != 0
	case isNumber(v):
		return s&(flag|whole|count) != 0
	}
	return false
}

func (s shape) String() string {
	var names []string
	for _, n := range shapeNames {
		if s&n.of != 0 {
			names = append(names, n.name)
		}
	}
	return strings.Join(names, " or ")
}

func isNumber(v doc.Raw) bool {
	kind := v.Kind()
	return kind == doc.KindInt || kind == doc.KindFloat || kind == doc.KindDecimal
}

func isLong(v doc.Raw) bool { return v.Kind() == doc.KindInt && v.IntBits() == 64 }

func isNull(v doc.Raw) bool {
	kind := v.Kind()
	return kind == doc.KindInvalid || kind == doc.KindNull || kind == doc.KindUndefined
}

// fields are those of a command, or of a document in it, that have been checked.
type fields struct {
	of   string // what they belong to, for errors
	list []field
}

// checkFields holds fields against what there may be.
func checkFields(of string, list []field, known, also shapes) (fields, error) {
	for i, f := range list {
		s, ok := known[f.name]
		if !ok {
			if s, ok = also[f.name]; !ok {
				s, ok = known["*"]
			}
			if !ok {
				return fields{}, refuse(codeUnknownField, "BSON field '%s.%s' is an unknown field.", of, f.name)
			}
		}
		if isNull(f.value) && (s&own == 0 || s&anything != 0) {
			continue
		}
		if !s.fits(f.value) {
			return fields{}, refuse(codeTypeMismatch, "BSON field '%s.%s' is the wrong type '%s', expected type '%s'", of, f.name, query.TypeName(f.value), s)
		}
		if s&count != 0 && wholeOf(f.value) < 0 {
			return fields{}, refuse(codeBadValue, "BSON field '%s' value must be >= 0, actual value '%d'", f.name, wholeOf(f.value))
		}
		for _, before := range list[:i] {
			if before.name == f.name {
				return fields{}, refuse(codeDuplicateField, "BSON field '%s.%s' is a duplicate field", of, f.name)
			}
		}
	}
	out := fields{of, list}
	for name, s := range known {
		if s&required != 0 && !out.has(name) && (s&own == 0 || !out.named(name)) {
			return fields{}, refuse(codeMissingField, "BSON field '%s.%s' is missing but a required field", of, name)
		}
	}
	return out, nil
}

// fieldsOf checks a document inside a command.
func fieldsOf(of string, v doc.Raw, known shapes) (fields, error) {
	if v.Kind() != doc.KindMap {
		return fields{}, refuse(codeTypeMismatch, "BSON field '%s' is the wrong type '%s', expected type 'object'", of, query.TypeName(v))
	}
	list := make([]field, 0, v.Len())
	for it := v.Iter(); it.Next(); {
		list = append(list, field{string(it.Key()), it.Value()})
	}
	return checkFields(of, list, known, nil)
}

// get is a field's value; nil: it is not there, or null.
func (f *fields) get(name string) doc.Raw {
	for i := range f.list {
		if f.list[i].name == name && !isNull(f.list[i].value) {
			return f.list[i].value
		}
	}
	return nil
}

func (f *fields) has(name string) bool { return f.get(name) != nil }

// raw returns the fields as a document.
func (f *fields) raw() doc.Raw {
	d := doc.AppendMapHead(nil, len(f.list))
	for _, one := range f.list {
		d = append(doc.AppendString(d, one.name), one.value...)
	}
	return d
}

// named is has, for null too.
func (f *fields) named(name string) bool {
	return slices.ContainsFunc(f.list, func(one field) bool { return one.name == name })
}

// isNull reports whether a field is present and null.
func (f *fields) isNull(name string) bool { return f.named(name) && !f.has(name) }

func (f *fields) text(name string) string {
	s, _ := f.get(name).Str()
	return s
}

func (f *fields) flag(name string) bool { return truth(f.get(name)) }

// number is a whole number; missing: 0.
func (f *fields) number(name string) int64 { return wholeOf(f.get(name)) }

// truth is what a value means as a yes or no.
func truth(v doc.Raw) bool {
	switch v.Kind() {
	case doc.KindBool:
		yes, _ := v.Bool()
		return yes
	case doc.KindInt, doc.KindFloat, doc.KindDecimal:
		return doc.Compare(v, doc.AppendInt(nil, 0)) != 0
	}
	return !isNull(v)
}

// wholeOf is a number without its fraction, a decimal rounded to even, within what 64 bits
// hold.
func wholeOf(v doc.Raw) int64 {
	switch v.Kind() {
	case doc.KindInt:
		n, _ := v.Int()
		return n
	case doc.KindFloat:
		f, _ := v.Float()
		return clampFloat(f)
	case doc.KindDecimal:
		d, _ := v.Decimal()
		r, ok := d.Rat()
		if !ok {
			f, _ := strconv.ParseFloat(d.String(), 64)
			return clampFloat(f)
		}
		f, _ := r.Float64()
		return clampFloat(math.RoundToEven(f))
	}
	return 0
}

// isWhole reports whether a number is an integer of 64 bits, whatever its type.
func isWhole(v doc.Raw) bool { return doc.Compare(doc.AppendInt(nil, wholeOf(v)), v) == 0 }

func clampFloat(f float64) int64 {
	switch {
	case f != f:
		return 0
	case f >= math.MaxInt64:
		return math.MaxInt64
	case f <= math.MinInt64:
		return math.MinInt64
	}
	return int64(f)
}

// timeLimit reads maxTimeMS; 0: none.
func timeLimit(name string, v doc.Raw) (time.Duration, error) {
	if isNull(v) {
		return 0, nil
	}
	if !isNumber(v) {
		return 0, refuse(codeTypeMismatch, "BSON field '%s' is the wrong type '%s', expected types '[long, int, decimal, double]'", name, query.TypeName(v))
	}
	ms := wholeOf(v)
	if !isWhole(v) {
		return 0, refuse(codeFailedToParse, "%s has a fraction, or is no number of 64 bits", name)
	}
	if ms < 0 || ms > math.MaxInt32 {
		return 0, refuse(codeBadValue, "%d value for %s is out of range [0, 2147483647]", ms, name)
	}
	return time.Duration(ms) * time.Millisecond, nil
}
