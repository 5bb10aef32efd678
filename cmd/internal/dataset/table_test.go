package dataset

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

func TestTables(t *testing.T) {
	for _, tc := range []struct {
		name, file string
		o          Options
		want       string
	}{
		{"plain", "id,name,price,ok\n1,Ada,1.50,true\n2,\"Bob \"\"B\"\", Jr.\",-20,FALSE\n3,,,\n", Options{},
			"CSV\n2 {\"id\":1,\"name\":\"Ada\",\"price\":{\"$numberDecimal\":\"1.50\"},\"ok\":true}\n3 {\"id\":2,\"name\":\"Bob \\\"B\\\", Jr.\",\"price\":{\"$numberDecimal\":\"-20\"},\"ok\":false}\n4 {\"id\":3}\n"},
		{"a cell of two lines", "a,b\r\n1,\"x\r\ny\"\r\n2,z\r\n", Options{}, "CSV\n2 {\"a\":1,\"b\":\"x\\ny\"}\n4 {\"a\":2,\"b\":\"z\"}\n"},
		{"semicolons and decimal commas", "Stadt;Fläche;Preis\nBerlin;891,68;1.234,50\nBonn;141;2.000\n", Options{},
			"CSV, separated by ;, decimal commas\n2 {\"Stadt\":\"Berlin\",\"Fläche\":891.68,\"Preis\":{\"$numberDecimal\":\"1234.50\"}}\n3 {\"Stadt\":\"Bonn\",\"Fläche\":141,\"Preis\":{\"$numberDecimal\":\"2000\"}}\n"},
		{"a French spreadsheet", "ville;habitants\nParis;2\u202f102\u202f650\nLyon;522\u00a0250,5\n", Options{},
			"CSV, separated by ;, decimal commas\n2 {\"ville\":\"Paris\",\"habitants\":2102650}\n3 {\"ville\":\"Lyon\",\"habitants\":522250.5}\n"},
		{"thousands in quotes", "city,people\nParis,\"2,102,650\"\nLyon,\"522,250\"\n", Options{}, "CSV\n2 {\"city\":\"Paris\",\"people\":2102650}\n3 {\"city\":\"Lyon\",\"people\":522250}\n"},
		{"tabs", "a\tb c\n1\t2,5\n", Options{}, "TSV, decimal commas\n2 {\"a\":1,\"b c\":2.5}\n"},
		{"sep=", "sep=|\na|b\n1|x\n", Options{}, "CSV, separated by |, header in line 2\n3 {\"a\":1,\"b\":\"x\"}\n"},
		{"a title and an empty row", "Sales 2024,,\n,,\nname,city,n\nAda,Bonn,1\nBob,Bern,2\n", Options{}, "CSV, header in line 3\n4 {\"name\":\"Ada\",\"city\":\"Bonn\",\"n\":1}\n5 {\"name\":\"Bob\",\"city\":\"Bern\",\"n\":2}\n"},
		{"a bank's statement", "Konto: 123\nZeitraum: 01.01.2024 - 31.01.2024\n\nDatum;Text;Betrag EUR\n01.01.2024;\"Miete; Januar\";-800,00\n;;\n02.01.2024;Lohn;2.500,00\n", Options{},
			"CSV, separated by ;, decimal commas, header in line 4\n5 {\"Datum\":{\"$date\":\"2024-01-01T00:00:00Z\"},\"Text\":\"Miete; Januar\",\"Betrag EUR\":{\"$numberDecimal\":\"-800.00\"}}\n7 {\"Datum\":{\"$date\":\"2024-01-02T00:00:00Z\"},\"Text\":\"Lohn\",\"Betrag EUR\":{\"$numberDecimal\":\"2500.00\"}}\n"},
		{"a title without delimiters", "Sales 2024\n\nname,city,n\nAda,Bonn,1\nBob,Bern,2\n", Options{}, "CSV, header in line 3\n4 {\"name\":\"Ada\",\"city\":\"Bonn\",\"n\":1}\n5 {\"name\":\"Bob\",\"city\":\"Bern\",\"n\":2}\n"},
		{"dates as they are written in America", "a,b\n1/31/2024,1/2/2024 3:04 PM\n2/1/2024,\n", Options{},
			"CSV\n2 {\"a\":{\"$date\":\"2024-01-31T00:00:00Z\"},\"b\":{\"$date\":\"2024-01-02T15:04:00Z\"}}\n3 {\"a\":{\"$date\":\"2024-02-01T00:00:00Z\"}}\n"},
		{"dates with names and zones", "a,b,c\n31 Jan 2024,\"January 31, 2024\",2024-01-31 10:00:00.5+02\n", Options{},
			"CSV\n2 {\"a\":{\"$date\":\"2024-01-31T00:00:00Z\"},\"b\":{\"$date\":\"2024-01-31T00:00:00Z\"},\"c\":{\"$date\":\"2024-01-31T08:00:00.5Z\"}}\n"},
		{"dates that may be two", "a,b\n1,\n2,03/04/2024\n", Options{},
			"refused: line 3, column b: 03/04/2024 is 3 April or 4 March, and no other date tells: say whether the column has the day first (dmy), the month first (mdy), or text\n"},
		{"dates that may be two, as said", "a,b\n2,03/04/2024\n", Options{Table: TableOptions{Types: map[string]Type{"b": MonthFirst}}},
			"CSV\n2 {\"a\":2,\"b\":{\"$date\":\"2024-03-04T00:00:00Z\"}}\n"},
		{"short years", "a,b\n2,31.12.29\n", Options{},
			"refused: column b has dates with years of two digits: say whether they have the day first (dmy), the month first (mdy), or are text\n"},
		{"short years, as said", "a,b\n2,31.12.29\n3,01.01.30\n", Options{Table: TableOptions{Types: map[string]Type{"b": DayFirst}}},
			"CSV\n2 {\"a\":2,\"b\":{\"$date\":\"2029-12-31T00:00:00Z\"}}\n3 {\"a\":3,\"b\":{\"$date\":\"1930-01-01T00:00:00Z\"}}\n"},
		{"words among dates", "a,b\n2,2024-01-31\n3,soon\n4,2024-01-31\n", Options{},
			"refused: column b has dates, and \"soon\" in line 3: name its type (text keeps every cell as it is; any other rejects the cells that do not fit)\n"},
		{"negative numbers", "a,b,c,d\n−2.5,\"(1,200.50)\",5-,(1)\n3,5,6,(2)\n", Options{}, "CSV\n2 {\"a\":-2.5,\"b\":{\"$numberDecimal\":\"-1200.50\"},\"c\":-5,\"d\":\"(1)\"}\n3 {\"a\":3,\"b\":{\"$numberDecimal\":\"5\"},\"c\":6,\"d\":\"(2)\"}\n"},
		{"money", "a,b\n2,\"$1,200.50\"\n3,-$5\n", Options{},
			"refused: column b has amounts of money (as numbers they lose the currency), as \"-$5\" in line 3: name its type (text keeps every cell as it is; any other rejects the cells that do not fit)\n"},
		{"numbers, as said, with decimal commas", "a;b\n1;1,5\n2;?\n3;1.200\n", Options{Table: TableOptions{Decimal: ',', Types: map[string]Type{"b": Number}}},
			"CSV, separated by ;, decimal commas\n2 {\"a\":1,\"b\":1.5}\n3! column b: \"?\" is not a number like the column's other values (make the column text to keep both)\n4 {\"a\":3,\"b\":1200}\n"},
		{"money, as said", "a;b\n2;1.200,50 €\n3;-5,25 €\n", Options{Table: TableOptions{Types: map[string]Type{"b": Number}}},
			"CSV, separated by ;, decimal commas\n2 {\"a\":2,\"b\":{\"$numberDecimal\":\"1200.50\"}}\n3 {\"a\":3,\"b\":{\"$numberDecimal\":\"-5.25\"}}\n"},
		{"a total", "a,b,c\nx,1,2\ny,2,3\nz,3,1\nTotal,,6\n", Options{}, "CSV\n2 {\"a\":\"x\",\"b\":1,\"c\":2}\n3 {\"a\":\"y\",\"b\":2,\"c\":3}\n4 {\"a\":\"z\",\"b\":3,\"c\":1}\n5 {\"a\":\"Total\",\"c\":6}\na total in line 5\n"},
		{"codes are text", "zip,phone,card,article,ip\n01234,+49301234,12345678901234567890,1E5,192.168.100.200\n", Options{},
			"CSV\n2 {\"zip\":\"01234\",\"phone\":\"+49301234\",\"card\":\"12345678901234567890\",\"article\":\"1E5\",\"ip\":\"192.168.100.200\"}\n"},
		{"missing numbers", "n,m,t\n1,.5,NA\nn/a,1.2E+10,FR\n-,#N/A,\n2,1.5E7,DE\n", Options{}, "CSV\n2 {\"n\":1,\"m\":0.5,\"t\":\"NA\"}\n3 {\"m\":1.2E+10,\"t\":\"FR\"}\n5 {\"n\":2,\"m\":1.5E7,\"t\":\"DE\"}\n" +
			"note: column n: 2 cells such as \"n/a\" in line 3 had no value; the field was omitted\nnote: column m: 1 cell, \"#N/A\" in line 4, had no value; the field was omitted\n"},
		{"codes among numbers", "zip,house,when\n12345,1,2024\n54321,2a,2025\n01234,3,2026-01\n", Options{},
			"CSV\n2 {\"zip\":\"12345\",\"house\":\"1\",\"when\":\"2024\"}\n3 {\"zip\":\"54321\",\"house\":\"2a\",\"when\":\"2025\"}\n4 {\"zip\":\"01234\",\"house\":\"3\",\"when\":\"2026-01\"}\n"},
		{"words among numbers", "n,m\n1,1.5\nabout 2,2.5\n3,#DIV/0!\n", Options{},
			"refused: column n has numbers, and \"about 2\" in line 3; column m has numbers, and \"#DIV/0!\" in line 4: name its type (text keeps every cell as it is; any other rejects the cells that do not fit)\n"},
		{"words among numbers, as said", "n,m\n1,1.5\nabout 2,2.5\n3,#DIV/0!\n", Options{Table: TableOptions{Types: map[string]Type{"n": Text, "m": Number}}},
			"CSV\n2 {\"n\":\"1\",\"m\":1.5}\n3 {\"n\":\"about 2\",\"m\":2.5}\n4! column m: \"#DIV/0!\" is not a number like the column's other values (make the column text to keep both)\n"},
		{"two marks in a column", "n;m\n1,5;x\n2,5;x\n3.5;x\n", Options{}, "refused: column n has numbers, and \"3.5\" in line 4: name its type (text keeps every cell as it is; any other rejects the cells that do not fit)\n"},
		{"spaces behind the delimiters", "a, b, c\n1, \"x, y\", 2\n3, z,\n", Options{}, "CSV\n2 {\"a\":1,\"b\":\"x, y\",\"c\":2}\n3 {\"a\":3,\"b\":\"z\"}\n"},
		{"spaces, but not before quotes", "a, b, c\n1,\"x, y\", 2\n", Options{}, "CSV\n2 {\"a\":1,\"b\":\"x, y\",\"c\":2}\n"},
		{"inches", "size,what\n5\",pipe\n\"6\" or more\",rod\n", Options{}, "refused: the file looks like CSV and is not: line 2: a quote inside a cell (cells with quotes are written \"like \"\"this\"\"\")\n"},
		{"inches without quoted cells", "size\twhat\n5\"\tpipe\n6\"\t\"small\" rod\n", Options{}, "TSV, quotes as text\n2 {\"size\":\"5\\\"\",\"what\":\"pipe\"}\n3 {\"size\":\"6\\\"\",\"what\":\"\\\"small\\\" rod\"}\n"},
		{"quotes as text, as said", "a,b\n\"1\",x\n", Options{Table: TableOptions{PlainQuotes: true}}, "CSV, quotes as text\n2 {\"a\":\"\\\"1\\\"\",\"b\":\"x\"}\n"},
		{"wide digits", "a,b\n１２．５,x\n2,<y>\n", Options{}, "CSV\n2 {\"a\":12.5,\"b\":\"x\"}\n3 {\"a\":2,\"b\":\"<y>\"}\n"},
		{"nested names", "name,address.city,Tel.,address.zip code,price (incl. tax),address.street\nAda,Bonn,1,2,3,Weg\nBob,,,,,\n", Options{},
			"CSV\n2 {\"name\":\"Ada\",\"address\":{\"city\":\"Bonn\",\"street\":\"Weg\"},\"Tel.\":1,\"address.zip code\":2,\"price (incl. tax)\":3}\n3 {\"name\":\"Bob\"}\n"},
		{"an index without a name, and empty columns", ",name,,\n0,Ada,,\n1,Bob,,\n", Options{}, "CSV\n2 {\"column1\":0,\"name\":\"Ada\"}\n3 {\"column1\":1,\"name\":\"Bob\"}\n"},
		{"rows that do not fit", "a,b\n1,2\n3\n4,5,6\n7,8,\n9,\"x\"y\n1,2\n", Options{},
			"CSV\n2 {\"a\":1,\"b\":2}\n3! the row has 1 cell, the header has 2\n4! the row has 3 cells, the header has 2\n5 {\"a\":7,\"b\":8}\n6! a quoted cell is not closed, or something follows its last quote\n7 {\"a\":1,\"b\":2}\n"},

		{"object IDs", "_id,by,code\nObjectId(507f1f77bcf86cd799439011),\"ObjectId(\"\"507F1f77bcf86cd799439012\"\")\",507f1f77bcf86cd799439011\n", Options{Table: TableOptions{ID: "_id"}},
			"CSV\n2 {\"_id\":{\"$oid\":\"507f1f77bcf86cd799439011\"},\"by\":{\"$oid\":\"507f1f77bcf86cd799439012\"},\"code\":\"507f1f77bcf86cd799439011\"}\n"},
		{"object IDs, as said", "_id,n\n507f1f77bcf86cd799439011,1\n507f1f77bcf86cd79943901,2\n", Options{Table: TableOptions{ID: "_id", Types: map[string]Type{"_id": ObjectID}}},
			"CSV\n2 {\"_id\":{\"$oid\":\"507f1f77bcf86cd799439011\"},\"n\":1}\n3! column _id: \"507f1f77bcf86cd79943901\" is not an ObjectId (24 hexadecimal digits)\n"},
		{"JSON, as said", "a,n\n\"[1,2]\",1\n\"1,\"\"b\"\":2\",2\n", Options{Table: TableOptions{Types: map[string]Type{"a": JSONValue}}},
			"CSV\n2 {\"a\":[1,2],\"n\":1}\n3! column a: \"1,\\\"b\\\":2\" is not a json like the column's other values (make the column text to keep both)\n"},
		{"object IDs and text", "a,b\nObjectId(507f1f77bcf86cd799439011),x\nnew,y\n", Options{}, "CSV\n2 {\"a\":\"ObjectId(507f1f77bcf86cd799439011)\",\"b\":\"x\"}\n3 {\"a\":\"new\",\"b\":\"y\"}\n"},

		{"no header", "1,Ada\n2,Bob\n", Options{}, "refused: line 1 may have the columns' names or values (cell 1 is 1): say which row has the names, or that none has\n"},
		{"no header, as said", "1,Ada\n2,Bob\n", Options{Table: TableOptions{Header: NoHeader}}, "CSV, no header\n1 {\"column1\":1,\"column2\":\"Ada\"}\n2 {\"column1\":2,\"column2\":\"Bob\"}\n"},
		{"names that are given", "1,Ada\n2,Bob\n", Options{Table: TableOptions{Header: NoHeader, Columns: []string{"_id", "name"}, Types: map[string]Type{"_id": Text}}},
			"CSV, no header\n1 {\"_id\":\"1\",\"name\":\"Ada\"}\n2 {\"_id\":\"2\",\"name\":\"Bob\"}\n"},
		{"years as names", "country,2019,2020\nPeru,1,2\n", Options{Table: TableOptions{Header: 1}}, "CSV\n2 {\"country\":\"Peru\",\"2019\":1,\"2020\":2}\n"},
		{"a number that may be two", "city;n\nBonn;1.234\nBern;2\n", Options{}, "refused: line 2, column n: 1.234 is 1.234 with a decimal point and 1234 with a decimal comma: name the decimal mark\n"},
		{"the decimal mark as said", "city;n\nBonn;1.234\nBern;2\n", Options{Table: TableOptions{Decimal: ','}}, "CSV, separated by ;, decimal commas\n2 {\"city\":\"Bonn\",\"n\":1234}\n3 {\"city\":\"Bern\",\"n\":2}\n"},
		{"both marks", "a;b\n1,5;1.5\n", Options{}, "refused: line 2, column a: 1,5 may have a decimal comma, but column b has decimal points: name the decimal mark; columns with the other mark become text\n"},
		{"two delimiters", "a,b;c\nd,e;f\n", Options{}, "refused: the cells may be separated by ',' or by ';': name the delimiter\n"},
		{"one column, as said", "email\na@x\nb@x\n", Options{Format: CSV}, "CSV\n2 {\"email\":\"a@x\"}\n3 {\"email\":\"b@x\"}\n"},
		{"a name twice", "a,b,a\n1,2,3\n", Options{}, "refused: two columns have the name a\n"},
		{"a name inside another", "a,a.b\n1,2\n", Options{}, "refused: columns a and a.b: the one would be inside the other\n"},
		{"a type for nothing", "a,b\n1,2\n", Options{Table: TableOptions{Types: map[string]Type{"c": Text}}}, "refused: there is no column \"c\" to be text\n"},
		{"only a header", "a,b\n", Options{}, "CSV\n"},
		{"prose", "Dear all,\n\nplease find attached the files.\n", Options{}, "refused: "},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got := readAll(t, tc.file, tc.o)
			if got != tc.want && !(strings.HasSuffix(tc.want, ": ") && strings.HasPrefix(got, tc.want)) {
				t.Errorf("got\n%swant\n%s", got, tc.want)
			}
		})
	}
}

// TestThreeLocales: a table gives the same records, whichever spreadsheet saved it.
func TestThreeLocales(t *testing.T) {
	american := "sku,name,price,sold,new,rate\nA-1,Café,\"1,234.50\",12/31/2024,TRUE,0.5\nA-2,\"Tea, green\",-7.25,1/2/2025,FALSE,12\n"
	german := "Verkäufe 2024;;;;;\r\n;;;;;\r\nsku;name;price;sold;new;rate\r\nA-1;Café;1.234,50;31.12.2024;WAHR;0,5\r\nA-2;Tea, green;-7,25;02.01.2025;FALSCH;12\r\n"
	french := "sku\tname\tprice\tsold\tnew\trate\r\nA-1\tCafé\t1\u202f234,50\t31/12/2024\tVRAI\t0,5\r\nA-2\tTea, green\t-7,25\t02/01/2025\tFAUX\t12\r\n"
	latin, err := charmap.Windows1252.NewEncoder().String(german)
	if err != nil {
		t.Fatal(err)
	}
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(french)
	if err != nil {
		t.Fatal(err)
	}
	records := func(file string, o Options) (out string) {
		for i, line := range strings.Split(readAll(t, file, o), "\n") {
			if _, record, ok := strings.Cut(line, " "); ok && i > 0 {
				out += record + "\n"
			}
		}
		return out
	}
	want := `{"sku":"A-1","name":"Café","price":{"$numberDecimal":"1234.50"},"sold":{"$date":"2024-12-31T00:00:00Z"},"new":true,"rate":0.5}
{"sku":"A-2","name":"Tea, green","price":{"$numberDecimal":"-7.25"},"sold":{"$date":"2025-01-02T00:00:00Z"},"new":false,"rate":12}
`
	for _, file := range []struct {
		text string
		o    Options
	}{{american, Options{}}, {"\ufeff" + german, Options{}}, {latin, Options{Encoding: "windows-1252"}}, {utf16, Options{}}} {
		if got := records(file.text, file.o); got != want {
			t.Errorf("%.40q gives\n%swant\n%s", file.text, got, want)
		}
	}
	if got := readAll(t, latin, Options{}); !strings.Contains(got, "Verkäufe in windows-1252") {
		t.Errorf("without an encoding: %s", got)
	}
}

// TestRefusedRow: the text of a refused row can be mended and imported.
func TestRefusedRow(t *testing.T) {
	r, err := Open(strings.NewReader("a;b\r\n1;x\r\n2;\"y; \"\"z\"\"\";3\r\n\r\n4;\"5\" inch\r\n1;x\r\n6;\"open\r\n7;x\r\n"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for {
		_, err := r.Next()
		if bad := (*RowError)(nil); errors.As(err, &bad) {
			got = append(got, bad.Text)
		} else if err != nil {
			break
		}
	}
	if want := []string{`2;"y; ""z""";3`, `4;"5" inch`, "6;\"open\r\n7;x"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestTableBehindSample: what comes later than the sample keeps to what the
// sample showed, or is a bad row.
func TestTableBehindSample(t *testing.T) {
	var b strings.Builder
	b.WriteString("id,price,\n")
	n := 0
	for ; b.Len() < sampleBytes; n++ {
		fmt.Fprintf(&b, "%d,1.5,\n", n)
	}
	b.WriteString("7,many,\n8,2.5,x\n9,\"3,5\",\n10,4.5,\n")
	got := readAll(t, b.String(), Options{})
	want := fmt.Sprintf("%d! column price: \"many\" is not a number like the column's other values (make the column text to keep both)\n%d! cell 3 has \"x\", and its column has no name\n%d! column price: \"3,5\" is not a number like the column's other values (make the column text to keep both)\n%d {\"id\":10,\"price\":4.5}\n", n+2, n+3, n+4, n+5)
	if !strings.HasSuffix(got, want) {
		t.Errorf("got …%s, want %s", got[max(0, len(got)-500):], want)
	}
	// A quote that is never closed ends the table in bounded memory.
	got = readAll(t, b.String()+"1,\"x,\n"+strings.Repeat("2,3,\n", 1<<20), Options{MaxRecord: 1 << 20})
	if want := fmt.Sprintf("ended: after line %d: a row is longer than 1 MiB (is a quote not closed?)\n", n+5); !strings.HasSuffix(got, want) {
		t.Errorf("got …%s, want %s", got[max(0, len(got)-200):], want)
	}
}

// IDs that count up get a digit more behind the rows by which the column's type was decided.
func TestLongerNumbers(t *testing.T) {
	var file strings.Builder
	file.WriteString("name,author\n")
	for i := range sampleRows + 1 {
		fmt.Fprintf(&file, "m%d,%d\n", i, 999999999999990000+i)
	}
	file.WriteString("a,1000000000000000003\nb,-9223372036854775808\nc,9223372036854775808\nd,0999999999999999999\n")
	r, err := Open(strings.NewReader(file.String()), Options{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for {
		rec, err := r.Next()
		if err == io.EOF {
			break
		}
		if rec.Line == 0 || rec.Line > sampleRows+2 {
			got = append(got, fmt.Sprintf("%s %v", rec.JSON, err != nil))
		}
	}
	if want := []string{`{"name":"a","author":1000000000000000003} false`, `{"name":"b","author":-9223372036854775808} false`, " true", " true"}; !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
}

// An option is honored, rejected, or reported as ignored.
func TestIgnoredOptions(t *testing.T) {
	table := TableOptions{Delimiter: ';', Header: 1, Decimal: ',', Types: map[string]Type{"a": Text}}
	all := Options{Encoding: "utf-8", Table: table}
	workbook := partsOf(textAndDate).zip(t)
	for _, tc := range []struct {
		name, file string
		o          Options
		want       string
	}{
		{"CSV", "a;b\n1;2\n", all, ""},
		{"JSON lines", `{"a":1}`, all, "delimiter header decimal types"},
		{"JSON", `[{"a":1}]`, all, "delimiter header decimal types"},
		{"GeoJSON", `{"type":"FeatureCollection","features":[]}`, all, "delimiter header decimal types"},
		{"BSON", "\x05\x00\x00\x00\x00", all, "encoding delimiter header decimal types"},
		{"no options", `{"a":1}`, Options{Table: TableOptions{ID: "_id"}}, ""},
		{"a workbook", workbook, Options{Table: TableOptions{Header: 1, Decimal: ','}}, "decimal"},
		{"a workbook with types", workbook, Options{Table: TableOptions{Decimal: ',', Types: table.Types}}, ""},
	} {
		r, err := Open(strings.NewReader(tc.file), tc.o)
		if err != nil {
			t.Fatalf("%s: %v", tc.name, err)
		}
		if got := strings.Join(r.Info().Ignored, " "); got != tc.want {
			t.Errorf("%s: %q are ignored, want %q", tc.name, got, tc.want)
		}
		r.Close()
	}
}
