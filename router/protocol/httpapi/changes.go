package httpapi

import (
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
)

func changeRoutes() []*route {
	return []*route{
		endpoint("GET /v1/changes", "readChanges", "Read the change feed, in commit order", readChanges),
	}
}

// changeOptions choose the events of a feed or a consumer.
type changeOptions struct {
	Filter object  `json:"filter,omitzero" doc:"Only documents that match before or after the change"`
	Before bool    `json:"before,omitzero" doc:"Include the previous version of each document"`
	After  instant `json:"after,omitzero" doc:"Start after a commit token or an RFC 3339 time; now by default"`
}

type changesRequest struct {
	Collection collectionName `json:"collection,omitzero" example:"books" doc:"All collections by default"`
	Database   string         `json:"database,omitzero" doc:"Only the collections of this database"`
	changeOptions
	Cursor cursor `json:"cursor,omitzero" doc:"The cursor of a page or of a change, after which to continue"`
	Limit  uint32 `json:"limit,omitzero" min:"1" max:"10000" doc:"Ends the page at the end of a commit; 100 by default"`
	longPoll
}

type change struct {
	Type       string     `json:"type" enum:"insert,update,delete,create,alter,drop"`
	Collection string     `json:"collection"`
	Time       timestamp  `json:"time"`
	ID         documentID `json:"id,omitzero"`
	Version    uint64     `json:"version,omitzero"`
	Document   *document  `json:"document,omitzero"`
	Before     *document  `json:"before,omitzero"`
	Truncated  bool       `json:"truncated,omitzero" doc:"before is missing, because both versions together are too large"`
	FormerName string     `json:"formerName,omitzero" doc:"Of a renamed collection"`
	More       bool       `json:"more,omitzero" doc:"The next change has the same commit timestamp"`
	Cursor     cursor     `json:"cursor,omitempty"`
}

func changeOf(e *api.FeedEvent) change {
	out := change{
		Type: "alter", Collection: e.Collection, Time: timestamp(e.Time), ID: documentID(e.Doc.ID), Version: e.Doc.Version,
		Document: existing(&e.Doc), Before: existing(&e.Was), Truncated: e.Cut, FormerName: e.From, More: e.More, Cursor: e.Place,
	}
	switch {
	case e.What == api.CatalogCreated:
		out.Type = "create"
	case e.What == api.CatalogGone:
		out.Type = "drop"
	case e.What != 0:
	case e.Doc.Deleted:
		out.Type = "delete"
	case e.Inserts(false):
		out.Type = "insert"
	default:
		out.Type = "update"
	}
	return out
}

// changesOf converts and charges the events of a page.
func (c *call) changesOf(ctx context.Context, events []api.FeedEvent) ([]change, error) {
	all, size := make([]change, len(events)), 0
	for i := range events {
		all[i] = changeOf(&events[i])
		c.observe(events[i].Time)
		size += len(events[i].Doc.Body) + len(events[i].Was.Body)
	}
	return all, c.holdPage(ctx, size)
}

type changePage struct {
	Changes []change `json:"changes"`
	Cursor  cursor   `json:"cursor" doc:"For the next request, on any node"`
	More    bool     `json:"more" doc:"More changes may be ready"`
}

func readChanges(ctx context.Context, c *call, in *changesRequest) (*changePage, error) {
	page, e := c.session.Watch(ctx, &api.WatchRequest{
		Collection: string(in.Collection), Database: in.Database, From: in.Cursor, After: uint64(in.After),
		Filter: in.Filter, Before: in.Before, WaitMillis: in.WaitMillis, MaxEvents: cmp.Or(in.Limit, defaultPage),
	})
	if e != nil {
		return nil, e
	}
	c.cost = page.Cost
	c.observe(page.Time)
	changes, err := c.changesOf(ctx, page.Events)
	return &changePage{changes, page.Until, page.More}, err
}
