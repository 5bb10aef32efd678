package mongo

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/exec"
)

func init() {
	for name, run := range map[string]func(*call, *api.Descriptor, *reply) error{
		"planCacheClear": runPlanCacheClear, "planCacheSetFilter": runSetFilter,
		"planCacheListFilters": runListFilters, "planCacheClearFilters": runClearFilters,
	} {
		changing[name] = api.RightManage
		register(name, command{fields: shapes{name: anything, "*": anything}, run: func(ctx context.Context, c *call, r *reply) error {
			collection, err := c.target()
			if err != nil {
				return err
			}
			d, err := c.describe(ctx, collection)
			switch {
			case err != nil:
				return err
			case d == nil:
				d = &api.Descriptor{}
			case d.View != nil:
				return engine.NotOnView(c.namespace())
			}
			return run(c, d, r)
		}})
	}
}

// filterKey is a query shape on a collection.
type filterKey struct {
	collection                         placement.CollectionID
	query, sort, projection, collation string
}

func filterKeyOf(collection placement.CollectionID, q *api.FindRequest) filterKey {
	return filterKey{collection, query.Shape(q.Filter), query.ShapeOfFields(q.Sort), query.ShapeOfFields(q.Fields), collationKey(q.Collation)}
}

// collationKey is the same text for all spellings of a collation.
func collationKey(v doc.Raw) string {
	if len(v) == 0 || simpleCollation(v) {
		return ""
	}
	whole := collation.Whole(v)
	return string(whole)
}

// indexFilters are the index filters of a node. As in MongoDB, they are in its memory only. Each is the
// document that planCacheListFilters returns.
type indexFilters struct {
	mu  sync.Mutex                            // serializes changes
	all atomic.Pointer[map[filterKey]doc.Raw] // never changed in place; nil if there are none
}

// Limits of the index filters of a node, and of the query settings of a cluster.
const (
	maxQueryRules     = 1000
	maxQueryRuleBytes = 16 << 10
)

func (f *indexFilters) load() map[filterKey]doc.Raw {
	if all := f.all.Load(); all != nil {
		return *all
	}
	return nil
}

// change applies a change to a copy of the filters of the collections that still exist.
func (f *indexFilters) change(v *placement.View, apply func(map[filterKey]doc.Raw)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := map[filterKey]doc.Raw{}
	for key, filter := range f.load() {
		if _, exists := v.CollectionByID(key.collection); exists {
			all[key] = filter
		}
	}
	if apply(all); len(all) > maxQueryRules {
		return refuse(codeBadValue, "this node has %d index filters, which is the limit (clear some)", maxQueryRules)
	}
	f.all.Store(&all)
	return nil
}

// limitIndexes applies the command's query settings, or else the node's index filters, to its queries.
func (c *call) limitIndexes(ctx context.Context) context.Context {
	filters, hints := c.s.filters.load(), c.indexHints
	if len(filters) == 0 && hints == nil {
		return ctx
	}
	filtered := c.filtersUsed
	return exec.WithIndexFilter(ctx, func(collection placement.CollectionID, q *api.FindRequest) func(*api.IndexInfo) bool {
		allowed := hints[q.Collection]
		if allowed == nil {
			if allowed = fieldOf(filters[filterKeyOf(collection, q)], "indexes"); allowed == nil {
				return nil
			}
			if filtered != nil {
				filtered.Store(true)
			}
		}
		return func(x *api.IndexInfo) bool { return listsIndex(allowed, catalog.Definition(x)) }
	})
}

// listsIndex reports whether a list of names and key patterns has an index.
func listsIndex(list, definition doc.Raw) bool {
	for it := list.Iter(); it.Next(); {
		name, _ := it.Value().Str()
		if name == indexName(definition) || doc.CompareOrdered(it.Value(), indexKey(definition)) == 0 {
			return true
		}
	}
	return false
}

// checkIndexList rejects, with a code, a list that has other things than names and key patterns.
func checkIndexList(list doc.Raw, code int32) error {
	for it := list.Iter(); it.Next(); {
		if v := it.Value(); v.Kind() != doc.KindString && (v.Kind() != doc.KindMap || v.Len() == 0) {
			return refuse(code, "an index is given by its name or its key pattern, not by %s", shown(v))
		}
	}
	return nil
}

// shapeRequest returns the query that the command gives as an example of a shape.
func (c *call) shapeRequest() (*api.FindRequest, error) {
	for _, name := range []string{"query", "sort", "projection", "collation"} {
		if (c.named(name) || name == "query") && c.get(name).Kind() != doc.KindMap {
			return nil, refuse(codeBadValue, "%s: the field %s must be an object", c.of, name)
		}
	}
	if c.has("collation") && c.get("collation").Len() == 0 {
		return nil, refuse(codeBadValue, "%s: the field collation cannot be an empty object", c.of)
	}
	_, err := query.ParseFilter(c.get("query"), c.options().WithText())
	return &api.FindRequest{Filter: c.get("query"), Sort: c.get("sort"), Fields: c.get("projection"), Collation: c.get("collation")}, err
}

func runSetFilter(c *call, d *api.Descriptor, _ *reply) error {
	q, err := c.shapeRequest()
	indexes := c.get("indexes")
	switch {
	case d.Collection.Name == "":
		return refuse(codeBadValue, "no such collection: %s", c.namespace())
	case err != nil:
		return err
	case indexes.Kind() != doc.KindArray || indexes.Len() == 0:
		return refuse(codeBadValue, "%s: the field indexes must be an array with at least one index", c.of)
	}
	if err := checkIndexList(indexes, codeBadValue); err != nil {
		return err
	}
	listed := doc.Ordered{{Name: "query", Value: c.get("query")}, {Name: "sort", Value: c.checkedMap("sort")}, {Name: "projection", Value: c.checkedMap("projection")}}
	if c.has("collation") {
		listed = append(listed, doc.E{Name: "collation", Value: collation.Whole(c.get("collation"))})
	}
	filter, err := doc.Form2.Marshal(append(listed, doc.E{Name: "indexes", Value: indexes}))
	if err != nil {
		return err
	}
	if len(filter) > maxQueryRuleBytes {
		return refuse(codeTooLarge, "the index filter has %d bytes, the limit is %d (use shorter values in its query)", len(filter), maxQueryRuleBytes)
	}
	return c.s.filters.change(c.s.o.Engine.Opts.Placement.View(), func(all map[filterKey]doc.Raw) {
		all[filterKeyOf(placement.CollectionID(d.Collection.ID), q)] = filter
	})
}

func runListFilters(c *call, d *api.Descriptor, r *reply) error {
	filters := []doc.Raw{}
	for key, filter := range c.s.filters.load() {
		if uint32(key.collection) == d.Collection.ID {
			filters = append(filters, filter)
		}
	}
	slices.SortFunc(filters, doc.CompareOrdered)
	return r.fields(doc.Ordered{{Name: "filters", Value: filters}})
}

// runClearFilters removes the filter of one shape, or all of a collection.
func runClearFilters(c *call, d *api.Descriptor, _ *reply) error {
	if d.Collection.Name == "" {
		return nil
	}
	id := placement.CollectionID(d.Collection.ID)
	remove := func(key filterKey, _ doc.Raw) bool { return key.collection == id }
	if c.named("query") || c.named("sort") || c.named("projection") || c.named("collation") {
		q, err := c.shapeRequest()
		if err != nil {
			return err
		}
		remove = func(key filterKey, _ doc.Raw) bool { return key == filterKeyOf(id, q) }
	}
	return c.s.filters.change(c.s.o.Engine.Opts.Placement.View(), func(all map[filterKey]doc.Raw) { maps.DeleteFunc(all, remove) })
}

// runPlanCacheClear clears the collection's plans at the node's replicas, those of all shapes.
func runPlanCacheClear(c *call, d *api.Descriptor, _ *reply) error {
	if d.Collection.Name == "" {
		return nil
	}
	if c.named("query") || c.named("sort") || c.named("projection") || c.named("collation") {
		if _, err := c.shapeRequest(); err != nil {
			return err
		}
	}
	for _, cache := range c.s.planCaches() {
		cache.Clear(d.Collection.ID)
	}
	return nil
}
