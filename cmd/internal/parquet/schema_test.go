package parquet

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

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
