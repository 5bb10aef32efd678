package dataset

import (
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Limits of a workbook. All parts are streamed, and large shared strings go to a temporary file.
const (
	maxWorkbookBytes = 512 << 20 // compressed
	maxUnzippedBytes = 4 << 30
	maxPartBytes     = 512 << 20 // of a part other than a worksheet
	maxSheets        = 1 << 16
	spillBytes       = 4 << 20 // larger shared strings go to a temporary file
)

var (
	errLargeWorkbook = fmt.Errorf("the workbook is too large when extracted (the limits are %d GiB in total, "+
		"and %d MiB each of strings and styles): save the sheet as CSV", maxUnzippedBytes>>30, maxPartBytes>>20)
	errOtherArchive = errors.New("the file is a zip archive or a spreadsheet other than .xlsx: " +
		"extract it, or save the sheet as .xlsx or CSV")
)

// workbook is an open .xlsx file. Only the parts that decide the values of cells are read.
type workbook struct {
	parts    archive
	names    []string          // of the sheets, in order
	sheets   map[string]string // their parts, by name
	strings  sharedStrings
	styles   []cellKind // how each style shows a number
	date1904 bool
}

// openArchive applies the limits before anything is extracted. Package zip rejects a part that exceeds its
// declared size.
func openArchive(file *io.SectionReader) (archive, error) {
	if file.Size() > maxWorkbookBytes {
		const advice = "save the sheet as CSV, or extract the archive"
		return nil, fmt.Errorf("the workbook or zip archive is larger than %d MiB: %s", maxWorkbookBytes>>20, advice)
	}
	z, err := zip.NewReader(file, file.Size())
	if err != nil {
		return nil, errors.New("the file is not a complete zip archive or workbook (is the download complete?)")
	}
	parts := archive{}
	var total uint64
	for _, f := range z.File {
		parts[partName(f.Name)] = f
		total += min(f.UncompressedSize64, maxUnzippedBytes+1)
	}
	if total > maxUnzippedBytes {
		return nil, errLargeWorkbook
	}
	return parts, nil
}

// loadWorkbook reads all but the worksheets.
func (r *Reader) loadWorkbook(file *io.SectionReader) (*workbook, error) {
	parts, err := openArchive(file)
	if err != nil {
		return nil, err
	}
	links, err := parts.relationships("/")
	if err != nil {
		return nil, err
	}
	main := parts.find(links, "officeDocument", "xl/workbook.xml")
	if parts[main] == nil || path.Ext(main) == ".bin" { // .xlsb
		return nil, errOtherArchive
	}
	links, err = parts.relationships(main)
	if err != nil {
		return nil, err
	}
	w := &workbook{parts: parts, sheets: map[string]string{}}
	if err := w.loadSheets(main, links); err != nil {
		return nil, err
	}
	if err := w.loadStyles(parts.find(links, "styles", "xl/styles.xml")); err != nil {
		return nil, err
	}
	return w, r.loadStrings(w, parts.find(links, "sharedStrings", "xl/sharedStrings.xml"))
}

// loadSheets reads the list of sheets and the date system.
func (w *workbook) loadSheets(main string, links []relationship) error {
	targets := map[string]string{}
	for _, link := range links {
		targets[link.id] = link.target
	}
	isWorkbook := false
	err := w.parts.read(main, func(p *xmlPart) {
		isWorkbook = p.root == "workbook"
		for section := range p.children() {
			if section.Name.Local == "workbookPr" {
				w.date1904, _ = strconv.ParseBool(attribute(section, "date1904"))
			}
			for e := range p.children() {
				if e.Name.Local != "sheet" || attribute(e, "id") == "" { // a macro module has no part
					continue
				}
				name := unescapeXML(attribute(e, "name"))
				w.names = append(w.names, name)
				w.sheets[name] = targets[attribute(e, "id")]
				if len(w.names) > maxSheets {
					p.fail(fmt.Errorf("it lists more than %d sheets", maxSheets))
				}
			}
		}
	})
	if err == nil && !isWorkbook {
		return errOtherArchive
	}
	return err
}

// openWorkbook makes r read one worksheet as a table.
func (r *Reader) openWorkbook(file *io.SectionReader, o Options) error {
	w, err := r.loadWorkbook(file)
	if err != nil {
		return err
	}
	if r.info.Sheet, err = w.chooseSheet(o); err != nil {
		return err
	}
	s, text, err := w.sample(r.info.Sheet, sampleRows, o)
	if err != nil {
		return err
	}
	rows, err := w.rows(r.info.Sheet, o.MaxRecord)
	if err != nil {
		return err
	}
	r.closers = append(r.closers, rows)
	info := &r.info.Table
	t := &table{info: info, rows: rows, sheet: rows, width: s.width}
	info.Delimiter = ','
	first, err := t.names(s, o.Table)
	if err != nil {
		return err
	}
	rows.header = info.Header
	if err := checkTypes(info.Columns, o.Table); err != nil {
		return err
	}
	// Text cells are parsed only in the columns whose type the user names.
	for i := range info.Columns {
		c := &info.Columns[i]
		if o.Table.Types[c.Name] == "" && c.Name != o.Table.ID {
			continue
		}
		one := o.Table
		if one.Types = nil; o.Table.Types[c.Name] != "" {
			one.Types = map[string]Type{c.Name: o.Table.Types[c.Name]}
		}
		if err := typeColumns(info.Columns[i:i+1], text[first:], s.lines[first:], &TableInfo{Delimiter: ';'}, one); err != nil {
			return err
		}
	}
	r.r = t
	t.fields, err = nest(info.Columns)
	return err
}

func (w *workbook) chooseSheet(o Options) (string, error) {
	names := w.names
	if o.Sheet != "" {
		if i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, o.Sheet) }); i >= 0 {
			return names[i], nil
		}
		if n, err := strconv.Atoi(o.Sheet); err == nil && n >= 1 && n <= len(names) {
			return names[n-1], nil
		}
		return "", ask("sheet", "the workbook has no sheet %q; its sheets are %q", o.Sheet, names)
	}
	var filled []string
	for _, name := range names {
		s, _, err := w.sample(name, 1, o)
		if err != nil {
			return "", err
		}
		if len(s.rows) > 0 {
			filled = append(filled, name)
		}
	}
	switch {
	case len(filled) > 1:
		return "", ask("sheet", "the workbook has several sheets with data, %q: name one", filled)
	case len(filled) == 1:
		return filled[0], nil
	case len(names) == 0:
		return "", errors.New("the workbook has no sheets")
	}
	return names[0], nil
}

// sample reads the first rows of a sheet, and pads them to one width. text has only their text cells.
func (w *workbook) sample(sheet string, count int, o Options) (s sampled, text [][]string, err error) {
	rows, err := w.rows(sheet, o.MaxRecord)
	if err != nil {
		return s, nil, err
	}
	defer rows.Close()
	for size := 0; len(s.rows) < count && size < sampleBytes && len(s.rows)*s.width < sampleBytes; {
		row, line, err := rows.read()
		if err == io.EOF {
			break
		}
		if err != nil {
			return s, nil, err
		}
		only := make([]string, len(row))
		for i, cell := range row {
			if size += len(cell); rows.kinds[i] == textCell {
				only[i] = cell
			}
		}
		s.rows, s.lines, text, s.width = append(s.rows, row), append(s.lines, line), append(text, only), max(s.width, len(row))
	}
	for i, row := range s.rows {
		s.rows[i] = append(row, make([]string, s.width-len(row))...)
	}
	return s, text, nil
}
