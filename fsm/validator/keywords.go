package validator

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// keywords has the message of each keyword's violation, with %s for its value, and MongoDB's reason. They are
// in the order in which MongoDB reports them. A keyword without a message reports those of its subschemas.
var keywords = []struct{ name, message, reason string }{
	{"pattern", "must match the pattern %s", "regular expression did not match"},
	{"maxLength", "must have at most %s characters", "specified string length was not satisfied"},
	{"minLength", "must have at least %s characters", "specified string length was not satisfied"},
	{"multipleOf", "must be a multiple of %s", "considered value is not a multiple of the specified value"},
	{"maximum", "must be at most %s", "comparison failed"},
	{"minimum", "must be at least %s", "comparison failed"},
	{"exclusiveMaximum", "must be less than %s", "comparison failed"},
	{"exclusiveMinimum", "must be greater than %s", "comparison failed"},
	{"minItems", "must have at least %s items", "array did not match specified length"},
	{"maxItems", "must have at most %s items", "array did not match specified length"},
	{"uniqueItems", "must have no duplicate items", "found a duplicate item"},
	{"contains", "must have the required number of items that match %s", "array did not contain the specified items"},
	{"items", "", "At least one item did not match the sub-schema"},
	{"additionalItems", "", "At least one additional item did not match the sub-schema"},
	{"properties", "", ""},
	{"additionalProperties", "", "at least one additional property did not match the subschema"},
	{"patternProperties", "", ""},
	{"required", "", ""},
	{"minProperties", "must have at least %s fields", "specified number of properties was not satisfied"},
	{"maxProperties", "must have at most %s fields", "specified number of properties was not satisfied"},
	{"dependencies", "", ""},
	{"allOf", "", ""},
	{"anyOf", "must match at least one subschema", ""},
	{"oneOf", "must match exactly one subschema", "more than one subschema matched"},
	{"not", "must not match %s", "child expression matched"},
	{"enum", "must be one of %s", "value was not found in enum"},
	{"const", "must be %s", "value was not equal to the constant"},
	{"type", "must have the type %s", "type did not match"},
	{"bsonType", "must have the type %s", "type did not match"},
	{}, // all others
}

func keywordIndex(name string) (i int) {
	for i < len(keywords)-1 && keywords[i].name != name {
		i++
	}
	return i
}

// schema explains why a value fails a schema. location is that of the schema in the validator.
func (x *explanation) schema(s *query.Schema, raw, v doc.Raw, location string) (doc.Ordered, error) {
	_, failures, err := s.Check(x.ctx, v, true)
	x.violations(failures, "", location, "false")
	d := x.annotated(fields("operatorName", "$jsonSchema"), raw)
	return append(d, fields("schemaRulesNotSatisfied", x.details(failures))...), err
}

func join(path, name string) string {
	if path == "" || len(path) > maxTextBytes {
		return cmp.Or(path, clip(name))
	}
	return path + "." + clip(name)
}

// violations adds the failures of the value at a path. parent is the keyword whose subschema has them.
func (x *explanation) violations(failures []query.SchemaFailure, path, location, parent string) {
	for i := range failures {
		f := &failures[i]
		spec, _ := doc.Field(f.Schema, f.Keyword)
		v := api.Violation{Path: path, Rule: f.Keyword, Location: location + f.Location(), Message: keywords[keywordIndex(f.Keyword)].message}
		if exclusive := exclusiveForm(f); exclusive != "" {
			v.Message = keywords[keywordIndex(exclusive)].message
		}
		switch {
		case f.Keyword == "":
			v.Rule, v.Message = parent, "is not allowed"
		case f.Keyword == "required":
			for it, at, missing := spec.Iter(), 0, f.Missing; len(missing) > 0 && it.Next(); at++ {
				if name, _ := it.Value().Str(); name == missing[0] {
					x.add(api.Violation{Path: join(path, name), Rule: v.Rule, Location: v.Location + "/" + strconv.Itoa(at), Message: "is required"}, nil)
					missing = missing[1:]
				}
			}
			continue
		case strings.Contains(v.Message, "%s"):
			v.Message = fmt.Sprintf(v.Message, show(spec))
		case v.Message == "" && f.Parts == nil:
			v.Message = "must match the subschema"
		}
		if v.Message != "" {
			x.add(v, f.Value)
			continue
		}
		for _, p := range f.Parts {
			for _, name := range p.Missing {
				x.add(api.Violation{Path: join(path, name), Rule: v.Rule, Location: v.Location, Message: fmt.Sprintf("is required with %q", clip(p.Name))}, nil)
			}
			inner := path
			if strings.HasSuffix(f.Keyword, "tems") {
				inner = join(path, strconv.Itoa(p.Index))
			} else if strings.Contains(f.Keyword, "ropert") {
				inner = join(path, p.Name)
			}
			x.violations(p.Failures, inner, location, f.Keyword)
		}
	}
}

// exclusiveForm returns the keyword that makes a minimum or a maximum of MongoDB's dialect exclusive, or "".
func exclusiveForm(f *query.SchemaFailure) string {
	name := map[string]string{"minimum": "exclusiveMinimum", "maximum": "exclusiveMaximum"}[f.Keyword]
	flag, _ := doc.Field(f.Schema, name)
	if on, _ := flag.Bool(); !on {
		return ""
	}
	return name
}

// annotated adds the title and the description of a schema.
func (x *explanation) annotated(d doc.Ordered, schema doc.Raw) doc.Ordered {
	for _, name := range []string{"title", "description"} {
		text, _ := doc.Field(schema, name)
		d = x.with(d, name, text)
	}
	return d
}

// details returns failures as errInfo lists them.
func (x *explanation) details(failures []query.SchemaFailure) []doc.Ordered {
	slices.SortStableFunc(failures, func(a, b query.SchemaFailure) int { return keywordIndex(a.Keyword) - keywordIndex(b.Keyword) })
	list := []doc.Ordered{}
	for i := range failures {
		if f := &failures[i]; f.Keyword != "" {
			list = append(list, append(fields("operatorName", f.Keyword), x.detail(f)...))
		}
	}
	return list
}

// detail returns what follows the operatorName of a failure.
func (x *explanation) detail(f *query.SchemaFailure) (d doc.Ordered) {
	spec, _ := doc.Field(f.Schema, f.Keyword)
	reason := keywords[keywordIndex(f.Keyword)].reason
	specified := func() doc.Ordered {
		as := one(f.Keyword, spec)
		if name := exclusiveForm(f); name != "" {
			as = doc.AppendBool(doc.AppendString(append(doc.AppendMapHead(nil, 2), as[1:]...), name), true)
		}
		return x.with(nil, "specifiedAs", as)
	}
	parts := func(head func(p *query.SchemaPart) doc.Ordered) (list []doc.Ordered) {
		for i := range f.Parts {
			if p := &f.Parts[i]; p.Missing != nil {
				list = append(list, append(head(p), fields("missingProperties", p.Missing)...))
			} else {
				list = append(list, append(head(p), fields("details", x.details(p.Failures))...))
			}
		}
		return list
	}
	property := func(p *query.SchemaPart) doc.Ordered { return x.annotated(fields("propertyName", p.Name), p.Schema) }
	switch forbidden := spec.Kind() == doc.KindBool; {
	case f.Keyword == "required":
		return append(specified(), fields("missingProperties", slices.Sorted(slices.Values(f.Missing)))...)
	case f.Keyword == "not":
		return fields("reason", reason)
	case f.Parts == nil:
	case f.Keyword == "properties":
		position := map[string]int{}
		for it := spec.Iter(); it.Next(); {
			position[string(it.Key())] = len(position)
		}
		slices.SortFunc(f.Parts, func(a, b query.SchemaPart) int { return position[a.Name] - position[b.Name] })
		return fields("propertiesNotSatisfied", parts(property))
	case f.Keyword == "patternProperties":
		return fields("details", parts(func(p *query.SchemaPart) doc.Ordered {
			return append(property(p), fields("regexMatched", p.Pattern)...)
		}))
	case strings.HasSuffix(f.Keyword, "Properties") && forbidden:
		var names []string
		for _, p := range f.Parts {
			names = append(names, p.Name)
		}
		return append(specified(), fields(f.Keyword, names)...)
	case f.Keyword == "additionalProperties":
		return fields("reason", reason, "failingProperty", f.Parts[0].Name, "details", x.details(f.Parts[0].Failures))
	case strings.HasPrefix(f.Keyword, "depend"):
		return fields("failingDependencies", parts(func(p *query.SchemaPart) doc.Ordered {
			return fields("conditionalProperty", p.Name)
		}))
	case f.Keyword == "additionalItems" && forbidden:
		items := doc.AppendArrayHead(nil, f.Value.Len()-f.Parts[0].Index)
		for it, i := f.Value.Iter(), 0; it.Next(); i++ {
			if i >= f.Parts[0].Index {
				items = append(items, it.Value()...)
			}
		}
		return x.with(append(specified(), fields("reason", "found additional items")...), "additionalItems", items)
	case strings.HasSuffix(f.Keyword, "tems") && spec.Kind() == doc.KindArray:
		return fields("details", parts(func(p *query.SchemaPart) doc.Ordered { return fields("itemIndex", p.Index) }))
	case strings.HasSuffix(f.Keyword, "tems") && reason != "":
		return append(x.annotated(nil, spec), fields("reason", reason, "itemIndex", f.Parts[0].Index, "details", x.details(f.Parts[0].Failures))...)
	case f.Keyword == "oneOf" && f.Parts[0].Failures == nil:
		var matching []int
		for _, p := range f.Parts {
			matching = append(matching, p.Index)
		}
		return fields("reason", reason, "matchingSchemaIndexes", matching)
	default:
		return fields("schemasNotSatisfied", parts(func(p *query.SchemaPart) doc.Ordered { return x.annotated(fields("index", p.Index), p.Schema) }))
	}
	if d = append(specified(), fields("reason", reason)...); f.Keyword == "minProperties" || f.Keyword == "maxProperties" {
		return append(d, fields("numberOfProperties", f.Value.Len())...)
	}
	switch d = x.with(d, "consideredValue", f.Value); f.Keyword {
	case "type", "bsonType":
		d = append(d, fields("consideredType", query.TypeName(f.Value))...)
	case "minItems", "maxItems":
		d = append(d, fields("numberOfItems", f.Value.Len())...)
	case "uniqueItems":
		d = x.with(d, "duplicatedValue", f.Duplicate())
	}
	return d
}
