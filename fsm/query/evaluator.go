package query

import (
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

// evaluator computes expressions for one document. A value that is missing is nil.
// Values that it makes lie in buf, and are good until the evaluator begins anew.
type evaluator struct {
	m    *matcher // nil: there is no document, and none is needed
	now  time.Time
	buf  []byte
	args []doc.Raw // of the calls that are being computed
	vars []doc.Raw // by slot

	steps    int
	collator *collation.Order // nil: strings compare by their bytes
}

// What an expression may take for one document.
const (
	maxSteps = 5_000_000 // parts that are computed, those of $map and the like each time
	maxWork  = 128 << 20 // bytes of all values that it makes on its way

	maxString = 16 << 20 // bytes that no string reaches
)

// keepBuffer is the largest buffer that is kept for the next document.
const keepBuffer = 64 << 10

func (e *evaluator) begin(m *matcher, opts *Options) {
	e.m, e.now, e.collator = m, opts.Now, opts.collator
	if cap(e.buf) > keepBuffer {
		e.buf = nil
	}
	e.buf, e.args, e.vars = e.buf[:0], e.args[:0], e.vars[:0]
	e.steps = 0
}

func (e *evaluator) end() {
	clear(e.args[:cap(e.args)])
	clear(e.vars[:cap(e.vars)])
	e.args, e.vars = e.args[:0], e.vars[:0]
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
	start := len(e.buf)
	e.buf = doc.AppendString(e.buf, s)
	return e.since(start)
}

func (e *evaluator) bool(b bool) doc.Raw {
	if b {
		return yes
	}
	return no
}

// array makes an array; what is missing becomes null.
func (e *evaluator) array(items []doc.Raw) doc.Raw {
	start := len(e.buf)
	e.buf = doc.AppendArrayHead(e.buf, len(items))
	for _, v := range items {
		if v == nil {
			v = null
		}
		e.buf = append(e.buf, v...)
	}
	return e.since(start)
}

// object makes a map; what is missing is left out.
func (e *evaluator) object(names []string, values []doc.Raw) doc.Raw {
	n := 0
	for _, v := range values {
		if v != nil {
			n++
		}
	}
	start := len(e.buf)
	e.buf = doc.AppendMapHead(e.buf, n)
	for i, v := range values {
		if v != nil {
			e.buf = append(doc.AppendString(e.buf, names[i]), v...)
		}
	}
	return e.since(start)
}

// run computes a part of an expression.
func (e *evaluator) run(x *expr) (doc.Raw, error) {
	switch x.shape {
	case shapeValue:
		return x.value, nil
	case shapeField:
		return e.field(x)
	case shapeVariable:
		v := e.variable(x.slot)
		if x.path.names == nil {
			return v, nil
		}
		return e.descend(v, x.path.names)
	}
	if e.steps++; e.steps > maxSteps {
		return nil, x.at.failed(codeMemory, "the expression takes more than %d steps for one document", maxSteps)
	}
	if x.shape == shapeCall && x.op.lazy != nil {
		return x.op.lazy(e, x)
	}
	first := len(e.args)
	size := len(e.buf)
	for _, arg := range x.args {
		var v doc.Raw
		if arg != nil {
			var err error
			if v, err = e.run(arg); err != nil {
				return nil, err
			}
		}
		e.args = append(e.args, v)
		size += len(v)
	}
	if size > maxWork {
		return nil, x.at.failed(codeMemory, "the expression takes more than %d MiB for one document", maxWork>>20)
	}
	args := e.args[first:]
	if size-len(e.buf) > maxString {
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
		if v, err = x.op.run(e, x, args); err == nil {
			err = checkString(x, v)
		}
	}
	e.args = e.args[:first]
	return v, err
}

// checkString refuses a string that no document can hold.
func checkString(x *expr, v doc.Raw) error {
	if len(v) > maxString && v.Kind() == doc.KindString {
		if text, _ := v.Text(); len(text) >= maxString {
			return x.at.failed(16493, "a string has less than %d MiB, this one has %d bytes", maxString>>20, len(text))
		}
	}
	return nil
}

// field is a field of the document.
func (e *evaluator) field(x *expr) (doc.Raw, error) {
	if e.m == nil {
		return nil, nil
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
	start := len(e.buf)
	e.buf = append(e.buf, v...)
	v = e.since(start)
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
		start := len(e.buf)
		e.buf = doc.AppendMillis(e.buf, e.now.UnixMilli())
		return e.since(start)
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
	first := len(e.args)
	for it := v.Iter(); it.Next(); {
		if it.Value().Kind() != doc.KindMap {
			continue
		}
		found, err := e.descend(it.Value(), names)
		if err != nil {
			return nil, err
		}
		if found != nil {
			e.args = append(e.args, found)
		}
	}
	out := e.array(e.args[first:])
	e.args = e.args[:first]
	return out, nil
}

func itoa(n int) string { return strconv.Itoa(n) }
