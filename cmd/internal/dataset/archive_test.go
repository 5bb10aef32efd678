package dataset

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const (
	sheetPart  = "xl/worksheets/sheet1.xml"
	stylesPart = "xl/styles.xml"
	officeNS   = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
)

// parts are the files of a workbook, by name.
type parts map[string]string

func relationsXML(kindsAndTargets ...string) string {
	text := `<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">`
	for pair := range slices.Chunk(kindsAndTargets, 2) {
		text += fmt.Sprintf(`<Relationship Id="%s" Type="%s/%[1]s" Target="%[3]s"/>`, pair[0], officeNS, pair[1])
	}
	return text + "</Relationships>"
}

// partsOf returns a workbook with the header a, b and some rows. Style 1 is a date, and shared string 0 is "é".
func partsOf(rows string) parts {
	const ns = ` xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"`
	const sheets = `<sheets><sheet name="S" r:id="worksheet"/></sheets>`
	return parts{
		"_rels/.rels": relationsXML("officeDocument", "xl/workbook.xml"),
		"xl/_rels/workbook.xml.rels": relationsXML(
			"worksheet", "worksheets/sheet1.xml", "styles", "styles.xml", "sharedStrings", "sharedStrings.xml"),
		"xl/workbook.xml":      `<workbook` + ns + ` xmlns:r="` + officeNS + `">` + sheets + `</workbook>`,
		"xl/sharedStrings.xml": `<sst` + ns + `><si><t>é</t></si></sst>`,
		stylesPart:             `<styleSheet` + ns + `><cellXfs><xf numFmtId="0"/><xf numFmtId="14"/></cellXfs></styleSheet>`,
		sheetPart:              `<worksheet` + ns + `><sheetData>` + inlineHeader + rows + `</sheetData></worksheet>`,
	}
}

// edit replaces text in the names and in the contents of the parts.
func (p parts) edit(names, contents []string) parts {
	out := parts{}
	for name, text := range p {
		out[strings.NewReplacer(names...).Replace(name)] = strings.NewReplacer(contents...).Replace(text)
	}
	return out
}

func (p parts) replace(pairs ...string) parts { return p.edit(nil, pairs) }

// with sets a part, or removes it if text is empty.
func (p parts) with(name, text string) parts {
	out := maps.Clone(p)
	out[name] = text
	if text == "" {
		delete(out, name)
	}
	return out
}

func (p parts) zip(t testing.TB) string {
	t.Helper()
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(p)) {
		part, err := w.CreateHeader(&zip.FileHeader{Name: name})
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(part, p[name]) // Close reports the error
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

const textAndDate = `<row><c t="s"><v>0</v></c><c s="1"><v>45351</v></c></row>`

// Programs lay out one workbook in many ways.
func TestWorkbookLayouts(t *testing.T) {
	base := partsOf(textAndDate)
	utf16 := parts{}
	for name, text := range base {
		encoder := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
		utf16[name], _ = encoder.String(`<?xml version="1.0" encoding="UTF-16"?>` + text)
	}
	latin1 := `<?xml version="1.0" encoding="ISO-8859-1"?>` + partsOf(textAndDate).replace(`"s"><v>0`, "\"str\"><v>\xe9")[sheetPart]
	renamed := []string{"xl/", "", "workbook.xml", "book.xml", "styles.xml", "s.xml", "sharedStrings.xml", "t.xml"}
	for name, p := range map[string]parts{
		"styles without fonts":   base,
		"backslashes in names":   base.edit([]string{"/", `\`}, nil),
		"backslashes in targets": base.replace("worksheets/", `worksheets\`),
		"capitals":               base.edit([]string{"xl/", "XL/", "workbook", "Workbook", "sheet1", "Sheet1"}, nil),
		"leading slashes":        base.edit([]string{"xl/", "/xl/"}, nil),
		"absolute targets":       base.replace(`"worksheets/`, `"/xl/worksheets/`),
		"escaped targets":        base.edit([]string{"sheet1", "my sheet"}, []string{"sheet1", "my%20sheet"}),
		"other names":            base.edit(renamed, renamed),
		"no root relationships":  base.with("_rels/.rels", ""),
		"unlisted parts":         base.with("xl/_rels/workbook.xml.rels", relationsXML("worksheet", "worksheets/sheet1.xml")),
		"a damaged theme":        base.with("xl/theme/theme1.xml", "<a <"),
		"a module as a sheet":    base.replace("</sheets>", `<sheet name="Module1" r:id=""/></sheets>`),
		"UTF-16":                 utf16,
		"Latin-1":                base.with(sheetPart, latin1),
		"formats after styles": base.replace(`"14"/></cellXfs>`,
			`"200"/></cellXfs><numFmts><numFmt numFmtId="200" formatCode="d.m.y"/></numFmts>`),
		"conditional formats": base.replace("</cellXfs>", `</cellXfs><dxfs><dxf><numFmt numFmtId="14" formatCode="0"/></dxf></dxfs>`),
		"strict": base.replace(officeNS, "http://purl.oclc.org/ooxml/officeDocument/relationships",
			"schemas.openxmlformats.org/spreadsheetml/2006", "purl.oclc.org/ooxml/spreadsheetml"),
	} {
		want := "Excel workbook, sheet \"S\"\n" + `2 {"a":"é","b":{"$date":"2024-02-29T00:00:00Z"}}` + "\n"
		if got := readAll(t, p.zip(t), Options{}); got != want {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestWorkbookCells(t *testing.T) {
	cell := func(xml string) parts { return partsOf("<row>" + xml + "</row>") }
	formatted := func(code, value string) parts {
		formats := `<numFmts><numFmt numFmtId="164" formatCode="` + code + `"/></numFmts>`
		return cell(`<c s="1"><v>`+value+`</v></c>`).replace("<cellXfs>", formats+"<cellXfs>", `"14"`, `"164"`)
	}
	merged := func(p parts, ref string) parts {
		return p.replace("</sheetData>", `</sheetData><mergeCells><mergeCell ref="`+ref+`"/></mergeCells>`)
	}
	const number, text = `<row><c><v>1</v></c></row>`, `<row><c t="str"><v>1,5</v></c></row>`
	titled := partsOf(number).replace("<sheetData>", "<sheetData>"+text)
	for _, tc := range []struct {
		name string
		file parts
		want string // the end of the result
	}{
		{"an empty style", cell(`<c s=""><v>42</v></c>`), `{"a":42}`},
		{"a bad style", cell(`<c s="x"><v>42</v></c>`), `the worksheet is damaged: "x" is not a number`},
		{"a bad reference", cell(`<c r="2"><v>42</v></c>`), `the worksheet is damaged: "2" is not a cell`},
		{"one cell twice", cell(`<c r="A2"><v>1</v></c><c r="A2"><v>2</v></c>`), "the worksheet is damaged: cell A2 has two values"},
		{"inline text without a type", cell(`<c><is><t>x</t></is></c>`), `{"a":"x"}`},
		{"a boolean in capitals", cell(`<c t="b"><v>TRUE</v></c>`), `{"a":true}`},
		{"escapes in a result", cell(`<c t="str"><f>C2</f><v>a_x000D_b</v></c>`), `{"a":"a\rb"}`},
		{"a surrogate pair", cell(`<c t="inlineStr"><is><t>_xD83D__xDE00_</t></is></c>`), `{"a":"😀"}`},
		{"an empty result", cell(`<c t="str"><f>C2</f><v/></c><c><v>1</v></c>`), `{"b":1}`},
		{"no result", cell(`<c t="str"><f>C2</f></c>`), "=C2 has no stored result (open the workbook in a spreadsheet and save it)"},
		{"a time of day", formatted("h:mm", "0.75"), `{"a":"18:00:00"}`},
		{"a date shown as a time", formatted("h:mm", "45366.604166666664"), `{"a":{"$date":"2024-03-15T14:30:00Z"}}`},
		{"a redefined format", formatted("h:mm", "0.75").replace(`"164"`, `"14"`), `{"a":"18:00:00"}`},
		{"a built-in duration", cell(`<c s="1"><v>1.5</v></c>`).replace(`"14"`, `"46"`), `{"a":"36:00:00"}`},
		{"a negative duration", formatted("[h]:mm", "-0.0625"), `{"a":"-01:30:00"}`},
		{"fractions of seconds", formatted("mm:ss.00", "0.000017361111"), `{"a":"00:00:01.5"}`},
		{"a date before 1900", formatted("yyyy-mm-dd", "-1"), `{"a":{"$date":"1899-12-29T00:00:00Z"}}`},
		{"a unit without quotes", formatted("#,##0.00 USD", "12.5"), `{"a":12.5}`},
		{"missing styles", partsOf(textAndDate).with(stylesPart, ""),
			`note: 1 cell, "45351" in line 2, had a style that the workbook lacks; a date would be read as a number`},
		{"merged cells", merged(partsOf(number), "A2:A3"),
			"note: merged cells (1, the first is A2:A3) have their value only in their first row and column"},
		{"a merged title", merged(titled, "A1:B1"), `3 {"a":1}`},
		{"text among numbers", partsOf(number + text + number),
			`note: column a: 1 cell, "1,5" in line 3, had text among numbers or dates (--types converts or rejects it)`},
		{"a number among dates", partsOf(`<row><c s="1"><v>45351</v></c></row>` + number),
			`note: column a: 1 cell, "1" in line 3, had a number among dates (check the format of its cells)`},
		{"a time among dates", partsOf(`<row><c s="1"><v>45351</v></c></row><row><c s="2"><v>0.75</v></c></row>`).
			replace("</cellXfs>", `<xf numFmtId="20"/></cellXfs>`),
			`note: column a: 1 cell, "18:00:00" in line 3, had text among numbers or dates (--types converts or rejects it)`},
		{"numbers as text", partsOf(text), `note: column a: 1 cell, "1,5" in line 2, had numbers or dates as text (--types converts them)`},
		{"dates as text", partsOf(text).replace("1,5", "15.03.2024"), "had numbers or dates as text (--types converts them)"},
		{"words and digits", partsOf(text + strings.Replace(text, "1,5", "x", 1)), `3 {"a":"x"}`},
		{"deep XML", cell(strings.Repeat("<x>", 1000)), "the XML is nested too deeply"},
		{"a Word document", partsOf("").replace("workbook ", "document ", "workbook>", "document>"), "save the sheet as .xlsx or CSV"},
	} {
		if got := readAll(t, tc.file.zip(t), Options{}); !strings.HasSuffix(got, tc.want+"\n") {
			t.Errorf("%s: got %swant %s", tc.name, got, tc.want)
		}
	}
}

func TestMemoryForStyles(t *testing.T) {
	const styles = 50_000
	file := partsOf(textAndDate).replace("</cellXfs>", strings.Repeat("<xf/>", styles)+"</cellXfs>").zip(t)
	live := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := live()
	r, err := Open(strings.NewReader(file), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if grown := live() - before; grown > 10*styles {
		t.Errorf("%d styles take %d bytes", styles, grown)
	}
}

// FuzzWorkbook replaces one part of a workbook. That causes no panic, and the records end.
func FuzzWorkbook(f *testing.F) {
	base := partsOf(textAndDate)
	names := slices.Sorted(maps.Keys(base))
	for i, name := range names {
		f.Add(uint8(i), base[name])
	}
	f.Fuzz(func(t *testing.T, part uint8, text string) {
		readAll(t, base.with(names[int(part)%len(names)], text).zip(t), Options{})
	})
}
