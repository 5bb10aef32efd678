package mongo

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
)

// Some options of a collection change nothing in idb: every collection has pre-images, is stored by _id, and has the
// same storage engine. Tools read them back, so the policy api.PolicyMongoOptions stores them.

const (
	optionImages    = "changeStreamPreAndPostImages"
	optionClustered = "clusteredIndex"
)

// listedOnly returns those among the options of a collection as MongoDB lists them, or nil if there are none.
func listedOnly(options doc.Raw) (listed doc.Raw) {
	keep := func(name string, v doc.Raw) {
		if !isNull(v) {
			listed = catalog.WithOption(listed, name, v)
		}
	}
	if truth(fieldOf(options, "autoIndexId")) {
		keep("autoIndexId", doc.AppendBool(nil, true))
	}
	if images := fieldOf(options, optionImages); truth(fieldOf(images, "enabled")) {
		keep(optionImages, images)
	}
	for _, name := range []string{"storageEngine", "indexOptionDefaults"} {
		if v := fieldOf(options, name); v.Len() > 0 {
			keep(name, v)
		}
	}
	if validator.MongoOptions(options) == nil { // otherwise the schema has them
		keep(validator.FieldLevel, fieldOf(options, validator.FieldLevel))
		keep(validator.FieldAction, fieldOf(options, validator.FieldAction))
	}
	if v := fieldOf(options, optionClustered); v.Kind() == doc.KindMap {
		name, _ := fieldOf(v, "name").Str()
		index := catalog.WithOption(idIndex, "name", doc.AppendString(nil, cmp.Or(name, indexName(idIndex))))
		keep(optionClustered, catalog.WithOption(index, "unique", doc.AppendBool(nil, true)))
	}
	return listed
}

// WithListedOnly adds those in a body of api.PolicyMongoOptions that the options of a collection lack.
func WithListedOnly(options, body doc.Raw) doc.Raw {
	for it := listedOnly(body).Iter(); it.Next(); {
		if name := string(it.Key()); !named(options, name) {
			options = catalog.WithOption(options, name, it.Value())
		}
	}
	return options
}

// storedOnly returns what listedOnly has returned for a collection.
func storedOnly(d *api.Descriptor) doc.Raw { return definition.PolicyBody(d, api.PolicyMongoOptions) }

// listedIndexes is definitionsOf with the index of _id as that of a clustered collection, if this is one.
func listedIndexes(d *api.Descriptor) []doc.Raw {
	all := definitionsOf(d.Indexes)
	if clustered := fieldOf(listedOnly(storedOnly(d)), optionClustered); clustered != nil {
		clustered = catalog.WithOption(clustered, "collation", fieldOf(all[0], "collation"))
		all[0] = catalog.WithOption(clustered, "clustered", doc.AppendBool(nil, true))
	}
	return all
}

// uncountedIndexes is 1 if MongoDB does not count an index of _id, because the collection is stored in its order.
func uncountedIndexes(d *api.Descriptor) int {
	if d.Policy(api.PolicyTimeSeries) != nil || named(storedOnly(d), optionClustered) {
		return 1
	}
	return 0
}

// modifyListedOnly stores what a collMod says about them, after its other changes.
func (c *call) modifyListedOnly(ctx context.Context, name string) error {
	if !c.has(optionImages) && !c.hasValidatorOption() || c.level() < placement.Level5 {
		return nil
	}
	for {
		d, err := c.describe(ctx, name)
		if d == nil {
			return cmp.Or[error](err, refuse(codeNamespaceNotFound, "ns does not exist: %s", c.namespace()))
		}
		options := storedOnly(d)
		if c.has(optionImages) {
			options = catalog.WithOption(options, optionImages, c.get(optionImages))
		}
		if c.hasValidatorOption() {
			var level, action doc.Raw
			if d.Policy(api.PolicySchema) == nil { // withDefaults has left nothing else
				level, action = doc.AppendString(nil, "strict"), doc.AppendString(nil, "error")
			}
			options = catalog.WithOption(options, validator.FieldLevel, level)
			options = catalog.WithOption(options, validator.FieldAction, action)
		}
		change := api.PolicyChange{Kind: api.PolicyMongoOptions, Body: listedOnly(options), Conditional: true}
		if storedOnly(d).Equal(change.Body) {
			return nil
		}
		if p := d.Policy(change.Kind); p != nil {
			change.IfVersion = p.Version
		}
		err = c.alter(ctx, api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: change})
		if !hasCode(err, api.CodeVersionConflict) {
			return err
		}
	}
}

// createListed is create with the options that are only listed.
func (c *call) createListed(ctx context.Context, req api.AlterRequest, options doc.Raw) error {
	if c.level() < placement.Level5 {
		return c.create(ctx, req, options)
	}
	wanted := listedOnly(c.raw())
	d, _ := c.describe(ctx, req.Name) // the creation reports an error
	if d == nil || d.View != nil {
		return c.create(ctx, req, WithListedOnly(options, wanted))
	}
	have := storedOnly(d)
	if have != nil && !equalOptions(have, wanted) {
		return refuse(codeNamespaceExists, "namespace %s already exists, but with different options: %s", c.namespace(), shown(have))
	}
	if err := c.create(ctx, req, options); err != nil || have != nil || wanted == nil {
		return err
	}
	// An application may have created the collection with these options before they were stored.
	change := api.PolicyChange{Kind: api.PolicyMongoOptions, Body: wanted}
	return c.alter(ctx, api.AlterRequest{Name: req.Name, Action: api.AlterSetPolicy, Policy: change})
}

// equalOptions ignores the validation level and action, which are the defaults.
func equalOptions(a, b doc.Raw) bool {
	for _, name := range []string{validator.FieldLevel, validator.FieldAction} {
		a, b = catalog.WithOption(a, name, nil), catalog.WithOption(b, name, nil)
	}
	return doc.Compare(doc.Sorted(a), doc.Sorted(b)) == 0
}
