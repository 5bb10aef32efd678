package mongo

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// A time series is an ordinary collection with a policy that holds MongoDB's option timeseries, and with
// catalog.TimeIndex. The sizes of buckets have no effect, because there are none.

// bucketSpans has the bucketMaxSpanSeconds of each granularity, and bucketRoundings its bucketRoundingSeconds.
var (
	bucketSpans     = map[string]int64{"seconds": 3600, "minutes": 86400, "hours": 2592000}
	bucketRoundings = map[string]int64{"seconds": 60, "minutes": 3600, "hours": 86400}
)

const (
	optionSpan     = "bucketMaxSpanSeconds"
	optionRounding = "bucketRoundingSeconds"
	maxBucketSpan  = 365 * 86400
)

// withBuckets validates the options of buckets, and gives them to a series in place of those that it has.
func withBuckets(series doc.Raw, f *fields) (doc.Raw, error) {
	granularity, span := f.text("granularity"), f.number(optionSpan)
	for _, name := range []string{optionSpan, optionRounding} {
		if n := f.number(name); f.has(name) && (n < 1 || n > maxBucketSpan) {
			return nil, refuse(codeBadValue, "BSON field '%s' value must be from 1 to %d, actual value '%d'", name, maxBucketSpan, n)
		}
	}
	var named, rounding doc.Raw
	switch {
	case f.has("granularity") && bucketSpans[granularity] == 0:
		return nil, refuse(codeBadValue, "Enumeration value '%s' for field '%s.granularity' is not a valid value.", granularity, f.of)
	case f.has("granularity") && (f.has(optionRounding) || span != 0 && span != bucketSpans[granularity]):
		return nil, refuse(codeInvalidOptions, "Time-series granularity cannot be combined with %s or %s", optionSpan, optionRounding)
	case f.has("granularity") || span == 0 && !f.has(optionRounding):
		granularity = cmp.Or(granularity, "seconds")
		named, span = doc.AppendString(nil, granularity), bucketSpans[granularity]
	case span != f.number(optionRounding):
		return nil, refuse(codeInvalidOptions, "Time-series '%s' must be equal to '%s'", optionRounding, optionSpan)
	default:
		rounding = doc.AppendInt(nil, span)
	}
	series = catalog.WithOption(catalog.WithOption(series, "granularity", named), optionRounding, rounding)
	return catalog.WithOption(series, optionSpan, doc.AppendInt(nil, span)), nil
}

// parseSeries validates the option timeseries, and returns it as listCollections reports it. Nil stays nil.
func parseSeries(of string, v doc.Raw) (series doc.Raw, err error) {
	if v == nil {
		return nil, nil
	}
	f, err := fieldsOf(of+".timeseries", v, shapes{"timeField": text | required, "metaField": text, "granularity": text, optionSpan: whole, optionRounding: whole})
	if err != nil {
		return nil, err
	}
	for _, option := range []string{"timeField", "metaField"} {
		switch name := f.text(option); {
		case strings.Contains(name, "\x00") || strings.HasPrefix(name, "$") || f.has(option) && name == "":
			return nil, refuse(codeBadValue, "The '%s' cannot be empty, start with '$' or contain a zero byte", option)
		case strings.Contains(name, "."):
			return nil, refuse(codeInvalidOptions, "'%s' must be a top-level field and not contain a '.'", option)
		case option == "metaField" && (name == doc.FieldID || name == f.text("timeField")):
			return nil, refuse(codeInvalidOptions, "'metaField' cannot be \"_id\" or the same as 'timeField'")
		}
		series = catalog.WithOption(series, option, f.get(option))
	}
	return withBuckets(series, &f)
}

// seriesExpiry validates the option expireAfterSeconds. It returns nil if documents do not expire.
func (c *call) seriesExpiry() (doc.Raw, error) {
	v := c.get("expireAfterSeconds")
	word, isText := v.Str()
	switch seconds := wholeOf(v); {
	case v == nil || c.of == "collMod" && word == "off":
		return nil, nil
	case !isNumber(v) && !(isText && c.of == "collMod"):
		return nil, refuse(codeTypeMismatch, "BSON field '%s.expireAfterSeconds' is the wrong type '%s', expected a number", c.of, query.TypeName(v))
	case isText || seconds < 0 || seconds > min(time.Now().Unix(), maxExpiry):
		return nil, refuse(codeInvalidOptions, "'expireAfterSeconds' must be from 0 to the number of seconds since 1970, or \"off\" for collMod")
	default:
		return doc.AppendInt(nil, seconds), nil
	}
}

// createOptions validates the default collation and the time series of create, and returns them as
// listCollections reports them.
func (c *call) createOptions() (options doc.Raw, err error) {
	series, err := parseSeries(c.of, c.get("timeseries"))
	if err != nil {
		return nil, err
	}
	for _, other := range []string{"capped", "validator", "validationLevel", "validationAction", "viewOn", "clusteredIndex", "idIndex", "changeStreamPreAndPostImages"} {
		if series != nil && c.flag(other) {
			return nil, refuse(codeInvalidOptions, "%s: 'timeseries' is not allowed with '%s'", c.namespace(), other)
		}
	}
	expiry, err := c.seriesExpiry()
	if expiry != nil && series == nil && !c.flag("clusteredIndex") {
		err = refuse(codeInvalidOptions, "'expireAfterSeconds' is only supported on time-series collections")
	} else if expiry != nil && (series == nil || catalog.TimeField(series) == doc.FieldID) {
		err = refuse(codeNotSupported, "create: documents cannot expire by their _id (use a TTL index on another field)")
	}
	if err != nil {
		return nil, err
	}
	listed, err := listedCollation(c.get("collation"))
	return catalog.WithOption(catalog.WithOption(catalog.WithOption(nil, "collation", listed), "expireAfterSeconds", expiry), "timeseries", series), err
}

// Policies returns the policies that stand for a collection's default collation and time series, given its
// options as listCollections reports them.
func Policies(options doc.Raw) (all []api.PolicyChange) {
	if v, _ := listedCollation(fieldOf(options, "collation")); v != nil {
		all = append(all, api.PolicyChange{Kind: api.PolicyCollation, Body: v})
	}
	if v := fieldOf(options, "timeseries"); v.Kind() == doc.KindMap {
		all = append(all, api.PolicyChange{Kind: api.PolicyTimeSeries, Body: v})
	}
	if v := listedOnly(options); v != nil {
		all = append(all, api.PolicyChange{Kind: api.PolicyMongoOptions, Body: v})
	}
	return all
}

// listedOptions adds what createOptions returns to the other options of a collection. d needs its indexes.
func listedOptions(options doc.Raw, d *api.Descriptor) doc.Raw {
	options = withCollation(options, definition.PolicyBody(d, api.PolicyCollation))
	if x := timeIndex(d); x != nil && x.Spec.Expires {
		options = catalog.WithOption(options, "expireAfterSeconds", doc.AppendInt(nil, int64(x.Spec.ExpireAfter)))
	}
	return catalog.WithOption(options, "timeseries", listedSeries(d))
}

// listedSeries returns a collection's option timeseries, or nil.
func listedSeries(d *api.Descriptor) doc.Raw {
	series := definition.PolicyBody(d, api.PolicyTimeSeries)
	if series == nil {
		return nil
	}
	return catalog.WithOption(series, placement.MetaOrderOption, nil)
}

// newPolicies are the Policies for a collection to create. d describes it if it exists.
func (c *call) newPolicies(options doc.Raw, d *api.Descriptor) []api.PolicyChange {
	series := fieldOf(options, "timeseries")
	switch {
	case d != nil:
		series = definition.PolicyBody(d, api.PolicyTimeSeries)
	case named(series, "metaField") && c.level() >= placement.Level5: // it has no documents to sort
		series = catalog.WithOption(series, placement.MetaOrderOption, doc.AppendString(nil, string(placement.MetaSorted)))
	}
	return Policies(catalog.WithOption(options, "timeseries", series))
}

// seriesOptions returns the options of a time series, whose TTL is that of an index.
func (c *call) seriesOptions(ctx context.Context, name string) (doc.Raw, error) {
	d, err := c.describe(ctx, name)
	if d == nil {
		return doc.EmptyMap(), err
	}
	options := listedOptions(collectionOptions(d), d)
	seconds, expires := fieldOf(options, "expireAfterSeconds").Int()
	if expires {
		options = pipeline.SetField(options, "expireAfterSeconds", doc.AppendLong(nil, seconds))
	}
	return options, nil
}

func timeIndex(d *api.Descriptor) *api.IndexInfo {
	if i := slices.IndexFunc(d.Indexes, func(x api.IndexInfo) bool { return x.Spec.Name == catalog.TimeIndex }); i >= 0 {
		return &d.Indexes[i]
	}
	return nil
}

// create creates a collection with the options of createOptions, unless it exists with the same. A repetition
// completes the indexes of a time series.
func (c *call) create(ctx context.Context, req api.AlterRequest, options doc.Raw) error {
	d, _ := c.describe(ctx, req.Name)
	if d != nil && d.View == nil {
		have, wanted := WithListedOnly(listedOptions(nil, d), options), options // createListed compares those
		if timeIndex(d) == nil {
			wanted = catalog.WithOption(wanted, "expireAfterSeconds", nil)
		}
		if doc.CompareOrdered(have, wanted) != 0 {
			return refuse(codeNamespaceExists, "namespace %s already exists, but with different options: %s", c.namespace(), shown(have))
		}
	}
	if _, e := c.engine.Create(ctx, &req, c.newPolicies(options, d)); e != nil {
		return e
	}
	series := fieldOf(options, "timeseries")
	if meta, ok := fieldOf(series, "metaField").Str(); ok {
		at := catalog.TimeField(series)
		definition, _ := doc.Form2.Marshal(doc.Ordered{{Name: "key", Value: doc.Ordered{{Name: meta, Value: 1}, {Name: at, Value: 1}}}, {Name: "name", Value: meta + "_1_" + at + "_1"}})
		if err := c.addIndex(ctx, req.Name, withCollation(definition, fieldOf(options, "collation"))); err != nil {
			return err
		}
	}
	return c.addIndex(ctx, req.Name, catalog.TimeIndexOf(options))
}

// addIndex builds an index, unless its definition is nil.
func (c *call) addIndex(ctx context.Context, collection string, definition doc.Raw) error {
	if definition == nil {
		return nil
	}
	x, _, err := PlanIndex(nil, definition, false)
	if err != nil {
		return err
	}
	return c.buildIndex(ctx, collection, *x)
}

// modifySeries applies the options timeseries and expireAfterSeconds of collMod.
func (c *call) modifySeries(ctx context.Context, d *api.Descriptor) error {
	name, series := d.Collection.Name, definition.PolicyBody(d, api.PolicyTimeSeries)
	expiry, err := c.seriesExpiry()
	switch {
	case err != nil:
		return err
	case series == nil && expiry == nil && !c.has("timeseries") && named(storedOnly(d), optionClustered):
		return nil // its TTL is always off
	case series == nil && (c.has("timeseries") || c.has("expireAfterSeconds")):
		return refuse(codeInvalidOptions, "option only supported on a time-series collection: timeseries, expireAfterSeconds")
	case series == nil:
		return nil
	case c.hasValidatorOption() || c.has("viewOn") || c.has("pipeline"):
		return refuse(codeInvalidOptions, "option not supported on a time-series collection: validator, validationLevel, validationAction, viewOn, pipeline")
	case expiry != nil && catalog.TimeField(series) == doc.FieldID:
		return refuse(codeNotSupported, "collMod: documents cannot expire by their _id (use a TTL index on another field)")
	}
	if c.has("timeseries") {
		err = c.modifyBuckets(ctx, name, series)
	}
	if err != nil || !c.has("expireAfterSeconds") {
		return err
	}
	switch x := timeIndex(d); {
	case x != nil && !x.Unbuilt && expiry != nil:
		spec := api.IndexSpec{Name: catalog.TimeIndex, ExpireAfter: uint64(wholeOf(expiry))}
		return c.alter(ctx, api.AlterRequest{Name: name, Action: api.AlterExpireIndex, Index: api.IndexInfo{Spec: spec}})
	case x != nil && !x.Spec.Expires && expiry == nil:
		return nil
	}
	if err := c.dropIndex(ctx, name, catalog.TimeIndex); err != nil { // an index cannot lose its TTL
		return err
	}
	return c.addIndex(ctx, name, catalog.TimeIndexOf(catalog.WithOption(listedOptions(nil, d), "expireAfterSeconds", expiry)))
}

// modifyBuckets lets buckets grow, but not shrink, as MongoDB does.
func (c *call) modifyBuckets(ctx context.Context, name string, series doc.Raw) error {
	f, err := fieldsOf("collMod.timeseries", c.get("timeseries"), shapes{"granularity": text, optionSpan: whole, optionRounding: whole})
	if err != nil || !f.has("granularity") && !f.has(optionSpan) && !f.has(optionRounding) {
		return err
	}
	next, err := withBuckets(series, &f)
	if err != nil {
		return err
	}
	sizes := func(series doc.Raw) (span, rounding int64) {
		granularity, _ := fieldOf(series, "granularity").Str()
		return wholeOf(fieldOf(series, optionSpan)), max(wholeOf(fieldOf(series, optionRounding)), bucketRoundings[granularity])
	}
	oldSpan, oldRounding := sizes(series)
	if span, rounding := sizes(next); span < oldSpan || rounding < oldRounding {
		return refuse(codeInvalidOptions, "Invalid transition for timeseries: the granularity and the sizes of buckets can only grow")
	}
	return c.alter(ctx, api.AlterRequest{Name: name, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicyTimeSeries, Body: next}})
}

// cutOutSeries returns a pipeline without the option timeseries of its $out, and that option.
func cutOutSeries(steps doc.Raw) (rest, series doc.Raw, err error) {
	last, _ := doc.Element(steps, steps.Len()-1)
	out := fieldOf(last, "$out")
	v, ok := doc.Field(out, "timeseries")
	if !ok || last.Len() != 1 {
		return steps, nil, nil
	}
	if !isNull(v) {
		series, err = parseSeries("$out", v)
	}
	stages := pipeline.Elements(steps)
	stages[len(stages)-1] = pipeline.Stage("$out", catalog.WithOption(out, "timeseries", nil))
	return pipeline.Array(stages), series, err
}

// writingSeries calls run, after it has created the time series that the command's $out describes, if any. It
// drops a new one if run is rejected.
func (c *call) writingSeries(ctx context.Context, run func() error) error {
	steps, series, _ := cutOutSeries(c.get("pipeline")) // aggregateQuery has checked it, and the names
	if series == nil {
		return run()
	}
	last, _ := doc.Element(steps, steps.Len()-1)
	db, _ := fieldOf(fieldOf(last, "$out"), "db").Str()
	collection, _ := fieldOf(fieldOf(last, "$out"), "coll").Str()
	name, _ := c.stageCollection(db, collection)
	d, err := c.describe(ctx, name)
	switch have := listedSeries(d); {
	case err != nil:
		return err
	case d != nil && have == nil:
		return refuse(7268700, "Cannot create a time-series collection from a non time-series collection or view.")
	case d != nil && doc.CompareOrdered(have, series) != 0:
		return refuse(7406103, "Time-series options inputted must match the existing time-series collection: %s", shown(have))
	case d != nil:
		return run()
	}
	if err := c.create(ctx, api.AlterRequest{Name: name, Action: api.AlterCreate}, catalog.WithOption(nil, "timeseries", series)); err != nil {
		return err
	}
	if err = run(); err != nil && ctx.Err() == nil && !hasCode(err, api.CodeOutcomeUnknown) {
		if size, failed := c.engine.Size(ctx, name); failed == nil && size.Count == 0 { // another client may have written
			_ = c.drop(ctx, api.AlterDrop, name)
		}
	}
	return err
}

// rejectBuckets rejects MongoDB's internal collection of a time series. mongodump would find it empty, and write
// a dump without the documents.
func rejectBuckets(name string) error {
	if _, own := catalog.Namespace(name); strings.HasPrefix(own, "system.buckets.") {
		return refuse(codeNotSupported, "%s: a time series has no buckets (use idb export, or mongoexport and mongoimport)", name)
	}
	return nil
}
