//go:build unix

package dataset

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/xuri/excelize/v2"
)

func TestSharedStrings(t *testing.T) {
	runs := []excelize.RichTextRun{{Text: "bold", Font: &excelize.Font{Bold: true}}, {Text: " and plain"}}
	rich := workbookOf(t, func(f *excelize.File) error { return f.SetCellRichText("Sheet1", "A2", runs) }, []any{"a"})
	row := func(cell string) string { return withSheetXML(t, rich, inlineHeader+"<row>"+cell+"</row>", 0) }
	for file, want := range map[string]string{
		rich: `{"a":"bold and plain"}`,
		row(`<c t="inlineStr"><is><t>x_x000A_y_x005F_x0041_</t><rPh><t>z</t></rPh></is></c>`): `{"a":"x\ny_x0041_"}`,
		row(`<c t="s"><v>77</v></c>`): `it has no shared string "77"`,
	} {
		if got := readAll(t, file, Options{}); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// A limit on the size of files stands for a full disk.
func TestSharedStringsOnFullDisk(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	rows := [][]any{{"note"}}
	for i := range 150 {
		rows = append(rows, []any{fmt.Sprint(strings.Repeat("x", 30_000), i, " end")})
	}
	file := workbookOf(t, nil, rows...)
	if got := strings.Count(readAll(t, file, Options{}), " end"); got != 150 {
		t.Errorf("%d of 150 rows have their text", got)
	}

	var before syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 3 << 20, Max: before.Max}); err != nil {
		t.Fatal(err)
	}
	got := readAll(t, file, Options{})
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(got, "refused: a temporary file cannot be written") {
		t.Errorf("%d of 150 rows have their text, and the result is %.80q", strings.Count(got, " end"), got)
	}
}
