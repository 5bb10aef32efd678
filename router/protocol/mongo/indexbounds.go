package mongo

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	keys "github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// keyedFind is a find with min, max or returnKey, which refer to the keys of an index. It reads whole documents,
// in the order of the index unless the find has a sort, and derives their keys. So it applies the skip, the limit
// and the projection itself, and shows nothing that an access policy hides.
type keyedFind struct {
	pipeline.Source
	paths      []string // of the index; none: returnKey has no index
	directions []int
	index      *keys.Index // nil: that of _id
	order      *collation.Order
	min, max   []doc.Raw // both or neither
	inOrder    bool      // documents come in the order of their first keys within the bounds
	returnKey  bool
	conditions map[string]*query.Filter // by path; they choose among the keys of a document
	filter     *query.Filter
	projection *query.Projection
	skip, left uint64
}

func (c *call) hasBounds() bool { return c.get("min").Len()+c.get("max").Len() > 0 }

// keyed changes the query of a find so that the result can be read from it. The result is nil for an ordinary find.
func (c *call) keyed(ctx context.Context, q *engine.Query) (*keyedFind, error) {
	if !c.hasBounds() && !c.flag("returnKey") {
		return nil, nil
	}
	d, err := c.describe(ctx, q.Collection)
	if d == nil {
		return nil, err
	} else if d.View != nil {
		return nil, refuse(168, "The options min, max and returnKey are not supported on a view")
	}
	index, err := c.keyedIndex(definitionsOf(d.Indexes))
	if err != nil {
		return nil, err
	}
	o := c.options()
	if collation.Omitted(o.Collation) {
		o.Collation = definition.PolicyBody(d, api.PolicyCollation)
	}
	k := &keyedFind{returnKey: c.flag("returnKey"), conditions: map[string]*query.Filter{}, skip: q.Skip, left: cmp.Or(q.Limit, math.MaxUint64)}
	if k.filter, err = query.ParseFilter(q.Filter, o.WithText()); err == nil && len(q.Fields) > 0 {
		k.projection, err = query.ParseProjection(q.Fields, o)
	}
	if err != nil {
		return nil, err
	} else if bytes.Contains(q.Fields, []byte("$meta")) {
		return nil, refuse(codeNotSupported, "find: a $meta projection cannot be combined with min, max or returnKey")
	}
	if err := k.readIndex(index, c.checkedMap("filter"), o); err != nil {
		return nil, err
	}
	sameOrder := collation.Equal(fieldOf(index, "collation"), o.Collation)
	if err := k.readBounds(c.get("min"), c.get("max"), sameOrder); err != nil {
		return nil, err
	}
	q.Skip, q.Limit, q.Fields, q.Bare = 0, 0, nil, false
	q.Order, err = c.indexOrder(index, nil, k.min)
	k.inOrder = len(q.Sort) == 0 && (sameOrder || named(q.Order, query.IndexOrder))
	if k.returnKey && len(k.paths) > 0 && err == nil {
		q.Fields, err = k.indexedFields()
	}
	if narrowing := k.narrowing(); narrowing != nil && err == nil {
		q.Filter, err = doc.Form2.Marshal(doc.D{"$and": []any{k.filter.Raw(), narrowing}})
	}
	return k, err
}

// indexedFields returns the projection that keeps the top-level fields from which the keys are derived.
func (k *keyedFind) indexedFields() (doc.Raw, error) {
	fields := doc.D{}
	for _, path := range k.paths {
		name, _, _ := strings.Cut(path, ".")
		fields[name] = true
	}
	return doc.Form2.Marshal(fields)
}

// keyedIndex returns the hinted index, or the one with the most leading fields in the filter and the sort, or nil.
func (c *call) keyedIndex(have []doc.Raw) (best doc.Raw, err error) {
	hint, most := c.get("hint"), 0
	name, _ := hint.Str()
	hinted := name != "" || hint.Len() > 0
	for _, x := range have {
		ordered := !slices.ContainsFunc(kindsOf(x), func(kind string) bool { return kind != "" }) && !bytes.Contains(indexKey(x), []byte(wildcardPath))
		if hinted && (indexName(x) == name || doc.CompareOrdered(indexKey(x), hint) == 0) {
			if !ordered {
				return nil, refuse(51174, "min, max and returnKey need an index with ascending or descending fields, unlike %s", indexName(x))
			}
			if best != nil {
				return nil, refuse(codeIndexNotFound, "The hint matches the indexes %s and %s (use the name of one)", indexName(best), indexName(x))
			}
			best = x
		}
		n := 0
		for it := indexKey(x).Iter(); it.Next() && (named(c.get("filter"), string(it.Key())) || named(c.get("sort"), string(it.Key()))); {
			n++
		}
		if n > most && ordered && !hinted && !named(x, "partialFilterExpression") && !named(x, "hidden") {
			best, most = x, n
		}
	}
	if c.hasBounds() && (!hinted || best == nil) {
		return nil, refuse(291, "When using min()/max() a hint of which index to use must be provided")
	}
	return best, nil
}

// readIndex notes the fields of an index, and the filter's conditions on them.
func (k *keyedFind) readIndex(definition, filter doc.Raw, o query.Options) (err error) {
	spec := api.IndexSpec{Version: keys.Version}
	for it := indexKey(definition).Iter(); it.Next(); {
		path, direction := string(it.Key()), doc.Compare(it.Value(), doc.AppendInt(nil, 0))
		k.paths, k.directions = append(k.paths, path), append(k.directions, direction)
		spec.Fields = append(spec.Fields, api.IndexField{Path: keys.QueryPath(path)})
		if condition, ok := doc.Field(filter, path); ok {
			k.conditions[path], _ = query.ParseFilter(pipeline.Stage("key", condition), o)
		}
	}
	if k.order, err = collation.New(fieldOf(definition, "collation")); err == nil && len(k.paths) > 0 && !slices.Equal(k.paths, []string{doc.FieldID}) {
		k.index, err = keys.New(&spec)
	}
	return err
}

func (k *keyedFind) readBounds(lower, upper doc.Raw, sameOrder bool) error {
	read := func(bound doc.Raw) (paths []string, values []doc.Raw) {
		for it := bound.Iter(); it.Next(); {
			paths, values = append(paths, string(it.Key())), append(values, it.Value())
		}
		return paths, values
	}
	var lowerPaths, upperPaths []string
	lowerPaths, k.min = read(lower)
	upperPaths, k.max = read(upper)
	switch {
	case k.min == nil && k.max == nil:
		return nil
	case k.min != nil && k.max != nil && !slices.Equal(lowerPaths, upperPaths):
		return refuse(51176, "min and max must have the same field names")
	case k.min != nil && !slices.Equal(lowerPaths, k.paths), k.max != nil && !slices.Equal(upperPaths, k.paths):
		return refuse(51174, "The index chosen is not compatible with min/max: they must have its fields")
	case !sameOrder && slices.ContainsFunc(slices.Concat(k.min, k.max), collation.HasText):
		return refuse(51174, "The index chosen is not compatible with min/max: it must have the collation of the query")
	}
	if k.min == nil {
		k.min = k.extreme(-1)
	} else if k.max == nil {
		k.max = k.extreme(1) // exclusive too, as in MongoDB
	}
	if k.compare(k.min, k.max) >= 0 {
		return refuse(51175, "The value provided for min() does not come before the value provided for max() in the hinted index")
	}
	return nil
}

// extreme returns the last possible key of the index, or with -1 the first.
func (k *keyedFind) extreme(end int) (key []doc.Raw) {
	for _, direction := range k.directions {
		if direction == end {
			key = append(key, doc.AppendMaxKey(nil))
		} else {
			key = append(key, doc.AppendMinKey(nil))
		}
	}
	return key
}

// typeOrder has the $type names in the order of values, from the first one that narrowing supports.
var typeOrder = []string{"number", "string", "object", "array", "binData", "objectId", "bool", "date", "timestamp", "regex", "dbPointer", "javascript", "javascriptWithScope", "maxKey"}

// narrowing returns a filter that all documents within the bounds match and an index can serve, or nil. Unlike a
// bound, a comparison matches only values of its own type.
func (k *keyedFind) narrowing() any {
	if k.min == nil || strings.ContainsAny(k.paths[0][strings.IndexByte(k.paths[0]+".", '.'):], "0123456789") {
		return nil
	}
	low, high := k.min[0], k.max[0]
	if k.directions[0] < 0 {
		low, high = high, low
	}
	rank := func(v doc.Raw) int {
		if isNumber(v) && doc.Compare(v, doc.AppendFloat(nil, math.NaN())) != 0 {
			return 0
		} else if slices.Contains([]doc.Kind{doc.KindString, doc.KindObjectID, doc.KindTime}, v.Kind()) {
			return slices.Index(typeOrder, query.TypeName(v))
		}
		return -1
	}
	switch path := k.paths[0]; {
	case low.Kind() == doc.KindMinKey && rank(high) >= 0 && !strings.Contains(path, "."):
		return atMost(path, high, typeOrder[:rank(high)])
	case rank(low) < 0:
		return nil
	case rank(low) == rank(high):
		return doc.D{path: doc.D{"$gte": low, "$lte": high}}
	default:
		types := append([]string{"symbol"}, typeOrder[rank(low)+1:]...)
		branches := []doc.D{{path: doc.D{"$gte": low}}}
		if i := slices.Index(types, "array"); i >= 0 { // only an array within an array is a key
			types = slices.Delete(types, i, i+1)
			branches = append(branches, doc.D{path: doc.D{"$elemMatch": doc.D{"$type": "array"}}})
		}
		return doc.D{"$or": append(branches, doc.D{path: doc.D{"$type": types}})}
	}
}

// atMost returns a filter for the documents in which a top-level field may have a key up to a value. lower are the
// types of typeOrder before the value's.
func atMost(field string, high doc.Raw, lower []string) doc.D {
	types := append([]string{"minKey", "undefined", "symbol"}, lower...)
	return doc.D{"$or": []doc.D{
		{field: doc.D{"$lte": high}},
		{field: doc.D{"$in": []any{nil, math.NaN(), []any{}}}},
		{field: doc.D{"$type": types}},
	}}
}

// compare compares two keys in the order of the index.
func (k *keyedFind) compare(a, b []doc.Raw) int {
	for i := range a {
		x, y := a[i], b[i]
		if k.order != nil {
			x, y = k.order.Append(nil, x), k.order.Append(nil, y)
		}
		if c := doc.CompareOrdered(x, y); c != 0 {
			return c * k.directions[i]
		}
	}
	return 0
}

// keysOf returns the keys of a document in the order of the index.
func (k *keyedFind) keysOf(whole doc.Raw) (all [][]doc.Raw, err error) {
	if len(k.paths) == 0 {
		return [][]doc.Raw{nil}, nil
	} else if k.index == nil {
		return [][]doc.Raw{{fieldOf(whole, doc.FieldID)}}, nil
	}
	if len(k.paths) == 1 {
		all = plainKeys(whole, k.paths[0])
	}
	if all != nil {
		slices.SortStableFunc(all, k.compare)
		return all, nil
	}
	return k.derivedKeys(whole)
}

// derivedKeys is keysOf for any document, by the rules of the index.
func (k *keyedFind) derivedKeys(whole doc.Raw) (all [][]doc.Raw, err error) {
	id, body, err := doc.SplitForeign(whole)
	if err != nil {
		return nil, err
	}
	var encoded keys.Keys
	if !k.index.Values(&encoded, id, body) {
		return nil, refuse(codeBadValue, "find: the document %s has too many index keys for min, max or returnKey", doc.FormatID(id))
	}
	for _, rest := range encoded.List() {
		key := make([]doc.Raw, len(k.paths))
		for i, path := range k.paths {
			if key[i], rest, err = doc.DecodeOrderedKey(rest); err != nil {
				return nil, err
			}
			if stored, ok := doc.Get(whole, path); ok && doc.CompareOrdered(stored, key[i]) == 0 {
				key[i] = stored // an encoded number has lost its type
			}
		}
		all = append(all, key)
	}
	slices.SortFunc(all, k.compare)
	return all, nil
}

// plainKeys returns the keys of a path that leads through objects to nothing, a scalar, or a short array of them.
// It returns nil for other documents, whose keys the index has to derive.
func plainKeys(v doc.Raw, path string) (all [][]doc.Raw) {
	for name := range strings.SplitSeq(path, ".") {
		if v.Kind() == doc.KindArray {
			return nil
		}
		v = fieldOf(v, name)
	}
	switch {
	case v == nil:
		return [][]doc.Raw{{doc.AppendNull(nil)}}
	case slices.Contains(plainKinds, v.Kind()):
		return [][]doc.Raw{{v}}
	case v.Kind() != doc.KindArray || v.Len() > maxPlainKeys:
		return nil
	}
	values := make([]doc.Raw, 0, v.Len())
	all = slices.Grow(all, v.Len())
	for it := v.Iter(); it.Next(); {
		if !slices.Contains(plainKinds, it.Value().Kind()) {
			return nil
		}
		values = append(values, it.Value())
		all = append(all, values[len(values)-1:])
	}
	return all
}

var plainKinds = []doc.Kind{
	doc.KindNull, doc.KindBool, doc.KindInt, doc.KindFloat, doc.KindDecimal, doc.KindString, doc.KindTime, doc.KindObjectID,
}

const maxPlainKeys = 100

// Next implements pipeline.Source.
func (k *keyedFind) Next(ctx context.Context) (doc.Raw, error) {
	for k.left > 0 {
		whole, err := k.Source.Next(ctx)
		if whole == nil || err != nil {
			return nil, err
		}
		all, err := k.keysOf(whole)
		if err != nil || k.inOrder && k.max != nil && len(all) > 0 && k.compare(all[0], k.max) >= 0 {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(key []doc.Raw) bool {
			return k.min != nil && (k.compare(key, k.min) < 0 || k.compare(key, k.max) >= 0)
		})
		if len(all) == 0 {
			continue
		} else if k.skip > 0 {
			k.skip--
			continue
		}
		k.left--
		return k.show(ctx, all, whole)
	}
	return nil, nil
}

func (k *keyedFind) show(ctx context.Context, all [][]doc.Raw, whole doc.Raw) (doc.Raw, error) {
	if k.returnKey {
		shown := doc.AppendMapHead(make(doc.Raw, 0, 64), len(k.paths))
		for i, v := range all[max(slices.IndexFunc(all, k.satisfies), 0)] {
			shown = append(doc.AppendString(shown, k.paths[i]), v...)
		}
		return shown, nil
	}
	if k.projection == nil {
		return whole, nil
	}
	id, body, err := doc.SplitForeign(whole)
	if err != nil {
		return nil, err
	}
	meta, position := doc.Meta{ID: id}, -1
	if k.projection.Positional() {
		if _, position, err = k.filter.MatchContext(ctx, body, meta); err != nil {
			return nil, err
		}
	}
	return k.projection.ShowContext(ctx, nil, body, meta, position)
}

// satisfies reports whether a key satisfies the filter's conditions on the fields of the index.
func (k *keyedFind) satisfies(key []doc.Raw) bool {
	for i, path := range k.paths {
		if condition := k.conditions[path]; condition != nil {
			if ok, _ := condition.Match(pipeline.Stage("key", key[i]), doc.Meta{}); !ok {
				return false
			}
		}
	}
	return true
}
