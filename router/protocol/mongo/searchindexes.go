package mongo

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
)

func init() {
	register("createSearchIndexes", command{writes: true, fields: shapes{"createSearchIndexes": anything, "indexes": array | required}, run: runCreateSearchIndexes})
	register("updateSearchIndex", command{
		writes: true, fields: shapes{"updateSearchIndex": anything, "id": text, "name": text, "definition": object | required}, run: runUpdateSearchIndex,
	})
	register("dropSearchIndex", command{writes: true, fields: shapes{"dropSearchIndex": anything, "id": text, "name": text}, run: runDropSearchIndex})
}

// searchBuildWait is how long a command waits for the builds of its search indexes. MongoDB does not wait, so its
// clients poll $listSearchIndexes for a longer one. Tests change it.
var searchBuildWait = 10 * time.Second

const (
	codeSearchRejected     = 8  // UnknownError, as MongoDB reports what its search server rejects
	codeIndexAlreadyExists = 68 // IndexAlreadyExists
)

// searchIndexID is the id of a search index, which has the form of an ObjectId.
func searchIndexID(x *api.IndexInfo) string {
	return hex.EncodeToString(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(nil, x.CreatedAt), x.ID))
}

func runCreateSearchIndexes(ctx context.Context, c *call, r *reply) error {
	d, err := c.existing(ctx, "Collection does not exist: ")
	if err != nil {
		return err
	}
	var wanted []api.IndexSpec
	for it := c.get("indexes").Iter(); it.Next(); {
		f, err := fieldsOf("createSearchIndexes.indexes", it.Value(), shapes{"name": text, "type": text, "definition": object | required})
		if err != nil {
			return err
		}
		name, _ := f.get("name").Str()
		kind, _ := f.get("type").Str()
		spec := api.IndexSpec{Name: name, Kind: cmp.Or(kind, api.SearchIndex), Options: f.get("definition")}
		if err := catalog.CompleteSearch(&spec); err != nil {
			return searchIndexError(engine.BadIndex(d.Collection.Name, err))
		}
		taken := func(other api.IndexSpec) bool { return other.Name == spec.Name && !other.Equal(&spec) }
		if slices.ContainsFunc(wanted, taken) || slices.ContainsFunc(d.Indexes, func(x api.IndexInfo) bool { return x.Failed == "" && taken(x.Spec) }) {
			return refuse(codeIndexAlreadyExists, "%s has another index named %q", c.namespace(), spec.Name)
		}
		wanted = append(wanted, spec)
	}
	if len(wanted) == 0 {
		return refuse(codeBadValue, "Must specify at least one search index to create")
	}
	var created []any
	for _, spec := range wanted {
		made, e := c.engine.Alter(ctx, &api.AlterRequest{Name: d.Collection.Name, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec}})
		if e != nil {
			return searchIndexError(e)
		}
		created = append(created, doc.Ordered{{Name: "id", Value: searchIndexID(&made.Indexes[0])}, {Name: "name", Value: spec.Name}})
	}
	if err := c.awaitSearchIndexes(ctx, d.Collection.Name, wanted...); err != nil {
		return err
	}
	return r.fields(doc.Ordered{{Name: "indexesCreated", Value: created}})
}

// awaitSearchIndexes waits a while for builds. An index whose build fails stays listed, with the reason.
func (c *call) awaitSearchIndexes(ctx context.Context, collection string, specs ...api.IndexSpec) error {
	wait := searchBuildWait
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for _, spec := range specs {
		if x, _ := c.engine.AwaitIndex(ctx, collection, spec.Name); x.Failed != "" {
			return refuse(codeSearchRejected, "%s: the build of the search index %s failed: %s (correct the documents, then create the index again)", collection, spec.Name, x.Failed)
		}
	}
	return nil
}

func searchIndexError(e *api.Error) error {
	switch e.Code {
	case api.CodeBadIndex, api.CodeBadClusterRequest:
		e.Mongo = cmp.Or(e.Mongo, codeSearchRejected)
	case api.CodeIndexExists:
		e.Mongo = codeIndexAlreadyExists
	}
	return e
}

// namedSearchIndex finds the search index that a command names by its name or its id.
func (c *call) namedSearchIndex(ctx context.Context) (collection string, x *api.IndexInfo, err error) {
	d, err := c.existing(ctx, "Collection does not exist: ")
	if err != nil {
		return "", nil, err
	}
	if c.has("id") == c.has("name") {
		return "", nil, refuse(codeInvalidOptions, "Must set either the 'name' or the 'id' of the search index")
	}
	found := searchIndexes(d, &c.fields)
	if len(found) == 0 {
		return "", nil, refuse(codeIndexNotFound, "%s has no search index %s%s", c.namespace(), c.get("name"), c.get("id"))
	}
	return d.Collection.Name, &found[0], nil
}

// searchIndexes lists those of a collection, or the one with the name or the id that the options have.
func searchIndexes(d *api.Descriptor, options *fields) []api.IndexInfo {
	name, byName := options.get("name").Str()
	id, byID := options.get("id").Str()
	return slices.DeleteFunc(slices.Clone(d.Indexes), func(x api.IndexInfo) bool {
		return !x.Spec.IsSearch() || byName && x.Spec.Name != name || byID && searchIndexID(&x) != id
	})
}

func runUpdateSearchIndex(ctx context.Context, c *call, _ *reply) error {
	collection, x, err := c.namedSearchIndex(ctx)
	if err != nil {
		return err
	}
	spec := api.IndexSpec{Name: x.Spec.Name, Kind: x.Spec.Kind, Hidden: x.Spec.Hidden, Options: c.get("definition")}
	if _, e := c.engine.Alter(ctx, &api.AlterRequest{Name: collection, Action: api.AlterReplaceIndex, Index: api.IndexInfo{Spec: spec}}); e != nil {
		return searchIndexError(e)
	}
	return c.awaitSearchIndexes(ctx, collection, spec)
}

func runDropSearchIndex(ctx context.Context, c *call, _ *reply) error {
	collection, x, err := c.namedSearchIndex(ctx)
	if err != nil {
		return err
	}
	return c.dropIndex(ctx, collection, x.Spec.Name)
}

// listSearchIndexesStage is $listSearchIndexes. A collection that does not exist has none.
func (c *call) listSearchIndexesStage(ctx context.Context, options doc.Raw, collection string) (out []any, err error) {
	f, err := fieldsOf("$listSearchIndexes", options, shapes{"id": text, "name": text})
	if err != nil {
		return nil, err
	}
	if f.has("id") && f.has("name") {
		return nil, refuse(codeInvalidOptions, "Cannot set both 'name' and 'id' for $listSearchIndexes")
	}
	d, err := c.describe(ctx, collection)
	if d == nil {
		return nil, err
	}
	for _, x := range searchIndexes(d, &f) {
		status, message := "READY", x.Failed
		if x.Failed != "" {
			status = "FAILED"
		} else if len(x.Building) > 0 {
			status, message = "BUILDING", "shard groups left: "+strconv.Itoa(len(x.Building))
		}
		one := doc.Ordered{
			{Name: "id", Value: searchIndexID(&x)}, {Name: "name", Value: x.Spec.Name}, {Name: "type", Value: x.Spec.Kind},
			{Name: "status", Value: status}, {Name: "queryable", Value: status == "READY" && !x.Spec.Hidden},
			{Name: "latestDefinitionVersion", Value: doc.Ordered{{Name: "version", Value: int(x.ID)}, {Name: "createdAt", Value: hlc.Timestamp(x.CreatedAt).Time().Truncate(time.Millisecond)}}},
			{Name: "latestDefinition", Value: doc.Raw(x.Spec.Options)},
		}
		if message != "" {
			one = append(one, doc.E{Name: "message", Value: message})
		}
		out = append(out, one)
	}
	return out, nil
}
