package dataset

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
)

// dialect is how a table is written.
type dialect struct {
	delimiter rune
	spaced    bool // a space behind each delimiter does not count
	plain     bool // quotes are text, and a row is a line
}

// rows are a table's cells. An error is io.EOF, a *RowError, or ends the table.
type rows interface {
	// read is the next row that is not empty, and its line. The row is good until
	// the next call.
	read() (row []string, line int, err error)
}

// rows reads text whose first line has the number behind t.line.
func (d dialect) rows(t textRows) rows {
	if d.plain {
		return &plainRows{textRows: t, delimiter: string(d.delimiter)}
	}
	q := &quotedRows{bound: &boundReader{r: t.r, max: t.max}, before: t.line, last: t.line}
	q.csv = csv.NewReader(q.bound)
	q.csv.Comma = d.delimiter
	q.csv.TrimLeadingSpace = d.spaced
	q.csv.FieldsPerRecord = -1
	q.csv.ReuseRecord = true
	return q
}

// quotedRows is a table in which cells may be quoted, and then have delimiters,
// line ends and doubled quotes.
type quotedRows struct {
	csv    *csv.Reader
	bound  *boundReader
	before int // lines that csv does not see
	last   int // the line of the last row
}

func (q *quotedRows) read() ([]string, int, error) {
	q.bound.used = 0 // what csv has read ahead is little
	q.bound.forget(q.csv.InputOffset())
	row, err := q.csv.Read()
	if q.bound.err != nil && err != nil {
		return nil, 0, fmt.Errorf("after line %d: %w", q.last, q.bound.err)
	}
	if pe := (*csv.ParseError)(nil); errors.As(err, &pe) {
		q.last = pe.Line + q.before
		what := errors.New("a quoted cell is not closed, or something follows its last quote")
		if errors.Is(err, csv.ErrBareQuote) {
			what = errors.New(`a quote inside a cell (cells with quotes are written "like ""this""")`)
		}
		if pe.Line > pe.StartLine {
			what = fmt.Errorf("%w (the row goes on to line %d)", what, q.last)
		}
		return nil, 0, rowError(pe.StartLine+q.before, q.bound.text(q.csv.InputOffset()), what)
	}
	if err != nil {
		return nil, 0, err
	}
	line, _ := q.csv.FieldPos(0)
	q.last = line + q.before
	return row, q.last, nil
}

// boundReader ends a row that is too long: a quote that is never closed would
// take the rest of the file into memory.
type boundReader struct {
	r    *bufio.Reader
	max  int
	used int // by this row
	err  error

	kept []byte // what was read from the start of the row on
	at   int64  // where that is in the text
}

// forget drops what is before an offset, at which a row begins.
func (b *boundReader) forget(at int64) {
	b.kept, b.at = b.kept[at-b.at:], at
}

// text is the row that ends at an offset, or how it begins if it is long.
func (b *boundReader) text(end int64) []byte {
	text := bytes.Trim(b.kept[:end-b.at], "\r\n")
	if len(text) > maxRowText {
		text = text[:shownText]
	}
	return text
}

// maxRowText is how long a row may be of which all is kept: a quote that is not
// closed may make one of very many.
const maxRowText = 1 << 20

func (b *boundReader) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	n, err := b.r.Read(p)
	b.kept = append(b.kept, p[:n]...)
	if b.used += n; b.used > b.max {
		b.err = fmt.Errorf("a row is longer than %d MiB (is a quote not closed?)", max(b.max>>20, 1))
		return 0, b.err
	}
	if err != nil && err != io.EOF {
		b.err = err
	}
	return n, err
}

// plainRows is a table in which quotes are text.
type plainRows struct {
	textRows
	delimiter string
}

func (p *plainRows) read() ([]string, int, error) {
	for {
		long, err := p.readLine()
		if err != nil {
			return nil, 0, err
		}
		if long {
			return nil, 0, rowError(p.line, p.buf, p.errLong())
		}
		if text := strings.TrimRight(string(p.buf), "\r\n"); text != "" {
			return strings.Split(text, p.delimiter), p.line, nil
		}
	}
}

// sampled is the start of a table, read in one dialect.
type sampled struct {
	dialect
	rows   [][]string
	lines  []int
	width  int       // cells of most rows
	alike  int       // rows of that width
	faults int       // rows that are none
	fault  *RowError // the first of them
}

// cut takes the sample apart. before is how many lines are above it. The last
// row may be incomplete, and is left out where the file goes on.
func (d dialect) cut(head []byte, before int, whole bool) sampled {
	s := sampled{dialect: d}
	if end := bytes.LastIndexByte(head, '\n') + 1; !whole && end > 0 {
		head = head[:end]
	}
	r := d.rows(textRows{r: bufio.NewReader(bytes.NewReader(head)), max: len(head) + 1, line: before})
	widths := map[int]int{}
	var bad *RowError // the last row, if it is none
	for len(s.rows) < sampleRows {
		row, line, err := r.read()
		if err != nil && !errors.As(err, &bad) {
			break // the end: the sample has no other
		}
		if err != nil {
			if s.faults++; s.faults == 1 {
				s.fault = bad
			}
			continue
		}
		bad = nil
		s.rows, s.lines = append(s.rows, append([]string(nil), row...)), append(s.lines, line)
		widths[len(row)]++
	}
	if bad != nil && !whole {
		s.faults-- // its end is behind the sample
	}
	for width, n := range widths {
		if n > s.alike || n == s.alike && width > s.width {
			s.width, s.alike = width, n
		}
	}
	return s
}

// afterSpaces says that delimiters have a space behind them, as in "a, b". Quoted
// cells often have none.
func (s *sampled) afterSpaces() bool {
	spaced, all := 0, 0
	for _, row := range s.rows {
		for _, cell := range row[1:] {
			if cell != "" {
				all++
			}
			if strings.HasPrefix(cell, " ") {
				spaced++
			}
		}
	}
	return 2*spaced > all
}

// quoted says that a cell, read as plain text, has quotes around it. Between tabs
// "small" rod is usual text; elsewhere a quote that begins a cell is meant to quote.
func (s *sampled) quoted() bool {
	for _, row := range s.rows {
		for _, cell := range row {
			cell = strings.TrimSpace(cell)
			if strings.HasPrefix(cell, `"`) && (s.delimiter != '\t' || len(cell) > 1 && strings.HasSuffix(cell, `"`)) {
				return true
			}
		}
	}
	return false
}

// delimit finds the dialect. The delimiter is the one with which the most rows
// have the same number of cells, more than one.
func delimit(head []byte, before int, whole bool, o Options) (sampled, error) {
	try := func(d dialect) sampled { return d.cut(head, before, whole) }
	s := sampled{}
	switch {
	case o.Table.Delimiter != 0:
		s = try(dialect{delimiter: o.Table.Delimiter, plain: o.Table.PlainQuotes})
	case o.Format == TSV:
		s = try(dialect{delimiter: '\t', plain: o.Table.PlainQuotes})
	default:
		var other sampled // as good as s
		for _, d := range delimiters {
			n := try(dialect{delimiter: d, plain: o.Table.PlainQuotes})
			better := n.alike*len(s.rows) - s.alike*len(n.rows)
			switch {
			case n.width < 2:
			case better > 0 || len(s.rows) == 0:
				s, other = n, sampled{}
			case better == 0:
				other = n
			}
		}
		if len(other.rows) > 0 {
			return s, ask("delimiter", "the cells may be separated by %q or by %q: name the delimiter", s.delimiter, other.delimiter)
		}
		if len(s.rows) == 0 {
			s = try(dialect{delimiter: ',', plain: o.Table.PlainQuotes})
			if !oneColumn(s, o) {
				return s, ask("format", "the file is neither JSON nor a table: it begins with %q (if it is a table of one column, name the format)", firstWords(head))
			}
		}
	}
	if s.delimiter != '\t' && !s.plain && (s.faults > 0 || s.afterSpaces()) {
		if again := try(dialect{delimiter: s.delimiter, spaced: true}); again.faults < s.faults || s.afterSpaces() {
			s = again
		}
	}
	if s.faults > 0 && !s.plain {
		// Inches: 5" pipe. Without quoted cells, and with rows as wide as before,
		// the quotes are text.
		if again := try(dialect{delimiter: s.delimiter, plain: true}); !again.quoted() && again.width == s.width && again.alike >= s.alike+s.faults {
			s = again
		}
	}
	return s, nil
}

// columnName is a first line that makes a file without delimiters a table: a few words, and no sentence.
var columnName = regexp.MustCompile(`^[^\s{}<>:]{1,64}( [^\s{}<>:]{1,30}){0,3}$`)

// oneColumn reports whether text without delimiters is a table of one column.
func oneColumn(s sampled, o Options) bool {
	ending := strings.ToLower(filepath.Ext(o.Name))
	if o.Format == CSV || ending == ".csv" || ending == ".tsv" || o.Table.Header != 0 {
		return true
	}
	return len(s.rows) > 1 && !strings.Contains(ending, "json") && columnName.MatchString(strings.TrimSpace(s.rows[0][0]))
}
