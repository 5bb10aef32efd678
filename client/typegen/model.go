// Package typegen writes Go, TypeScript, Python and Rust types for the documents that a schema describes.
//
// It reads JSON Schema 2020-12 and MongoDB's validators. The types state the structure: fields, their types,
// which are optional, and enumerations of strings. What a type cannot state, such as a range or a condition,
// is left to the validator, and a value without a single type gets the language's dynamic one.
package typegen

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// maxSteps bounds the subschemas that are visited. References can multiply them exponentially.
const maxSteps = 200_000

type kind uint8

const (
	anyKind kind = iota
	boolKind
	intKind
	floatKind
	decimalKind
	stringKind
	timeKind
	objectIDKind
	bytesKind
	arrayKind
	mapKind
	namedKind
	unionKind
)

var kindsByName = map[string]kind{
	"boolean": boolKind, "bool": boolKind, "integer": intKind, "int": intKind, "long": intKind, "number": floatKind, "double": floatKind,
	"decimal": decimalKind, "string": stringKind, "date": timeKind, "objectId": objectIDKind, "binData": bytesKind, "array": arrayKind, "object": mapKind,
}

// valueType is the type of a field or an element.
type valueType struct {
	kind     kind
	nullable bool
	exact    bool         // the number is a "long" or a "double", which an SDK must not write as an int
	element  *valueType   // of arrayKind and mapKind
	named    *declaration // of namedKind
	options  []valueType  // of unionKind: at least two, and none is nullable
}

// declaration is a named type: an object, or an enumeration of strings.
type declaration struct {
	name, comment string
	values        []string // nil: it is an object
	fields        []field
	parts         []part // of an object, until its fields are read
}

type field struct {
	name, comment string
	valueType
	required bool
}

// part is one of the subschemas that apply to a value together, by $ref and allOf.
type part struct {
	doc.Raw
	name string // of the definition that a $ref has named; empty: none
}

func (p part) get(keyword string) doc.Raw {
	v, _ := doc.Field(p.Raw, keyword)
	return v
}

// model has the declarations of a schema, the root's first. A subschema is identified by the address of its
// first byte.
type model struct {
	root         doc.Raw
	declarations []*declaration
	declared     map[*byte]*declaration
	active       map[*byte]bool // being read; recursion that passes no object gets anyKind
	names        names
	paths        bool // a dotted name is a path, as in a MongoDB validator
	steps        int
	err          error
}

func newModel(schema doc.Raw, name, reserved string) (*model, error) {
	if schema.Kind() != doc.KindMap {
		return nil, errors.New("the schema is not an object")
	}
	m := &model{root: schema, declared: map[*byte]*declaration{}, active: map[*byte]bool{}, names: newNames(reserved)}
	var parts []part
	for _, s := range validatorSchemas(schema) {
		parts = m.flatten(parts, part{Raw: s})
	}
	m.paths = parts != nil
	if parts == nil {
		parts = m.flatten(nil, part{Raw: schema})
	}
	for i := range parts {
		parts[i].name = ""
	}
	m.object(schema, parts, name)
	for i := 0; i < len(m.declarations); i++ {
		m.readFields(m.declarations[i])
	}
	if m.err == nil && len(m.declarations[0].fields) == 0 {
		return nil, errors.New("the schema has no properties, so there is no type to generate")
	}
	return m, m.err
}

// validatorSchemas returns the $jsonSchema operators that every document of a MongoDB validator matches.
func validatorSchemas(filter doc.Raw) (all []doc.Raw) {
	if s, ok := doc.Field(filter, "$jsonSchema"); ok {
		all = append(all, s)
	}
	and, _ := doc.Field(filter, "$and")
	for it := and.Iter(); it.Next(); {
		all = append(all, validatorSchemas(it.Value())...)
	}
	return all
}

// flatten appends a subschema and those that it includes.
func (m *model) flatten(parts []part, p part) []part {
	if m.steps += 1 + len(parts)/8; m.steps > maxSteps {
		m.err = cmp.Or(m.err, fmt.Errorf("the schema has more than %d subschemas when its references are expanded", maxSteps))
	}
	if m.err != nil || p.Kind() != doc.KindMap || slices.ContainsFunc(parts, func(o part) bool { return &o.Raw[0] == &p.Raw[0] }) {
		return parts
	}
	parts = append(parts, p)
	if ref, ok := p.get("$ref").Str(); ok {
		parts = m.flatten(parts, m.resolve(ref))
	}
	for it := p.get("allOf").Iter(); it.Next(); {
		parts = m.flatten(parts, part{Raw: it.Value()})
	}
	return parts
}

// resolve follows a JSON pointer from the root, or finds a definition by its $anchor or $id.
func (m *model) resolve(ref string) part {
	pointer, local := strings.CutPrefix(ref, "#")
	if unescaped, err := url.PathUnescape(pointer); local && err == nil && (pointer == "" || pointer[0] == '/') {
		p := part{Raw: m.root}
		for _, token := range strings.Split(unescaped, "/")[1:] {
			p.name = strings.NewReplacer("~1", "/", "~0", "~").Replace(token)
			if i, isIndex := doc.ParseIndex(p.name); isIndex && p.Kind() == doc.KindArray {
				p.Raw, _ = doc.Element(p.Raw, i)
			} else {
				p.Raw = p.get(p.name)
			}
		}
		if p.Raw != nil {
			return p
		}
	}
	keyword := map[bool]string{true: "$anchor", false: "$id"}[local]
	for it := (part{Raw: m.root}).get("$defs").Iter(); it.Next(); m.steps++ {
		p := part{it.Value(), string(it.Key())}
		if name, ok := p.get(keyword).Str(); ok && name == pointer {
			return p
		}
	}
	m.err = fmt.Errorf("$ref %q: the schema has no such definition (use a pointer such as #/$defs/name)", ref)
	return part{}
}

// first returns the first value that the parts have for one of the keywords, and its part.
func first(parts []part, keywords ...string) (doc.Raw, part) {
	for _, p := range parts {
		for _, keyword := range keywords {
			if v := p.get(keyword); v != nil {
				return v, p
			}
		}
	}
	return nil, part{}
}

// strs returns a string, or the strings of an array. other reports elements that are neither strings nor null.
func strs(v doc.Raw) (all []string, null, other bool) {
	if s, ok := v.Str(); ok {
		return []string{s}, false, false
	}
	seen := map[string]bool{}
	for it := v.Iter(); it.Next(); {
		s, ok := it.Value().Str()
		if ok && !seen[s] {
			all, seen[s] = append(all, s), true
		}
		null, other = null || it.Value().IsNull(), other || !ok && !it.Value().IsNull()
	}
	return all, null, other
}

// typeOf returns the type of a subschema. A declaration that it needs is named after the hint.
func (m *model) typeOf(schema doc.Raw, hint string) valueType {
	parts := m.flatten(nil, part{Raw: schema})
	if len(parts) == 0 || m.active[&schema[0]] {
		return valueType{}
	}
	m.active[&schema[0]] = true
	defer delete(m.active, &schema[0])
	enum, in := first(parts, "enum")
	if values, null, other := strs(enum); len(values) > 0 && !other {
		d := m.declare(in.Raw, []part{in}, hint)
		d.values, d.parts = values, nil
		return valueType{kind: namedKind, named: d, nullable: null}
	}
	types, _ := first(parts, "bsonType", "type")
	typeNames, _, _ := strs(types)
	properties, _ := first(parts, "properties")
	choices, _ := first(parts, "anyOf", "oneOf")
	constant, _ := first(parts, "const")
	var options []valueType
	switch {
	case properties != nil && types == nil:
		typeNames = []string{"object"}
	case constant.Kind() == doc.KindString:
		typeNames = []string{"string"}
	case choices.Len() > 0 && properties == nil && (types == nil || slices.Equal(typeNames, []string{"object"})):
		typeNames = nil
		for it := choices.Iter(); it.Next(); {
			options = append(options, m.typeOf(it.Value(), hint))
		}
	}
	for _, name := range typeNames {
		t := valueType{kind: kindsByName[name], exact: name == "long" || name == "double"}
		switch {
		case name == "null":
			t = valueType{kind: unionKind, nullable: true}
		case t.kind == mapKind && properties != nil:
			t = valueType{kind: namedKind, named: m.object(schema, parts, hint)}
		case t.kind == mapKind:
			t.element = m.elementOf(parts, "additionalProperties", "patternProperties", hint+"Value")
		case t.kind == arrayKind:
			t.element = m.elementOf(parts, "items", "prefixItems", hint+"Item")
		}
		options = append(options, t)
	}
	return union(options)
}

// elementOf returns the type that a keyword gives to all elements, unless another keyword makes exceptions.
func (m *model) elementOf(parts []part, keyword, exceptions, hint string) *valueType {
	var t valueType
	if schema, in := first(parts, keyword); in.get(exceptions) == nil {
		t = m.typeOf(schema, hint)
	}
	return &t
}

// union combines alternatives. A union without options that is nullable is the type null.
func union(options []valueType) valueType {
	u := valueType{kind: unionKind}
	for _, o := range options {
		u.nullable, o.nullable = u.nullable || o.nullable, false
		flat := o.options
		if o.kind != unionKind {
			flat = []valueType{o}
		}
		for _, t := range flat {
			if t.kind == anyKind || len(u.options) > 100 {
				return valueType{}
			}
			if !slices.ContainsFunc(u.options, func(have valueType) bool { return have.kind == t.kind && have.named == t.named && t.element == nil }) {
				u.options = append(u.options, t)
			}
		}
	}
	if slices.ContainsFunc(u.options, func(t valueType) bool { return t.kind == floatKind }) {
		u.options = slices.DeleteFunc(u.options, func(t valueType) bool { return t.kind == intKind })
	}
	switch {
	case len(u.options) == 1:
		u.options[0].nullable = u.nullable
		return u.options[0]
	case len(options) == 0:
		return valueType{}
	}
	return u
}

// object declares an object. All references to one definition share its declaration, unless they add fields.
func (m *model) object(schema doc.Raw, parts []part, hint string) *declaration {
	shaping := slices.DeleteFunc(slices.Clone(parts), func(p part) bool { return p.get("properties") == nil && p.get("required") == nil })
	if len(shaping) == 1 {
		return m.declare(shaping[0].Raw, shaping, hint)
	}
	if len(parts) > 1 && parts[0].get("properties") == nil && parts[0].get("required") == nil && parts[0].get("allOf") == nil {
		return m.declare(parts[1].Raw, parts[1:], hint) // a plain $ref
	}
	return m.declare(schema, parts, hint)
}

func (m *model) declare(identity doc.Raw, parts []part, hint string) *declaration {
	if d := m.declared[&identity[0]]; d != nil {
		return d
	}
	d := &declaration{parts: parts}
	if len(parts) > 0 {
		hint, d.comment = cmp.Or(parts[0].name, hint), commentOf(parts[0])
	}
	d.name = m.names.take(pascalCase(hint, "Type"))
	m.declared[&identity[0]], m.declarations = d, append(m.declarations, d)
	return d
}

func (m *model) readFields(d *declaration) {
	required, seen := map[string]bool{}, map[string]bool{}
	var listed []string
	for _, p := range d.parts {
		names, _, _ := strs(p.get("required"))
		for _, name := range names {
			name = m.fieldOf(name)
			listed, required[name] = append(listed, name), true
		}
	}
	add := func(name string, schema doc.Raw) {
		if allowed, isBool := schema.Bool(); !seen[name] && (allowed || !isBool) {
			t := m.typeOf(schema, d.name+" "+name)
			d.fields = append(d.fields, field{name: name, comment: commentOf(part{Raw: schema}), valueType: t, required: required[name]})
		}
		seen[name] = true
		m.steps++
	}
	for _, p := range d.parts {
		for it := p.get("properties").Iter(); it.Next() && m.err == nil; {
			if name := m.fieldOf(string(it.Key())); name == string(it.Key()) {
				add(name, it.Value())
			} else {
				listed = append(listed, name)
			}
		}
	}
	for _, name := range listed {
		add(name, nil)
	}
}

// fieldOf returns the field in which a name begins. A path may lead through arrays, so it states no type for that field.
func (m *model) fieldOf(name string) string {
	if m.paths {
		name, _, _ = strings.Cut(name, ".")
	}
	return name
}

// contains reports whether a value of the type holds a d without an array or a map in between. Go and Rust
// need an indirection there.
func (t *valueType) contains(d *declaration, visited map[*declaration]bool) bool {
	if t.kind != namedKind || visited[t.named] {
		return false
	}
	visited[t.named] = true
	return t.named == d || slices.ContainsFunc(t.named.fields, func(f field) bool { return f.contains(d, visited) })
}
