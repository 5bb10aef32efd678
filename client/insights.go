package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// Insight is a problem in the workload or the data, with its evidence and a command that acts on it.
type Insight = api.Insight

// InsightReport lists insights, and names the nodes and checks that it does not cover.
type InsightReport = api.InsightsReply

// Insights returns the insights about a collection, or all of them if the name is empty. It needs the monitor
// or operate permission. Insights with document IDs or field names also need the permission to read the
// whole collection.
func (db *DB) Insights(ctx context.Context, collection string) (*InsightReport, error) {
	return request[InsightReport](ctx, db, "list insights", api.KindInsights, &api.InsightsRequest{Collection: collection})
}

// NodeMetrics is the history of one node's metrics.
type NodeMetrics = api.NodeMetrics

// MetricHistory returns each node's 10-second samples of the last hour, or with coarse its 15-minute samples
// of the last four weeks. A node that does not respond has an Error.
func (db *DB) MetricHistory(ctx context.Context, coarse bool) ([]NodeMetrics, error) {
	var reply api.MetricHistoryReply
	err := db.control(ctx, "read metric history", api.KindMetricHistory, &api.MetricHistoryRequest{Coarse: coarse}, &reply)
	return reply.Nodes, err
}
