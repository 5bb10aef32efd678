package dataset

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

// readAll is what a file was taken for and every record of it, a line each:
// "3 {…}" or "3! reason".
func readAll(t testing.TB, file string, o Options) string {
	t.Helper()
	var b strings.Builder
	r, err := Open(iotest.HalfReader(strings.NewReader(file)), o)
	if err != nil {
		return "refused: " + badJSON.ReplaceAllString(err.Error(), "bad JSON") + "\n"
	}
	defer r.Close()
	fmt.Fprintf(&b, "%s\n", r.Info())
	for {
		rec, err := r.Next()
		if err == io.EOF {
			break
		}
		if row := (*RowError)(nil); errors.As(err, &row) {
			fmt.Fprintf(&b, "%d! %v\n", row.Line, row.Err)
			continue
		}
		if err != nil {
			fmt.Fprintf(&b, "ended: %v\n", err)
			if _, again := r.Next(); again != err {
				t.Errorf("after %v comes %v", err, again)
			}
			break
		}
		fmt.Fprintf(&b, "%d %s\n", rec.Line, rec.JSON)
	}
	for _, note := range r.Notes() {
		fmt.Fprintf(&b, "note: %s\n", note)
	}
	if line := r.Total(); line > 0 {
		fmt.Fprintf(&b, "a total in line %d\n", line)
	}
	return badJSON.ReplaceAllString(b.String(), "bad JSON")
}

// badJSON is a message of package doc, whose wording is tested there.
var badJSON = regexp.MustCompile(`(field "[a-z]+": )?bad JSON at byte .*`)

func TestJSON(t *testing.T) {
	for _, tc := range []struct{ name, file, want string }{
		{"lines", "{\"b\":1.50,\"a\":12345678901234567890}\r\n\n {\"a\":2} \n", "JSON lines\n1 {\"b\":1.50,\"a\":12345678901234567890}\n3 {\"a\":2}\n"},
		{"one line", `{"a":1}`, "JSON lines\n1 {\"a\":1}\n"},
		{"nothing", "", "JSON lines\n"},
		{"blanks", "\n  \n", "JSON lines\n"},
		{"a bad line among good ones", "{\"a\":1}\n{\"a\":\n[1]\n7\n{\"a\":2}\n",
			"JSON lines\n1 {\"a\":1}\n2! bad JSON\n3! found an array where an object is expected\n4! found a value where an object is expected\n5 {\"a\":2}\n"},
		{"a bad line first", "{\"a\":\n{\"a\":2}\n", "JSON lines\n1! bad JSON\n2 {\"a\":2}\n"},
		{"array", "[\n{\"_id\":\"a1\"},\n{\"_id\":\"a2\"}\n]\n", "JSON\n2 {\"_id\":\"a1\"}\n3 {\"_id\":\"a2\"}\n"},
		{"array on one line", `[{"a":"]}\"["},{"a":[{}]}]`, "JSON\n1 {\"a\":\"]}\\\"[\"}\n1 {\"a\":[{}]}\n"},
		{"empty array", "[]", "JSON\n"},
		{"array with a bad element", "[{\"a\":1},\n{a:1},\n3 , \"x\",\nnull,{\"a\":2}]",
			"JSON\n1 {\"a\":1}\n2! bad JSON\n3! found a value where an object is expected\n3! found a value where an object is expected\n4! found a value where an object is expected\n4 {\"a\":2}\n"},
		{"array that is cut", "[\n{\"a\":1},\n", "JSON\n2 {\"a\":1}\nended: the array that begins in line 1 is not closed: the file ends early\n"},
		{"array cut in a record", "[{\"a\":1},\n{\"a\":", "JSON\n1 {\"a\":1}\nended: line 2: the record that begins here is not closed: the file ends early\n"},
		{"pretty-printed", "{\n  \"a\": 1\n}\n{\n  \"a\": 2\n}\n", "JSON\n1 {\n  \"a\": 1\n}\n4 {\n  \"a\": 2\n}\n"},
		{"concatenated", `{"a":1}{"a":2} {"a":3}`, "JSON\n1 {\"a\":1}\n1 {\"a\":2}\n1 {\"a\":3}\n"},
		{"lines with commas", "{\"a\":1},\n{\"a\":2},\n", "JSON\n1 {\"a\":1}\n2 {\"a\":2}\n"},
		{"an open string", "{\n\"a\":1}\n{\n\"a\":\"x\n}\n", "JSON\n1 {\n\"a\":1}\nended: line 4: a string is not closed, and nothing tells where the next record begins\n"},
		{"Python's way", "{'a': 1}\n{'a': 2}\n{'a': 3}\n", "refused: line 1: names in single quotes are not JSON: write the file with json.dumps in Python, or JSON.stringify in JavaScript\n"},
		{"the way of MongoDB's shell", "{ \"_id\" : ObjectId(\"507f1f77bcf86cd799439011\") }\n", "refused: line 1: this is the notation of MongoDB's shell, not JSON: write the file with mongoexport, or in the shell with EJSON.stringify\n"},
		{"the same, printed prettily", "[\n  {\n    _id: ObjectId('507f1f77bcf86cd799439011'),\n    n: Long('1')\n  }\n]\n", "refused: line 2: this is the notation of MongoDB's shell, not JSON: write the file with mongoexport, or in the shell with EJSON.stringify\n"},
		{"names without quotes", "{a: 1}\n", "refused: the file looks like JSON lines and is not: line 1: bad JSON\n"},
		{"array of numbers", "[1,2,3]", "refused: the file looks like JSON and is not: line 1: found a value where an object is expected\n"},
		{"a wrong byte", "{\"a\":\"ä\"}\n{\"a\":\"\xe4\"}\n", "JSON lines\n1 {\"a\":\"ä\"}\n2! the text has bytes that are not UTF-8, unlike the rest of the file\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := readAll(t, tc.file, Options{}); got != tc.want {
				t.Errorf("got\n%swant\n%s", got, tc.want)
			}
		})
	}
}

func TestLongRecords(t *testing.T) {
	long := `{"a":"` + strings.Repeat("x", 3<<20) + `"}`
	for _, tc := range []struct{ name, file, want string }{
		{"line", "{\"a\":1}\n" + long + "\n{\"a\":2}\n", "JSON lines\n1 {\"a\":1}\n2! the record is longer than 2 MiB\n3 {\"a\":2}\n"},
		{"element", "[{\"a\":1},\n" + long + "\n,{\"a\":2}]\n", "JSON\n1 {\"a\":1}\nended: line 2: the record is longer than 2 MiB\n"},
	} {
		if got := readAll(t, tc.file, Options{MaxRecord: 2 << 20}); got != tc.want {
			t.Errorf("%s: got\n%.300swant\n%s", tc.name, got, tc.want)
		}
		if got := readAll(t, tc.file, Options{}); !strings.Contains(got, "\n2 "+long+"\n") {
			t.Errorf("%s: within the bound: got %.300s", tc.name, got)
		}
	}
}

// TestLargeFirstRecord: the first record does not end within the sample.
func TestLargeFirstRecord(t *testing.T) {
	large := strings.Repeat("x", sampleBytes)
	for file, want := range map[string]string{
		"{\n  \"a\": \"" + large + "\"\n}\n{\n  \"a\": 1\n}\n": "JSON\n1 {",
		"{\"a\":\"" + large + "\"}\n{\"a\":1}\n":               "JSON lines\n1 {",
		"{\"a\":\n{\"a\":1}\n{\"a\":\"" + large + "\"}\n":      "JSON lines\n1! bad JSON\n2 {",
	} {
		if got := readAll(t, file, Options{}); !strings.HasPrefix(got, want) {
			t.Errorf("%.20q: got %.100q, want %q", file, got, want)
		}
	}
}

func TestEncodings(t *testing.T) {
	const text = "{\"name\":\"Žofie Größe €\"}\n{\"name\":\"北\"}\n"
	const want = "1 {\"name\":\"Žofie Größe €\"}\n2 {\"name\":\"北\"}\n"
	utf16 := func(e unicode.Endianness, m unicode.BOMPolicy) string {
		s, err := unicode.UTF16(e, m).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	western, err := charmap.Windows1252.NewEncoder().String("{\"a\":1}\n{\"name\":\"Größe\"}\n")
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name, file, encoding, want string
	}{
		{"a mark", "\xef\xbb\xbf" + text, "", "JSON lines\n" + want},
		{"old Macs", strings.ReplaceAll(text, "\n", "\r"), "", "JSON lines\n" + want},
		{"UTF-16 with a mark", utf16(unicode.LittleEndian, unicode.UseBOM), "", "JSON lines, utf-16le\n" + want},
		{"UTF-16 with a mark, big-endian", utf16(unicode.BigEndian, unicode.UseBOM), "", "JSON lines, utf-16be\n" + want},
		{"UTF-16", utf16(unicode.LittleEndian, unicode.IgnoreBOM), "", "JSON lines, utf-16le\n" + want},
		{"UTF-16, big-endian", utf16(unicode.BigEndian, unicode.IgnoreBOM), "", "JSON lines, utf-16be\n" + want},
		{"UTF-16 that might be BSON", "\xff\xfe[\x00\n\x00" + utf16(unicode.LittleEndian, unicode.IgnoreBOM) + "]\x00", "", "JSON, utf-16le\n2 {\"name\":\"Žofie Größe €\"}\n3 {\"name\":\"北\"}\n"},
		{"the same without a mark", "[\x00\r\x00\n\x00" + utf16(unicode.LittleEndian, unicode.IgnoreBOM) + "]\x00", "", "JSON, utf-16le\n2 {\"name\":\"Žofie Größe €\"}\n3 {\"name\":\"北\"}\n"},
		{"UTF-16 that is named", utf16(unicode.LittleEndian, unicode.UseBOM), "UTF-16", "JSON lines, utf-16le\n" + want},
		{"Chinese that is UTF-8 in part", "{\"a\":\"\xb8\xf5\xb6\xe8\xb1\xda\xb9\xb7\"}\n", "",
			"refused: the text is not UTF-8, and its encoding has to be named: a word in line 1 is ¸õ¶è±Ú¹· in windows-1252, ¸ő¶č±Úą· in windows-1250, ёх¶и±Ъ№· in windows-1251, ©§ÂÞ▒┌╣À in ibm850, ∏ı∂Ë±⁄π∑ in macintosh, 铬惰壁狗 in gbk\n"},
		{"a code page", western, "", "refused: the text is not UTF-8, and its encoding has to be named: a word in line 2 is Größe in windows-1252, GrцЯe in windows-1251, Gr÷▀e in ibm850, Grˆﬂe in macintosh, Gr鲞e in gbk\n"},
		{"a code page that is named", western, "Windows-1252", "JSON lines, windows-1252\n1 {\"a\":1}\n2 {\"name\":\"Größe\"}\n"},
		{"the wrong code page", "{\"a\":\"ok\"}\n{\"a\":\"x\x81y\"}\n", "windows-1252", "JSON lines, windows-1252\n1 {\"a\":\"ok\"}\n2! a character in \"x�y\" does not exist in windows-1252 (is the encoding another?)\n"},
		{"a name that nobody knows", text, "klingon", "refused: encoding \"klingon\" is not known: name one as utf-8, utf-16le, windows-1252, iso-8859-15, ibm850 or shift_jis\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := readAll(t, tc.file, Options{Encoding: tc.encoding}); got != tc.want {
				t.Errorf("got\n%swant\n%s", got, tc.want)
			}
		})
	}
	if got, want := readAll(t, string(gzipped(t, utf16(unicode.LittleEndian, unicode.UseBOM))), Options{}), "JSON lines, utf-16le, gzip\n"+want; got != want {
		t.Errorf("packed: got\n%swant\n%s", got, want)
	}
}

func TestOtherKinds(t *testing.T) {
	for file, want := range map[string]string{
		"PK\x03\x04\x14\x00":                        "refused: the file is not a complete zip archive or workbook (is the download complete?)\n",
		"\n<!DOCTYPE html><html>404":                "refused: the file is XML or HTML (an error page in place of a download?)\n",
		strings.Repeat("\x00", 257) + "ustar\x0000": "refused: the file is a tar archive: extract it\n",
		"{\"a\":1}\n\x00\x01\x02\x00":               "refused: the file is not text: it has a zero byte in line 2\n",
	} {
		if got := readAll(t, file, Options{}); got != want {
			t.Errorf("%.20q: got %swant %s", file, got, want)
		}
	}
}

// TestLines: whoever takes the lines apart has them all, and a format that is
// named is believed.
func TestLines(t *testing.T) {
	const file = "{\"a\":1}  \t\n{\"a\":2}\n"
	r, err := Open(strings.NewReader("\xef\xbb\xbf"+file), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(r.Lines()); err != nil || string(text) != file {
		t.Errorf("Lines has %q, %v", text, err)
	}
	if r, err = Open(strings.NewReader(file), Options{}); err != nil {
		t.Fatal(err)
	}
	if rec, err := r.Next(); err != nil || string(rec.JSON) != `{"a":1}` || string(rec.Blanks) != "  \t" {
		t.Errorf("%+v, %v", rec, err)
	}
	if r, err = Open(strings.NewReader("[{}]"), Options{}); err != nil || r.Lines() != nil {
		t.Errorf("an array has lines, %v", err)
	}
	want := "JSON lines\n1! bad JSON\n2! bad JSON\n3! bad JSON\n"
	if got := readAll(t, "{'a': 1}\n{'a': 2}\n{'a': 3}\n", Options{Format: JSONLines}); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// Of a line that is too long an error keeps the beginning, also if its end came in small parts.
func TestLongLineIsCut(t *testing.T) {
	r, err := Open(strings.NewReader("{\"a\":1}\n{\"a\":\""+strings.Repeat("x", 3<<20)+"\"}\n"), Options{MaxRecord: 2 << 20})
	if err != nil {
		t.Fatal(err)
	}
	for {
		_, err := r.Next()
		if bad := (*RowError)(nil); errors.As(err, &bad) {
			if len(bad.Text) > shownText || !strings.HasPrefix(bad.Text, `{"a":"xxx`) {
				t.Errorf("the error keeps %d bytes", len(bad.Text))
			}
			return
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
