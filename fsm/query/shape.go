package query

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// maxShape is how long the shape of one part of a query is.
const maxShape = 1000

// Shape is a filter without its values: {"status":?,"total":{"$gte":?}}. Queries that a
// program sends again and again with other values have one shape. It has names of fields,
// and nothing else of any document.
func Shape(filter doc.Raw) string { return shapeOf(filter, (*shaper).filter) }

// ShapeOfFields is the same of a sort or a projection: {"name":1,"sum":{"$add":["$a",?]}}.
func ShapeOfFields(fields doc.Raw) string { return shapeOf(fields, (*shaper).fields) }

// ShapeOfExpression is the same of an expression or a $group: {"_id":"$a","n":{"$sum":?}}.
func ShapeOfExpression(x doc.Raw) string { return shapeOf(x, (*shaper).expression) }

// ShapeOfUpdate is the same of an update: {"$set":{"a":?}}. Operators and replacements have no
// expressions, so everything below a field's name is a value.
func ShapeOfUpdate(update doc.Raw) string {
	if len(update) > 0 && update.Kind() == doc.KindArray {
		return ShapeOfPipeline(update)
	}
	return shapeOf(update, (*shaper).update)
}

func (s *shaper) update(v doc.Raw, depth int) {
	s.each(v, func(name string, v doc.Raw) bool {
		if depth == 0 && strings.HasPrefix(name, "$") {
			s.update(v, 1)
		} else {
			s.value()
		}
		return true
	})
}

// ShapeOfPipeline is the same of a pipeline: [{"$match":{"a":?}},{"$group":{"_id":"$b"}}].
func ShapeOfPipeline(stages doc.Raw) string {
	return shapeOf(stages, func(s *shaper, stages doc.Raw, depth int) {
		s.b = append(s.b, '[')
		for it := stages.Iter(); it.Next() && len(s.b) <= maxShape; {
			if len(s.b) > 1 {
				s.b = append(s.b, ',')
			}
			s.stage(it.Value(), depth+1)
		}
		s.b = append(s.b, ']')
	})
}

func (s *shaper) stage(v doc.Raw, depth int) {
	s.each(v, func(name string, v doc.Raw) bool {
		if name == "$sort" || name == "$project" {
			s.fields(v, depth+1)
		} else {
			s.operand(name, v, depth+1)
		}
		return true
	})
}

func shapeOf(raw doc.Raw, write func(*shaper, doc.Raw, int)) string {
	if len(raw) == 0 {
		return "{}"
	}
	s := shaper{b: make([]byte, 0, 64)}
	write(&s, raw, 0)
	if len(s.b) > maxShape {
		return strings.ToValidUTF8(string(s.b[:maxShape]), "") + "…"
	}
	return string(s.b)
}

type shaper struct{ b []byte }

func (s *shaper) value() { s.b = append(s.b, '?') }

// each writes a map, but for the fields that write leaves out. Anything else is a value.
func (s *shaper) each(v doc.Raw, write func(name string, v doc.Raw) bool) {
	if v.Kind() != doc.KindMap {
		s.value()
		return
	}
	s.b = append(s.b, '{')
	first := true
	for it := v.Iter(); it.Next() && len(s.b) <= maxShape; {
		start := len(s.b)
		if !first {
			s.b = append(s.b, ',')
		}
		name := string(it.Key())
		s.b = append(strconv.AppendQuote(s.b, name), ':')
		if !write(name, it.Value()) {
			s.b = s.b[:start]
			continue
		}
		first = false
	}
	s.b = append(s.b, '}')
}

// list writes an array, of elements with one shape the first.
func (s *shaper) list(v doc.Raw, write func(doc.Raw)) {
	s.b = append(s.b, '[')
	var all []string
	for it := v.Iter(); it.Next() && len(s.b) <= maxShape; {
		start := len(s.b)
		write(it.Value())
		one := string(s.b[start:])
		s.b = s.b[:start]
		if slices.Contains(all, one) {
			continue
		}
		if len(all) > 0 {
			s.b = append(s.b, ',')
		}
		all, s.b = append(all, one), append(s.b, one...)
	}
	s.b = append(s.b, ']')
}

func (s *shaper) filter(v doc.Raw, depth int) {
	if depth > maxDepth {
		s.value()
		return
	}
	s.each(v, func(name string, v doc.Raw) bool {
		switch {
		case name == "$comment":
			return false
		case (name == "$and" || name == "$or" || name == "$nor") && v.Kind() == doc.KindArray:
			s.list(v, func(v doc.Raw) { s.filter(v, depth+1) })
		case name == "$expr":
			s.expression(v, depth+1)
		case isOperators(v, false):
			s.tests(v, depth+1)
		default:
			s.value()
		}
		return true
	})
}

func (s *shaper) tests(v doc.Raw, depth int) {
	s.each(v, func(name string, v doc.Raw) bool {
		switch {
		case name == "$comment" || name == "$options":
			return false
		case name == "$exists":
			s.b = strconv.AppendBool(s.b, truth(v))
		case name == "$not" && v.Kind() == doc.KindMap && depth < maxDepth, name == "$elemMatch" && isOperators(v, true) && depth < maxDepth:
			s.tests(v, depth+1)
		case name == "$elemMatch":
			s.filter(v, depth+1)
		default:
			s.value()
		}
		return true
	})
}

func (s *shaper) fields(v doc.Raw, depth int) {
	s.each(v, func(name string, v doc.Raw) bool {
		if name == IndexOrder {
			s.value()
		} else if n, whole := wholeNumber(v); whole && n >= -1 && n <= 1 || v.Kind() == doc.KindBool {
			s.b = doc.Form2.AppendJSON(s.b, v)
		} else {
			s.expression(v, depth+1)
		}
		return true
	})
}

// operand writes what stands under a name in an expression or a stage. Some names introduce literals or
// filters, in which a string that begins with a dollar sign is no path.
func (s *shaper) operand(name string, v doc.Raw, depth int) {
	switch name {
	case "$literal", "$const", "$documents":
		s.value()
	case "$match", "$elemMatch", "restrictSearchWithMatch", "query":
		s.filter(v, depth)
	default:
		s.expression(v, depth)
	}
}

// plainPath matches the field paths and variables that a shape shows. Other strings that begin with a
// dollar sign are mostly values that lack a $literal: password hashes, prices.
var plainPath = regexp.MustCompile(`^\$\$?[\pL_][\pL\pN_.-]*$`)

// expression keeps operators and the paths of fields.
func (s *shaper) expression(v doc.Raw, depth int) {
	text, isText := v.Str()
	switch kind := v.Kind(); {
	case isText && plainPath.MatchString(text):
		s.b = strconv.AppendQuote(s.b, text)
	case kind == doc.KindMap && depth < maxDepth:
		s.each(v, func(name string, v doc.Raw) bool {
			s.operand(name, v, depth+1)
			return true
		})
	case kind == doc.KindArray && depth < maxDepth:
		s.list(v, func(v doc.Raw) { s.expression(v, depth+1) })
	default:
		s.value()
	}
}
