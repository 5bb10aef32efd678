package mongo

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// A hint does not choose the plan. It has the effects that a client can see: the result has only the documents of a
// sparse or partial index, and without a sort it is in the index's order.

// hintQuery applies the command's hint to a query that has its filter or its pipeline.
func (c *call) hintQuery(ctx context.Context, q *engine.Query) error {
	index, isView, err := c.hintedIndex(ctx, c.get("hint"), q.Collection)
	if index == nil {
		return err
	}
	filter, replaced := doc.Raw(q.Filter), 0
	if first, _ := doc.Element(q.Pipeline, 0); fieldOf(first, "$match").Kind() == doc.KindMap {
		filter, replaced = fieldOf(first, "$match"), 1
	}
	if q.Order, err = c.indexOrder(index, filter, nil); err != nil {
		return err
	}
	indexed, err := indexedDocuments(index)
	if indexed == nil {
		return err
	}
	if isView {
		q.SourceFilter = indexed
		return nil
	}
	if filter != nil {
		indexed = pipeline.Stage("$and", pipeline.Array([]doc.Raw{filter, indexed}))
	}
	if q.Pipeline == nil {
		q.Filter = indexed
	} else {
		q.Pipeline = pipeline.Array(slices.Replace(pipeline.Elements(q.Pipeline), 0, replaced, pipeline.Stage("$match", indexed)))
	}
	return nil
}

// hintStatement applies a hint to a statement that has its filter and its sort.
func (c *call) hintStatement(ctx context.Context, hint doc.Raw, st *engine.Statement) error {
	index, _, err := c.hintedIndex(ctx, hint, st.Collection)
	if err == nil && !st.Multi {
		st.Sort, err = naturalSort(st.Sort, hint)
	}
	if err == nil && !st.Multi && st.Sort.Len() == 0 && index != nil {
		st.Sort, err = c.indexOrder(index, st.Filter, nil)
	}
	if err != nil {
		return err
	}
	indexed, err := indexedDocuments(index)
	if indexed == nil {
		return err
	}
	also := []any{indexed}
	if st.Upsert { // takes values from a filter, but not from within $nor
		not := func(v any) any { return doc.Ordered{{Name: "$nor", Value: []any{v}}} }
		also = []any{not(not(indexed))}
	}
	var filter doc.Ordered // an _id stays where it is: it says where a retry looks
	for it := st.Filter.Iter(); it.Next(); {
		if e := (doc.E{Name: string(it.Key()), Value: it.Value()}); e.Name == "$and" {
			also = append(also, doc.Ordered{e})
		} else {
			filter = append(filter, e)
		}
	}
	st.Filter, err = doc.Form2.Marshal(append(filter, doc.E{Name: "$and", Value: also}))
	return err
}

// hintedIndex returns the definition of the index that a hint names by its name or its key, or nil if there is no
// hint or no collection. For a view it is an index of the view's source.
func (c *call) hintedIndex(ctx context.Context, hint doc.Raw, collection string) (index doc.Raw, isView bool, err error) {
	first := hint.Iter()
	switch {
	case hint == nil || hint.Kind() == doc.KindMap && hint.Len() == 0 || naturalHint(hint) != 0:
		return nil, false, nil
	case hint.Kind() != doc.KindString && hint.Kind() != doc.KindMap:
		return nil, false, refuse(codeFailedToParse, "Hint must be a string or an object")
	case hint.Kind() == doc.KindMap && first.Next() && string(first.Key()) == api.Natural:
		return nil, false, refuse(codeBadValue, "$natural hint must be 1 or -1")
	}
	d, err := c.describe(ctx, collection)
	for depth := 0; d != nil && d.View != nil; depth++ {
		if depth == engine.MaxViews { // the query fails
			return nil, true, nil
		}
		isView = true
		d, err = c.describe(ctx, d.View.On)
	}
	if d == nil {
		return nil, isView, err
	}
	name, isName := hint.Str()
	for _, index := range definitionsOf(d.Indexes) {
		isNamed := isName && indexName(index) == name || !isName && doc.CompareOrdered(indexKey(index), hint) == 0
		if isNamed && !truth(fieldOf(index, "hidden")) {
			return index, isView, nil
		}
	}
	return nil, isView, refuse(codeBadValue, "hint provided does not correspond to an existing index")
}

// indexedDocuments returns a filter for the documents of a sparse, partial or geospatial index, and otherwise nil.
func indexedDocuments(index doc.Raw) (doc.Raw, error) {
	var present, located []any
	for it := indexKey(index).Iter(); it.Next(); {
		path := string(it.Key())
		present = append(present, doc.D{path: doc.D{"$exists": true}})
		kind, _ := it.Value().Str()
		if kind == "2d" || kind == "2dsphere" && wholeOf(fieldOf(index, "2dsphereIndexVersion")) != 1 {
			// An object, or an array with an element.
			located = append(located, doc.D{path: doc.D{"$type": "object"}}, doc.D{path + ".0": doc.D{"$exists": true}})
		}
	}
	partial := fieldOf(index, "partialFilterExpression")
	switch {
	case located != nil && partial != nil:
		return doc.Form2.Marshal(doc.D{"$and": []any{partial, doc.D{"$or": located}}})
	case located != nil:
		return doc.Form2.Marshal(doc.D{"$or": located})
	case truth(fieldOf(index, "sparse")):
		return doc.Form2.Marshal(doc.D{"$or": present})
	}
	return partial, nil
}

// indexOrder returns the sort that has the order of an index, up to its first field that is not ascending or
// descending. It is nil if that is the first. from is the key at which the scan begins, or nil.
func (c *call) indexOrder(index, filter doc.Raw, from []doc.Raw) (doc.Raw, error) {
	var fields doc.Ordered
	for it := indexKey(index).Iter(); it.Next() && isNumber(it.Value()); {
		path := string(it.Key())
		prefix, isWildcard := strings.CutSuffix(path, wildcardPath)
		if isWildcard {
			path = wildcardField(filter, prefix, indexKey(index))
		}
		if _, err := query.ParseSort(pipeline.Stage(path, doc.AppendInt(nil, 1)), query.Options{Foreign: true}); err != nil {
			break
		}
		fields = append(fields, doc.E{Name: path, Value: doc.Compare(it.Value(), doc.AppendInt(nil, 0))})
	}
	switch {
	case fields == nil:
		return nil, nil
	case c.level() < placement.Level5: // older nodes know only ordinary sorts
		return doc.Form2.Marshal(fields)
	}
	return query.IndexSort(fields, fieldOf(index, "collation"), from)
}

// wildcardField returns the field by which a filter scans a wildcard index, or "". key is that of the index.
func wildcardField(filter doc.Raw, prefix string, key doc.Raw) string {
	for it := filter.Iter(); it.Next(); {
		name := string(it.Key())
		isOrdinary := named(key, name)
		if strings.HasPrefix(name+".", prefix) && !strings.HasPrefix(name, "$") && name != doc.FieldID && !isOrdinary {
			return name
		}
	}
	return ""
}
