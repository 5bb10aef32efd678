package backtrack

import (
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/dlclark/regexp2/v2/syntax"
)

// Program is a compiled pattern. Its size follows the pattern's, because repetitions are counted, not unrolled.
// It is safe for concurrent use.
type Program struct {
	first     *instruction
	groups    int // with the whole match
	registers int // two for each group, then those of captures in progress and of loops
	scans     int // instructions with opScan
}

type opcode uint8

const (
	opMatch     opcode = iota // the end of the pattern, or of the body of opAtomic or opIfLook
	opFail                    // never matches
	opText                    // literal text
	opGreedy                  // from min to max characters of a class, as many as possible
	opPossess                 // opGreedy that gives none back
	opLazy                    // opGreedy that takes as few as possible
	opScan                    // an unbounded repetition of a class that remembers its outcome (scan.go)
	opGrapheme                // one extended grapheme cluster
	opAnchor                  // a position, named by anchor
	opEither                  // next, and after a failure other
	opOpen                    // a group begins
	opClose                   // a group ends
	opReference               // the text of a group
	opEnter                   // a loop begins
	opLoop                    // chooses between another iteration (other) and next
	opIterate                 // counts an iteration
	opAtomic                  // the first match of body
	opIfLook                  // next if body matches here, otherwise other
	opIfGroup                 // next if a group has matched, otherwise other
	opAdvance                 // if the match fails, no match begins at or before this position
)

type instruction struct {
	op                opcode
	backward          bool // in a lookbehind
	lazy              bool // of opLoop and opScan
	possessive        bool // of opScan
	caseless          bool // of opReference
	anchor            syntax.NodeType
	next, other, body *instruction
	class             class
	text              string
	min, max          int
	group, register   int
	excluded          byteSet // the instruction and its successors fail if the text goes on with one of these
}

// byteSet is a set of bytes.
type byteSet [4]uint64

func (s *byteSet) has(b byte) bool { return s[b/64]&(1<<(b%64)) != 0 }

func (s byteSet) intersect(o byteSet) byteSet {
	return byteSet{s[0] & o[0], s[1] & o[1], s[2] & o[2], s[3] & o[3]}
}
func (s byteSet) union(o byteSet) byteSet {
	return byteSet{s[0] | o[0], s[1] | o[1], s[2] | o[2], s[3] | o[3]}
}

var allBytes = byteSet{math.MaxUint64, math.MaxUint64, math.MaxUint64, math.MaxUint64}

// withExcluded computes excluded from that of the successors. It stays empty where they are not known yet, as
// within a loop.
func (in *instruction) withExcluded() *instruction {
	switch {
	case in.op == opIfLook:
		in.excluded = in.next.excluded.union(in.body.excluded).intersect(in.other.excluded)
	case in.op == opEither, in.op == opIfGroup, in.op == opLoop:
		in.excluded = in.next.excluded.intersect(in.other.excluded)
	case in.op == opOpen, in.op == opClose, in.op == opAnchor, in.op == opEnter, in.op == opIterate:
		in.excluded = in.next.excluded
	case in.op == opAtomic:
		in.excluded = in.body.excluded
	case in.backward:
	case in.op == opText:
		in.excluded = allBytes
		in.excluded[in.text[0]/64] &^= 1 << (in.text[0] % 64)
	case in.op == opGreedy, in.op == opPossess, in.op == opLazy, in.op == opScan:
		in.excluded = byteSet{^in.class.ascii[0], ^in.class.ascii[1]}
		if in.min == 0 {
			in.excluded = in.excluded.intersect(in.next.excluded)
		}
	}
	return in
}

// class is a set of characters.
type class struct {
	ascii   [2]uint64
	set     *syntax.CharSet // nil: the class is char, or everything else if negated
	char    rune
	negated bool
}

func newClass(n *syntax.RegexNode) class {
	c := class{set: n.Set, char: n.Ch, negated: n.IsNotoneFamily()}
	for r := range rune(utf8.RuneSelf) {
		if c.lookUp(r) {
			c.ascii[r/64] |= 1 << (r % 64)
		}
	}
	return c
}

func (c *class) has(r rune) bool {
	if r < utf8.RuneSelf {
		return c.ascii[r/64]&(1<<(r%64)) != 0
	}
	return c.lookUp(r)
}

func (c *class) lookUp(r rune) bool {
	if c.set != nil {
		return c.set.Contains(r)
	}
	return (r == c.char) != c.negated
}

var (
	matched = &instruction{op: opMatch}
	failed  = &instruction{op: opFail, excluded: allBytes}
)

// Compile compiles a pattern in the syntax of regexp2. A syntax error is a *syntax.Error.
func Compile(pattern string) (*Program, error) {
	tree, err := syntax.Parse(pattern, syntax.ParseOptions{})
	if err != nil {
		return nil, err
	}
	c := compiler{registers: 2 * tree.Captop, readsGroups: readsGroups(tree.Root)}
	first := c.compile(tree.Root.Children[0], matched) // the root is group 0
	if c.err != nil {
		return nil, c.err
	}
	return &Program{first: first, groups: tree.Captop, registers: c.registers, scans: c.scans}, nil
}

type compiler struct {
	registers   int
	scans       int
	readsGroups bool // the pattern has a backreference or a condition on a group
	inLoop      bool // the node is in a repeated group of the innermost atomic group or lookaround
	err         error
}

func (c *compiler) allocate(registers int) int {
	c.registers += registers
	return c.registers - registers
}

// compile returns the instructions that match a node, and then continue with next.
func (c *compiler) compile(n *syntax.RegexNode, next *instruction) *instruction {
	in := &instruction{next: next, backward: n.Options&syntax.RightToLeft != 0}
	switch n.T {
	case syntax.NtEmpty:
		return next
	case syntax.NtNothing:
		return failed
	case syntax.NtConcatenate, syntax.NtGroup: // the children of a lookbehind are reversed already
		for _, child := range slices.Backward(n.Children) {
			next = c.compile(child, next)
		}
		return next
	case syntax.NtAlternate:
		last := len(n.Children) - 1
		rest := c.compile(n.Children[last], next)
		for _, child := range slices.Backward(n.Children[:last]) {
			rest = &instruction{op: opEither, next: c.compile(child, next), other: rest}
			rest.withExcluded()
		}
		return rest
	case syntax.NtMulti:
		in.op, in.text = opText, string(n.Str)
	case syntax.NtOne, syntax.NtNotone, syntax.NtSet:
		in.op, in.class, in.min, in.max = opPossess, newClass(n), 1, 1
	case syntax.NtOneloop, syntax.NtNotoneloop, syntax.NtSetloop:
		in.op, in.class, in.min, in.max = opGreedy, newClass(n), n.M, n.N
	case syntax.NtOneloopatomic, syntax.NtNotoneloopatomic, syntax.NtSetloopatomic:
		in.op, in.class, in.min, in.max = opPossess, newClass(n), n.M, n.N
	case syntax.NtOnelazy, syntax.NtNotonelazy, syntax.NtSetlazy:
		in.op, in.class, in.min, in.max = opLazy, newClass(n), n.M, n.N
	case syntax.NtGrapheme:
		in.op = opGrapheme
	case syntax.NtBeginning, syntax.NtStart, syntax.NtEndZ, syntax.NtEnd:
		in.op, in.anchor = opAnchor, n.T
	case syntax.NtUpdateBumpalong:
		in.op = opAdvance
	case syntax.NtRef:
		in.op, in.group, in.caseless = opReference, n.M, n.Options&syntax.IgnoreCase != 0
	case syntax.NtCapture:
		in.op, in.group, in.register = opClose, n.M, c.allocate(1)
		in = &instruction{op: opOpen, register: in.register, next: c.compile(n.Children[0], in.withExcluded())}
	case syntax.NtLoop, syntax.NtLazyloop:
		in.op, in.lazy, in.min, in.max, in.register = opLoop, n.T == syntax.NtLazyloop, n.M, n.N, c.allocate(2)
		in.other = &instruction{op: opIterate, register: in.register, next: c.compileIn(n.Children[0], in, true)}
		in.other.withExcluded()
		in = &instruction{op: opEnter, register: in.register, next: in.withExcluded()}
	case syntax.NtAtomic:
		in.op, in.body = opAtomic, c.compileIn(n.Children[0], matched, false)
	case syntax.NtPosLook:
		in.op, in.body, in.other = opIfLook, c.compileIn(n.Children[0], matched, false), failed
	case syntax.NtNegLook:
		in.op, in.body, in.next, in.other = opIfLook, c.compileIn(n.Children[0], matched, false), failed, next
	case syntax.NtExprCond:
		in.op, in.body = opIfLook, c.compileIn(n.Children[0], matched, false)
		in.next, in.other = c.branches(n.Children[1:], next)
	case syntax.NtBackRefCond:
		in.op, in.group = opIfGroup, n.M
		in.next, in.other = c.branches(n.Children, next)
	default:
		c.err = fmt.Errorf("it has an unsupported construct (%d)", n.T)
	}
	c.useScan(in)
	return in.withExcluded()
}

// compileIn compiles the body of a loop, or of an atomic group or a lookaround.
func (c *compiler) compileIn(n *syntax.RegexNode, next *instruction, isLoop bool) *instruction {
	outer := c.inLoop
	c.inLoop = isLoop
	first := c.compile(n, next)
	c.inLoop = outer
	return first
}

// branches compiles those of a conditional group. The second is optional.
func (c *compiler) branches(both []*syntax.RegexNode, next *instruction) (yes, no *instruction) {
	if len(both) == 1 {
		return c.compile(both[0], next), next
	}
	return c.compile(both[0], next), c.compile(both[1], next)
}
