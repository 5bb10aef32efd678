package cli

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/impossibledb/idb/cmd/internal/display"
)

// tableWidth is the width of a terminal that nobody has made wider.
const tableWidth = 80

// table aligns columns, two spaces apart; the columns in right end at the
// right. It is tableWidth wide at most, whatever is in its cells: the last
// column goes on below itself, between words, and columns that have no room go
// on below the table, beside the first column again. Only a word that is longer
// than a line makes a longer line.
type table struct {
	head  []string
	rows  [][]string
	right map[int]bool
}

func (t table) write(b *strings.Builder) {
	width := make([]int, len(t.head))
	for i := range t.head {
		for _, row := range t.lines() {
			width[i] = max(width[i], utf8.RuneCountInString(row[i]))
		}
	}
	last := len(t.head) - 1
	for next := 1; ; {
		columns, room := []int{0}, tableWidth-width[0]
		for ; next <= last; next++ {
			if next == last && !t.right[last] && width[last]+2 > room && t.longestWord(last)+2 <= room {
				width[last] = room - 2
			}
			if width[next]+2 > room && len(columns) > 1 {
				break
			}
			columns, room = append(columns, next), room-width[next]-2
		}
		t.writeColumns(b, columns, width)
		filled := func(row []string) bool { return strings.Join(row[next:], "") != "" }
		if next > last || !slices.ContainsFunc(t.rows, filled) {
			return
		}
		b.WriteByte('\n')
	}
}

// lines are the head and the rows.
func (t table) lines() [][]string { return append([][]string{t.head}, t.rows...) }

func (t table) longestWord(column int) (n int) {
	for _, row := range t.lines() {
		for word := range strings.FieldsSeq(row[column]) {
			n = max(n, utf8.RuneCountInString(word))
		}
	}
	return n
}

// writeColumns prints some of the columns. A cell that is wider than its column
// goes on in the next line.
func (t table) writeColumns(b *strings.Builder, columns, width []int) {
	for _, row := range t.lines() {
		var line strings.Builder
		for k, i := range columns {
			if k > 0 {
				line.WriteString("  ")
			}
			cell := row[i]
			if utf8.RuneCountInString(cell) > width[i] {
				indent := "\n" + strings.Repeat(" ", utf8.RuneCountInString(line.String()))
				cell = strings.Join(wrap(cell, width[i]), indent)
			}
			pad := strings.Repeat(" ", max(0, width[i]-utf8.RuneCountInString(cell)))
			if t.right[i] {
				line.WriteString(pad + cell)
			} else {
				line.WriteString(cell + pad)
			}
		}
		b.WriteString(strings.TrimRight(line.String(), " "))
		b.WriteByte('\n')
	}
}

// wrap cuts a text between words into lines of at most so many characters.
func wrap(text string, width int) (lines []string) {
	for word := range strings.FieldsSeq(text) {
		if n := len(lines); n > 0 && utf8.RuneCountInString(lines[n-1])+1+utf8.RuneCountInString(word) <= width {
			lines[n-1] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}

// commaList joins the texts of some items with commas.
func commaList[T any](items []T, text func(T) string) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = text(item)
	}
	return strings.Join(texts, ", ")
}

// columnBytes is display.Bytes in at most 8 characters.
func columnBytes(n uint64) string { return decimalOfHundreds.ReplaceAllString(display.Bytes(n), "$1 ") }

var decimalOfHundreds = regexp.MustCompile(`^([0-9]{3,})\.[0-9] `)

// printTable writes a table to standard output.
func (a *app) printTable(t table) error {
	var b strings.Builder
	t.write(&b)
	_, err := a.out.WriteString(b.String())
	return err
}
