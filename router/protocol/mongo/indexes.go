package mongo

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"strings"
)

func init() {
	register("createIndexes", command{
		writes: true, fields: shapes{"createIndexes": anything, "indexes": array | required, "commitQuorum": anything, "ignoreUnknownIndexOptions": flag, "v": anything},
		run: runCreateIndexes,
	})
	register("listIndexes", command{fields: shapes{"listIndexes": anything, "cursor": object, "includeBuildUUIDs": flag, "includeIndexBuildInfo": flag}, run: runListIndexes})
	register("dropIndexes", command{
		writes: true,
		fields: shapes{"dropIndexes": anything, "index": text | object | array | required | own},
		run:    runDropIndexes,
	}, "deleteIndexes")
}

// maxIndexes is how many indexes a collection has, that of _id included.
const maxIndexes = 64

// idIndex is what every collection has.
var idIndex = catalog.Definition(&api.IndexInfo{Spec: api.IndexSpec{Name: "_id_", Fields: []api.IndexField{{Path: doc.FieldID}}}})

// definitionsOf lists indexes as MongoDB does: that of _id first, and without native ones and those whose build has failed.
func definitionsOf(indexes []api.IndexInfo) []doc.Raw {
	all := []doc.Raw{idIndex}
	for i := range indexes {
		if spec := &indexes[i].Spec; spec.Name == api.CollatedIDIndex && len(spec.Fields) == 1 && spec.Fields[0].Path == doc.FieldID {
			all[0] = withCollation(idIndex, spec.Collation)
		} else if indexes[i].Failed == "" && catalog.IsListed(spec) && spec.Name != catalog.TimeIndex {
			all = append(all, catalog.Definition(&indexes[i]))
		}
	}
	return all
}

// indexesOf returns the definitions of a collection's indexes, or nil if there is no such collection.
func (c *call) indexesOf(ctx context.Context, collection string) ([]doc.Raw, error) {
	d, err := c.describe(ctx, collection)
	if d == nil || d.View != nil {
		return nil, err
	}
	return definitionsOf(d.Indexes), nil
}

func indexName(index doc.Raw) string {
	name, _ := fieldOf(index, "name").Str()
	return name
}

func indexKey(index doc.Raw) doc.Raw { return fieldOf(index, "key") }

// PlanIndex checks a definition against the indexes of a collection. It returns the index to create or to
// wait for, which is nil for that of _id, and whether it is listed already. lenient drops unknown options.
func PlanIndex(have []api.IndexInfo, definition doc.Raw, lenient bool) (x *api.IndexInfo, exists bool, err error) {
	wantsLocal := fieldOf(definition, "global") != nil && !isGlobal(definition) // the stored form omits it
	if definition, err = checkIndex(definition, lenient); err != nil {
		return nil, false, err
	}
	x = new(catalog.Index(definition))
	// An index that no MongoDB client has named may serve the definition under another name.
	named := slices.DeleteFunc(slices.Clone(have), func(h api.IndexInfo) bool {
		return !catalog.IsListed(&h.Spec) || !catalog.Defined(&h) && h.Spec.Name != x.Spec.Name
	})
	if exists, err = conflicts(definitionsOf(named), definition); !exists {
		return x, false, err
	}
	for _, h := range named {
		switch {
		case h.Spec.Name != x.Spec.Name || h.Failed != "" || sameIndexKey(idIndex, definition):
		case h.Spec.Global && wantsLocal:
			return nil, false, refuse(codeIndexOptionsDiffer, "The index %s already exists, and is global "+
				"(use collMod to make it local)", h.Spec.Name)
		case h.Unbuilt && !x.Unbuilt: // perhaps it can be built by now
			x.Definition = h.Definition
			return x, true, nil
		default:
			return &h, true, nil
		}
	}
	return nil, true, nil
}

func runCreateIndexes(ctx context.Context, c *call, r *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	if own, _ := c.list[0].value.Str(); strings.HasPrefix(own, "system.") {
		return refuse(codeInvalidNamespace, "Cannot create indexes in the collection %s", c.namespace())
	}
	d, err := c.describe(ctx, name)
	created := d == nil
	switch {
	case err != nil:
		return err
	case created:
		d = &api.Descriptor{}
	case d.View != nil:
		return engine.NotOnView(c.namespace())
	}
	wanted := c.get("indexes")
	if wanted.Len() == 0 {
		return refuse(codeBadValue, "Must specify at least one index to create")
	}
	have, before := d.Indexes, len(definitionsOf(d.Indexes))
	var planned []api.IndexInfo
	for it := wanted.Iter(); it.Next(); {
		definition, err := inheritedIndex(d, it.Value())
		if err != nil {
			return err
		}
		x, exists, err := PlanIndex(have, definition, c.flag("ignoreUnknownIndexOptions"))
		if err != nil {
			return err
		}
		if x != nil {
			planned = append(planned, *x)
		}
		if !exists {
			have = append(have, *x)
		}
	}
	added := have[len(d.Indexes):]
	if before+len(added) > maxIndexes {
		return refuse(codeCannotCreateIndex, "add index fails, too many indexes for %s: at most %d", c.namespace(), maxIndexes)
	}
	if created {
		if err := c.alter(ctx, api.AlterRequest{Name: name, Action: api.AlterCreate}); err != nil && !hasCode(err, api.CodeCollectionExists) {
			return err
		}
	}
	for i, x := range planned {
		if err := c.buildIndex(ctx, name, x); err != nil {
			for _, made := range planned[:i] { // all or none; after an interruption they stay listed
				if slices.ContainsFunc(added, func(a api.IndexInfo) bool { return a.Spec.Name == made.Spec.Name }) {
					_ = c.dropIndex(ctx, name, made.Spec.Name)
				}
			}
			return err
		}
	}
	before -= uncountedIndexes(d)
	r.int32("numIndexesBefore", before)
	r.int32("numIndexesAfter", before+len(added))
	r.bool("createdCollectionAutomatically", created)
	if len(added) == 0 {
		r.string("note", "all indexes already exist")
	}
	return nil
}

// buildIndex creates an index unless it has a number, and returns when queries use it, as MongoDB does.
func (c *call) buildIndex(ctx context.Context, collection string, x api.IndexInfo) error {
	if x.ID == 0 {
		d, e := c.engine.Alter(ctx, &api.AlterRequest{Name: collection, Action: api.AlterCreateIndex, Index: x})
		switch {
		case e == nil && d.Indexes[0].Unbuilt:
			return nil
		case e == nil:
		case e.Code == api.CodeBadIndex || e.Code == api.CodeBadClusterRequest:
			return cannot("%v", e)
		case e.Code == api.CodeIndexExists:
			return refuse(codeIndexKeysConflict, "%v", e)
		default:
			return e
		}
	}
	built, e := c.engine.AwaitIndex(ctx, collection, x.Spec.Name)
	if e != nil {
		return e
	}
	if built.Failed == "" {
		return nil
	}
	if err := c.dropIndex(ctx, collection, x.Spec.Name); err != nil {
		return err
	}
	if code := index.MisfitCode(built.Failed); code != 0 {
		return refuse(int32(code), "%s: the index build failed: %s", collection, built.Failed)
	}
	why := collection + ": the build of index " + x.Spec.Name + " failed: " + built.Failed + " (change one of the documents, then create the index again)"
	return refuseUnique(collection, catalog.Definition(&x), why, c.holder(ctx, collection))
}

func (c *call) dropIndex(ctx context.Context, collection, name string) error {
	err := c.alter(ctx, api.AlterRequest{Name: collection, Action: api.AlterDropIndex, Index: api.IndexInfo{Spec: api.IndexSpec{Name: name}}})
	if hasCode(err, api.CodeIndexNotFound) {
		return nil
	}
	return err
}

func runListIndexes(ctx context.Context, c *call, r *reply) error {
	d, err := c.existing(ctx, "ns does not exist: ")
	if err != nil {
		return err
	}
	most, err := batchSize(c.get("cursor"), -1)
	if err != nil {
		return err
	}
	list := listedIndexes(d)
	if d.Policy(api.PolicyTimeSeries) != nil { // MongoDB's have no index on _id
		list = list[1:]
	}
	for i := range list {
		list[i] = ListedIndex(list[i])
	}
	if c.flag("includeIndexBuildInfo") {
		if c.flag("includeBuildUUIDs") {
			return refuse(codeInvalidOptions, "The includeBuildUUIDs flag and includeIndexBuildInfo flag cannot both be set to true")
		}
		for i := range list {
			if list[i], err = doc.Form2.Marshal(doc.Ordered{{Name: "spec", Value: list[i]}}); err != nil {
				return err
			}
		}
	}
	return c.answer(ctx, r, c.namespace(), pipeline.List(list), most, false)
}

func runDropIndexes(ctx context.Context, c *call, r *reply) error {
	d, err := c.existing(ctx, "ns not found ")
	if err != nil {
		return err
	}
	have := listedIndexes(d)
	names, err := chosen(have, c.get("index"))
	if err != nil {
		return err
	}
	if stored, exists := c.s.o.Engine.Opts.Placement.View().Collection(d.Collection.Name); exists {
		// A standby rejects the drop of its primary's index, and must do so before it has dropped one of its own.
		if i := slices.IndexFunc(names, func(name string) bool { return !stored.HasOwnIndex(catalog.IndexName(name)) }); i > 0 {
			names[0], names[i] = names[i], names[0]
		}
	}
	for _, one := range names {
		// The successor goes first, so that a repetition of an interrupted command still finds the index.
		if err := c.dropSuccessor(ctx, d, catalog.IndexName(one)); err != nil {
			return err
		}
		if err := c.dropIndex(ctx, d.Collection.Name, catalog.IndexName(one)); err != nil {
			return err
		}
	}
	r.int32("nIndexesWas", len(have)-uncountedIndexes(d))
	return nil
}

// chosen are the names of the indexes that dropIndexes means: a name, a key, a list of
// names, or "*" for all but that of _id.
func chosen(have []doc.Raw, v doc.Raw) (names []string, err error) {
	if v.Kind() == doc.KindArray {
		for it := v.Iter(); it.Next(); {
			if it.Value().Kind() != doc.KindString {
				return nil, refuse(codeTypeMismatch, "BSON field 'dropIndexes.index' is the wrong type, expected strings")
			}
			more, err := chosen(have, it.Value())
			if err != nil {
				return nil, err
			}
			if slices.ContainsFunc(more, func(name string) bool { return slices.Contains(names, name) }) {
				return nil, refuse(codeIndexNotFound, "index not found with name [%s]: it is named twice", more[0])
			}
			names = append(names, more...)
		}
		return names, nil
	}
	want, _ := v.Str()
	for _, index := range have {
		is := indexName(index) == want || v.Kind() == doc.KindMap && indexKey(ListedIndex(index)).Equal(v)
		switch {
		case want == "*" && indexName(index) != "_id_" && !named(index, "clustered"):
			names = append(names, indexName(index))
		case is && named(index, "clustered"):
			return nil, refuse(5979800, "It is illegal to drop the clusteredIndex")
		case is && indexName(index) == "_id_":
			return nil, refuse(codeInvalidOptions, "cannot drop _id index")
		case is:
			names = append(names, indexName(index))
		}
	}
	switch {
	case len(names) == 0 && want != "*":
		return nil, refuse(codeIndexNotFound, "index not found with name or key [%s]", shown(v))
	case len(names) > 1 && v.Kind() == doc.KindMap:
		return nil, refuse(codeAmbiguousIndex, "%d indexes found for key: %s, identify by name instead", len(names), shown(v))
	}
	return names, nil
}
