package query

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

// schema is a parsed JSON Schema. Three dialects share it: MongoDB's $jsonSchema, which is draft 4 with
// bsonType and without references, 2020-12 (schema_2020.go) and draft-07 (schema_draft7.go).
type schema struct {
	raw   doc.Raw
	at    *queryPath
	rules []*rule // by op
	whole bool    // of the document with what the database keeps beside it

	resource *schemaResource // nil in MongoDB's dialect
}

// ruleOp is what a keyword does. Rules run in this order: cheap ones first, and last the one that
// depends on the others.
type ruleOp uint8

const (
	ruleNever ruleOp = iota + 1
	ruleType
	ruleEnum
	ruleBound    // minimum, maximum and their exclusive forms
	ruleMultiple // multipleOf
	ruleSize     // minLength, maxItems and the like
	ruleRequired
	rulePattern
	ruleUnique
	ruleProperties
	rulePatterns // patternProperties
	ruleAdditional
	ruleNames // propertyNames
	ruleDependents
	ruleTuple // prefixItems, or items as an array
	ruleItems
	ruleContains
	ruleRef
	ruleMeta // a reference to the meta-schema
	ruleAllOf
	ruleAnyOf
	ruleOneOf
	ruleNot
	ruleIf
	ruleUnevaluated
)

// rule is one keyword of a schema.
type rule struct {
	op    ruleOp
	class uint8      // of the values that it applies to; classMissing: all
	at    *queryPath // its name is the keyword
	value doc.Raw

	types       uint32 // bits of typeBit
	integer     bool   // ruleType: also any number without a fraction
	upper       bool   // ruleBound, ruleSize: a maximum
	exclusive   bool
	least, most int64 // ruleSize: least is the limit; ruleItems: the first index; ruleContains: most is -1 for any
	enum        []doc.Raw
	multiple    *apd.Decimal
	digits      int // ruleMultiple: how many a double has; 0: those of its shortest form
	names       []string
	index       map[string]int // of names
	needs       [][]string     // ruleDependents: by name; nil where subs has a schema
	patterns    []*pattern
	subs        []*schema // ruleIf: if, then and else, of which the last two may be nil
	paths       bool      // its dotted names are paths; see schema_paths.go
	dynamic     string    // ruleRef: the $dynamicAnchor to look for
}

// schemaParser reads one schema with its subschemas.
type schemaParser struct {
	*parser
	refs *schemaRefs // nil: MongoDB's dialect
}

// schema reads the value of $jsonSchema.
func (p *parser) schema(at *queryPath, v doc.Raw, depth int) (*schema, error) {
	return (&schemaParser{parser: p}).parse(at, v, depth)
}

func (p *schemaParser) parse(at *queryPath, v doc.Raw, depth int) (s *schema, err error) {
	if err := p.enter(at, depth); err != nil {
		return nil, err
	}
	if p.refs != nil {
		return p.parse2020(at, v, depth)
	}
	if v.Kind() != doc.KindMap {
		return nil, at.bad(codeTypeMismatch, "a schema is a document, not %s", v.Kind().Phrase())
	}
	s = &schema{raw: v, at: at}
	return s, p.keywords(s, depth, p.mongoKeyword)
}

// keywords reads the rules of a schema. A keyword that leaves op zero has no effect of its own.
func (p *schemaParser) keywords(s *schema, depth int, keyword func(s *schema, r *rule, depth int) error) error {
	for it := s.raw.Iter(); it.Next(); {
		r := &rule{at: s.at.field(string(it.Key())), value: it.Value()}
		if err := keyword(s, r, depth+1); err != nil {
			return err
		}
		r.paths = p.refs == nil && (!p.Stored || p.SchemaPaths) && r.namesPaths()
		if r.op != 0 {
			s.rules = append(s.rules, r)
		}
	}
	slices.SortStableFunc(s.rules, func(a, b *rule) int { return cmp.Compare(a.op, b.op) })
	if r := s.rule(ruleAdditional); r != nil {
		r.index, r.patterns = cmp.Or(s.rule(ruleProperties), r).index, cmp.Or(s.rule(rulePatterns), r).patterns
	}
	if r, tuple := s.rule(ruleItems), s.rule(ruleTuple); r != nil && tuple != nil {
		r.least = int64(len(tuple.subs))
	}
	return nil
}

// rule returns the first rule of an op, or nil.
func (s *schema) rule(op ruleOp) *rule {
	if i := slices.IndexFunc(s.rules, func(r *rule) bool { return r.op == op }); i >= 0 {
		return s.rules[i]
	}
	return nil
}

func (r *rule) mistaken(want string) error {
	return r.at.bad(codeTypeMismatch, "%s wants %s, not %s", r.at.name, want, r.value.Kind().Phrase())
}

// mongoKeyword reads a keyword of MongoDB's dialect.
func (p *schemaParser) mongoKeyword(s *schema, r *rule, depth int) (err error) {
	switch name := r.at.name; name {
	case "type":
		if _, both := doc.Field(s.raw, "bsonType"); both {
			return r.at.bad(codeFailedToParse, "a schema has type or bsonType, not both")
		}
	case "exclusiveMinimum", "exclusiveMaximum":
		limit := "m" + name[len("exclusiveM"):]
		if r.value.Kind() != doc.KindBool {
			return r.mistaken("a bool")
		}
		if _, ok := doc.Field(s.raw, limit); !ok {
			return r.at.bad(codeFailedToParse, "%s needs %s beside it", name, limit)
		}
		return nil
	case "minimum", "maximum":
		exclusive, _ := doc.Field(s.raw, "exclusiveM"+name[1:])
		r.exclusive, _ = exclusive.Bool()
	case "multipleOf":
		r.digits = 15
	case "dependencies":
		return p.dependents(r, depth, true, true)
	case "items":
		if r.value.Kind() != doc.KindArray {
			return p.one(r, ruleItems, classArray, depth)
		}
		if r.op, r.class = ruleTuple, classArray; r.value.Len() == 0 {
			return nil
		}
		return p.several(r, ruleTuple, classArray, depth)
	case "additionalItems":
		err = p.others(r, ruleItems, classArray, depth)
		if items, _ := doc.Field(s.raw, "items"); items.Kind() != doc.KindArray {
			r.op = 0
		}
		return err
	case "$ref", "$schema", "default", "definitions", "format", "id":
		return r.at.bad(codeFailedToParse, "the keyword %s is not supported", name)
	}
	known, err := p.sharedKeyword(r, depth)
	if !known {
		return r.at.bad(codeFailedToParse, "%q is no keyword of a schema", clip(r.at.name))
	}
	return err
}

// sizeClasses has the class that each keyword for a size applies to, without "min" or "max".
var sizeClasses = map[string]uint8{"Length": classString, "Items": classArray, "Properties": classMap}

// sharedKeyword reads a keyword that both dialects have.
func (p *schemaParser) sharedKeyword(r *rule, depth int) (known bool, err error) {
	switch name, v := r.at.name, r.value; name {
	case "title", "description":
		if v.Kind() != doc.KindString {
			err = r.mistaken("a string")
		}
	case "type", "bsonType":
		err = p.typeRule(r)
	case "enum":
		err = p.enum(r)
	case "allOf":
		err = p.several(r, ruleAllOf, classMissing, depth)
	case "anyOf":
		err = p.several(r, ruleAnyOf, classMissing, depth)
	case "oneOf":
		err = p.several(r, ruleOneOf, classMissing, depth)
	case "not":
		err = p.one(r, ruleNot, classMissing, depth)
	case "required":
		r.op, r.class = ruleRequired, classMap
		r.names, r.index, err = p.nameList(r.at, v)
	case "properties":
		err = p.named(r, ruleProperties, depth)
	case "patternProperties":
		err = p.named(r, rulePatterns, depth)
		for i := 0; i < len(r.names) && err == nil; i++ {
			here := r.at.field(r.names[i])
			re, bad := p.pattern(here, r.names[i])
			if r.patterns = append(r.patterns, re); bad != nil {
				err = here.bad(codeBadValue, "the name is a regular expression, and wrong: %v", bad.(*Error).Text)
			}
		}
	case "additionalProperties":
		err = p.others(r, ruleAdditional, classMap, depth)
	case "uniqueItems":
		if unique, ok := v.Bool(); !ok {
			err = r.mistaken("a bool")
		} else if unique {
			r.op, r.class = ruleUnique, classArray
		}
	case "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum":
		r.op, r.class, r.upper = ruleBound, classNumber, name == "maximum" || name == "exclusiveMaximum"
		if r.exclusive = r.exclusive || name[0] == 'e'; !isNumber(v) {
			err = r.mistaken("a number")
		}
	case "multipleOf":
		if !isNumber(v) {
			return true, r.mistaken("a number")
		}
		r.op, r.class, r.multiple = ruleMultiple, classNumber, r.decimal(v)
		if r.multiple.Form != apd.Finite || r.multiple.Sign() <= 0 {
			err = r.at.bad(codeFailedToParse, "multipleOf wants a number above 0, not %s", show(v))
		}
	case "pattern":
		text, ok := v.Str()
		if !ok {
			return true, r.mistaken("a string")
		}
		r.op, r.class, r.patterns = rulePattern, classString, make([]*pattern, 1)
		r.patterns[0], err = p.pattern(r.at, text)
	case "minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties":
		r.op, r.class, r.upper = ruleSize, sizeClasses[name[3:]], name[:3] == "max"
		r.least, err = schemaCount(r.at, v)
	default:
		return false, nil
	}
	return true, err
}

func (p *schemaParser) pattern(at *queryPath, text string) (*pattern, error) {
	if p.refs != nil {
		text = fromECMAScript(text)
	}
	return newPattern(at, text, "", p.allowance)
}

// decimal converts a number for multipleOf.
func (r *rule) decimal(v doc.Raw) *apd.Decimal {
	n, _ := numberOf(v)
	if n.width == widthFloat {
		return floatDecimal(n.f, r.digits)
	}
	return n.decimal()
}

func schemaCount(at *queryPath, v doc.Raw) (int64, error) {
	n, ok := wholeNumber(v)
	if !ok || n < 0 {
		return 0, at.bad(codeFailedToParse, "%s wants a whole number from 0, not %s", at.name, show(v))
	}
	return n, nil
}

func (p *schemaParser) enum(r *rule) error {
	if r.op = ruleEnum; r.value.Kind() != doc.KindArray {
		return r.mistaken("an array")
	}
	r.enum = sortedElements(r.value)
	switch twice := repeated(r.enum); {
	case p.refs != nil:
	case twice != nil:
		return r.at.bad(codeFailedToParse, "enum has %s twice", show(twice))
	case len(r.enum) == 0:
		return r.at.bad(codeFailedToParse, "enum wants at least one value")
	}
	return nil
}

// sortedElements returns the elements of an array in order, with the fields of objects in order too.
func sortedElements(array doc.Raw) []doc.Raw {
	values := make([]doc.Raw, 0, array.Len())
	for it := array.Iter(); it.Next(); {
		values = append(values, doc.Sorted(it.Value()))
	}
	slices.SortFunc(values, doc.CompareOrdered)
	return values
}

// repeated returns a value that a sorted list has twice, or nil.
func repeated(sorted []doc.Raw) doc.Raw {
	for i := 1; i < len(sorted); i++ {
		if doc.CompareOrdered(sorted[i-1], sorted[i]) == 0 {
			return sorted[i]
		}
	}
	return nil
}

func (p *schemaParser) nameList(at *queryPath, v doc.Raw) (list []string, index map[string]int, err error) {
	if v.Kind() != doc.KindArray {
		return nil, nil, at.bad(codeTypeMismatch, "%s wants an array of names, not %s", at.name, v.Kind().Phrase())
	}
	index = map[string]int{}
	for it, i := v.Iter(), 0; it.Next(); i++ {
		text, ok := it.Value().Str()
		if !ok {
			return nil, nil, at.element(i).bad(codeTypeMismatch, "a name is a string, not %s", it.Value().Kind().Phrase())
		}
		if _, twice := index[text]; twice {
			return nil, nil, at.element(i).bad(codeFailedToParse, "the name %q is there twice", clip(text))
		}
		list, index[text] = append(list, text), i
	}
	if len(list) == 0 && p.refs == nil {
		return nil, nil, at.bad(codeFailedToParse, "%s wants at least one name", at.name)
	}
	return list, index, nil
}

// one reads a keyword whose value is a schema.
func (p *schemaParser) one(r *rule, op ruleOp, class uint8, depth int) (err error) {
	r.op, r.class, r.subs = op, class, make([]*schema, 1)
	r.subs[0], err = p.parse(r.at, r.value, depth)
	return err
}

// others is one for a keyword that takes a bool in MongoDB's dialect too.
func (p *schemaParser) others(r *rule, op ruleOp, class uint8, depth int) error {
	switch kind := r.value.Kind(); {
	case kind == doc.KindBool && p.refs == nil:
		r.op, r.class, r.subs = op, class, []*schema{boolSchema(r.at, r.value)}
		return nil
	case kind != doc.KindBool && kind != doc.KindMap:
		return r.mistaken("a bool or a schema")
	}
	return p.one(r, op, class, depth)
}

func boolSchema(at *queryPath, v doc.Raw) *schema {
	s := &schema{raw: v, at: at}
	if allowed, _ := v.Bool(); !allowed {
		s.rules = []*rule{{op: ruleNever, at: at, value: v}}
	}
	return s
}

// several reads a keyword whose value is an array of schemas.
func (p *schemaParser) several(r *rule, op ruleOp, class uint8, depth int) error {
	if r.op, r.class = op, class; r.value.Kind() != doc.KindArray {
		return r.mistaken("an array of schemas")
	}
	for it, i := r.value.Iter(), 0; it.Next(); i++ {
		s, err := p.parse(r.at.element(i), it.Value(), depth+1)
		if err != nil {
			return err
		}
		r.subs = append(r.subs, s)
	}
	if len(r.subs) == 0 {
		return r.at.bad(codeBadValue, "%s wants at least one schema", r.at.name)
	}
	return nil
}

// named reads a keyword whose value has a schema for each name.
func (p *schemaParser) named(r *rule, op ruleOp, depth int) error {
	err := p.dependents(r, depth, false, true)
	r.op, r.needs = op, nil
	return err
}

// dependents reads a keyword whose value has a list of names, or a schema, for each name.
func (p *schemaParser) dependents(r *rule, depth int, lists, schemas bool) (err error) {
	if r.value.Kind() != doc.KindMap {
		return r.mistaken("a document")
	}
	r.op, r.class, r.index = ruleDependents, classMap, map[string]int{}
	for it, i := r.value.Iter(), 0; it.Next() && err == nil; i++ {
		name := string(it.Key())
		r.names, r.needs, r.subs, r.index[name] = append(r.names, name), append(r.needs, nil), append(r.subs, nil), i
		if lists && (!schemas || it.Value().Kind() == doc.KindArray) {
			r.needs[i], _, err = p.nameList(r.at.field(name), it.Value())
		} else {
			r.subs[i], err = p.parse(r.at.field(name), it.Value(), depth+1)
		}
	}
	return err
}

// typeRule reads type, which has the names of JSON, or bsonType.
func (p *schemaParser) typeRule(r *rule) error {
	at, keyword, list := r.at, r.at.name, r.value
	if r.op = ruleType; list.Kind() != doc.KindArray {
		list = append(doc.AppendArrayHead(nil, 1), list...)
	}
	for it := list.Iter(); it.Next(); {
		name, ok := it.Value().Str()
		switch {
		case !ok:
			return at.bad(codeTypeMismatch, "%s wants the name of a type, not %s", keyword, it.Value().Kind().Phrase())
		case name == "integer" && keyword == "type" && p.refs != nil && !r.integer:
			r.integer = true
			continue
		case name == "integer" && p.refs == nil:
			return at.bad(codeFailedToParse, `the type "integer" is not supported: use bsonType "int" or "long"`)
		case keyword == "type" && name == "boolean":
			name = "bool"
		case keyword == "type" && !slices.Contains([]string{"object", "array", "string", "number", "null"}, name):
			return at.bad(codeBadValue, "%q is no type of JSON: expected object, array, string, number, boolean or null", clip(name))
		}
		bits, err := oneType(at, doc.AppendString(nil, name))
		if err != nil {
			return err
		}
		if r.types&bits == bits {
			return at.bad(codeFailedToParse, "%s has %q twice", keyword, name)
		}
		r.types |= bits
	}
	if r.types == 0 && !r.integer {
		return at.bad(codeFailedToParse, "%s wants at least one type", keyword)
	}
	return nil
}
