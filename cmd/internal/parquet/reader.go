package parquet

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"strconv"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// ValueError is a row with a value that no document can hold. The next row can be read.
type ValueError struct{ error }

// Reader returns the rows of a file as documents. Structs and maps with string keys become objects, lists
// become arrays, and other maps become arrays of {key, value}.
type Reader struct {
	root   *parquet.Column
	groups []parquet.RowGroup // not opened yet
	rows   parquet.Rows
	buffer [16]parquet.Row
	ready  []parquet.Row
	left   int64 // rows that the footer announces
	// types is set for a file that Writer wrote. There a null stands for a missing field.
	types []stringType

	values [][]parquet.Value // what remains of the current row, by column
	out    *doc.Builder
	err    error // the first bad value of the current row
}

// recoverDamage turns a panic into an error. The library and the assembly of rows trust lengths and levels.
func recoverDamage(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("the Parquet file is damaged: %v", p)
	}
}

// NewReader reads the footer of a file.
func NewReader(file io.ReaderAt, size int64) (r *Reader, err error) {
	defer recoverDamage(&err)
	var tail [8]byte
	if _, err := file.ReadAt(tail[:], max(size-8, 0)); err != nil || string(tail[4:7]) != "PAR" || int64(binary.LittleEndian.Uint32(tail[:])) > size {
		return nil, errors.New("the Parquet file has no valid footer (is the download complete?)")
	}
	f, err := parquet.OpenFile(file, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true))
	if err != nil {
		return nil, fmt.Errorf("the Parquet file cannot be read: %w", err)
	}
	for _, e := range f.Metadata().Schema {
		if _, ok := e.LogicalType.Value.(*format.VariantType); ok {
			return nil, fmt.Errorf("column %s has the type VARIANT, which is not supported (write it as JSON)", e.Name)
		}
	}
	r = &Reader{root: f.Root(), groups: f.RowGroups(), left: f.NumRows(), values: make([][]parquet.Value, len(f.Schema().Columns())), out: doc.NewBuilder(doc.Form2.MaxDepth())}
	if text, ok := f.Lookup(typesKey); !ok || json.Unmarshal([]byte(text), &r.types) != nil || len(r.types) != len(r.values) {
		r.types = nil
	}
	return r, nil
}

// Close releases the buffers of the open row group.
func (r *Reader) Close() (err error) {
	if r.rows != nil {
		err, r.rows = r.rows.Close(), nil
	}
	return err
}

// Next returns the next row, io.EOF at the end, a ValueError, or an error that ends the file.
func (r *Reader) Next() (d doc.Raw, err error) {
	defer recoverDamage(&err)
	for len(r.ready) == 0 {
		if err := r.fill(); err != nil {
			return nil, err
		}
	}
	clear(r.values)
	r.ready[0].Range(func(column int, values []parquet.Value) bool {
		r.values[column] = values
		return true
	})
	r.ready, r.err = r.ready[1:], nil
	r.left--
	r.out.Reset(nil, doc.Form2.MaxDepth())
	r.out.KeepOrder()
	r.object(r.root)
	if d, err = r.out.Finish(); r.err != nil || err != nil {
		return d, ValueError{errors.Join(r.err, err)}
	}
	return d, nil
}

func (r *Reader) fill() error {
	if r.rows == nil {
		if len(r.groups) == 0 && r.left > 0 {
			return fmt.Errorf("the Parquet file is damaged: %d rows are missing", r.left)
		}
		if len(r.groups) == 0 {
			return io.EOF
		}
		g := r.groups[0]
		if r.groups = r.groups[1:]; g.NumRows() == 0 {
			return nil
		}
		r.rows = g.Rows()
	}
	n, err := r.rows.ReadRows(r.buffer[:])
	if err != nil && err != io.EOF {
		return fmt.Errorf("the Parquet file cannot be read: %w", err)
	}
	if r.ready = r.buffer[:n]; n == 0 {
		return r.Close()
	}
	return nil
}

// pending returns the remaining values of the first column below c. Their levels also describe c.
func (r *Reader) pending(c *parquet.Column) []parquet.Value {
	for !c.Leaf() {
		c = c.Columns()[0]
	}
	return r.values[c.Index()]
}

// absent reports whether c is null or an empty repetition, and then consumes the placeholders below it.
func (r *Reader) absent(c *parquet.Column) bool {
	if r.pending(c)[0].DefinitionLevel() >= c.MaxDefinitionLevel() {
		return false
	}
	r.skip(c)
	return true
}

func (r *Reader) skip(c *parquet.Column) {
	if c.Leaf() {
		r.values[c.Index()] = r.values[c.Index()][1:]
	}
	for _, child := range c.Columns() {
		r.skip(child)
	}
}

// each calls element for every repetition of c.
func (r *Reader) each(c *parquet.Column, element func()) {
	for more := !r.absent(c); more; {
		element()
		next := r.pending(c)
		more = len(next) > 0 && next[0].RepetitionLevel() >= c.MaxRepetitionLevel()
	}
}

func (r *Reader) array(c *parquet.Column, element func()) {
	r.out.BeginArray()
	r.each(c, element)
	r.out.End()
}

func (r *Reader) object(c *parquet.Column) {
	r.out.BeginMap()
	for _, child := range c.Columns() {
		if r.types == nil || !r.absent(child) {
			r.out.KeyString(child.Name())
			r.field(child)
		}
	}
	r.out.End()
}

// field writes c with its repetition: an array, a null, or a value.
func (r *Reader) field(c *parquet.Column) {
	switch {
	case c.Repeated():
		r.array(c, func() { r.value(c) })
	case r.absent(c):
		r.out.Null()
	default:
		r.value(c)
	}
}

func logicalType(c *parquet.Column) format.LogicalTypeValue {
	if t := c.Type().LogicalType(); t != nil {
		return t.Value
	}
	return nil
}

// value writes one occurrence of c.
func (r *Reader) value(c *parquet.Column) {
	if c.Leaf() {
		v, err := r.scalar(c, r.pending(c)[0])
		r.skip(c)
		if err != nil {
			if v = doc.AppendNull(nil); r.err == nil {
				r.err = fmt.Errorf("column %s: %w", c.Path()[0], err)
			}
		}
		r.out.Raw(v)
		return
	}
	inner := c.Columns()[0]
	if len(c.Columns()) != 1 || !inner.Repeated() {
		r.object(c)
		return
	}
	parts := inner.Columns()
	switch logicalType(c).(type) {
	case *format.ListType:
		if len(parts) == 1 && !parts[0].Repeated() && inner.Name() != "array" && inner.Name() != c.Name()+"_tuple" {
			r.array(inner, func() { r.field(parts[0]) })
		} else { // the two-level lists of older writers
			r.field(inner)
		}
	case *format.MapType:
		if len(parts) != 2 || !isString(parts[0]) {
			r.field(inner)
			return
		}
		r.out.BeginMap()
		r.each(inner, func() {
			r.out.Key(r.pending(parts[0])[0].ByteArray())
			r.skip(parts[0])
			r.field(parts[1])
		})
		r.out.End()
	default:
		r.object(c)
	}
}

func isString(c *parquet.Column) bool {
	switch logicalType(c).(type) {
	case *format.StringType, *format.EnumType:
		return true
	}
	return false
}

// scalar converts a value by its logical type, or else by its physical type.
func (r *Reader) scalar(c *parquet.Column, v parquet.Value) (doc.Raw, error) {
	switch t := logicalType(c).(type) {
	case *format.NullType:
		return doc.AppendNull(nil), nil
	case *format.StringType, *format.EnumType:
		if r.types != nil {
			return r.types[c.Index()].parse(string(v.ByteArray()))
		}
		return doc.AppendText(nil, v.ByteArray()), nil
	case *format.JsonType:
		return doc.Form2.FromJSON(v.ByteArray())
	case *format.BsonType:
		return bson.Read(v.ByteArray())
	case *format.UUIDType:
		return doc.AppendBinary(nil, doc.SubtypeUUID, v.ByteArray()), nil
	case *format.Float16Type:
		return doc.AppendFloat(nil, float16(binary.LittleEndian.Uint16(v.ByteArray()))), nil
	case *format.DateType:
		return timestamp(time.Unix(int64(v.Int32())*86400, 0))
	case *format.TimestampType:
		return timestamp(timeOf(integer(v), t.Unit))
	case *format.TimeType:
		return doc.AppendString(nil, timeOf(integer(v), t.Unit).UTC().Format("15:04:05.999999999")), nil
	case *format.DecimalType:
		n := new(big.Int)
		if v.Kind() == parquet.Int32 || v.Kind() == parquet.Int64 {
			n.SetInt64(integer(v))
		} else if p := v.ByteArray(); n.SetBytes(p).Sign() > 0 && p[0] >= 0x80 { // two's complement
			n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(p))))
		}
		return decimal(fmt.Sprintf("%de%d", n, -t.Scale))
	case *format.IntType:
		if !t.IsSigned && v.Kind() == parquet.Int32 {
			return doc.AppendInt(nil, int64(v.Uint32())), nil
		}
		if !t.IsSigned && v.Int64() < 0 {
			return decimal(strconv.FormatUint(v.Uint64(), 10))
		}
	}
	switch v.Kind() {
	case parquet.Boolean:
		return doc.AppendBool(nil, v.Boolean()), nil
	case parquet.Int32, parquet.Int64:
		return doc.AppendInt(nil, integer(v)), nil
	case parquet.Int96: // Spark's and Hive's timestamp: nanoseconds of the day, then the Julian day
		const unixEpochDay = 2440588
		x := v.Int96()
		return timestamp(time.Unix((int64(x[2])-unixEpochDay)*86400, int64(x[1])<<32|int64(x[0])))
	case parquet.Float:
		return doc.AppendFloat(nil, float64(v.Float())), nil
	case parquet.Double:
		return doc.AppendFloat(nil, v.Double()), nil
	}
	return doc.AppendBytes(nil, v.ByteArray()), nil
}

func (t stringType) parse(text string) (doc.Raw, error) {
	switch t {
	case stringTypes[isObjectID]:
		id, err := doc.ParseObjectID(text)
		return doc.AppendObjectID(nil, id), err
	case stringTypes[isUUID]:
		u, err := doc.ParseUUID(text)
		return u.Append(nil), err
	case stringTypes[isDecimal]:
		return decimal(text)
	}
	return doc.AppendString(nil, text), nil
}

func integer(v parquet.Value) int64 {
	if v.Kind() == parquet.Int32 {
		return int64(v.Int32())
	}
	return v.Int64()
}

func decimal(text string) (doc.Raw, error) {
	d, err := doc.ParseDecimal(text)
	return doc.AppendDecimal(nil, d), err
}

func timeOf(n int64, unit format.TimeUnit) time.Time {
	switch unit.Value.(type) {
	case *format.MilliSeconds:
		return time.UnixMilli(n)
	case *format.MicroSeconds:
		return time.UnixMicro(n)
	}
	return time.Unix(0, n)
}

func timestamp(t time.Time) (doc.Raw, error) {
	if year := t.UTC().Year(); year >= 1 && year <= 9999 {
		return doc.AppendTime(nil, t), nil
	}
	if t.Nanosecond()%1e6 != 0 {
		return nil, fmt.Errorf("the timestamp %s is out of range", t.UTC().Format(time.RFC3339Nano))
	}
	return doc.AppendMillis(nil, t.UnixMilli()), nil
}

func float16(bits uint16) float64 {
	exponent, fraction := int(bits>>10&0x1f), float64(bits&0x3ff)
	x := math.Ldexp(1024+fraction, exponent-25)
	switch {
	case exponent == 0:
		x = math.Ldexp(fraction, -24)
	case exponent == 0x1f && fraction == 0:
		x = math.Inf(1)
	case exponent == 0x1f:
		return math.NaN()
	}
	if bits>>15 != 0 {
		return -x
	}
	return x
}
