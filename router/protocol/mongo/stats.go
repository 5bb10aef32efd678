package mongo

import (
	"cmp"
	"context"
	"math"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("dbStats", command{fields: shapes{"dbStats": anything, "scale": whole, "freeStorage": anything}, run: runDBStats}, "dbstats")
	register("collStats", command{fields: shapes{"collStats": anything, "scale": whole, "verbose": anything}, run: runCollStats}, "collstats")
	register("dataSize", command{fields: shapes{"dataSize": text | required, "keyPattern": object, "min": object, "max": object, "estimate": flag}, run: runDataSize}, "datasize")
	register("validate", command{fields: shapes{
		"validate": anything, "full": flag, "repair": flag, "checkBSONConformance": flag, "background": flag, "metadata": flag, "fixMultikey": flag,
	}, run: runValidate})
}

// size is how much a collection, or several, have. Bytes are those of documents without their
// indexes and old versions, which shard groups store together.
type size struct{ collections, documents, bytes, indexes uint64 }

func (c *call) sizeOf(ctx context.Context, collection string) (s size, err error) {
	indexes, err := c.indexesOf(ctx, collection)
	if indexes == nil || err != nil {
		return s, err
	}
	stats, err := c.engine.Size(ctx, collection)
	return size{1, stats.Count, stats.Bytes, uint64(len(indexes))}, err
}

// databaseSizes are the bytes of each database's documents, of those collections that the user may
// read. Collections that are counted side by side share a consistent snapshot.
func (c *call) databaseSizes(ctx context.Context, list []api.CollectionInfo) (map[string]int64, error) {
	bytes := make([]uint64, len(list))
	var g router.Tasks
	g.SetLimit(64)
	for i, info := range list {
		if !c.s.o.Logins.May(&c.conn.who, api.RightRead, info.Name) || c.scope.Restricted(info.Name) {
			continue
		}
		g.Go(func() error {
			stats, err := c.engine.Size(ctx, info.Name)
			bytes[i] = stats.Bytes
			return err
		})
	}
	sizes := map[string]int64{}
	err := g.Wait()
	for i, info := range list {
		name, _, _ := mongoName(info.Name)
		sizes[name] += int64(bytes[i])
	}
	return sizes, err
}

func (s *size) average() float64 { return float64(s.bytes) / float64(max(s.documents, 1)) }

func (f *fields) scale() (int64, error) {
	if !f.has("scale") {
		return 1, nil
	}
	if n := f.number("scale"); n > 0 {
		return min(n, math.MaxInt32), nil
	}
	return 0, refuse(codeBadValue, "BSON field 'scale' value must be >= 1, actual value '%d'", f.number("scale"))
}

func runDBStats(ctx context.Context, c *call, r *reply) error {
	if err := checkDatabase(c.db); err != nil {
		return err
	}
	scale, err := c.scale()
	if err != nil {
		return err
	}
	list, views, err := c.catalog(ctx, c.db)
	if err != nil {
		return err
	}
	var all size
	for _, info := range list {
		one, err := c.sizeOf(ctx, info.Name)
		if err != nil {
			return err
		}
		all.collections += one.collections
		all.documents += one.documents
		all.bytes += one.bytes
		all.indexes += one.indexes
	}
	r.string("db", c.db)
	r.int64("collections", int64(all.collections))
	r.int64("views", int64(len(views)))
	r.int64("objects", int64(all.documents))
	r.double("avgObjSize", all.average())
	r.double("dataSize", float64(all.bytes)/float64(scale))
	r.double("storageSize", float64(all.bytes)/float64(scale))
	r.int64("indexes", int64(all.indexes))
	r.double("indexSize", 0)
	r.double("totalSize", float64(all.bytes)/float64(scale))
	r.int64("scaleFactor", scale)
	if c.flag("freeStorage") { // compactions return the space of deleted documents to the file system
		for _, name := range []string{"freeStorageSize", "indexFreeStorageSize", "totalFreeStorageSize"} {
			r.double(name, 0)
		}
	}
	// The use of the disk depends on the documents that a policy hides.
	var host Host
	if len(list) > 0 && (!c.scope.Restricted("") || c.scope.Has(api.RightMonitor|api.RightOperate, "")) {
		host = c.s.o.Host()
	}
	r.double("fsUsedSize", float64(host.DiskUsedBytes)/float64(scale))
	r.double("fsTotalSize", float64(host.DiskBytes)/float64(scale))
	return nil
}

// collStats are the fields that collStats and $collStats have in common. Numbers have 32 bits if they fit.
func (c *call) collStats(ctx context.Context, collection string, scale int64) (doc.Ordered, error) {
	s, err := c.sizeOf(ctx, collection)
	if err != nil {
		return nil, err
	}
	have, err := c.indexesOf(ctx, collection)
	if err != nil || s.collections == 0 {
		have = nil
	}
	sizes := doc.Ordered{}
	for _, index := range have {
		sizes = append(sizes, doc.E{Name: indexName(index), Value: 0})
	}
	bytes := int64(s.bytes) / scale
	out := doc.Ordered{{Name: "size", Value: bytes}, {Name: "count", Value: int64(s.documents)}}
	if s.documents > 0 {
		out = append(out, doc.E{Name: "avgObjSize", Value: int64(s.average())})
	}
	return append(append(out, c.capStats(collection, scale)...), doc.Ordered{
		{Name: "numOrphanDocs", Value: 0}, {Name: "storageSize", Value: bytes}, {Name: "freeStorageSize", Value: 0},
		{Name: "nindexes", Value: len(have)}, {Name: "indexBuilds", Value: []any{}}, {Name: "totalIndexSize", Value: 0}, {Name: "totalSize", Value: bytes},
		{Name: "indexSizes", Value: sizes}, {Name: "scaleFactor", Value: scale},
	}...), err
}

func runCollStats(ctx context.Context, c *call, r *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	scale, err := c.scale()
	if err != nil {
		return err
	}
	if err := c.refuseView(ctx); err != nil {
		return err
	}
	stats, err := c.collStats(ctx, name, scale)
	if err != nil {
		return err
	}
	r.string("ns", c.namespace())
	return r.fields(stats)
}

// fields writes the fields of a document into the answer.
func (r *reply) fields(d doc.Ordered) error {
	raw, err := doc.Form2.Marshal(d)
	if err != nil {
		return err
	}
	for it := raw.Iter(); it.Next(); {
		if err := r.value(string(it.Key()), it.Value()); err != nil {
			return err
		}
	}
	return nil
}

func runDataSize(ctx context.Context, c *call, r *reply) error {
	if c.has("min") || c.has("max") {
		return refuse(codeNotSupported, "dataSize: a range is not supported")
	}
	db, name, err := splitNamespace(c.text("dataSize"))
	if err != nil {
		return err
	}
	collection, err := collectionName(db, name)
	if err != nil {
		return err
	}
	s, err := c.sizeOf(ctx, collection)
	if err != nil {
		return err
	}
	r.int64("size", int64(s.bytes))
	r.int64("numObjects", int64(s.documents))
	r.bool("estimate", false)
	return nil
}

// runValidate counts documents. Replicas compare themselves all the time, and idb check does it row
// by row.
func runValidate(ctx context.Context, c *call, r *reply) error {
	d, err := c.existing(ctx, "Collection does not exist to validate: ")
	if err != nil {
		return err
	}
	s, err := c.sizeOf(ctx, d.Collection.Name)
	if err != nil {
		return err
	}
	r.string("ns", c.namespace())
	r.int64("nrecords", int64(s.documents))
	r.int32("nIndexes", int(s.indexes))
	r.int32("nInvalidDocuments", 0)
	r.bool("valid", true)
	r.strings("warnings", "idb check compares the replicas row by row")
	r.strings("errors")
	return nil
}

// told is what a pipeline begins with that asks the server and not a collection. ok: it does.
func (c *call) told(ctx context.Context, steps doc.Raw, collection string) (out doc.Raw, ok bool, err error) {
	first, _ := doc.Element(steps, 0)
	it := first.Iter()
	if first.Kind() != doc.KindMap || first.Len() > 1 || !it.Next() { // the pipeline's parser rejects those
		return steps, false, nil
	}
	var docs []any
	name, options := string(it.Key()), it.Value()
	if err := c.checkNodeStage(name); err != nil {
		return nil, false, err
	}
	switch {
	case name == splitStage:
		err = refuse(codeIllegalOperation, "%s can only be used in a $changeStream pipeline", name)
	case name == "$currentOp" && collection == "":
		docs, err = c.currentOpStage(ctx, options)
	case name == "$collStats" && collection != "":
		docs, err = c.collStatsStage(ctx, options, collection)
	case name == "$indexStats" && collection != "":
		docs, err = c.indexStatsStage(ctx, options, collection)
	case name == "$listSearchIndexes" && collection != "":
		docs, err = c.listSearchIndexesStage(ctx, options, collection)
	case name == "$listSessions", name == "$listLocalSessions":
		docs, err = c.listSessionsStage(name, options)
	case name == "$listClusterCatalog":
		docs, err = c.clusterCatalogStage(ctx, options, collection)
	case name == "$querySettings":
		docs, err = c.querySettingsStage(ctx, options)
	case name == "$planCacheStats" && collection != "":
		docs, err = c.planCacheStatsStage(ctx, options, collection)
	default:
		return steps, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	out, err = withDocuments(steps, docs)
	return out, true, err
}

// withDocuments has documents in the place of a pipeline's first stage.
func withDocuments(steps doc.Raw, docs []any) (doc.Raw, error) {
	if docs == nil {
		docs = []any{}
	}
	raw, err := doc.Form2.Marshal(doc.Ordered{{Name: "$documents", Value: doc.Ordered{{Name: "$literal", Value: docs}}}})
	if err != nil {
		return nil, err
	}
	return pipeline.Array(append([]doc.Raw{raw}, pipeline.Elements(steps)[1:]...)), nil
}

func (c *call) collStatsStage(ctx context.Context, options doc.Raw, collection string) ([]any, error) {
	if options.Kind() != doc.KindMap {
		return nil, refuse(5447000, "$collStats must take a nested object but found: %s", query.TypeName(options))
	}
	f, err := fieldsOf("$collStats", options, shapes{"latencyStats": object, "storageStats": object, "count": object, "queryExecStats": object, "targetAllNodes": boolean})
	if err != nil {
		return nil, err
	}
	latency, err := fieldsOf("$collStats.latencyStats", f.checkedMap("latencyStats"), shapes{"histograms": boolean | own})
	if err != nil {
		return nil, err
	}
	storage, err := fieldsOf("$collStats.storageStats", f.checkedMap("storageStats"), shapes{"scale": whole, "verbose": flag, "waitForLock": flag, "numericOnly": flag, "*": anything})
	scale, badScale := storage.scale()
	if err = cmp.Or(err, badScale, c.needs(api.RightRead|api.RightManage, collection)); err != nil {
		return nil, err
	}
	if f.get("count").Len()+f.get("queryExecStats").Len() > 0 {
		return nil, refuse(31170, "$collStats: count and queryExecStats take an empty object")
	}
	out := doc.Ordered{{Name: "ns", Value: c.namespace()}, {Name: "host", Value: c.conn.nc.LocalAddr().String()}, {Name: "localTime", Value: now()}}
	if f.has("latencyStats") {
		out = append(out, doc.E{Name: "latencyStats", Value: c.latencyStats(collection, latency.flag("histograms"))})
	}
	if !f.has("storageStats") && !f.has("count") && !f.has("queryExecStats") {
		return []any{out}, nil
	}
	d, err := c.existing(ctx, "Collection not found: ")
	if err != nil {
		return nil, err
	}
	stats, err := c.collStats(ctx, collection, scale)
	if err != nil {
		return nil, err
	}
	if f.has("storageStats") {
		out = append(out, doc.E{Name: "storageStats", Value: stats})
	}
	if f.has("count") {
		out = append(out, doc.E{Name: "count", Value: stats[1].Value})
	}
	if f.has("queryExecStats") {
		scans := doc.Long(c.uses(ctx, d).Scans)
		out = append(out, doc.E{Name: "queryExecStats", Value: doc.D{"collectionScans": doc.Ordered{{Name: "total", Value: scans}, {Name: "nonTailable", Value: scans}}}})
	}
	return []any{out}, nil
}

func fieldOf(d doc.Raw, name string) doc.Raw {
	v, _ := doc.Field(d, name)
	return v
}
