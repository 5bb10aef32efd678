package dataset

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/xuri/excelize/v2"
)

// workbookOf builds a workbook with rows in its first sheet. edit may be nil.
func workbookOf(t testing.TB, edit func(*excelize.File) error, rows ...[]any) string {
	t.Helper()
	f := excelize.NewFile()
	defer f.Close()
	var err error
	for i, row := range rows {
		name, _ := excelize.CoordinatesToCellName(1, i+1)
		err = errors.Join(err, f.SetSheetRow("Sheet1", name, &row))
	}
	if edit != nil {
		err = errors.Join(err, edit(f))
	}
	var b bytes.Buffer
	if err = errors.Join(err, f.Write(&b)); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// withSheetXML replaces the first sheet of a workbook. A size other than 0 is declared in place of the true one.
func withSheetXML(t testing.TB, workbook, sheetData string, size uint64) string {
	t.Helper()
	z, err := zip.NewReader(strings.NewReader(workbook), int64(len(workbook)))
	if err != nil {
		t.Fatal(err)
	}
	const name = "xl/worksheets/sheet1.xml"
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, f := range z.File {
		if f.Name != name {
			err = errors.Join(err, w.Copy(f))
		}
	}
	text := []byte("<worksheet><sheetData>" + sheetData + "</sheetData></worksheet>")
	n := uint64(len(text))
	part, _ := w.CreateRaw(&zip.FileHeader{Name: name, CRC32: crc32.ChecksumIEEE(text), CompressedSize64: n, UncompressedSize64: max(size, n)})
	_, _ = part.Write(text)
	if err = errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

const inlineHeader = `<row><c t="inlineStr"><is><t>a</t></is></c><c t="inlineStr"><is><t>b</t></is></c></row>`

func TestWorkbooks(t *testing.T) {
	type row = []any
	formatted := func(code string, date1904 bool) func(*excelize.File) error {
		return func(f *excelize.File) error {
			style, err := f.NewStyle(&excelize.Style{CustomNumFmt: &code})
			return errors.Join(err, f.SetCellStyle("Sheet1", "A2", "A2", style), f.SetWorkbookProps(&excelize.WorkbookPropsOptions{Date1904: &date1904}))
		}
	}
	twoSheets := workbookOf(t, func(f *excelize.File) error {
		_, err := f.NewSheet("Other")
		return errors.Join(err, f.SetSheetCol("Other", "A1", &row{"b", 2}))
	}, row{"a"}, row{1})
	plain := workbookOf(t, nil, row{"a", "b"}, row{12, "1,5"})
	raw := func(rows string) string { return withSheetXML(t, plain, inlineHeader+rows, 0) }
	for _, tc := range []struct {
		name, file string
		o          Options
		want       string // a part of the result
	}{
		{"cells keep their types", workbookOf(t, nil, row{"zip", "v", "n", "x", "ok", "at.day", "f"}, row{"12345", "1.10", 7, 0.1, true, time.Date(2024, 2, 29, 13, 14, 15, 0, time.UTC), "'=1"}), Options{},
			`2 {"zip":"12345","v":"1.10","n":7,"x":0.1,"ok":true,"at":{"day":{"$date":"2024-02-29T13:14:15Z"}},"f":"'=1"}`},
		{"a title, gaps and short rows", workbookOf(t, nil, row{"Report"}, row{}, row{"a", "b", "c"}, row{1}, row{}, row{nil, nil, 3}), Options{},
			"Excel workbook, sheet \"Sheet1\", header in line 3\n4 {\"a\":1}\n6 {\"c\":3}\n"},
		{"a custom date", workbookOf(t, formatted(`[$-407]dd\.mm\.yyyy`, false), row{"a"}, row{45351}), Options{}, `{"$date":"2024-02-29T00:00:00Z"}`},
		{"the 1904 system", workbookOf(t, formatted("yyyy-mm-dd", true), row{"a"}, row{1.5}), Options{}, `{"$date":"1904-01-02T12:00:00Z"}`},
		{"a duration", workbookOf(t, formatted("[h]:mm", false), row{"a"}, row{1.5}), Options{}, `{"a":"36:00:00"}`},
		{"letters in a number format", workbookOf(t, formatted(`[Red]0.0 "days"`, false), row{"a"}, row{1.5}), Options{}, `{"a":1.5}`},
		{"named types", plain, Options{Table: TableOptions{Types: map[string]Type{"a": Text, "b": Number}}}, `{"a":"12","b":1.5}`},
		{"the ID is text", plain, Options{Table: TableOptions{ID: "a"}}, `{"a":"12","b":"1,5"}`},
		{"several sheets", twoSheets, Options{}, `refused: the workbook has several sheets with data, ["Sheet1" "Other"]`},
		{"a sheet by name", twoSheets, Options{Sheet: "other"}, `2 {"b":2}`},
		{"a sheet by number", twoSheets, Options{Sheet: "2"}, `2 {"b":2}`},
		{"no such sheet", twoSheets, Options{Sheet: "3"}, `refused: the workbook has no sheet "3"`},
		{"a sheet of CSV", "a,b\n1,2\n", Options{Sheet: "1"}, "refused: a sheet is named"},
		{"formulas and errors", raw(`<row><c><f>1+1</f><v>2</v></c><c t="e"><v>#N/A</v></c></row><row><c><f>1+1</f></c></row><row><c t="e"><v>#DIV/0!</v></c></row>`), Options{},
			"2 {\"a\":2}\n3! column a: the formula =1+1 has no stored result (open the workbook in a spreadsheet and save it)\n4! column a: the cell has the error #DIV/0! (correct it, or make the column text)\nnote: column b: 1 cell"},
		{"damaged XML", raw(`<row><c><v>1</v></c></row><row><c><v>2</c></row>`), Options{}, "after line 2: the worksheet is damaged"},
		{"a long row", raw(`<row><c><v>` + strings.Repeat("1", 2<<20) + `</v></c></row>`), Options{MaxRecord: 1 << 20}, "a row is longer than 1 MiB"},
		{"a zip bomb", withSheetXML(t, plain, "", 5<<30), Options{}, "refused: the workbook is too large when extracted"},
		{"a truncated file", plain[:len(plain)/2], Options{}, "refused: the file is not a complete zip archive"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := readAll(t, tc.file, tc.o); !strings.Contains(got, tc.want) {
				t.Errorf("got\n%.600s\nwant\n%s", got, tc.want)
			}
		})
	}
}

// FuzzSheet reads any XML as a worksheet. Every record is a JSON object, and the records end.
func FuzzSheet(f *testing.F) {
	f.Add(`<row r="3"><c r="B3" t="s"><v>0</v></c></row>`)
	f.Add(`<row><c s="9"><v>1e30</v></c><c t="d"><v>2024-01-31T10:00:00</v></c><c t="b"><v>1</v></c></row>`)
	plain := workbookOf(f, nil, []any{"a"})
	f.Fuzz(func(t *testing.T, rows string) {
		r, err := Open(strings.NewReader(withSheetXML(t, plain, inlineHeader+rows, 0)), Options{})
		if err != nil {
			return
		}
		defer r.Close()
		for range len(rows) + 2 {
			rec, err := r.Next()
			if err == io.EOF || err != nil && !errors.As(err, new(*RowError)) {
				return
			}
			if err == nil && !json.Valid(rec.JSON) {
				t.Fatalf("record %q", rec.JSON)
			}
		}
		t.Fatal("the records do not end")
	})
}
