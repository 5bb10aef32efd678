package dataset

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"testing"
	"testing/iotest"
)

// FuzzOpen reads anything in two ways: whole and byte by byte. Both give the same
// records, each a JSON object, and end.
func FuzzOpen(f *testing.F) {
	for _, seed := range []string{
		"{\"a\":1}\n{\"a\":", "[{\"a\":1},{}]", "{\n\"a\":1}{}", "a,b\n1,\"2\n3\"\n", "sep=;\na;b\n1,5;x\n", "x;y;z\n\n1;2\n",
		"\xff\xfea\x00,\x00b\x00\n\x001\x00,\x002\x00", "\x1f\x8b\x08", "a\tb\r1\t2\r", "\xef\xbb\xbf{}", "a,b\n1,\xe4\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		read := func(in io.Reader) (out []string) {
			r, err := Open(in, Options{MaxRecord: 1 << 16})
			if err != nil {
				return []string{err.Error()}
			}
			defer r.Close()
			if f := r.Info().Format; f != CSV && f != TSV && f != JSON && f != JSONLines {
				return nil
			}
			for range 2*len(file) + 10 {
				rec, err := r.Next()
				if row := (*RowError)(nil); errors.As(err, &row) {
					out = append(out, err.Error())
					continue
				}
				if err != nil {
					return append(out, err.Error())
				}
				if !json.Valid(rec.JSON) || rec.JSON[0] != '{' || rec.Line < 1 {
					t.Fatalf("record %q in line %d", rec.JSON, rec.Line)
				}
				out = append(out, string(rec.JSON))
			}
			t.Fatal("the records do not end")
			return nil
		}
		whole, bytewise := read(bytes.NewReader(file)), read(iotest.OneByteReader(bytes.NewReader(file)))
		if len(whole) != len(bytewise) {
			t.Fatalf("%q, but byte by byte %q", whole, bytewise)
		}
		for i := range whole {
			if whole[i] != bytewise[i] {
				t.Fatalf("%q, but byte by byte %q", whole[i], bytewise[i])
			}
		}
	})
}

// BenchmarkRead reads the same rows as JSON lines and as a table.
func BenchmarkRead(b *testing.B) {
	for name, row := range map[string]string{
		"jsonl": `{"_id":"c1","name":"Zürich","country":"CH","lat":47.37,"lon":8.54,"people":421878}` + "\n",
		"csv":   "c1,Zürich,CH,47.37,8.54,421878\n",
	} {
		file := bytes.Repeat([]byte(row), 50_000)
		if name == "csv" {
			file = append([]byte("_id,name,country,lat,lon,people\n"), file...)
		}
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(file)))
			b.ReportAllocs()
			for b.Loop() {
				r, err := Open(bytes.NewReader(file), Options{})
				for n := 0; err == nil; n++ {
					if _, err = r.Next(); err == io.EOF && n != 50_000 {
						b.Fatalf("%d records", n)
					}
				}
				if err != io.EOF {
					b.Fatal(err)
				}
			}
		})
	}
}
