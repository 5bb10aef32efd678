package parquet

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress"

	"github.com/impossibledb/idb/client/doc"
)

// read returns the rows of a file as JSON, with "!" for a bad one.
func read(file []byte) (rows []string, err error) {
	r, err := NewReader(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	for len(rows) < 1000 {
		d, err := r.Next()
		switch {
		case err == io.EOF:
			return rows, nil
		case errors.As(err, new(ValueError)):
			rows = append(rows, "!")
		case err != nil:
			return rows, err
		case doc.Check(d, doc.Limits{Form: doc.Form2}) != nil:
			rows = append(rows, "invalid")
		default:
			rows = append(rows, string(doc.Form2.AppendJSON(nil, d)))
		}
	}
	return rows, nil
}

func TestExportRoundTrip(t *testing.T) {
	want := []string{
		`{"_id":{"$oid":"507f1f77bcf86cd799439011"},"z":1,"price":{"$numberDecimal":"1.10"},"home":{"city":"Rome"},"tags":["x",{"a":null}],"at":{"$date":"2026-01-02T03:04:05.678Z"}}`,
		`{"_id":{"$oid":"507f1f77bcf86cd799439012"},"home":{}}`,
	}
	got, err := read(write(t, []doc.Raw{fromJSON(t, want[0]), fromJSON(t, want[1])}))
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
}

// TestExportDateOutOfRange: a date that microseconds cannot hold, such as Java's Long.MAX_VALUE, stays what it is.
func TestExportDateOutOfRange(t *testing.T) {
	for _, millis := range []int64{math.MaxInt64, math.MinInt64, math.MaxInt64/1000 + 1} {
		d := doc.AppendMillis(doc.AppendString(doc.AppendMapHead(nil, 1), "until"), millis)
		got, err := read(write(t, []doc.Raw{d}))
		if want := string(doc.Form2.AppendJSON(nil, d)); err != nil || !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, %v; want %s", got, err, want)
		}
	}
}

type foreignItem struct {
	Name *string `parquet:"name"`
	Tags []int32 `parquet:"tags,list"`
}

type foreignRow struct {
	Items  []foreignItem    `parquet:"items,list"`
	Bare   []int64          `parquet:"bare"`
	Names  map[string]int32 `parquet:"names"`
	Codes  map[int32]string `parquet:"codes"`
	Large  uint64           `parquet:"large"`
	Price  int64            `parquet:"price,decimal(2:18)"`
	Day    int32            `parquet:"day,date"`
	At     time.Time        `parquet:"at,timestamp(nanosecond)"`
	Nested *foreignItem     `parquet:"nested"`
	JSON   string           `parquet:"json,json"`
}

func foreignFile(t testing.TB, codec compress.Codec) []byte {
	name, at := "a", time.Unix(1, 5)
	var b bytes.Buffer
	err := parquet.Write(&b, []foreignRow{
		{[]foreignItem{{&name, []int32{1, 2}}, {}, {Tags: []int32{3}}}, []int64{4, 5}, map[string]int32{"k": 1}, map[int32]string{7: "x"}, 1 << 63, -110, -1, at, &foreignItem{}, `{"a":1}`},
		{At: at, JSON: "{"},
		{At: at, JSON: "1"},
	}, parquet.Compression(codec), parquet.MaxRowsPerRowGroup(2))
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestReadNestedAndLogicalTypes(t *testing.T) {
	want := []string{
		`{"items":[{"name":"a","tags":[1,2]},{"name":null,"tags":[]},{"name":null,"tags":[3]}],"bare":[4,5],"names":{"k":1},"codes":[{"key":7,"value":"x"}],` +
			`"large":{"$numberDecimal":"9223372036854775808"},"price":{"$numberDecimal":"-1.10"},"day":{"$date":"1969-12-31T00:00:00.000Z"},"at":{"$date":"1970-01-01T00:00:01.000000005Z"},"nested":{"name":null,"tags":[]},"json":{"a":1}}`,
		"!",
		`{"items":[],"bare":[],"names":{},"codes":[],"large":0,"price":{"$numberDecimal":"0.00"},"day":{"$date":"1970-01-01T00:00:00.000Z"},"at":{"$date":"1970-01-01T00:00:01.000000005Z"},"nested":null,"json":1}`,
	}
	for _, codec := range []compress.Codec{&parquet.Uncompressed, &parquet.Snappy, &parquet.Gzip, &parquet.Zstd, &parquet.Brotli, &parquet.Lz4Raw} {
		if got, err := read(foreignFile(t, codec)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %s, %v", codec, got, err)
		}
	}
	file := foreignFile(t, &parquet.Snappy)
	if _, err := read(file[:len(file)-20]); err == nil {
		t.Error("a truncated file is read")
	}
}

// A damaged file causes no panic and no endless read. The checksums of pages catch most changes of values.
func TestDamagedFiles(t *testing.T) {
	file := foreignFile(t, &parquet.Snappy)
	random := rand.New(rand.NewPCG(1, 2))
	failed := 0
	for range 500 {
		damaged := slices.Clone(file)
		damaged[random.IntN(len(damaged))] ^= 1 << random.IntN(8)
		rows, err := read(damaged)
		if err != nil {
			failed++
		} else if len(rows) != 3 {
			t.Errorf("%d rows and no error", len(rows))
		}
	}
	if failed == 0 {
		t.Error("no damage is detected")
	}
}

// FuzzReader checks that no file causes a panic.
func FuzzReader(f *testing.F) {
	f.Add(foreignFile(f, &parquet.Uncompressed))
	f.Fuzz(func(t *testing.T, file []byte) { _, _ = read(file) })
}

// sparkSnappy writes no bytes for a page without values, as parquet-mr does.
type sparkSnappy struct{ compress.Codec }

func (c sparkSnappy) Encode(dst, src []byte) ([]byte, error) {
	if len(src) == 0 {
		return dst[:0], nil
	}
	return c.Codec.Encode(dst, src)
}

func TestEmptyVersion2Page(t *testing.T) {
	var b bytes.Buffer
	err := parquet.Write(&b, []struct{ V *float32 }{{}}, parquet.DataPageVersion(2), parquet.Compression(sparkSnappy{&parquet.Snappy}))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := read(b.Bytes()); err != nil || !slices.Equal(got, []string{`{"V":null}`}) {
		t.Errorf("got %s, %v", got, err)
	}
}

type listRow struct {
	Before int32
	List   []string `parquet:",dict"`
	After  []int32
}

// A row that exceeds a document is rejected before it is assembled, and the next row is intact.
func TestOversizedRow(t *testing.T) {
	var b bytes.Buffer
	long := slices.Repeat([]string{strings.Repeat("x", 1<<20)}, 20)
	if err := parquet.Write(&b, []listRow{{1, long, []int32{1, 2}}, {2, []string{"a", "b"}, []int32{3}}}); err != nil {
		t.Fatal(err)
	}
	r, err := NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if d, err := r.Next(); !errors.As(err, new(ValueError)) || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("%d bytes, %v", len(d), err)
	}
	if d, err := r.Next(); err != nil || !bytes.Equal(d, fromJSON(t, `{"Before":2,"List":["a","b"],"After":[3]}`)) {
		t.Errorf("the next row has %d bytes, %v", len(d), err)
	}
}

func liveBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// A long list takes memory for its document and its page only.
func TestMemoryForLongList(t *testing.T) {
	const length = 300_000
	var b bytes.Buffer
	if err := parquet.Write(&b, []listRow{{After: make([]int32, length)}}); err != nil {
		t.Fatal(err)
	}
	before := liveBytes()
	r, err := NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	d, err := r.Next()
	if list, _ := doc.Field(d, "After"); err != nil || list.Len() != length {
		t.Fatalf("%d elements, %v", list.Len(), err)
	}
	if grown := liveBytes() - before; grown > 16*length {
		t.Errorf("%d elements take %d bytes", length, grown)
	}
}

func TestUnreadableFilesAreNamed(t *testing.T) {
	file := write(t, []doc.Raw{fromJSON(t, `{"n":1}`)})
	// In Thrift's compact encoding, the column's element starts with its physical type, 2 for INT64.
	unknownType := bytes.Replace(file, []byte("documents\x15\x02\x00\x15\x04"), []byte("documents\x15\x02\x00\x15\x30"), 1)
	encrypted := bytes.ReplaceAll(file, []byte("PAR1"), []byte("PARE"))
	for want, file := range map[string][]byte{"encrypted": encrypted, "unknown type": unknownType} {
		if rows, err := read(file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %s, %v; want %s", rows, err, want)
		}
	}
}
