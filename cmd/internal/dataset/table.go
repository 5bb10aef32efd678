package dataset

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// TableOptions overrule what Open finds out about a table.
type TableOptions struct {
	// Delimiter between cells; 0: the one of , ; tab | that makes the rows alike.
	Delimiter rune
	// Header is the number of the row with the names of the columns, from 1, empty
	// rows not counted; what is above it is skipped. 0: the first row that has a
	// name in every column. NoHeader: there is none.
	Header int
	// Columns are the names, in place of those in the file.
	Columns []string
	// Decimal is the decimal mark, '.' or ','; 0: what the numbers show.
	Decimal rune
	// Types of columns by name; the others are guessed from the sample.
	Types map[string]Type
	// ID names the column of the documents' IDs, if there is one. It is text where
	// Types does not name it, so that an ID is what the cell shows.
	ID string
	// PlainQuotes: quotes are text, and a cell has no delimiter and no line end.
	// Without it that is so where it makes the rows alike.
	PlainQuotes bool
}

// NoHeader as TableOptions.Header: the first row has values. Without Columns
// the names are column1, column2, …
const NoHeader = -1

// TableInfo is what a table was taken for.
type TableInfo struct {
	Delimiter rune
	Header    int  // the line with the names; 0: none
	Decimal   rune // 0: there are no decimals
	Columns   []Column
	// PlainQuotes: quotes are text.
	PlainQuotes bool
}

func (i TableInfo) describe() []string {
	parts := []string{"CSV"}
	switch i.Delimiter {
	case '\t':
		parts[0] = "TSV"
	case ',':
	default:
		parts = append(parts, fmt.Sprintf("separated by %c", i.Delimiter))
	}
	if i.Decimal == ',' {
		parts = append(parts, "decimal commas")
	}
	if i.PlainQuotes {
		parts = append(parts, "quotes as text")
	}
	switch i.Header {
	case 0:
		parts = append(parts, "no header")
	case 1:
	default:
		parts = append(parts, fmt.Sprintf("header in line %d", i.Header))
	}
	return parts
}

// delimiters are tried in this order.
var delimiters = []rune{',', ';', '\t', '|'}

// sampleRows is how many rows are looked at, if the sample has so many.
const sampleRows = 5000

// table reads CSV, TSV and worksheets.
type table struct {
	textRows
	rows    rows
	info    *TableInfo
	fields  *node
	width   int
	unnamed []int // cells without a name, which were empty in the sample
	totals  totals
	sheet   *sheetRows // the same as rows, for a worksheet
	escaped tally      // cells that have lost an apostrophe, see EscapeCell
}

// filled is how many cells of a row have something in them.
func filled(row []string) (n int) {
	for _, cell := range row {
		if strings.TrimSpace(cell) != "" {
			n++
		}
	}
	return n
}

// separatorLine is "sep=;", by which spreadsheets tell each other the delimiter.
func separatorLine(head []byte) (delimiter rune, size int) {
	line, _, _ := bytes.Cut(head, []byte("\n"))
	text := strings.Trim(strings.TrimRight(string(line), "\r"), `"`)
	if rest, ok := strings.CutPrefix(strings.ToLower(text), "sep="); ok && utf8.RuneCountInString(rest) == 1 {
		delimiter, _ = utf8.DecodeRuneInString(rest)
		return delimiter, min(len(line)+1, len(head))
	}
	return 0, 0
}

// newTable finds out what a table is. text has not been read from.
func newTable(text textRows, head []byte, o Options, info *TableInfo) (*table, error) {
	t := &table{textRows: text, info: info}
	whole := len(head) < sampleBytes
	if d, size := separatorLine(head); d != 0 {
		o.Table.Delimiter = cmp.Or(o.Table.Delimiter, d)
		if _, err := t.r.Discard(size); err != nil {
			return nil, err
		}
		head, t.line = head[size:], 1
	}
	s, err := delimit(head, t.line, whole, o)
	if err != nil {
		return nil, err
	}
	if len(s.rows) == 0 && s.fault != nil {
		return nil, fmt.Errorf("the file is not a table: %w", s.fault)
	}
	info.Delimiter, info.PlainQuotes, t.width = s.delimiter, s.plain, s.width
	at, err := t.names(s, o.Table)
	if err != nil {
		return nil, err
	}
	if err := typeColumns(info.Columns, s.rows[at:], s.lines[at:], info, o.Table); err != nil {
		return nil, err
	}
	if t.fields, err = nest(info.Columns); err != nil {
		return nil, err
	}
	t.rows = s.dialect.rows(t.textRows)
	return t, nil
}

// names finds the header, fills info.Columns, and answers the index of the first
// row of values.
func (t *table) names(s sampled, o TableOptions) (first int, err error) {
	var header []string
	switch {
	case len(s.rows) == 0:
		return 0, nil
	case o.Header > len(s.rows):
		return 0, ask("header", "there is no row %d for the names of the columns", o.Header)
	case o.Header > 0:
		first = o.Header
	case o.Header == 0:
		if first, err = headerRow(s); err != nil {
			return 0, err
		}
		if s.width == 1 && first == 1 && hasPreamble(s) {
			return 0, ask("header", "line %d (%s) may be a title or the header of the only column: name the header row", s.lines[0], firstWords([]byte(s.rows[0][0])))
		}
		if t.sheet == nil && first == 2 && s.width == 2 && len(s.rows[0]) == 1 && s.lines[1] == s.lines[0]+1 && step.MatchString(s.rows[0][0]) {
			return 0, ask("header", "line %d (%s) may be a title, or the header of one column whose cells contain %q: name the header row; for one column, name a delimiter that the file does not contain", s.lines[0], s.rows[0][0], s.delimiter)
		}
	}
	if first > 0 {
		header, t.info.Header = s.rows[first-1], s.lines[first-1]
		t.width = len(header)
	}
	if len(o.Columns) > 0 {
		header = o.Columns
		t.width = max(t.width, len(header))
	}
	for cell := range t.width {
		name := ""
		if cell < len(header) {
			name = t.columnName(header[cell])
		}
		if name == "" {
			if !slices.ContainsFunc(s.rows[first:], func(row []string) bool { return cell < len(row) && strings.TrimSpace(row[cell]) != "" }) {
				t.unnamed = append(t.unnamed, cell)
				continue
			}
			name = fmt.Sprintf("column%d", cell+1)
		}
		t.info.Columns = append(t.info.Columns, Column{Name: name, cell: cell})
	}
	return first, nil
}

// columnName returns the name in a cell of the header. An escaped name keeps its white space.
func (t *table) columnName(cell string) string {
	if t.sheet != nil {
		return strings.TrimSpace(cell)
	}
	if name := unescapeCell(cell); name != cell {
		return name
	}
	return unescapeCell(strings.TrimSpace(cell))
}

// hasPreamble reports whether the first row of a table of one column looks like a comment, or is set apart by an
// empty row. With more columns, the number of cells tells a title.
func hasPreamble(s sampled) bool {
	first := s.rows[0][0]
	return strings.HasPrefix(first, "#") || strings.HasPrefix(first, "```") ||
		len(s.rows) > 1 && !step.MatchString(first) && (filled(s.rows[1]) == 0 || s.lines[1] > s.lines[0]+1)
}

// headerRow finds the row with the names, and answers the index of the row
// behind it. Above it may stand titles: rows of which less than half has
// something in it.
func headerRow(s sampled) (int, error) {
	used := 0 // cells up to the last that any row fills
	for _, row := range s.rows {
		if len(row) != s.width {
			continue
		}
		for cell, text := range row {
			if cell >= used && strings.TrimSpace(text) != "" {
				used = cell + 1
			}
		}
	}
	for i, row := range s.rows {
		names := row[:min(used, len(row))]
		n := filled(names)
		// Programs write the numbers of rows first, in a column without a name.
		numbered := len(row) == s.width && n > 0 && n == used-1 && strings.TrimSpace(row[0]) == ""
		if !numbered && (2*n < used || n < 2 && used > 1 || len(row) < s.width && 2*len(row) <= s.width) {
			continue // a title
		}
		for cell, name := range names {
			if readingOf(name) != 0 {
				return 0, ask("header", "line %d may have the columns' names or values (cell %d is %s): say which row has the names, or that none has", s.lines[i], cell+1, strings.TrimSpace(name))
			}
		}
		return i + 1, nil
	}
	return 0, ask("header", "no row has the names of the columns: say which one has, or that none has")
}

func (t *table) next() (Record, error) {
	for {
		row, line, err := t.rows.read()
		if err != nil {
			return Record{}, err
		}
		if line <= t.info.Header || filled(row) == 0 {
			continue
		}
		if rec, err := t.row(line, row); err != nil || len(rec.JSON) > len("{}") {
			if err == nil && len(row) >= t.width {
				t.totals.add(line, row, t.info)
			}
			return rec, err
		}
	}
}

// rowText is a row as it may stand in a file.
func (t *table) rowText(row []string) []byte {
	if t.info.PlainQuotes {
		return []byte(strings.Join(row, string(t.info.Delimiter)))
	}
	var b bytes.Buffer
	w := csv.NewWriter(&b)
	w.Comma = t.info.Delimiter
	_ = w.Write(row) // a buffer takes everything
	w.Flush()
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}

func cells(n int) string {
	if n == 1 {
		return "1 cell"
	}
	return fmt.Sprintf("%d cells", n)
}

// row makes a record of one row.
func (t *table) row(line int, row []string) (Record, error) {
	text := func() []byte { return t.rowText(row) }
	for t.sheet != nil && len(row) < t.width {
		row = append(row, "")
	}
	if len(row) != t.width && !(len(row) > t.width && filled(row[t.width:]) == 0) {
		return Record{}, rowError(line, text(), fmt.Errorf("the row has %s, the header has %d", cells(len(row)), t.width))
	}
	for _, cell := range t.unnamed {
		if strings.TrimSpace(row[cell]) != "" {
			return Record{}, rowError(line, text(), fmt.Errorf("cell %d has %q, and its column has no name", cell+1, row[cell]))
		}
	}
	for _, cell := range row {
		if t.legacy || !utf8.ValidString(cell) {
			if err := t.checkText([]byte(cell)); err != nil {
				return Record{}, rowError(line, text(), err)
			}
		}
	}
	var err error
	if t.buf, err = t.fields.appendTo(t.buf[:0], func(dst []byte, c *Column) ([]byte, error) { return t.appendCell(dst, c, row, line) }); err != nil {
		return Record{}, rowError(line, text(), err)
	}
	return Record{Line: line, JSON: t.buf}, nil
}

// appendCell writes the value of a cell, or nothing if it has none.
func (t *table) appendCell(dst []byte, c *Column, row []string, line int) ([]byte, error) {
	if c.cell >= len(row) || row[c.cell] == "" {
		return dst, nil
	}
	cell := row[c.cell]
	if t.sheet != nil {
		if out, done, err := t.sheet.appendCell(dst, c, cell, line); done || err != nil {
			return out, err
		}
	}
	if c.empty(row) {
		if strings.TrimSpace(cell) != "" {
			c.omitted.add(cell, line)
		}
		return dst, nil
	}
	if c.Type == Text && unescapeCell(cell) != cell {
		t.escaped.add(cell, line)
	}
	return c.value(dst, cell)
}

// tally counts cells of one kind, and keeps the first as an example.
type tally struct {
	count, line int
	example     string
}

func (t *tally) add(cell string, line int) {
	if t.count++; t.count == 1 {
		t.example, t.line = firstWords([]byte(cell)), line
	}
}

func (t tally) String() string {
	if t.count == 1 {
		return fmt.Sprintf("1 cell, %q in line %d,", t.example, t.line)
	}
	return fmt.Sprintf("%d cells such as %q in line %d", t.count, t.example, t.line)
}

// notes describes the cells that were not stored as they are written.
func (t *table) notes() (notes []string) {
	for _, c := range t.info.Columns {
		if c.omitted.count > 0 {
			notes = append(notes, fmt.Sprintf("column %s: %s had no value; the field was omitted", c.Name, c.omitted))
		}
	}
	if t.escaped.count > 0 {
		notes = append(notes, fmt.Sprintf("%s lost the leading apostrophe that marks text in a spreadsheet", t.escaped))
	}
	if t.sheet != nil {
		notes = append(notes, t.sheet.notes(t.info.Columns)...)
	}
	return notes
}
