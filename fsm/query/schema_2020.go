package query

import (
	"cmp"
	paths "path"
	"regexp"
	"strconv"
	"strings"
	"unicode"

	"github.com/impossibledb/idb/client/doc"
)

// metaSchema is the URI of the dialect.
const metaSchema = "https://json-schema.org/draft/2020-12/schema"

// Bounds of a 2020-12 schema.
const (
	maxURI = 2 << 10 // bytes of an $id or a reference, resolved
	// maxApplied is how many subschemas can apply to one value, counted through all references.
	maxApplied = 100_000
)

// schemaResource is a schema with an $id, or the outermost one.
type schemaResource struct {
	uri     string
	root    *schema
	anchors map[string]*schema // by $anchor and $dynamicAnchor
	dynamic map[string]*schema
}

// schemaRefs has what references need while a 2020-12 schema is parsed. They are resolved at the end, and
// only within the schema.
type schemaRefs struct {
	current   *schemaResource
	resources map[string]*schemaResource
	all       []*schema
	byStart   map[*byte]*schema    // by the first byte of raw
	dynamic   map[string][]*schema // by $dynamicAnchor, of all resources
	applied   map[*schema]applied
	draft7    bool
}

func newSchemaParser(p *parser) *schemaParser {
	return &schemaParser{parser: p, refs: &schemaRefs{
		resources: map[string]*schemaResource{}, byStart: map[*byte]*schema{}, dynamic: map[string][]*schema{}, applied: map[*schema]applied{},
	}}
}

// ParseSchema reads a JSON Schema of the dialect 2020-12 or draft-07, which may also have MongoDB's keyword bsonType.
// It loads nothing: a reference to another document is an error.
func ParseSchema(raw doc.Raw) (*Schema, error) {
	p := newSchemaParser(newStoredParser())
	p.refs.draft7 = IsDraft7(raw)
	root, err := p.parse(nil, raw, 1)
	if err == nil {
		err = p.refs.link()
	}
	if err != nil {
		return nil, err
	}
	return &Schema{root: root, allowance: p.allowance, NamesID: p.refs.applied[root].namesID}, nil
}

func (p *schemaParser) parse2020(at *queryPath, v doc.Raw, depth int) (s *schema, err error) {
	x := p.refs
	switch v.Kind() {
	case doc.KindBool:
		s = boolSchema(at, v)
	case doc.KindMap:
		s = &schema{raw: v, at: at}
	default:
		return nil, at.bad(codeTypeMismatch, "a schema is a document or a bool, not %s", v.Kind().Phrase())
	}
	x.all, x.byStart[&v[0]] = append(x.all, s), s
	outer := x.current
	defer func() { x.current = outer }()
	if id := x.resourceID(v); id != nil || outer == nil {
		if x.current, err = x.newResource(s, id); err != nil {
			return nil, err
		}
	}
	if s.resource = x.current; v.Kind() == doc.KindBool {
		return s, nil
	}
	if x.draft7 {
		return s, p.parseDraft7(s, depth)
	}
	return s, p.keywords(s, depth, p.keyword2020)
}

func (x *schemaRefs) newResource(s *schema, id doc.Raw) (*schemaResource, error) {
	base := "schema:/"
	if x.current != nil {
		base = x.current.uri
	}
	text, ok := id.Str()
	name, fragment, _ := strings.Cut(text, "#")
	r := &schemaResource{uri: resolveURI(base, name), root: s, anchors: map[string]*schema{}, dynamic: map[string]*schema{}}
	switch at := s.at.field("$id"); {
	case id != nil && !ok || fragment != "" || len(r.uri) > maxURI:
		return nil, at.bad(codeFailedToParse, "$id wants a URI of at most %d bytes without a fragment, not %s", maxURI, show(id))
	case x.resources[r.uri] != nil:
		return nil, at.bad(codeFailedToParse, "another subschema has the $id %q", clip(text))
	}
	x.resources[r.uri] = r
	return r, nil
}

var anchorName = regexp.MustCompile(`^[A-Za-z_][-A-Za-z0-9._]*$`)

// replacedKeywords are those of earlier drafts. As unknown keywords they would check nothing.
var replacedKeywords = map[string]string{
	"dependencies": "dependentRequired or dependentSchemas", "additionalItems": "prefixItems and items",
	"$recursiveRef": "$dynamicRef", "$recursiveAnchor": "$dynamicAnchor",
}

// keyword2020 reads a keyword of 2020-12. Unknown ones are annotations, as are format and content.
func (p *schemaParser) keyword2020(s *schema, r *rule, depth int) (err error) {
	text, isText := r.value.Str()
	switch name := r.at.name; name {
	case "$schema":
		if strings.TrimSuffix(text, "#") != metaSchema {
			return r.at.bad(codeFailedToParse, "the dialect %s is not supported: convert the schema to draft-07 or %s", show(r.value), metaSchema)
		}
	case "$jsonSchema", "validator":
		if s.at == nil {
			return r.at.bad(codeFailedToParse, "%s is not a keyword of JSON Schema: give a MongoDB validator as such", name)
		}
	case "$anchor", "$dynamicAnchor":
		if other := s.resource.anchors[text]; !anchorName.MatchString(text) || other != nil && other != s {
			return r.at.bad(codeFailedToParse, "%s wants a name that no other subschema has, not %s", name, show(r.value))
		}
		if s.resource.anchors[text] = s; name == "$dynamicAnchor" {
			s.resource.dynamic[text], p.refs.dynamic[text] = s, append(p.refs.dynamic[text], s)
		}
	case "$ref", "$dynamicRef":
		r.op = ruleRef
		fallthrough
	case "$comment", "format", "contentEncoding", "contentMediaType":
		if !isText {
			return r.mistaken("a string")
		}
	case "$defs", "definitions":
		return p.named(r, 0, depth)
	case "const":
		r.op, r.enum = ruleEnum, []doc.Raw{doc.Sorted(r.value)}
	case "dependentRequired", "dependentSchemas":
		return p.dependents(r, depth, name == "dependentRequired", name == "dependentSchemas")
	case "prefixItems":
		return p.several(r, ruleTuple, classArray, depth)
	case "items":
		return p.one(r, ruleItems, classArray, depth)
	case "contains":
		r.least, r.most = 1, -1
		if v, ok := doc.Field(s.raw, "minContains"); ok {
			r.least, _ = wholeNumber(v)
		}
		if v, ok := doc.Field(s.raw, "maxContains"); ok {
			r.most, _ = wholeNumber(v)
		}
		return p.one(r, ruleContains, classArray, depth)
	case "minContains", "maxContains":
		_, err = schemaCount(r.at, r.value)
	case "propertyNames":
		return p.one(r, ruleNames, classMap, depth)
	case "unevaluatedProperties":
		return p.one(r, ruleUnevaluated, classMap, depth)
	case "unevaluatedItems":
		return p.one(r, ruleUnevaluated, classArray, depth)
	case "if":
		return p.one(r, ruleIf, classMissing, depth)
	case "then", "else", "contentSchema":
		return p.one(r, 0, classMissing, depth)
	default:
		if replacement, ok := replacedKeywords[name]; ok {
			return r.at.bad(codeFailedToParse, "%s is a keyword of an earlier draft: use %s", name, replacement)
		}
		_, err = p.sharedKeyword(r, depth)
	}
	return err
}

// link resolves the references, and rejects those whose evaluation would not end, or take too long.
func (x *schemaRefs) link() error {
	for _, s := range x.all {
		for _, r := range s.rules {
			switch r.op {
			case ruleIf:
				then, _ := doc.Field(s.raw, "then")
				otherwise, _ := doc.Field(s.raw, "else")
				r.subs = append(r.subs, x.schemaAt(then), x.schemaAt(otherwise))
			case ruleRef:
				if err := x.resolve(s, r); err != nil {
					return err
				}
			}
		}
	}
	for _, s := range x.all {
		if _, err := x.measure(s, s.at, 1); err != nil {
			return err
		}
	}
	return nil
}

// schemaAt returns the schema that was parsed from a part of the document, or nil.
func (x *schemaRefs) schemaAt(v doc.Raw) *schema {
	if len(v) == 0 {
		return nil
	}
	return x.byStart[&v[0]]
}

var pointerEscapes = strings.NewReplacer("~1", "/", "~0", "~")

func (x *schemaRefs) resolve(s *schema, r *rule) error {
	text, _ := r.value.Str()
	name, fragment, _ := strings.Cut(text, "#")
	uri := resolveURI(s.resource.uri, name)
	resource := x.resources[uri]
	if resource == nil && uri == metaSchema && fragment == "" {
		r.op = ruleMeta
		return nil
	}
	if resource == nil {
		return r.at.bad(codeFailedToParse, "%q is outside this schema, and nothing is loaded from the network or the disk: copy it into $defs", clip(text))
	}
	fragment = unescapeURI(fragment)
	target := resource.anchors[fragment]
	if fragment == "" || fragment[0] == '/' {
		v := resource.root.raw
		for _, token := range strings.Split(fragment, "/")[1:] {
			token = pointerEscapes.Replace(token)
			if i, ok := doc.ParseIndex(token); ok && v.Kind() == doc.KindArray {
				v, _ = doc.Element(v, i)
			} else {
				v, _ = doc.Field(v, token)
			}
		}
		target = x.schemaAt(v)
	}
	if target == nil {
		return r.at.bad(codeFailedToParse, "%q refers to no subschema", clip(text))
	}
	if r.subs = []*schema{target}; r.at.name == "$dynamicRef" && resource.dynamic[fragment] != nil {
		r.dynamic = fragment
	}
	return nil
}

// applied describes the subschemas that a schema applies to the same value, itself included.
type applied struct {
	count, depth int // 0: they are being counted
	namesID      bool
}

// measure computes applied for a schema that the keyword at refers to, or contains.
func (x *schemaRefs) measure(s *schema, at *queryPath, depth int) (applied, error) {
	sum, visited := x.applied[s]
	switch {
	case visited && sum.count == 0:
		return sum, at.bad(codeFailedToParse, "the reference is cyclic: it leads back to itself without a property or an item in between")
	case depth+sum.depth > maxDepth:
		return sum, at.bad(codeOverflow, "references are nested deeper than %d", maxDepth)
	case visited:
		return sum, nil
	}
	x.applied[s] = sum
	sum.count = 1
	for _, r := range s.rules {
		if _, named := r.index[doc.FieldID]; named {
			sum.namesID = true
		}
		if r.op != ruleDependents && (r.op < ruleRef || r.op > ruleIf) {
			continue
		}
		subs := r.subs
		if r.dynamic != "" {
			subs = x.dynamic[r.dynamic]
		}
		for _, sub := range subs {
			if sub == nil {
				continue
			}
			a, err := x.measure(sub, r.at, depth+1)
			if err != nil {
				return sum, err
			}
			sum = applied{sum.count + a.count, max(sum.depth, a.depth+1), sum.namesID || a.namesID}
			if sum.count > maxApplied {
				return sum, r.at.bad(codeOverflow, "through its references it applies more than %d subschemas to one value", maxApplied)
			}
		}
	}
	x.applied[s] = sum
	return sum, nil
}

// uriParts splits a URI without a fragment into its scheme, authority, path and query (RFC 3986, appendix B).
var uriParts = regexp.MustCompile(`(?s)^([^:/?]+:)?(//[^/?]*)?([^?]*)(\?.*)?`)

// resolveURI resolves a reference without a fragment. Packages with replicated state cannot import net/url.
func resolveURI(base, reference string) string {
	if reference == "" {
		return base
	}
	b, r := uriParts.FindStringSubmatch(base), uriParts.FindStringSubmatch(reference)
	if r[1] == "" && r[2] == "" {
		switch r[2] = b[2]; {
		case r[3] == "":
			r[3] = b[3]
		case r[3][0] != '/':
			r[3] = cmp.Or(b[3][:strings.LastIndexByte(b[3], '/')+1], "/") + r[3]
		}
	}
	if strings.HasPrefix(r[3], "/") {
		r[3] = strings.TrimSuffix(paths.Clean(r[3]+"\x00"), "\x00") // the last byte keeps a final slash
	}
	return cmp.Or(r[1], b[1]) + r[2] + r[3] + r[4]
}

var percentEscape = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)

func unescapeURI(text string) string {
	return percentEscape.ReplaceAllStringFunc(text, func(escape string) string {
		n, _ := strconv.ParseUint(escape[1:], 16, 8)
		return string([]byte{byte(n)})
	})
}

// ecmaTokens are the parts of an ECMAScript pattern that PCRE writes differently, and those that quote them.
var ecmaTokens = regexp.MustCompile(`(?s)\\u[0-9A-Fa-f]{4}|\\[upP]\{[\w=]+\}|\\.|[\[\]$]`)

// fromECMAScript rewrites a pattern of JSON Schema for the engine of $regex.
func fromECMAScript(text string) string {
	inClass := false
	return ecmaTokens.ReplaceAllStringFunc(text, func(token string) string {
		switch {
		case token == "[" || token == "]":
			inClass = token == "["
		case token == "$" && !inClass:
			return `\z` // not before a final line break
		case len(token) <= len(`\p{}`):
		case token[1] == 'u':
			return `\x{` + strings.Trim(token[2:], "{}") + "}"
		case token[1] == 'p' || token[1] == 'P':
			name := token[max(2, strings.IndexByte(token, '='))+1 : len(token)-1]
			return token[:3] + cmp.Or(unicode.CategoryAliases[name], name) + "}"
		}
		return token
	})
}
