package dashboard

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/typegen"
)

// Limits that keep an operation within operationTime and maxAnswerBytes. The CLI has none.
const (
	inferredDocuments = 100_000
	listedViolations  = 100
)

// schemaView is a schema as the editor has it.
type schemaView struct {
	Text      string `json:"text"`      // JSON; empty: the version removed the schema
	Validator bool   `json:"validator"` // MongoDB's dialect
	Level     string `json:"level"`
	Action    string `json:"action"`
	Version   uint64 `json:"version"`
	Time      int64  `json:"time"` // Unix milliseconds
}

type schemaRequest struct {
	Collection string
	schemaView
	Language string
}

func (q *schemaRequest) parse() (s client.Schema, rules doc.Raw, err error) {
	if rules, err = doc.Form2.FromJSON([]byte(q.Text)); err != nil {
		return s, nil, api.Refuse(api.CodeBadPolicy, "the schema is not valid JSON: %v", err)
	}
	if q.Validator {
		return client.Schema{Validator: rules, Level: q.Level, Action: q.Action}, rules, nil
	}
	return client.Schema{JSONSchema: rules, Level: q.Level, Action: q.Action}, rules, nil
}

// schema returns the versions of a collection's schema, newest first, and its references.
func schema(ctx context.Context, db *client.DB, q schemaRequest) (any, error) {
	history, err := db.Collection(q.Collection).SchemaHistory(ctx)
	if err != nil {
		return nil, err
	}
	versions := []schemaView{}
	for _, s := range slices.Backward(history) {
		v := schemaView{Validator: s.Validator != nil, Level: s.Level, Action: s.Action, Version: s.Version, Time: s.Time.UnixMilli()}
		for _, rules := range []any{s.JSONSchema, s.Validator} {
			if raw, ok := rules.(doc.Raw); ok {
				v.Text = raw.String()
			}
		}
		versions = append(versions, v)
	}
	references, err := db.Collection(q.Collection).References(ctx)
	return map[string]any{"versions": versions, "references": references}, err
}

// setSchema replaces the version that the page has shown.
func setSchema(ctx context.Context, db *client.DB, q schemaRequest) (any, error) {
	s, _, err := q.parse()
	if err == nil {
		_, err = db.Collection(q.Collection).ReplaceSchema(ctx, q.Version, s)
	}
	return nil, err
}

func removeSchema(ctx context.Context, db *client.DB, q schemaRequest) (any, error) {
	return nil, db.Collection(q.Collection).RemoveSchema(ctx)
}

func inferSchema(ctx context.Context, db *client.DB, q schemaRequest) (any, error) {
	rules, documents, err := db.Collection(q.Collection).InferSchema(ctx, nil, client.Limit(inferredDocuments))
	if err != nil {
		return nil, err
	}
	return map[string]any{"text": rules.String(), "documents": documents}, nil
}

func checkSchema(ctx context.Context, db *client.DB, q schemaRequest) (any, error) {
	type violation struct {
		ID        string `json:"id,omitempty"`
		Path      string `json:"path"`
		Rule      string `json:"rule"`
		Message   string `json:"message"`
		Value     string `json:"value,omitempty"`
		Documents uint64 `json:"documents,omitempty"`
	}
	s, _, err := q.parse()
	if err != nil {
		return nil, err
	}
	report, err := db.Collection(q.Collection).CheckSchema(ctx, s, listedViolations)
	if err != nil {
		return nil, err
	}
	rules, violations := []violation{}, []violation{}
	for _, r := range report.Rules {
		rules = append(rules, violation{Path: r.Path, Rule: r.Rule, Message: r.Message, Documents: r.Documents})
	}
	for _, d := range report.Documents {
		for _, v := range d.Violations {
			violations = append(violations, violation{ID: doc.FormatID(d.ID), Path: v.Path, Rule: v.Rule, Message: v.Message, Value: abbreviate(v.Value)})
		}
	}
	return map[string]any{"invalid": report.Invalid, "listed": len(report.Documents), "rules": rules, "violations": violations}, nil
}

func schemaTypes(_ context.Context, _ *client.DB, q schemaRequest) (any, error) {
	_, rules, err := q.parse()
	if err != nil {
		return nil, err
	}
	source, err := typegen.Generate(rules, q.Language, typegen.Options{Name: q.Collection})
	if err != nil {
		return nil, api.Refuse(api.CodeBadPolicy, "%v", err)
	}
	return string(source), nil
}

type referenceRequest struct {
	Collection string
	client.Reference
}

func addReference(ctx context.Context, db *client.DB, q referenceRequest) (any, error) {
	return nil, db.Collection(q.Collection).AddReference(ctx, q.Reference)
}

func dropReference(ctx context.Context, db *client.DB, q referenceRequest) (any, error) {
	return nil, db.Collection(q.Collection).DropReference(ctx, q.Field)
}
