package node

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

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
	ctx, cancel := context.WithTimeout(context.Background(), consumerScrape)
	defer cancel()
	status, e := engine.Do[*api.PluginsReply](ctx, n.engine.NewSession(nil), api.KindPlugins, &api.PluginsRequest{})
	if e != nil {
		return // other metrics show that a group is unavailable
	}
	for _, p := range status.Plugins {
		for _, t := range p.Triggers {
			labels := []string{"plugin", p.Name, "trigger", t.Name, "collection", t.Collection}
			out.gauge("idb_plugin_trigger_lag_seconds", "The age of the trigger's oldest unprocessed change.", float64(t.LagMillis)/1000, labels...)
			out.gauge("idb_plugin_trigger_failing", "1 while the trigger fails at a change.", boolValue(t.State == api.TriggerFailing), labels...)
		}
	}
}
