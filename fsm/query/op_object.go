package query

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

func init() {
	register([]operator{
		{name: "$mergeObjects", max: -1, run: opMergeObjects},
		{name: "$objectToArray", min: 1, max: 1, run: opObjectToArray},
		{name: "$getField", parse: parseGetField, run: opGetField},
		{name: "$setField", parse: parseSetField, run: opSetField},
		{name: "$unsetField", parse: parseSetField, run: opSetField},
		{name: "$setUnion", max: -1, run: opSetUnion},
		{name: "$setIntersection", max: -1, run: opSetIntersection},
		{name: "$setDifference", min: 2, max: 2, run: opSetDifference},
		{name: "$setEquals", parse: parseSetEquals, run: opSetEquals},
		{name: "$setIsSubset", min: 2, max: 2, run: opSetIsSubset},
		{name: "$anyElementTrue", min: 1, max: 1, run: opElementsTrue},
		{name: "$allElementsTrue", min: 1, max: 1, run: opElementsTrue},
		{name: "$bsonSize", min: 1, max: 1, run: opBSONSize},
		{name: "$binarySize", min: 1, max: 1, run: opBinarySize},
	})
}

func opMergeObjects(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	var out fieldList
	if len(args) == 1 && args[0].Kind() == doc.KindArray {
		args = e.items(args[0])
	}
	for _, v := range args {
		switch {
		case nullish(v):
			continue
		case v.Kind() != doc.KindMap:
			return nil, x.at.failed(40400, "$mergeObjects takes documents, not %s", v.Kind().Phrase())
		}
		for it := v.Iter(); it.Next(); {
			known := len(out.pairs)
			out.set(it.Key(), it.Value())
			if !e.borrow((len(out.pairs)-known)*entryBytes) || !e.spend(stepWork+len(it.Value())) {
				return nil, e.err
			}
		}
	}
	return out.make(e), nil
}

func opObjectToArray(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[0].Kind() != doc.KindMap {
		return x.mismatch(args[0], 40390, "a document")
	}
	var out arrayBuilder
	var entry []byte
	for it := args[0].Iter(); it.Next(); {
		entry = doc.AppendText(doc.AppendString(doc.AppendMapHead(entry[:0], 2), "k"), it.Key())
		if entry = append(doc.AppendString(entry, "v"), it.Value()...); !e.push(&out, entry) {
			return nil, e.err
		}
	}
	return out.array(), nil
}

func parseGetField(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	current := func() (*expr, error) { return p.reference(at, "$$CURRENT") }
	isArguments := false
	if v.Kind() == doc.KindMap {
		first := firstName(v)
		isArguments = !strings.HasPrefix(first, "$")
	}
	if !isArguments { // the name alone
		name, err := p.expression(at, v, depth+1)
		if err != nil {
			return nil, err
		}
		if err := checkFieldName(at, name, 3041704); err != nil {
			return nil, err
		}
		input, err := current()
		return &expr{shape: shapeCall, args: []*expr{name, input}}, err
	}
	x, err := p.named(at, v, depth, parameters{unknown: 3041701, list: []parameter{{"field", 3041702}, {"input", 3041703}}})
	if err != nil {
		return nil, err
	}
	return x, checkFieldName(at.field("field"), x.args[0], 3041704)
}

// checkFieldName rejects a constant that is not a string.
func checkFieldName(at *queryPath, x *expr, code int32) error {
	if x.shape == shapeValue && x.value.Kind() != doc.KindString {
		return at.bad(code, "the name of a field is a string, not %s", phrase(x.value))
	}
	return nil
}

func opGetField(_ *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	name, ok := args[0].Str()
	if !ok {
		return nil, x.at.failed(3041704, "the name of a field is a string, not %s", phrase(args[0]))
	}
	if args[1].Kind() != doc.KindMap {
		if args[1] != nil && nullish(args[1]) {
			return null, nil
		}
		return nil, nil
	}
	v, _ := doc.Field(args[1], name)
	return v, nil
}

func parseSetField(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	want := parameters{notMap: 4161100, unknown: 4161101, list: []parameter{{"field", 4161102}, {"value", 4161103}, {"input", 4161109}}}
	if at.name == "$unsetField" {
		want.list = []parameter{{"field", 4161102}, {"input", 4161109}}
	}
	if v.Kind() == doc.KindMap {
		if name, ok := doc.Field(v, "field"); ok {
			if text, isText := name.Str(); isText && strings.HasPrefix(text, "$") {
				return nil, at.field("field").bad(4161108, "the name of a field is the same for all documents: write {$literal: %q} for one that begins with $", clip(text))
			}
			if first := firstName(name); name.Kind() == doc.KindArray || first != "" && first != "$literal" && first != "$const" {
				return nil, at.field("field").bad(4161106, "the name of a field is the same for all documents, and no expression")
			}
		}
	}
	x, err := p.named(at, v, depth, want)
	if err != nil {
		return nil, err
	}
	name, input := x.args[0], x.args[len(x.args)-1]
	switch {
	case name.shape != shapeValue:
		return nil, at.field("field").bad(4161106, "the name of a field is the same for all documents")
	case name.value.Kind() != doc.KindString:
		return nil, at.field("field").bad(4161107, "the name of a field is a string, not %s", phrase(name.value))
	default:
		if text, _ := name.value.Text(); bytes.IndexByte(text, 0) >= 0 {
			return nil, at.field("field").bad(9534700, "the name of a field cannot have a zero byte")
		}
	}
	var value *expr // missing: the field is removed
	if at.name == "$setField" {
		value = x.args[1]
	}
	// Nested calls become one, so that a field that is removed and set again keeps its position, as in MongoDB.
	earlier := []*expr{input}
	if input.op != nil && (input.op.name == "$setField" || input.op.name == "$unsetField") {
		earlier = input.args
	}
	x.args = slices.Concat(earlier, []*expr{name, value})
	return x, nil
}

// opSetField takes a document, and then a name and a value for each change.
func opSetField(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	input := args[0]
	if input.Kind() != doc.KindMap {
		return x.mismatch(input, 4161105, "a document")
	}
	if !e.borrow(entryBytes * input.Len()) {
		return nil, e.err
	}
	var out fieldList
	for it := input.Iter(); it.Next(); {
		out.pairs = append(out.pairs, pair{it.Key(), it.Value()})
	}
	for change := range slices.Chunk(args[1:], 2) {
		name, _ := change[0].Text()
		out.set(name, change[1])
	}
	return out.make(e), nil
}

// asSet is an array's elements in order, each once.
func (e *evaluator) asSet(v doc.Raw) []doc.Raw {
	all := e.items(v)
	slices.SortStableFunc(all, e.order)
	return slices.CompactFunc(all, func(a, b doc.Raw) bool { return e.order(a, b) == 0 })
}

func (e *evaluator) inSet(set []doc.Raw, v doc.Raw) bool {
	_, ok := slices.BinarySearchFunc(set, v, e.order)
	return ok
}

func opSetUnion(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	for _, v := range args {
		if v.Kind() != doc.KindArray {
			return x.mismatch(v, 17043, "arrays")
		}
	}
	return e.array(e.asSet(e.concat(args))), nil
}

func opSetIntersection(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	var set []doc.Raw
	for i, v := range args {
		if v.Kind() != doc.KindArray {
			return x.mismatch(v, 17047, "arrays")
		}
		other := e.asSet(v)
		if i == 0 {
			set = other
			continue
		}
		set = slices.DeleteFunc(set, func(v doc.Raw) bool { return !e.inSet(other, v) })
	}
	return e.array(set), nil
}

func opSetDifference(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if anyNullish(args) {
		return null, nil
	}
	for i, v := range args {
		if v.Kind() != doc.KindArray {
			return nil, x.at.failed(17048+int32(i), "$setDifference takes arrays, not %s", v.Kind().Phrase())
		}
	}
	without := e.asSet(args[1])
	var out arrayBuilder // in the order of the first
	seen := make(map[string]bool)
	for it := args[0].Iter(); it.Next() && e.spend(stepWork); {
		before := e.mark()
		key := string(doc.AppendOrderedKey(nil, e.collated(it.Value())))
		if e.release(before); !seen[key] && !e.inSet(without, it.Value()) && e.borrow(entryBytes/2+len(key)) {
			seen[key] = true
			e.push(&out, it.Value())
		}
	}
	return out.array(), nil
}

func parseSetEquals(p *parser, at *queryPath, v doc.Raw, depth int) (*expr, error) {
	x, err := p.arguments(at, &operator{name: "$setEquals", max: -1}, v, depth)
	if err == nil && len(x.args) < 2 {
		return nil, at.bad(17045, "$setEquals takes at least 2 arguments, %d were given", len(x.args))
	}
	if err != nil {
		return nil, err
	}
	for i, arg := range x.args {
		if arg.shape != shapeValue || arg.value.Kind() == doc.KindArray {
			continue
		}
		wrong := at.element(i).bad(5887502, "$setEquals takes arrays, not %s", phrase(arg.value))
		if p.late == 0 {
			return nil, wrong
		}
		x.extra = wrong // the call may never be evaluated
		break
	}
	return x, nil
}

func opSetEquals(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if wrong, ok := x.extra.(error); ok {
		return nil, wrong
	}
	var set []doc.Raw
	equal := true
	for i, v := range args {
		if v.Kind() != doc.KindArray {
			return nil, x.at.failed(17044, "$setEquals takes arrays, not %s", phrase(v))
		}
		other := e.asSet(v)
		if i == 0 {
			set = other
		}
		equal = equal && slices.EqualFunc(set, other, func(a, b doc.Raw) bool { return e.order(a, b) == 0 })
	}
	return e.bool(equal), nil
}

func opSetIsSubset(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	for i, v := range args {
		if v.Kind() != doc.KindArray {
			return nil, x.at.failed([]int32{17046, 17042}[i], "$setIsSubset takes arrays, not %s", phrase(v))
		}
	}
	of := e.asSet(args[1])
	for it := args[0].Iter(); it.Next(); {
		if !e.inSet(of, it.Value()) {
			return no, nil
		}
	}
	return yes, nil
}

// opElementsTrue is $anyElementTrue and $allElementsTrue.
func opElementsTrue(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	any := x.op.name == "$anyElementTrue"
	if args[0].Kind() != doc.KindArray {
		code := int32(17040)
		if any {
			code = 17041
		}
		return nil, x.at.failed(code, "%s takes an array, not %s", x.op.name, phrase(args[0]))
	}
	for it := args[0].Iter(); it.Next(); {
		if truth(it.Value()) == any {
			return e.bool(any), nil
		}
	}
	return e.bool(!any), nil
}

func opBSONSize(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if args[0].Kind() != doc.KindMap {
		return x.mismatch(args[0], 31393, "a document")
	}
	size, err := bson.Size(args[0], bson.Options{CutTimes: true})
	if err != nil {
		return nil, x.at.failed(codeBadValue, "%v", err)
	}
	return e.int(int64(size)), nil
}

func opBinarySize(e *evaluator, x *expr, args []doc.Raw) (doc.Raw, error) {
	if text, ok := args[0].Text(); ok {
		return e.int(int64(len(text))), nil
	}
	if _, data, ok := args[0].Binary(); ok {
		return e.int(int64(len(data))), nil
	}
	return x.mismatch(args[0], 51276, "a string or bytes")
}
