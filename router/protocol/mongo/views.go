package mongo

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// createView runs a create that has viewOn. schema is the policy of its validation options, or nil.
func (c *call) createView(ctx context.Context, name string, schema doc.Raw) error {
	if schema != nil {
		_, err := validator.Parse(schema)
		if err != nil {
			return refuse(codeBadValue, "%v", err)
		}
		return refuse(codeInvalidOptions, "option not supported on a view: validator, validationLevel, validationAction")
	}
	_, err := OrderOptions(c.raw())
	switch {
	case err != nil:
		return err
	case truth(fieldOf(c.get(optionImages), "enabled")):
		return refuse(codeInvalidOptions, "option not supported on a view: %s", optionImages)
	case c.get("encryptedFields").Len() > 0:
		return refuse(6346401, "option not supported on a view: encryptedFields")
	}
	return c.defineView(ctx, api.AlterCreateView, api.View{Name: name, Collation: c.get("collation")})
}

// defineView sets a view, with the source and the pipeline of the command if it has them.
func (c *call) defineView(ctx context.Context, action api.AlterAction, v api.View) (err error) {
	if c.has("viewOn") {
		if c.text("viewOn") == "" {
			return refuse(codeBadValue, "'viewOn' cannot be empty")
		}
		v.On, err = collectionName(c.db, c.text("viewOn"))
		if err != nil {
			return err
		}
	}
	if c.has("pipeline") {
		v.Pipeline = pipeline.Array(slices.DeleteFunc(pipeline.Elements(c.get("pipeline")), isNull))
	}
	first, _ := doc.Element(v.Pipeline, 0)
	switch {
	case named(first, "$changeStream"):
		return refuse(codeOptionNotSupported, "$changeStream cannot be used in a view definition")
	case c.readsItself(&v):
		return refuse(codeViewCycle, "View cycle detected: %s reads itself", c.namespace())
	}
	err = c.checkSources(ctx, &v)
	if err != nil {
		return err
	}
	return c.alter(ctx, api.AlterRequest{Name: v.Name, Action: action, View: v})
}

// checkSources rejects a view whose chain of sources is a cycle, or too long to read.
func (c *call) checkSources(ctx context.Context, v *api.View) error {
	source := v.On
	for range engine.MaxViews {
		if source == v.Name {
			return refuse(codeViewCycle, "View cycle detected: %s is its own source", c.namespace())
		}
		d, _ := c.describe(ctx, source) // defining a view needs no permission on its source
		if d == nil || d.View == nil {
			return nil
		}
		source = d.View.On
	}
	return refuse(codeViewTooDeep, "View depth limit exceeded; maximum depth is %d", engine.MaxViews)
}

// readsItself reports whether a stage of a view names that view. A longer cycle of stages fails when it is read.
func (c *call) readsItself(v *api.View) bool {
	found := false
	resolve := func(db, name string) (string, error) {
		collection, err := c.stageCollection(db, name)
		found = found || collection == v.Name
		return collection, err
	}
	env := &pipeline.Env{Query: c.options(), Collection: resolve}
	_, _ = pipeline.Parse(v.Pipeline, env, v.On) // the engine reports an invalid pipeline
	return found
}
