package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// In MongoDB's dialect, a dotted name in required, properties and dependencies is a path. It may have several
// values, because it leads through arrays. Each keyword of a subschema then holds by itself, as in a filter: if one
// of the values of its type satisfies it, or if there is none.

// namesPaths reports whether a keyword has a dotted name.
func (r *rule) namesPaths() bool {
	named := r.op == ruleRequired || r.op == ruleProperties || r.op == ruleDependents
	return named && slices.ContainsFunc(append(slices.Concat(r.needs...), r.names...), func(name string) bool { return strings.Contains(name, ".") })
}

// holdsByPath is holds for a rule with paths.
func (c *schemaCheck) holdsByPath(r *rule, v doc.Raw, f *SchemaFailure) bool {
	absent := func(names []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return len(c.appendAtPath(nil, v, name)) > 0 })
	}
	if r.op == ruleRequired {
		missing := absent(r.names)
		if f != nil {
			f.Missing = missing
		}
		return len(missing) == 0
	}
	ok := true
	for i := 0; i < len(r.names) && (ok || c.goesOn(f)); i++ {
		name, values := r.names[i], c.appendAtPath(nil, v, r.names[i])
		switch {
		case len(values) == 0:
		case r.op == ruleProperties:
			if !c.checkValues(r.subs[i], values) {
				ok = false
				c.apply(r.subs[i], values[0], nil, f, []byte(name), i)
			}
		case r.subs[i] != nil:
			ok = c.apply(r.subs[i], v, nil, f, []byte(name), i) && ok
		default:
			missing := absent(r.needs[i])
			ok = ok && len(missing) == 0
			if len(missing) > 0 && f != nil {
				f.Parts = append(f.Parts, SchemaPart{Name: name, Index: i, Missing: missing})
			}
		}
	}
	return ok && c.m.err == nil
}

// checkValues applies a schema to the values of a path.
func (c *schemaCheck) checkValues(s *schema, values []doc.Raw) bool {
	for _, r := range s.rules {
		matched := 0
		for i := 0; r.op >= ruleAllOf && i < len(r.subs); i++ {
			if c.checkValues(r.subs[i], values) {
				matched++
			}
		}
		applies := func(v doc.Raw) bool { return r.class == classMissing || r.class == classOf(v) }
		holds := func(v doc.Raw) bool { return applies(v) && c.spend(s, len(v)/8) && c.holds(r, v, nil, nil) }
		var ok bool
		switch r.op {
		case ruleAllOf:
			ok = matched == len(r.subs)
		case ruleAnyOf:
			ok = matched > 0
		case ruleOneOf:
			ok = matched == 1
		case ruleNot:
			ok = matched == 0
		default:
			ok = !slices.ContainsFunc(values, applies) || slices.ContainsFunc(values, holds)
		}
		if !ok {
			return false
		}
	}
	return true
}

// appendAtPath appends the values at a path in an object or an array. An array at its end is one value.
func (c *schemaCheck) appendAtPath(all []doc.Raw, v doc.Raw, path string) []doc.Raw {
	if !c.m.eval.spend(stepWork/8 + len(v)/64) {
		return all
	}
	name, rest, more := strings.Cut(path, ".")
	next, found := doc.Field(v, name)
	if v.Kind() == doc.KindArray {
		for it := v.Iter(); it.Next(); {
			if it.Value().Kind() == doc.KindMap {
				all = c.appendAtPath(all, it.Value(), path)
			}
		}
		if i, isIndex := doc.ParseIndex(name); isIndex {
			next, found = doc.Element(v, i)
		}
	}
	switch {
	case !found:
		return all
	case more:
		return c.appendAtPath(all, next, rest)
	}
	return append(all, next)
}
