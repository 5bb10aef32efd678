package parquet

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/impossibledb/idb/client/doc"
)

// Maps whose fields are too many together become JSON, and the other fields keep their columns.
func TestColumnsAreBounded(t *testing.T) {
	object := func(fields int, value any) map[string]any {
		m := map[string]any{}
		for i := range fields {
			m[fmt.Sprint("f", i)] = value
		}
		return m
	}
	for name, fields := range map[string]map[string]any{
		"one map of maps": {"views": object(300, object(250, 1))},
		"many maps":       object(80, object(900, 1)),
		"a long path":     {strings.Repeat("p", 64<<10): object(900, 1)},
	} {
		fields["small"] = map[string]any{"n": 1}
		d, s, file := writeOne(t, fields)
		if n := countColumns(&s.root); n > maxColumns {
			t.Errorf("%s: %d columns", name, n)
		}
		// A column has up to 1 KiB of metadata, and its statistics repeat its value.
		limit := maxColumns<<10 + 8*len(d)
		if file.Len() > limit || !s.root.by["small"].group() {
			t.Fatalf("%s: %d bytes, small is a group: %v", name, file.Len(), s.root.by["small"].group())
		}
		r, err := NewReader(bytes.NewReader(file.Bytes()), int64(file.Len()))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := r.Next(); err != nil || !bytes.Equal(got, d) {
			t.Errorf("%s: the document has changed (%v)", name, err)
		}
		_ = r.Close()
	}
}

func countColumns(f *field) int {
	if !f.group() {
		return 1
	}
	n := 0
	for _, inner := range f.inner {
		n += countColumns(inner)
	}
	return n
}

// Readers limit the header of a page to a few megabytes, so it cannot have copies of a value.
func TestLongValueIsNotInPageHeader(t *testing.T) {
	value := strings.Repeat("x", 1<<20)
	_, _, file := writeOne(t, map[string]any{"s": value})
	footer := int(binary.LittleEndian.Uint32(file.Bytes()[file.Len()-8:]))
	if pages := file.Len() - footer; pages > len(value)/10 {
		t.Errorf("the pages of a compressible value of %d bytes have %d", len(value), pages)
	}
}

// writeOne writes a file with one document.
func writeOne(t *testing.T, fields map[string]any) (doc.Raw, *Schema, *bytes.Buffer) {
	t.Helper()
	d, err := doc.Form2.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	s, file := new(Schema), new(bytes.Buffer)
	s.Add(d)
	w, err := NewWriter(file, s)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(d), w.Close()); err != nil {
		t.Fatal(err)
	}
	return d, s, file
}

// The writer keeps the footer in memory, so that cannot have copies of a value either.
func TestLongValueIsNotInFooter(t *testing.T) {
	_, _, file := writeOne(t, map[string]any{"m": map[string]any{"s": strings.Repeat("x", 1<<20)}})
	if file.Len() > 10<<10 {
		t.Errorf("the file has %d bytes", file.Len())
	}
	f, err := parquet.OpenFile(bytes.NewReader(file.Bytes()), int64(file.Len()))
	if err != nil {
		t.Fatal(err)
	}
	if f.Metadata().RowGroups[0].Columns[0].ColumnIndexOffset != 0 || !isString(f.Root().Column("m").Column("s")) {
		t.Errorf("the column has an index without bounds, or has lost its type: %s", f.Schema())
	}
}

// A value that does not fit its column is not dropped or converted.
func TestDocumentOutsideSchema(t *testing.T) {
	for _, text := range []string{`{"m":{"n":"x"}}`, `{"m":{"other":1}}`, `{"m":1}`} {
		var s Schema
		s.Add(fromJSON(t, `{"m":{"n":1}}`))
		w, err := NewWriter(io.Discard, &s)
		if err != nil {
			t.Fatal(err)
		}
		if w.Write(fromJSON(t, text)) == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func wideDocument(fields int) map[string]any {
	m := map[string]any{}
	for i := range fields {
		m[fmt.Sprint("f", i)] = i
	}
	return m
}

func TestDocumentWithManyFields(t *testing.T) {
	d, _, file := writeOne(t, wideDocument(maxColumns))
	if got, err := read(file.Bytes()); err != nil || len(got) != 1 || got[0] != string(doc.Form2.AppendJSON(nil, d)) {
		t.Errorf("the document has changed (%v)", err)
	}
}

// Every row has a null in the buffer of each column that it lacks.
func TestMemoryForSparseColumns(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 45 million nulls")
	}
	_, s, _ := writeOne(t, wideDocument(1000))
	before := liveBytes()
	w, err := NewWriter(io.Discard, s)
	if err != nil {
		t.Fatal(err)
	}
	for range 45_000 {
		if err := w.Write(doc.EmptyMap()); err != nil {
			t.Fatal(err)
		}
	}
	if grown := liveBytes() - before; grown > 128<<20 {
		t.Errorf("the writer takes %d MiB", grown>>20)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestLimitCells(t *testing.T) {
	for cells, want := range map[int]int{80: 6, 79: 3, 0: 2} {
		var s Schema
		for range 10 {
			s.Add(fromJSON(t, `{"small":{"a":1,"b":2},"large":{"a":1,"b":2,"c":3,"d":4}}`))
		}
		s.LimitCells(cells)
		if got := countColumns(&s.root); got != want {
			t.Errorf("%d cells: %d columns, want %d", cells, got, want)
		}
	}
}

func TestDeepObjectsBecomeJSON(t *testing.T) {
	text := strings.Repeat(`{"a":`, maxPathNames+1) + "1" + strings.Repeat("}", maxPathNames+1)
	file := write(t, []doc.Raw{fromJSON(t, text)})
	if schema, _ := readBack(t, file); strings.Count(schema, "optional") != maxPathNames {
		t.Errorf("the schema has %d levels", strings.Count(schema, "optional"))
	}
	if got, err := read(file); err != nil || len(got) != 1 || got[0] != text {
		t.Errorf("got %s, %v", got, err)
	}
}
