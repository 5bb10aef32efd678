package dataset

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
)

// The size of a worksheet.
const maxSheetRows, maxSheetColumns = 1 << 20, 1 << 14

// cellKind is the type of a worksheet's cell.
type cellKind uint8

const (
	textCell cellKind = iota
	numberCell
	booleanCell
	dateCell
	clockCell    // a time of day, which becomes text
	durationCell // also becomes text
	errorCell    // #DIV/0! and the like
	formulaCell  // without a stored result
)

// sheetRows streams the rows of a worksheet.
type sheetRows struct {
	*workbook
	*xmlPart
	maxRow int // bytes of the values
	header int // its line; 0: none

	line  int        // of the last complete row
	kinds []cellKind // of the last row

	merged   tally // ranges, except in titles
	unstyled tally // numbers whose style is missing
}

// sheetCell is a cell as it is stored.
type sheetCell struct {
	kind, value, formula string
	hasValue, hasFormula bool
	style                int
}

func (w *workbook) rows(sheet string, maxRow int) (*sheetRows, error) {
	f := w.parts[w.sheets[sheet]]
	if f == nil {
		return nil, fmt.Errorf("sheet %q cannot be read: its part is missing", sheet)
	}
	part, err := openXML(f, min(maxRow, maxTokenBytes))
	if err != nil {
		return nil, fmt.Errorf("sheet %q cannot be read: %v", sheet, err)
	}
	return &sheetRows{workbook: w, xmlPart: part, maxRow: maxRow}, nil
}

// read returns the next row that is not empty, with each value in a canonical spelling.
func (s *sheetRows) read() (cells []string, line int, err error) {
	for token := s.token(); token != nil; token = s.token() {
		e, _ := token.(xml.StartElement)
		if e.Name.Local == "mergeCell" {
			s.addMerged(attribute(e, "ref"))
		}
		if e.Name.Local != "row" || strings.Contains(strings.ToLower(e.Name.Space), "drawing") {
			continue
		}
		line = cmp.Or(s.number(e, "r"), s.line+1)
		if line <= s.line || line > maxSheetRows {
			s.fail(fmt.Errorf("row %d is out of order or out of range", line))
		}
		cells, err = s.readRow(line)
		if err != nil {
			return nil, 0, fmt.Errorf("line %d: %w", line, err)
		}
		if s.err != nil {
			break
		}
		s.line = line
		if filled(cells) > 0 {
			return cells, line, nil
		}
	}
	switch s.err {
	case nil:
		return nil, 0, io.EOF
	case errLongXML:
		return nil, 0, fmt.Errorf("after line %d: a row is longer than %d MiB", s.line, max(s.max>>20, 1))
	}
	return nil, 0, fmt.Errorf("after line %d: the worksheet is damaged: %v", s.line, s.err)
}

func (s *sheetRows) addMerged(cells string) {
	_, last, isRange := strings.Cut(cells, ":")
	_, line, ok := parseReference(last)
	if isRange && (!ok || line >= s.header) {
		s.merged.add(cells, line)
	}
}

// parseReference returns 28 and 3 for AB3.
func parseReference(name string) (column, line int, ok bool) {
	name = strings.ToUpper(strings.ReplaceAll(name, "$", ""))
	for name != "" && name[0] >= 'A' && name[0] <= 'Z' && column <= maxSheetColumns {
		column = 26*column + int(name[0]-'A') + 1
		name = name[1:]
	}
	line, err := strconv.Atoi(name)
	return column, line, err == nil && column > 0
}

// readRow returns the values of a row up to the last one that is not empty, and sets kinds.
func (s *sheetRows) readRow(line int) (cells []string, err error) {
	s.kinds = nil
	column, size := 0, 0
	for e := range s.children() {
		if e.Name.Local != "c" {
			continue
		}
		column++
		name, ok := attribute(e, "r"), true
		if name != "" {
			column, _, ok = parseReference(name)
		}
		if !ok || column > maxSheetColumns {
			s.fail(fmt.Errorf("%.20q is not a cell", cmp.Or(name, strconv.Itoa(column))))
			break
		}
		value, kind, err := s.valueOf(s.readCell(e), line)
		if err != nil {
			return nil, err
		}
		if value == "" {
			continue
		}
		size += len(value)
		if size > s.maxRow { // cells can repeat one shared string
			return nil, fmt.Errorf("the row is longer than %d MiB", max(s.maxRow>>20, 1))
		}
		for len(cells) < column {
			cells, s.kinds = append(cells, ""), append(s.kinds, textCell)
		}
		if other := cells[column-1]; other != "" && other != value {
			s.fail(fmt.Errorf("cell %s has two values", cmp.Or(name, strconv.Itoa(column))))
		}
		cells[column-1], s.kinds[column-1] = value, kind
	}
	return cells, nil
}

func (s *sheetRows) readCell(start xml.StartElement) sheetCell {
	c := sheetCell{kind: attribute(start, "t"), style: s.number(start, "s")}
	inline := ""
	for e := range s.children() {
		switch e.Name.Local {
		case "v":
			c.value, c.hasValue = unescapeXML(s.text()), true
		case "f":
			c.formula, c.hasFormula = s.text(), true
		case "is":
			inline, c.hasValue = s.richText(), true
		}
	}
	if inline != "" && (c.kind == "inlineStr" || c.value == "") {
		c.kind, c.value = "inlineStr", inline
	}
	return c
}

// valueOf interprets a cell by its type attribute and style. It returns "" for an empty cell.
func (s *sheetRows) valueOf(c sheetCell, line int) (string, cellKind, error) {
	isText := c.kind == "str" || c.kind == "inlineStr"
	switch {
	case c.value == "" && c.hasFormula && !(isText && c.hasValue):
		return "=" + c.formula, formulaCell, nil
	case c.value == "":
	case c.kind == "s":
		text, err := s.strings.at(c.value)
		return text, textCell, err
	case c.kind == "b":
		truth, err := strconv.ParseBool(strings.TrimSpace(c.value))
		if err != nil {
			return c.value, errorCell, nil
		}
		return strconv.FormatBool(truth), booleanCell, nil
	case c.kind == "e":
		return c.value, errorCell, nil
	case c.kind == "d":
		if t, ok := parseDate(c.value, plainDate); ok {
			return dateText(t), dateCell, nil
		}
	case c.kind == "", c.kind == "n":
		text, kind := s.numberText(c, line)
		return text, kind, nil
	}
	return c.value, textCell, nil
}

func (s *sheetRows) numberText(c sheetCell, line int) (string, cellKind) {
	value := strings.TrimSpace(c.value)
	x, err := strconv.ParseFloat(value, 64)
	if err != nil || math.IsNaN(x) || math.IsInf(x, 0) {
		return value, errorCell
	}
	if c.style < len(s.styles) {
		if text, kind := s.timeText(x, s.styles[c.style]); kind != numberCell {
			return text, kind
		}
	} else if c.style > 0 {
		s.unstyled.add(value, line)
	}
	if n, err := strconv.ParseInt(value, 10, 64); err == nil {
		return strconv.FormatInt(n, 10), numberCell
	}
	if math.Abs(x) < 1e18 && math.Abs(x) > 1e-9 || x == 0 {
		return strconv.FormatFloat(x, 'f', -1, 64), numberCell
	}
	return strconv.FormatFloat(x, 'e', -1, 64), numberCell
}

// notes describes what a spreadsheet shows differently from how it was read.
func (s *sheetRows) notes(columns []Column) (notes []string) {
	for _, c := range columns {
		switch {
		case c.texts.count == 0:
		case c.numbers.count+c.dates.count > 0:
			const advice = "--types converts or rejects it"
			notes = append(notes, fmt.Sprintf("column %s: %s had text among numbers or dates (%s)", c.Name, c.texts, advice))
		case !c.hasWords:
			notes = append(notes, fmt.Sprintf("column %s: %s had numbers or dates as text (--types converts them)", c.Name, c.texts))
		}
		if c.numbers.count > 0 && c.dates.count > 0 {
			notes = append(notes, fmt.Sprintf("column %s: %s had a number among dates (check the format of its cells)", c.Name, c.numbers))
		}
	}
	if m := s.merged; m.count > 0 {
		const effect = "have their value only in their first row and column"
		notes = append(notes, fmt.Sprintf("merged cells (%d, the first is %s) %s", m.count, m.example, effect))
	}
	if s.unstyled.count > 0 {
		notes = append(notes, fmt.Sprintf("%s had a style that the workbook lacks; a date would be read as a number", s.unstyled))
	}
	return notes
}

// countCell notes the kind of a cell in a column without a declared type.
func (c *Column) countCell(kind cellKind, cell string, line int) {
	switch kind {
	case numberCell:
		c.numbers.add(cell, line)
	case dateCell:
		c.dates.add(cell, line)
	case clockCell, durationCell:
		c.texts.add(cell, line)
		c.hasWords = true
	case textCell:
		c.texts.add(cell, line)
		c.hasWords = c.hasWords || readingOf(withoutCurrency(cell))&(asPoint|asComma) == 0 && ordersOf(cell) == 0
	}
}

// appendCell writes a cell of the last row as its own type. If done is false, the column has another type, and
// the caller converts the cell's text.
func (s *sheetRows) appendCell(dst []byte, c *Column, cell string, line int) (out []byte, done bool, err error) {
	kind := s.kinds[c.cell]
	if c.Type == "" {
		c.countCell(kind, cell, line)
	}
	switch {
	case kind == formulaCell:
		err = fmt.Errorf("column %s: the formula %s has no stored result (open the workbook in a spreadsheet and save it)", c.Name, cell)
	case c.Type == Text, c.Type == "" && (kind == textCell || kind == clockCell || kind == durationCell):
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
