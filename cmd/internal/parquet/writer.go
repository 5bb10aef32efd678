package parquet

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/parquet-go/parquet-go"

	"github.com/impossibledb/idb/client/doc"
)

// groupBytes is about how many bytes of documents a row group has. The writer keeps one in memory.
const groupBytes = 32 << 20

// Writer writes a file of optional columns, compressed with Zstandard.
type Writer struct {
	w    *parquet.GenericWriter[any]
	root *field
	row  parquet.Row
	size int // of the row group
}

// NewWriter begins a file. All documents must have been added to the schema, which is for this
// file only.
func NewWriter(w io.Writer, s *Schema) (*Writer, error) {
	if s.rows > 0 && s.root.kinds&^isCrowds != isMap {
		return nil, errors.New("a row is not a document")
	}
	if s.root.kinds&isCrowds != 0 {
		return nil, fmt.Errorf("the documents have more than %d different fields", maxNames)
	}
	if len(s.root.inner) == 0 { // readers want a column
		s.root.inner = []*field{{name: doc.FieldID}}
	}
	var types []stringType
	schema := parquet.NewSchema("documents", s.root.node(&types))
	text, _ := json.Marshal(types) // strings: never fails
	return &Writer{root: &s.root, w: parquet.NewGenericWriter[any](w, schema,
		parquet.Compression(&parquet.Zstd), parquet.KeyValueMetadata(typesKey, string(text)),
		// The first version of pages and plain values are what every reader knows.
		parquet.DataPageVersion(1), parquet.DefaultEncoding(&parquet.Plain),
		// Statistics repeat whole values in a page's header, whose size readers limit.
		parquet.DataPageStatistics(false),
	)}, nil
}

// Write adds a row.
func (w *Writer) Write(d doc.Raw) error {
	w.row = w.root.appendFields(w.row[:0], d, 0)
	if _, err := w.w.WriteRows([]parquet.Row{w.row}); err != nil {
		return err
	}
	if w.size += len(d); w.size < groupBytes {
		return nil
	}
	w.size = 0
	return w.w.Flush()
}

// appendFields appends a value for each column of a group. level is the definition level of the group.
func (f *field) appendFields(row parquet.Row, object doc.Raw, level int) parquet.Row {
	for _, one := range f.inner {
		v, _ := doc.Field(object, one.name)
		value, defined := parquet.NullValue(), level
		if kindOf(v) != 0 {
			defined++
		}
		if one.value == nil {
			row = one.appendFields(row, v, defined)
			continue
		}
		if defined > level {
			value = one.value(v)
		}
		row = append(row, value.Level(0, defined, one.column))
	}
	return row
}

// Close ends the file. It does not close the underlying writer.
func (w *Writer) Close() error { return w.w.Close() }
