package update

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn/hlc"
)

// Apply returns the updated body. A nil body means an upsert of a document that does not exist yet, to which
// $setOnInsert applies. The body must be canonical and of the update's form or an earlier one, and so is the result.
// now is the time that $currentDate writes. lim bounds the result, even if the update shrinks a document that is
// already too large.
//
// The result shares no memory with body or with the update.
func (u *Update) Apply(body doc.Raw, now hlc.Timestamp, lim doc.Limits) (doc.Raw, error) {
	if lim.MaxBytes <= 0 {
		lim.MaxBytes = u.form.MaxBytes()
	}
	if lim.MaxDepth <= 0 {
		lim.MaxDepth = u.form.MaxDepth()
	}
	a := applier{u: u, now: now, maxDepth: lim.MaxDepth, insert: body == nil}
	if body == nil {
		body = doc.EmptyMap()
	}
	if body.Kind() != doc.KindMap {
		return nil, &Error{Code: api.CodeUpdateFailed, Text: "the stored document is not a map"}
	}
	a.body = body
	size := len(body) + 64
	for i := range u.actions {
		size += len(u.actions[i].path) + len(u.actions[i].value)
	}
	a.dst = make([]byte, 0, size)
	if len(u.actions) == 0 {
		a.dst = append(a.dst, body...)
	} else if err := a.mapping(0, len(u.actions), 0, body, 1, false); err != nil {
		return nil, err
	}
	if len(a.dst) > lim.MaxBytes {
		return nil, &Error{Code: api.CodeDocumentTooLarge,
			Text: fmt.Sprintf("the document would have %d bytes, the limit is %d", len(a.dst), lim.MaxBytes)}
	}
	return a.dst, nil
}

// applier holds the state of one Apply. Its recursion is bounded by the length of the update's paths.
type applier struct {
	u        *Update
	body     doc.Raw // before the update
	now      hlc.Timestamp
	maxDepth int
	insert   bool
	dst      []byte             // the new document so far
	moved    map[string]doc.Raw // with many $renames, their values by old path; nil: the value is in an array
}

func (a *applier) fail(act *action, format string, args ...any) error {
	return &Error{Code: api.CodeUpdateFailed, Op: act.op.String(), Path: shown(act.path), Text: fmt.Sprintf(format, args...)}
}

// name returns the component of a path that begins at off.
func name(path []byte, off int) []byte {
	if dot := bytes.IndexByte(path[off:], '.'); dot >= 0 {
		return path[off : off+dot]
	}
	return path[off:]
}

// group returns the end of the run of actions, from lo on, that share the component at off.
func (a *applier) group(lo, hi, off int, name []byte) int {
	i := lo + 1
	for i < hi {
		p := a.u.actions[i].path
		if end := off + len(name); len(p) < end || string(p[off:end]) != string(name) || len(p) > end && p[end] != '.' {
			break
		}
		i++
	}
	return i
}

// value writes the updated form of a value. The paths of all actions lo..hi have the value's path before off. old is
// empty if the value does not exist. depth is the number of enclosing objects and arrays, and inArray is set if any
// of them is an array. value reports whether a value exists afterwards; if not, dst is unchanged.
func (a *applier) value(lo, hi, off int, old doc.Raw, depth int, inArray bool) (bool, error) {
	act := &a.u.actions[lo]
	if off > len(act.path) {
		return a.leaf(act, old, depth, inArray)
	}
	switch old.Kind() {
	case doc.KindMap:
		return true, a.mapping(lo, hi, off, old, depth+1, inArray)
	case doc.KindArray:
		return true, a.array(lo, hi, off, old, depth+1)
	}
	if len(old) == 0 {
		return a.create(lo, hi, off, depth+1, inArray)
	}
	for i := lo; i < hi; i++ {
		act := &a.u.actions[i]
		if creates, err := a.creates(act); err != nil {
			return false, err
		} else if creates {
			return false, a.fail(act, "cannot make the field %s: %s is %s, not a map",
				quote(string(name(act.path, off))), quote(shown(act.path[:off-1])), old.Kind().Phrase())
		}
	}
	a.dst = append(a.dst, old...)
	return true, nil
}

// creates reports whether an action creates a value that is missing.
func (a *applier) creates(act *action) (bool, error) {
	switch act.op {
	case opUnset, opPop, opPull, opRenameFrom:
		return false, nil
	case opSetOnInsert:
		return a.insert, nil
	case opRenameTo:
		_, ok, err := a.renamed(act)
		return ok, err
	}
	return true, nil
}

// create writes a new object for actions whose path leads through a missing field.
func (a *applier) create(lo, hi, off, depth int, inArray bool) (bool, error) {
	head := len(a.dst)
	// No old field is in the way, so both forms have the new ones in the order of the actions.
	if err := a.sorted(lo, hi, off, emptyMap, depth, inArray); err != nil {
		return false, err
	}
	if emptyMap.Equal(a.dst[head:]) {
		a.dst = a.dst[:head]
		return false, nil
	}
	return true, nil // the depth was checked where a value was written
}

var emptyMap = doc.EmptyMap()

func (a *applier) tooDeep(act *action) error {
	return &Error{Code: api.CodeTooDeep, Op: act.op.String(), Path: shown(act.path),
		Text: fmt.Sprintf("arrays and maps would be nested deeper than %d", a.maxDepth)}
}

// setHead corrects the count in the header of the object or array that begins at head.
func (a *applier) setHead(head, was, is int, isMap bool) {
	if was == is {
		return
	}
	var buf [5]byte
	size := len(doc.AppendArrayHead(buf[:0], was)) // that of a map has as many bytes
	h := doc.AppendArrayHead(buf[:0], is)
	if isMap {
		h = doc.AppendMapHead(buf[:0], is)
	}
	a.dst = slices.Replace(a.dst, head, head+size, h...)
}

// field is a run of actions on one field of an object.
type field struct {
	name   []byte
	lo, hi int
	exists bool // the object has the field
}

// fields appends the fields of an object that the actions lo..hi change, sorted by name.
func (a *applier) fields(buf []field, lo, hi, off int) []field {
	for lo < hi {
		part := name(a.u.actions[lo].path, off)
		next := a.group(lo, hi, off, part)
		buf = append(buf, field{name: part, lo: lo, hi: next})
		lo = next
	}
	return buf
}

// few is the number of fields up to which a linear search is used.
const few = 8

func find(fields []field, name []byte) (int, bool) {
	if len(fields) > few {
		return slices.BinarySearchFunc(fields, name, func(f field, name []byte) int { return compareName(f.name, name) })
	}
	for i := range fields {
		if string(fields[i].name) == string(name) {
			return i, true
		}
	}
	return 0, false
}

// writeField writes the updated form of a field. old is empty if the field does not exist. It returns the change in
// the object's number of fields.
func (a *applier) writeField(f field, off int, old doc.Raw, depth int, inArray bool) (added int, err error) {
	before := len(a.dst)
	a.dst = doc.AppendText(a.dst, f.name)
	present, err := a.value(f.lo, f.hi, off+len(f.name)+1, old, depth, inArray)
	if present {
		added++
	} else {
		a.dst = a.dst[:before]
	}
	if len(old) > 0 {
		added--
	}
	return added, err
}

// mapping writes the updated form of an existing object. depth is its own nesting, and inArray is set if it lies in
// an array at any level. Fields keep their order, and new ones come last.
func (a *applier) mapping(lo, hi, off int, old doc.Raw, depth int, inArray bool) error {
	if a.u.form == doc.Form1 {
		return a.sorted(lo, hi, off, old, depth, inArray)
	}
	var inline [few]field
	fields := a.fields(inline[:0], lo, hi, off)
	head, was := len(a.dst), old.Len()
	n := was
	it := old.Iter()
	copied := it.End() // old[:copied] is in dst, or was left out
	a.dst = append(a.dst, old[:copied]...)
	for left := len(fields); left > 0 && it.Next(); {
		i, ok := find(fields, it.Key())
		if !ok {
			continue
		}
		f := &fields[i]
		f.exists = true
		left--
		a.dst = append(a.dst, old[copied:it.Start()]...)
		copied = it.End()
		added, err := a.writeField(*f, off, it.Value(), depth, inArray)
		if err != nil {
			return err
		}
		n += added
	}
	a.dst = append(a.dst, old[copied:]...)
	for _, f := range fields {
		if f.exists {
			continue
		}
		added, err := a.writeField(f, off, nil, depth, inArray)
		if err != nil {
			return err
		}
		n += added
	}
	a.setHead(head, was, n, true)
	return nil
}

// sorted is mapping in Form1, where fields are in order of names and stay so.
func (a *applier) sorted(lo, hi, off int, old doc.Raw, depth int, inArray bool) error {
	head, was := len(a.dst), old.Len()
	n := was
	it := old.Iter()
	copied := it.End() // old[:copied] is in dst, or was left out
	a.dst = append(a.dst, old[:copied]...)
	more := it.Next()
	for i := lo; i < hi; {
		part := name(a.u.actions[i].path, off)
		next := a.group(i, hi, off, part)
		for more && bytes.Compare(it.Key(), part) < 0 {
			more = it.Next()
		}
		// What lies before the field is copied, then the field is written.
		upTo := len(old)
		if more {
			upTo = it.Start()
		}
		a.dst = append(a.dst, old[copied:upTo]...)
		copied = upTo
		var value doc.Raw
		if more && bytes.Equal(it.Key(), part) {
			value, copied = it.Value(), it.End()
			more = it.Next()
		}
		added, err := a.writeField(field{name: part, lo: i, hi: next}, off, value, depth, inArray)
		if err != nil {
			return err
		}
		n += added
		i = next
	}
	a.dst = append(a.dst, old[copied:]...)
	a.setHead(head, was, n, true)
	return nil
}

// element is a run of actions on one array element.
type element struct{ index, lo, hi, off int }

// array writes an array that exists, changed at some indexes.
func (a *applier) array(lo, hi, off int, old doc.Raw, depth int) error {
	var inline [8]element
	elements := inline[:0]
	for i := lo; i < hi; {
		part := name(a.u.actions[i].path, off)
		next := a.group(i, hi, off, part)
		index, ok := doc.ParseIndex(string(part))
		if ok {
			elements = append(elements, element{index, i, next, off + len(part) + 1})
		}
		for ; !ok && i < next; i++ {
			act := &a.u.actions[i]
			if creates, err := a.creates(act); err != nil {
				return err
			} else if creates {
				return a.fail(act, "%s is an array: a path into it must name an index, not %s",
					quote(shown(act.path[:off-1])), quote(string(part)))
			}
		}
		i = next
	}
	slices.SortFunc(elements, func(x, y element) int { return x.index - y.index })

	head, was := len(a.dst), old.Len()
	it := old.Iter()
	copied := it.End()
	a.dst = append(a.dst, old[:copied]...)
	at := 0 // number of elements that the iterator has passed
	for len(elements) > 0 && elements[0].index < was {
		e := elements[0]
		elements = elements[1:]
		for ; at <= e.index; at++ {
			if !it.Next() {
				return a.fail(&a.u.actions[e.lo], "the stored document is damaged")
			}
		}
		a.dst = append(a.dst, old[copied:it.Start()]...)
		copied = it.End()
		present, err := a.value(e.lo, e.hi, e.off, it.Value(), depth, true)
		if err != nil {
			return err
		}
		if !present {
			a.dst = doc.AppendNull(a.dst) // the others keep their indexes
		}
	}
	a.dst = append(a.dst, old[copied:]...)
	n := was
	for _, e := range elements {
		before := len(a.dst)
		if e.index-was > maxPadding {
			for i := e.lo; i < e.hi; i++ {
				act := &a.u.actions[i]
				if creates, err := a.creates(act); err != nil {
					return err
				} else if creates {
					return a.fail(act, "index %d lies more than %d beyond the array's %d elements", e.index, maxPadding, was)
				}
			}
			continue
		}
		for i := n; i < e.index; i++ {
			a.dst = doc.AppendNull(a.dst)
		}
		present, err := a.value(e.lo, e.hi, e.off, nil, depth, true)
		if err != nil {
			return err
		}
		if !present {
			a.dst = a.dst[:before]
			continue
		}
		n = e.index + 1
	}
	a.setHead(head, was, n, false)
	return nil
}

// renamed returns the value that a $rename moves to its new path.
func (a *applier) renamed(act *action) (doc.Raw, bool, error) {
	if a.u.renames > few {
		if a.moved == nil {
			a.findMoved()
		}
		v, ok := a.moved[string(act.other)]
		if ok && v == nil {
			return nil, false, a.renameArray(act.other)
		}
		return v, ok, nil
	}
	v := a.body
	for off := 0; off <= len(act.other); {
		part := name(act.other, off)
		if v.Kind() == doc.KindArray {
			return nil, false, a.renameArray(act.other)
		}
		var ok bool
		if v, ok = doc.Field(v, string(part)); !ok {
			return nil, false, nil
		}
		off += len(part) + 1
	}
	return v, true, nil
}

// findMoved finds the values of many $renames in one pass over the document. A pass for each could take minutes, and
// would block the whole shard group.
func (a *applier) findMoved() {
	a.moved = make(map[string]doc.Raw, a.u.renames)
	from := make([][]byte, 0, a.u.renames)
	for i := range a.u.actions {
		if a.u.actions[i].op == opRenameFrom {
			from = append(from, a.u.actions[i].path)
		}
	}
	a.findMovedIn(a.body, from, 0)
}

// findMovedIn is findMoved for one object, to which the paths lead before off. The paths are sorted, and none lies
// inside another.
func (a *applier) findMovedIn(in doc.Raw, from [][]byte, off int) {
	by := map[string][][]byte{}
	for len(from) > 0 {
		part, n := name(from[0], off), 1
		for n < len(from) && string(name(from[n], off)) == string(part) {
			n++
		}
		by[string(part)], from = from[:n], from[n:]
	}
	for it := in.Iter(); it.Next(); {
		paths, end := by[string(it.Key())], off+len(it.Key())
		switch {
		case len(paths) == 0:
		case len(paths[0]) == end:
			a.moved[string(paths[0])] = it.Value()
		case it.Value().Kind() == doc.KindMap:
			a.findMovedIn(it.Value(), paths, end+1)
		case it.Value().Kind() == doc.KindArray:
			for _, path := range paths {
				a.moved[string(path)] = nil
			}
		}
	}
}

func (a *applier) renameArray(path []byte) error {
	return &Error{Code: api.CodeUpdateFailed, Op: "$rename", Path: shown(path), Text: "a path of $rename must not lead through an array"}
}

// leaf writes the result of applying an action to a value.
func (a *applier) leaf(act *action, old doc.Raw, depth int, inArray bool) (bool, error) {
	value, nesting := act.value, act.depth
	switch act.op {
	case opUnset:
		return false, nil
	case opRenameFrom:
		if inArray {
			return false, a.renameArray(act.path)
		}
		return false, nil
	case opRenameTo:
		moved, ok, err := a.renamed(act)
		if err != nil || !ok {
			return a.keep(old), err
		}
		if inArray {
			return false, a.renameArray(act.path)
		}
		value, nesting = moved, doc.Depth(moved)
	case opSetOnInsert:
		if !a.insert {
			return a.keep(old), nil
		}
	case opSet:
	case opMin, opMax:
		if len(old) > 0 {
			c := doc.Compare(value, old)
			if act.op == opMin && c >= 0 || act.op == opMax && c <= 0 {
				return a.keep(old), nil
			}
		}
	case opInc, opMul:
		nesting = 0
		if err := a.arithmetic(act, old); err != nil {
			return false, err
		}
		value = nil
	case opCurrentDate:
		if act.mongoTime {
			a.dst = doc.AppendMongoTime(a.dst, mongoTime(a.now))
		} else {
			a.dst = doc.AppendTime(a.dst, a.now.Time())
		}
		value, nesting = nil, 0
	case opPush, opAddToSet, opPop, opPull:
		return a.list(act, old, depth)
	}
	if depth+nesting > a.maxDepth {
		return false, a.tooDeep(act)
	}
	a.dst = append(a.dst, value...)
	return true, nil
}

// keep writes the old value, if there is one.
func (a *applier) keep(old doc.Raw) bool {
	a.dst = append(a.dst, old...)
	return len(old) > 0
}

// mongoTime converts a timestamp to MongoDB's internal timestamp: seconds, and a counter that increases with the time
// within each second.
func mongoTime(now hlc.Timestamp) doc.MongoTime {
	second := now.Millis() / 1000
	return doc.MongoTime{Seconds: uint32(second), Counter: uint32(now - hlc.FromMillis(second*1000))}
}
