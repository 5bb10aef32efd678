package mongo

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/pipeline"
)

func init() {
	register("create", command{
		writes: true, fields: shapes{
			"create": anything, "capped": flag, "autoIndexId": flag, "idIndex": object, "size": whole, "max": whole, "storageEngine": object, "validator": object,
			"validationLevel": text, "validationAction": text, "indexOptionDefaults": object, "viewOn": text, "pipeline": array, "collation": object,
			"timeseries": object, "expireAfterSeconds": anything, "clusteredIndex": object | flag, "changeStreamPreAndPostImages": object,
			"encryptedFields": object, "flags": anything, "temp": flag, "recordIdsReplicated": flag,
		},
		run: runCreate,
	})
	register("drop", command{writes: true, fields: shapes{"drop": anything, "collectionUUID": anything}, run: runDrop})
	register("dropDatabase", command{writes: true, fields: shapes{"dropDatabase": anything}, run: runDropDatabase})
	register("listCollections", command{
		fields: shapes{"listCollections": anything, "filter": object, "nameOnly": boolean, "authorizedCollections": boolean, "cursor": object, "includePendingDrops": flag},
		run:    runListCollections,
	})
	register("listDatabases", command{
		fields: shapes{"listDatabases": anything, "filter": object, "nameOnly": flag, "authorizedDatabases": flag},
		admin:  true, run: runListDatabases,
	})
}

// catalog lists the collections that MongoDB's clients can name; db "": of all databases.
func (c *call) catalog(ctx context.Context, db string) (list []client.CollectionInfo, err error) {
	idb, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	all, err := idb.Collections(ctx)
	if err != nil {
		return nil, err
	}
	for _, info := range all {
		if of, _, ok := mongoName(info.Name); ok && (db == "" && of != hiddenDatabase || of == db) {
			list = append(list, info)
		}
	}
	return list, nil
}

// idKey is {"_id": 1}.
var idKey = append(doc.AppendString(doc.AppendMapHead(nil, 1), doc.FieldID), doc.AppendInt(nil, 1)...)

// hiddenDatabase has what the database keeps for itself, such as definitions of indexes.
const hiddenDatabase = "system"

func runCreate(ctx context.Context, c *call, _ *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	if text, _ := c.list[0].value.Str(); strings.HasPrefix(text, "system.") {
		return refuse(codeInvalidNamespace, "Invalid system namespace: %s", c.namespace())
	}
	if c.has("viewOn") {
		db, err := c.connect(ctx)
		if err != nil {
			return err
		}
		return c.createView(ctx, db, name)
	}
	if view, err := c.engine.IsView(ctx, name); err != nil {
		return err
	} else if view {
		return refuse(codeNamespaceExists, "a view %s already exists", c.namespace())
	}
	for _, f := range c.list[1:] {
		if f.name == "clusteredIndex" && doc.CompareOrdered(fieldOf(f.value, "key"), idKey) == 0 {
			continue // as every collection is
		}
		switch f.name {
		case "capped", "pipeline", "validator", "validationLevel", "validationAction", "collation", "timeseries", "expireAfterSeconds", "clusteredIndex", "encryptedFields", "size", "max":
			if c.has(f.name) && (f.value.Kind() != doc.KindBool || truth(f.value)) && (f.value.Kind() != doc.KindMap || f.value.Len() > 0) {
				return refuse(codeNotSupported, "create: the option %s is not supported", f.name)
			}
		}
	}
	if err := c.checkImages(); err != nil {
		return err
	}
	db, err := c.connect(ctx)
	if err != nil {
		return err
	}
	// One that exists with the same options is enough, as for MongoDB.
	_, err = db.CreateCollection(ctx, name, client.CollectionOptions{})
	return err
}

func runDrop(ctx context.Context, c *call, r *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	db, err := c.connect(ctx)
	if err != nil {
		return err
	}
	indexes, err := indexesOf(ctx, db, name)
	if err != nil {
		return err
	}
	if !db.Knows(name) {
		if was, err := dropView(ctx, db, name); err != nil || was {
			r.string("ns", c.namespace())
			return err
		}
	}
	dropped, err := c.dropOne(ctx, name)
	if err != nil || !dropped {
		return err
	}
	r.int32("nIndexesWas", len(indexes))
	r.string("ns", c.namespace())
	return nil
}

// dropOne drops a collection with the definitions of its indexes. It says whether there
// was one.
func (c *call) dropOne(ctx context.Context, name string) (bool, error) {
	db, err := c.connect(ctx)
	if err != nil {
		return false, err
	}
	if err := db.DropCollection(ctx, name); errors.Is(err, client.ErrCollectionNotFound) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	return true, ForgetIndexes(ctx, db, name)
}

func runDropDatabase(ctx context.Context, c *call, r *reply) error {
	if n := c.list[0].value; !isNumber(n) || wholeOf(n) != 1 {
		return refuse(5255100, "Have to pass 1 as 'dropDatabase' parameter")
	}
	if err := checkDatabase(c.db); err != nil {
		return err
	}
	list, err := c.catalog(ctx, c.db)
	if err != nil {
		return err
	}
	for _, info := range list {
		if _, err := c.dropOne(ctx, info.Name); err != nil {
			return err
		}
	}
	if err := c.dropViews(ctx); err != nil {
		return err
	}
	if len(list) > 0 {
		r.string("dropped", c.db)
	}
	return nil
}

// databasesOf are the names of the databases of some collections.
func databasesOf(list []client.CollectionInfo) (names []string) {
	for _, info := range list {
		name, _, _ := mongoName(info.Name)
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// collectionUUID names a collection for ever, as MongoDB's do.
func collectionUUID(info client.CollectionInfo) (id doc.UUID) {
	h := sha256.New()
	h.Write([]byte(info.Name))
	h.Write(binary.BigEndian.AppendUint32(nil, info.ID))
	copy(id[:], h.Sum(nil))
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return id
}

func runListCollections(ctx context.Context, c *call, r *reply) error {
	if err := checkDatabase(c.db); err != nil {
		return err
	}
	most, err := batchSize(c.get("cursor"), -1)
	if err != nil {
		return err
	}
	filter, err := query.ParseFilter(c.checkedMap("filter"), c.options())
	if err != nil {
		return err
	}
	list, err := c.catalog(ctx, c.db)
	if err != nil {
		return err
	}
	var docs []doc.Raw
	for _, info := range list {
		_, name, _ := mongoName(info.Name)
		d := doc.Ordered{{Name: "name", Value: name}, {Name: "type", Value: "collection"}}
		if !c.flag("nameOnly") {
			d = append(d, doc.E{Name: "options", Value: doc.Ordered{}},
				doc.E{Name: "info", Value: doc.Ordered{{Name: "readOnly", Value: false}, {Name: "uuid", Value: collectionUUID(info)}}},
				doc.E{Name: "idIndex", Value: idIndex})
		}
		raw, err := doc.Form2.Marshal(d)
		if err != nil {
			return err
		}
		if ok, err := filter.Match(raw, doc.Meta{}); err != nil {
			return err
		} else if ok {
			docs = append(docs, raw)
		}
	}
	views, err := c.views(ctx, c.flag("nameOnly"))
	if err != nil {
		return err
	}
	for _, v := range views {
		raw, err := doc.Form2.Marshal(v)
		if err != nil {
			return err
		}
		if ok, err := filter.Match(raw, doc.Meta{}); err != nil {
			return err
		} else if ok {
			docs = append(docs, raw)
		}
	}
	return c.answer(ctx, r, c.db+".$cmd.listCollections", pipeline.List(docs), most, false)
}

func runListDatabases(ctx context.Context, c *call, r *reply) error {
	filter, err := query.ParseFilter(c.checkedMap("filter"), c.options())
	if err != nil {
		return err
	}
	list, err := c.catalog(ctx, "")
	if err != nil {
		return err
	}
	sizes := map[string]int64{}
	if !c.flag("nameOnly") {
		if sizes, err = c.databaseSizes(ctx, list); err != nil {
			return err
		}
	}
	var total int64
	r.array("databases")
	n := 0
	for _, name := range databasesOf(list) {
		d := doc.Ordered{{Name: "name", Value: name}}
		if !c.flag("nameOnly") {
			d = append(d, doc.E{Name: "sizeOnDisk", Value: doc.Long(sizes[name])}, doc.E{Name: "empty", Value: false})
		}
		raw, err := doc.Form2.Marshal(d)
		if err != nil {
			return err
		}
		if ok, err := filter.Match(raw, doc.Meta{}); err != nil {
			return err
		} else if ok {
			if err := r.value(itoa(n), raw); err != nil {
				return err
			}
			total += sizes[name]
			n++
		}
	}
	r.end()
	if !c.flag("nameOnly") {
		r.int64("totalSize", total)
		r.int64("totalSizeMb", total>>20)
	}
	return nil
}
