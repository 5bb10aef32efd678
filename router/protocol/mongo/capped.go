package mongo

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
)

func init() {
	register("convertToCapped", command{writes: true, lenient: true, fields: shapes{"convertToCapped": anything, "size": anything}, run: runConvertToCapped})
	register("cloneCollectionAsCapped", command{
		writes: true, lenient: true, fields: shapes{"cloneCollectionAsCapped": anything, "toCollection": anything, "size": anything},
		run: runCloneAsCapped,
	})
}

// cappedSize checks the size of a capped collection, which a field has.
func cappedSize(field string, v doc.Raw) (uint64, error) {
	switch n := wholeOf(v); {
	case n < 1:
		return 0, refuse(codeBadValue, "BSON field '%s' value must be >= 1, actual value '%d'", field, n)
	case n > api.MaxCappedBytes:
		return 0, refuse(codeBadValue, "BSON field '%s' value must be <= %d, actual value '%d'", field, int64(api.MaxCappedBytes), n)
	default:
		return uint64(n), nil
	}
}

// cappedMax is cappedSize for the number of documents. MongoDB has no limit for 0 or less.
func cappedMax(field string, v doc.Raw) (uint64, error) {
	switch n := wholeOf(v); {
	case n > api.MaxCappedDocuments:
		return 0, refuse(codeBadValue, "BSON field '%s' value must be < %d, actual value '%d'", field, int64(api.MaxCappedDocuments+1), n)
	case n < 1:
		return api.MaxCappedDocuments, nil
	default:
		return uint64(n), nil
	}
}

// OrderOptions returns the order and the cap that the options of a create command or of a listed collection have.
func OrderOptions(options doc.Raw) (o api.CollectionOptions, err error) {
	has := func(name string) bool { v := fieldOf(options, name); return v != nil && !isNull(v) }
	if has("size") {
		o.CappedBytes, err = cappedSize("size", fieldOf(options, "size"))
	}
	if has("max") && err == nil {
		o.CappedDocuments, err = cappedMax("max", fieldOf(options, "max"))
	}
	clustered := has("clusteredIndex") && truth(fieldOf(options, "clusteredIndex"))
	if clustered && !has("timeseries") {
		o.Order = api.OrderByID
	}
	if has("insertionOrder") {
		if o.Order = api.OrderByID; truth(fieldOf(options, "insertionOrder")) {
			o.Order = api.OrderByInsertion
		}
	}
	switch capped := has("capped") && truth(fieldOf(options, "capped")); {
	case err != nil:
	case has("timeseries") && (capped || has("size") || has("max")):
		err = refuse(codeInvalidOptions, "'timeseries' is not allowed with 'capped', 'size' or 'max'")
	case clustered && has("size"):
		err = refuse(6049200, "'size' field for capped collections is not allowed on clustered collections")
	case capped && !has("size"):
		err = refuse(codeInvalidOptions, "the 'size' field is required when 'capped' is true")
	case !capped && (has("size") || has("max")):
		err = refuse(codeInvalidOptions, "the 'capped' field needs to be true when either the 'size' or 'max' fields are present")
	}
	return o, err
}

// WithCap returns MongoDB's options of a collection with its cap in front. The order is no option there, because
// tools pass the options to MongoDB's create.
func WithCap(options doc.Raw, o api.CollectionOptions) doc.Raw {
	if !o.Capped() {
		return options
	}
	all := doc.Ordered{{Name: "capped", Value: true}, {Name: "size", Value: int64(o.CappedBytes)}}
	if o.CappedDocuments > 0 {
		all = append(all, doc.E{Name: "max", Value: int64(o.CappedDocuments)})
	}
	for it := options.Iter(); it.Next(); {
		all = append(all, doc.E{Name: string(it.Key()), Value: it.Value()})
	}
	raw, _ := doc.Form2.Marshal(all) // numbers, and values that are encoded already
	return raw
}

// capStats are the statistics of a collection that tell its cap.
func (c *call) capStats(collection string, scale int64) doc.Ordered {
	stored, ok := c.s.o.Engine.Opts.Placement.View().Collection(collection)
	if !ok || !stored.Options.Capped() {
		return doc.Ordered{{Name: "capped", Value: false}}
	}
	return doc.Ordered{{Name: "capped", Value: true}, {Name: "max", Value: int64(stored.Options.CappedDocuments)}, {Name: "maxSize", Value: int64(stored.Options.CappedBytes) / scale}}
}

// modifyCap adds the cappedSize and cappedMax of a collMod to a change of options.
func (c *call) modifyCap(d *api.Descriptor, change *api.AlterRequest) (err error) {
	if c.has("cappedSize") {
		change.Options.CappedBytes, err = cappedSize("cappedSize", c.get("cappedSize"))
	}
	if change.SetCappedDocuments = c.has("cappedMax"); change.SetCappedDocuments && err == nil {
		change.Options.CappedDocuments, err = cappedMax("cappedMax", c.get("cappedMax"))
	}
	if err == nil && (c.has("cappedSize") || c.has("cappedMax")) && d != nil && !d.Collection.Options.Capped() {
		return refuse(codeInvalidOptions, "Collection must be capped.")
	}
	return err
}

// cappedSource describes the collection that a command converts or clones, and checks the command's size.
func (c *call) cappedSource(ctx context.Context) (*api.Descriptor, uint64, error) {
	if _, err := c.target(); err != nil {
		return nil, 0, err
	}
	if v := c.get("size"); v == nil || !isNumber(v) || wholeOf(v) < 1 {
		return nil, 0, refuse(codeInvalidOptions, "Capped collection size must be greater than zero")
	}
	d, err := c.existing(ctx, "source collection does not exist: ")
	if err != nil {
		return nil, 0, err
	}
	if d.Policy(api.PolicyTimeSeries) != nil {
		return nil, 0, engine.NotOnView(c.namespace())
	}
	size, err := cappedSize("size", c.get("size"))
	return d, size, err
}

// runConvertToCapped caps a collection in place. As in MongoDB, it loses its indexes.
func runConvertToCapped(ctx context.Context, c *call, _ *reply) error {
	if strings.Contains(c.text(c.of), "$") { // a valid name for this command, but no collection has it
		return refuse(codeNamespaceNotFound, "source collection does not exist: %s", c.namespace())
	}
	d, size, err := c.cappedSource(ctx)
	if err != nil {
		return err
	}
	name := d.Collection.Name
	err = c.alter(ctx, api.AlterRequest{Name: name, Action: api.AlterOptions, Options: api.CollectionOptions{CappedBytes: size}})
	for i := 0; err == nil && i < len(d.Indexes); i++ {
		err = c.alter(ctx, api.AlterRequest{Name: name, Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: d.Indexes[i].Spec.Name}}})
	}
	if err == nil && d.Collection.Options.Capped() {
		c.engine.Evict(ctx, name)
	}
	return err
}

// cloneBatch is how many documents cloneCollectionAsCapped inserts at a time, and cloneBytes about their size.
const (
	cloneBatch = 1000
	cloneBytes = 8 << 20
)

func runCloneAsCapped(ctx context.Context, c *call, _ *reply) error {
	if c.list[0].value.Kind() != doc.KindString || c.get("toCollection").Kind() != doc.KindString {
		return refuse(codeTypeMismatch, "'cloneCollectionAsCapped' and 'toCollection' must be of type String")
	}
	to, err := collectionName(c.db, c.text("toCollection"))
	if err != nil {
		return err
	}
	d, size, err := c.cappedSource(ctx)
	if err != nil {
		return err
	}
	create := api.AlterRequest{Name: to, Action: api.AlterCreate, Options: api.CollectionOptions{CappedBytes: size}}
	if e := c.engine.Authorize(api.KindAlter, &create); e != nil {
		return e
	}
	switch taken, err := c.describe(ctx, to); {
	case err != nil:
		return err
	case taken != nil && taken.View != nil:
		return engine.NotOnView(to)
	case taken != nil:
		return refuse(codeNamespaceExists, "cloneCollectionAsCapped: the destination collection %s.%s already exists", c.db, c.text("toCollection"))
	}
	if err := c.alter(ctx, create); err != nil {
		return err
	}
	var batch []engine.Insertion
	bytes := 0
	flush := func() error {
		done, err := c.engine.Insert(ctx, engine.BatchOptions{Ordered: true}, to, batch, nil)
		if batch, bytes = nil, 0; err == nil && len(done.Failures) > 0 {
			return done.Failures[0].Err
		}
		return err
	}
	for stored, err := range c.engine.Documents(ctx, api.FindRequest{Collection: d.Collection.Name}) {
		if err != nil {
			return err
		}
		batch, bytes = append(batch, engine.Insertion{Index: len(batch), ID: stored.ID, Body: stored.Body}), bytes+len(stored.Body)
		if len(batch) == cloneBatch || bytes > cloneBytes {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return flush()
}

// naturalHint returns the direction of a hint that is {"$natural": 1} or {"$natural": -1}, and otherwise 0.
func naturalHint(hint doc.Raw) int8 {
	if v, ok := doc.Field(hint, api.Natural); ok && hint.Len() == 1 {
		return query.NaturalDirection(v)
	}
	return 0
}

// naturalSort returns the sort of a find or a write whose hint may reverse the natural order.
func naturalSort(sort, hint doc.Raw) (doc.Raw, error) {
	direction, hinted := naturalHint(sort), naturalHint(hint)
	switch unhinted := hint == nil || slices.Equal(hint, doc.EmptyMap()); {
	case named(sort, query.IndexOrder):
		return nil, refuse(16410, "the field names of a sort cannot start with '$'")
	case direction != 0 && hinted == 0 && !unhinted:
		return nil, refuse(codeBadValue, "index hint not allowed with $natural sort order")
	case direction*hinted < 0:
		return nil, refuse(codeBadValue, "$natural hint must be in the same direction as $natural sort order")
	case sort.Len() == 0 && hinted < 0:
		return hint, nil
	}
	return sort, nil
}
