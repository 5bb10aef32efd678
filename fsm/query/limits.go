package query

import (
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// Limits of one evaluation: all expressions of a filter, a projection or a group for one document.
const (
	maxSteps = 20_000_000  // operators that are computed and elements that are made, in loops each time
	maxWork  = 128 << 20   // bytes of the values that are alive at once
	maxBuilt = maxWork / 2 // bytes of an array that is built element by element

	maxString = 16 << 20 // bytes that no string reaches
	// maxNesting is how deep $reduce may nest its value, as in MongoDB. Comparisons recurse.
	maxNesting = 200
)

// tiers bound the memory of all evaluations of the process. An evaluation that passes a tier's size
// waits for one of its slots, and keeps it until it has finished the document. Slots are taken in this
// order and their holders wait for nothing else, so there is no deadlock, and the load decides when an
// expression is computed but not its result. Together they have 6 × 16 + 2 × 128 MiB of values at most.
var tiers = [...]struct {
	above int
	slots chan struct{}
}{{1 << 20, make(chan struct{}, 8)}, {16 << 20, make(chan struct{}, 2)}}

// maxWait is how long an evaluation waits for a slot.
const maxWait = 10 * time.Second

// An evaluation counts its work in bytes read, and checks its context at intervals of about a millisecond.
const (
	stepWork = 256
	pollWork = 256 << 10
)

// meter counts the memory and the work of one evaluation. Its first error stays: functions that make
// values return null from then on, and evaluator.run reports the error.
type meter struct {
	ctx   context.Context // of the call in progress; nil: it cannot be cancelled
	err   error
	limit int // of memory, in bytes; 0: maxWork, and the tiers apply
	used  int // bytes of the values that were made and not released
	temp  int // bytes of used that the running operator needs until it returns
	tier  int // how many slots are held
	steps int
	work  int // since the context was checked
}

// errNotConstant ends the folding of a constant that is too large.
var errNotConstant = errors.New("query: too large for a constant")

// charge accounts for bytes that are about to be allocated. false: the evaluation has failed.
func (m *meter) charge(n int) bool {
	m.used += n
	return m.err == nil && (m.used <= tiers[0].above && m.limit == 0 || m.admit())
}

// borrow is charge for an operator's own working memory.
func (m *meter) borrow(n int) bool {
	m.temp += n
	return m.charge(n)
}

// repay releases what was borrowed.
func (m *meter) repay() { m.used, m.temp = m.used-m.temp, 0 }

func (m *meter) admit() bool {
	var top *queryPath
	switch {
	case m.limit > 0:
		if m.used > m.limit {
			m.err = errNotConstant
		}
		return m.err == nil
	case m.used > maxWork:
		m.err = top.failed(codeMemory, "the expression takes more than %d MiB for one document", maxWork>>20)
		return false
	}
	for ; m.tier < len(tiers) && m.used > tiers[m.tier].above; m.tier++ {
		var cancelled <-chan struct{}
		if m.ctx != nil {
			cancelled = m.ctx.Done()
		}
		select {
		case tiers[m.tier].slots <- struct{}{}:
		case <-cancelled:
			m.err = m.ctx.Err()
			return false
		case <-time.After(maxWait):
			m.err = top.failed(codeMemory, "other queries use the node's memory for large expressions (try again later)")
			return false
		}
	}
	return true
}

// leave gives the slots back.
func (m *meter) leave() {
	for m.ctx = nil; m.tier > 0; m.tier-- {
		<-tiers[m.tier-1].slots
	}
}

// spend accounts for reading bytes. false: the evaluation has failed.
func (m *meter) spend(n int) bool {
	if m.work += n; m.work > pollWork {
		m.poll()
	}
	return m.err == nil
}

// poll checks the context.
func (m *meter) poll() bool {
	if m.work = 0; m.err == nil && m.ctx != nil {
		m.err = m.ctx.Err()
	}
	return m.err == nil
}

// Values up to these sizes lie in evaluator.buf, and larger ones are allocated one by one. A loop reuses
// its part of buf, so only an array above smallValue can be recognized by its address.
const (
	keepBuffer = 64 << 10 // of all values; a larger buffer is not kept for the next document
	smallValue = 1 << 10  // of a value inside a loop
)

// headBytes is the largest head of an array, a map or a string.
const headBytes = 5

// alloc returns an empty slice with capacity for a value of up to n bytes, or nil if the evaluation has failed.
func (e *evaluator) alloc(n int) []byte {
	if !e.charge(n) {
		return nil
	}
	start := len(e.buf)
	if start+n > keepBuffer/2 || n > smallValue && e.loops > 0 {
		return make([]byte, 0, n)
	}
	if start+n > cap(e.buf) {
		e.buf = append(make([]byte, 0, 2*(start+n)), e.buf...)
	}
	e.buf = e.buf[:start+n]
	return e.buf[start : start : start+n]
}

// mark is the memory of an evaluation at one moment.
type mark struct{ buf, used int }

func (e *evaluator) mark() mark { return mark{len(e.buf), e.used} }

// release frees the values that were made since a mark. They stay readable until the next one is made.
func (e *evaluator) release(m mark) {
	if e.offsets != nil && (e.loops == 0 || e.used-m.used > tiers[0].above) {
		e.offsets = nil // they may be of released arrays
	}
	e.buf, e.used = e.buf[:m.buf], m.used
}

// arrayBuilder makes an array whose size is not known in advance.
type arrayBuilder struct {
	b []byte // headBytes reserved for the header, then the elements
	n int
}

// push appends an element; what is missing becomes null. false: the evaluation has failed.
func (e *evaluator) push(a *arrayBuilder, v doc.Raw) bool {
	v = orNull(v)
	if !e.charge(len(v)) {
		return false
	}
	if need := max(len(a.b), headBytes) + len(v); need > cap(a.b) {
		if need > maxBuilt {
			e.err = (*queryPath)(nil).failed(codeMemory, "the expression makes an array of more than %d MiB",
				maxBuilt>>20)
			return false
		}
		grown := make([]byte, max(len(a.b), headBytes), min(2*need+64, maxBuilt))
		copy(grown, a.b)
		a.b = grown
	}
	e.steps++
	a.b, a.n = append(a.b, v...), a.n+1
	return e.spend(stepWork/8 + len(v))
}

// array ends the building.
func (a *arrayBuilder) array() doc.Raw {
	if a.n == 0 {
		return emptyArray
	}
	var buf [headBytes]byte
	head := doc.AppendArrayHead(buf[:0], a.n)
	v := a.b[headBytes-len(head) : len(a.b) : len(a.b)]
	copy(v, head)
	return v
}

var emptyArray = doc.Raw(doc.AppendArrayHead(nil, 0))

// Bytes that an element takes in a slice of values, and with a key in a map.
const (
	itemBytes  = 24
	entryBytes = 96
)

// items are an array's elements, for the running operator; none if the evaluation has failed.
func (e *evaluator) items(v doc.Raw) []doc.Raw {
	if !e.borrow(itemBytes * v.Len()) {
		return nil
	}
	return items(v)
}
