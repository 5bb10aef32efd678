package index

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Condition is the filter of a partial index, or a part of it. The zero value holds for all documents.
type Condition struct {
	// Of are the parts of an $and or, if Any is set, of an $or. A comparison has none.
	Of  []Condition
	Any bool

	// Path is the field of a comparison, which holds if one of the field's values has a key in ranges.
	Path   string
	path   path
	ranges []Range
	exists bool     // {$exists: true} in Version2
	types  []string // of $type; ranges are then those of the types' classes
	// nullable: Version1 evaluates the comparison differently for null or an empty array.
	nullable bool
}

var partialOps = map[string]Op{"$eq": Equal, "$lt": Less, "$lte": LessOrEqual, "$gt": Greater, "$gte": GreaterOrEqual}

const partialForm = `a partial index's filter compares fields with constants, as in {"status": "open", "total": {"$gte": 100}}`

// OfFilter returns an index that exists only for Matches. Its rules never change, so Apply may evaluate the filter.
func OfFilter(filter doc.Raw) (*Index, error) {
	return New(&api.IndexSpec{Version: Version2, Fields: []api.IndexField{{Path: "unused"}}, Partial: filter})
}

// Matches reports whether a document exists, and satisfies the filter of a partial index.
func (x *Index) Matches(id string, body doc.Raw) bool {
	return len(body) > 0 && x.holds(&x.partial, x.Indexed(id, body))
}

// readPartial reads the conditions of a filter, all of which must hold:
//
//	{path: value, path: {$eq | $lt | $lte | $gt | $gte: value, $exists: true}, $and: [filter, …]}
//
// Version2 also has $in, $type and $or.
func (x *Index) readPartial(raw doc.Raw, depth int) (all []Condition, err error) {
	if raw.Kind() != doc.KindMap {
		return nil, fmt.Errorf("it is %s", raw.Kind().Phrase())
	}
	for it := raw.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		var some []Condition
		if name == "$and" || name == "$or" && !x.version1() {
			some, err = x.readLogical(name, v, depth)
		} else if err = x.checkField(name); err == nil {
			some, err = x.readComparisons(name, v)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

func (x *Index) readLogical(name string, v doc.Raw, depth int) (all []Condition, err error) {
	switch {
	case v.Kind() != doc.KindArray || v.Len() == 0 && !x.version1():
		return nil, fmt.Errorf("%s needs an array of filters", name)
	case depth >= 4 && x.version1(), depth >= 16:
		return nil, fmt.Errorf("%s is nested more than %d levels deep", name, depth)
	}
	or := Condition{Any: true}
	for it := v.Iter(); it.Next(); {
		some, err := x.readPartial(it.Value(), depth+1)
		if err != nil {
			return nil, err
		}
		all, or.Of = append(all, some...), append(or.Of, Condition{Of: some})
	}
	if name == "$or" {
		return []Condition{or}, nil
	}
	return all, nil
}

func isOperators(v doc.Raw) bool {
	first := v.Iter()
	return v.Kind() == doc.KindMap && first.Next() && bytes.HasPrefix(first.Key(), []byte("$"))
}

func (x *Index) readComparisons(name string, v doc.Raw) (all []Condition, err error) {
	if !isOperators(v) {
		v = append(doc.AppendString(doc.AppendMapHead(nil, 1), "$eq"), v...)
	}
	for it := v.Iter(); it.Next(); {
		c := Condition{Path: name, path: newPath(name)}
		if err := x.readOperator(&c, string(it.Key()), it.Value()); err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

func (x *Index) readOperator(c *Condition, operator string, v doc.Raw) error {
	on, _ := v.Bool()
	op, compares := partialOps[operator]
	switch {
	case compares:
		return x.addRange(c, op, v)
	case operator == "$exists" && on && x.version1():
		c.ranges, c.nullable = []Range{NonNull}, true
	case x.version1():
		return fmt.Errorf("it cannot have %.20s (use $eq, $lt, $lte, $gt, $gte, {$exists: true} or $and)", operator)
	case operator == "$exists" && (on || isNumber(v) && doc.Compare(v, doc.AppendInt(nil, 0)) != 0):
		c.ranges, c.exists = []Range{All}, true
	case operator == "$in" && v.Kind() == doc.KindArray:
		for it := v.Iter(); it.Next(); {
			if isOperators(it.Value()) {
				return errors.New("$in takes values, not operators")
			}
			if err := x.addRange(c, Equal, it.Value()); err != nil {
				return err
			}
		}
	case operator == "$type" && v.Kind() == doc.KindArray && v.Len() > 0:
		for it := v.Iter(); it.Next(); {
			if err := c.addType(it.Value()); err != nil {
				return err
			}
		}
	case operator == "$type":
		return c.addType(v)
	default:
		return fmt.Errorf("it cannot have this %.20s (use $eq, $lt, $lte, $gt, $gte, $in with an array, $type, {$exists: true}, $and or $or)", operator)
	}
	return nil
}

func isNumber(v doc.Raw) bool {
	return v.Kind() == doc.KindInt || v.Kind() == doc.KindFloat || v.Kind() == doc.KindDecimal
}

func (x *Index) addRange(c *Condition, op Op, v doc.Raw) error {
	r, ok := x.Satisfying(op, x.collated(v))
	if !ok {
		return fmt.Errorf("%s cannot be compared with %s", c.Path, v.Kind().Phrase())
	}
	c.ranges, c.nullable = append(c.ranges, r), v.IsNull()
	return nil
}

// Satisfying is Compared for the filter of a partial index. In Version2 that filter compares values, including whole
// arrays, and not index keys.
func (x *Index) Satisfying(op Op, v doc.Raw) (r Range, ok bool) {
	if r, ok = Compared(op, v); x.version1() || ok && !v.IsNull() {
		return r, ok
	}
	key := doc.AppendOrderedKey(nil, v)
	switch kind := v.Kind(); {
	case kind == doc.KindRegex || kind == doc.KindUndefined:
		return Range{}, false
	case isNumber(v): // nothing is above or below NaN
		return Range{}, true
	case kind == doc.KindNull && (op == LessOrEqual || op == GreaterOrEqual):
		return Nullish, true
	case kind == doc.KindMinKey || kind == doc.KindMaxKey:
		return comparedIn(op, key, All), true
	}
	return comparedIn(op, key, Range{From: key[:1:1], To: []byte{key[0] + 1}}), true
}

// bsonType is a type that $type names. The query language has the same table, but may change.
type bsonType struct {
	name   string
	number int64
	class  byte // of its keys
}

var bsonTypes = []bsonType{
	{"double", 1, classNumber}, {"string", 2, 0x28}, {"object", 3, 0x30}, {"array", 4, 0x38}, {"binData", 5, 0x40}, {"undefined", 6, classMissing},
	{"objectId", 7, 0x48}, {"bool", 8, 0x50}, {"date", 9, 0x58}, {"null", 10, classNull}, {"regex", 11, 0x68}, {"dbPointer", 12, 0x70},
	{"javascript", 13, 0x78}, {"symbol", 14, 0x28}, {"javascriptWithScope", 15, 0x78}, {"int", 16, classNumber}, {"timestamp", 17, 0x60},
	{"long", 18, classNumber}, {"decimal", 19, classNumber}, {"minKey", -1, 0x08}, {"maxKey", 127, 0xf0},
}

// OfType returns the key range of a type's values, which it shares with the types that compare with it. ok is false
// for arrays, which are indexed by their elements.
func OfType(name string) (r Range, ok bool) {
	i := slices.IndexFunc(bsonTypes, func(t bsonType) bool { return t.name == name })
	if i < 0 || name == "array" {
		return Range{}, false
	}
	return Range{From: []byte{bsonTypes[i].class}, To: []byte{bsonTypes[i].class + 1}}, true
}

// typeOf names the type of a value whose key is of a class.
func typeOf(v doc.Raw, class byte) string {
	var code doc.Code
	switch kind := v.Kind(); {
	case kind == doc.KindInt && v.IntBits() == 64:
		return "long"
	case kind == doc.KindInt:
		return "int"
	case kind == doc.KindDecimal:
		return "decimal"
	case kind == doc.KindSymbol:
		return "symbol"
	case kind == doc.KindCode && v.Decode(&code) == nil && code.Scope != nil:
		return "javascriptWithScope"
	}
	return bsonTypes[slices.IndexFunc(bsonTypes, func(t bsonType) bool { return t.class == class })].name
}

func (c *Condition) addType(v doc.Raw) error {
	name, _ := v.Str()
	before := len(c.types)
	for _, t := range bsonTypes {
		if name == t.name || name == "number" && t.class == classNumber || isNumber(v) && doc.Compare(v, doc.AppendInt(nil, t.number)) == 0 {
			c.types, c.ranges = append(c.types, t.name), append(c.ranges, Range{From: []byte{t.class}, To: []byte{t.class + 1}})
		}
	}
	if len(c.types) == before {
		return fmt.Errorf("%.40s is not a type (use one such as \"string\", \"number\" or \"date\")", v.String())
	}
	return nil
}

// holds reports whether a document satisfies a condition. Unless the index is exact, $type holds
// for all types whose values can be equal, so that a query for "a" or 5 can use the index.
func (x *Index) holds(c *Condition, body doc.Raw) (ok bool) {
	if c.Path == "" {
		for i := range c.Of {
			if x.holds(&c.Of[i], body) == c.Any {
				return c.Any
			}
		}
		return !c.Any
	}
	var space [128]byte
	test := func(v doc.Raw) {
		if ok || v == nil && c.needsValue() {
			return
		}
		if c.exists {
			ok = true
			return
		}
		if v == nil {
			v = null
		}
		key := x.appendKey(space[:0], v)
		ok = slices.ContainsFunc(c.ranges, func(r Range) bool { return r.Has(key) }) &&
			(c.types == nil || !x.exact || slices.Contains(c.types, typeOf(v, key[0])))
	}
	if x.version1() {
		c.path.each(body, test)
	} else {
		c.path.compared(body, 0, test)
	}
	return ok
}

// needsValue reports whether the comparison distinguishes a missing field from null.
func (c *Condition) needsValue() bool { return c.exists || c.types != nil }

// Includes reports whether the index has every document for which the field has a value in a range
// of Satisfying, as far as this comparison decides.
func (c *Condition) Includes(r Range) bool {
	return !(c.needsValue() && r.Has([]byte{classNull})) && (r.Empty() || slices.ContainsFunc(c.ranges, func(o Range) bool { return r.Within(&o) }))
}

// IncludesType is Includes for the values of a type; empty: of any type.
func (c *Condition) IncludesType(name string) bool { return c.exists || slices.Contains(c.types, name) }

// Paths returns the fields that the condition compares.
func (c *Condition) Paths() (paths []string) {
	if c.Path != "" {
		return []string{c.Path}
	}
	for i := range c.Of {
		paths = append(paths, c.Of[i].Paths()...)
	}
	return paths
}
