package client

import (
	"context"
	"iter"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// Expected versions of an append, besides a stream's actual version, which is the number of its events.
const (
	NoStream   int64 = 0  // the stream must have no events
	AnyVersion int64 = -1 // append whatever the version is
)

// Streams is a collection of append-only event streams. Its events can also be queried as documents.
type Streams struct {
	db   *DB
	name string
}

// NewEvent is an event to append.
type NewEvent struct {
	Type     string
	Data     any // a struct, a map, Raw or json.RawMessage; nil: an empty object
	Metadata any // the same; nil: none
}

// StreamEvent is a stored event.
type StreamEvent struct {
	Stream   string
	Version  int64 // from 1, without gaps
	Type     string
	Data     Raw
	Metadata Raw       // nil: none
	Time     Timestamp // of the commit
	Position string    // for EventQuery.After; it never expires
}

// Appended is the result of an append.
type Appended struct {
	Version   int64 // of the stream, and of the last event
	Timestamp Timestamp
}

// EventQuery selects events. The zero value reads all streams from the start, in commit order.
type EventQuery struct {
	Stream      string // only this stream, in order of version
	After       string // start after the event with this Position
	FromVersion int64  // of one stream, without After: start with this version
	Reverse     bool   // of one stream: newest first
	Follow      bool   // wait for new events instead of ending
	PageSize    int    // events per request; 0: the server's default
}

// CreateStreams creates a stream collection. It also succeeds if that exists. It needs cluster level 4.
func (db *DB) CreateStreams(ctx context.Context, name string) error {
	_, err := db.alter(ctx, "create stream collection", api.AlterRequest{Name: name, Action: api.AlterCreateStreams})
	return err
}

// Streams returns a stream collection. It sends no request.
func (db *DB) Streams(name string) *Streams { return &Streams{db, name} }

// Append adds events to a stream, all or none, and once however often the request has to be sent. If the
// stream is not at the expected version, the error is ErrVersionConflict, and Error.Version is the stream's.
func (s *Streams) Append(ctx context.Context, stream string, expected int64, events ...NewEvent) (Appended, error) {
	a, err := appendOf(s.name, stream, expected, events)
	if err != nil {
		return Appended{}, err
	}
	ctx, cancel := s.db.bound(ctx)
	defer cancel()
	req, reply := api.SessionWriteRequest{Collection: s.name, Append: a, RequestID: s.db.NewRequestID()}, api.SessionWriteReply{}
	if err := s.db.c.Do(ctx, api.KindSessionWrite, route.Write, &control{ask: &req, answer: &reply}); err != nil {
		return Appended{}, ofFailure(err, "append", s.name, stream)
	}
	s.db.backend().Clock().Observe(reply.Time)
	return Appended{int64(reply.Version), Timestamp(reply.Time)}, nil
}

// Append is Streams.Append in the transaction, and returns the stream's new version. The transaction conflicts
// with any other that appends to the stream.
func (tx *Tx) Append(ctx context.Context, collection, stream string, expected int64, events ...NewEvent) (version int64, err error) {
	a, err := appendOf(collection, stream, expected, events)
	if err != nil {
		return 0, err
	}
	last, err := tx.s.Append(ctx, collection, a)
	return int64(last), err
}

func appendOf(collection, stream string, expected int64, events []NewEvent) (a *api.StreamAppend, err error) {
	if expected < AnyVersion {
		return nil, refused(api.CodeBadRequest, "append", collection, stream, "the expected version %d is negative", expected)
	}
	a = &api.StreamAppend{Stream: stream, Expected: uint64(max(expected, 0)), AnyVersion: expected == AnyVersion}
	for i, e := range events {
		event := api.NewEvent{Type: e.Type}
		if e.Data != nil {
			event.Data, err = encode(e.Data)
		}
		if e.Metadata != nil && err == nil {
			event.Metadata, err = encode(e.Metadata)
		}
		if err != nil {
			return nil, refused(api.CodeBadDocument, "append", collection, stream, "event %d: %v", i+1, err)
		}
		a.Events = append(a.Events, event)
	}
	return a, nil
}

// Read returns events in order, and skips none. An error ends the iteration; to resume, pass the last
// Position as After.
func (s *Streams) Read(ctx context.Context, q EventQuery) iter.Seq2[*StreamEvent, error] {
	return func(yield func(*StreamEvent, error) bool) {
		if q.FromVersion < 0 || q.PageSize < 0 {
			yield(nil, refused(api.CodeBadRequest, "read events", s.name, q.Stream, "the version and the page size cannot be negative"))
			return
		}
		req := api.ReadEventsRequest{
			Collection: s.name, Stream: q.Stream, After: q.After, FromVersion: uint64(q.FromVersion), Reverse: q.Reverse,
			Limit: uint32(min(q.PageSize, api.MaxPageEvents)),
		}
		if q.Follow {
			req.WaitMillis = uint32(watchWait.Milliseconds())
		}
		for more := true; more; {
			var page api.EventsPage
			if err := s.db.poll(ctx, "read events", s.name, api.KindReadEvents, req.WaitMillis, &req, &page); err != nil {
				yield(nil, err)
				return
			}
			for _, e := range page.Events {
				if !yield(&StreamEvent{e.Stream, int64(e.Version), e.Type, e.Data, e.Metadata, Timestamp(e.Time), e.Position}, nil) {
					return
				}
			}
			req.After, more = page.Next, page.More || q.Follow
		}
	}
}

// poll sends a read that may wait at the server.
func (db *DB) poll(ctx context.Context, op, collection string, kind api.Kind, waitMillis uint32, req, reply api.Message) error {
	ctx, cancel := db.boundBy(ctx, time.Duration(waitMillis)*time.Millisecond)
	defer cancel()
	return db.controlNamed(ctx, op, collection, kind, req, reply)
}
