package query

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/big"
	"slices"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/field"
)

// Incremental is a $group whose groups can lose documents as well as gain them. It is read only and safe for
// concurrent use.
type Incremental struct{ by *Grouping }

// ParseIncremental reads a $group that has only $sum, $count and $avg, and deterministic expressions.
func ParseIncremental(raw doc.Raw, opts Options) (*Incremental, error) {
	opts.Deterministic = true
	by, err := ParseGrouping(raw, opts)
	if err != nil {
		return nil, err
	}
	for _, a := range by.fields {
		if name := a.op.name; name != "$sum" && name != "$count" && name != "$avg" {
			return nil, a.at.notLive(name + " cannot be kept up to date (use $sum, $count or $avg)")
		}
	}
	if by.id.mayCollide() {
		by.opts.allowance.comparesText = true
	}
	return &Incremental{by}, nil
}

func (p *queryPath) notLive(text string) *Error {
	return &Error{Code: api.CodeNotLive, Path: p.String(), Text: text}
}

// GroupRow is what one document contributes to its group.
type GroupRow struct {
	Key    string  // equal for equal _ids, and in their order
	ID     doc.Raw // the group's _id
	values []addend
}

// Row evaluates a document. The result does not refer to it.
func (g *Incremental) Row(body doc.Raw, meta doc.Meta) (GroupRow, error) {
	m := newMatcher(body, meta, &g.by.opts)
	defer m.done()
	id, err := m.eval.run(g.by.id)
	if err != nil {
		return GroupRow{}, err
	}
	if nullish(id) {
		id = null
	}
	row := GroupRow{ID: bytes.Clone(id), values: make([]addend, len(g.by.fields))}
	row.Key = string(doc.AppendOrderedKey(nil, m.eval.collated(id)))
	for i, a := range g.by.fields {
		v, err := m.eval.run(a.of)
		if err != nil {
			return GroupRow{}, err
		}
		if n, ok := numberOf(v); ok {
			if a.op.name == "$avg" && n.width == widthLong { // as in sumTally
				n = number{width: widthFloat, f: float64(n.i)}
			}
			row.values[i] = addendOf(n)
		}
	}
	return row, m.eval.err
}

// scale is the type of a number and its exponent: binary for a double, decimal for a decimal. Numbers of one
// scale are added as integers, so nothing is rounded and their order does not matter.
type scale struct {
	width    width
	exponent int32
}

// The exponents of numbers that are not finite. Those of all others are nearer to zero.
const (
	exponentNaN              = 7000
	exponentInfinity         = 7001
	exponentNegativeInfinity = -7001
)

// addend is a number. coefficient is nil for a value that is none.
type addend struct {
	scale
	coefficient *big.Int
}

func addendOf(n number) addend {
	a := addend{scale{width: n.width}, new(big.Int)}
	switch {
	case n.width < widthFloat:
		a.coefficient.SetInt64(n.i)
	case n.width == widthDecimal && n.d.Form == apd.Finite:
		a.exponent = n.d.Exponent
		a.coefficient.Set(n.d.Coeff.MathBigInt())
		if n.d.Negative {
			a.coefficient.Neg(a.coefficient)
		}
	case math.IsNaN(n.float()):
		a.exponent = exponentNaN
	case math.IsInf(n.float(), 1):
		a.exponent = exponentInfinity
	case math.IsInf(n.float(), -1):
		a.exponent = exponentNegativeInfinity
	default:
		const mantissaBits = 53
		fraction, exponent := math.Frexp(n.f)
		a.exponent = int32(exponent - mantissaBits)
		a.coefficient.SetInt64(int64(math.Ldexp(fraction, mantissaBits)))
	}
	return a
}

// subtotal is the sum of the numbers of one scale.
type subtotal struct {
	count int64
	sum   big.Int
}

// GroupState is one group. It depends only on the rows that it has, not on those that it had. It is for
// one goroutine.
type GroupState struct {
	by     *Grouping
	ids    map[string]int64 // rows by the encoding of their _id: 1 and 1.0 are one group
	fields []map[scale]*subtotal
}

// NewGroup returns a group without rows.
func (g *Incremental) NewGroup() *GroupState {
	s := &GroupState{by: g.by, ids: map[string]int64{}, fields: make([]map[scale]*subtotal, len(g.by.fields))}
	for i := range s.fields {
		s.fields[i] = map[scale]*subtotal{}
	}
	return s
}

// Add adds a row with the group's key.
func (s *GroupState) Add(row GroupRow) { s.update(row, 1, (*big.Int).Add) }

// Remove removes a row that was added.
func (s *GroupState) Remove(row GroupRow) { s.update(row, -1, (*big.Int).Sub) }

func (s *GroupState) update(row GroupRow, count int64, op func(z, x, y *big.Int) *big.Int) {
	s.ids[string(row.ID)] += count
	if s.ids[string(row.ID)] == 0 {
		delete(s.ids, string(row.ID))
	}
	for i, a := range row.values {
		if a.coefficient == nil {
			continue
		}
		t := s.fields[i][a.scale]
		if t == nil {
			t = new(subtotal)
			s.fields[i][a.scale] = t
		}
		op(&t.sum, &t.sum, a.coefficient)
		if t.count += count; t.count == 0 {
			delete(s.fields[i], a.scale)
		}
	}
}

// Empty reports whether the group has no rows.
func (s *GroupState) Empty() bool { return len(s.ids) == 0 }

// Size is about how many bytes the group takes.
func (s *GroupState) Size() (size int) {
	for id := range s.ids {
		size += len(id) + 256
	}
	for _, subtotals := range s.fields {
		size += 192 + 80*len(subtotals)
	}
	return size
}

// Result returns the document of a group that is not empty, with the types that $group gives.
func (s *GroupState) Result() doc.Raw {
	m := newMatcher(doc.EmptyMap(), doc.Meta{}, &s.by.opts)
	defer m.done()
	out := doc.AppendString(doc.AppendMapHead(nil, 1+len(s.fields)), doc.FieldID)
	out = append(out, slices.Min(slices.Collect(maps.Keys(s.ids)))...) // as group.named chooses
	for i, a := range s.by.fields {
		tally := sumTally{total: totalOf(s.fields[i]), mean: a.op.name == "$avg"}
		out = tally.value(doc.AppendString(out, s.by.names[i]), &m.eval, a)
	}
	return out
}

// totalOf adds subtotals exactly, and rounds once for each type.
func totalOf(subtotals map[scale]*subtotal) total {
	const exactBits = 2300 // the range of doubles, and 2^64 of them
	var t total
	ints, floats := new(big.Int), new(big.Float).SetPrec(exactBits)
	var nonFinite []number
	count := 0
	for at, sub := range subtotals {
		count += int(sub.count)
		t.widest = max(t.widest, at.width)
		switch {
		case at.exponent >= exponentNaN || at.exponent <= exponentNegativeInfinity:
			n := number{width: at.width, f: math.Inf(int(at.exponent))}
			if at.exponent == exponentNaN {
				n.f = math.NaN()
			}
			n.d = floatDecimal(n.f, 1)
			nonFinite = append(nonFinite, n)
		case at.width == widthFloat:
			f := new(big.Float).SetInt(&sub.sum)
			floats.Add(floats, f.SetMantExp(f, int(at.exponent)))
		case at.width == widthDecimal:
			d := apd.NewWithBigInt(new(apd.BigInt).SetMathBigInt(&sub.sum), at.exponent)
			_, _ = apd.BaseContext.Add(&t.decimal, &t.decimal, d) // it does not round
		default:
			ints.Add(ints, &sub.sum)
		}
	}
	if ints.IsInt64() {
		t.ints = ints.Int64()
	} else {
		t.overflow = true
		floats.Add(floats, new(big.Float).SetInt(ints))
	}
	t.floats.high, _ = floats.Float64()
	if !math.IsInf(t.floats.high, 0) {
		t.floats.low, _ = floats.Sub(floats, big.NewFloat(t.floats.high)).Float64()
	}
	for _, n := range nonFinite {
		t.add(n)
	}
	t.count = count
	return t
}

// A stored group is
//
//	| version u8 = 1 | n | n × (_id, rows) | for each field: n | n × (width u8, exponent u32, count, negative u8, sum) |
//
// Counts are uvarints. An _id and a sum have their length in front.
const (
	groupStateVersion = 1
	maxSumBytes       = 32
)

// AppendState appends the group for LoadGroup. Groups with the same rows have the same bytes.
func (s *GroupState) AppendState(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, groupStateVersion), uint64(len(s.ids)))
	for _, id := range slices.Sorted(maps.Keys(s.ids)) {
		dst = binary.AppendUvarint(field.AppendBytes(dst, id), uint64(s.ids[id]))
	}
	order := func(a, b scale) int {
		return cmp.Or(cmp.Compare(a.width, b.width), cmp.Compare(a.exponent, b.exponent))
	}
	for _, subtotals := range s.fields {
		dst = binary.AppendUvarint(dst, uint64(len(subtotals)))
		for _, at := range slices.SortedFunc(maps.Keys(subtotals), order) {
			sub, negative := subtotals[at], byte(0)
			if sub.sum.Sign() < 0 {
				negative = 1
			}
			dst = binary.BigEndian.AppendUint32(append(dst, byte(at.width)), uint32(at.exponent))
			dst = append(binary.AppendUvarint(dst, uint64(sub.count)), negative)
			dst = field.AppendBytes(dst, sub.sum.Bytes())
		}
	}
	return dst
}

// LoadGroup reads what AppendState wrote for the same $group. Its errors are ErrNewer and ErrDamaged.
func (g *Incremental) LoadGroup(state []byte) (*GroupState, error) {
	s, r := g.NewGroup(), field.Reader{B: state}
	version := r.U8()
	if version > groupStateVersion {
		return nil, ErrNewer
	}
	valid := version != 0
	for range r.Count(2, len(state)) {
		id := string(r.Bytes(len(state)))
		s.ids[id] = int64(r.Uvarint())
	}
	for _, subtotals := range s.fields {
		for range r.Count(8, len(state)) {
			at := scale{width(r.U8()), int32(r.U32())}
			sub := &subtotal{count: int64(r.Uvarint())}
			negative := r.U8() == 1
			sub.sum.SetBytes(r.Bytes(maxSumBytes))
			if negative {
				sub.sum.Neg(&sub.sum)
			}
			subtotals[at] = sub
			valid = valid && at.width <= widthDecimal && at.exponent >= exponentNegativeInfinity && at.exponent <= exponentInfinity
		}
	}
	if r.End() != nil || !valid {
		return nil, fmt.Errorf("%w: the state of a group", ErrDamaged)
	}
	return s, nil
}
