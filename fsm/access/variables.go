package access

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/series"
)

// Subject is the user for whom rules are bound.
type Subject struct {
	User   string
	Roles  []string
	Claims doc.Raw // of the user's token; nil: there is none
}

// Encode returns the subject for another node. A nil subject is empty.
func (s *Subject) Encode() []byte {
	if s == nil {
		return nil
	}
	return array(doc.AppendString(nil, s.User), stringArray(s.Roles), doc.AppendBytes(nil, s.Claims))
}

// DecodeSubject reads what Encode returned.
func DecodeSubject(b []byte) (*Subject, error) {
	if len(b) == 0 {
		return nil, nil
	}
	var user, roles, claims doc.Raw
	err := checkBytes(b)
	if err == nil {
		user, _ = doc.Element(b, 0)
		roles, _ = doc.Element(b, 1)
		claims, _ = doc.Element(b, 2)
	}
	s := &Subject{}
	s.User, _ = user.Str()
	s.Claims, _ = claims.Bytes()
	if user.Kind() != doc.KindString || roles.Decode(&s.Roles) != nil || len(s.Claims) > 0 && checkBytes(s.Claims) != nil {
		return nil, errors.New("the user of a forwarded request is damaged")
	}
	return s, nil
}

func checkBytes(b []byte) error {
	return doc.Check(b, doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()})
}

// ClaimsFromJSON converts the payload of a token. It is plain JSON: no object stands for a regular expression or
// another type. The result is nil if no document can hold it.
func ClaimsFromJSON(text []byte) doc.Raw {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var claims map[string]any
	if d.Decode(&claims) != nil {
		return nil
	}
	raw, err := doc.Form2.Marshal(exactNumbers(claims))
	if err != nil {
		return nil
	}
	return raw
}

// exactNumbers keeps integers from being rounded, which could make one user's ID equal to another's.
func exactNumbers(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for name := range v {
			v[name] = exactNumbers(v[name])
		}
	case []any:
		for i := range v {
			v[i] = exactNumbers(v[i])
		}
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		if f, err := v.Float64(); err == nil && strings.ContainsAny(v.String(), ".eE") {
			return f
		}
		return nil
	}
	return v
}

// claim follows a path. The name of a claim may itself have dots, as a URL does.
func claim(v doc.Raw, path string) doc.Raw {
	for it := v.Iter(); v.Kind() == doc.KindMap && it.Next(); {
		if string(it.Key()) == path {
			return it.Value()
		}
		if rest, ok := strings.CutPrefix(path, string(it.Key())+"."); ok {
			if found := claim(it.Value(), rest); found != nil {
				return found
			}
		}
	}
	return nil
}

// noDocuments is a filter that matches nothing.
var noDocuments = object("$alwaysFalse", doc.AppendInt(nil, 1))

// binder replaces the variables of filters. A value only ever becomes the operand of a comparison or a
// $literal, so that it cannot act as an operator or a pattern.
type binder struct {
	policy  *Policy
	subject *Subject // nil: the filters are only checked, with placeholders
	meta    string   // series.SortedField of the collection

	// For lookups.
	collection string // that has the policy
	table      *lookupTable
	reading    bool // it binds a read filter

	variables int      // how many were replaced
	compared  []string // the fields that are compared with one
	missing   bool     // the current condition has a variable without a value
	err       error    // the first misplaced or unknown variable
}

// filter binds the filter of a rule.
func (b *binder) filter(filter doc.Raw) doc.Raw {
	bound := b.branch(filter)
	if either := series.InEitherOrder(bound, b.meta); either != nil {
		return either
	}
	return bound
}

// branch binds a whole filter or one alternative of it. With a missing value it matches nothing.
func (b *binder) branch(filter doc.Raw) doc.Raw {
	outer := b.missing
	b.missing = false
	bound := b.conditions(filter, false)
	if b.missing {
		bound = noDocuments
	}
	b.missing = outer
	return bound
}

// conditions binds a filter, or the operators of one field. Below a negation, an alternative that matches
// nothing would make the filter match more, so a missing value fails the negation as a whole.
func (b *binder) conditions(filter doc.Raw, negated bool) doc.Raw {
	if filter.Kind() != doc.KindMap {
		return b.constant(filter)
	}
	var arrays []doc.Raw
	bound := rewrite(filter, func(name string, v doc.Raw) doc.Raw {
		if !negated && name != doc.FieldID && !strings.HasPrefix(name, "$") && comparesVariable(v) {
			b.compared = append(b.compared, name)
			arrays = append(arrays, arrayTests(name)...)
		}
		switch name {
		case "$and", "$or", "$nor":
			return rewrite(v, func(_ string, part doc.Raw) doc.Raw {
				if name == "$or" && !negated {
					return b.branch(part)
				}
				return b.conditions(part, negated || name == "$nor")
			})
		case "$not", "$elemMatch":
			return b.conditions(v, negated || name == "$not")
		case "$eq", "$ne", "$gt", "$gte", "$lt", "$lte":
			return b.operand(v)
		case "$in", "$nin":
			if lookup, ok := lookupName(v); ok && name == "$in" && !negated && b.policy.Version >= 2 {
				return b.lookup(lookup)
			}
			return b.list(v)
		case "$expr":
			return b.expression(v)
		}
		switch first := v.Iter(); {
		case strings.HasPrefix(name, "$"):
		case isVariable(v):
			return object("$eq", b.operand(v))
		case v.Kind() == doc.KindMap && first.Next() && bytes.HasPrefix(first.Key(), []byte("$")):
			return b.conditions(v, negated)
		}
		return b.constant(v)
	})
	if b.policy.Version < 2 || len(arrays) == 0 {
		return bound
	}
	return allOf(bound, object("$nor", array(arrays...)))
}

// comparesVariable reports whether the condition of a field has a comparison with a variable, which one
// element of an array would satisfy.
func comparesVariable(condition doc.Raw) bool {
	for it := condition.Iter(); condition.Kind() == doc.KindMap && it.Next(); {
		switch string(it.Key()) {
		case "$eq", "$gt", "$gte", "$lt", "$lte", "$in":
			found := isVariable(it.Value())
			for element := it.Value().Iter(); !found && element.Next(); {
				found = isVariable(element.Value())
			}
			if found {
				return true
			}
		}
	}
	return isVariable(condition)
}

// arrayTests returns filters, one of which matches if a path leads to or through an array. A position in the path
// selects one element, so it needs none.
func arrayTests(path string) (tests []doc.Raw) {
	names := strings.Split(path, ".")
	for i := range names {
		if i+1 == len(names) || !isIndex(names[i+1]) {
			tests = append(tests, object(strings.Join(names[:i+1], "."), object("$type", doc.AppendString(nil, "array"))))
		}
	}
	return tests
}

func isVariable(v doc.Raw) bool {
	text, _ := v.Text()
	return bytes.HasPrefix(text, []byte("$$"))
}

// operand returns the value of a variable, or a constant as it is.
func (b *binder) operand(v doc.Raw) doc.Raw {
	if !isVariable(v) {
		return b.constant(v)
	}
	name, _ := v.Str()
	path, isClaim := strings.CutPrefix(name, "$$user.claims.")
	b.variables++
	switch {
	case strings.HasPrefix(name, lookupPrefix):
		b.fail(`%.100s is misplaced: a lookup is the whole list of an $in that is not negated, in a policy with "version": 2`, name)
	case name != "$$user.id" && name != "$$user.roles" && (!isClaim || path == ""):
		b.fail("unknown variable %.100q (use $$user.id, $$user.roles or $$user.claims.NAME)", name)
	case b.subject == nil:
	case name == "$$user.id":
		return doc.AppendString(nil, b.subject.User)
	case name == "$$user.roles":
		return stringArray(b.subject.Roles)
	default:
		if value := claim(b.subject.Claims, path); value != nil && !value.IsNull() {
			return value
		}
		b.missing = true
	}
	return v
}

// list binds the operand of $in or $nin. It drops a claim's nulls, which would match a missing field.
func (b *binder) list(v doc.Raw) doc.Raw {
	if !isVariable(v) {
		return rewrite(v, func(_ string, element doc.Raw) doc.Raw { return b.operand(element) })
	}
	if v = b.operand(v); v.Kind() != doc.KindArray {
		return array(v)
	}
	var values []doc.Raw
	for it := v.Iter(); it.Next(); {
		values = append(values, it.Value())
	}
	return array(slices.DeleteFunc(values, doc.Raw.IsNull)...)
}

func (b *binder) expression(v doc.Raw) doc.Raw {
	if name, _ := v.Str(); name != "$$user" && !strings.HasPrefix(name, "$$user.") && !b.namesLookup(name) {
		return rewrite(v, func(key string, part doc.Raw) doc.Raw {
			before := b.variables
			if key != "$literal" {
				part = b.expression(part)
			}
			if key == "regex" && b.variables > before {
				b.fail("a variable cannot be a regular expression")
			}
			return part
		})
	}
	value := b.operand(v)
	if b.subject == nil {
		return doc.AppendString(nil, "$placeholder") // the parser would check the type of a constant
	}
	return object("$literal", value)
}

// namesLookup is false in version 1, where an expression may have its own variable of that name.
func (b *binder) namesLookup(name string) bool {
	return b.policy.Version >= 2 && strings.HasPrefix(name, lookupPrefix)
}

// constant rejects the variables in a value.
func (b *binder) constant(v doc.Raw) doc.Raw {
	if isVariable(v) {
		b.fail("%.100s is misplaced: a variable is the value of a field, the operand of a comparison, $in or $nin, or a part of $expr", v)
	}
	return rewrite(v, func(_ string, part doc.Raw) doc.Raw { return b.constant(part) })
}

func (b *binder) fail(format string, args ...any) {
	if b.err == nil {
		b.err = fmt.Errorf(format, args...)
	}
}

// rewrite replaces each value in an object or an array. It returns other values as they are.
func rewrite(v doc.Raw, replace func(name string, part doc.Raw) doc.Raw) (out doc.Raw) {
	switch v.Kind() {
	case doc.KindMap:
		out = doc.AppendMapHead(out, v.Len())
	case doc.KindArray:
		out = doc.AppendArrayHead(out, v.Len())
	default:
		return v
	}
	for it := v.Iter(); it.Next(); {
		if v.Kind() == doc.KindMap {
			out = doc.AppendText(out, it.Key())
		}
		out = append(out, replace(string(it.Key()), it.Value())...)
	}
	return out
}

func object(name string, v doc.Raw) doc.Raw {
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), name), v...)
}

// merge joins the results of object.
func merge(objects ...doc.Raw) doc.Raw {
	out := doc.AppendMapHead(nil, len(objects))
	for _, o := range objects {
		out = append(out, o[1:]...)
	}
	return out
}

func array(values ...doc.Raw) doc.Raw {
	return append(doc.AppendArrayHead(nil, len(values)), slices.Concat(values...)...)
}

func stringArray(all []string) doc.Raw {
	out := doc.AppendArrayHead(nil, len(all))
	for _, s := range all {
		out = doc.AppendString(out, s)
	}
	return out
}
