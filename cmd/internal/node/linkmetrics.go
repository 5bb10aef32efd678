package node

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

// linkedClusters sends the state of the links whose target is this cluster. Only the placement group's leader
// does, as for consumers.
func (out samples) linkedClusters(n *Node) {
	if !n.leadsCluster() || n.places.View().Links.Version == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), consumerScrape)
	defer cancel()
	status, e := engine.Do[*api.LinksReply](ctx, n.engine.NewSession(nil), api.KindLinks, &api.LinksRequest{})
	if e != nil {
		return // other metrics show that a shard group is unavailable
	}
	out.gauge("idb_standby", "1 while the cluster is a read-only standby.", boolValue(status.Standby))
	out.gauge("idb_link_conflicts", "Unresolved conflicts between linked clusters.", float64(status.ConflictCount))
	for _, link := range status.Links {
		out.gauge("idb_link_lag_seconds", "How far the link is behind its source.", float64(link.LagMillis)/1000, "link", link.Name)
		out.gauge("idb_link_failing", "1 while the link cannot pull or apply changes.", boolValue(link.State == api.LinkFailing), "link", link.Name)
		out.gauge("idb_link_parked", "Changes that this cluster has rejected and kept.", float64(link.Parked), "link", link.Name)
		out.counter("idb_link_changes_total", "Changes that the link has applied.", float64(link.Changes), "link", link.Name)
	}
}
