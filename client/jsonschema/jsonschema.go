// Package jsonschema inspects the body of a schema policy without evaluating it. Every way to set a schema uses it.
package jsonschema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// FieldPaths is a field of a policy's body. If it is true, a dotted name in the validator's $jsonSchema is a path, as in
// MongoDB. Otherwise it is the name of one field, as in validators that 0.3.0 has stored. It needs cluster level 5.
const FieldPaths = "dottedPaths"

// WithPaths returns the body of a schema that a user sets now. It has FieldPaths only where that makes a difference.
func WithPaths(body doc.Raw) doc.Raw {
	body = WithoutPaths(body)
	if LiteralName(body) == "" {
		return body
	}
	fields := body.Iter()
	body = slices.Concat(doc.AppendMapHead(nil, body.Len()+1), body[fields.End():])
	return doc.AppendBool(doc.AppendString(body, FieldPaths), true)
}

// WithoutPaths returns a body without FieldPaths.
func WithoutPaths(body doc.Raw) doc.Raw {
	for it := body.Iter(); it.Next(); {
		if string(it.Key()) == FieldPaths {
			fields := body.Iter()
			return slices.Concat(doc.AppendMapHead(nil, body.Len()-1), body[fields.End():it.Start()], body[it.End():])
		}
	}
	return body
}

// LiteralName returns a dotted name that a body does not treat as a path, although MongoDB does, or "".
func LiteralName(body doc.Raw) (dotted string) {
	flag, _ := doc.Field(body, FieldPaths)
	if paths, _ := flag.Bool(); paths {
		return ""
	}
	note := func(name string) {
		if dotted == "" && strings.Contains(name, ".") {
			dotted = name
		}
	}
	validator, _ := doc.Field(body, "validator")
	eachInFilter(validator, func(keyword string, value doc.Raw) {
		if keyword != "required" && keyword != "properties" && keyword != "dependencies" {
			return
		}
		for it := value.Iter(); it.Next(); {
			name, _ := it.Value().Str()
			note(name + string(it.Key()))
			for needed := it.Value().Iter(); it.Value().Kind() == doc.KindArray && needed.Next(); {
				name, _ := needed.Value().Str()
				note(name)
			}
		}
	})
	return dotted
}

// Warnings describes the keywords of a body's JSON Schema that look misspelled. The standard makes an unknown keyword
// an annotation, so it checks nothing. MongoDB's dialect rejects one.
func Warnings(body doc.Raw) (all []string) {
	const most = 20
	schema, _ := doc.Field(body, "jsonSchema")
	eachKeyword(schema, func(keyword string, _ doc.Raw) {
		if len(all) == most || slices.Contains(keywords, keyword) {
			return
		}
		i := slices.IndexFunc(keywords, func(known string) bool { return resembles(strings.ToLower(keyword), strings.ToLower(known)) })
		if i < 0 {
			return
		}
		warning := fmt.Sprintf("the unknown keyword %q checks nothing (did you mean %s?)", keyword, keywords[i])
		if !slices.Contains(all, warning) {
			all = append(all, warning)
		}
	})
	return all
}

var (
	// named have a schema for each name, and nested a schema or an array of them.
	named  = strings.Fields("properties patternProperties dependencies dependentSchemas $defs definitions")
	nested = strings.Fields(`items prefixItems additionalItems additionalProperties unevaluatedItems unevaluatedProperties
		contains propertyNames allOf anyOf oneOf not if then else contentSchema`)
	keywords = slices.Concat(named, nested, strings.Fields(`type bsonType enum const required dependentRequired pattern multipleOf
		minimum maximum exclusiveMinimum exclusiveMaximum minLength maxLength minItems maxItems uniqueItems minContains maxContains
		minProperties maxProperties $ref $dynamicRef $schema $id $anchor $dynamicAnchor $comment $vocabulary
		format title description default examples example deprecated readOnly writeOnly contentEncoding contentMediaType`))
)

// eachInFilter calls eachKeyword for every $jsonSchema of a filter.
func eachInFilter(filter doc.Raw, visit func(keyword string, value doc.Raw)) {
	for it := filter.Iter(); it.Next(); {
		if string(it.Key()) == "$jsonSchema" {
			eachKeyword(it.Value(), visit)
		} else {
			eachInFilter(it.Value(), visit)
		}
	}
}

// eachKeyword visits the keywords of a schema and of its subschemas, or those of an array of schemas.
func eachKeyword(schema doc.Raw, visit func(keyword string, value doc.Raw)) {
	for it := schema.Iter(); it.Next(); {
		keyword := string(it.Key())
		if schema.Kind() == doc.KindMap {
			visit(keyword, it.Value())
		}
		switch {
		case schema.Kind() == doc.KindArray || slices.Contains(nested, keyword):
			eachKeyword(it.Value(), visit)
		case slices.Contains(named, keyword):
			for sub := it.Value().Iter(); sub.Next(); {
				eachKeyword(sub.Value(), visit)
			}
		}
	}
}

// resembles reports whether two words differ by at most one letter, one swap of neighbors, or the plural in "ies".
func resembles(a, b string) bool {
	if min(len(a), len(b)) < len("ref") {
		return a == b
	}
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	swapped := len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
	return max(len(a), len(b)) <= 1 || swapped || a == "y" && b == "ies"
}
