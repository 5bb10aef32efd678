package validator

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// clause is an operator of a validator as it was written. The parsed filter has rearranged them.
type clause struct {
	operator string
	location string
	kids     []*clause // of $and, $or, $nor and $not

	path    string // empty: the operator has no field
	spec    doc.Raw
	operand doc.Raw
	filter  *query.Filter
	schema  *query.Schema
}

var pointerToken = strings.NewReplacer("~", "~0", "/", "~1")

// parseClauses reads a filter that is known to be valid.
func parseClauses(filter doc.Raw, location string, o query.Options) (*clause, error) {
	var all []*clause
	for it := filter.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		c := &clause{operator: name, location: location + "/" + pointerToken.Replace(clip(name))}
		var err error
		switch name {
		case "$comment":
			continue
		case "$and", "$or", "$nor":
			c.kids = make([]*clause, v.Len())
			for each, i := v.Iter(), 0; err == nil && each.Next(); i++ {
				c.kids[i], err = parseClauses(each.Value(), c.location+"/"+strconv.Itoa(i), o)
			}
		case "$jsonSchema":
			c.spec = v
			c.schema, err = query.ParseMongoSchema(v, o.SchemaPaths)
		case "$expr", "$alwaysTrue", "$alwaysFalse":
			c.spec, c.operand = one(name, v), v
			c.filter, err = query.ParseFilter(c.spec, o)
		default:
			var tests []*clause
			if tests, err = parseTests(name, v, c.location, o); err == nil {
				all = append(all, tests...)
				continue
			}
		}
		if all = append(all, c); err != nil {
			return nil, err
		}
	}
	return conjunction(all), nil
}

func conjunction(all []*clause) *clause {
	if len(all) == 1 {
		return all[0]
	}
	return &clause{operator: "$and", kids: all}
}

// parseTests reads what a filter requires of a path.
func parseTests(path string, v doc.Raw, location string, o query.Options) (all []*clause, err error) {
	add := func(operator, location string, operand, spec doc.Raw) {
		c := &clause{operator: operator, location: location, path: path, operand: operand, spec: one(path, spec)}
		c.filter, err = query.ParseFilter(c.spec, o)
		all = append(all, c)
	}
	_, isRef := doc.Field(v, "$ref")
	if first := v.Iter(); !first.Next() || !strings.HasPrefix(string(first.Key()), "$") || isRef {
		operator := "$eq"
		if v.Kind() == doc.KindRegex {
			operator = "$regex"
		}
		add(operator, location, v, v)
		return all, err
	}
	for it := v.Iter(); err == nil && it.Next(); {
		name := string(it.Key())
		spec := one(name, it.Value())
		switch options, has := doc.Field(v, "$options"); {
		case name == "$options", name == "$comment":
		case name == "$not":
			var tests []*clause
			tests, err = parseTests(path, it.Value(), location+"/$not", o)
			all = append(all, &clause{operator: name, location: location + "/$not", path: path, kids: []*clause{conjunction(tests)}, operand: it.Value()})
		case name == "$regex" && has:
			spec = append(append(doc.AppendMapHead(nil, 2), spec[1:]...), one("$options", options)[1:]...)
			fallthrough
		default:
			add(name, location+"/"+name, it.Value(), spec)
		}
	}
	return all, err
}

// matches evaluates a clause. An error counts as a mismatch.
func (x *explanation) matches(c *clause) (ok bool, err error) {
	switch {
	case c.schema != nil:
		ok, _, err = c.schema.Check(x.ctx, x.whole, false)
	case c.filter != nil:
		ok, _, err = c.filter.MatchContext(x.ctx, x.whole, doc.Meta{})
	default:
		decisive := c.operator != "$and"
		found := slices.ContainsFunc(c.kids, func(kid *clause) bool {
			ok, failure := x.matches(kid)
			err = cmp.Or(err, failure)
			return ok == decisive
		})
		ok = found == (c.operator == "$or")
	}
	return ok && err == nil, err
}

// operators has the message of each operator's violation, and MongoDB's reasons for a mismatch and for a
// match that was not wanted. types are those that it applies to; nil: all.
var operators = map[string]struct {
	message, failed, matched string
	types                    []string
}{
	"$eq":          {"must be", "comparison failed", "comparison succeeded", nil},
	"$ne":          {"must not be", "comparison succeeded", "comparison failed", nil},
	"$gt":          {"must be greater than", "comparison failed", "comparison succeeded", nil},
	"$gte":         {"must be at least", "comparison failed", "comparison succeeded", nil},
	"$lt":          {"must be less than", "comparison failed", "comparison succeeded", nil},
	"$lte":         {"must be at most", "comparison failed", "comparison succeeded", nil},
	"$in":          {"must be one of", "no matching value found in array", "matching value found in array", nil},
	"$nin":         {"must be none of", "matching value found in array", "no matching value found in array", nil},
	"$type":        {"must have the type", "type did not match", "type did match", nil},
	"$regex":       {"must match the pattern", "regular expression did not match", "regular expression did match", []string{"regex", "string", "symbol"}},
	"$mod":         {"", "$mod did not evaluate to expected remainder", "$mod did evaluate to expected remainder", []string{"decimal", "double", "int", "long"}},
	"$size":        {"must have the size", "array length was not equal to given size", "array length was equal to given size", []string{"array"}},
	"$all":         {"must contain all of", "array did not contain all specified values", "array did contain all specified values", nil},
	"$elemMatch":   {"must have an item that matches", "array did not satisfy the child predicate", "array did satisfy the child predicate", []string{"array"}},
	"$bits":        {"", "bitwise operator failed to match", "bitwise operator matched successfully", []string{"binData", "decimal", "double", "int", "long"}},
	"$expr":        {"must satisfy", "expression did not match", "expression did match", nil},
	"$alwaysFalse": {"", "expression always evaluates to false", "", nil},
	"$alwaysTrue":  {"", "", "expression always evaluates to true", nil},
}

// clause explains why a clause does not match, or if inverted why it does. With report it adds violations.
func (x *explanation) clause(c *clause, inverted, report bool) doc.Ordered {
	d := fields("operatorName", c.operator)
	switch {
	case c.schema != nil && inverted:
		return append(d, fields("reason", "schema matched")...)
	case c.schema != nil:
		violations, omitted := len(x.Violations), x.Omitted
		if d, _ = x.schema(c.schema, c.spec, x.whole, c.location); !report {
			x.Violations, x.Omitted = x.Violations[:violations], omitted
		}
		return d
	case c.filter != nil:
		return x.test(c, inverted, report)
	}
	if report && c.operator != "$and" {
		v := api.Violation{Path: clip(c.path), Rule: c.operator, Location: c.location, Message: "must match at least one clause"}
		var value doc.Raw
		if c.operator == "$nor" {
			v.Message = "must match none of the clauses"
		} else if c.operator == "$not" {
			value, _ = doc.Get(x.whole, c.path)
			v.Message = "must not match " + show(c.operand)
		}
		x.add(v, value)
		report = false
	}
	if c.operator == "$not" {
		return append(d, fields("details", x.clause(c.kids[0], !inverted, false))...)
	}
	inverted = inverted != (c.operator == "$nor")
	list := []doc.Ordered{}
	for i, kid := range c.kids {
		if ok, err := x.matches(kid); ok == inverted || err != nil {
			list = append(list, fields("index", i, "details", x.clause(kid, inverted, report)))
		}
	}
	if inverted {
		return append(d, fields("clausesSatisfied", list)...)
	}
	return append(d, fields("clausesNotSatisfied", list)...)
}

// test is clause for an operator without subclauses.
func (x *explanation) test(c *clause, inverted, report bool) doc.Ordered {
	o := operators[c.operator]
	if strings.HasPrefix(c.operator, "$bits") {
		o = operators["$bits"]
	}
	message, reason := cmp.Or(o.message, "must satisfy "+c.operator)+" "+show(c.operand), cmp.Or(o.failed, "the value did not match")
	if inverted {
		reason = cmp.Or(o.matched, "the value did match")
	}
	var values []doc.Raw
	var value doc.Raw
	if c.path != "" {
		value, _ = doc.Get(x.whole, c.path)
		values = valuesAt(nil, x.whole, strings.Split(c.path, "."), !slices.Contains([]string{"$size", "$elemMatch", "$all"}, c.operator))
	}
	d := x.with(fields("operatorName", c.operator), "specifiedAs", c.spec)
	_, err := x.matches(c)
	switch {
	case err != nil:
		message += ", which cannot be evaluated" // the error may have values of the document
		d = append(d, fields("reason", "failed to evaluate aggregation expression")...)
	case c.operator == "$expr":
		d = append(d, fields("reason", reason, "expressionResult", inverted)...)
	case c.path == "":
		d = append(d, fields("reason", reason)...)
	case c.operator == "$exists" && value == nil && values == nil:
		message, d = "is required", append(d, fields("reason", "path does not exist")...)
	case c.operator == "$exists":
		message, d = "is not allowed", append(d, fields("reason", "path does exist")...)
	case value == nil && values == nil:
		d = append(d, fields("reason", "field was missing")...)
	default:
		d = append(d, x.considered(values, reason, o.types, c.operator == "$type")...)
	}
	if report {
		x.add(api.Violation{Path: clip(c.path), Rule: c.operator, Location: c.location, Message: message}, value)
	}
	return d
}

// considered returns the reason of a failed test with the values that it has seen.
func (x *explanation) considered(values []doc.Raw, reason string, expected []string, withTypes bool) (d doc.Ordered) {
	var types []string
	array := doc.AppendArrayHead(nil, len(values))
	for _, v := range values {
		if array = append(array, v...); !slices.Contains(types, query.TypeName(v)) {
			types = append(types, query.TypeName(v))
		}
	}
	slices.Sort(types)
	oneOrMany := func(name string, list []string) doc.Ordered {
		if len(list) == 1 {
			return fields(name, list[0])
		}
		return fields(name+"s", append([]string{}, list...))
	}
	d = fields("reason", reason)
	if expected != nil && len(values) > 0 && !slices.ContainsFunc(types, func(t string) bool { return slices.Contains(expected, t) }) {
		d = slices.Concat(fields("reason", "type did not match"), oneOrMany("consideredType", types), oneOrMany("expectedType", expected))
	}
	if len(values) == 1 {
		d = x.with(d, "consideredValue", values[0])
	} else {
		d = x.with(d, "consideredValues", array)
	}
	if withTypes {
		d = append(d, oneOrMany("consideredType", types)...)
	}
	return d
}

// valuesAt appends the values that a path leads to, through arrays. With elements, an array at its end
// counts as its elements.
func valuesAt(all []doc.Raw, v doc.Raw, path []string, elements bool) []doc.Raw {
	switch {
	case v == nil:
		return all
	case len(path) == 0 && (!elements || v.Kind() != doc.KindArray):
		return append(all, v)
	case v.Kind() != doc.KindArray:
		field, _ := doc.Field(v, path[0])
		return valuesAt(all, field, path[1:], elements)
	}
	for it, i := v.Iter(), 0; it.Next(); i++ {
		if len(path) == 0 {
			all = append(all, it.Value())
		} else if index, ok := doc.ParseIndex(path[0]); ok && index == i {
			all = valuesAt(all, it.Value(), path[1:], elements)
		} else if it.Value().Kind() == doc.KindMap {
			all = valuesAt(all, it.Value(), path, elements)
		}
	}
	return all
}
