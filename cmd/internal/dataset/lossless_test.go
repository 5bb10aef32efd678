package dataset

import (
	"encoding/csv"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"
)

// No cell changes its value without an error or a note.
func TestTablesKeepValues(t *testing.T) {
	const sizes = "sku,price,sizes\na,\"1,250\",\"38,40\"\nb,900,36\n"
	typed := func(column string, t Type) Options {
		return Options{Table: TableOptions{Types: map[string]Type{column: t}}}
	}
	for _, tc := range []struct {
		name, file string
		o          Options
		want       string // a part of the result
	}{
		{"a list between commas", sizes, Options{}, "refused: line 2, column sizes: 38,40 "},
		{"a list alone", "a,sizes\nx,\"38,40\"\n", Options{}, "refused: line 2, column sizes: 38,40 "},
		{"a list with decimal points", sizes, Options{Table: TableOptions{Decimal: '.'}}, `2 {"sku":"a","price":1250,"sizes":"38,40"}`},
		{"a list as text", sizes, typed("sizes", Text), `2 {"sku":"a","price":1250,"sizes":"38,40"}`},
		{"a list between tabs", "price\tsizes\n12,000\t38,40\n", Options{}, "refused: line 2, column price: 12,000 is "},
		{"a list in the same column", "a;n\nx;12,000\ny;38,40\n", Options{}, "refused: line 2, column n: 12,000 is "},
		{"a version between semicolons", "n;v\n12.000;1.5\n", Options{}, "refused: line 2, column n: 12.000 is "},
		{"both marks in a cell decide", "a,b\n\"1.234,5\",\"1,125\"\n", Options{}, `2 {"a":1234.5,"b":1.125}`},
		{"thousands after the sample", "a;b\n" + strings.Repeat("1;2,5\n", sampleRows) + "12,000;2,5\n", Options{}, "5002! column a: 12,000 "},
		{"markers are counted", "a,n\nx,1\ny,n/a\nz,NULL\n", Options{}, `note: column n: 2 cells such as "n/a" in line 3 `},
		{"NaN and infinity", "a,n\nx,1.5\ny,NaN\nz,-Inf\n", Options{}, `"n":{"$numberDouble":"NaN"}}` + "\n" + `4 {"a":"z","n":{"$numberDouble":"-Infinity"}}`},
		{"long decimals", "a,n\nx,1234567890.123456789\n", Options{}, `"n":{"$numberDecimal":"1234567890.123456789"}`},
		{"long decimals after the sample", "a,n\n" + strings.Repeat("x,1.5\n", sampleRows) + "y,0.12345678901234567890\n", Options{}, `"n":{"$numberDecimal":"0.12345678901234567890"}`},
		{"too long for a decimal", "a,n\nx,0." + strings.Repeat("123", 12) + "\n", Options{}, "refused: line 2, column n: 0.123"},
		{"beyond a double", "a,n\nx,1.5e-400\n", Options{}, `"n":{"$numberDecimal":"1.5e-400"}`},
		{"doubles stay doubles", "a,b,c\n0.30000000000000004,2.0,1.50E+03\n", Options{}, `2 {"a":0.30000000000000004,"b":2.0,"c":1.50E+03}`},
		{"trailing zeros", "a,v\nx,1.10\ny,1.9\n", Options{}, `2 {"a":"x","v":{"$numberDecimal":"1.10"}}` + "\n" + `3 {"a":"y","v":{"$numberDecimal":"1.9"}}`},
		{"versions that are equal as numbers", "a,v\nx,1.1\ny,1.10\n", Options{}, "refused: line 3, column v: 1.10 and 1.1 "},
		{"doubles on request", "a,v\nx,1.10\n", typed("v", "double"), `2 {"a":"x","v":1.10}`},
		{"one column", "email\na@x\nb@x\n", Options{}, "CSV\n2 {\"email\":\"a@x\"}\n3 {\"email\":\"b@x\"}\n"},
		{"one column with a quoted comma", "name\n\"Doe, Jane\"\n", Options{}, `2 {"name":"Doe, Jane"}`},
		{"one column with unquoted commas", "name\nDoe, Jane\nRoe, Jim\n", Options{}, "refused: line 1 "},
		{"one column below a title", "Our customers\n\nemail\na@x\n", Options{}, "refused: line 1 (Our customers) may be a title"},
		{"one column below a comment", "# exported\nemail\na@x\n", Options{}, "refused: line 1 (# exported) may be a title"},
		{"one column below a title, as said", "Our customers\n\nemail\na@x\n", Options{Table: TableOptions{Header: 2}}, `4 {"email":"a@x"}`},
		{"escaped formulas", "'=h,n\n'=1+1,'-5\n''@x,7\n'tis,8\n", Options{}, `2 {"=h":"=1+1","n":"-5"}` + "\n" + `3 {"=h":"'@x","n":"7"}` + "\n" + `4 {"=h":"'tis","n":"8"}`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := readAll(t, tc.file, tc.o); !strings.Contains(got, tc.want) {
				t.Errorf("got\n%s\nwant\n%s", got[max(0, len(got)-500):], tc.want)
			}
		})
	}
}

// An escaped cell never starts a formula, and the import restores the string.
func TestEscapeCellRoundTrip(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"'", "'", "=", "+", "-", "@", "\t", "\r", " ", "1", "x", `\N`, ",", `"`}
	for range 300 {
		var s string
		for range 1 + random.IntN(4) {
			s += parts[random.IntN(len(parts))]
		}
		cell := EscapeCell(s)
		if strings.ContainsAny(cell[:1], "=+-@\t\r") {
			t.Fatalf("%q is written as %q", s, cell)
		}
		var file strings.Builder
		if err := csv.NewWriter(&file).WriteAll([][]string{{"id", "s"}, {"a", "text"}, {"b", cell}}); err != nil {
			t.Fatal(err)
		}
		r, err := Open(strings.NewReader(file.String()), Options{})
		if err != nil {
			t.Fatalf("%q: %v", s, err)
		}
		_, _ = r.Next()
		rec, err := r.Next()
		var got struct{ S string }
		if err != nil || json.Unmarshal(rec.JSON, &got) != nil || got.S != s {
			t.Errorf("%q returns as %s, %v", s, rec.JSON, err)
		}
	}
}

// An escaped header returns as the field's name.
func TestEscapedHeaderRoundTrip(t *testing.T) {
	for _, name := range []string{"=1+1", "'=a", "-1", " @a", "\t", "+a ", "＝a", "\u3000=a"} {
		cell := EscapeCell(name)
		var file strings.Builder
		if err := csv.NewWriter(&file).WriteAll([][]string{{"id", cell}, {"a", "b"}}); err != nil {
			t.Fatal(err)
		}
		r, err := Open(strings.NewReader(file.String()), Options{})
		if err != nil {
			t.Fatalf("%q: %v", name, err)
		}
		if got := r.Info().Table.Columns[1].Name; got != name || cell != "'"+name {
			t.Errorf("%q is written as %q, and returns as %q", name, cell, got)
		}
	}
}
