package mongo

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
)

// successorSuffix ends the name under which the successor of an index is built; see placement/successor.go.
const successorSuffix = "~next"

// convertedIndex returns a definition after the options prepareUnique, unique and forceNonUnique of collMod, and
// reports the change. It returns nil if there is none.
func (c *call) convertedIndex(r *reply, f *fields, old doc.Raw) (doc.Raw, error) {
	isPrepared := catalog.IsPrepared(old)
	isUnique := truth(fieldOf(old, "unique")) && !isPrepared
	togglesPrepared := f.has("prepareUnique") && !isUnique && f.flag("prepareUnique") != isPrepared
	hasOthers := f.has("hidden") || f.has("expireAfterSeconds") || f.has("unique") || f.has("forceNonUnique")
	switch {
	case f.has("unique") && f.has("forceNonUnique"):
		return nil, refuse(codeInvalidOptions, "collMod: unique and forceNonUnique cannot be combined")
	case f.has("forceNonUnique") && !f.flag("forceNonUnique"):
		return nil, refuse(codeBadValue, "collMod: forceNonUnique cannot be false")
	case togglesPrepared && hasOthers:
		return nil, refuse(codeInvalidOptions, "collMod: prepareUnique cannot be combined with another change")
	case f.flag("unique") && !isUnique && !isPrepared:
		return nil, refuse(codeInvalidOptions, "collMod: the index cannot become unique (set prepareUnique first)")
	case c.flag("dryRun") && (togglesPrepared || f.has("forceNonUnique")):
		return nil, refuse(codeInvalidOptions, "collMod: dryRun cannot check prepareUnique or forceNonUnique")
	case togglesPrepared:
		r.bool("prepareUnique_old", isPrepared)
		r.bool("prepareUnique_new", !isPrepared)
		return catalog.WithUniqueness(old, false, !isPrepared), nil
	case f.flag("unique") && isPrepared:
		if !c.flag("dryRun") {
			r.bool("unique_new", true)
		}
		return catalog.WithUniqueness(old, true, false), nil
	case f.flag("forceNonUnique") && isUnique:
		r.bool("forceNonUnique_new", true)
		return catalog.WithUniqueness(old, false, false), nil
	}
	return nil, nil
}

// uniquenessChanges returns the change that gives an index the definition of convertedIndex, if there is one.
func (c *call) uniquenessChanges(r *reply, d *api.Descriptor, f *fields, old doc.Raw) ([]api.AlterRequest, error) {
	converted, err := c.convertedIndex(r, f, old)
	if err != nil {
		return nil, err
	}
	if converted == nil {
		return c.abandonSuccessor(d, f, catalog.IndexName(indexName(old))), nil
	}
	if why := c.s.o.Engine.Opts.Placement.View().Links.ReadOnly(d.Collection.Name); why != "" {
		return nil, api.Refuse(api.CodeWriteRejected, "%s: %s", d.Collection.Name, why)
	}
	have := definition.IndexNamed(d, catalog.IndexName(indexName(old)))
	x := api.IndexInfo{Spec: have.Spec, Definition: converted}
	x.Spec.Unique = truth(fieldOf(converted, "unique"))
	var obstacle string
	switch {
	case c.level() < placement.Level5:
		obstacle = "the upgrade is not finalized (run idb cluster finalize)"
	case f.has("global"):
		obstacle = "the command also sets global (use two commands)"
	case d.Policy(api.PolicyTimeSeries) != nil:
		obstacle = "a time series has no unique indexes"
	case len(have.Building) > 0:
		obstacle = "it is still being built (retry when that is done)"
	case have.Unbuilt || !catalog.Defined(&x):
		obstacle = "it is unbuilt, or has options that MongoDB lacks (create another index)"
	case c.flag("dryRun"): // a prepared index has no duplicates
		return nil, nil
	default:
		return []api.AlterRequest{{Name: d.Collection.Name, Action: api.AlterReplaceIndex, Index: x}}, nil
	}
	return nil, refuse(codeInvalidOptions, "collMod: index %s cannot be converted: %s", indexName(old), obstacle)
}

// abandonSuccessor returns the change by which prepareUnique: false undoes an interrupted conversion, if there is one.
func (c *call) abandonSuccessor(d *api.Descriptor, f *fields, name string) []api.AlterRequest {
	next := definition.IndexNamed(d, catalog.IndexName(name+successorSuffix))
	undoes := f.has("prepareUnique") && !f.flag("prepareUnique") && !c.flag("dryRun")
	if !undoes || next == nil || !catalog.IsPrepared(next.Definition) {
		return nil
	}
	return []api.AlterRequest{{Name: d.Collection.Name, Action: api.AlterDropIndex, Index: *next}}
}

// dropSuccessor drops what an interrupted conversion of an index has left, if anything. Its name alone does not
// identify a successor, because users can choose such a name too.
func (c *call) dropSuccessor(ctx context.Context, d *api.Descriptor, name string) error {
	old := definition.IndexNamed(d, name)
	next := definition.IndexNamed(d, catalog.IndexName(name+successorSuffix))
	if old == nil || next == nil || old.Spec.Unique == next.Spec.Unique {
		return nil
	}
	if !slices.Equal(old.Spec.Fields, next.Spec.Fields) {
		return nil
	}
	return c.dropIndex(ctx, d.Collection.Name, next.Spec.Name)
}

// convertIndex makes a change of uniquenessChanges. After an interruption, a repetition finds the successor.
func (c *call) convertIndex(ctx context.Context, d *api.Descriptor, change api.AlterRequest) error {
	x := change.Index
	if definition.IndexNamed(d, x.Spec.Name).Spec.Unique == x.Spec.Unique {
		return c.alter(ctx, change)
	}
	x.Spec.Name = catalog.IndexName(x.Spec.Name + successorSuffix)
	x.Spec.Version = index.Latest(&x.Spec)
	x.Spec.Expires, x.Spec.ExpireAfter = false, 0 // an abandoned successor must not delete documents
	x.Definition = catalog.WithOption(x.Definition, "name", doc.AppendString(nil, x.Spec.Name))
	err := c.buildIndex(ctx, change.Name, x)
	if err == nil {
		err = c.alter(ctx, change)
	}
	switch {
	case err == nil:
	case hasCode(err, api.CodeIndexNotFound): // the index was changed or dropped meanwhile
		return cmp.Or[error](c.dropIndex(ctx, change.Name, x.Spec.Name), refuse(codeIndexNotFound, "%v", err))
	case wordOf(err).Code == codeDuplicateKey:
		return refuse(codeCannotConvert, "collMod: prepareUnique needs an index without duplicates "+
			"(remove them first): %s", wordOf(err).Text)
	}
	return err
}
