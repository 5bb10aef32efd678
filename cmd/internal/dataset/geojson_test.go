package dataset

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

// features reads a file, and describes its format, its records and how it ends.
func features(text string, o Options) string {
	r, err := Open(strings.NewReader(text), o)
	if err != nil {
		return err.Error()
	}
	for n := 0; ; n++ {
		if _, err := r.Next(); err == io.EOF {
			return fmt.Sprint(r.Info().Format, " ", n, " ", r.Notes())
		} else if err != nil {
			return fmt.Sprint(n, " ", err, " ", r.Notes())
		}
	}
}

const feature = `{"type":"Feature","geometry":null,"properties":{"features":[1]}}`

func TestFeatureCollection(t *testing.T) {
	two, many := feature+" ,\r\n"+feature, strings.Repeat(feature+",\n", 20_000)+feature
	one := `{"type":"FeatureCollection","features":[` + feature + `]}`
	for _, c := range [][2]string{
		{"\ufeff" + `{ "type" : "FeatureCollection" ,` + "\r\n" + `"features" : [ ` + two + " ] }\r\n", "geojson 2 []"},
		{`{"bbox":[1,2,3,4],"features":[` + two + `],"count":2,"type":"FeatureCollection"}`, `were not imported: "bbox", "count"`},
		{`{"features":[` + many + `],"type":"FeatureCollection"}`, "geojson 20001 []"},
		{`{"type":"FeatureCollection","features":[]}`, "geojson 0 []"},
		{`{"type":"FeatureCollection","features":[` + two + `,`, "2 the FeatureCollection is not closed"},
		{`{"type":"FeatureCollection","features":[` + feature + feature + `]}`, `1 line 1: found '{'`},
		{`{"type":"FeatureCollection","features":[` + many + "]}\n" + one, "20001 line 20002: more text follows"},
		{`{"type":"FeatureCollection","features":[` + two + `],"bb`, "the file ends early []"},
		{one + "\n" + one, "jsonl 2"},
		{`{"_id":1,` + one[1:], "jsonl 1"},
		{`{"type":"Car","features":["radio"]}`, "jsonl 1"},
	} {
		if got := features(c[0], Options{}); !strings.Contains(got, c[1]) {
			t.Errorf("%.100s: got %q, want %q", c[0], got, c[1])
		}
	}
}

func FuzzFeatureCollection(f *testing.F) {
	f.Add(`{"a":1,"features":[` + feature + `,7],"type":"FeatureCollection"}`)
	f.Fuzz(func(_ *testing.T, text string) {
		features(text, Options{})
		features(text, Options{Format: GeoJSON})
	})
}
