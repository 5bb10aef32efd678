package dataset

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// markEvidence is what the sampled cells of one column say about the decimal mark.
type markEvidence struct {
	point, comma []int // rows whose cell is a number with that mark only
	ambiguous    []int // rows whose cell is a different number with each mark
	certain      bool  // a cell has both marks, as 1.234,5; 38,40 could also be a list
}

func (c *Column) markEvidence(rows [][]string) (e markEvidence) {
	for i, row := range rows {
		if c.empty(row) {
			continue
		}
		cell := withoutCurrency(row[c.cell])
		switch r := readingOf(cell); {
		case r&ambiguous != 0:
			e.ambiguous = append(e.ambiguous, i)
			continue
		case r&(asPoint|asComma) == asPoint:
			e.point = append(e.point, i)
		case r&(asPoint|asComma) == asComma:
			e.comma = append(e.comma, i)
		default:
			continue
		}
		e.certain = e.certain || strings.Contains(cell, ".") && strings.Contains(cell, ",")
	}
	return e
}

// chooseMarks decides the decimal mark of the numeric columns. A wrong mark changes 12,000 by a factor of a
// thousand, so a mark decides such cells only if it is given, certain, usual for the delimiter, or shown by most
// of the column's own cells.
func chooseMarks(columns []Column, rows [][]string, lines []int, info *TableInfo, o TableOptions) error {
	evidence := make([]markEvidence, len(columns))
	shownBy := map[rune]int{} // a column that shows the mark
	sure := o.Decimal != 0
	for i := range columns {
		c := &columns[i]
		if !c.Type.numeric() {
			continue
		}
		e := c.markEvidence(rows)
		if contrary := o.Decimal == '.' && len(e.comma) > 0 || o.Decimal == ',' && len(e.point) > 0; contrary && o.Types[c.Name] == "" {
			c.Type = Text // lists or versions
			continue
		}
		evidence[i], sure = e, sure || e.certain
		if len(e.point) > len(e.comma) {
			shownBy['.'] = i
		} else if len(e.comma) > 0 {
			shownBy[','] = i
		}
	}
	points, hasPoints := shownBy['.']
	commas, hasCommas := shownBy[',']
	switch {
	case o.Decimal != 0:
		info.Decimal = o.Decimal
	case hasCommas && (hasPoints || info.Delimiter == ',' && !sure):
		c, row := columns[commas], evidence[commas].comma[0]
		but := "the cells are separated by commas too"
		if hasPoints {
			but = fmt.Sprintf("column %s has decimal points", columns[points].Name)
		}
		return ask("decimal", "line %d, column %s: %s may have a decimal comma, but %s: name the decimal mark; columns with the other mark become text", lines[row], c.Name, strings.TrimSpace(rows[row][c.cell]), but)
	case hasCommas:
		info.Decimal = ','
	case hasPoints, info.Delimiter == ',':
		info.Decimal = '.'
	}
	sure = sure || info.Decimal == '.' && info.Delimiter != ';'
	for i, e := range evidence {
		c := &columns[i]
		c.mark, c.sureMark = info.Decimal, sure || len(e.point)+len(e.comma) > len(e.ambiguous)
		if len(e.ambiguous) > 0 && !c.sureMark {
			row := e.ambiguous[0]
			return ask("decimal", "line %d, column %s: %w", lines[row], c.Name, errAmbiguous(withoutCurrency(rows[row][c.cell])))
		}
	}
	return nil
}

func errAmbiguous(cell string) error {
	point, _ := number(cell, '.')
	comma, _ := number(cell, ',')
	return fmt.Errorf("%s is %s with a decimal point and %s with a decimal comma: name the decimal mark", strings.TrimSpace(cell), point, comma)
}

// choosePrecision makes a column decimal if a double would change one of its sampled cells. named says that the
// user has declared the column numeric.
func (c *Column) choosePrecision(rows [][]string, lines []int, named bool) error {
	spellings := map[string]string{} // by the fraction without trailing zeros
	for i, row := range rows {
		if c.empty(row) {
			continue
		}
		s, err := c.digits(row[c.cell])
		if err != nil {
			continue
		}
		if short := strings.TrimRight(s, "0"); !named && strings.Contains(s, ".") && !strings.ContainsAny(s, "eE") && !strings.HasSuffix(short, ".") {
			if other, ok := spellings[short]; ok && other != s {
				return ask("types", "line %d, column %s: %s and %s are equal as numbers, but may be different versions or codes: make the column text or decimal", lines[i], c.Name, s, other)
			}
			spellings[short] = s
		}
		if fitsDouble(s) {
			continue
		}
		if _, err := doc.ParseDecimal(s); err != nil {
			return ask("types", "line %d, column %s: %w", lines[i], c.Name, errTooPrecise(s))
		}
		c.Type = Decimal
	}
	return nil
}

func errTooPrecise(s string) error {
	return fmt.Errorf("%s does not fit a decimal of 34 digits: make the column text, or double to round it", s)
}

// fitsDouble reports whether a JSON number is an integer, or prints with the same digits after it has become a
// double. 2.0 does, 1.10 does not.
func fitsDouble(s string) bool {
	mantissa, _, scientific := strings.Cut(strings.ToLower(s), "e")
	if !scientific {
		_, fraction, _ := strings.Cut(s, ".")
		if len(fraction) > 1 && strings.HasSuffix(fraction, "0") {
			return false
		}
		if fraction == "" || len(s) <= 15 {
			return true
		}
	}
	significant := func(m string) string { return strings.Trim(strings.Replace(m, ".", "", 1), "-0") }
	f, err := strconv.ParseFloat(s, 64)
	shortest, _, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, 64), "e")
	return err == nil && significant(shortest) == significant(mantissa)
}

// nonFinite returns the Extended JSON spelling of a cell that is NaN or an infinity, and "" for any other.
func nonFinite(cell string) string {
	cell = strings.TrimSpace(cell)
	if len(cell) < 3 || len(cell) > 9 || cell[len(cell)-1] <= '9' {
		return ""
	}
	switch cell = strings.ToLower(cell); {
	case cell == "nan":
		return "NaN"
	case cell == "-inf", cell == "-infinity":
		return "-Infinity"
	case slices.Contains([]string{"inf", "+inf", "infinity", "+infinity"}, cell):
		return "Infinity"
	}
	return ""
}

// digits returns a cell as a JSON number.
func (c *Column) digits(cell string) (string, error) {
	cell = withoutCurrency(cell)
	if !c.sureMark && strings.ContainsAny(cell, ".,") && readingOf(cell)&ambiguous != 0 {
		return "", fmt.Errorf("column %s: %w", c.Name, errAmbiguous(cell))
	}
	s, ok := number(cell, c.mark)
	if !ok && c.mark == 0 {
		s, ok = number(cell, ',')
	}
	if !ok { // IDs that count up have a digit more than in the sample
		n, err := strconv.ParseInt(cell, 10, 64)
		s = strconv.FormatInt(n, 10)
		ok = err == nil && s == cell
	}
	if !ok && c.Type == Decimal && longNumber.MatchString(cell) && (c.mark != ',' || !strings.Contains(cell, ".")) {
		s, ok = cell, true
	}
	if !ok {
		return "", c.mismatch(cell)
	}
	return s, nil
}

// appendNumber writes a cell of a numeric column.
func (c *Column) appendNumber(dst []byte, cell string) ([]byte, error) {
	if s := nonFinite(cell); s != "" && c.Type == Decimal {
		return fmt.Appendf(dst, `{"$numberDecimal":%q}`, s), nil
	} else if s != "" {
		return fmt.Appendf(dst, `{"$numberDouble":%q}`, s), nil
	}
	s, err := c.digits(cell)
	if err != nil {
		return dst, err
	}
	return c.appendDigits(dst, s)
}

// appendDigits writes a JSON number as the column's type.
func (c *Column) appendDigits(dst []byte, s string) ([]byte, error) {
	if c.Type == Double || c.Type == Number && fitsDouble(s) {
		return append(dst, s...), nil
	}
	if _, err := doc.ParseDecimal(s); err != nil {
		return dst, fmt.Errorf("column %s: %w", c.Name, errTooPrecise(s))
	}
	return append(append(append(dst, `{"$numberDecimal":"`...), s...), `"}`...), nil
}
