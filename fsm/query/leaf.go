package query

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// list is the operand of $in.
type list struct {
	values   []doc.Raw // in the order of Compare
	patterns []*pattern
	hasNull  bool
}

func (p *parser) in(at *queryPath, where path, name string, v doc.Raw) (*node, error) {
	if v.Kind() != doc.KindArray {
		return nil, at.bad(codeBadValue, "%s wants an array, not %s", name, v.Kind().Phrase())
	}
	if p.values += v.Len(); p.values > maxValues {
		return nil, at.bad(codeBadValue, "the lists of the query have more than %d values", maxValues)
	}
	size := valueBytes * v.Len()
	if where.isTime() { // a second list, with a date beside each value
		size *= 4
	}
	if p.collator != nil {
		size += collationGrowth * len(v)
	}
	if err := p.allowance.charge(at, size); err != nil {
		return nil, err
	}
	l := &list{values: make([]doc.Raw, 0, v.Len())}
	for it, i := v.Iter(), 0; it.Next(); i++ {
		v := it.Value()
		switch kind := v.Kind(); {
		case isOperators(v, false):
			return nil, at.element(i).bad(codeBadValue, "%s takes values, not operators such as %s", name, firstName(v))
		case kind == doc.KindUndefined:
			return nil, at.element(i).bad(codeBadValue, "nothing can be compared with undefined")
		case kind == doc.KindRegex:
			if err := p.enter(at, 0); err != nil {
				return nil, err
			}
			n, err := p.regex(at.element(i), where, v, nil)
			if err != nil {
				return nil, err
			}
			l.patterns = append(l.patterns, n.re)
		default:
			l.hasNull = l.hasNull || kind == doc.KindNull
			l.values = append(l.values, p.collated(v))
			p.noteText(containsText(v))
		}
	}
	slices.SortFunc(l.values, doc.CompareOrdered)
	l.values = slices.CompactFunc(l.values, doc.Raw.Equal)
	return withDates(&node{op: opIn, path: where, list: l}, v), nil
}

func (l *list) has(m *matcher, v doc.Raw) bool {
	if v == nil {
		return l.hasNull
	}
	if _, ok := slices.BinarySearchFunc(l.values, m.eval.collated(v), doc.CompareOrdered); ok {
		return true
	}
	for _, re := range l.patterns {
		if m.eval.poll() && re.matchesValue(m, v) {
			return true
		}
	}
	return false
}

// typeNames are what $type and $convert take, with MongoDB's numbers.
var typeNames = []struct {
	name   string
	number int64
	kind   doc.Kind
}{
	{"double", 1, doc.KindFloat}, {"string", 2, doc.KindString}, {"object", 3, doc.KindMap}, {"array", 4, doc.KindArray},
	{"binData", 5, doc.KindBytes}, {"undefined", 6, doc.KindUndefined}, {"objectId", 7, doc.KindObjectID}, {"bool", 8, doc.KindBool},
	{"date", 9, doc.KindTime}, {"null", 10, doc.KindNull}, {"regex", 11, doc.KindRegex}, {"dbPointer", 12, doc.KindDBPointer},
	{"javascript", 13, doc.KindCode}, {"symbol", 14, doc.KindSymbol}, {"javascriptWithScope", 15, doc.KindCode}, {"int", 16, doc.KindInt},
	{"timestamp", 17, doc.KindMongoTime}, {"long", 18, doc.KindInt}, {"decimal", 19, doc.KindDecimal}, {"minKey", -1, doc.KindMinKey}, {"maxKey", 127, doc.KindMaxKey},
}

// typeOf returns the index of a value's type in typeNames.
func typeOf(v doc.Raw) int {
	kind := v.Kind()
	for i := range typeNames {
		if typeNames[i].kind != kind {
			continue
		}
		switch {
		case kind == doc.KindInt && v.IntBits() == 64:
			return i + 2 // long
		case kind == doc.KindCode && scoped(v):
			return i + 2
		}
		return i
	}
	if kind == doc.KindBinary {
		return 4
	}
	return -1
}

func scoped(v doc.Raw) bool {
	var c doc.Code
	return v.Decode(&c) == nil && c.Scope != nil
}

// typeName is the name that $type has for a value's type.
func typeName(v doc.Raw) string {
	if i := typeOf(v); i >= 0 {
		return typeNames[i].name
	}
	return "missing"
}

// typeBit is the bit of a value's type in a node's types.
func typeBit(v doc.Raw) uint32 {
	if i := typeOf(v); i >= 0 {
		return 1 << i
	}
	return 0
}

const numberTypes = 1<<0 | 1<<15 | 1<<17 | 1<<18

func (p *parser) types(at *queryPath, v doc.Raw) (uint32, error) {
	if v.Kind() != doc.KindArray {
		return oneType(at, v)
	}
	if v.Len() == 0 {
		return 0, at.bad(codeFailedToParse, "$type wants at least one type")
	}
	var all uint32
	for it, i := v.Iter(), 0; it.Next(); i++ {
		bit, err := oneType(at.element(i), it.Value())
		if err != nil {
			return 0, err
		}
		all |= bit
	}
	return all, nil
}

func oneType(at *queryPath, v doc.Raw) (uint32, error) {
	if name, ok := v.Str(); ok {
		if name == "number" {
			return numberTypes, nil
		}
		for i := range typeNames {
			if typeNames[i].name == name {
				return 1 << i, nil
			}
		}
		return 0, at.bad(codeBadValue, "%q is no type: expected one such as string, number, date or objectId", name)
	}
	if !isNumber(v) {
		return 0, at.bad(codeTypeMismatch, "a type is named by a string or a number, not by %s", v.Kind().Phrase())
	}
	number, ok := wholeNumber(v)
	for i := range typeNames {
		if ok && typeNames[i].number == number {
			return 1 << i, nil
		}
	}
	return 0, at.bad(codeBadValue, "%s is the number of no type", show(v))
}

// bitMask is the operand of the bit operators.
type bitMask struct {
	mask      uint64 // of the bits 0 to 63
	positions []int  // in ascending order, each once
}

func (p *parser) bits(at *queryPath, where path, op op, name string, v doc.Raw) (*node, error) {
	mask := &bitMask{}
	_, data, isBytes := v.Binary()
	switch {
	case v.Kind() == doc.KindArray:
		for it, i := v.Iter(), 0; it.Next(); i++ {
			if err := p.enter(at, 0); err != nil {
				return nil, err
			}
			n, ok := wholeNumber(it.Value())
			if !ok || n < 0 || n > 1<<31-1 {
				return nil, at.element(i).bad(codeBadValue, "a bit's position is a whole number from 0 to 2147483647, not %s", show(it.Value()))
			}
			mask.positions = append(mask.positions, int(n))
		}
	case isBytes:
		if len(data) > maxNodes/8 {
			return nil, at.bad(codeBadValue, "a mask has at most %d bytes", maxNodes/8)
		}
		for i := range len(data) * 8 {
			if data[i/8]>>(i%8)&1 == 1 {
				mask.positions = append(mask.positions, i)
			}
		}
	case isNumber(v):
		n, ok := wholeNumber(v)
		if !ok || n < 0 {
			return nil, at.bad(codeFailedToParse, "a mask is a whole number from 0 to 9223372036854775807, not %s", show(v))
		}
		for i := range 63 {
			if n>>i&1 == 1 {
				mask.positions = append(mask.positions, i)
			}
		}
	default:
		return nil, at.bad(codeBadValue, "%s wants a number, bytes, or an array of positions, not %s", name, v.Kind().Phrase())
	}
	slices.Sort(mask.positions)
	mask.positions = slices.Compact(mask.positions)
	for _, i := range mask.positions {
		if i < 64 {
			mask.mask |= 1 << i
		}
	}
	return &node{op: op, path: where, bits: mask}, nil
}

func (b *bitMask) test(op op, v doc.Raw) bool {
	var set, clear bool // one of the bits is
	if _, data, ok := v.Binary(); ok {
		for _, i := range b.positions {
			if i/8 < len(data) && data[i/8]>>(i%8)&1 == 1 {
				set = true
			} else {
				clear = true
			}
		}
	} else {
		n, ok := wholeNumber(v)
		if !ok {
			return false
		}
		set = uint64(n)&b.mask != 0
		clear = uint64(n)&b.mask != b.mask
		if k := len(b.positions); k > 0 && b.positions[k-1] > 63 { // the sign goes on for ever
			set = set || n < 0
			clear = clear || n >= 0
		}
	}
	switch op {
	case opBitsAllSet:
		return !clear
	case opBitsAllClear:
		return !set
	case opBitsAnySet:
		return set
	default:
		return clear
	}
}
