package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// IsDraft7 reports whether a JSON Schema declares the dialect draft-07, or draft-06, which is a part of it.
func IsDraft7(schema doc.Raw) bool {
	v, _ := doc.Field(schema, "$schema")
	uri, _ := v.Str()
	_, uri, _ = strings.Cut(strings.TrimSuffix(uri, "#"), "://")
	return uri == "json-schema.org/draft-07/schema" || uri == "json-schema.org/draft-06/schema"
}

// laterKeywords are those that draft-07 lacks. As unknown keywords they would check nothing.
var laterKeywords = strings.Fields(`prefixItems dependentRequired dependentSchemas unevaluatedProperties unevaluatedItems
	minContains maxContains $dynamicRef $dynamicAnchor $anchor`)

// parseDraft7 reads the keywords of a subschema. A $ref makes its siblings annotations.
func (p *schemaParser) parseDraft7(s *schema, depth int) error {
	err := p.keywords(s, depth, p.keywordDraft7)
	if ref := s.rule(ruleRef); ref != nil {
		s.rules = []*rule{ref}
	}
	return err
}

// resourceID returns the $id of a subschema, unless draft-07 ignores it or takes it for an anchor.
func (x *schemaRefs) resourceID(schema doc.Raw) doc.Raw {
	id, _ := doc.Field(schema, "$id")
	text, _ := id.Str()
	if _, refers := doc.Field(schema, "$ref"); x.draft7 && (refers || strings.HasPrefix(text, "#")) {
		return nil
	}
	return id
}

func (p *schemaParser) keywordDraft7(s *schema, r *rule, depth int) error {
	switch name := r.at.name; {
	case name == "$schema" && IsDraft7(s.raw):
		return nil
	case name == "$schema":
		return r.at.bad(codeFailedToParse, "a subschema cannot have another dialect than the schema")
	case name == "$id":
		text, _ := r.value.Str()
		if anchor, ok := strings.CutPrefix(text, "#"); ok {
			s.resource.anchors[anchor] = s
		}
		return nil
	case name == "dependencies" || name == "items" || name == "additionalItems":
		return p.mongoKeyword(s, r, depth)
	case slices.Contains(laterKeywords, name):
		return r.at.bad(codeFailedToParse, "%s is not a keyword of draft-07: remove it, or set $schema to %s", name, metaSchema)
	}
	return p.keyword2020(s, r, depth)
}
