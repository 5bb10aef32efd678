package query

import (
	"cmp"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

// evaluator computes expressions for one document. A missing value is nil. The values that it computes are valid
// until it is reset. Every allocation that can be large is charged to its meter first (limits.go).
type evaluator struct {
	meter
	m    *matcher // nil: there is no document, and none is needed
	now  time.Time
	buf  []byte    // has the small values
	args []doc.Raw // of the calls that are being computed
	vars []doc.Raw // by slot

	collator   *collation.Order // nil: strings compare by their bytes
	fewerSteps int              // Options.MaxSteps
	stored     bool             // Options.Stored

	// See element.go.
	loops   int // how many are running
	fields  map[*expr]doc.Raw
	offsets map[*byte][]int // by the array's first byte
}

func (e *evaluator) begin(m *matcher, opts *Options) {
	e.m, e.now, e.collator = m, opts.Now, opts.collator
	e.fewerSteps, e.stored = opts.MaxSteps, opts.Stored
	if cap(e.buf) > keepBuffer {
		e.buf = nil
	}
	e.buf, e.args, e.vars = e.buf[:0], e.args[:0], e.vars[:0]
	e.meter, e.loops, e.fields, e.offsets = meter{}, 0, nil, nil
}

func (e *evaluator) end() {
	if cap(e.args) > keepBuffer/itemBytes {
		e.args = nil
	}
	clear(e.args[:cap(e.args)])
	clear(e.vars[:cap(e.vars)])
	e.args, e.vars, e.fields, e.offsets = e.args[:0], e.vars[:0], nil, nil
	e.leave()
}

// since is the value that was appended to buf from an offset on.
func (e *evaluator) since(start int) doc.Raw { return e.buf[start:len(e.buf):len(e.buf)] }

func (e *evaluator) int(n int64) doc.Raw {
	start := len(e.buf)
	e.buf = doc.AppendInt(e.buf, n)
	return e.since(start)
}

func (e *evaluator) long(n int64) doc.Raw {
	start := len(e.buf)
	e.buf = doc.AppendLong(e.buf, n)
	return e.since(start)
}

func (e *evaluator) float(f float64) doc.Raw {
	start := len(e.buf)
	e.buf = doc.AppendFloat(e.buf, f)
	return e.since(start)
}

func (e *evaluator) string(s string) doc.Raw {
	out := e.alloc(headBytes + len(s))
	if out == nil {
		return null
	}
	return doc.AppendString(out, s)
}

func (e *evaluator) bool(b bool) doc.Raw {
	if b {
		return yes
	}
	return no
}

// array builds an array; a missing item becomes null.
func (e *evaluator) array(items []doc.Raw) doc.Raw {
	size := headBytes
	for _, v := range items {
		size += max(len(v), len(null))
	}
	out := e.alloc(size)
	if out == nil {
		return null
	}
	return appendArray(out, items)
}

func appendArray(dst []byte, items []doc.Raw) []byte {
	dst = doc.AppendArrayHead(dst, len(items))
	for _, v := range items {
		dst = append(dst, orNull(v)...)
	}
	return dst
}

// object builds an object; a missing value is omitted.
func (e *evaluator) object(names []string, values []doc.Raw) doc.Raw {
	n, size := 0, headBytes
	for i, v := range values {
		if v != nil {
			n, size = n+1, size+headBytes+len(names[i])+len(v)
		}
	}
	out := e.alloc(size)
	if out == nil {
		return null
	}
	out = doc.AppendMapHead(out, n)
	for i, v := range values {
		if v != nil {
			out = append(doc.AppendString(out, names[i]), v...)
		}
	}
	return out
}

// order is Compare with the query's collation. After a failure all values are equal, which ends a sort soon.
func (e *evaluator) order(a, b doc.Raw) int {
	if e.collator == nil {
		if !e.spend(stepWork/8 + min(len(a), len(b))) {
			return 0
		}
		return doc.CompareOrdered(a, b)
	}
	if !e.spend(stepWork + 16*(len(a)+len(b))) {
		return 0
	}
	defer e.release(e.mark())
	return doc.CompareOrdered(e.collated(a), e.collated(b))
}

// run computes a part of an expression.
func (e *evaluator) run(x *expr) (v doc.Raw, err error) {
	switch x.shape {
	case shapeValue:
		return x.value, nil
	case shapeField:
		v, err = e.field(x)
	case shapeVariable:
		if v = e.variable(x.slot); x.path.names != nil && e.spend(len(v)) {
			v, err = e.descend(v, x.path.names)
		}
	default:
		v, err = e.call(x)
	}
	if e.err != nil { // whatever else went wrong follows from it
		if bad, ok := e.err.(*Error); ok && bad.Path == "" {
			bad.Path = x.at.String()
		}
		return nil, e.err
	}
	return v, err
}

// call computes an operator, an array or a map.
func (e *evaluator) call(x *expr) (doc.Raw, error) {
	e.steps++
	if most := cmp.Or(e.fewerSteps, maxSteps); e.steps > most {
		return nil, x.at.failed(codeMemory, "the expression takes more than %d steps for one document", most)
	}
	if x.shape == shapeCall && x.op.lazy != nil {
		if !e.spend(stepWork * len(x.args)) {
			return nil, e.err
		}
		return x.op.lazy(e, x)
	}
	first, size := len(e.args), 0
	for i, arg := range x.args {
		var v doc.Raw
		if arg != nil {
			var err error
			if v, err = e.run(arg); err != nil {
				if e.err != nil || !x.decidedByNull(e.args[first:first+i]) {
					return nil, err
				}
				v, e.args = null, e.args[:first+i]
			}
		}
		e.args = append(e.args, v)
		size += len(v)
	}
	args := e.args[first:]
	if !e.spend(stepWork*(1+len(args)) + size) {
		return nil, e.err
	}
	if size > maxString {
		for _, arg := range args {
			if err := checkString(x, arg); err != nil {
				return nil, err
			}
		}
	}
	var v doc.Raw
	var err error
	switch x.shape {
	case shapeObject:
		v = e.object(x.names, args)
	case shapeArray:
		v = e.array(args)
	default:
		v, err = x.op.run(e, x, args)
		if e.repay(); err == nil {
			err = checkString(x, v)
		}
	}
	if size > keepBuffer {
		clear(args) // a loop may release them
	}
	e.args = e.args[:first]
	return v, err
}

// decidedByNull reports whether MongoDB stops at a null among the first arguments of a call. It does not evaluate
// the next argument then, so that one cannot fail.
func (x *expr) decidedByNull(first []doc.Raw) bool {
	if x.op == nil || len(first) == 0 {
		return false
	}
	switch x.op.name {
	case "$indexOfArray", "$indexOfBytes", "$indexOfCP", "$round", "$trunc", "$trim", "$ltrim", "$rtrim", "$dateTrunc",
		"$setField", "$unsetField":
		return nullish(first[0])
	case "$slice":
		return len(first) == 2 && anyNullish(first)
	case "$add", "$multiply", "$bitAnd", "$bitOr", "$bitXor", "$concat", "$concatArrays", "$setUnion", "$setIntersection",
		"$dateAdd", "$dateSubtract", "$dateDiff", "$dateFromParts":
		for i, v := range first {
			if x.args[i] != nil && nullish(v) {
				return true
			}
		}
	}
	return dateParts[x.op.name] != nil && nullish(first[0])
}

// checkString rejects a string that no document can hold.
func checkString(x *expr, v doc.Raw) error {
	if len(v) > maxString && v.Kind() == doc.KindString {
		if text, _ := v.Text(); len(text) >= maxString {
			return longString(x, len(text))
		}
	}
	return nil
}

func longString(x *expr, size int) error {
	return x.at.failed(16493, "a string has less than %d MiB, this one has %d bytes", maxString>>20, size)
}

// field is a field of the document.
func (e *evaluator) field(x *expr) (doc.Raw, error) {
	if e.m == nil {
		return nil, nil
	}
	if e.loops > 0 && len(e.m.body) > smallValue {
		return e.loopField(x)
	}
	return e.readField(x)
}

func (e *evaluator) readField(x *expr) (doc.Raw, error) {
	if !e.spend(len(e.m.body)) {
		return nil, e.err
	}
	names := x.path.names
	if x.path.kept == keptNothing {
		if len(names) == 1 { // as most are
			v, _ := doc.Field(e.m.body, names[0])
			return v, nil
		}
		return e.descend(e.m.body, names)
	}
	v, ok := e.m.kept(x.path.kept)
	if !ok {
		return nil, nil
	}
	out := e.alloc(len(v))
	if out == nil {
		return nil, e.err
	}
	v = append(out, v...)
	if len(names) == 1 {
		return v, nil
	}
	return e.below(v, names[1:])
}

func (e *evaluator) variable(slot int) doc.Raw {
	switch slot {
	case slotRoot:
		if e.m == nil {
			return nil
		}
		return e.m.document()
	case slotNow:
		return e.date(e.now.UnixMilli())
	case slotRemove:
		return nil
	}
	return e.vars[slot]
}

// descend follows names through maps, and through the maps in an array, whose
// values it collects.
func (e *evaluator) descend(v doc.Raw, names []string) (doc.Raw, error) {
	for i, name := range names {
		if v.Kind() != doc.KindMap {
			if i == 0 {
				return e.below(v, names)
			}
			return nil, nil
		}
		v, _ = doc.Field(v, name)
		if v.Kind() == doc.KindArray && i+1 < len(names) {
			return e.below(v, names[i+1:])
		}
	}
	return v, nil
}

// below follows names from a value that may be an array.
func (e *evaluator) below(v doc.Raw, names []string) (doc.Raw, error) {
	if v.Kind() == doc.KindMap {
		return e.descend(v, names)
	}
	if v.Kind() != doc.KindArray {
		return nil, nil
	}
	var out arrayBuilder
	for it := v.Iter(); it.Next(); {
		if it.Value().Kind() != doc.KindMap {
			continue
		}
		before := e.mark()
		found, err := e.descend(it.Value(), names)
		if err != nil {
			return nil, err
		}
		if e.release(before); found != nil && !e.push(&out, found) {
			return nil, e.err
		}
	}
	return out.array(), nil
}

func itoa(n int) string { return strconv.Itoa(n) }
