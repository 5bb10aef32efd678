package backtrack

import (
	"math"
	"slices"

	"github.com/dlclark/regexp2/v2/syntax"
)

// A search for (?=.*a)(?=.*b) or \w+(?=@) reaches its repetitions from every position of the text, and would try the
// same ends each time: the square of the text's length. If the rest of the pattern depends only on the position, one
// outcome holds for many starts. An opScan remembers the last one.

// scanned is the outcome of an opScan for each start from one position to another. All characters between them are
// of its class.
type scanned struct {
	from, to int
	found    bool // the rest of the pattern matches at to; otherwise it fails for these starts
}

// useScan turns a repetition into an opScan if its successors read no register: no group and no loop's counter.
func (c *compiler) useScan(in *instruction) {
	repeats := in.op == opGreedy || in.op == opPossess || in.op == opLazy
	if !repeats || in.max != math.MaxInt32 || in.backward || c.inLoop || c.readsGroups {
		return
	}
	in.lazy, in.possessive = in.op == opLazy, in.op == opPossess
	in.op, in.register = opScan, c.scans
	c.scans++
}

func readsGroups(n *syntax.RegexNode) bool {
	return n.T == syntax.NtRef || n.T == syntax.NtBackRefCond || slices.ContainsFunc(n.Children, readsGroups)
}

// scan matches an opScan and the rest of its pattern, as run does.
func (m *machine) scan(in *instruction, pos int) (end int, ok bool) {
	start, count := m.pass(in, pos, in.min, -1)
	if count < in.min {
		return 0, false
	}
	last := &m.scans[in.register]
	if start < last.from || start > last.to {
		if in.lazy {
			return m.scanLazily(in, start, last)
		}
		return m.scanGreedily(in, start, last)
	}
	return m.recall(in, last)
}

// recall repeats an outcome. The successors run again to set their groups.
func (m *machine) recall(in *instruction, last *scanned) (end int, ok bool) {
	if !last.found {
		return 0, false
	}
	return m.run(in.next, last.to)
}

func (m *machine) scanGreedily(in *instruction, start int, last *scanned) (end int, ok bool) {
	limit, _ := m.pass(in, start, math.MaxInt, last.from)
	at := limit
	if limit == last.from { // the longer matches have been tried
		last.from = start
		if last.found || in.possessive {
			return m.recall(in, last)
		}
		limit = last.to
	}
	for m.steps >= 0 {
		if end, ok = m.try(in, at); ok {
			*last = scanned{start, at, true}
			return end, true
		}
		if at <= start || in.possessive {
			break
		}
		_, size := m.char(at, true)
		at += size
	}
	*last = scanned{start, limit, false}
	return 0, false
}

func (m *machine) scanLazily(in *instruction, start int, last *scanned) (end int, ok bool) {
	for at := start; m.steps >= 0; {
		if at == last.from { // the longer matches have been tried
			last.from = start
			return m.recall(in, last)
		}
		end, ok = m.try(in, at)
		next, count := m.pass(in, at, 1, -1)
		if ok || count == 0 {
			*last = scanned{start, at, ok}
			return end, ok
		}
		at = next
	}
	return 0, false
}

// try runs the successors of an opScan at a position.
func (m *machine) try(in *instruction, pos int) (end int, ok bool) {
	m.steps--
	if m.cannotMatch(in.next, pos) {
		return 0, false
	}
	return m.run(in.next, pos)
}

// pass moves over up to most characters of an instruction's class. It stops at the position until.
func (m *machine) pass(in *instruction, pos, most, until int) (end, count int) {
	for ; count < most && pos != until; count++ {
		r, size := m.char(pos, false)
		if size == 0 || !in.class.has(r) {
			break
		}
		pos += size
	}
	m.steps -= count / charsPerStep
	return pos, count
}
