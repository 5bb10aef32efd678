package dataset

import (
	"math"
	"strconv"
)

// totals notices a last row that has the sum of those above it. It is a record like
// others, but hardly meant as one.
type totals struct {
	rows, line    int
	filled, least int       // cells of the last row with something in them, and the fewest of another row
	last, sums    []float64 // the numbers of the last row, and the sums of those above
}

// totalledRows bounds the cost: people add up tables that they can read.
const totalledRows = 20_000

func (t *totals) add(line int, row []string, info *TableInfo) {
	if t.rows++; t.rows > totalledRows {
		return
	}
	if t.last == nil {
		t.last, t.sums, t.least = make([]float64, len(info.Columns)), make([]float64, len(info.Columns)), len(row)
	} else {
		t.least = min(t.least, t.filled)
	}
	t.line, t.filled = line, filled(row)
	for i := range info.Columns {
		c := &info.Columns[i]
		t.sums[i] += t.last[i]
		if t.last[i] = 0; (c.Type.numeric() || c.Type == "") && !c.empty(row) {
			text, _ := c.digits(row[c.cell])
			t.last[i], _ = strconv.ParseFloat(text, 64)
		}
	}
}

// found is the line of a row with totals, or 0. Of three rows nothing can be told: 3
// is 1 and 2, and the next number too.
func (t *totals) found() int {
	if t.rows < 4 || t.rows > totalledRows || t.filled >= t.least {
		return 0
	}
	for i, n := range t.last {
		if n != 0 && math.Abs(n-t.sums[i]) <= 1e-9*math.Abs(n) {
			return t.line
		}
	}
	return 0
}
