package parquet

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"github.com/impossibledb/idb/client/doc"
)

// rewritten returns a file of one row with the metadata of an export, as another program writes it.
func rewritten[Row any](t *testing.T, export []byte, row Row, without string) []byte {
	t.Helper()
	f, err := parquet.OpenFile(bytes.NewReader(export), int64(len(export)))
	if err != nil {
		t.Fatal(err)
	}
	options := []parquet.WriterOption{parquet.CreatedBy("other", "1", "")}
	for _, pair := range f.Metadata().KeyValueMetadata {
		if pair.Key != without {
			options = append(options, parquet.KeyValueMetadata(pair.Key, pair.Value))
		}
	}
	var b bytes.Buffer
	if err := parquet.Write(&b, []Row{row}, options...); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestTypesFollowNames(t *testing.T) {
	export := write(t, []doc.Raw{fromJSON(t, `{"Price":{"$numberDecimal":"1.10"},"Zip":"007","Tags":[1]}`)})
	const price = `"Price":{"$numberDecimal":"1.10"}`
	type same struct{ Price, Zip, Tags string }
	type dropped struct{ Price string }
	for _, tc := range []struct {
		name       string
		file       []byte
		want, note string
	}{
		{"unchanged", export, `{` + price + `,"Zip":"007","Tags":[1]}`, ""},
		{"reordered", rewritten(t, export, struct{ Zip, Price, Tags string }{"007", "1.10", "[1]"}, ""),
			`{"Zip":"007",` + price + `,"Tags":[1]}`, ""},
		{"dropped", rewritten(t, export, dropped{"1.10"}, ""), `{` + price + `}`, `"Tags"`},
		{"renamed", rewritten(t, export, struct{ Cost, Tags string }{"1.10", "[1]"}, ""), `{"Cost":"1.10","Tags":[1]}`, `"Price"`},
		{"converted", rewritten(t, export, struct{ Price, Tags float64 }{1.5, 2.5}, ""), `{"Price":1.5,"Tags":2.5}`, ""},
		{"0.3.0", bytes.Replace(export, []byte("idb.columns"), []byte("idb.unknown"), 1), `{` + price + `,"Zip":"007","Tags":[1]}`, ""},
		{"0.3.0, rewritten", rewritten(t, export, same{"1.10", "007", "x"}, "idb.columns"),
			`{` + price + `,"Zip":"007","Tags":"x"}`, "by position"},
		{"0.3.0, dropped", rewritten(t, export, dropped{"1.10"}, "idb.columns"), `{"Price":"1.10"}`, "remain strings"},
	} {
		got, err := read(tc.file)
		if err != nil || !slices.Equal(got, []string{tc.want}) {
			t.Errorf("%s: got %s, %v", tc.name, got, err)
			continue
		}
		r, _ := NewReader(bytes.NewReader(tc.file), int64(len(tc.file)))
		if notes := strings.Join(r.Notes(), "\n"); !strings.Contains(notes, tc.note) || tc.note == "" && notes != "" {
			t.Errorf("%s: the notes are %q", tc.name, notes)
		}
	}
}
