package parquet

import (
	"encoding/hex"
	"reflect"
	"slices"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"github.com/impossibledb/idb/client/doc"
)

// kind is what the values of a field are.
type kind uint16

const (
	isBool kind = 1 << iota
	isInt
	isFloat
	isText
	isTime
	isBytes
	isObjectID
	isUUID
	isDecimal
	isMap
	isOther  // arrays, and what only BSON has
	isLarge  // an int that a float does not hold
	isCrowds // a map with too many names: they are data
)

// maxNames is how many fields a map inside a document may have that has a column for each.
const maxNames = 1000

// maxColumns bounds the fields of all maps together. The writer has buffers for each column, and parquet-go
// panics beyond 65,535. Each column repeats its path, so a field counts once more for each pathUnit bytes of that.
const (
	maxColumns = 5000
	pathUnit   = 256
)

// maxPathNames is the deepest column that Apache Arrow reads.
const maxPathNames = 99

// Schema has a column for every field of some documents. A map's fields are columns of their own.
// Whatever has no type in common, and arrays, are strings of JSON.
type Schema struct {
	root field
	rows int
}

// field is one of a map. It is a group of columns, or a column.
type field struct {
	name  string
	kinds kind
	inner []*field // in the order in which they were met
	by    map[string]*field
	cost  int // of inner and all fields below, toward maxColumns

	longest int // bytes of a value

	// Set for a column, not for a group.
	path   []string
	isJSON bool
	value  func(doc.Raw) parquet.Value

	// The state of the Writer.
	current doc.Raw         // of the row
	batch   []parquet.Value // of a column
}

// Add learns of a document.
func (s *Schema) Add(d doc.Raw) {
	s.rows++
	s.root.add(d, 0)
}

// add learns of a value. path is the length of the field's path, which is 0 for the root.
func (f *field) add(v doc.Raw, path int) {
	f.kinds |= kindOf(v)
	f.longest = max(f.longest, len(v))
	if v.Kind() != doc.KindMap || f.kinds&isCrowds != 0 {
		return
	}
	for it := v.Iter(); it.Next(); {
		name := string(it.Key())
		one, innerPath := f.by[name], path+len(name)+16
		if one == nil {
			if len(f.inner) == maxColumns || len(f.inner) == maxNames && path > 0 {
				f.collapse()
				return
			}
			if f.by == nil {
				f.by = map[string]*field{}
			}
			one = &field{name: name}
			f.by[name], f.inner = one, append(f.inner, one)
			f.cost += 1 + path/pathUnit
		}
		before := one.cost
		one.add(it.Value(), innerPath)
		f.cost += one.cost - before
		if f.cost > maxColumns && path > 0 {
			f.collapse()
			return
		}
		f.shrink(maxColumns) // the root must stay a group
	}
}

// LimitCells makes objects JSON until rows times columns is at most cells, or no object is left. A null takes about
// as long to write as a value, so one document with many fields slows down all other rows.
func (s *Schema) LimitCells(cells int) { s.root.shrink(cells / max(s.rows, 1)) }

// shrink collapses the largest maps in f until its cost is within a limit.
func (f *field) shrink(limit int) {
	for f.cost > limit {
		largest := slices.MaxFunc(f.inner, func(a, b *field) int { return a.cost - b.cost })
		if largest.cost == 0 {
			return
		}
		f.cost -= largest.cost
		largest.collapse()
	}
}

// collapse makes a map one column of JSON.
func (f *field) collapse() {
	f.kinds |= isCrowds
	f.inner, f.by, f.cost = nil, nil, 0
}

// kindOf is 0 for null.
func kindOf(v doc.Raw) kind {
	switch v.Kind() {
	case doc.KindInvalid, doc.KindNull, doc.KindUndefined:
		return 0
	case doc.KindBool:
		return isBool
	case doc.KindInt:
		if n, _ := v.Int(); n > 1<<53 || n < -1<<53 {
			return isInt | isLarge
		}
		return isInt
	case doc.KindFloat:
		return isFloat
	case doc.KindString:
		return isText
	case doc.KindTime:
		if t, _ := v.Time(); !time.UnixMicro(t.UnixMicro()).Equal(t.Truncate(time.Microsecond)) {
			return isOther // out of the range of a timestamp column
		}
		return isTime
	case doc.KindBytes:
		return isBytes
	case doc.KindObjectID:
		return isObjectID
	case doc.KindDecimal:
		return isDecimal
	case doc.KindMap:
		return isMap
	case doc.KindBinary:
		if subtype, p, _ := v.Binary(); subtype == doc.SubtypeUUID && len(p) == 16 {
			return isUUID
		}
	}
	return isOther
}

// group says that the field is a group of columns.
func (f *field) group() bool { return f.kinds == isMap && len(f.inner) > 0 }

// orderedGroup is a parquet.Group whose fields keep their order.
type orderedGroup struct {
	parquet.Group
	fields []parquet.Field
}

func (g orderedGroup) Fields() []parquet.Field { return g.fields }

type namedNode struct {
	parquet.Node
	name string
}

func (n namedNode) Name() string                    { return n.name }
func (namedNode) Value(reflect.Value) reflect.Value { return reflect.Value{} } // rows are not written by reflection

// node returns the schema of a group, and appends its columns to a list.
func (f *field) node(columns *[]*field) parquet.Node {
	g := orderedGroup{Group: parquet.Group{}}
	for _, one := range f.inner {
		var n parquet.Node
		one.path = append(slices.Clip(f.path), one.name)
		if one.group() && len(one.path) < maxPathNames {
			n = one.node(columns)
		} else {
			n, one.value = leafOf(one.kinds)
			if t := n.Type().LogicalType(); t != nil {
				_, one.isJSON = t.Value.(*format.JsonType)
			}
			if one.longest > maxStatisticBytes {
				n = parquet.Leaf(unindexedType{n.Type()})
			}
			*columns = append(*columns, one)
		}
		g.Group[one.name] = parquet.Optional(n)
		g.fields = append(g.fields, namedNode{g.Group[one.name], one.name})
	}
	return g
}

// maxStatisticBytes is the longest value of a column with a minimum and a maximum. The footer has these two for
// each row group, and stays in memory.
const maxStatisticBytes = 4 << 10

// unindexedType omits the index of a column's pages. With parquet.SkipPageBounds alone, the index would say that
// all values are empty, and readers would skip pages that match their filter.
type unindexedType struct{ parquet.Type }

func (unindexedType) NewColumnIndexer(int) parquet.ColumnIndexer { return noIndex{} }

type noIndex struct{}

func (noIndex) Reset()                                   {}
func (noIndex) IndexPage(_, _ int64, _, _ parquet.Value) {}
func (noIndex) ColumnIndex() format.ColumnIndex          { return format.ColumnIndex{} }

// leafOf returns the type of a column, and the conversion of its values.
func leafOf(kinds kind) (parquet.Node, func(doc.Raw) parquet.Value) {
	text := func(s string) parquet.Value { return parquet.ByteArrayValue([]byte(s)) }
	switch kinds {
	case isBool:
		return parquet.Leaf(parquet.BooleanType), func(v doc.Raw) parquet.Value { b, _ := v.Bool(); return parquet.BooleanValue(b) }
	case isInt, isInt | isLarge:
		return parquet.Leaf(parquet.Int64Type), func(v doc.Raw) parquet.Value { n, _ := v.Int(); return parquet.Int64Value(n) }
	case isFloat, isFloat | isInt:
		return parquet.Leaf(parquet.DoubleType), func(v doc.Raw) parquet.Value {
			x, ok := v.Float()
			if !ok {
				n, _ := v.Int()
				x = float64(n)
			}
			return parquet.DoubleValue(x)
		}
	case isText:
		return parquet.String(), func(v doc.Raw) parquet.Value { p, _ := v.Text(); return parquet.ByteArrayValue(p) }
	case isTime:
		return parquet.Timestamp(parquet.Microsecond), func(v doc.Raw) parquet.Value { t, _ := v.Time(); return parquet.Int64Value(t.UnixMicro()) }
	case isBytes:
		return parquet.Leaf(parquet.ByteArrayType), func(v doc.Raw) parquet.Value { p, _ := v.Bytes(); return parquet.ByteArrayValue(p) }
	case isObjectID:
		return parquet.String(), func(v doc.Raw) parquet.Value { id, _ := v.ObjectID(); return text(hex.EncodeToString(id[:])) }
	case isUUID:
		return parquet.String(), func(v doc.Raw) parquet.Value { _, p, _ := v.Binary(); return text(doc.UUID(p).String()) }
	case isDecimal:
		return parquet.String(), func(v doc.Raw) parquet.Value { d, _ := v.Decimal(); return text(d.String()) }
	}
	return parquet.JSON(), func(v doc.Raw) parquet.Value { return parquet.ByteArrayValue(doc.Form2.AppendJSON(nil, v)) }
}
