package scim

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/elimity-com/scim/schema"
)

// The syntax of paths and filters is the part of RFC 7644, section 3.4.2.2, that providers send:
//
//	path   = NAME [ "[" NAME "eq" VALUE { "and" NAME "eq" VALUE } "]" ] [ "." NAME ]
//	filter = term { "and" term }
//	term   = path [ "eq" VALUE ]
//
// The library's parser rejects a sub-attribute after the brackets of a filter, which Microsoft Entra ID sends.

// maxComparisons bounds a path or a filter.
const maxComparisons = 16

// path is attribute[where].sub, where the last two parts are optional.
type path struct {
	attribute string
	where     []equality
	sub       string
}

// equality compares a sub-attribute. A boolean or a number is its text.
type equality struct{ name, value string }

// term is one condition of a filter. Without a comparison, it asks for an element that the path selects.
type term struct {
	path
	compares bool
	value    string
}

var (
	spaceToken = regexp.MustCompile(`^\s*`)
	nameToken  = regexp.MustCompile(`^[\w$-]+`)
	eqToken    = regexp.MustCompile(`^\s+(?i:eq)\s+`)
	andToken   = regexp.MustCompile(`^\s+(?i:and)\s+`)
	valueToken = regexp.MustCompile(`^(?:"(?:[^"\\]|\\.)*"|[^\s"()\[\]]+)`)
)

// parser consumes a text. After a failure its results mean nothing.
type parser struct {
	rest        string
	comparisons int
	failed      bool
}

func parsePath(text string) (path, bool) {
	s := parser{rest: text}
	p := s.path()
	return p, !s.failed && s.rest == ""
}

func parseFilter(kind *resourceType, text string) (terms []term, ok bool) {
	s := parser{rest: strings.TrimSpace(text)}
	for more := true; more && !s.failed; more = s.take(andToken) != "" {
		s.rest = kind.relative(s.rest)
		t := term{path: s.path()}
		t.compares = len(t.where) == 0 || t.sub != ""
		if t.compares {
			t.value = s.comparison()
		}
		terms = append(terms, t)
	}
	return terms, !s.failed && s.rest == ""
}

func (s *parser) path() (p path) {
	p.attribute = s.need(nameToken)
	if s.skip("[") {
		s.take(spaceToken)
		for more := true; more && !s.failed; more = s.take(andToken) != "" {
			name := s.need(nameToken)
			p.where = append(p.where, equality{name, s.comparison()})
		}
		s.take(spaceToken)
		if !s.skip("]") {
			s.failed = true
		}
	}
	if s.skip(".") {
		p.sub = s.need(nameToken)
	}
	return p
}

// comparison reads `eq VALUE`. A value without quotes is taken as it is.
func (s *parser) comparison() string {
	s.comparisons++
	s.need(eqToken)
	value := s.need(valueToken)
	if s.comparisons > maxComparisons || strings.HasPrefix(value, `"`) && json.Unmarshal([]byte(value), &value) != nil {
		s.failed = true
	}
	return value
}

func (s *parser) take(token *regexp.Regexp) string {
	text := token.FindString(s.rest)
	s.rest = s.rest[len(text):]
	return text
}

func (s *parser) need(token *regexp.Regexp) string {
	text := s.take(token)
	s.failed = s.failed || text == ""
	return text
}

func (s *parser) skip(prefix string) (found bool) {
	s.rest, found = strings.CutPrefix(s.rest, prefix)
	return found
}

// resolve gives the names their spelling in the schema, and reports whether the attribute has such parts.
func (p *path) resolve(attribute schema.CoreAttribute) bool {
	p.attribute = attribute.Name()
	names := []*string{&p.sub}
	for i := range p.where {
		names = append(names, &p.where[i].name)
	}
	for _, name := range names {
		if *name == "" {
			continue
		}
		sub, ok := attribute.SubAttributes().ContainsAttribute(*name)
		if !ok {
			return false
		}
		*name = sub.Name()
	}
	return len(p.where) == 0 || attribute.MultiValued()
}

// isWhole reports whether the path names an attribute, and no part of it.
func (p path) isWhole() bool { return len(p.where) == 0 && p.sub == "" }

// member returns the ID in members[value eq ID].
func (p path) member() (id string, ok bool) {
	if len(p.where) != 1 || p.where[0].name != "value" || p.sub != "" {
		return "", false
	}
	return p.where[0].value, true
}

// selects reports whether an element of a list is an object that the path's filter matches.
func (p path) selects(element any) bool {
	o, ok := element.(object)
	return ok && !slices.ContainsFunc(p.where, func(e equality) bool { return !equal(o[e.name], e.value) })
}

func equal(stored any, text string) bool {
	return stored != nil && strings.EqualFold(fmt.Sprint(stored), text)
}
