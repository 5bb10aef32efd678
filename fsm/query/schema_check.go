package query

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/cockroachdb/apd/v3"

	"github.com/impossibledb/idb/client/doc"
)

// Schema is a JSON Schema that can explain why a value fails it. It is safe for concurrent use, and
// refers to the bytes that it was parsed from.
type Schema struct {
	root      *schema
	allowance *allowance // keeps its memory charged
	// NamesID reports that a 2020-12 schema has a rule for the field _id of the outermost object.
	NamesID bool
}

// ParseMongoSchema reads the value of $jsonSchema. paths is Options.SchemaPaths.
func ParseMongoSchema(raw doc.Raw, paths bool) (*Schema, error) {
	p := newStoredParser()
	p.SchemaPaths = paths
	root, err := p.schema(nil, raw, 1)
	return &Schema{root: root, allowance: p.allowance}, err
}

// SchemaFailure is a keyword that a value fails.
type SchemaFailure struct {
	Keyword string  // empty: the schema false
	Schema  doc.Raw // the subschema that has the keyword
	Value   doc.Raw
	Missing []string     // the required names that are absent
	Parts   []SchemaPart // the subschemas that fail; of oneOf, or else those that match
	at      *queryPath
}

// SchemaPart is the result of one subschema of a keyword.
type SchemaPart struct {
	// Name is the property that it was applied to or that it depends on; Index is the item, or else its
	// position among the keyword's subschemas.
	Name     string
	Index    int
	Schema   doc.Raw
	Pattern  string   // of patternProperties
	Missing  []string // of a dependency that is a list of names
	Failures []SchemaFailure
}

// Duplicate returns an element that fails uniqueItems.
func (f *SchemaFailure) Duplicate() doc.Raw { return repeated(sortedElements(f.Value)) }

var pointerToken = strings.NewReplacer("~", "~0", "/", "~1")

// Location returns the keyword's position in the schema, as a JSON Pointer.
func (f *SchemaFailure) Location() (pointer string) {
	for at := f.at; at != nil; at = at.up {
		token := pointerToken.Replace(clip(at.name))
		if token == "" {
			token = strconv.Itoa(at.index)
		}
		pointer = "/" + token + pointer
	}
	return pointer
}

// TypeName returns the name that $type has for the type of a value.
func TypeName(v doc.Raw) string { return typeName(v) }

// Bounds of one check.
const (
	maxFailures = 2000 // that it explains
	// References that descend into the value can make a check exponential in its depth. So a 2020-12 schema
	// may take this many steps, and schemaStepsPerByte more for each byte of the value.
	schemaSteps        = 2_000_000
	schemaStepsPerByte = 16
)

// Check reports whether a value satisfies the schema. With explain it also returns why not. An error
// is the context's, or says that the check is too expensive.
func (s *Schema) Check(ctx context.Context, v doc.Raw, explain bool) (ok bool, failures []SchemaFailure, err error) {
	m := newMatcher(v, doc.Meta{}, &Options{})
	m.eval.ctx = ctx
	c := schemaCheck{m: m, failuresLeft: maxFailures, steps: schemaSteps + schemaStepsPerByte*len(v)}
	ok, failures = c.check(s.root, v, nil, explain)
	err = m.failure()
	if m.done(); err != nil {
		return false, nil, err
	}
	return ok, failures, nil
}

// matches evaluates $jsonSchema in a filter.
func (s *schema) matches(m *matcher, v doc.Raw) bool {
	if s.whole {
		v = m.document()
	}
	c := schemaCheck{m: m}
	ok, _ := c.check(s, v, nil, false)
	return ok
}

// schemaCheck is the state of one check. After an error, which the matcher has, every subschema fails.
type schemaCheck struct {
	m            *matcher
	failuresLeft int // for failures
	steps        int
	// scope has the resources that were entered, outermost first, for $dynamicRef.
	scope []*schemaResource
}

// check applies a schema to a value. seen has a flag for each field or element, and gets those that the
// schema has evaluated; it is nil if no keyword depends on that.
func (c *schemaCheck) check(s *schema, v doc.Raw, seen []bool, explain bool) (ok bool, failures []SchemaFailure) {
	class, outer, scope := classOf(v), seen, len(c.scope)
	if s.resource != nil && len(s.resource.dynamic) > 0 && !slices.Contains(c.scope, s.resource) {
		c.scope = append(c.scope, s.resource)
	}
	last := len(s.rules) - 1
	own := last >= 0 && s.rules[last].op == ruleUnevaluated && (class == classMap || class == classArray)
	if own {
		seen = make([]bool, v.Len())
	}
	ok = c.spend(s, len(v)/8*min(1, last+1))
	for i := 0; i <= last && (ok || explain && c.failuresLeft > 0); i++ {
		r := s.rules[i]
		if r.class != classMissing && r.class != class {
			continue
		}
		var f *SchemaFailure
		if explain {
			f = &SchemaFailure{Keyword: r.at.keyword(r.op), Schema: s.raw, Value: v, at: r.at}
		}
		if c.holds(r, v, seen, f) {
			continue
		}
		if ok = false; explain {
			failures, c.failuresLeft = append(failures, *f), c.failuresLeft-1
		}
	}
	if own {
		mergeSeen(outer, seen)
	}
	c.scope = c.scope[:scope]
	return ok, failures
}

func (p *queryPath) keyword(op ruleOp) string {
	if op == ruleNever {
		return ""
	}
	return p.name
}

// spend counts one step, and one more for each 8 of work. false: the check has failed.
func (c *schemaCheck) spend(s *schema, work int) bool {
	if c.steps -= 1 + work/8; c.steps < 0 && s.resource != nil && c.m.err == nil {
		c.m.err = s.at.failed(codeOverflow, "the schema takes too many steps for this document (simplify its recursive references)")
	}
	return c.m.err == nil && c.m.eval.spend(stepWork/8+work)
}

func mergeSeen(into, from []bool) {
	for i := range into {
		into[i] = into[i] || from[i]
	}
}

// apply checks a subschema. If it fails, it is added to f, unless that is nil.
func (c *schemaCheck) apply(s *schema, v doc.Raw, seen []bool, f *SchemaFailure, name []byte, index int) bool {
	ok, _ := c.check(s, v, seen, false)
	if !ok && f != nil && c.failuresLeft > 0 {
		_, failures := c.check(s, v, seen, true)
		f.Parts = append(f.Parts, SchemaPart{Name: string(name), Index: index, Schema: s.raw, Failures: failures})
	}
	return ok
}

// try checks a subschema that may fail. Only if it does not, it counts in seen.
func (c *schemaCheck) try(s *schema, v doc.Raw, seen []bool) bool {
	var own []bool
	if seen != nil {
		own = make([]bool, len(seen))
	}
	ok, _ := c.check(s, v, own, false)
	if ok {
		mergeSeen(seen, own)
	}
	return ok
}

// goesOn reports whether a rule that has failed continues, to explain more.
func (c *schemaCheck) goesOn(f *SchemaFailure) bool {
	return f != nil && c.failuresLeft > 0 && c.m.err == nil
}

// holds evaluates a rule. It adds the details of a failure to f, unless that is nil.
func (c *schemaCheck) holds(r *rule, v doc.Raw, seen []bool, f *SchemaFailure) bool {
	if r.paths {
		return c.holdsByPath(r, v, f)
	}
	switch r.op {
	case ruleNever:
		return false
	case ruleType:
		return r.types&typeBit(v) != 0 || r.integer && isInteger(v)
	case ruleEnum:
		if class := classOf(v); class == classMap || class == classArray {
			v = doc.Sorted(v)
		}
		_, found := slices.BinarySearchFunc(r.enum, v, doc.CompareOrdered)
		return found
	case ruleBound:
		order := Compare(v, r.value)
		if r.upper {
			return (order < 0 || order == 0 && !r.exclusive) && !isNaN(v)
		}
		return order > 0 || order == 0 && !r.exclusive
	case ruleMultiple:
		d := r.decimal(v)
		return d.Form == apd.Finite && remainder(d, r.multiple).IsZero()
	case ruleSize:
		n := v.Len()
		if r.class == classString {
			text, ok := v.Text()
			if !ok { // a symbol
				return true
			}
			n = utf8.RuneCount(text)
		}
		return r.upper && int64(n) <= r.least || !r.upper && int64(n) >= r.least
	case rulePattern:
		text, ok := v.Text()
		return !ok || c.match(r.patterns[0], text)
	case ruleUnique:
		return repeated(sortedElements(v)) == nil
	case ruleRequired:
		return c.required(r, v, f)
	case ruleContains:
		return c.contains(r, v, seen)
	case ruleMeta:
		_, err := newSchemaParser(newStoredParser()).parse(nil, v, 1)
		return err == nil
	case ruleRef, ruleAllOf, ruleAnyOf, ruleOneOf, ruleNot, ruleIf:
		return c.combine(r, v, seen, f)
	}
	ok := true
	for it, i := v.Iter(), 0; (ok || c.goesOn(f)) && it.Next(); i++ {
		ok = c.member(r, v, it.Key(), it.Value(), i, seen, f) && ok
	}
	return ok
}

func isInteger(v doc.Raw) bool {
	if v.Kind() == doc.KindInt {
		return true
	}
	if !isNumber(v) {
		return false
	}
	d := new(rule).decimal(v)
	return d.Form == apd.Finite && (d.Exponent >= 0 || remainder(d, apd.New(1, 0)).IsZero())
}

func (c *schemaCheck) match(re *pattern, text []byte) (ok bool) {
	c.steps--
	if c.m.err == nil {
		ok, c.m.err = re.match(&c.m.eval.meter, text)
	}
	return ok
}

func (c *schemaCheck) required(r *rule, v doc.Raw, f *SchemaFailure) bool {
	var present []bool
	if f != nil {
		present = make([]bool, len(r.names))
	}
	missing := len(r.names)
	for it := v.Iter(); missing > 0 && it.Next(); {
		if i, ok := r.index[string(it.Key())]; ok {
			if missing--; f != nil {
				present[i] = true
			}
		}
	}
	for i, is := range present {
		if !is {
			f.Missing, c.failuresLeft = append(f.Missing, r.names[i]), c.failuresLeft-1
		}
	}
	return missing == 0
}

func (c *schemaCheck) contains(r *rule, v doc.Raw, seen []bool) bool {
	n := int64(0)
	for it, i := v.Iter(), 0; it.Next() && (n < r.least || r.most >= 0 || seen != nil); i++ {
		if ok, _ := c.check(r.subs[0], it.Value(), nil, false); ok {
			if n++; seen != nil {
				seen[i] = true
			}
		}
	}
	return n >= r.least && (r.most < 0 || n <= r.most)
}

// member applies a rule to the field or element i of parent.
func (c *schemaCheck) member(r *rule, parent doc.Raw, name []byte, v doc.Raw, i int, seen []bool, f *SchemaFailure) bool {
	evaluate := func(s *schema) bool {
		if seen != nil {
			seen[i] = true
		}
		return c.apply(s, v, nil, f, name, i)
	}
	switch r.op {
	case ruleProperties:
		at, named := r.index[string(name)]
		return !named || evaluate(r.subs[at])
	case rulePatterns:
		ok := true
		for at, re := range r.patterns {
			if !c.match(re, name) || evaluate(r.subs[at]) {
				continue
			}
			if ok = false; f != nil && len(f.Parts) > 0 && f.Parts[len(f.Parts)-1].Pattern == "" {
				f.Parts[len(f.Parts)-1].Pattern = r.names[at]
			}
		}
		return ok && c.m.err == nil
	case ruleAdditional:
		_, named := r.index[string(name)]
		return named || slices.ContainsFunc(r.patterns, func(re *pattern) bool { return c.match(re, name) }) || evaluate(r.subs[0])
	case ruleNames:
		return c.apply(r.subs[0], doc.AppendText(nil, name), nil, f, name, i)
	case ruleDependents:
		at, named := r.index[string(name)]
		return !named || c.dependent(r, at, parent, seen, f)
	case ruleTuple:
		return i >= len(r.subs) || evaluate(r.subs[i])
	case ruleItems:
		return int64(i) < r.least || evaluate(r.subs[0])
	}
	return seen[i] || evaluate(r.subs[0]) // ruleUnevaluated
}

// dependent checks what the presence of one field requires.
func (c *schemaCheck) dependent(r *rule, at int, v doc.Raw, seen []bool, f *SchemaFailure) bool {
	if r.subs[at] != nil {
		return c.apply(r.subs[at], v, seen, f, []byte(r.names[at]), at)
	}
	var missing []string
	for _, name := range r.needs[at] {
		if _, ok := doc.Field(v, name); !ok {
			missing = append(missing, name)
		}
	}
	if missing != nil && f != nil {
		f.Parts, c.failuresLeft = append(f.Parts, SchemaPart{Name: r.names[at], Index: at, Missing: missing}), c.failuresLeft-len(missing)
	}
	return missing == nil
}

// combine evaluates a rule whose subschemas apply to the value itself.
func (c *schemaCheck) combine(r *rule, v doc.Raw, seen []bool, f *SchemaFailure) bool {
	switch r.op {
	case ruleRef:
		target := r.subs[0]
		if r.dynamic != "" {
			if i := slices.IndexFunc(c.scope, func(x *schemaResource) bool { return x.dynamic[r.dynamic] != nil }); i >= 0 {
				target = c.scope[i].dynamic[r.dynamic]
			}
		}
		return c.apply(target, v, seen, f, nil, 0)
	case ruleNot:
		return !c.try(r.subs[0], v, nil) && c.m.err == nil
	case ruleIf:
		branch := r.subs[2]
		if c.try(r.subs[0], v, seen) {
			branch = r.subs[1]
		}
		return branch == nil || c.apply(branch, v, seen, f, nil, 0)
	case ruleAllOf:
		ok := true
		for i := 0; i < len(r.subs) && (ok || c.goesOn(f)); i++ {
			ok = c.apply(r.subs[i], v, seen, f, nil, i) && ok
		}
		return ok
	}
	matched := 0
	for i, s := range r.subs {
		if !c.try(s, v, seen) {
			continue
		}
		if matched++; r.op == ruleAnyOf && seen == nil {
			break
		}
		if f != nil {
			f.Parts = append(f.Parts, SchemaPart{Index: i, Schema: s.raw})
		}
	}
	for i := 0; matched == 0 && i < len(r.subs) && c.goesOn(f); i++ {
		c.apply(r.subs[i], v, nil, f, nil, i)
	}
	return matched == 1 || matched > 1 && r.op == ruleAnyOf
}
