package node

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

// stateScrape bounds how long a scrape waits for the state of a feature.
const stateScrape = 3 * time.Second

// clusterState requests the state of a feature. Only the placement group's leader does, because the state is the
// cluster's, and measuring it takes reads. After an error, other metrics show that a shard group is unavailable.
func clusterState[T api.Message](n *Node, kind api.Kind, req api.Message) (state T, ok bool) {
	ctx, cancel := context.WithTimeout(context.Background(), stateScrape)
	defer cancel()
	state, e := engine.Do[T](ctx, n.engine.NewSession(nil), kind, req)
	return state, e == nil
}

// consumers sends the state of consumer groups and sinks.
func (out samples) consumers(n *Node) {
	if len(n.places.View().Consumers) == 0 || !n.leadsCluster() {
		return
	}
	reply, ok := clusterState[*api.ConsumersReply](n, api.KindConsumers, &api.ConsumersRequest{})
	if !ok {
		return
	}
	for _, c := range reply.Consumers {
		labels := []string{"consumer", c.Name, "type", c.Type}
		out.counter("idb_consumer_events_total", "Events that a consumer group or sink has committed.", float64(c.Delivered), labels...)
		out.gauge("idb_consumer_lag_seconds", "Age of the oldest uncommitted change.", float64(c.LagMillis)/1000, labels...)
		out.gauge("idb_consumer_retained_bytes", "History that is kept for the consumer beyond the retention.", float64(c.RetainedBytes), labels...)
		out.gauge("idb_consumer_failing", "1 while the consumer is retrying or has failed.", boolValue(c.Error != ""), labels...)
		if c.Type == api.ConsumerSink {
			out.gauge("idb_sink_dead_letters", "Stored events that the destination has rejected.", float64(c.DeadLetters), labels...)
		} else {
			out.gauge("idb_consumer_workers", "Workers of a consumer group.", float64(len(c.Workers)), labels...)
		}
	}
}

// linkedClusters sends the state of the links whose target is this cluster.
func (out samples) linkedClusters(n *Node) {
	if !n.leadsCluster() || n.places.View().Links.Version == 0 {
		return
	}
	status, ok := clusterState[*api.LinksReply](n, api.KindLinks, &api.LinksRequest{})
	if !ok {
		return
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

// plugins sends this node's calls of plugins. The placement group's leader adds the state of the triggers.
func (out samples) plugins(n *Node) {
	for _, u := range n.plugins.Usage() {
		labels := []string{"plugin", u.Plugin, "point", u.Point}
		out.counter("idb_plugin_calls_total", "Calls of the plugin.", float64(u.Calls), labels...)
		out.counter("idb_plugin_rejections_total", "Calls that the plugin has rejected.", float64(u.Rejections), labels...)
		out.counter("idb_plugin_failures_total", "Calls that trapped, exceeded a limit or left the grant.", float64(u.Failures), labels...)
		out.counter("idb_plugin_fuel_total", "Fuel that the calls have used, about one unit per instruction.", float64(u.Fuel), labels...)
	}
	if !n.leadsCluster() || len(n.places.View().Plugins) == 0 {
		return
	}
	status, ok := clusterState[*api.PluginsReply](n, api.KindPlugins, &api.PluginsRequest{})
	if !ok {
		return
	}
	for _, p := range status.Plugins {
		for _, t := range p.Triggers {
			labels := []string{"plugin", p.Name, "trigger", t.Name, "collection", t.Collection}
			out.gauge("idb_plugin_trigger_lag_seconds", "The age of the trigger's oldest unprocessed change.", float64(t.LagMillis)/1000, labels...)
			out.gauge("idb_plugin_trigger_failing", "1 while the trigger fails at a change.", boolValue(t.State == api.TriggerFailing), labels...)
		}
	}
}
