package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// Operators of arrays.
func init() {
	modify(
		&modifier{name: "$push", parse: parsePush, run: onArray(codeBadValue, runPush), makes: true},
		&modifier{name: "$addToSet", parse: parseAddToSet, run: onArray(codeBadValue, runAddToSet), makes: true},
		&modifier{name: "$pull", parse: parsePull, run: onArray(codeBadValue, runPull), strict: true},
		&modifier{name: "$pullAll", parse: parsePullAll, run: onArray(codeBadValue, runPullAll), strict: true},
		&modifier{name: "$pop", parse: parsePop, run: onArray(codeTypeMismatch, runPop), strict: true},
	)
}

// onArray makes an operator reject a field that exists and is not an array.
func onArray(code int32, run modification) modification {
	return func(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
		if old != nil && old.Kind() != doc.KindArray {
			return nil, c.at.failed(code, "the field is %s, not an array", old.Kind().Phrase())
		}
		return run(w, c, old)
	}
}

// push holds the values and the modifiers of a $push.
type push struct {
	values   []doc.Raw
	position int64
	placed   bool // it has a position
	most     int64
	cut      bool // it has a $slice
	sort     *Sort
}

func parsePush(_ *updateParser, c *change) error {
	p := &push{}
	c.extra = p
	each, ok := doc.Field(c.value, "$each")
	if !ok {
		p.values = []doc.Raw{c.value}
		return nil
	}
	if each.Kind() != doc.KindArray {
		return c.at.field("$each").bad(codeBadValue, "$each wants an array, not %s", each.Kind().Phrase())
	}
	p.values = items(each)
	for it := c.value.Iter(); it.Next(); {
		name := string(it.Key())
		at := c.at.field(name)
		switch name {
		case "$each":
		case "$position", "$slice":
			n, ok := wholeNumber(it.Value())
			if !ok {
				return at.bad(codeBadValue, "%s wants a whole number, not %s", name, show(it.Value()))
			}
			if name == "$slice" {
				p.most, p.cut = n, true
			} else {
				p.position, p.placed = n, true
			}
		case "$sort":
			var err error
			if p.sort, err = pushSort(at, it.Value()); err != nil {
				return err
			}
		default:
			return at.bad(codeBadValue, "$push has $each, $position, $slice and $sort only")
		}
	}
	return nil
}

// pushSort reads 1, -1 or a sort of documents.
func pushSort(at *queryPath, v doc.Raw) (*Sort, error) {
	direction := func(at *queryPath, v doc.Raw) (bool, error) {
		n, ok := wholeNumber(v)
		if !ok || n != 1 && n != -1 {
			return false, at.bad(codeBadValue, "the direction is 1 or -1, not %s", show(v))
		}
		return n < 0, nil
	}
	if v.Kind() != doc.KindMap {
		down, err := direction(at, v)
		return &Sort{keys: []sortKey{{down: down}}}, err
	}
	if v.Len() == 0 {
		return nil, at.bad(codeBadValue, "$sort needs at least one field")
	}
	s := &Sort{}
	for it := v.Iter(); it.Next(); {
		name := string(it.Key())
		down, err := direction(at.field(name), it.Value())
		if err != nil {
			return nil, err
		}
		names := strings.Split(name, ".")
		if slices.Contains(names, "") {
			return nil, at.field(name).bad(codeBadValue, "the path %q has an empty name", clip(name))
		}
		s.keys = append(s.keys, sortKey{path: path{names: names}, down: down})
	}
	return s, nil
}

func runPush(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	p, e := c.extra.(*push), &w.m.eval
	n := old.Len()
	at := n
	if p.placed && p.position >= 0 {
		at = int(min(p.position, int64(n)))
	} else if p.placed {
		at = int(max(0, p.position+int64(n)))
	}
	// The new array is old[:at], the values and old[at:], or those of them that lie
	// from first up to last.
	first, last := 0, n+len(p.values)
	if p.cut && p.most >= 0 {
		last = int(min(p.most, int64(last)))
	} else if p.cut {
		first = int(max(0, p.most+int64(last)))
	}
	if p.sort != nil {
		all := e.sorted(p.sort, slices.Insert(items(old), at, p.values...))
		return e.array(all[first:last]), nil
	}
	start := len(e.buf)
	e.buf = doc.AppendArrayHead(e.buf, last-first)
	e.buf = appendElements(e.buf, old, first, min(last, at))
	for _, v := range p.values[max(0, min(first-at, len(p.values))):max(0, min(last-at, len(p.values)))] {
		e.buf = append(e.buf, v...)
	}
	e.buf = appendElements(e.buf, old, max(at, first-len(p.values)), last-len(p.values))
	return e.since(start), nil
}

// appendElements appends an array's elements from one index up to another, without a
// head.
func appendElements(dst []byte, array doc.Raw, from, to int) []byte {
	if from >= to {
		return dst
	}
	it := array.Iter()
	start := skipValues(array, it.End(), from)
	if to == array.Len() {
		return append(dst, array[start:]...)
	}
	return append(dst, array[start:skipValues(array, start, to-from)]...)
}

// parseAddToSet takes $each only where it comes first; elsewhere it is a field.
func parseAddToSet(_ *updateParser, c *change) error {
	if firstName(c.value) != "$each" {
		c.extra = []doc.Raw{c.value}
		return nil
	}
	each, _ := doc.Field(c.value, "$each")
	switch {
	case each.Kind() != doc.KindArray:
		return c.at.field("$each").bad(codeTypeMismatch, "$each wants an array, not %s", each.Kind().Phrase())
	case c.value.Len() > 1:
		return c.at.bad(codeBadValue, "$addToSet has nothing beside $each")
	}
	c.extra = items(each)
	return nil
}

func runAddToSet(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	e := &w.m.eval
	// The keys are those of the new values: there may be far more old ones.
	missing := map[string]bool{}
	for _, v := range c.extra.([]doc.Raw) {
		missing[e.key(v)] = true
	}
	for it := old.Iter(); it.Next() && len(missing) > 0; {
		delete(missing, e.key(it.Value()))
	}
	if len(missing) == 0 && old != nil {
		return old, nil
	}
	start := len(e.buf)
	e.buf = doc.AppendArrayHead(e.buf, old.Len()+len(missing))
	e.buf = appendElements(e.buf, old, 0, old.Len())
	for _, v := range c.extra.([]doc.Raw) {
		if key := e.key(v); missing[key] {
			delete(missing, key)
			e.buf = append(e.buf, v...)
		}
	}
	return e.since(start), nil
}

// key is a string that equal values share.
func (e *evaluator) key(v doc.Raw) string {
	if mutant.On(mutant.UpdateSetBytes) {
		return string(v)
	}
	start := len(e.buf)
	v = e.collated(v)
	key := len(e.buf)
	e.buf = doc.AppendOrderedKey(e.buf, v)
	text := string(e.buf[key:])
	e.buf = e.buf[:start]
	return text
}

// condition selects the elements that $pull removes: those that match a filter, or equal a value.
type condition struct {
	root *node // nil: equal values
	maps bool  // the filter is one of documents; else of the field "", which is the value
}

// parsePull reads a value, operators that are put to each element, or a filter of
// documents.
func parsePull(b *updateParser, c *change) error {
	with := &condition{}
	c.extra = with
	v := c.value
	if v.Kind() != doc.KindMap && v.Kind() != doc.KindRegex {
		return nil
	}
	b.inner++
	defer func() { b.inner-- }()
	var err error
	switch name := firstName(v); {
	case v.Kind() == doc.KindRegex, isOperators(v, true) && !isLogical(name):
		with.root, err = b.field(c.at, "", v, 1)
	default:
		with.maps = true
		with.root, err = b.filter(c.at, v, 1)
	}
	return err
}

// isLogical reports whether an operator belongs at the top level of a filter, not among the operators of a field.
func isLogical(name string) bool {
	switch name {
	case "$and", "$or", "$nor", "$not", "$expr", "$where", "$jsonSchema", "$comment", "$alwaysTrue", "$alwaysFalse":
		return true
	}
	return false
}

func runPull(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	with := c.extra.(*condition)
	e := &w.m.eval
	var keep arrayBuilder
	for it := old.Iter(); it.Next(); {
		v := it.Value()
		gone := false
		switch {
		case with.root == nil:
			gone = e.order(v, c.value) == 0
		case !with.maps:
			gone, w.m.err = w.m.matchNamed(with.root, "", v)
		default:
			gone = v.Kind() == doc.KindMap && w.m.match(with.root, v)
		}
		if w.m.err != nil {
			return nil, w.m.err
		}
		if !gone {
			e.push(&keep, v)
		}
	}
	return keep.array(), nil
}

func parsePullAll(b *updateParser, c *change) error {
	if c.value.Kind() != doc.KindArray {
		return c.at.bad(codeBadValue, "$pullAll wants an array, not %s", c.value.Kind().Phrase())
	}
	values := items(c.value)
	for i := range values {
		values[i] = b.collated(values[i])
	}
	slices.SortFunc(values, doc.CompareOrdered)
	c.extra = values
	return nil
}

func runPullAll(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	e := &w.m.eval
	keep := slices.DeleteFunc(e.items(old), func(v doc.Raw) bool {
		_, gone := slices.BinarySearchFunc(c.extra.([]doc.Raw), e.collated(v), doc.CompareOrdered)
		return gone
	})
	return e.array(keep), nil
}

func parsePop(_ *updateParser, c *change) error {
	if n, ok := wholeNumber(c.value); !ok || n != 1 && n != -1 {
		return c.at.bad(codeFailedToParse, "$pop wants 1 for the last element or -1 for the first, not %s", show(c.value))
	}
	return nil
}

func runPop(w *updater, c *change, old doc.Raw) (doc.Raw, error) {
	if old.Len() == 0 {
		return old, nil
	}
	first, last := 0, old.Len()
	if which, _ := wholeNumber(c.value); which < 0 {
		first++
	} else {
		last--
	}
	e := &w.m.eval
	start := len(e.buf)
	e.buf = appendElements(doc.AppendArrayHead(e.buf, last-first), old, first, last)
	return e.since(start), nil
}
