package parquet

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/impossibledb/idb/client/doc"
)

func fromJSON(t *testing.T, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return raw
}

// readBack returns the physical values of a file.
func readBack(t *testing.T, file []byte) (schema string, rows []string) {
	t.Helper()
	f, err := parquet.OpenFile(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	names := f.Schema().Columns()
	for _, g := range f.RowGroups() {
		r := g.Rows()
		for buffer := make([]parquet.Row, 10); ; {
			n, err := r.ReadRows(buffer)
			for _, row := range buffer[:n] {
				var cells []string
				for _, v := range row {
					if !v.IsNull() {
						cells = append(cells, fmt.Sprintf("%s=%s", strings.Join(names[v.Column()], "."), v))
					}
				}
				rows = append(rows, strings.Join(cells, " "))
			}
			if err == io.EOF {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return f.Schema().String(), rows
}

func write(t *testing.T, docs []doc.Raw) []byte {
	t.Helper()
	var s Schema
	for _, d := range docs {
		s.Add(d)
	}
	var b bytes.Buffer
	w, err := NewWriter(&b, &s)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range docs {
		if err := w.Write(d); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestReadBack: the file has the types and the values of documents.
func TestReadBack(t *testing.T) {
	var docs []doc.Raw
	for _, text := range []string{
		`{"_id":"a","n":1,"x":1.5,"ok":true,"at":{"$date":"2026-01-02T03:04:05.678Z"},"home":{"city":"Rome","geo":{"lat":41.9}},"tags":["x","y"],"mixed":1}`,
		`{"_id":"b","n":null,"x":2,"ok":false,"home":{"city":null,"geo":{}},"mixed":"one"}`,
		`{"_id":"c","n":9007199254740993,"home":null,"oid":{"$oid":"507f1f77bcf86cd799439011"},"price":{"$numberDecimal":"1.10"},"map":{}}`,
	} {
		docs = append(docs, fromJSON(t, text))
	}
	schema, rows := readBack(t, write(t, docs))
	wantSchema := `message documents {
	optional binary _id (STRING);
	optional int64 n (INT(64,true));
	optional double x;
	optional boolean ok;
	optional int64 at (TIMESTAMP(isAdjustedToUTC=true,unit=MICROS));
	optional group home {
		optional binary city (STRING);
		optional group geo {
			optional double lat;
		}
	}
	optional binary tags (JSON);
	optional binary mixed (JSON);
	optional binary oid (STRING);
	optional binary price (STRING);
	optional binary map (JSON);
}`
	if schema != wantSchema {
		t.Errorf("the schema is\n%s\nwant\n%s", schema, wantSchema)
	}
	want := []string{
		`_id=a n=1 x=1.5 ok=true at=1767323045678000 home.city=Rome home.geo.lat=41.9 tags=["x","y"] mixed=1`,
		`_id=b x=2 ok=false mixed="one"`,
		`_id=c n=9007199254740993 oid=507f1f77bcf86cd799439011 price=1.10 map={}`,
	}
	if strings.Join(rows, "\n") != strings.Join(want, "\n") {
		t.Errorf("the rows are\n%s\nwant\n%s", strings.Join(rows, "\n"), strings.Join(want, "\n"))
	}
}

// TestManyRows: long runs, bits, and several row groups.
func TestManyRows(t *testing.T) {
	var docs []doc.Raw
	var want []string
	pad := strings.Repeat("p", 2000)
	for i := range 40_000 {
		text, row := fmt.Sprintf(`{"_id":%d,"even":%t,"pad":%q`, i, i%2 == 0, pad), fmt.Sprintf("_id=%d even=%t pad=%s", i, i%2 == 0, pad)
		if i%1000 > 500 {
			text, row = text+fmt.Sprintf(`,"late":{"n":%d}`, -i), row+fmt.Sprintf(" late.n=%d", -i)
		}
		docs, want = append(docs, fromJSON(t, text+"}")), append(want, row)
	}
	file := write(t, docs)
	_, rows := readBack(t, file)
	if len(rows) != len(want) {
		t.Fatalf("%d rows, want %d", len(rows), len(want))
	}
	for i := range rows {
		if rows[i] != want[i] {
			t.Fatalf("row %d is %s, want %s", i, rows[i], want[i])
		}
	}
	f, err := parquet.OpenFile(bytes.NewReader(file), int64(len(file)))
	if err != nil || len(f.RowGroups()) < 2 || len(file) > 5<<20 {
		t.Errorf("%v, %d row groups in %d bytes", err, len(f.RowGroups()), len(file))
	}
}

// TestNoTable: no documents are a table without rows, and too many columns are refused.
func TestNoTable(t *testing.T) {
	if schema, rows := readBack(t, write(t, nil)); !strings.Contains(schema, "_id") || len(rows) != 0 {
		t.Errorf("no documents: %s, %d rows", schema, len(rows))
	}
	var s Schema
	many, one := "", `{"_id":1,"m":{`
	for i := range maxColumns + 1 {
		many += fmt.Sprintf(`,"f%d":1`, i)
	}
	s.Add(fromJSON(t, "{"+many[1:]+"}"))
	if _, err := NewWriter(io.Discard, &s); err == nil {
		t.Error("too many columns")
	}
	many, _, _ = strings.Cut(many, fmt.Sprintf(`,"f%d"`, maxNames+1))
	schema, rows := readBack(t, write(t, []doc.Raw{fromJSON(t, one+many[1:]+"}}")}))
	if !strings.Contains(schema, "binary m (JSON)") || len(rows) != 1 {
		t.Errorf("a map whose names are data: %s", schema)
	}
}
