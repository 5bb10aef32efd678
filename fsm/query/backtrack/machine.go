package backtrack

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/dlclark/regexp2/v2/syntax"
)

// ErrLimit: the search needs more steps than it was given, or has too many alternatives open at once.
var ErrLimit = errors.New("backtrack: the search exceeds its limits")

const (
	// maxFrames bounds the stack to 6 MiB. An iteration of a group takes three frames or more.
	maxFrames = 1 << 18
	// keptFrames is the largest stack that is kept for another search.
	keptFrames = 1 << 10
	// charsPerStep is how many characters a repetition passes in one step.
	charsPerStep = 4
)

// frame is an alternative that is still to be tried, or the former value of a register.
type frame struct {
	in  *instruction // nil: restore the register n to pos
	pos int
	// n is, of an instruction that repeats a class, how many more characters it may give back or take.
	// It is 0 for a plain continuation.
	n int
}

// machine is the state of one search.
//
// Invariant: popping the stack down to an alternative gives the registers the values that they had when it was pushed.
type machine struct {
	text      string
	from      int // where the search began, for \G
	tried     int // no match begins at or before this position, once the current attempt has failed
	steps     int // left; negative: the search has failed
	registers []int
	stack     []frame
	scans     []scanned // by instruction.register of an opScan
}

var machines = sync.Pool{New: func() any { return new(machine) }}

// Find returns the first match at or after a byte offset: the start and end of the match and of each group, with -1
// for a group that took no part. It returns nil if there is no match. A step is one instruction, or a few characters.
func (p *Program) Find(text string, from, steps int) (offsets []int, err error) {
	m := machines.Get().(*machine)
	m.text, m.from, m.steps = text, from, steps
	m.registers = slices.Grow(m.registers[:0], p.registers)[:p.registers]
	for i := range m.registers {
		m.registers[i] = -1
	}
	m.scans = slices.Grow(m.scans[:0], p.scans)[:p.scans]
	for i := range m.scans {
		m.scans[i] = scanned{from: -1, to: -1}
	}
	if m.search(p.first) {
		offsets = slices.Clone(m.registers[:2*p.groups])
	}
	if m.steps < 0 {
		offsets, err = nil, ErrLimit
	}
	m.text, m.stack = "", m.stack[:0]
	if cap(m.stack) <= keptFrames {
		machines.Put(m)
	}
	return offsets, err
}

// search tries each start position.
func (m *machine) search(first *instruction) bool {
	anchored := first.op == opAnchor && (first.anchor == syntax.NtBeginning || first.anchor == syntax.NtStart)
	for start := m.from; m.steps >= 0; {
		if first.op == opText {
			skipped := strings.Index(m.text[start:], first.text)
			if skipped < 0 {
				return false
			}
			start += skipped
		}
		for !anchored && m.cannotMatch(first, start) {
			_, size := m.char(start, false)
			start += size
		}
		m.tried = start
		if end, ok := m.run(first, start); ok {
			m.registers[0], m.registers[1] = start, end
			return true
		}
		_, size := m.char(m.tried, false)
		if anchored || size == 0 {
			return false
		}
		start = m.tried + size
	}
	return false
}

// cannotMatch reports whether the next byte rules an instruction out.
func (m *machine) cannotMatch(in *instruction, pos int) bool {
	return pos < len(m.text) && in.excluded.has(m.text[pos])
}

// run executes instructions up to opMatch. After a failure the stack and the registers are as before. After a match
// the alternatives are dropped, and the frames that restore registers remain.
func (m *machine) run(in *instruction, pos int) (end int, ok bool) {
	base := len(m.stack)
	for in.op != opMatch {
		m.steps--
		if len(m.stack) > maxFrames {
			m.steps = -1
		}
		if m.steps < 0 {
			return 0, false
		}
		in, pos = m.execute(in, pos)
		if in == nil {
			in, pos = m.backtrack(base)
		}
		if in == nil {
			return 0, false
		}
	}
	m.steps -= len(m.stack) - base
	undo := slices.DeleteFunc(m.stack[base:], func(f frame) bool { return f.in != nil })
	m.stack = m.stack[:base+len(undo)]
	return pos, true
}

// execute returns where to continue after one instruction, or nil if it fails.
func (m *machine) execute(in *instruction, pos int) (*instruction, int) {
	ok := true
	switch in.op {
	case opFail:
		ok = false
	case opText:
		pos, ok = m.literal(in.text, pos, in.backward)
	case opGreedy, opPossess, opLazy:
		pos, ok = m.repeat(in, pos)
	case opScan:
		if end, found := m.scan(in, pos); found {
			return matched, end
		}
		ok = false
	case opGrapheme:
		pos, ok = m.grapheme(pos, in.backward)
	case opAnchor:
		ok = m.isAt(in.anchor, pos)
	case opEither:
		return m.either(in, pos), pos
	case opOpen:
		m.set(in.register, pos)
	case opClose:
		opened := m.registers[in.register]
		m.set(2*in.group, min(opened, pos))
		m.set(2*in.group+1, max(opened, pos))
	case opReference:
		pos, ok = m.reference(in, pos)
	case opEnter:
		m.set(in.register, 0)
		m.set(in.register+1, -1)
	case opLoop:
		return m.loop(in, pos), pos
	case opIterate:
		m.set(in.register, m.registers[in.register]+1)
		m.set(in.register+1, pos)
	case opAtomic:
		pos, ok = m.run(in.body, pos)
	case opIfLook:
		if _, found := m.run(in.body, pos); !found {
			return in.other, pos
		}
	case opIfGroup:
		if m.registers[2*in.group] < 0 {
			return in.other, pos
		}
	case opAdvance:
		m.tried = max(m.tried, pos)
	}
	if !ok {
		return nil, 0
	}
	return in.next, pos
}

// backtrack returns the latest alternative above base, or nil.
func (m *machine) backtrack(base int) (*instruction, int) {
	for len(m.stack) > base {
		f := m.stack[len(m.stack)-1]
		m.stack = m.stack[:len(m.stack)-1]
		if f.in == nil {
			m.registers[f.n] = f.pos
			continue
		}
		if f.n == 0 {
			return f.in, f.pos
		}
		takes := f.in.op == opLazy
		r, size := m.char(f.pos, f.in.backward == takes)
		if takes && (size == 0 || !f.in.class.has(r)) {
			continue
		}
		if f.n > 1 {
			m.stack = append(m.stack, frame{f.in, f.pos + size, f.n - 1})
		}
		return f.in.next, f.pos + size
	}
	return nil, 0
}

func (m *machine) set(register, value int) {
	m.stack = append(m.stack, frame{pos: m.registers[register], n: register})
	m.registers[register] = value
}

// either returns the first alternative that the next byte allows, or nil.
func (m *machine) either(in *instruction, pos int) *instruction {
	const skipsPerStep = 8
	skipped := 0
	for ; in.op == opEither && !m.cannotMatch(in, pos) && m.cannotMatch(in.next, pos); skipped++ {
		in = in.other
	}
	m.steps -= skipped / skipsPerStep
	switch {
	case m.cannotMatch(in, pos):
		return nil
	case in.op != opEither:
		return in
	case !m.cannotMatch(in.other, pos):
		m.stack = append(m.stack, frame{in: in.other, pos: pos})
	}
	return in.next
}

// loop chooses between another iteration and the rest of the pattern. An empty iteration is the last one.
func (m *machine) loop(in *instruction, pos int) *instruction {
	count, began := m.registers[in.register], m.registers[in.register+1]
	first, second := in.other, in.next
	switch {
	case count < in.min:
		return in.other
	case count >= in.max || began == pos:
		return in.next
	case in.lazy:
		first, second = second, first
	}
	m.stack = append(m.stack, frame{in: second, pos: pos})
	return first
}

// char returns the character after or before a position, and the distance to its other side. That is 0 at the
// ends of the text.
func (m *machine) char(pos int, backward bool) (r rune, distance int) {
	if backward {
		r, distance = utf8.DecodeLastRuneInString(m.text[:pos])
		return r, -distance
	}
	return utf8.DecodeRuneInString(m.text[pos:])
}

// repeat matches characters of a class, and leaves one frame for all other counts.
func (m *machine) repeat(in *instruction, pos int) (end int, ok bool) {
	wanted := in.max
	if in.op == opLazy {
		wanted = in.min
	}
	count := 0
	for ; count < wanted; count++ {
		r, size := m.char(pos, in.backward)
		if size == 0 || !in.class.has(r) {
			break
		}
		pos += size
	}
	m.steps -= count / charsPerStep
	switch {
	case count < in.min:
		return 0, false
	case in.op == opGreedy && count > in.min:
		m.stack = append(m.stack, frame{in, pos, count - in.min})
	case in.op == opLazy && count < in.max:
		m.stack = append(m.stack, frame{in, pos, in.max - count})
	}
	return pos, true
}

func (m *machine) literal(text string, pos int, backward bool) (end int, ok bool) {
	const bytesPerStep = 32
	m.steps -= len(text) / bytesPerStep
	if backward {
		return pos - len(text), strings.HasSuffix(m.text[:pos], text)
	}
	return pos + len(text), strings.HasPrefix(m.text[pos:], text)
}

func (m *machine) reference(in *instruction, pos int) (end int, ok bool) {
	from, to := m.registers[2*in.group], m.registers[2*in.group+1]
	switch {
	case from < 0:
		return 0, false
	case !in.caseless:
		return m.literal(m.text[from:to], pos, in.backward)
	case in.backward:
		from, to = to, from
	}
	for from != to {
		m.steps--
		want, wantSize := m.char(from, in.backward)
		got, size := m.char(pos, in.backward)
		if size == 0 || wantSize == 0 || !syntax.IsCaseEquivalent(want, got, 0) {
			return 0, false
		}
		from += wantSize
		pos += size
	}
	return pos, true
}

func (m *machine) isAt(anchor syntax.NodeType, pos int) bool {
	switch anchor {
	case syntax.NtBeginning:
		return pos == 0
	case syntax.NtStart:
		return pos == m.from
	case syntax.NtEndZ:
		return pos == len(m.text) || m.text[pos:] == "\n"
	}
	return pos == len(m.text)
}

// grapheme passes one grapheme cluster. The library reads a slice of characters, so it gets a window that grows
// until the cluster ends well inside it.
func (m *machine) grapheme(pos int, backward bool) (end int, ok bool) {
	var window []rune
	var ends []int // the position beyond each character of the window
	for size, at := 8, pos; ; size *= 2 {
		for len(window) < size {
			r, distance := m.char(at, backward)
			if distance == 0 {
				break
			}
			at += distance
			window, ends = append(window, r), append(ends, at)
		}
		if len(window) == 0 {
			return 0, false
		}
		m.steps -= len(window)
		length := clusterLength(window, backward)
		if length < size/2 {
			return ends[length-1], true
		}
	}
}

// clusterLength counts the characters of the first cluster of a window, which is in the order of reading.
func clusterLength(window []rune, backward bool) int {
	if !backward {
		return syntax.NextGraphemeClusterBoundary(window, 0)
	}
	text := slices.Clone(window)
	slices.Reverse(text)
	return len(text) - syntax.PreviousGraphemeClusterBoundary(text, len(text))
}
