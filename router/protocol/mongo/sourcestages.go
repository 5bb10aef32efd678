package mongo

import (
	"context"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/catalog"
)

// nodeStages report the state of a node, which no snapshot or transaction covers.
var nodeStages = []string{"$currentOp", "$listClusterCatalog", "$listLocalSessions", "$planCacheStats", "$querySettings"}

// checkNodeStage checks a pipeline's first stage, if it is one of nodeStages.
func (c *call) checkNodeStage(name string) error {
	level, _ := fieldOf(c.get("readConcern"), "level").Str()
	switch {
	case !slices.Contains(nodeStages, name):
	case c.session.txn != nil:
		return refuse(codeNotInTransaction, "Stage not supported inside of a multi-document transaction: %s", name)
	case level != "" && level != "local":
		return refuse(codeInvalidOptions, "Aggregation stage %s cannot run with a readConcern other than 'local'", name)
	}
	return nil
}

// planCaches returns the plan caches of the node's replicas by shard group.
func (s *Server) planCaches() map[string]*plan.Cache {
	if s.o.PlanCaches == nil {
		return nil
	}
	return s.o.PlanCaches()
}

// planCacheStatsStage lists the plans that the node's replicas have cached for a collection.
func (c *call) planCacheStatsStage(ctx context.Context, options doc.Raw, collection string) (out []any, err error) {
	all, given := doc.Field(options, "allHosts")
	switch {
	case options.Kind() != doc.KindMap || options.Len() > 1 || options.Len() == 1 && !given:
		return nil, refuse(codeFailedToParse, "$planCacheStats takes an object that has at most the field allHosts")
	case given && all.Kind() != doc.KindBool:
		return nil, refuse(13111, "$planCacheStats: allHosts must be a bool, not %s", query.TypeName(all))
	case truth(all):
		return nil, refuse(4503200, "$planCacheStats: allHosts is not supported (connect to each node)")
	}
	if err := c.needs(api.RightManage, collection); err != nil {
		return nil, err
	}
	d, err := c.describe(ctx, collection)
	if err != nil {
		return nil, err
	} else if d == nil {
		return nil, refuse(50933, "Unable to retrieve plan cache entries: no collection %s", c.namespace())
	}
	for group, cache := range c.s.planCaches() {
		for _, entry := range cache.Entries(d.Collection.ID) {
			indexes := []string{}
			for i := range d.Indexes {
				if slices.Contains(entry.Indexes, d.Indexes[i].ID) {
					indexes = append(indexes, indexName(catalog.Definition(&d.Indexes[i])))
				}
			}
			out = append(out, doc.Ordered{
				{Name: "planCacheKey", Value: fmt.Sprintf("%016X", entry.Shape)}, {Name: "shard", Value: group}, {Name: "isActive", Value: true},
				{Name: "indexes", Value: indexes}, {Name: "estimatedMicros", Value: entry.Micros},
			})
		}
	}
	return out, nil
}

// clusterCatalogStage lists the collections and views of the command's database, or on admin those of all.
func (c *call) clusterCatalogStage(ctx context.Context, options doc.Raw, collection string) (out []any, err error) {
	if options.Kind() != doc.KindMap {
		return nil, refuse(9621302, "$listClusterCatalog must take a nested object but found: %s", query.TypeName(options))
	}
	f, err := fieldsOf("$listClusterCatalog", options, shapes{"shards": boolean | own, "balancingConfiguration": boolean | own})
	if err != nil {
		return nil, err
	} else if collection != "" {
		return nil, refuse(9621301, "$listClusterCatalog must be run against a database with {aggregate: 1}, not a collection")
	}
	var more doc.Ordered // only collections with a shard key have a balancingConfiguration
	if f.flag("shards") {
		var shards []string
		for _, g := range c.s.o.Engine.Opts.Placement.View().Groups {
			shards = append(shards, g.ID.String())
		}
		more = doc.Ordered{{Name: "shards", Value: shards}}
	}
	db := c.db
	if db == "admin" {
		db = ""
	}
	list, err := c.listed(ctx, db, api.DescribeRequest{Policies: true})
	for _, d := range list {
		listings, err := c.listings(ctx, []api.Descriptor{d})
		if err != nil {
			return nil, err
		}
		db, name := catalog.Namespace(d.Collection.Name)
		for _, listing := range listings { // its first field is the name
			out = append(out, slices.Concat(doc.Ordered{{Name: "ns", Value: db + "." + name}, {Name: "db", Value: db}}, listing[1:], doc.Ordered{{Name: "sharded", Value: false}}, more))
		}
	}
	return out, err
}
