package mongo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/pipeline"
)

// These functions serve import and export. They have the effect of the corresponding MongoDB commands.

// KeptViews is the collection of view definitions.
const KeptViews = keptViews

// CollectionName is the name here of a collection of MongoDB's.
func CollectionName(db, name string) (string, error) { return collectionName(db, name) }

// Indexes are the definitions of a collection's indexes, without that of _id.
func Indexes(ctx context.Context, db *client.DB, collection string) ([]doc.Raw, error) {
	all, err := indexesOf(ctx, db, collection)
	if err != nil {
		return nil, err
	}
	return all[1:], nil
}

// ForgetIndexes removes the definitions of the indexes of a collection that was dropped.
func ForgetIndexes(ctx context.Context, db *client.DB, collection string) error {
	kept := db.Collection(KeptIndexes)
	b := db.Bulk()
	for d, err := range kept.Scan(ctx, client.Prefix(collection+"/"), client.NoBody()) {
		if errors.Is(err, client.ErrCollectionNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		if isIndexOf(collection, d.ID) {
			b.Delete(kept, d.ID)
		}
	}
	if b.Len() == 0 {
		return nil
	}
	if _, err := b.Do(ctx); err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return nil
}

// SetIndexes makes a collection's indexes equal to the definitions. It leaves native indexes alone.
// problems names the indexes that cannot be created.
func SetIndexes(ctx context.Context, db *client.DB, collection string, defined []doc.Raw) (problems []error, err error) {
	if err := ReduceIndexes(ctx, db, collection, defined); err != nil {
		return nil, err
	}
	return AddIndexes(ctx, db, collection, defined)
}

// ReduceIndexes is the part of SetIndexes that builds nothing: it drops the indexes that are not
// defined, and sets the TTL of those that differ in nothing else.
func ReduceIndexes(ctx context.Context, db *client.DB, collection string, defined []doc.Raw) error {
	have, err := indexesOf(ctx, db, collection)
	if err != nil {
		return err
	}
	for _, old := range have[1:] {
		var index doc.Raw
		if i := slices.IndexFunc(defined, func(d doc.Raw) bool { return indexName(d) == indexName(old) }); i >= 0 {
			index, _ = checkIndex(defined[i], true) // AddIndexes reports an invalid definition
		}
		if index != nil && doc.CompareOrdered(index, old) == 0 {
			continue
		}
		if x, ok := servingIndex(index); ok && x.Expire && doc.CompareOrdered(WithoutTTL(index), WithoutTTL(old)) == 0 {
			err := db.Collection(collection).ExpireIndex(ctx, x.Name, x.ExpireAfter)
			if err == nil {
				if err := keepIndex(ctx, db, collection, index); err != nil {
					return err
				}
				continue
			}
			if !errors.Is(err, client.ErrIndexNotFound) && !errors.Is(err, client.ErrBadRequest) {
				return err
			}
		}
		if err := dropIndex(ctx, db, collection, indexName(old)); err != nil {
			return err
		}
	}
	return nil
}

// WithoutTTL returns an index definition that deletes no documents.
func WithoutTTL(index doc.Raw) doc.Raw { return withIndexOption(index, "expireAfterSeconds", nil) }

// withIndexOption sets an option of an index definition. A nil value removes it.
func withIndexOption(index doc.Raw, name string, value doc.Raw) doc.Raw {
	var fields []byte
	n := 0
	for it := index.Iter(); it.Next(); {
		if string(it.Key()) != name {
			fields = append(doc.AppendText(fields, it.Key()), it.Value()...)
			n++
		}
	}
	if value != nil {
		fields = append(doc.AppendString(fields, name), value...)
		n++
	}
	return append(doc.AppendMapHead(nil, n), fields...)
}

// ExportIndexes returns a MongoDB definition for each index of a collection. stored are the results of
// Indexes, and actual are the indexes in the catalog. native are the indexes that no stored definition
// describes. Their definitions lack the options that MongoDB does not have.
func ExportIndexes(stored []doc.Raw, actual []client.IndexInfo) (defined []doc.Raw, native []client.IndexInfo, err error) {
	native = slices.Clone(actual)
	for _, index := range stored {
		x, _ := servingIndex(index)
		if i := slices.IndexFunc(native, func(n client.IndexInfo) bool { return n.Name == x.Name }); i >= 0 {
			n := native[i]
			if !slices.Equal(n.Fields, x.Fields) || n.Unique != x.Unique || n.Sparse != x.Sparse || n.Global || len(n.Include) > 0 ||
				(n.Where == nil) != (x.Where == nil) || (n.Collation == nil) != (x.Collation == nil) {
				continue // a native index has taken over the name
			}
			if n.Hidden != x.Hidden || n.Expire != x.Expire || n.ExpireAfter != x.ExpireAfter {
				index = withChangeableOptions(index, n.Index)
			}
			native = slices.Delete(native, i, i+1)
		}
		defined = append(defined, index)
	}
	for _, x := range native {
		index, err := definitionOfNative(x)
		if err != nil {
			return nil, nil, fmt.Errorf("index %s: %w", x.Name, err)
		}
		defined = append(defined, index)
	}
	return defined, native, nil
}

// withChangeableOptions takes from x the options that a native client can change in place.
func withChangeableOptions(index doc.Raw, x client.Index) doc.Raw {
	var hidden, seconds doc.Raw
	if x.Hidden {
		hidden = doc.AppendBool(nil, true)
	}
	if x.Expire {
		seconds = doc.AppendInt(nil, int64(x.ExpireAfter/time.Second))
	}
	return withIndexOption(withIndexOption(index, "hidden", hidden), "expireAfterSeconds", seconds)
}

// definitionOfNative is the inverse of servingIndex.
func definitionOfNative(x client.IndexInfo) (doc.Raw, error) {
	var key doc.Ordered
	for _, field := range x.Wire().Spec.Fields {
		e := doc.E{Name: field.Path, Value: 1}
		if field.Hashed {
			e.Value = "hashed"
		} else if field.Descending {
			e.Value = -1
		}
		key = append(key, e)
	}
	index := doc.Ordered{{Name: "v", Value: 2}, {Name: "key", Value: key}, {Name: "name", Value: x.Name}}
	for _, option := range []doc.E{
		{Name: "unique", Value: x.Unique}, {Name: "sparse", Value: x.Sparse},
		{Name: "partialFilterExpression", Value: x.Where}, {Name: "collation", Value: x.Collation}, {Name: "wildcardProjection", Value: x.Project},
	} {
		if on, isBool := option.Value.(bool); on || !isBool && option.Value != nil {
			index = append(index, option)
		}
	}
	raw, err := doc.Form2.Marshal(index)
	return withChangeableOptions(raw, x.Index), err
}

// UnsupportedOptions returns the names of the options of a MongoDB collection whose effect idb lacks.
func UnsupportedOptions(options doc.Raw) (names []string) {
	for it := options.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		switch name {
		case "storageEngine", "indexOptionDefaults", "flags", "autoIndexId", "recordIdsReplicated", "temp": // storage details
		case "changeStreamPreAndPostImages", "clusteredIndex": // true of every collection
		case "validationLevel", "validationAction", "size", "max": // parameters of validator and capped
		default:
			if truth(v) && (v.Kind() != doc.KindMap || v.Len() > 0) && !(name == "collation" && simpleCollation(v)) {
				names = append(names, name)
			}
		}
	}
	return names
}

// AddIndexes gives a collection the indexes that are defined and that it lacks. problems says which ones
// cannot be here, and why.
func AddIndexes(ctx context.Context, db *client.DB, collection string, defined []doc.Raw) (problems []error, err error) {
	if len(defined) == 0 { // which also those can copy who may not read definitions
		return nil, nil
	}
	have, err := indexesOf(ctx, db, collection)
	if err != nil {
		return nil, err
	}
	for _, d := range defined {
		index, err := checkIndex(d, true)
		there := false
		if err == nil {
			there, err = conflicts(have, index)
		}
		if there || indexName(d) == "_id_" {
			continue
		}
		if err == nil {
			err = makeIndex(ctx, db.Collection(collection), index)
		}
		if err == nil {
			err = keepIndex(ctx, db, collection, index)
		}
		if ctx.Err() != nil {
			return problems, err
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("index %s was not created: %w", indexName(d), err))
		}
	}
	return problems, nil
}

// Views returns the options of all views by name, as listCollections reports them.
func Views(ctx context.Context, db *client.DB) (map[string]doc.Raw, error) {
	views := map[string]doc.Raw{}
	for d, err := range db.Collection(keptViews).Scan(ctx) {
		if noCollection(err) {
			break
		}
		if err != nil {
			return nil, err
		}
		on, _ := fieldOf(d.Body(), "viewOn").Str()
		_, on, _ = mongoName(on)
		if views[d.ID], err = doc.Form2.Marshal(keptView(on, fieldOf(d.Body(), "pipeline"), fieldOf(d.Body(), "collation"))); err != nil {
			return nil, err
		}
	}
	return views, nil
}

// SetView creates a view from the options that listCollections reports. Without replace, an existing
// view with another definition is an error.
func SetView(ctx context.Context, db *client.DB, name string, options doc.Raw, replace bool) error {
	database, _, _ := mongoName(name)
	resolve := func(other, collection string) (string, error) {
		return collectionName(cmp.Or(other, database), collection)
	}
	on, _ := fieldOf(options, "viewOn").Str()
	on, err := resolve("", on)
	if err != nil {
		return err
	}
	steps := fieldOf(options, "pipeline")
	if steps == nil {
		steps = doc.AppendArrayHead(nil, 0)
	}
	env := &pipeline.Env{Query: query.Options{Foreign: true, Now: now()}, Collection: resolve}
	if _, err := pipeline.Parse(steps, env, on); err != nil {
		return err
	}
	if _, err := db.DescribeCollection(ctx, name); err == nil {
		return fmt.Errorf("a collection %s exists", name)
	} else if !noCollection(err) {
		return err
	}
	wanted, err := doc.Form2.Marshal(keptView(on, steps, fieldOf(options, "collation")))
	if err != nil {
		return err
	}
	old, err := db.Collection(keptViews).Get(ctx, name)
	switch {
	case err == nil && doc.CompareOrdered(old.Body(), wanted) == 0:
		return nil
	case err == nil && !replace:
		return errors.New("a view with a different definition exists (--replace overwrites it)")
	case err != nil && !errors.Is(err, client.ErrNotFound) && !noCollection(err):
		return err
	}
	_, err = db.Collection(keptViews).Put(ctx, name, wanted)
	return err
}

// DropView forgets a view, if there is one.
func DropView(ctx context.Context, db *client.DB, name string) error {
	_, err := dropView(ctx, db, name)
	return err
}
