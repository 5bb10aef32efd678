package mongo

import (
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/router/catalog"
)

// validatorOptions are the options of create and collMod that a collection's schema policy stores.
var validatorOptions = []string{validator.FieldValidator, validator.FieldLevel, validator.FieldAction}

func (c *call) hasValidatorOption() bool {
	return c.has(validator.FieldValidator) || c.has(validator.FieldLevel) || c.has(validator.FieldAction)
}

// schemaBody returns a policy's body with the command's options. A validator replaces a JSON Schema too.
func (c *call) schemaBody(body doc.Raw) (doc.Raw, error) {
	if c.get(validator.FieldValidator).Len() > 0 {
		if name, _ := c.list[0].value.Str(); c.db == "admin" || c.db == "config" || c.db == "local" || strings.HasPrefix(name, "system.") {
			return nil, refuse(codeInvalidOptions, "Document validators are not allowed on %s", c.namespace())
		}
	}
	for _, name := range validatorOptions {
		if c.has(name) {
			body = catalog.WithOption(body, name, c.get(name))
		}
	}
	_, native := doc.Field(body, validator.FieldJSONSchema)
	_, paths := doc.Field(body, jsonschema.FieldPaths)
	switch {
	case c.has(validator.FieldValidator):
		return jsonschema.WithPaths(validator.MongoOptions(body)), nil
	case native || paths:
		return body, nil
	}
	return validator.MongoOptions(body), nil
}

// modifyValidator changes the options that collMod names, and keeps the others.
func (c *call) modifyValidator(ctx context.Context, d *api.Descriptor) error {
	for d != nil {
		change, err := c.validatorChange(d)
		if err != nil {
			return err
		}
		if err := c.alter(ctx, api.AlterRequest{Name: d.Collection.Name, Action: api.AlterSetPolicy, Policy: change}); !hasCode(err, api.CodeVersionConflict) {
			return err
		}
		if d, err = c.describe(ctx, d.Collection.Name); err != nil {
			return err
		}
	}
	return refuse(codeNamespaceNotFound, "ns does not exist: %s", c.namespace())
}

// validatorChange returns the schema that collMod makes of a collection's.
func (c *call) validatorChange(d *api.Descriptor) (api.PolicyChange, error) {
	change := api.PolicyChange{Kind: api.PolicySchema, Conditional: true, Body: doc.EmptyMap()}
	if p := d.Policy(api.PolicySchema); p != nil {
		change.Body, change.IfVersion = p.Body, p.Version
	}
	body, err := c.schemaBody(change.Body)
	if err == nil {
		change.Body = withDefaults(body)
	}
	return change, err
}

// withDefaults adds the level and the action to a body, as MongoDB's collMod does. Without other content
// they are no policy.
func withDefaults(body doc.Raw) doc.Raw {
	defaults := 0
	for _, option := range [][2]string{{validator.FieldLevel, "strict"}, {validator.FieldAction, "error"}} {
		usual, v := doc.Raw(doc.AppendString(nil, option[1])), fieldOf(body, option[0])
		if v == nil || v.Equal(usual) {
			v, defaults = usual, defaults+1
		}
		body = catalog.WithOption(body, option[0], v)
	}
	if body.Len() == defaults {
		return nil
	}
	return body
}

// collectionOptions returns the options that listCollections reports. A JSON Schema is no validator that
// MongoDB could read, so it is left out.
func collectionOptions(d *api.Descriptor) doc.Raw {
	if p := d.Policy(api.PolicySchema); p != nil {
		if options := validator.MongoOptions(p.Body); options != nil {
			return options
		}
	}
	return doc.EmptyMap()
}
