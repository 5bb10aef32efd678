package mongo

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func init() {
	register("listShards", command{admin: true, fields: shapes{"listShards": anything}, run: func(_ context.Context, c *call, r *reply) error {
		return r.fields(doc.Ordered{{Name: "shards", Value: c.shards()}})
	}})
	register("checkMetadataConsistency", command{
		fields: shapes{"checkMetadataConsistency": anything, "checkIndexes": flag, "cursor": object},
		run:    runCheckMetadataConsistency,
	})
	register("balancerStatus", command{admin: true, fields: shapes{"balancerStatus": anything}, run: func(_ context.Context, c *call, r *reply) error {
		r.string("mode", c.balancerMode())
		r.bool("inBalancerRound", len(c.s.o.Engine.Opts.Placement.View().Moves) > 0)
		return nil
	}})
}

// runCheckMetadataConsistency finds nothing. MongoDB's command compares the catalogs of the shards with each other,
// and idb has one catalog for all of them.
func runCheckMetadataConsistency(ctx context.Context, c *call, r *reply) (err error) {
	ns := c.db + ".$cmd.aggregate"
	if isNumber(c.list[0].value) {
		err = checkDatabase(c.db)
	} else {
		ns = c.namespace()
		_, err = c.target()
	}
	if err != nil {
		return err
	}
	most, err := batchSize(c.get("cursor"), -1)
	if err != nil {
		return err
	}
	return c.answer(ctx, r, ns, pipeline.List(nil), most, false)
}

// configCollections are those of the database config that sh.status() reads. The empty ones describe chunks.
var configCollections = strings.Fields("version shards mongos settings databases actionlog changelog chunks collections locks tags")

// isComputed reports whether the command names a collection whose documents the server makes up when they are
// read. A stored collection of that name has priority.
func (c *call) isComputed() bool {
	name, _ := c.list[0].value.Str()
	if name != profileCollection && (c.db != "config" || !slices.Contains(configCollections, name)) {
		return false
	}
	_, stored := c.s.o.Engine.Opts.Placement.View().Collection(c.namespace())
	return !stored
}

// computed returns the documents of such a collection.
func (c *call) computed(ctx context.Context) (docs []any, err error) {
	name, _ := c.list[0].value.Str()
	if name == profileCollection {
		return c.profileEntries(ctx)
	}
	if err := c.needs(api.RightMonitor|api.RightOperate, ""); err != nil {
		return nil, err
	}
	add := func(id any, fields ...doc.E) {
		docs = append(docs, append(doc.Ordered{{Name: doc.FieldID, Value: id}}, fields...))
	}
	switch name {
	case "version":
		sum := sha256.Sum256([]byte(c.s.o.Engine.Opts.Placement.View().ClusterID))
		add(1, doc.E{Name: "clusterId", Value: doc.ObjectID(sum[:12])})
	case "shards":
		docs = c.shards()
	case "settings":
		add("autosplit", doc.E{Name: "enabled", Value: false})
		add("balancer", doc.E{Name: "mode", Value: c.balancerMode()}, doc.E{Name: "stopped", Value: c.balancerMode() == "off"})
	case "mongos":
		reached, _ := c.s.askProfilers(ctx, &profileRequest{}) // every node with the port responds, and a get cannot fail
		for _, node := range slices.Sorted(maps.Keys(reached)) {
			add(string(node), doc.E{Name: "ping", Value: now()}, doc.E{Name: "mongoVersion", Value: mongoVersion})
		}
	case "databases":
		var list []api.CollectionInfo
		list, _, err = c.catalog(ctx, "")
		for _, db := range databasesOf(list) {
			add(db, doc.E{Name: "partitioned", Value: true})
		}
	}
	return docs, err
}

// shards describes the shard groups. A host is the group's name and those of its nodes.
func (c *call) shards() []any {
	v, docs := c.s.o.Engine.Opts.Placement.View(), []any{}
	for _, g := range v.Groups {
		var nodes []string
		for _, n := range g.Replicas {
			nodes = append(nodes, string(n))
		}
		docs = append(docs, doc.Ordered{
			{Name: doc.FieldID, Value: g.ID.String()}, {Name: "host", Value: g.ID.String() + "/" + strings.Join(nodes, ",")}, {Name: "state", Value: 1},
			{Name: "partitions", Value: len(v.PartitionsOf(g.ID))},
		})
	}
	return docs
}

func (c *call) balancerMode() string {
	if c.s.o.Engine.Opts.Placement.View().Balance.Mode == api.BalanceOn {
		return "full"
	}
	return "off"
}
