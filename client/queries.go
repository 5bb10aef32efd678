package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// NodeQueries are the shapes of queries that a node has answered lately.
type NodeQueries = api.NodeQueries

// QueryShape is what queries took that differ in their values only.
type QueryShape = api.QueryShape

// Queries lists what the queries took that each node has answered: for people who look for
// slow ones. Nodes that do not answer within two seconds say so.
func (db *DB) Queries(ctx context.Context) ([]NodeQueries, error) {
	var reply api.QueriesReply
	err := db.control(ctx, "list queries", api.KindQueries, &api.QueriesRequest{}, &reply)
	return reply.Nodes, err
}

// NodeRunning are the queries that a node is answering.
type NodeRunning = api.NodeRunning

// RunningQuery is a query that runs: for how long, for whom, and how far it has come.
type RunningQuery = api.RunningQuery

// Running lists the queries that run now on any node, the oldest first. Nodes that do not answer
// within two seconds say so.
func (db *DB) Running(ctx context.Context) ([]NodeRunning, error) {
	var reply api.RunningReply
	err := db.control(ctx, "list queries", api.KindRunning, &api.RunningRequest{}, &reply)
	return reply.Nodes, err
}

// CancelQuery ends a query by its RunningQuery.ID, wherever it runs: who asked for it gets
// ErrQueryEnded. It gives the query; nil: there is none.
func (db *DB) CancelQuery(ctx context.Context, id string) (*RunningQuery, error) {
	var reply api.RunningReply
	if err := db.control(ctx, "end query", api.KindRunning, &api.RunningRequest{Cancel: id}, &reply); err != nil {
		return nil, err
	}
	for _, n := range reply.Nodes {
		if n.Error != "" {
			return nil, refused(api.CodeUnavailable, "end query", "", "", "%s: node %s: %s", id, n.Node, n.Error)
		}
		if len(n.Queries) > 0 {
			return &n.Queries[0], nil
		}
	}
	return nil, nil
}

// Within says that a query is a part of a running one, which is listed in its place.
//
// Deprecated: Only servers had a use for it.
func Within(id string) ReadOption { return ReadOption{kind: optWithin, text: id} }
