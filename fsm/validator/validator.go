// Package validator checks documents against the schema of a collection, and explains why one fails.
//
// It owns the body of the policy api.PolicySchema. Package query evaluates the rules. It runs before a
// write is logged and never in Apply, so its results need not be the same in every build.
package validator

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/fsm/query"
)

// The fields of a body. All but the first are MongoDB's options of a collection.
const (
	FieldJSONSchema = "jsonSchema"
	FieldValidator  = "validator"
	FieldLevel      = "validationLevel"
	FieldAction     = "validationAction"
)

// Validator is a parsed schema policy. It is safe for concurrent use, and refers to the bytes of the body.
type Validator struct {
	Off      bool // nothing is checked at a write
	Moderate bool // a document that is invalid already can be updated
	Warn     bool // an invalid document is logged and written

	schema    *query.Schema // nil: it has a filter
	raw       doc.Raw
	collation doc.Raw
	filter    *query.Filter
	clause    func() (*clause, error) // the filter's parts, for explanations
	paths     bool                    // see jsonschema.FieldPaths
	timed     bool                    // the filter may use $$NOW
}

// Parse reads the body of a policy. The error is a *query.Error.
func Parse(body doc.Raw) (*Validator, error) { return ParseCollated(body, nil) }

// ParseCollated is Parse for a collection with a default collation, which applies to a filter.
func ParseCollated(body, collation doc.Raw) (*Validator, error) {
	if body.Kind() != doc.KindMap {
		return nil, invalid(14, "", "expected a document with jsonSchema or validator, not %s", body.Kind().Phrase())
	}
	v := &Validator{raw: doc.EmptyMap(), collation: collation}
	for it := body.Iter(); it.Next(); {
		var err error
		switch name, value := string(it.Key()), it.Value(); name {
		case FieldJSONSchema:
			v.schema, err = query.ParseSchema(value)
		case FieldValidator:
			v.raw, v.timed = value, bytes.Contains(value, []byte("$$NOW"))
		case jsonschema.FieldPaths:
			var ok bool
			if v.paths, ok = value.Bool(); !ok {
				err = invalid(14, name, "expected true or false")
			}
		case FieldLevel:
			var level string
			level, err = choice(name, value, "strict", "moderate", "off")
			v.Moderate, v.Off = level == "moderate", level == "off"
		case FieldAction:
			var action string
			action, err = choice(name, value, "error", "warn")
			v.Warn = action == "warn"
		default:
			err = invalid(2, "", "unknown field %.40q: expected jsonSchema, validator, validationLevel or validationAction", name)
		}
		if err != nil {
			return nil, err
		}
	}
	if _, both := doc.Field(body, FieldValidator); both && v.schema != nil {
		return nil, invalid(2, "", "a collection has a JSON Schema or a validator, not both")
	}
	return v, v.parseFilter()
}

func (v *Validator) parseFilter() (err error) {
	if err := checkOperators(v.raw); err != nil {
		return err
	}
	options := query.Options{Foreign: true, Stored: true, SchemaPaths: v.paths, Collation: v.collation, Now: time.Now().UTC().Truncate(time.Millisecond)}
	v.clause = sync.OnceValues(func() (*clause, error) { return parseClauses(v.raw, "", options) })
	v.filter, err = query.ParseFilter(v.raw, options)
	return err
}

func invalid(mongo int32, path, format string, args ...any) error {
	return &query.Error{Code: api.CodeBadPolicy, Mongo: mongo, Path: path, Text: fmt.Sprintf(format, args...)}
}

func choice(name string, v doc.Raw, choices ...string) (string, error) {
	text, _ := v.Str()
	if !slices.Contains(choices, text) {
		return "", invalid(2, name, "%.40s is none of %s", v, strings.Join(choices, ", "))
	}
	return text, nil
}

// checkOperators rejects the operators of a filter that need an index.
func checkOperators(filter doc.Raw) error {
	for it := filter.Iter(); it.Next(); {
		switch name := string(it.Key()); name {
		case "$text":
			return invalid(2, name, "a validator cannot search text")
		case "$near", "$nearSphere", "$geoNear":
			return invalid(5626500, name, "a validator cannot sort by distance (use $geoWithin)")
		case "$expr", "$jsonSchema", "$eq", "$ne", "$in", "$nin":
		default:
			if err := checkOperators(it.Value()); err != nil {
				return err
			}
		}
	}
	return nil
}

// Valid reports whether a document satisfies the rules, whatever the level and the action are. A document
// on which they cannot be evaluated is invalid. The only error is the context's.
func (v *Validator) Valid(ctx context.Context, id string, body doc.Raw) (ok bool, err error) {
	if v.schema != nil {
		ok, _, err = v.schema.Check(ctx, v.instance(id, body), false)
	} else if v, err = v.current(); err == nil {
		ok, _, err = v.filter.MatchContext(ctx, body, doc.Meta{ID: id})
	}
	if err != nil {
		return false, ctx.Err()
	}
	return ok, nil
}

// current returns the validator with the present time as $$NOW.
func (v *Validator) current() (*Validator, error) {
	if !v.timed {
		return v, nil
	}
	now := *v
	return &now, now.parseFilter()
}

// instance returns a document as a JSON Schema sees it: with _id only if the schema names it, so that
// additionalProperties need not allow it.
func (v *Validator) instance(id string, body doc.Raw) doc.Raw {
	if v.schema.NamesID {
		return doc.AppendForeign(nil, id, body)
	}
	return doc.Shown(body)
}

// Explain returns why a document is not Valid. The only error is the context's.
func (v *Validator) Explain(ctx context.Context, id string, body doc.Raw) (*api.Validation, error) {
	x := &explanation{
		ctx:         ctx,
		Validation:  api.Validation{ID: id},
		whole:       doc.AppendForeign(nil, id, body),
		perLocation: map[string]int{},
		bytesLeft:   maxInfoBytes,
	}
	var details doc.Ordered
	var err error
	if v.schema != nil {
		details, err = x.schema(v.schema, nil, v.instance(id, body), "")
	} else if v, err = v.current(); err == nil {
		var root *clause
		if root, err = v.clause(); err == nil {
			details = x.clause(root, false, true)
		}
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if len(x.Violations) == 0 {
		text := "does not match the validator"
		if err != nil {
			text = "cannot be checked: " + err.Error()
		}
		x.add(api.Violation{Rule: "$jsonSchema", Message: text}, nil)
		details = fields("operatorName", "$jsonSchema", "reason", text)
	}
	x.Info = x.info(details)
	return &x.Validation, nil
}

// MongoOptions returns the fields of a body that MongoDB has as options of a collection, or nil if they
// all have their default values.
func MongoOptions(body doc.Raw) doc.Raw {
	var options []byte
	n, effect := 0, false
	for it := body.Iter(); it.Next(); {
		switch name, v := string(it.Key()), it.Value(); {
		case name == FieldValidator && v.Kind() == doc.KindMap && v.Len() == 0, v.IsNull():
		case name == FieldValidator, name == FieldLevel, name == FieldAction:
			options, n = append(doc.AppendString(options, name), v...), n+1
			text, _ := v.Str()
			effect = effect || !(name == FieldLevel && text == "strict" || name == FieldAction && text == "error")
		}
	}
	if !effect {
		return nil
	}
	return append(doc.AppendMapHead(nil, n), options...)
}
