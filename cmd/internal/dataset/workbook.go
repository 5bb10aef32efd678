package dataset

import (
	"archive/zip"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/xuri/excelize/v2"
)

// Limits of a workbook. Worksheets are streamed, large shared strings go to a temporary file, and excelize
// keeps the other parts in memory.
const (
	maxWorkbookBytes = 512 << 20 // compressed
	maxUnzippedBytes = 4 << 30
	maxResidentBytes = 256 << 20 // of the parts in memory
	maxStringsBytes  = 512 << 20
	spillBytes       = 4 << 20 // larger shared strings go to a temporary file
)

// workbook is an open .xlsx file.
type workbook struct {
	zip      *zip.Reader
	file     *excelize.File
	strings  sharedStrings
	date1904 bool
}

// checkSizes applies the limits before anything is extracted. Package zip rejects a part that exceeds its
// declared size.
func checkSizes(z *zip.Reader) error {
	var total, resident uint64
	for _, f := range z.File {
		size := min(f.UncompressedSize64, maxUnzippedBytes+1)
		total += size
		if size <= spillBytes || !isStreamed(f) {
			resident += size
		}
		if total > maxUnzippedBytes || resident > maxResidentBytes || isStrings(f) && size > maxStringsBytes {
			return fmt.Errorf("the workbook is too large when extracted (the limits are %d GiB in total, %d MiB of strings and %d MiB of other parts): save the sheet as CSV", maxUnzippedBytes>>30, maxStringsBytes>>20, maxResidentBytes>>20)
		}
	}
	return nil
}

func isStrings(f *zip.File) bool { return strings.EqualFold(f.Name, "xl/sharedStrings.xml") }

func isStreamed(f *zip.File) bool {
	return isStrings(f) || strings.HasPrefix(strings.ToLower(f.Name), "xl/worksheets/sheet")
}

// openMetadata opens the workbook without its cells. excelize would copy them to temporary files, and ignores
// the errors of those writes.
func openMetadata(z *zip.Reader) (*excelize.File, error) {
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for _, f := range z.File {
		if isStreamed(f) {
			continue
		}
		if err := w.Copy(f); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return excelize.OpenReader(&archive, excelize.Options{UnzipSizeLimit: maxUnzippedBytes})
}

// openWorkbook makes r read one worksheet as a table.
func (r *Reader) openWorkbook(file *io.SectionReader, o Options) (err error) {
	defer recoverWorkbook(&err)
	if file.Size() > maxWorkbookBytes {
		return fmt.Errorf("the workbook or zip archive is larger than %d MiB: save the sheet as CSV, or extract the archive", maxWorkbookBytes>>20)
	}
	w := new(workbook)
	if w.zip, err = zip.NewReader(file, file.Size()); err != nil {
		return errors.New("the file is not a complete zip archive or workbook (is the download complete?)")
	}
	if !slices.ContainsFunc(w.zip.File, func(f *zip.File) bool { return f.Name == "xl/workbook.xml" }) {
		return errors.New("the file is a zip archive or a spreadsheet other than .xlsx: extract it, or save the sheet as .xlsx or CSV")
	}
	if err := checkSizes(w.zip); err != nil {
		return err
	}
	if w.file, err = openMetadata(w.zip); err != nil {
		return fmt.Errorf("the workbook is damaged: %w", err)
	}
	r.closers = append(r.closers, w.file)
	if i := slices.IndexFunc(w.zip.File, isStrings); i >= 0 {
		if err := r.loadStrings(w, w.zip.File[i]); err != nil {
			return err
		}
	}
	properties, err := w.file.GetWorkbookProps()
	if err != nil {
		return fmt.Errorf("the workbook is damaged: %w", err)
	}
	w.date1904 = properties.Date1904 != nil && *properties.Date1904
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

// recoverWorkbook turns a panic of excelize, which trusts the indexes in a file, into an error.
func recoverWorkbook(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("the workbook is damaged: %v", p)
	}
}

func (w *workbook) chooseSheet(o Options) (string, error) {
	names := w.file.GetSheetList()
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

// openPart opens the XML of a sheet.
func (w *workbook) openPart(sheet string) (io.ReadCloser, error) {
	var relations struct {
		List []struct {
			ID     string `xml:"Id,attr"`
			Target string `xml:"Target,attr"`
		} `xml:"Relationship"`
	}
	f, err := w.zip.Open("xl/_rels/workbook.xml.rels")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := xml.NewDecoder(f).Decode(&relations); err != nil {
		return nil, err
	}
	for _, s := range w.file.WorkBook.Sheets.Sheet {
		for _, r := range relations.List {
			if s.Name != sheet || r.ID != s.ID {
				continue
			}
			if name, absolute := strings.CutPrefix(r.Target, "/"); absolute {
				return w.zip.Open(name)
			}
			return w.zip.Open(path.Join("xl", r.Target))
		}
	}
	return nil, errors.New("its part is missing")
}
