package update

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/impossibledb/idb/client/doc"
)

// parseLimits bound the update itself. Its result is bounded by Apply's limits.
func parseLimits(form doc.Form) doc.Limits {
	return doc.Limits{MaxBytes: 64 << 20, MaxDepth: 256, Form: form}
}

// Parse parses an update: one canonical object of operators. It is safe on any input. The Update refers to raw, which
// must not change.
//
// form is that of the update and of the documents that it produces. In Form1 the fields of every object are sorted by
// name, before and after the update. In Form2 fields keep their order and new ones come last. Apart from that order,
// a Form1 update has the same effect on Form1 fields in both forms.
func Parse(raw doc.Raw, form doc.Form) (*Update, error) {
	if err := doc.Check(raw, parseLimits(form)); err != nil {
		return nil, bad("", "", "the update is not a canonical document: %v", err)
	}
	if raw.Kind() != doc.KindMap {
		return nil, bad("", "", `an update is a map of operators, such as {"$set": {"name": "value"}}`)
	}
	if raw.Len() == 0 {
		return nil, bad("", "", "an update needs at least one operator: %s", operatorList)
	}
	u := &Update{form: form}
	u.actions = u.inline[:0]
	for it := raw.Iter(); it.Next(); {
		name := it.Key()
		i := slices.Index(operatorNames[:], string(name))
		if i <= 0 {
			if len(name) > 0 && name[0] == '$' {
				return nil, bad("", "", "unknown operator %s; there are %s", quote(string(name)), operatorList)
			}
			return nil, bad("", string(name), `an update is made of operators, such as {"$set": {%s: …}}; to replace the whole document, put it`, quote(string(name)))
		}
		op := operator(i)
		if it.Value().Kind() != doc.KindMap {
			return nil, bad(op.String(), "", "wants a map from paths to operands, not %s", it.Value().Kind().Phrase())
		}
		for field := it.Value().Iter(); field.Next(); {
			if err := u.add(op, field.Key(), field.Value()); err != nil {
				return nil, err
			}
		}
	}
	if err := u.order(); err != nil {
		return nil, err
	}
	return u, nil
}

// add parses one operand.
func (u *Update) add(op operator, path []byte, operand doc.Raw) error {
	stored, err := u.storedPath(op, path)
	if err != nil {
		return err
	}
	a := action{op: op, path: stored, value: operand}
	switch op {
	case opSet, opSetOnInsert, opMin, opMax:
		a.depth = doc.Depth(operand)
	case opUnset:
		// The operand means nothing, as in {"$unset": {"a": ""}}.
	case opInc, opMul:
		if k := operand.Kind(); !isNumber(k) {
			return bad(op.String(), string(path), "wants a number, not %s", k.Phrase())
		}
	case opRenameFrom:
		to, ok := operand.Text()
		if !ok {
			return bad(op.String(), string(path), "wants the new path as a string, not %s", operand.Kind().Phrase())
		}
		if to, err = u.storedPath(op, to); err != nil {
			return err
		}
		a.other = to
		u.renames++
		u.actions = append(u.actions, action{op: opRenameTo, path: to, other: stored})
	case opPush:
		a.push, err = parsePush(path, operand, u.form)
	case opAddToSet:
		a.push, err = parseAddToSet(path, operand)
	case opPull:
		a.pull, err = parsePull(path, operand)
	case opPop:
		if v, ok := number(operand); !ok || v != 1 && v != -1 {
			return bad(op.String(), string(path), "wants 1 (remove the last element) or -1 (the first)")
		}
	case opCurrentDate:
		if !isCurrentDate(operand) {
			if u.form == doc.Form1 {
				return bad(op.String(), string(path), `wants true or {"$type": "date"}`)
			}
			if a.mongoTime = typeName(operand) == "timestamp"; !a.mongoTime {
				return bad(op.String(), string(path), `wants true, {"$type": "date"} or {"$type": "timestamp"}`)
			}
		}
	}
	u.actions = append(u.actions, a)
	return err
}

func isCurrentDate(operand doc.Raw) bool {
	if v, ok := operand.Bool(); ok {
		return v
	}
	return typeName(operand) == "date"
}

// typeName is the name in {"$type": name}.
func typeName(operand doc.Raw) string {
	if operand.Len() != 1 {
		return ""
	}
	typ, _ := doc.Field(operand, "$type")
	text, _ := typ.Text()
	return string(text)
}

func isNumber(k doc.Kind) bool { return k == doc.KindInt || k == doc.KindFloat || k == doc.KindDecimal }

// number is an int, or another number without a fraction.
func number(r doc.Raw) (int64, bool) {
	if v, ok := r.Int(); ok {
		return v, true
	}
	f, ok := r.Float()
	if d, isDecimal := r.Decimal(); isDecimal {
		f, _ = strconv.ParseFloat(d.String(), 64)
		ok = true
	}
	if !ok || !(f > -1<<53 && f < 1<<53) {
		return 0, false
	}
	v := int64(f)
	return v, doc.Compare(doc.AppendInt(nil, v), r) == 0
}

// storedPath validates a path, and returns the path under which the field is stored.
func (u *Update) storedPath(op operator, path []byte) ([]byte, error) {
	if len(path) == 0 {
		return nil, bad(op.String(), "", "a path is empty")
	}
	switch first := name(path, 0); {
	case path[0] == '_' && u.form == doc.Form1:
		return nil, bad(op.String(), string(path), `fields beginning with "_" are kept by the database and cannot be changed`)
	case string(first) == doc.FieldID:
		return nil, bad(op.String(), string(path), "a document's ID cannot be changed")
	case isSystemField(first):
		return nil, bad(op.String(), string(path), "the database keeps this field; a field of the document's own that has this name is written %s", quote("$"+string(first)))
	case u.form >= doc.Form2 && path[0] == '$' && isSystemField(first[1:]):
		path = path[1:]
	}
	written := shown(path)
	rest := path
	for parts := 1; ; parts++ {
		name, more, found := bytes.Cut(rest, []byte{'.'})
		switch {
		case len(name) == 0:
			return nil, bad(op.String(), written, "a path must not begin or end with a dot, nor have two in a row")
		case name[0] == '$':
			return nil, bad(op.String(), written, `a path's names must not begin with "$" (positional operators are not supported)`)
		case parts > maxPathParts:
			return nil, bad(op.String(), written, "a path has more than %d names", maxPathParts)
		}
		if !found {
			return path, nil
		}
		rest = more
	}
}

// order sorts the actions and rejects conflicting paths.
func (u *Update) order() error {
	if len(u.actions) < 2 {
		return nil
	}
	compare := comparePaths
	if u.form >= doc.Form2 {
		compare = compareNames
	}
	slices.SortStableFunc(u.actions, func(a, b action) int { return compare(a.path, b.path) })
	for i := 1; i < len(u.actions); i++ {
		// The paths inside p sort directly after p, so it suffices to compare neighbors.
		p, q := u.actions[i-1].path, u.actions[i].path
		if !bytes.HasPrefix(q, p) || len(q) > len(p) && q[len(p)] != '.' {
			continue
		}
		if len(p) == len(q) {
			return bad("", shown(p), "the update changes this field twice")
		}
		return bad("", shown(q), "the update changes this field and %s around it", quote(shown(p)))
	}
	return nil
}

// comparePaths orders by components: a dot comes before every other byte.
func comparePaths(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] == b[i] {
			continue
		}
		switch {
		case a[i] == '.':
			return -1
		case b[i] == '.':
			return 1
		case a[i] < b[i]:
			return -1
		}
		return 1
	}
	return len(a) - len(b)
}

// compareNames orders by components too, and those that are numbers come first,
// by their value: new fields are written in this order.
func compareNames(a, b []byte) int {
	for {
		x, y := name(a, 0), name(b, 0)
		if c := compareName(x, y); c != 0 {
			return c
		}
		if len(x) == len(a) || len(y) == len(b) {
			return len(a) - len(b)
		}
		a, b = a[len(x)+1:], b[len(y)+1:]
	}
}

func compareName(x, y []byte) int {
	i, xIndex := doc.ParseIndex(string(x))
	j, yIndex := doc.ParseIndex(string(y))
	switch {
	case xIndex && yIndex:
		return i - j
	case xIndex:
		return -1
	case yIndex:
		return 1
	}
	return bytes.Compare(x, y)
}
