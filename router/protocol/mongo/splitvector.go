package mongo

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("splitVector", command{lenient: true, run: runSplitVector, fields: shapes{
		"splitVector": text | required, "keyPattern": object | required, "min": object, "max": object, "force": flag,
		"maxChunkSize": whole, "maxChunkSizeBytes": whole, "maxChunkObjects": count, "maxSplitPoints": count,
	}})
}

// defaultChunkObjects is MongoDB's limit on the documents between two split keys.
const defaultChunkObjects = 250_000

// keyRange is a part of a collection in the order of some fields. A key is an array of their values.
type keyRange struct {
	collection string
	pattern    doc.Raw
	min, max   doc.Raw // max is excluded; nil: the range has no bounds
}

// runSplitVector returns the keys that divide a collection into ranges, which connectors read in parallel. As in
// MongoDB, a range has about half of the maximum size, and force asks for the median.
func runSplitVector(ctx context.Context, c *call, r *reply) error {
	keys, err := c.keyRange(ctx)
	if err != nil {
		return err
	}
	step, err := c.splitStep(ctx, keys)
	if err != nil {
		return err
	}
	most := cmp.Or(c.number("maxSplitPoints"), math.MaxInt64)
	if c.flag("force") {
		most = 1
	}
	var found []doc.Raw
	var previous doc.Raw
	var since int64
	bytes := 0
	if step > 0 {
		err = c.scanKeys(ctx, keys, func(key doc.Raw) bool {
			if previous == nil {
				previous = slices.Clone(key)
			}
			since++
			if since > step && doc.CompareOrdered(key, previous) != 0 { // equal keys stay in one range
				previous, since = slices.Clone(key), 0
				found = append(found, keys.document(previous))
				bytes += len(key) + len(keys.pattern)
			}
			return int64(len(found)) < most && bytes <= maxBatchBytes
		})
	}
	if err != nil {
		return err
	}
	if bytes > maxBatchBytes {
		return refuse(codeTooLarge, "the split keys exceed %d bytes (use larger chunks, or maxSplitPoints)", maxBatchBytes)
	}
	return r.value("splitKeys", pipeline.Array(found))
}

// keyRange checks the collection, the key pattern and the bounds of a splitVector.
func (c *call) keyRange(ctx context.Context) (*keyRange, error) {
	db, name, err := splitNamespace(c.text("splitVector"))
	if err != nil {
		return nil, err
	}
	k := &keyRange{pattern: c.get("keyPattern")}
	k.collection, err = collectionName(db, name)
	if err != nil {
		return nil, err
	}
	// The positions of the keys depend on the sizes of all documents, also of those that a policy hides.
	if err := c.engine.Require(api.RightRead, k.collection); err != nil {
		return nil, err
	}
	d, err := c.describe(ctx, k.collection)
	switch {
	case err != nil:
		return nil, err
	case d == nil:
		return nil, refuse(codeNamespaceNotFound, "ns not found")
	case d.View != nil:
		return nil, engine.NotOnView(c.text("splitVector"))
	case !slices.ContainsFunc(definitionsOf(d.Indexes), k.isOrderOf):
		return nil, refuse(codeIndexNotFound, "couldn't find index over splitting key %s "+
			"(use the first fields of an ascending index that is neither sparse nor partial)", shown(k.pattern))
	case (c.get("min").Len() == 0) != (c.get("max").Len() == 0):
		return nil, refuse(codeBadValue, "either provide both min and max or leave both empty")
	case c.get("min").Len() == 0:
		return k, nil
	}
	k.min, err = k.bound(c.get("min"))
	if err != nil {
		return nil, err
	}
	k.max, err = k.bound(c.get("max"))
	return k, err
}

// isOrderOf reports whether an index has every document, and begins with the pattern's fields in ascending order.
func (k *keyRange) isOrderOf(index doc.Raw) bool {
	have, one := indexKey(index).Iter(), doc.AppendInt(nil, 1)
	for want := k.pattern.Iter(); want.Next(); {
		if !have.Next() || string(have.Key()) != string(want.Key()) {
			return false
		}
		if doc.Compare(have.Value(), one) != 0 || doc.Compare(want.Value(), one) != 0 {
			return false
		}
	}
	return k.pattern.Len() > 0 && !truth(fieldOf(index, "sparse")) && !named(index, "partialFilterExpression")
}

// bound converts min or max to a key.
func (k *keyRange) bound(d doc.Raw) (doc.Raw, error) {
	var values []doc.Raw
	for it := k.pattern.Iter(); it.Next(); {
		values = append(values, fieldOf(d, string(it.Key())))
	}
	if d.Len() != len(values) || slices.ContainsFunc(values, func(v doc.Raw) bool { return v == nil }) {
		return nil, refuse(codeBadValue, "min and max must have the fields of the key pattern %s", shown(k.pattern))
	}
	return pipeline.Array(values), nil
}

// document is the inverse of bound.
func (k *keyRange) document(key doc.Raw) doc.Raw {
	d := doc.AppendMapHead(nil, k.pattern.Len())
	for names, values := k.pattern.Iter(), key.Iter(); names.Next() && values.Next(); {
		d = append(doc.AppendString(d, string(names.Key())), values.Value()...)
	}
	return d
}

// splitStep returns how many documents lie between two split keys, or 0 if the range is not to be split.
func (c *call) splitStep(ctx context.Context, keys *keyRange) (int64, error) {
	if c.flag("force") {
		var n int64
		err := c.scanKeys(ctx, keys, func(doc.Raw) bool {
			n++
			return true
		})
		return n / 2, err
	}
	limit := c.number("maxChunkSizeBytes")
	if c.has("maxChunkSize") {
		limit = min(max(c.number("maxChunkSize"), 0), 1<<20) << 20
	}
	if limit < 1<<20 || limit > 1<<30 {
		return 0, refuse(codeInvalidOptions, "maxChunkSize or maxChunkSizeBytes must lie within the range [1MB, 1024MB]")
	}
	size, err := c.engine.Size(ctx, keys.collection)
	if err != nil || int64(size.Bytes) < limit {
		return 0, err
	}
	average := max(int64(size.Bytes/max(size.Count, 1)), 1)
	return min(max(limit/(2*average), 1), cmp.Or(c.number("maxChunkObjects"), defaultChunkObjects)), nil
}

// scanKeys visits the keys of a range in order, until visit returns false.
func (c *call) scanKeys(ctx context.Context, k *keyRange, visit func(key doc.Raw) bool) (err error) {
	var paths []any
	for it := k.pattern.Iter(); it.Next(); {
		paths = append(paths, "$"+string(it.Key()))
	}
	q := c.query(ctx, k.collection)
	q.Collation = collation.Simple // as the keys are compared here
	q.Pipeline, err = doc.Form2.Marshal([]any{doc.D{"$sort": k.pattern}, doc.D{"$project": doc.D{"key": paths}}})
	if err != nil {
		return err
	}
	cur, err := c.engine.Query(ctx, q)
	if err != nil {
		return err
	}
	defer cur.Close()
	for {
		d, err := cur.Next(ctx)
		if d == nil || err != nil {
			return err
		}
		key := fieldOf(d, "key")
		switch {
		case slices.ContainsFunc(pipeline.Elements(key), func(v doc.Raw) bool { return v.Kind() == doc.KindArray }):
			return refuse(codeBadValue, "a document has an array in the splitting key %s", shown(k.pattern))
		case k.min != nil && doc.CompareOrdered(key, k.min) < 0:
		case k.max != nil && doc.CompareOrdered(key, k.max) >= 0, !visit(key):
			return nil
		}
	}
}
