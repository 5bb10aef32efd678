package query

import (
	"math/bits"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Operators of single values.
var (
	setOnInsert = &modifier{name: "$setOnInsert", run: runSetOnInsert, makes: true}
	renameFrom  = &modifier{name: "$rename", parse: parseRename, run: runUnset}
	renameTo    = &modifier{name: "$rename", run: runRename, makes: true}
)

func init() {
	modify(
		&modifier{name: "$set", run: runSet, makes: true}, setOnInsert,
		&modifier{name: "$unset", run: runUnset}, renameFrom,
		&modifier{name: "$inc", parse: parseNumber, run: runInc, makes: true},
		&modifier{name: "$mul", parse: parseNumber, run: runMul, makes: true},
		&modifier{name: "$min", run: runMin, makes: true},
		&modifier{name: "$max", run: runMax, makes: true},
		&modifier{name: "$bit", parse: parseBit, run: runBit, makes: true},
		&modifier{name: "$currentDate", parse: parseCurrentDate, run: runSet, makes: true},
	)
}

func runSet(_ *updater, c *change, _ doc.Raw) (doc.Raw, error) { return c.value, nil }

func runUnset(*updater, *change, doc.Raw) (doc.Raw, error) { return nil, nil }

func runRename(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if old != nil && c.parts[0].name == doc.FieldID {
		return nil, c.at.failed(codeImmutable, "_id cannot change")
	}
	return c.value, nil
}

func runSetOnInsert(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if !w.insert {
		return old, nil
	}
	return c.value, nil
}

// parseRename splits a $rename into two changes: one removes the old field, and one sets the new one.
func parseRename(b *updateParser, c *change) error {
	text, ok := c.value.Str()
	if !ok {
		return c.at.bad(codeBadValue, "$rename wants the new path, a string, not %s", c.value.Kind().Phrase())
	}
	parts, err := b.path(c.at, text)
	if err != nil {
		return err
	}
	for _, list := range [][]part{c.parts, parts} {
		for i := range list {
			if list[i].kind != partName {
				return c.at.bad(codeBadValue, "the paths of $rename cannot have a %s", list[i].name)
			}
		}
	}
	to := &change{at: c.at, parts: parts, op: renameTo, other: c.parts}
	c.other = parts
	common := 0
	for common < min(len(parts), len(c.parts)) && parts[common].name == c.parts[common].name {
		common++
	}
	if common == min(len(parts), len(c.parts)) {
		return c.at.bad(codeBadValue, "$rename cannot move a field to itself, into itself or into its own place")
	}
	if parts[0].name[0] == '$' {
		return c.at.bad(codeDollarName, "the name of a document's field cannot begin with $")
	}
	b.out.renames = true
	b.out.changes = append(b.out.changes, to)
	return nil
}

func parseNumber(_ *updateParser, c *change) error {
	if !isNumber(c.value) {
		return c.at.bad(codeTypeMismatch, "%s wants a number, not %s", c.op.name, show(c.value))
	}
	return nil
}

// operands are the two numbers of $inc or $mul.
func operands(c *change, old doc.Raw) (a, b number, widest width, err error) {
	a, ok := numberOf(old)
	if !ok {
		return a, b, 0, c.at.failed(codeTypeMismatch, "the field is %s, not a number", old.Kind().Phrase())
	}
	b, _ = numberOf(c.value)
	return a, b, max(a.width, b.width), nil
}

func runInc(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if old == nil {
		return c.value, nil
	}
	a, b, widest, err := operands(c, old)
	if err != nil {
		return nil, err
	}
	e := &w.m.eval
	switch widest {
	case widthDecimal:
		var d apd.Decimal
		_, _ = decimals.Add(&d, a.decimal(), b.decimal())
		return e.decimal(&d, old), nil
	case widthFloat:
		return e.float(a.float() + b.float()), nil
	}
	sum := a.i + b.i
	if (sum > a.i) != (b.i > 0) && b.i != 0 && !mutant.On(mutant.UpdateWraps) {
		return nil, overflow(c)
	}
	return e.whole(sum, widest), nil
}

func runMul(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	e := &w.m.eval
	if old == nil { // it counts as 0 of the operand's type
		old = doc.AppendInt(nil, 0)
	}
	a, b, widest, err := operands(c, old)
	if err != nil {
		return nil, err
	}
	switch widest {
	case widthDecimal:
		var d apd.Decimal
		_, _ = decimals.Mul(&d, a.decimal(), b.decimal())
		return e.decimal(&d, old), nil
	case widthFloat:
		return e.float(a.float() * b.float()), nil
	}
	high, low := bits.Mul64(uint64(a.i), uint64(b.i))
	product := int64(low)
	// The unsigned product counts a number below 0 as 2^64 more than it is.
	if a.i < 0 {
		high -= uint64(b.i)
	}
	if b.i < 0 {
		high -= uint64(a.i)
	}
	if int64(high) != product>>63 {
		return nil, overflow(c)
	}
	return e.whole(product, widest), nil
}

// decimal is a result, or the old decimal if that is equal: 1.50 times 1.0 stays 1.50.
func (e *evaluator) decimal(d *apd.Decimal, old doc.Raw) doc.Raw {
	v := e.number(number{width: widthDecimal, d: d})
	if old.Kind() == doc.KindDecimal && doc.CompareOrdered(v, old) == 0 {
		return old
	}
	return v
}

func overflow(c *change) error {
	return c.at.failed(codeBadValue, "the result is beyond a 64-bit integer")
}

func runMin(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if old != nil && w.m.eval.order(c.value, old) >= 0 {
		return old, nil
	}
	return c.value, nil
}

func runMax(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if old != nil && w.m.eval.order(c.value, old) <= 0 {
		return old, nil
	}
	return c.value, nil
}

// parseBit reads {"and": 12, "or": 1}.
func parseBit(_ *updateParser, c *change) error {
	if c.value.Kind() != doc.KindMap || c.value.Len() == 0 {
		return c.at.bad(codeBadValue, `$bit wants a document such as {"and": 12}, not %s`, show(c.value))
	}
	for it := c.value.Iter(); it.Next(); {
		name := string(it.Key())
		at := c.at.field(name)
		switch {
		case name != "and" && name != "or" && name != "xor":
			return at.bad(codeBadValue, "$bit has and, or and xor only")
		case it.Value().Kind() != doc.KindInt:
			return at.bad(codeBadValue, "%s wants an int, not %s", name, it.Value().Kind().Phrase())
		}
	}
	return nil
}

func runBit(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if old != nil && old.Kind() != doc.KindInt {
		return nil, c.at.failed(codeBadValue, "the field is %s, not an int", old.Kind().Phrase())
	}
	n, _ := numberOf(old) // 0 if there is none
	for it := c.value.Iter(); it.Next(); {
		by, _ := numberOf(it.Value())
		n.width = max(n.width, by.width)
		switch string(it.Key()) {
		case "and":
			n.i &= by.i
		case "or":
			n.i |= by.i
		default:
			n.i ^= by.i
		}
	}
	return w.m.eval.whole(n.i, n.width), nil
}

// parseCurrentDate computes the time, which is the same for all documents.
func parseCurrentDate(b *updateParser, c *change) error {
	kind := "date"
	switch v := c.value; {
	case v.Kind() == doc.KindBool:
	case v.Kind() != doc.KindMap:
		return c.at.bad(codeBadValue, `$currentDate wants true or {"$type": "date"}, not %s`, show(v))
	default:
		for it := v.Iter(); it.Next(); {
			if name := string(it.Key()); name != "$type" {
				return c.at.field(name).bad(codeBadValue, "$currentDate has the option $type only")
			}
		}
		what, _ := doc.Field(v, "$type")
		if kind, _ = what.Str(); kind != "date" && kind != "timestamp" {
			return c.at.field("$type").bad(codeBadValue, `the type is "date" or "timestamp", not %s`, show(what))
		}
	}
	if b.Now.IsZero() {
		return c.at.bad(codeBadValue, "the time is not known here")
	}
	ms := b.Now.UnixMilli()
	if kind == "date" {
		c.value = doc.AppendMillis(nil, ms)
		return nil
	}
	// The counter has the scale of $$CLUSTER_TIME and of operation times, so that they can be compared.
	second := ms / 1000
	c.value = doc.AppendMongoTime(nil, doc.MongoTime{Seconds: uint32(second), Counter: uint32(ms-second*1000) << 16})
	return nil
}
