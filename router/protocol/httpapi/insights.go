package httpapi

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

func insightRoutes() []*route {
	return []*route{
		endpoint("GET /v1/insights", "listInsights", "List problems in the workload and the data, with their evidence", listInsights),
		endpoint("GET /v1/metric-history", "getMetricHistory", "The metrics that each node has recorded", getMetricHistory),
		endpoint("GET /v1/clients", "listClients", "List the sessions and the live queries of each node", listClients),
	}
}

type insightsRequest struct {
	Collection collectionName `json:"collection,omitzero" example:"books" doc:"Only the insights about this collection"`
}

func listInsights(ctx context.Context, c *call, in *insightsRequest) (*api.InsightsReply, error) {
	reply, e := c.session.Insights(ctx, &api.InsightsRequest{Collection: string(in.Collection)})
	return reply, router.AsError(e)
}

type metricHistoryRequest struct {
	Coarse bool `json:"coarse,omitzero" doc:"15-minute samples of four weeks, instead of 10-second samples of an hour"`
}

func getMetricHistory(ctx context.Context, c *call, in *metricHistoryRequest) (*api.MetricHistoryReply, error) {
	reply, e := c.session.MetricHistory(ctx, &api.MetricHistoryRequest{Coarse: in.Coarse})
	return reply, router.AsError(e)
}
