package mongo

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("create", command{
		writes: true, fields: shapes{
			"create": anything, "capped": flag, "autoIndexId": flag, "idIndex": object, "size": whole, "max": whole, "storageEngine": object, "validator": object,
			"validationLevel": text, "validationAction": text, "indexOptionDefaults": object, "viewOn": text, "pipeline": array, "collation": object,
			"timeseries": object, "expireAfterSeconds": anything, "clusteredIndex": object | flag, "changeStreamPreAndPostImages": object,
			"encryptedFields": object, "flags": anything, "temp": flag, "recordIdsReplicated": flag, "insertionOrder": boolean,
		},
		run: runCreate,
	})
	register("drop", command{writes: true, fields: shapes{"drop": anything, "collectionUUID": anything}, run: runDrop})
	register("dropDatabase", command{writes: true, fields: shapes{"dropDatabase": whole | required}, run: runDropDatabase})
	register("listCollections", command{
		fields: shapes{"listCollections": anything, "filter": object, "nameOnly": boolean, "authorizedCollections": boolean, "cursor": object, "includePendingDrops": flag},
		run:    runListCollections,
	})
	register("listDatabases", command{
		fields: shapes{"listDatabases": anything, "filter": object, "nameOnly": flag, "authorizedDatabases": boolean},
		admin:  true, run: runListDatabases,
	})
}

// listed describes the collections and views that MongoDB's clients can name; db "": of all databases.
func (c *call) listed(ctx context.Context, db string, req api.DescribeRequest) ([]api.Descriptor, error) {
	req.Database = db
	reply, e := c.engine.Describe(ctx, &req)
	switch {
	case e != nil && e.Code == api.CodeCollectionNotFound:
		return nil, nil
	case e != nil:
		return nil, e
	}
	return slices.DeleteFunc(reply.Descriptors, func(d api.Descriptor) bool {
		of, _, ok := mongoName(d.Collection.Name)
		return !ok || of != db && (db != "" || of == hiddenDatabase)
	}), nil
}

// catalog divides what is listed into collections and views.
func (c *call) catalog(ctx context.Context, db string) (collections []api.CollectionInfo, views []*api.View, err error) {
	all, err := c.listed(ctx, db, api.DescribeRequest{})
	for _, d := range all {
		if d.View != nil {
			views = append(views, d.View)
		} else {
			collections = append(collections, d.Collection)
		}
	}
	return collections, views, err
}

// describe returns the descriptor of a collection or a view, or nil if there is none.
func (c *call) describe(ctx context.Context, name string) (*api.Descriptor, error) {
	reply, e := c.engine.Describe(ctx, &api.DescribeRequest{Name: name, Indexes: true, Policies: true})
	switch {
	case e != nil && e.Code == api.CodeCollectionNotFound:
		return nil, nil
	case e != nil:
		return nil, e
	case reply.Descriptors[0].Redacted:
		return nil, auth.Denial(c.conn.who.User, api.RightRead, name)
	}
	return &reply.Descriptors[0], nil
}

// existing describes the command's collection. missing begins the error if there is none.
func (c *call) existing(ctx context.Context, missing string) (*api.Descriptor, error) {
	name, err := c.target()
	if err != nil {
		return nil, err
	}
	d, err := c.describe(ctx, name)
	switch {
	case err == nil && d == nil:
		err = refuse(codeNamespaceNotFound, "%s%s", missing, c.namespace())
	case err == nil && d.View != nil:
		err = engine.NotOnView(c.namespace())
	}
	return d, err
}

func (c *call) alter(ctx context.Context, req api.AlterRequest) error {
	_, e := c.engine.Alter(ctx, &req)
	return router.AsError(e)
}

// idKey is {"_id": 1}.
var idKey = indexKey(idIndex)

// hiddenDatabase has what the database keeps for itself, such as session records.
const hiddenDatabase = "system"

func runCreate(ctx context.Context, c *call, _ *reply) error {
	name, err := c.target()
	if err != nil {
		return err
	}
	schema, err := c.schemaBody(doc.EmptyMap())
	if err = cmp.Or(err, c.checkLayout()); err != nil {
		return err
	}
	if text, _ := c.list[0].value.Str(); strings.HasPrefix(text, "system.") {
		return refuse(codeInvalidNamespace, "Invalid system namespace: %s", c.namespace())
	}
	options, err := c.createOptions()
	if err != nil {
		return err
	}
	switch {
	case c.has("viewOn"):
		return c.createView(ctx, name, schema)
	case c.has("pipeline"):
		return refuse(codeInvalidOptions, "'pipeline' requires 'viewOn' to also be specified")
	case c.get("encryptedFields").Len() > 0:
		return refuse(codeNotSupported, "create: the option encryptedFields is not supported")
	}
	if err := c.checkImages(); err != nil {
		return err
	}
	// One that exists with the same options is enough, as for MongoDB.
	create := api.AlterRequest{Name: name, Action: api.AlterCreate}
	if create.Options, err = OrderOptions(c.raw()); err != nil {
		return err
	}
	if schema != nil {
		create.Policy = api.PolicyChange{Kind: api.PolicySchema, Body: schema}
	}
	err = c.createListed(ctx, create, options)
	if hasCode(err, api.CodeBadCollection) && apiError(err).Message == placement.IsView(name) {
		return refuse(codeNamespaceExists, "a view %s already exists", c.namespace())
	}
	return err
}

func runDrop(ctx context.Context, c *call, r *reply) error {
	if c.subject() == profileCollection && c.isComputed() {
		return c.dropProfile(ctx)
	}
	name, err := c.target()
	if err != nil {
		return err
	}
	err = c.checkUUID(ctx, name)
	if err != nil {
		return err
	}
	d, err := c.describe(ctx, name)
	switch {
	case d == nil:
		return err
	case d.View != nil:
		err = c.drop(ctx, api.AlterDropView, name)
	default:
		err = c.drop(ctx, api.AlterDrop, name)
		r.int32("nIndexesWas", len(definitionsOf(d.Indexes)))
	}
	r.string("ns", c.namespace())
	return err
}

// drop drops a collection or a view, unless another command was faster.
func (c *call) drop(ctx context.Context, action api.AlterAction, name string) error {
	if err := c.alter(ctx, api.AlterRequest{Name: name, Action: action}); !noCollection(err) {
		return err
	}
	return nil
}

func runDropDatabase(ctx context.Context, c *call, r *reply) error {
	if c.number("dropDatabase") != 1 {
		return refuse(5255100, "Have to pass 1 as 'dropDatabase' parameter")
	}
	if err := checkDatabase(c.db); err != nil {
		return err
	}
	all, err := c.listed(ctx, c.db, api.DescribeRequest{})
	if err != nil {
		return err
	}
	if e := c.engine.DropAll(ctx, all); e != nil {
		return e
	}
	if slices.ContainsFunc(all, func(d api.Descriptor) bool { return d.View == nil }) {
		r.string("dropped", c.db)
	}
	return nil
}

// databasesOf are the names of the databases of some collections.
func databasesOf(list []api.CollectionInfo) (names []string) {
	for _, info := range list {
		name, _, _ := mongoName(info.Name)
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// collectionUUID names a collection for ever, as MongoDB's do.
func collectionUUID(info api.CollectionInfo) (id doc.UUID) {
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
	// Drivers ask for one name before they create a collection, which must not cost more with each one.
	req := api.DescribeRequest{Policies: true}
	only, _ := doc.Field(c.checkedMap("filter"), "name")
	if name, ok := only.Str(); ok {
		req.Name, _ = collectionName(c.db, name) // an invalid one lists all, and the filter rejects them
	}
	list, err := c.listed(ctx, c.db, req)
	if err != nil {
		return err
	}
	all, err := c.listings(ctx, list)
	if err != nil {
		return err
	}
	docs, err := matching(filter, all)
	if err != nil {
		return err
	}
	return c.answer(ctx, r, c.db+".$cmd.listCollections", pipeline.List(docs), most, false)
}

// matching encodes documents, and returns those that match a filter.
func matching[T any](filter *query.Filter, all []T) (docs []doc.Raw, err error) {
	for _, d := range all {
		raw, err := doc.Form2.Marshal(d)
		if err != nil {
			return nil, err
		}
		if ok, err := filter.Match(raw, doc.Meta{}); err != nil {
			return nil, err
		} else if ok {
			docs = append(docs, raw)
		}
	}
	return docs, nil
}

// listings returns what listCollections shows of the collections and views that the user may see.
func (c *call) listings(ctx context.Context, list []api.Descriptor) ([]doc.Ordered, error) {
	list = slices.DeleteFunc(list, func(d api.Descriptor) bool { return !c.scope.UsesDatabaseOf(d.Collection.Name) })
	var all []doc.Ordered
	var views []*api.View
	for _, one := range list {
		if one.View != nil {
			views = append(views, one.View)
			continue
		}
		_, name := catalog.Namespace(one.Collection.Name)
		d := doc.Ordered{{Name: "name", Value: name}, {Name: "type", Value: "collection"}}
		if one.Policy(api.PolicyTimeSeries) != nil {
			if d[1].Value = "timeseries"; !c.flag("nameOnly") {
				options, err := c.seriesOptions(ctx, one.Collection.Name)
				if err != nil {
					return nil, err
				}
				options = WithListedOnly(options, storedOnly(&one))
				d = append(d, doc.E{Name: "options", Value: options}, doc.E{Name: "info", Value: doc.D{"readOnly": false}})
			}
		} else if !c.flag("nameOnly") {
			info := doc.Ordered{{Name: "readOnly", Value: false}, {Name: "uuid", Value: collectionUUID(one.Collection)}}
			if p := one.Policy(api.PolicyAccess); p != nil { // not an option: tools pass those to MongoDB's create
				info = append(info, doc.E{Name: "accessPolicy", Value: doc.Raw(p.Body)})
			}
			options := WithListedOnly(listedOptions(collectionOptions(&one), &one), storedOnly(&one))
			d = append(d, doc.E{Name: "options", Value: WithCap(options, one.Collection.Options)}, doc.E{Name: "info", Value: info})
			if !named(options, optionClustered) {
				d = append(d, doc.E{Name: "idIndex", Value: withCollation(idIndex, definition.PolicyBody(&one, api.PolicyCollation))})
			}
		}
		all = append(all, d)
	}
	for _, v := range views {
		_, name := catalog.Namespace(v.Name)
		d := doc.Ordered{{Name: "name", Value: name}, {Name: "type", Value: "view"}}
		if _, on := catalog.Namespace(v.On); !c.flag("nameOnly") && v.On != "" {
			options := catalog.ViewOptions(on, v.Pipeline, collation.Whole(v.Collation))
			d = append(d, doc.E{Name: "options", Value: options})
			d = append(d, doc.E{Name: "info", Value: doc.Ordered{{Name: "readOnly", Value: true}}})
		}
		all = append(all, d)
	}
	return all, nil
}

func runListDatabases(ctx context.Context, c *call, r *reply) error {
	filter, err := query.ParseFilter(c.checkedMap("filter"), c.options())
	if err != nil {
		return err
	}
	list, _, err := c.catalog(ctx, "")
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(info api.CollectionInfo) bool { return !c.scope.UsesDatabaseOf(info.Name) })
	sizes := map[string]int64{}
	if !c.flag("nameOnly") {
		if sizes, err = c.databaseSizes(ctx, list); err != nil {
			return err
		}
	}
	names := databasesOf(list)
	if c.scope.UsesDatabaseOf("admin.") { // it has users and commands, so tools expect it also without collections
		names = sorted(append(names, "admin"))
	}
	var all []doc.Ordered
	for _, name := range names {
		d := doc.Ordered{{Name: "name", Value: name}}
		if !c.flag("nameOnly") {
			d = append(d, doc.E{Name: "sizeOnDisk", Value: doc.Long(sizes[name])}, doc.E{Name: "empty", Value: false})
		}
		all = append(all, d)
	}
	docs, err := matching(filter, all)
	if err != nil {
		return err
	}
	if err := r.value("databases", pipeline.Array(docs)); err != nil || c.flag("nameOnly") {
		return err
	}
	var total int64
	for _, d := range docs {
		total += wholeOf(fieldOf(d, "sizeOnDisk"))
	}
	r.int64("totalSize", total)
	r.int64("totalSizeMb", total>>20)
	return nil
}

// CollectionName is the name here of a collection of MongoDB's.
func CollectionName(db, name string) (string, error) { return collectionName(db, name) }

// UnsupportedOptions returns the names of the options of a MongoDB collection whose effect idb lacks.
func UnsupportedOptions(options doc.Raw) (names []string) {
	for it := options.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		switch name {
		case "storageEngine", "indexOptionDefaults", "flags", "autoIndexId", "recordIdsReplicated", "temp": // storage details
		case "changeStreamPreAndPostImages", "clusteredIndex": // true of every collection
		case "validator", "validationLevel", "validationAction": // the schema
		case "timeseries":
		case "collation", "expireAfterSeconds":
			if _, err := listedCollation(v); name == "collation" && err != nil || name != "collation" && catalog.TimeIndexOf(options) == nil {
				names = append(names, name)
			}
		case "capped", "size", "max": // OrderOptions
		default:
			if truth(v) && (v.Kind() != doc.KindMap || v.Len() > 0) {
				names = append(names, name)
			}
		}
	}
	return names
}
