package dataset

import (
	"encoding/xml"
	"fmt"
	"io"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/xuri/excelize/v2"
)

// cellKind is the type of a worksheet's cell.
type cellKind uint8

const (
	textCell cellKind = iota
	numberCell
	booleanCell
	dateCell
	clockCell   // a time of day or a duration, which becomes text
	errorCell   // #DIV/0! and the like
	formulaCell // without a stored result
)

// sheetRows streams the rows of a worksheet. excelize's iterator drops the cells' types, and ends silently at
// damaged XML.
type sheetRows struct {
	*workbook
	part    io.ReadCloser
	limited *io.LimitedReader // reset for each row
	decoder *xml.Decoder
	max     int64

	line    int        // of the last row that decoder has read
	kinds   []cellKind // of the last row
	formats map[int]cellKind
}

// sheetRow is the XML of a row.
type sheetRow struct {
	Number int         `xml:"r,attr"`
	Cells  []sheetCell `xml:"c"`
}

type sheetCell struct {
	Name    string    `xml:"r,attr"`
	Style   int       `xml:"s,attr"`
	Type    string    `xml:"t,attr"`
	Formula *string   `xml:"f"`
	Value   string    `xml:"v"`
	Inline  *richText `xml:"is"`
}

func (w *workbook) rows(sheet string, maxRow int) (*sheetRows, error) {
	part, err := w.openPart(sheet)
	if err != nil {
		return nil, fmt.Errorf("sheet %q cannot be read: %v", sheet, err)
	}
	s := &sheetRows{workbook: w, part: part, limited: &io.LimitedReader{R: part}, max: int64(maxRow), formats: map[int]cellKind{}}
	s.decoder = xml.NewDecoder(s.limited)
	return s, nil
}

func (s *sheetRows) Close() error { return s.part.Close() }

// nextRow decodes the next row element.
func (s *sheetRows) nextRow() (row sheetRow, err error) {
	s.limited.N = s.max
	for err == nil {
		var token xml.Token
		if token, err = s.decoder.Token(); err == io.EOF && s.limited.N > 0 {
			return row, err
		}
		start, ok := token.(xml.StartElement)
		if !ok || start.Name.Local != "row" || strings.Contains(strings.ToLower(start.Name.Space), "drawing") {
			continue
		}
		if err = s.decoder.DecodeElement(&row, &start); row.Number == 0 {
			row.Number = s.line + 1
		}
		if err == nil && (row.Number <= s.line || row.Number > excelize.TotalRows || len(row.Cells) > excelize.MaxColumns) {
			err = fmt.Errorf("row %d is out of order or out of range", row.Number)
		}
		if err == nil {
			s.line = row.Number
			return row, nil
		}
	}
	if s.limited.N == 0 {
		return row, fmt.Errorf("after line %d: a row is longer than %d MiB", s.line, max(s.max>>20, 1))
	}
	return row, fmt.Errorf("after line %d: the worksheet is damaged: %v", s.line, err)
}

// read returns the next row that is not empty, with each value in a canonical spelling.
func (s *sheetRows) read() (cells []string, line int, err error) {
	defer recoverWorkbook(&err)
	for filled(cells) == 0 {
		row, err := s.nextRow()
		if err != nil {
			return nil, 0, err
		}
		if cells, err = s.cellsOf(row); err != nil {
			return nil, 0, fmt.Errorf("line %d: %w", s.line, err)
		}
	}
	return cells, s.line, nil
}

// cellsOf returns the values of a row up to the last one that is not empty, and sets kinds.
func (s *sheetRows) cellsOf(row sheetRow) (cells []string, err error) {
	s.kinds = nil
	column, size := 0, 0
	for _, c := range row.Cells {
		column++
		if c.Name != "" {
			if column, _, err = excelize.CellNameToCoordinates(c.Name); err != nil {
				return nil, fmt.Errorf("the worksheet is damaged: %v", err)
			}
		}
		value, kind := c.Value, textCell
		if c.Type == "s" && value != "" {
			if value, err = s.strings.at(value); err != nil {
				return nil, err
			}
		} else if c.Type == "inlineStr" && c.Inline != nil {
			value = c.Inline.String()
		}
		switch {
		case value != "":
			value, kind = s.canonical(value, c.Type, c.Style)
		case c.Formula == nil:
			continue
		case c.Type != "str":
			value, kind = "="+*c.Formula, formulaCell
		}
		size += len(value)
		if int64(size) > s.max { // cells can repeat one shared string
			return nil, fmt.Errorf("the row is longer than %d MiB", max(s.max>>20, 1))
		}
		for len(cells) < column {
			cells, s.kinds = append(cells, ""), append(s.kinds, textCell)
		}
		cells[column-1], s.kinds[column-1] = value, kind
	}
	return cells, nil
}

// canonical interprets a stored value by the cell's type attribute and style.
func (s *sheetRows) canonical(value, cellType string, style int) (string, cellKind) {
	switch cellType {
	case "b":
		return strconv.FormatBool(value == "1" || value == "true"), booleanCell
	case "e":
		return value, errorCell
	case "d":
		if t, ok := parseDate(value, plainDate); ok {
			return dateText(t), dateCell
		}
		return value, textCell
	case "", "n":
	default:
		return value, textCell
	}
	x, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
	if err != nil || math.IsNaN(x) || math.IsInf(x, 0) {
		return value, errorCell
	}
	const dayMillis, lastDay = 86_400_000, 2958465 // 9999-12-31
	millis := int64(math.Round(x * dayMillis))
	switch kind := s.formatOf(style); {
	case kind == numberCell || x < 0 || x >= lastDay+1:
	case kind == clockCell:
		return fmt.Sprintf("%02d", millis/3_600_000) + time.UnixMilli(millis).UTC().Format(":04:05.999"), clockCell
	default:
		epoch := time.Date(1899, 12, 30, 0, 0, 0, 0, time.UTC)
		if s.date1904 {
			epoch = time.Date(1904, 1, 1, 0, 0, 0, 0, time.UTC)
		} else if x < 60 { // Excel counts a 29 February 1900
			epoch = epoch.AddDate(0, 0, 1)
		}
		return dateText(time.UnixMilli(epoch.UnixMilli() + millis)), dateCell
	}
	if n, err := strconv.ParseInt(value, 10, 64); err == nil {
		return strconv.FormatInt(n, 10), numberCell
	}
	if math.Abs(x) < 1e18 && math.Abs(x) > 1e-9 || x == 0 {
		return strconv.FormatFloat(x, 'f', -1, 64), numberCell
	}
	return strconv.FormatFloat(x, 'e', -1, 64), numberCell
}

func dateText(t time.Time) string {
	return strings.TrimSuffix(t.UTC().Format(time.RFC3339Nano), "T00:00:00Z")
}

var (
	// formatLiterals are the parts of a number format that are not placeholders: text, padding, colors and locales.
	formatLiterals = regexp.MustCompile(`"[^"]*"|[\\_*].|\[[^\]]*\]|general|am/pm|a/p`)
	elapsedTime    = regexp.MustCompile(`\[(h+|m+|s+)\]`)
)

// formatOf reports whether a style shows a number as a date, as a time, or as a number.
func (s *sheetRows) formatOf(style int) cellKind {
	kind, known := s.formats[style]
	if known {
		return kind
	}
	kind = numberCell
	if st, err := s.file.GetStyle(style); err != nil {
		return kind
	} else if st.CustomNumFmt != nil {
		code := strings.ToLower(*st.CustomNumFmt)
		switch plain := formatLiterals.ReplaceAllString(code, ""); {
		case strings.ContainsAny(plain, "yd"):
			kind = dateCell
		case strings.ContainsAny(plain, "hs") || elapsedTime.MatchString(code):
			kind = clockCell
		case strings.Contains(plain, "m"):
			kind = dateCell
		}
	} else { // the built-in formats of ECMA-376, part 1, 18.8.30
		switch id := st.NumFmt; {
		case id >= 18 && id <= 21, id >= 45 && id <= 47, id == 32, id == 33:
			kind = clockCell
		case id >= 14 && id <= 22, id >= 27 && id <= 36, id >= 50 && id <= 58:
			kind = dateCell
		}
	}
	s.formats[style] = kind
	return kind
}

// appendCell writes a cell of the last row as its own type. If done is false, the column has another type, and
// the caller converts the cell's text.
func (s *sheetRows) appendCell(dst []byte, c *Column, cell string, line int) (out []byte, done bool, err error) {
	switch kind := s.kinds[c.cell]; {
	case kind == formulaCell:
		err = fmt.Errorf("column %s: the formula %s has no stored result (open the workbook in a spreadsheet and save it)", c.Name, cell)
	case c.Type == Text, c.Type == "" && (kind == textCell || kind == clockCell):
		dst = appendString(dst, cell)
	case kind == errorCell && cell == "#N/A":
		c.omitted.add(cell, line)
	case kind == errorCell:
		err = fmt.Errorf("column %s: the cell has the error %s (correct it, or make the column text)", c.Name, cell)
	case kind == dateCell && (c.Type == "" || c.Type == Date):
		t, _ := parseDate(cell, plainDate)
		dst = appendDate(dst, t)
	case c.Type == "":
		dst = append(dst, cell...)
	case kind == numberCell && c.Type.numeric():
		dst, err = c.appendDigits(dst, cell)
	default:
		return dst, false, nil
	}
	return dst, true, err
}
