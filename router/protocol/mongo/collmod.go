package mongo

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
)

func init() {
	register("collMod", command{
		writes: true, fields: shapes{
			"collMod": anything, "index": object, "validator": object, "validationLevel": text, "validationAction": text, "viewOn": text, "pipeline": array,
			"expireAfterSeconds": anything, "changeStreamPreAndPostImages": object, "timeseries": object, "cappedSize": whole, "cappedMax": whole, "dryRun": flag,
			"retentionSeconds": whole, "keepVersions": whole, "accessPolicy": object,
		},
		run: runCollMod,
	})
}

// runCollMod changes a view, a validator, an index's visibility, uniqueness or TTL, or idb's own options global,
// retentionSeconds, keepVersions and accessPolicy.
func runCollMod(ctx context.Context, c *call, r *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	if err := c.checkImages(); err != nil {
		return err
	}
	options := api.AlterRequest{Name: name, Action: api.AlterOptions, SetRetention: c.has("retentionSeconds"), SetVersions: c.has("keepVersions")}
	seconds, versions := c.number("retentionSeconds"), c.number("keepVersions")
	options.Options = api.CollectionOptions{RetentionSeconds: uint64(seconds), RetentionVersions: uint32(versions)} // -1 is RetainForever
	ofView, ofOptions := c.has("viewOn") || c.has("pipeline"), options.SetRetention || options.SetVersions || c.has("cappedSize") || c.has("cappedMax")
	ofPolicies := c.hasValidatorOption() || c.has("accessPolicy")
	d, err := c.describe(ctx, name)
	if err == nil {
		err = c.modifyCap(d, &options)
	}
	switch {
	case err != nil:
		return err
	case d == nil:
		return refuse(codeNamespaceNotFound, "ns does not exist: %s", c.namespace())
	case seconds < -1 || versions < 0 || versions > math.MaxUint32:
		return refuse(codeBadValue, "collMod: retentionSeconds must be at least -1 (forever), and keepVersions from 0 to %d", uint32(math.MaxUint32))
	case d.View == nil && ofView:
		return refuse(codeInvalidOptions, "option only supported on a view: viewOn, pipeline")
	case d.View != nil && (c.has("index") || ofOptions || ofPolicies):
		return refuse(codeInvalidOptions, "option not supported on a view: index, validator, validationLevel, validationAction, retentionSeconds, keepVersions, accessPolicy")
	case c.has(optionImages) && (d.View != nil || d.Policy(api.PolicyTimeSeries) != nil):
		return refuse(codeInvalidOptions, "option not supported on a view or a time series: %s", optionImages)
	case c.isNull("accessPolicy"):
		return refuse(codeBadValue, "collMod: accessPolicy must be an object ({} removes the policy)")
	case c.flag("dryRun") && (!c.has("index") || ofView || ofOptions || ofPolicies || c.has(optionImages)):
		return refuse(codeInvalidOptions, "collMod: dryRun is supported only for an index")
	}
	if d.View != nil {
		if err := c.modifySeries(ctx, d); err != nil {
			return err
		}
		return c.defineView(ctx, api.AlterReplaceView, *d.View)
	}
	return c.modifyCollection(ctx, r, d, options, ofOptions)
}

// modifyCollection makes the changes of a collMod one by one, after it has checked all of them.
func (c *call) modifyCollection(ctx context.Context, r *reply, d *api.Descriptor, options api.AlterRequest, ofOptions bool) (err error) {
	var changes []api.AlterRequest
	if c.has("index") {
		if changes, err = c.indexChanges(r, d); err != nil {
			return err
		}
	}
	if c.has("accessPolicy") {
		change := api.PolicyChange{Kind: api.PolicyAccess}
		if body := c.get("accessPolicy"); body.Len() > 0 { // {} removes it, as it removes a validator
			change.Body = body
		}
		if err := c.checkPolicy(ctx, d, change); err != nil {
			return err
		}
		changes = append(changes, api.AlterRequest{Name: d.Collection.Name, Action: api.AlterSetPolicy, Policy: change})
	}
	if ofOptions {
		changes = append(changes, options)
	}
	if c.hasValidatorOption() && len(changes) > 0 {
		change, err := c.validatorChange(d)
		if err == nil {
			err = c.checkPolicy(ctx, d, change)
		}
		if err != nil {
			return err
		}
	}
	err = c.modifySeries(ctx, d)
	for i := 0; err == nil && i < len(changes); i++ {
		switch changes[i].Action {
		case api.AlterGlobalIndex:
			err = c.setGlobal(ctx, &changes[i])
		case api.AlterReplaceIndex:
			err = c.convertIndex(ctx, d, changes[i])
		default:
			err = c.alter(ctx, changes[i])
		}
	}
	if err == nil && c.hasValidatorOption() {
		err = c.modifyValidator(ctx, d)
	}
	if err != nil {
		return err
	}
	return c.modifyListedOnly(ctx, d.Collection.Name)
}

// setGlobal returns when queries use the global entries of an index, as createIndexes waits for a build.
func (c *call) setGlobal(ctx context.Context, change *api.AlterRequest) error {
	spec := &change.Index.Spec
	_, e := c.engine.Alter(ctx, change)
	if e == nil && spec.Global {
		e = c.awaitGlobal(ctx, change.Name, spec.Name)
	}
	if e != nil && e.Code == api.CodeBadIndex {
		return refuse(codeInvalidOptions, "%v", e)
	}
	return router.AsError(e)
}

func (c *call) awaitGlobal(ctx context.Context, collection, name string) *api.Error {
	x, e := c.engine.AwaitIndex(ctx, collection, name)
	if e == nil && !x.Spec.Global {
		return api.StaysLocal(collection, name)
	}
	return e
}

// checkPolicy validates a change for a user who may make it. The others get the error of the change itself.
func (c *call) checkPolicy(ctx context.Context, d *api.Descriptor, change api.PolicyChange) error {
	name := d.Collection.Name
	if c.engine.Require(api.RightManage, name) != nil {
		return nil
	}
	return router.AsError(c.engine.CheckPolicy(ctx, c.engine.Engine().Opts.Placement.View(), name, change))
}

// checkImages checks whether a collection is to keep documents as they were before and after a change, for
// change streams. All do, so the option is only listed.
func (c *call) checkImages() error {
	if !c.has(optionImages) {
		return nil
	}
	_, err := fieldsOf(c.of+"."+optionImages, c.get(optionImages), shapes{"enabled": boolean | required})
	return err
}

// modifiableOptions are the options of an index that collMod changes.
var modifiableOptions = []string{"hidden", "expireAfterSeconds", "unique", "prepareUnique", "forceNonUnique", "global"}

// modified is the index that collMod means.
func modified(have []doc.Raw, collection string, f *fields) (doc.Raw, error) {
	switch {
	case f.has("name") == f.has("keyPattern"):
		return nil, refuse(codeInvalidOptions, "Must specify either index name or key pattern, and not both")
	case !slices.ContainsFunc(modifiableOptions, f.has):
		return nil, refuse(codeInvalidOptions, "no expireAfterSeconds, hidden, unique, or prepareUnique field")
	case f.has("unique") && !f.flag("unique"):
		return nil, refuse(codeBadValue, "collMod: unique cannot be false (use forceNonUnique)")
	}
	var found []doc.Raw
	for _, index := range have {
		if f.has("name") && indexName(index) == f.text("name") || f.has("keyPattern") && indexKey(index).Equal(f.get("keyPattern")) {
			found = append(found, index)
		}
	}
	switch {
	case len(found) == 0:
		return nil, refuse(codeIndexNotFound, "cannot find index %s for ns %s", cmp.Or(f.text("name"), shown(f.get("keyPattern"))), collection)
	case len(found) > 1:
		return nil, refuse(codeAmbiguousIndex, "index keyPattern %s matches %d indexes, must use index name", shown(f.get("keyPattern")), len(found))
	case named(found[0], "clustered") && f.has("hidden"):
		return nil, refuse(6011800, "The 'hidden' option is not supported for a clusteredIndex")
	case named(found[0], "clustered"):
		return nil, refuse(codeIndexNotFound, "collMod cannot change the clusteredIndex of %s", collection)
	case indexName(found[0]) == "_id_" && f.has("expireAfterSeconds"):
		return nil, refuse(codeInvalidOptions, "the _id field does not support TTL indexes")
	case indexName(found[0]) == "_id_" && f.has("global"):
		return nil, refuse(codeInvalidOptions, "the _id index cannot be global (a query by _id already reads one shard group)")
	case indexName(found[0]) == "_id_":
		return nil, refuse(codeBadValue, "can't hide the _id index")
	}
	return found[0], nil
}

// indexChanges returns the changes of an index, and reports the old and the new values.
func (c *call) indexChanges(r *reply, d *api.Descriptor) (changes []api.AlterRequest, err error) {
	f, err := fieldsOf("collMod.index", c.get("index"), shapes{
		"name": text, "keyPattern": object, "hidden": flag, "expireAfterSeconds": whole, "unique": flag, "prepareUnique": flag, "global": flag,
		"forceNonUnique": flag,
	})
	if err != nil {
		return nil, err
	}
	index, err := modified(listedIndexes(d), d.Collection.Name, &f)
	if err != nil {
		return nil, err
	}
	changes, err = c.uniquenessChanges(r, d, &f, index)
	if err != nil {
		return nil, err
	}
	for _, one := range f.list {
		change := api.AlterRequest{Name: d.Collection.Name, Index: api.IndexInfo{Spec: api.IndexSpec{Name: catalog.IndexName(indexName(index))}}}
		old, there := doc.Field(index, one.name)
		seconds := min(wholeOf(one.value), maxExpiry)
		switch v := one.value; {
		case isNull(v):
		case one.name == "hidden" && truth(old) != truth(v):
			change.Action, change.Index.Spec.Hidden = api.AlterHideIndex, truth(v)
			r.bool("hidden_old", truth(old))
			r.bool("hidden_new", truth(v))
		case one.name == "global" && truth(old) != truth(v):
			change.Action, change.Index.Spec.Global = api.AlterGlobalIndex, truth(v)
			r.bool("global_old", truth(old))
			r.bool("global_new", truth(v))
		case one.name != "expireAfterSeconds":
		case seconds < 0 || seconds == 0 && isNotFinite(v): // for MongoDB NaN is 0, which deletes all documents
			return nil, refuse(codeInvalidOptions, "TTL index 'expireAfterSeconds' option must be a number from 0 to %d", maxExpiry)
		case kindsOf(index)[0] != "":
			return nil, refuse(codeInvalidOptions, "a text, geospatial or hashed index cannot be a TTL index (create a separate TTL index)")
		case indexKey(index).Len() != 1:
			return nil, refuse(codeInvalidOptions, "TTL indexes are single-field indexes, compound indexes do not support TTL")
		default:
			if !there || wholeOf(old) != seconds {
				change.Action, change.Index.Spec.ExpireAfter = api.AlterExpireIndex, uint64(seconds)
			}
			if there {
				r.int64("expireAfterSeconds_old", wholeOf(old))
			}
			r.int64("expireAfterSeconds_new", seconds)
		}
		switch {
		case change.Action == 0 || c.flag("dryRun"):
		case change.Action == api.AlterGlobalIndex: // first, because its build can fail
			changes = slices.Insert(changes, 0, change)
		default:
			changes = append(changes, change)
		}
	}
	return changes, nil
}
