package client

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
)

// Schema says what the documents of a collection look like. It has a JSONSchema or a Validator.
//
//	users.SetSchema(ctx, client.Schema{JSONSchema: json.RawMessage(`{"required": ["email"]}`)})
//
// Both take what a document takes. A Schema that was read has them as Raw.
type Schema struct {
	JSONSchema any // JSON Schema 2020-12 or draft-07
	Validator  any // MongoDB's validator: a filter, which may have $jsonSchema
	// Level is "strict" (or empty), "moderate", which lets an invalid document be updated, or "off".
	Level string
	// Action is "error" (or empty), or "warn", which logs an invalid document and writes it.
	Action string

	// Version counts the changes of the collection's schema, from 1. SetSchema ignores it, and Time.
	Version uint64
	Time    time.Time
	// Removed marks the version in SchemaHistory that removed the schema.
	Removed bool

	literal bool // it was read, and a dotted name in its $jsonSchema is no path
}

// Warnings describes keywords that look misspelled, and dotted names that a stored validator does not treat as paths.
func (s *Schema) Warnings() []string {
	body, _ := s.body("", "") // an invalid schema has none
	warnings := jsonschema.Warnings(body)
	if s.literal {
		name := jsonschema.LiteralName(jsonschema.WithoutPaths(body))
		warnings = append(warnings, fmt.Sprintf("%q is the name of one field, not a path as in MongoDB (set the validator again, at cluster level 5)", name))
	}
	return warnings
}

// Validation says why a schema rejected a document (Error.Validation). Violation is one failed rule.
type (
	Validation = api.Validation
	Violation  = api.Violation
)

// BypassValidation writes a document even if it violates the collection's schema. It needs the permission
// to manage the collection, and is audited.
func BypassValidation() WriteOption { return WriteOption{kind: optBypassValidation} }

// SetSchema sets or replaces the schema of an existing collection, and returns it with its version. Once it
// has returned, no write that violates the schema commits. It does not check stored documents; CheckSchema
// does. An invalid schema is an ErrBadRequest. It needs cluster level 4.
func (c *Collection) SetSchema(ctx context.Context, s Schema) (Schema, error) {
	return c.setSchema(ctx, s, api.PolicyChange{})
}

// ReplaceSchema is SetSchema if the schema is at a version, or with 0 if there is none. Otherwise the error
// is ErrVersionConflict.
func (c *Collection) ReplaceSchema(ctx context.Context, version uint64, s Schema) (Schema, error) {
	return c.setSchema(ctx, s, api.PolicyChange{Conditional: true, IfVersion: version})
}

func (c *Collection) setSchema(ctx context.Context, s Schema, change api.PolicyChange) (_ Schema, err error) {
	change.Kind = api.PolicySchema
	if change.Body, err = s.body("set schema", c.name); err != nil {
		return Schema{}, err
	}
	p, err := c.SetPolicy(ctx, change)
	if err != nil {
		return Schema{}, err
	}
	return schemaOf(p), nil
}

// RemoveSchema removes the schema. It also succeeds if there is none.
func (c *Collection) RemoveSchema(ctx context.Context) error {
	_, err := c.SetPolicy(ctx, api.PolicyChange{Kind: api.PolicySchema})
	return err
}

// Schema returns the collection's schema, or nil if it has none.
func (c *Collection) Schema(ctx context.Context) (*Schema, error) {
	all, err := c.Policies(ctx)
	if p := api.FindPolicy(all, api.PolicySchema); p != nil {
		return new(schemaOf(*p)), nil
	}
	return nil, err
}

// SchemaHistory returns the current version of the schema and up to 20 earlier ones, oldest first.
func (c *Collection) SchemaHistory(ctx context.Context) (history []Schema, err error) {
	all, err := c.PolicyHistory(ctx, api.PolicySchema)
	for _, p := range all {
		history = append(history, schemaOf(p))
	}
	return history, err
}

func schemaOf(p api.Policy) Schema {
	field := func(name string) doc.Raw {
		v, _ := doc.Field(p.Body, name)
		return v
	}
	s := Schema{JSONSchema: rawOrNil(field("jsonSchema")), Validator: rawOrNil(field("validator")), Version: p.Version, Time: Timestamp(p.Time).Time(), Removed: len(p.Body) == 0}
	s.literal = jsonschema.LiteralName(p.Body) != ""
	s.Level, _ = field("validationLevel").Str()
	s.Action, _ = field("validationAction").Str()
	return s
}

// body returns the schema as a policy has it.
func (s *Schema) body(op, collection string) (Raw, error) {
	var fields []byte
	n := 0
	add := func(name string, v []byte) { fields, n = append(doc.AppendString(fields, name), v...), n+1 }
	if (s.JSONSchema == nil) == (s.Validator == nil) {
		return nil, refused(api.CodeBadPolicy, op, collection, "", "a schema has either a JSONSchema or a Validator")
	}
	name, rules := "jsonSchema", s.JSONSchema
	if rules == nil {
		name, rules = "validator", s.Validator
	}
	raw, err := encode(rules)
	if err != nil {
		return nil, refused(api.CodeBadPolicy, op, collection, "", "%v", err)
	}
	if add(name, raw); s.Level != "" {
		add("validationLevel", doc.AppendString(nil, s.Level))
	}
	if s.Action != "" {
		add("validationAction", doc.AppendString(nil, s.Action))
	}
	return jsonschema.WithPaths(append(doc.AppendMapHead(nil, n), fields...)), nil
}

// SchemaReport is the result of CheckSchema.
type SchemaReport struct {
	Invalid   uint64       // how many documents violate the schema
	Documents []Validation // the first of them, by ID
	Rules     []RuleCount  // the failed rules, the most frequent first
}

// RuleCount says how many documents fail one rule. Path is that of one of the violations.
type RuleCount struct {
	Location  string `idb:"_id"`
	Rule      string `idb:"rule"`
	Path      string `idb:"path"`
	Message   string `idb:"message"`
	Documents uint64 `idb:"documents"`
}

// CheckSchema finds the stored documents that violate a schema, at one timestamp and whatever its Level and
// Action are. It changes nothing, and checks the documents that the user may read. The report lists up to
// limit of them; 0 means 1,000. Options: AtTime.
func (c *Collection) CheckSchema(ctx context.Context, s Schema, limit int, opts ...ReadOption) (*SchemaReport, error) {
	body, err := s.body("check schema", c.name)
	if err != nil {
		return nil, err
	}
	if s.literal {
		body = jsonschema.WithoutPaths(body)
	}
	perDocument, perRule := D{"_id": D{"id": "$_id", "location": "$violations.location"}}, D{"_id": "$_id.location", "documents": D{"$sum": 1}}
	for _, name := range []string{"rule", "path", "message"} {
		perDocument[name], perRule[name] = D{"$first": "$violations." + name}, D{"$min": "$" + name}
	}
	pipeline := []D{{"$validate": body}, {"$facet": D{
		"documents": []D{{"$limit": cmp.Or(limit, 1000)}},
		"total":     []D{{"$count": "n"}},
		"rules":     []D{{"$unwind": "$violations"}, {"$group": perDocument}, {"$group": perRule}, {"$sort": doc.Ordered{{Name: "documents", Value: -1}, {Name: "_id", Value: 1}}}},
	}}}
	type result struct {
		Documents []struct {
			ID         Raw    `idb:"_id"`
			Omitted    uint32 `idb:"omitted"`
			Violations []struct {
				Path     string `idb:"path"`
				Rule     string `idb:"rule"`
				Location string `idb:"location"`
				Message  string `idb:"message"`
				Value    Raw    `idb:"value"`
			} `idb:"violations"`
		} `idb:"documents"`
		Total []struct {
			N uint64 `idb:"n"`
		} `idb:"total"`
		Rules []RuleCount `idb:"rules"`
	}
	report := new(SchemaReport)
	for r, err := range Aggregate[result](ctx, c, pipeline, append([]ReadOption{Foreign()}, opts...)...) {
		if err != nil {
			return nil, err
		}
		if report.Rules = r.Rules; len(r.Total) > 0 {
			report.Invalid = r.Total[0].N
		}
		for _, d := range r.Documents {
			found := Validation{Omitted: d.Omitted}
			found.ID, _ = doc.StoredID(d.ID) // of a stored document
			for _, v := range d.Violations {
				found.Violations = append(found.Violations, Violation{Path: v.Path, Rule: v.Rule, Location: v.Location, Message: v.Message, Value: v.Value})
			}
			report.Documents = append(report.Documents, found)
		}
	}
	return report, nil
}
