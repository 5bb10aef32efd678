// Package mongotools has MongoDB's own tools write what idb imports, and read what it
// exports. They are built from their Go module, which is why this is a module of its
// own: the product does not depend on them. `make test-all PARTS=mongotools` runs it.
//
// mongodump, mongoexport, mongoimport and mongorestore want a server. So the test
// calls the parts of them that write and read files.
package mongotools

import (
	"bufio"
	"bytes"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/mongodb/mongo-tools/bsondump"
	"github.com/mongodb/mongo-tools/common/bsonutil"
	"github.com/mongodb/mongo-tools/mongodump"
	"github.com/mongodb/mongo-tools/mongoexport"
	"github.com/mongodb/mongo-tools/mongoimport"
	"github.com/mongodb/mongo-tools/mongorestore"
	"go.mongodb.org/mongo-driver/bson"
	"go.mongodb.org/mongo-driver/bson/primitive"
)

const binary = "../../bin/idb"

// must ends the test on an error.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// documents have every type of BSON, in the order of their IDs, and fields in an
// order of their own.
func documents() []bson.D {
	oid := must(primitive.ObjectIDFromHex("507f1f77bcf86cd799439011"))
	decimal := func(s string) primitive.Decimal128 { return must(primitive.ParseDecimal128(s)) }
	return []bson.D{
		{{Key: "_id", Value: "s"}, {Key: "z", Value: 1.0}, {Key: "a", Value: bson.D{{Key: "y", Value: int64(1)}, {Key: "b", Value: bson.A{int32(1), "x", bson.D{}}}}}},
		{{Key: "_id", Value: int32(7)}, {Key: "__v", Value: int32(0)}, {Key: "_class", Value: "shop.Order"}, {Key: "_version", Value: "theirs"}},
		{{Key: "_id", Value: int64(8)}, {Key: "a", Value: nil}},
		{{Key: "_id", Value: 9.0}, {Key: "a", Value: nil}},
		{{Key: "_id", Value: bson.D{{Key: "z", Value: int64(1)}, {Key: "a", Value: decimal("1.10")}}}},
		{{Key: "_id", Value: primitive.Binary{Subtype: 4, Data: make([]byte, 16)}}},
		{{Key: "_id", Value: oid}, {Key: "double", Value: 0.1}, {Key: "Inf", Value: math.Inf(1)}, {Key: "string", Value: "a\x00é😀 <&>"},
			{Key: "bytes", Value: primitive.Binary{Data: []byte{1, 2}}}, {Key: "uuid", Value: primitive.Binary{Subtype: 4, Data: make([]byte, 16)}},
			{Key: "undefined", Value: primitive.Undefined{}}, {Key: "true", Value: true}, {Key: "null", Value: nil},
			{Key: "date", Value: primitive.DateTime(1767323045678)}, {Key: "before", Value: primitive.DateTime(-1)}, {Key: "far", Value: primitive.DateTime(math.MaxInt64)},
			{Key: "regex", Value: primitive.Regex{Pattern: "^a/", Options: "im"}}, {Key: "pointer", Value: primitive.DBPointer{DB: "d.c", Pointer: oid}},
			{Key: "code", Value: primitive.JavaScript("f()")}, {Key: "symbol", Value: primitive.Symbol("s")},
			{Key: "scoped", Value: primitive.CodeWithScope{Code: "f", Scope: bson.D{{Key: "x", Value: int32(1)}}}},
			{Key: "int", Value: int32(-5)}, {Key: "long", Value: int64(-5)}, {Key: "longer", Value: int64(1) << 60},
			{Key: "timestamp", Value: primitive.Timestamp{T: 1700000000, I: 7}}, {Key: "decimal", Value: decimal("-1.10")}, {Key: "NaN", Value: decimal("NaN")},
			{Key: "min", Value: primitive.MinKey{}}, {Key: "max", Value: primitive.MaxKey{}}},
		{{Key: "_id", Value: true}},
		{{Key: "_id", Value: primitive.DateTime(1767323045678)}},
	}
}

// start starts idb dev. It answers the variable with which commands find it, and where
// MongoDB's clients do.
func start(t *testing.T) (address, uri string) {
	dev := exec.Command(binary, "dev", "--shards=3", "--port", "0")
	out := must(dev.StdoutPipe())
	dev.Stderr = dev.Stdout
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = dev.Process.Signal(os.Interrupt)
		_ = dev.Wait()
	})
	for lines := bufio.NewScanner(out); uri == "" && lines.Scan(); {
		if _, variable, ok := strings.Cut(lines.Text(), "export "); ok {
			address = variable
		}
		if _, rest, ok := strings.Cut(lines.Text(), "mongodb://"); ok {
			uri = "mongodb://" + strings.Fields(rest)[0]
		}
	}
	go func() { _, _ = io.Copy(io.Discard, out) }()
	return address, uri
}

// server starts idb dev, and answers a function that runs a command against it.
func server(t *testing.T) func(t *testing.T, args ...string) string {
	address, _ := start(t)
	return commands(address)
}

// commands returns a function that runs a command against the server that start has started.
func commands(address string) func(t *testing.T, args ...string) string {
	return func(t *testing.T, args ...string) string {
		t.Helper()
		cmd := exec.Command(binary, args...)
		cmd.Env = append(os.Environ(), address)
		var said bytes.Buffer
		cmd.Stderr = &said
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("idb %s: %v\n%s", strings.Join(args, " "), err, &said)
		}
		return string(out)
	}
}

func write(t *testing.T, path string, content []byte) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o666); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestDump: a folder of mongodump comes back as it was.
func TestDump(t *testing.T) {
	idb, dir := server(t), t.TempDir()
	var dump []byte
	for _, d := range documents() {
		dump = append(dump, must(bson.Marshal(d))...)
	}
	in := write(t, filepath.Join(dir, "in/shop/orders.bson"), dump)
	index := func(name string, key bson.D, more ...bson.E) bson.D {
		return append(bson.D{{Key: "v", Value: int32(2)}, {Key: "key", Value: key}, {Key: "name", Value: name}}, more...)
	}
	meta := mongodump.Metadata{CollectionName: "orders", Type: "collection", Indexes: []bson.D{
		index("_id_", bson.D{{Key: "_id", Value: int32(1)}}),
		index("email_1", bson.D{{Key: "email", Value: int32(1)}}, bson.E{Key: "unique", Value: true}, bson.E{Key: "sparse", Value: true}),
		index("z_1_a_-1", bson.D{{Key: "z", Value: int32(1)}, {Key: "a", Value: int32(-1)}}),
	}}
	text := must(bsonutil.MarshalExtJSONWithBSONRoundtripConsistency(meta, true, false))
	write(t, filepath.Join(dir, "in/shop/orders.metadata.json"), text)

	idb(t, "import", "--folder", filepath.Join(dir, "in"))
	idb(t, "export", "--folder", filepath.Join(dir, "out"), "--format", "bson")
	if got := must(os.ReadFile(filepath.Join(dir, "out/shop/orders.bson"))); !bytes.Equal(got, dump) {
		t.Errorf("got\n%q\nwant\n%q", got, dump)
	}
	// JSON lines, the format that export chooses by itself, lose nothing either.
	lines := filepath.Join(dir, "lines")
	idb(t, "export", "shop.orders", "--file", lines)
	idb(t, "import", "lines", lines)
	if got := idb(t, "export", "lines", "--format", "bson"); got != string(dump) {
		t.Errorf("through JSON lines, got\n%q\nwant\n%q", got, dump)
	}
	restore := &mongorestore.MongoRestore{}
	want := must(restore.MetadataFromJSON(text))
	got := must(restore.MetadataFromJSON(must(os.ReadFile(filepath.Join(dir, "out/shop/orders.metadata.json")))))
	if !reflect.DeepEqual(got.Indexes, want.Indexes) || got.CollectionName != want.CollectionName {
		t.Errorf("mongorestore reads\n%+v\nwant\n%+v", got, want)
	}

	// bsondump shows the file as idb does.
	shown := filepath.Join(dir, "orders.json")
	d := must(bsondump.New(must(bsondump.ParseOptions([]string{"--bsonFile", in, "--outFile", shown}, "", ""))))
	must(d.JSON())
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if got, want := idb(t, "export", "shop.orders", "--format", "extjson-canonical"), string(must(os.ReadFile(shown))); got != want {
		t.Errorf("idb export\n%s\nbsondump\n%s", got, want)
	}
}

// TestExport: a file of mongoexport comes back as it was, and mongoimport reads it.
func TestExport(t *testing.T) {
	idb, dir := server(t), t.TempDir()
	export := func(array, pretty bool, format mongoexport.JSONFormat) []byte {
		var b bytes.Buffer
		e := mongoexport.NewJSONExportOutput(array, pretty, &b, format)
		must(0, e.WriteHeader())
		for _, d := range documents() {
			must(0, e.ExportDocument(d))
		}
		must(0, e.WriteFooter())
		return b.Bytes()
	}
	for _, tc := range []struct {
		name          string
		array, pretty bool
		format        mongoexport.JSONFormat
		ours          string
	}{
		{"relaxed", false, false, mongoexport.Relaxed, "extjson"},
		{"canonical", false, false, mongoexport.Canonical, "extjson-canonical"},
		{"array", true, false, mongoexport.Canonical, "extjson-canonical"},
		{"pretty", true, true, mongoexport.Relaxed, "extjson"},
		{"prettylines", false, true, mongoexport.Canonical, "extjson-canonical"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			idb(t, "import", tc.name, write(t, filepath.Join(dir, tc.name), export(tc.array, tc.pretty, tc.format)))
			got := idb(t, "export", tc.name, "--format", tc.ours)
			if want := string(export(false, false, tc.format)); got != want {
				t.Fatalf("got\n%s\nwant\n%s", got, want)
			}
			if tc.format == mongoexport.Relaxed {
				return // has fewer types
			}
			in := mongoimport.NewJSONInputReader(false, false, strings.NewReader(got), 1)
			read := make(chan bson.D, len(documents()))
			must(0, in.StreamDocument(true, read))
			for _, want := range documents() {
				if got := <-read; !bytes.Equal(must(bson.Marshal(got)), must(bson.Marshal(want))) {
					t.Errorf("mongoimport reads %v, want %v", got, want)
				}
			}
		})
	}
}

// TestTable: a table of mongoexport keeps the object IDs, numbers, times and texts.
func TestTable(t *testing.T) {
	idb, dir := server(t), t.TempDir()
	d := bson.D{
		{Key: "_id", Value: must(primitive.ObjectIDFromHex("507f1f77bcf86cd799439011"))},
		{Key: "name", Value: "Ada, \"Countess\""}, {Key: "n", Value: int32(5)}, {Key: "x", Value: -0.5}, {Key: "yes", Value: true},
		{Key: "at", Value: primitive.DateTime(1767323045678)}, {Key: "address", Value: bson.D{{Key: "city", Value: "London"}}},
	}
	want := string(must(bson.Marshal(d))) // the exporter changes d
	var b bytes.Buffer
	e := mongoexport.NewCSVExportOutput([]string{"_id", "name", "n", "x", "yes", "at", "address.city"}, false, &b)
	must(0, e.WriteHeader())
	must(0, e.ExportDocument(d))
	must(0, e.Flush())
	idb(t, "import", "people", write(t, filepath.Join(dir, "people.csv"), b.Bytes()))
	if got := idb(t, "export", "people", "--format", "bson"); got != want {
		t.Errorf("got\n%q\nwant\n%q\nfrom\n%s", got, want, &b)
	}
}
