package query

import (
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// updater applies operators to one document. It walks the list of changes and the
// document together, once, and writes the new document as it goes: what no path
// touches is copied in runs, unread.
//
//	paths       a.x   a.z   c
//	document  { a: { w: 1, x: 2 }, b: …, c: 3 }
//	                 copy  op  +op copy   op
type updater struct {
	*Update
	m        *matcher // of the document before the update
	before   doc.Raw
	position int  // the element of an array that a positional $ means; -1: none
	insert   bool // the document is new
	steps    int
	dst      []byte
}

// maxElementSteps is how many changes of elements $[] and $[name] may make in one
// document, times the paths that lead there.
const maxElementSteps = 50_000_000

// maxPadding is how many nulls may fill an array up to the index that is set.
const maxPadding = 1_500_000

func (w *updater) run() (doc.Raw, error) {
	list, err := w.list()
	if err != nil || len(list) == 0 {
		return w.before, err
	}
	w.dst = make([]byte, 0, len(w.before)+len(w.spec.Update)+64)
	_, err = w.fields(list, 0, w.before, false)
	return w.dst, err
}

// list is the changes for this document: a positional $ is an index, and a $rename
// that finds nothing is left out.
func (w *updater) list() ([]*change, error) {
	if !w.positional && !w.renames {
		return w.changes, nil
	}
	list := make([]*change, 0, len(w.changes))
	for _, c := range w.changes {
		if c.other != nil {
			moved, err := w.source(c)
			if err != nil {
				return nil, err
			}
			if moved == nil {
				continue
			}
			if c.op == renameTo {
				changed := *c
				changed.value = moved
				c = &changed
			}
		}
		if i := slices.IndexFunc(c.parts, func(p part) bool { return p.kind == partMatched }); i >= 0 {
			if w.position < 0 {
				return nil, c.at.failed(codeBadValue, "the filter did not match an element of an array, so a $ in a path means none")
			}
			changed := *c
			changed.parts = slices.Clone(c.parts)
			if mutant.On(mutant.UpdateFirst) {
				w.position = 0
			}
			changed.parts[i] = namedPart(itoa(w.position))
			c = &changed
		}
		list = append(list, c)
	}
	slices.SortStableFunc(list, comparePaths)
	return list, nil
}

// source is the value that a $rename moves, nil if there is none. c is either of its
// ends.
func (w *updater) source(c *change) (doc.Raw, error) {
	from := c.parts
	if c.op == renameTo {
		from = c.other
	}
	v := w.before
	var array []part // the path to one on the way
	for i, part := range from {
		var ok bool
		switch kind := v.Kind(); {
		case kind == doc.KindArray && part.index >= 0:
			array = from[:i]
			v, ok = doc.Element(v, part.index)
		case kind == doc.KindMap:
			v, ok = doc.Field(v, part.name)
		default:
			return nil, c.at.failed(codeNotViable, "%q is %s: there is no field %q in it", pathText(from[:i]), kind.Phrase(), clip(part.name))
		}
		if !ok {
			return nil, nil
		}
	}
	if array != nil {
		return nil, c.at.failed(codeBadValue, "%q is an array: $rename cannot take a value out of it", pathText(array))
	}
	return v, nil
}

// value appends the updated form of a value; old is nil if it does not exist. All changes in the list have its path
// before the part at. inArray is set if it lies in an array at any level. value reports whether a value exists
// afterwards; if not, dst is unchanged.
func (w *updater) value(list []*change, at int, old doc.Raw, inArray bool) (bool, error) {
	c := list[0]
	if at == len(c.parts) {
		if len(list) > 1 {
			return false, conflict(list[1], c)
		}
		return w.leaf(c, old, inArray)
	}
	// Either all paths continue with $[] or $[name], or none does. The parser cannot check paths that meet only
	// through placeholders.
	for _, other := range list[1:] {
		if other.parts[at].each() != c.parts[at].each() {
			return false, conflict(other, c)
		}
	}
	if c.parts[at].each() {
		return true, w.elements(list, at, old)
	}
	switch old.Kind() {
	case doc.KindInvalid: // none: a new map, if something is put into it
		before := len(w.dst)
		n, err := w.fields(list, at, doc.EmptyMap(), inArray)
		if n == 0 {
			w.dst = w.dst[:before]
		}
		return n > 0, err
	case doc.KindMap:
		_, err := w.fields(list, at, old, inArray)
		return true, err
	case doc.KindArray:
		return true, w.array(list, at, old)
	}
	w.dst = append(w.dst, old...)
	return true, w.blocked(list, at, old)
}

// blocked rejects changes whose path cannot continue below a value, unless they have no effect on a missing field. A
// $[] or $[name] always needs its array.
func (w *updater) blocked(list []*change, at int, old doc.Raw) error {
	for _, c := range list {
		if each := slices.IndexFunc(c.parts[at:], func(p part) bool { return p.each() }); each > 0 {
			return noArray(c, at+each)
		}
		if c.op == renameTo && old.Kind() == doc.KindArray {
			return intoArray(c)
		}
		if c.op.strict || w.makes(c) {
			return c.at.failed(codeNotViable, "%q is %s: there can be no field %q in it", pathText(c.parts[:at]), old.Kind().Phrase(), clip(c.parts[at].name))
		}
	}
	return nil
}

// makes reports whether a change creates a value that is missing.
func (w *updater) makes(c *change) bool { return c.op.makes && (w.insert || c.op != setOnInsert) }

// leaf appends the result of applying a change to the value at its path.
func (w *updater) leaf(c *change, old doc.Raw, inArray bool) (bool, error) {
	if old == nil && !w.makes(c) {
		return false, nil
	}
	if inArray && c.op == renameTo {
		return false, intoArray(c)
	}
	e := &w.m.eval
	before := e.mark()
	v, err := c.op.run(w, c, old)
	if !e.spend(stepWork + len(old) + len(c.value)) {
		err = e.err
	}
	if err != nil {
		return false, err
	}
	w.dst = append(w.dst, v...)
	e.repay()
	e.release(before)
	if len(w.dst) > doc.Form2.MaxBytes() {
		return false, c.at.tooLarge(len(w.dst))
	}
	return v != nil, nil
}

// conflict returns the error for a change whose path leads to the same value as another's.
func conflict(c, other *change) error {
	return c.at.failed(codeConflict, "in this document the update also changes %q", pathText(other.parts))
}

func intoArray(c *change) error {
	return c.at.failed(codeBadValue, "$rename cannot put a value into an array")
}

// step is the changes that lead through one field of a map, or one element of an
// array.
type step struct {
	part part
	list []*change
	met  bool // the field is there
}

// steps takes a list apart, by the names at a part of the paths.
func steps(buf []step, list []*change, at int) []step {
	for first := 0; first < len(list); {
		name := list[first].parts[at]
		end := first + 1
		for end < len(list) && list[end].parts[at].name == name.name {
			end++
		}
		buf = append(buf, step{part: name, list: list[first:end]})
		first = end
	}
	return buf
}

// few is up to how many steps are looked through one by one.
const few = 8

// fields appends an object with its changed fields, and returns its number of fields. Fields keep their order; new
// ones come last, in the order of the changes.
func (w *updater) fields(list []*change, at int, old doc.Raw, inArray bool) (int, error) {
	var space [few]step
	todo := steps(space[:0], list, at)
	var byName map[string]int
	if len(todo) > few {
		byName = make(map[string]int, len(todo))
		for i := range todo {
			byName[todo[i].part.name] = i
		}
	}
	find := func(name []byte) *step {
		if byName != nil {
			if i, ok := byName[string(name)]; ok {
				return &todo[i]
			}
			return nil
		}
		for i := range todo {
			if todo[i].part.name == string(name) {
				return &todo[i]
			}
		}
		return nil
	}
	head, n := len(w.dst), old.Len()
	it := old.Iter()
	copied := it.End() // old[:copied] is in dst, or was left out
	w.dst = append(w.dst, old[:copied]...)
	for left := len(todo); left > 0 && it.Next(); {
		s := find(it.Key())
		if s == nil {
			continue
		}
		s.met = true
		left--
		w.dst = append(w.dst, old[copied:it.Start()]...)
		copied = it.End()
		there, err := w.field(s, at, it.Value(), inArray)
		if err != nil {
			return 0, err
		}
		if !there {
			n--
		}
	}
	w.dst = append(w.dst, old[copied:]...)
	for i := range todo {
		if todo[i].met {
			continue
		}
		there, err := w.field(&todo[i], at, nil, inArray)
		if err != nil {
			return 0, err
		}
		if there {
			n++
		}
	}
	w.recount(head, old.Len(), n, doc.AppendMapHead)
	return n, nil
}

// field appends a field's name and what becomes of its value, or nothing.
func (w *updater) field(s *step, at int, old doc.Raw, inArray bool) (bool, error) {
	before := len(w.dst)
	w.dst = doc.AppendString(w.dst, s.part.name)
	there, err := w.value(s.list, at+1, old, inArray)
	if !there {
		w.dst = w.dst[:before]
	}
	return there, err
}

// recount corrects the head of a map or an array that was written for another count.
func (w *updater) recount(head, was, is int, appendHead func([]byte, int) []byte) {
	if was != is {
		var old, now [5]byte
		w.dst = slices.Replace(w.dst, head, head+len(appendHead(old[:0], was)), appendHead(now[:0], is)...)
	}
}

// array appends an array with its changed elements. One that is taken away leaves
// null, so that the others keep their indexes.
func (w *updater) array(list []*change, at int, old doc.Raw) error {
	var space [few]step
	todo := steps(space[:0], list, at)
	slices.SortStableFunc(todo, func(a, b step) int { return a.part.index - b.part.index })
	for len(todo) > 0 && todo[0].part.index < 0 {
		if err := w.blocked(todo[0].list, at, old); err != nil {
			return err
		}
		todo = todo[1:]
	}

	head, was := len(w.dst), old.Len()
	it := old.Iter()
	copied := it.End()
	w.dst = append(w.dst, old[:copied]...)
	n := 0 // elements that are in dst, or in old before copied
	for i, s := range todo {
		index := s.part.index
		if i > 0 && index == todo[i-1].part.index { // written differently: 1 and 01
			return conflict(s.list[0], todo[i-1].list[0])
		}
		if index >= was {
			break
		}
		for ; n <= index; n++ {
			it.Next()
		}
		w.dst = append(w.dst, old[copied:it.Start()]...)
		copied = it.End()
		there, err := w.value(s.list, at+1, it.Value(), true)
		if err != nil {
			return err
		}
		if !there {
			w.dst = append(w.dst, null...)
		}
	}
	w.dst = append(w.dst, old[copied:]...)
	n = was
	for _, s := range todo {
		index := s.part.index
		if index < was {
			continue
		}
		before := len(w.dst)
		for i := n; i < index && i <= n+maxPadding; i++ {
			w.dst = append(w.dst, null...)
		}
		there, err := w.value(s.list, at+1, nil, true)
		switch {
		case err != nil:
			return err
		case !there:
			w.dst = w.dst[:before]
			continue
		case index > n+maxPadding:
			return s.list[0].at.failed(codePadding, "index %d lies more than %d beyond the array's %d elements", index, maxPadding, n)
		}
		n = index + 1
	}
	w.recount(head, was, n, doc.AppendArrayHead)
	return nil
}

// elements appends an array whose elements are changed by $[] and $[name].
func (w *updater) elements(list []*change, at int, old doc.Raw) error {
	c := list[0]
	switch kind := old.Kind(); {
	case old == nil:
		return noArray(c, at)
	case kind != doc.KindArray:
		return c.at.failed(codeBadValue, "%q is %s, not an array whose elements could change", pathText(c.parts[:at]), kind.Phrase())
	}
	var space [few]step
	todo := steps(space[:0], list, at)
	w.dst = doc.AppendArrayHead(w.dst, old.Len())
	var meant []*change
	if w.steps += len(list) * old.Len(); w.steps > maxElementSteps {
		return c.at.failed(codeMemory, "the update takes more than %d steps for one document", maxElementSteps)
	}
	for it := old.Iter(); it.Next(); {
		meant = meant[:0]
		identifiers := 0
		for _, s := range todo {
			if s.part.filter != nil {
				ok, err := w.m.matchNamed(s.part.filter.root, s.part.filter.name, it.Value())
				if err != nil {
					return err
				}
				if !ok {
					continue
				}
			}
			meant = append(meant, s.list...)
			identifiers++
		}
		if identifiers == 0 {
			w.dst = append(w.dst, it.Value()...)
			continue
		}
		if identifiers > 1 {
			slices.SortStableFunc(meant, func(a, b *change) int { return compareParts(a.parts[at+1:], b.parts[at+1:]) })
		}
		there, err := w.value(meant, at+1, it.Value(), true)
		if err != nil {
			return err
		}
		if !there {
			w.dst = append(w.dst, null...)
		}
	}
	return nil
}

func noArray(c *change, at int) error {
	return c.at.failed(codeBadValue, "there is no array %q whose elements could change", pathText(c.parts[:at]))
}

// matchNamed reports whether a filter holds for a document whose only field is the given value.
func (m *matcher) matchNamed(n *node, name string, v doc.Raw) (bool, error) {
	start := len(m.eval.buf)
	m.eval.buf = append(doc.AppendString(doc.AppendMapHead(m.eval.buf, 1), name), v...)
	ok := m.match(n, m.eval.since(start))
	m.eval.buf = m.eval.buf[:start]
	return ok, m.failure()
}
