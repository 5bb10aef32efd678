package httpapi

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn/session"
)

func streamRoutes() []*route {
	const streamPath = collectionPath + "/streams/{stream...}"
	return []*route{
		mutation("POST "+streamPath, "appendEvents", "Append events to a stream, all or none", appendEvents),
		endpoint("GET "+streamPath, "readStream", "Read one stream in order of version", readStream),
		endpoint("GET "+collectionPath+"/events", "readAllStreams", "Read all streams of a collection in commit order", readAllStreams),
	}
}

type newEvent struct {
	Type     string `json:"type"`
	Data     object `json:"data,omitzero"`
	Metadata object `json:"metadata,omitzero"`
}

type eventBatch struct {
	Expected *uint64    `json:"expectedVersion,omitzero" doc:"The number of events that the stream must have; any if it is missing"`
	Events   []newEvent `json:"events" min:"1" max:"5000" example:"[{\"type\": \"Borrowed\"}]"`
}

func (b *eventBatch) run(ctx context.Context, c *call, tx *session.Tx, collection collectionName, stream string) (*result, error) {
	a := &api.StreamAppend{Stream: stream, AnyVersion: b.Expected == nil}
	if b.Expected != nil {
		a.Expected = *b.Expected
	}
	for _, e := range b.Events {
		a.Events = append(a.Events, api.NewEvent{Type: e.Type, Data: e.Data, Metadata: e.Metadata})
	}
	reply, err := c.attempt.WriteIn(ctx, tx, &api.SessionWriteRequest{Collection: string(collection), Append: a})
	return &result{Version: &reply.Version}, err
}

type appendOperation struct {
	Stream string `json:"stream"`
	eventBatch
}

// inStreams names a collection of event streams.
type inStreams struct {
	Collection collectionName `path:"collection" example:"loans"`
}

type appendRequest struct {
	inStreams
	idempotent
	Stream string `path:"stream" example:"loan-1"`
	eventBatch
}

func appendEvents(ctx context.Context, c *call, in *appendRequest) (*result, error) {
	return transact(ctx, c, func(ctx context.Context, tx *session.Tx) (*result, error) {
		return in.run(ctx, c, tx, in.Collection, in.Stream)
	})
}

// longPoll is embedded in a request that may wait.
type longPoll struct {
	WaitMillis uint32 `json:"waitMillis,omitzero" max:"30000" doc:"How long to wait if there is nothing new"`
}

type readEventsRequest struct {
	inStreams
	Cursor string `json:"cursor,omitzero" doc:"The cursor of a page or of an event, after which to continue"`
	Limit  uint32 `json:"limit,omitzero" min:"1" max:"5000" doc:"Events in the page; 500 by default"`
	longPoll
}

type readStreamRequest struct {
	readEventsRequest
	Stream      string `path:"stream" example:"loan-1"`
	FromVersion uint64 `json:"fromVersion,omitzero" doc:"The first version to return, without a cursor"`
	Reverse     bool   `json:"reverse,omitzero" doc:"Newest first"`
}

type streamEvent struct {
	Stream   string    `json:"stream"`
	Version  uint64    `json:"version"`
	Type     string    `json:"type"`
	Data     object    `json:"data,omitempty"`
	Metadata object    `json:"metadata,omitempty"`
	Time     timestamp `json:"time"`
	Cursor   string    `json:"cursor"`
}

type eventPage struct {
	Events []streamEvent `json:"events"`
	Cursor string        `json:"cursor"`
	More   bool          `json:"more" doc:"The page is full, so more events may exist"`
}

func readStream(ctx context.Context, c *call, in *readStreamRequest) (*eventPage, error) {
	if in.Stream == "" {
		return nil, badRequest("the path names no stream")
	}
	return in.read(ctx, c, api.ReadEventsRequest{Stream: in.Stream, FromVersion: in.FromVersion, Reverse: in.Reverse})
}

func readAllStreams(ctx context.Context, c *call, in *readEventsRequest) (*eventPage, error) {
	return in.read(ctx, c, api.ReadEventsRequest{})
}

func (in *readEventsRequest) read(ctx context.Context, c *call, req api.ReadEventsRequest) (*eventPage, error) {
	req.Collection, req.After, req.Limit, req.WaitMillis = string(in.Collection), in.Cursor, in.Limit, in.WaitMillis
	page, e := c.session.ReadEvents(ctx, &req)
	if e != nil {
		return nil, e
	}
	out := &eventPage{Events: []streamEvent{}, Cursor: page.Next, More: page.More}
	size := 0
	for _, e := range page.Events {
		size += len(e.Data) + len(e.Metadata)
		c.observe(e.Time)
		out.Events = append(out.Events, streamEvent{e.Stream, e.Version, e.Type, e.Data, e.Metadata, timestamp(e.Time), e.Position})
	}
	return out, c.holdPage(ctx, size)
}
