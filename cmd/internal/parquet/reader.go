package parquet

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// ValueError is a row with a value that no document can hold. The next row can be read.
type ValueError struct{ error }

// Reader returns the rows of a file as documents. Structs and maps with string keys become objects, lists
// become arrays, and other maps become arrays of {key, value}.
type Reader struct {
	root    *parquet.Column
	groups  []parquet.RowGroup // not opened yet
	columns []column           // of the open row group
	left    int64              // rows that the footer announces
	// exported is set for a file that Writer wrote. There a null stands for a missing field.
	exported bool
	notes    []string

	// The current row.
	out    *doc.Builder
	size   int   // a lower bound of its bytes
	err    error // its first bad value
	failed error // ends the file
}

// maxRowBytes ends the assembly of a row that no collection accepts. The margin is for the ID.
const maxRowBytes = api.MaxDocumentBytes + 1<<20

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
	if tail[7] == 'E' {
		return nil, errors.New("the Parquet file is encrypted, which is not supported (write it without encryption)")
	}
	f, err := parquet.OpenFile(file, size, parquet.SkipPageIndex(true), parquet.SkipBloomFilters(true), codecs)
	if err != nil {
		return nil, fmt.Errorf("the Parquet file cannot be read: %w", err)
	}
	for _, e := range f.Metadata().Schema {
		if _, ok := e.LogicalType.Value.(*format.VariantType); ok {
			return nil, fmt.Errorf("column %s has the type VARIANT, which is not supported (write it as JSON)", e.Name)
		}
		if e.Type.Valid && (e.Type.V < format.Boolean || e.Type.V > format.FixedLenByteArray) { // it would be read as nulls
			return nil, fmt.Errorf("the Parquet file is damaged: column %s has an unknown type", e.Name)
		}
	}
	r = &Reader{root: f.Root(), groups: f.RowGroups(), left: f.NumRows(), out: doc.NewBuilder(doc.Form2.MaxDepth())}
	r.addColumns(r.root)
	r.loadTypes(f)
	return r, nil
}

func (r *Reader) addColumns(c *parquet.Column) {
	if c.Leaf() {
		r.columns = append(r.columns, column{logical: logicalType(c), err: io.EOF})
	}
	for _, child := range c.Columns() {
		r.addColumns(child)
	}
}

// Notes describes the recorded types that may not have been restored.
func (r *Reader) Notes() []string { return r.notes }

// Close releases the buffers of the open row group.
func (r *Reader) Close() (err error) {
	for i := range r.columns {
		c := &r.columns[i]
		if c.reader != nil {
			err = errors.Join(err, c.reader.Close())
		}
		c.reader, c.ready, c.err = nil, nil, io.EOF
	}
	return err
}

// Next returns the next row, io.EOF at the end, a ValueError, or an error that ends the file.
func (r *Reader) Next() (d doc.Raw, err error) {
	defer recoverDamage(&err)
	for !r.hasRow() {
		if err := r.nextGroup(); err != nil {
			return nil, err
		}
	}
	r.size, r.err = 0, nil
	r.left--
	r.out.Reset(nil, doc.Form2.MaxDepth())
	r.out.KeepOrder()
	r.object(r.root)
	for i := range r.columns {
		r.failed = cmp.Or(r.failed, r.columns[i].endRow())
	}
	if r.failed != nil {
		return nil, r.failed
	}
	if r.size > maxRowBytes {
		return nil, ValueError{fmt.Errorf("the row is larger than a document, which has at most %d MiB", api.MaxDocumentBytes>>20)}
	}
	if d, err = r.out.Finish(); r.err != nil || err != nil {
		return d, ValueError{errors.Join(r.err, err)}
	}
	return d, nil
}

// hasRow reports whether a column of the open row group has a value or an error left.
func (r *Reader) hasRow() bool {
	for i := range r.columns {
		if _, ok := r.columns[i].peek(); ok || r.columns[i].err != io.EOF {
			return true
		}
	}
	return false
}

func (r *Reader) nextGroup() error {
	if err := r.Close(); err != nil {
		return err
	}
	if len(r.groups) == 0 && r.left > 0 {
		return fmt.Errorf("the Parquet file is damaged: %d rows are missing", r.left)
	}
	if len(r.groups) == 0 {
		return io.EOF
	}
	g := r.groups[0]
	r.groups = r.groups[1:]
	if g.NumRows() == 0 {
		return nil
	}
	for i, chunk := range g.ColumnChunks() {
		r.columns[i].reader, r.columns[i].err = parquet.NewColumnChunkValueReader(chunk), nil
	}
	return nil
}

// stopped reports whether the current row is abandoned.
func (r *Reader) stopped() bool { return r.failed != nil || r.size > maxRowBytes }

// peek returns the next value of the first column below c, or the zero value. Its levels also describe c.
func (r *Reader) peek(c *parquet.Column) parquet.Value {
	for !c.Leaf() {
		c = c.Columns()[0]
	}
	v, _ := r.columns[c.Index()].peek()
	return v
}

// take consumes a value of a column.
func (r *Reader) take(leaf *parquet.Column) parquet.Value {
	v, err := r.columns[leaf.Index()].take()
	r.failed = cmp.Or(r.failed, err)
	return v
}

// absent reports whether c is null or an empty repetition, and then consumes the placeholders below it.
func (r *Reader) absent(c *parquet.Column) bool {
	if r.peek(c).DefinitionLevel() >= c.MaxDefinitionLevel() {
		return false
	}
	r.skip(c)
	return true
}

func (r *Reader) skip(c *parquet.Column) {
	if c.Leaf() {
		r.take(c)
	}
	for _, child := range c.Columns() {
		r.skip(child)
	}
}

// each calls element for every repetition of c.
func (r *Reader) each(c *parquet.Column, element func()) {
	for more := !r.absent(c); more && !r.stopped(); {
		element()
		more = r.peek(c).RepetitionLevel() >= c.MaxRepetitionLevel()
	}
}

func (r *Reader) array(c *parquet.Column, element func()) {
	r.size++
	r.out.BeginArray()
	r.each(c, element)
	r.out.End()
}

func (r *Reader) object(c *parquet.Column) {
	r.out.BeginMap()
	for _, child := range c.Columns() {
		if r.stopped() {
			break
		}
		if !r.exported || !r.absent(child) {
			r.size += len(child.Name())
			r.out.KeyString(child.Name())
			r.field(child)
		}
	}
	r.size++
	r.out.End()
}

// field writes c with its repetition: an array, a null, or a value.
func (r *Reader) field(c *parquet.Column) {
	switch {
	case c.Repeated():
		r.array(c, func() { r.value(c) })
	case r.absent(c):
		r.size++
		r.out.Null()
	default:
		r.value(c)
	}
}

// leaf writes the next value of a column.
func (r *Reader) leaf(c *parquet.Column) {
	stored := r.take(c)
	if r.failed != nil {
		r.out.Null()
		return
	}
	v, err := r.columns[c.Index()].scalar(stored)
	if err != nil {
		v = doc.AppendNull(nil)
		r.err = cmp.Or(r.err, fmt.Errorf("column %s: %w", c.Path()[0], err))
	}
	r.size += len(v)
	r.out.Raw(v)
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
		r.leaf(c)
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
			key := r.take(parts[0]).ByteArray()
			r.size += len(key)
			r.out.Key(key)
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
