package dataset

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Type is what the cells of a column become.
type Type string

// The types of columns.
const (
	Text Type = "text"
	// Number is an integer or a double, or a decimal where a double would change the digits.
	Number  Type = "number"
	Double  Type = "double" // rounds
	Decimal Type = "decimal"
	Boolean Type = "boolean"
	Date    Type = "date" // {"$date": …}
	// ObjectID is 24 hexadecimal digits, or ObjectId(…) around them, as mongoexport
	// writes them. Only the latter is known without being named.
	ObjectID Type = "objectid"
	// JSONValue is JSON, as an export writes arrays, objects and binary values. It is never detected.
	JSONValue Type = "json"
	// DayFirst and MonthFirst are for TableOptions only: dates such as 03/04/2024.
	DayFirst   Type = "dmy"
	MonthFirst Type = "mdy"
)

// types are those that a user may name.
var types = []Type{Text, Number, Double, Decimal, Boolean, Date, DayFirst, MonthFirst, ObjectID, JSONValue}

func (t Type) numeric() bool { return t == Number || t == Double || t == Decimal }

// Column is one column of a table.
type Column struct {
	Name string // with points where it nests: address.city
	Type Type   // empty in a workbook: each cell has its own

	cell   int       // its place in a row
	orders dateOrder // of a Date
	mark   rune      // the decimal mark of a numeric column; 0: unknown
	// sureMark says that the mark also decides a cell such as 1,250, which is a number with either one.
	sureMark bool
	omitted  tally // markers such as n/a

	// What the cells of a worksheet were.
	texts, numbers, dates tally
	hasWords              bool // a text that spells no number or date
}

// typeColumns decides the types that o does not name, and the decimal mark, by
// the rows of the sample. lines are the rows' numbers.
func typeColumns(columns []Column, rows [][]string, lines []int, info *TableInfo, o TableOptions) error {
	if err := checkTypes(columns, o); err != nil {
		return err
	}
	var mixed []string
	for i := range columns {
		c := &columns[i]
		seen := look(c.cell, rows, o.Types[c.Name].numeric())
		c.Type, c.orders = seen.kind(), seen.orders
		if named, ok := o.Types[c.Name]; ok {
			c.Type = named
			if orders, ok := namedOrders[named]; ok {
				if c.Type = Date; named != Date || c.orders&orders == 0 {
					c.orders = orders
				}
			}
		} else if objectIDs(c.cell, rows) {
			c.Type = ObjectID
		} else if c.Name == o.ID || seen.escaped {
			c.Type = Text
		} else if what, odd := seen.mixed(); c.Type == Text && odd >= 0 {
			mixed = append(mixed, fmt.Sprintf("%s has %s %q in line %d", c.Name, what, strings.TrimSpace(rows[odd][c.cell]), lines[odd]))
		}
	}
	if len(mixed) > 0 {
		return ask("types", "column %s: name its type (text keeps every cell as it is; any other rejects the cells that do not fit)", strings.Join(mixed, "; column "))
	}
	if err := orderDates(columns, rows, lines); err != nil {
		return err
	}
	if err := chooseMarks(columns, rows, lines, info, o); err != nil {
		return err
	}
	for i := range columns {
		if c := &columns[i]; c.Type == Number {
			if err := c.choosePrecision(rows, lines, o.Types[c.Name] != ""); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkTypes(columns []Column, o TableOptions) error {
	for name, t := range o.Types {
		if !slices.ContainsFunc(columns, func(c Column) bool { return c.Name == name }) {
			return ask("types", "there is no column %q to be %s", name, t)
		}
		if !slices.Contains(types, t) {
			return ask("types", "column %s: type %q: want one of %v", name, t, types)
		}
	}
	return nil
}

var objectID = regexp.MustCompile(`^(?:ObjectId\(["']?)?([0-9a-fA-F]{24})(?:["']?\))?$`)

// objectIDs says that all cells of a column are like ObjectId(507f1f77bcf86cd799439011).
func objectIDs(cell int, rows [][]string) bool {
	found := false
	for _, row := range rows {
		if cell >= len(row) || absent(row[cell]) {
			continue
		}
		text := strings.TrimSpace(row[cell])
		if found = strings.HasPrefix(text, "ObjectId(") && objectID.MatchString(text); !found {
			return false
		}
	}
	return found
}

// seen is what the cells of a column can be.
type seen struct {
	cells, numbers, codes, unsure, dates int
	amounts, amount                      int // cells with a currency, and the last such row
	all, some                            reading
	orders                               dateOrder
	escaped                              bool // a cell is marked as text, see EscapeCell
	odd, oddDate                         int  // the first row whose cell is no number, or no date, as the ones before it; -1: none
}

// fewCells without a date make a column one that has none.
const fewCells = 20

// look reads the cells of a column. If the user says that it has numbers, only those
// count, with or without a currency.
func look(cell int, rows [][]string, numbers bool) seen {
	s := seen{all: asPoint | asComma | asBool, orders: anyDate, odd: -1, oddDate: -1}
	for i, row := range rows {
		if cell >= len(row) || absent(row[cell]) || nonFinite(row[cell]) != "" {
			continue
		}
		text := row[cell]
		s.escaped = s.escaped || unescapeCell(text) != text
		plain := withoutCurrency(text)
		if numbers {
			if text = plain; readingOf(text)&(asPoint|asComma) == 0 {
				continue
			}
		} else if plain != text && readingOf(plain) != 0 {
			s.amounts, s.amount = s.amounts+1, i
		}
		r, orders := readingOf(text), dateOrder(0)
		if r == 0 && (s.dates > 0 || s.cells < fewCells) {
			orders = ordersOf(text)
		}
		s.cells++
		if r&unsure != 0 {
			s.unsure++
		}
		if r == 0 && code.MatchString(strings.TrimSpace(text)) {
			s.codes++
		}
		if r&(asPoint|asComma) != 0 {
			s.numbers++
		}
		if orders != 0 {
			s.dates++
		}
		if s.odd < 0 && (r == 0 || s.some != 0 && s.all&r == 0) {
			s.odd = i
		}
		if s.oddDate < 0 && s.orders&orders == 0 {
			s.oddDate = i
		}
		s.all &= r
		s.some |= r
		s.orders &= orders
	}
	return s
}

func (s *seen) kind() Type {
	switch {
	case s.cells == 0:
		return Text
	case s.orders != 0:
		return Date
	case s.all&(asPoint|asComma|asBool) == 0:
		return Text
	case s.all&asBool != 0:
		return Boolean
	case s.unsure == s.cells:
		return Text
	}
	return Number
}

// mixed says what a column of text has that may not be meant as text, and a row that
// shows it.
func (s *seen) mixed() (what string, row int) {
	switch {
	case s.amounts > 0 && 2*(s.amounts+s.numbers) > s.cells:
		return "amounts of money (as numbers they lose the currency), as", s.amount
	case 2*s.numbers > s.cells && s.codes == 0:
		return "numbers, and", s.odd
	case 2*s.dates > s.cells:
		return "dates, and", s.oddDate
	}
	return "", -1
}

// empty says that a row has no value in the column.
func (c *Column) empty(row []string) bool {
	if c.cell >= len(row) {
		return true
	}
	cell := row[c.cell]
	return cell == "" || cell == `\N` || c.Type != Text && absent(cell) && !(c.Type.numeric() && nonFinite(cell) != "")
}

// value writes a cell as JSON.
func (c *Column) value(dst []byte, cell string) ([]byte, error) {
	var s string
	ok := true
	switch c.Type {
	case Date:
		var t time.Time
		if t, ok = parseDate(cell, c.orders); ok {
			return appendDate(dst, t), nil
		}
	case Number, Double, Decimal:
		return c.appendNumber(dst, cell)
	case Boolean:
		s, ok = boolean(cell)
	case JSONValue:
		s, ok = cell, json.Valid([]byte(cell))
	case ObjectID:
		digits := objectID.FindStringSubmatch(strings.TrimSpace(cell))
		if digits == nil {
			return dst, fmt.Errorf("column %s: %q is not an ObjectId (24 hexadecimal digits)", c.Name, cell)
		}
		return append(append(append(dst, `{"$oid":"`...), strings.ToLower(digits[1])...), `"}`...), nil
	default:
		return appendString(dst, unescapeCell(cell)), nil
	}
	if !ok {
		return dst, c.mismatch(cell)
	}
	return append(dst, s...), nil
}

func (c *Column) mismatch(cell string) error {
	return fmt.Errorf("column %s: %q is not a %s like the column's other values (make the column text to keep both)", c.Name, cell, c.Type)
}

func appendDate(dst []byte, t time.Time) []byte {
	return append(t.UTC().AppendFormat(append(dst, `{"$date":"`...), time.RFC3339Nano), `"}`...)
}

// appendString writes text as JSON.
func appendString(dst []byte, s string) []byte {
	if strings.IndexFunc(s, func(r rune) bool { return r < ' ' || r == '"' || r == '\\' }) < 0 {
		return append(append(append(dst, '"'), s...), '"')
	}
	text, _ := json.Marshal(s) // never fails
	return append(dst, text...)
}

// node is a field of the records: a column, or a map of fields.
type node struct {
	name   string
	column *Column
	fields []*node
}

// step is what a name between points has to be to nest: "Tel." and "price (incl.
// tax)" are names as they stand.
var step = regexp.MustCompile(`^[\pL_][\pL\pN_-]*$`)

// nest makes the tree of the fields, in the order of the columns.
func nest(columns []Column) (*node, error) {
	root := &node{}
	for i := range columns {
		c := &columns[i]
		path := strings.Split(c.Name, ".")
		if slices.ContainsFunc(path, func(s string) bool { return !step.MatchString(s) }) {
			path = []string{c.Name}
		}
		at := root
		for depth, name := range path {
			if strings.HasPrefix(name, "$") {
				return nil, fmt.Errorf("column %s: a field name must not begin with $", c.Name)
			}
			last := depth == len(path)-1
			k := slices.IndexFunc(at.fields, func(n *node) bool { return n.name == name })
			if k >= 0 && (last || at.fields[k].column != nil) {
				if other := at.fields[k].column; other != nil && other.Name != c.Name {
					return nil, fmt.Errorf("columns %s and %s: the one would be inside the other", other.Name, c.Name)
				}
				return nil, fmt.Errorf("two columns have the name %s", c.Name)
			}
			if k < 0 {
				k = len(at.fields)
				at.fields = append(at.fields, &node{name: name})
			}
			at = at.fields[k]
		}
		at.column = c
	}
	return root, nil
}

// appendTo writes the fields of a row. It omits a field for which value appends nothing, and an object
// without fields.
func (n *node) appendTo(dst []byte, value func([]byte, *Column) ([]byte, error)) ([]byte, error) {
	dst = append(dst, '{')
	empty := len(dst)
	for _, f := range n.fields {
		before := len(dst)
		if before > empty {
			dst = append(dst, ',')
		}
		dst = append(appendString(dst, f.name), ':')
		nothing := len(dst)
		var err error
		if f.column != nil {
			dst, err = value(dst, f.column)
		} else {
			nothing += len("{}")
			dst, err = f.appendTo(dst, value)
		}
		if err != nil {
			return dst, err
		}
		if len(dst) == nothing {
			dst = dst[:before]
		}
	}
	return append(dst, '}'), nil
}
