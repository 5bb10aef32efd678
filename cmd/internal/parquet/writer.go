package parquet

import (
	"errors"
	"fmt"
	"io"

	"github.com/parquet-go/parquet-go"

	"github.com/impossibledb/idb/client/doc"
)

const (
	// groupBytes is about how many bytes of documents a row group has. The writer keeps one in memory.
	groupBytes = 32 << 20
	// bufferBytes is shared by the open pages of all columns, which nulls fill too.
	bufferBytes = 32 << 20
	// A batch of rows goes to the library column by column, because its cost per call is that of many values.
	batchRows, batchBytes = 64, 1 << 20
)

// Writer writes a file of optional columns, compressed with Zstandard.
type Writer struct {
	w       *parquet.GenericWriter[any]
	root    *field
	columns []*field

	batchSize, groupSize int // bytes of documents
}

// NewWriter begins a file. All documents must have been added to the schema, which is for this
// file only.
func NewWriter(w io.Writer, s *Schema) (*Writer, error) {
	if s.rows > 0 && s.root.kinds&^isCrowds != isMap {
		return nil, errors.New("a row is not a document")
	}
	if s.root.kinds&isCrowds != 0 {
		return nil, fmt.Errorf("the documents have more than %d different top-level fields (choose another format)", maxColumns)
	}
	if len(s.root.inner) == 0 { // readers want a column
		s.root.inner = []*field{{name: doc.FieldID}}
	}
	out := &Writer{root: &s.root}
	schema := parquet.NewSchema("documents", s.root.node(&out.columns))
	options := append(typesMetadata(out.columns), schema, parquet.Compression(&parquet.Zstd),
		parquet.PageBufferSize(min(bufferBytes/len(out.columns), parquet.DefaultPageBufferSize)),
		// The first version of pages and plain values are what every reader knows.
		parquet.DataPageVersion(1), parquet.DefaultEncoding(&parquet.Plain),
		// Statistics repeat whole values in a page's header, whose size readers limit.
		parquet.DataPageStatistics(false),
	)
	for _, c := range out.columns {
		if c.longest > maxStatisticBytes {
			options = append(options, parquet.SkipPageBounds(c.path...))
		}
	}
	out.w = parquet.NewGenericWriter[any](w, options...)
	return out, nil
}

// Write adds a row. The caller must not change d afterwards.
func (w *Writer) Write(d doc.Raw) error {
	if err := w.root.addFields(d, 0); err != nil {
		return err
	}
	w.batchSize += len(d)
	w.groupSize += len(d)
	if len(w.columns[0].batch) < batchRows && w.batchSize < batchBytes {
		return nil
	}
	if err := w.writeBatch(); err != nil || w.groupSize < groupBytes {
		return err
	}
	w.groupSize = 0
	return w.w.Flush()
}

func (w *Writer) writeBatch() error {
	w.batchSize = 0
	for i, out := range w.w.ColumnWriters() {
		c := w.columns[i]
		if _, err := out.WriteRowValues(c.batch); err != nil {
			return err
		}
		clear(c.batch) // releases the documents
		c.batch = c.batch[:0]
	}
	return nil
}

// addFields adds a value to the batch of each column of a group. level is the definition level of the group.
// object is nil if the row lacks the group.
func (f *field) addFields(object doc.Raw, level int) error {
	for it := object.Iter(); it.Next(); {
		one := f.by[string(it.Key())]
		kind := kindOf(it.Value())
		if one == nil || kind&^one.kinds != 0 && !one.isJSON { // as from a view with random results
			return fmt.Errorf("the field %q has changed since the columns were chosen", it.Key())
		}
		if kind != 0 {
			one.current = it.Value()
		}
	}
	for _, one := range f.inner {
		v, defined := one.current, level
		one.current = nil
		if v != nil {
			defined++
		}
		if one.value == nil {
			if err := one.addFields(v, defined); err != nil {
				return err
			}
			continue
		}
		value := parquet.NullValue()
		if v != nil {
			value = one.value(v)
		}
		one.batch = append(one.batch, value.Level(0, defined, 0)) // a ColumnWriter knows its column
	}
	return nil
}

// Close ends the file. It does not close the underlying writer.
func (w *Writer) Close() error {
	if err := w.writeBatch(); err != nil {
		return err
	}
	return w.w.Close()
}
