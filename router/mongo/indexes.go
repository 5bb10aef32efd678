package mongo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/pipeline"
)

func init() {
	register("createIndexes", command{
		writes: true, fields: shapes{"createIndexes": anything, "indexes": array | required, "commitQuorum": anything, "ignoreUnknownIndexOptions": flag, "v": anything},
		run: runCreateIndexes,
	})
	register("listIndexes", command{fields: shapes{"listIndexes": anything, "cursor": object, "includeBuildUUIDs": flag, "includeIndexBuildInfo": flag}, run: runListIndexes})
	register("dropIndexes", command{writes: true, fields: shapes{"dropIndexes": anything, "index": text | object | array | required}, run: runDropIndexes}, "deleteIndexes")
}

// KeptIndexes has the definitions of indexes, as MongoDB's clients and dumps wrote them:
//
//	system.indexes: shop.orders/total_1  {"definition": "{\"key\":{\"total\":1},\"name\":\"total_1\",\"v\":2}"}
//
// The definition is text, because the order of its key's fields matters.
const KeptIndexes = "system.indexes"

type keptIndex struct {
	Definition string `idb:"definition"`
}

// idIndex is what every collection has.
var idIndex = doc.Ordered{{Name: "v", Value: 2}, {Name: "key", Value: doc.Ordered{{Name: doc.FieldID, Value: 1}}}, {Name: "name", Value: "_id_"}}

// indexesOf are the definitions of a collection's indexes, in the order in which they were
// made. The first one is that of _id.
func indexesOf(ctx context.Context, db *client.DB, collection string) ([]doc.Raw, error) {
	first, err := doc.Form2.Marshal(idIndex)
	if err != nil {
		return nil, err
	}
	list, err := definitionsOf(ctx, db, collection)
	if err != nil {
		return nil, err
	}
	if len(list) == 0 {
		return []doc.Raw{first}, nil
	}
	// Others than MongoDB's clients drop collections and indexes too, and leave the definitions.
	there, err := db.Collection(collection).Indexes(ctx)
	if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(index doc.Raw) bool {
		x, _ := servingIndex(index)
		return acts(x) && !slices.ContainsFunc(there, func(i client.IndexInfo) bool { return i.Name == x.Name })
	})
	return append([]doc.Raw{first}, list...), nil
}

// definitionsOf are the stored definitions of a collection's indexes, the oldest first.
func definitionsOf(ctx context.Context, db *client.DB, collection string) ([]doc.Raw, error) {
	type made struct {
		at    client.Timestamp
		index doc.Raw
	}
	var list []made
	for d, err := range db.Collection(KeptIndexes).Scan(ctx, client.Prefix(collection+"/")) {
		if errors.Is(err, client.ErrCollectionNotFound) {
			break
		}
		if err != nil {
			return nil, err
		}
		if !isIndexOf(collection, d.ID) {
			continue
		}
		var k keptIndex
		if err := d.Decode(&k); err != nil {
			return nil, err
		}
		raw, err := doc.FromExtendedJSON([]byte(k.Definition), false)
		if err != nil {
			return nil, fmt.Errorf("the definition of index %s is damaged: %w", d.ID, err)
		}
		list = append(list, made{d.CreatedAt, raw})
	}
	slices.SortStableFunc(list, func(a, b made) int { return cmp.Compare(a.at, b.at) })
	out := make([]doc.Raw, len(list))
	for i := range list {
		out[i] = list[i].index
	}
	return out, nil
}

// definitionID is the ID of an index's definition in KeptIndexes. It has no slash after that of the collection.
func definitionID(collection, name string) string {
	if strings.Contains(name, "/") {
		name = hashedName(strings.ReplaceAll(name, "/", "_"), name)
	}
	return collection + "/" + name
}

// isIndexOf tells the definitions of shop.a from those of shop.a/b.
func isIndexOf(collection, id string) bool {
	return !strings.Contains(id[len(collection)+1:], "/")
}

func indexName(index doc.Raw) string {
	v, _ := doc.Field(index, "name")
	name, _ := v.Str()
	return name
}

// ownName is the name here of an index of MongoDB's: drivers make names of all fields, and those may be
// longer than idb's. idb's also have one line, and do not begin with "$".
func ownName(name string) string {
	valid := strings.ReplaceAll(name, "\n", "_")
	if strings.HasPrefix(valid, "$") && !strings.HasPrefix(valid, wildcardPath) {
		valid = "_" + valid[1:]
	}
	if valid == name && len(name) <= api.MaxIndexNameBytes {
		return name
	}
	return hashedName(valid, name)
}

// hashedName is a readable stand-in for a name, made unique by the name's hash.
func hashedName(readable, name string) string {
	sum := sha256.Sum256([]byte(name))
	return strings.ToValidUTF8(readable[:min(len(readable), api.MaxIndexNameBytes-33)], "") + "~" + hex.EncodeToString(sum[:16])
}

func indexKey(index doc.Raw) doc.Raw {
	v, _ := doc.Field(index, "key")
	return v
}

// dropIndex drops an index and forgets its definition.
func dropIndex(ctx context.Context, db *client.DB, collection, name string) error {
	if err := db.Collection(collection).DropIndex(ctx, ownName(name)); err != nil && !errors.Is(err, client.ErrIndexNotFound) {
		return err
	}
	if _, err := db.Collection(KeptIndexes).Delete(ctx, definitionID(collection, name)); err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return nil
}

func runCreateIndexes(ctx context.Context, c *call, r *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	if own, _ := c.list[0].value.Str(); strings.HasPrefix(own, "system.") {
		return refuse(codeInvalidNamespace, "Cannot create indexes in the collection %s", c.namespace())
	}
	if err := c.refuseView(ctx); err != nil {
		return err
	}
	wanted := c.get("indexes")
	if wanted.Len() == 0 {
		return refuse(codeBadValue, "Must specify at least one index to create")
	}
	db, err := c.connect(ctx)
	if err != nil {
		return err
	}
	created := false
	if _, err := db.DescribeCollection(ctx, name); errors.Is(err, client.ErrCollectionNotFound) {
		created = true
	} else if err != nil {
		return err
	}
	have, err := indexesOf(ctx, db, name)
	if err != nil {
		return err
	}
	before := len(have)
	var defined []doc.Raw // before
	for it := wanted.Iter(); it.Next(); {
		index, err := checkIndex(it.Value(), c.flag("ignoreUnknownIndexOptions"))
		if err != nil {
			return err
		}
		exists, err := conflicts(have, index)
		if err != nil {
			return err
		}
		if exists {
			defined = append(defined, index)
		} else {
			have = append(have, index)
		}
	}
	if len(have) > maxIndexes {
		return refuse(codeCannotCreateIndex, "add index fails, too many indexes for %s: at most %d", c.namespace(), maxIndexes)
	}
	if created {
		if _, err := db.CreateCollection(ctx, name, client.CollectionOptions{}); err != nil {
			return err
		}
	}
	if err := remakeIndexes(ctx, db.Collection(name), defined); err != nil {
		return err
	}
	for i, index := range have[before:] {
		err := makeIndex(ctx, db.Collection(name), index)
		if err == nil {
			err = keepIndex(ctx, db, name, index)
		}
		if err != nil {
			for _, made := range have[before : before+i] { // all or none
				err = errors.Join(err, dropIndex(ctx, db, name, indexName(made)))
			}
			return err
		}
	}
	r.int32("numIndexesBefore", before)
	r.int32("numIndexesAfter", len(have))
	r.bool("createdCollectionAutomatically", created)
	if len(have) == before {
		r.string("note", "all indexes already exist")
	}
	return nil
}

// maxIndexes is how many indexes a collection has, that of _id included.
const maxIndexes = 64

// keepIndex keeps an index's definition.
func keepIndex(ctx context.Context, db *client.DB, collection string, index doc.Raw) error {
	text, err := doc.AppendExtendedJSON(nil, index, doc.Canonical)
	if err != nil {
		return refuse(codeCannotCreateIndex, "%v", err)
	}
	_, err = db.Collection(KeptIndexes).Put(ctx, definitionID(collection, indexName(index)), keptIndex{string(text)})
	return err
}

// makeIndex makes the index that serves a definition and returns when queries use it, as MongoDB
// does. An index that only serves queries stays a definition if idb has it under another name, or
// can build it only after an upgrade is finalized.
func makeIndex(ctx context.Context, coll *client.Collection, index doc.Raw) error {
	x, ok := servingIndex(index)
	if !ok {
		return nil
	}
	var e *client.Error
	switch _, err := coll.CreateIndex(ctx, x); {
	case err == nil:
	case !acts(x) && errors.As(err, &e) && e.Code == api.CodeBadClusterRequest:
		return nil
	case !acts(x) && errors.Is(err, client.ErrConflict):
		there, err := coll.Indexes(ctx)
		if slices.ContainsFunc(there, func(i client.IndexInfo) bool { return i.Name == x.Name && !slices.Equal(i.Fields, x.Fields) }) {
			return refuse(codeIndexKeysConflict, "An existing index has the same name as the requested index (%s) and other fields", x.Name)
		}
		return err
	case errors.Is(err, client.ErrBadRequest):
		return refuse(codeCannotCreateIndex, "%v", err)
	default:
		return err
	}
	err := patiently(ctx, func(ctx context.Context) error { return coll.AwaitIndex(ctx, x.Name) })
	if errors.Is(err, client.ErrDuplicate) {
		if drop := coll.DropIndex(ctx, x.Name); drop != nil {
			return drop
		}
		return refuseUnique(coll.Name(), index, err.Error(), holder(ctx, coll))
	}
	return err
}

// buildTries is how many questions about one build may stay unanswered.
const buildTries = 10

// patiently waits for a build, which may take hours and goes on while nobody answers.
func patiently(ctx context.Context, wait func(context.Context) error) (err error) {
	for range buildTries {
		if err = wait(ctx); !errors.Is(err, client.ErrUnavailable) || ctx.Err() != nil {
			break
		}
	}
	return err
}

// remakeIndexes makes the indexes of definitions that have outlived them: others than MongoDB's clients
// drop collections, and a node may end between two steps.
func remakeIndexes(ctx context.Context, coll *client.Collection, defined []doc.Raw) error {
	if len(defined) == 0 {
		return nil
	}
	there, err := coll.Indexes(ctx)
	if err != nil {
		return err
	}
	for _, index := range defined {
		x, _ := servingIndex(index)
		if slices.ContainsFunc(there, func(i client.IndexInfo) bool { return i.Name == x.Name }) {
			continue
		}
		if err := makeIndex(ctx, coll, index); err != nil {
			return err
		}
	}
	return nil
}

// acts says that an index does more than serve queries.
func acts(x client.Index) bool { return x.Unique || x.Expire }

func runListIndexes(ctx context.Context, c *call, r *reply) error {
	db, name, err := c.existing(ctx, "ns does not exist: ")
	if err != nil {
		return err
	}
	most, err := batchSize(c.get("cursor"), -1)
	if err != nil {
		return err
	}
	list, err := indexesOf(ctx, db, name)
	if err != nil {
		return err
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
	db, name, err := c.existing(ctx, "ns not found ")
	if err != nil {
		return err
	}
	have, err := indexesOf(ctx, db, name)
	if err != nil {
		return err
	}
	names, err := chosen(have, c.get("index"))
	if err != nil {
		return err
	}
	for _, one := range names {
		if err := dropIndex(ctx, db, name, one); err != nil {
			return err
		}
	}
	r.int32("nIndexesWas", len(have))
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
		isText := slices.Contains(kindsOf(index), "text")
		is := indexName(index) == want || v.Kind() == doc.KindMap && !isText && indexKey(index).Equal(v)
		switch {
		case want == "*" && indexName(index) != "_id_":
			names = append(names, indexName(index))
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
