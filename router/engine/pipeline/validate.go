package pipeline

import (
	"context"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/router/engine/expand"
)

// readValidate reads $validate, whose value is the body of a schema policy. For each document that violates
// it, the stage returns the _id and the violations.
func readValidate(p *parser, spec doc.Raw) (stage, error) {
	v, err := validator.ParseCollated(spec, p.env.Query.Collation)
	if err != nil {
		return nil, err
	}
	split := doc.Form2.SplitMeta
	if p.env.Query.Foreign {
		split = doc.SplitForeign
	}
	return making(func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
		id, body, err := split(d)
		if err != nil {
			return nil, failed(2, "a document cannot be validated: %v", err)
		}
		body = expand.Unmarked(body)
		if ok, err := v.Valid(ctx, id, body); ok || err != nil {
			return nil, err
		}
		why, err := v.Explain(ctx, id, body)
		if err != nil {
			return nil, err
		}
		violations := make([]doc.Raw, len(why.Violations))
		for i, x := range why.Violations {
			violations[i] = object("path", x.Path, "rule", x.Rule, "location", x.Location, "message", x.Message, "value", doc.Raw(x.Value))
		}
		key, _ := doc.Field(d, doc.FieldID)
		return object(doc.FieldID, key, "violations", array(violations), "omitted", int64(why.Omitted)), nil
	}), nil
}
