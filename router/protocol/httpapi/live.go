package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/router"
)

const (
	eventStreamType = "text/event-stream"
	// keepAliveTime is the longest pause between two deliveries. Proxies close idle connections.
	keepAliveTime = 20 * time.Second
	// A delivery is written in pieces of about pieceBytes. A client must read each within stallTime.
	pieceBytes = 32 << 10
	stallTime  = 30 * time.Second
)

// liveRoutes serve live queries as JSON. They keep no buffer: while a delivery is being written, the engine
// merges further changes into the next one.
func liveRoutes() []*route {
	return []*route{
		rawEndpoint("GET /v1/live", "openLiveSocket", "Live queries over a WebSocket; /docs/live-queries has the messages", jsonType, serveLiveSocket).
			public().streams().returns(http.StatusSwitchingProtocols),
		rawEndpoint("GET /v1/live/{collection}", "streamLiveQuery", "A live query as Server-Sent Events; /docs/live-queries has the events", eventStreamType, serveLiveEvents).
			streams(),
	}
}

// liveQuery has the fields of a query that both transports share.
type liveQuery struct {
	Filter     object `json:"filter,omitzero" example:"{\"status\":\"open\"}"`
	Sort       object `json:"sort,omitzero"`
	Projection object `json:"projection,omitzero"`
	Limit      uint64 `json:"limit,omitzero"`
	Group      object `json:"group,omitzero" doc:"The body of a $group stage with counts, sums and averages. The result is then its groups."`
	expressionOptions
}

func (q *liveQuery) find(collection collectionName) api.FindRequest {
	find := api.FindRequest{
		Collection: string(collection), Filter: q.Filter, Sort: q.Sort, Fields: q.Projection, Limit: q.Limit,
		Group: q.Group, Collation: q.Collation, Let: q.Let,
	}
	if q.Group != nil {
		find.Want = api.WantGroups
	}
	return find
}

// eventID identifies a result that the client has: its time and its digest, joined by a hyphen.
type eventID struct {
	time   timestamp
	digest liveDigest
}

func (id *eventID) UnmarshalText(text []byte) error {
	t, digest, _ := strings.Cut(string(text), "-")
	if id.time.UnmarshalText([]byte(t)) != nil || id.digest.UnmarshalText([]byte(digest)) != nil {
		return badRequest("not an event ID of this API")
	}
	return nil
}

func (eventID) schema() schema { return schema{"type": "string", "pattern": "^[0-9]+-[0-9a-f]+$"} }

// liveDigest is api.LiveUpdate.Digest, in hexadecimal.
type liveDigest uint64

func (d *liveDigest) UnmarshalText(text []byte) error {
	n, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil {
		return badRequest("expected the digest of an update")
	}
	*d = liveDigest(n)
	return nil
}

type liveEventsRequest struct {
	inCollection
	LastEvent eventID `header:"Last-Event-ID" doc:"The ID of the last event received. The stream continues with patches to that result."`
	liveQuery
}

// serveLiveEvents streams one query. Its events are the updates, with their time.
func serveLiveEvents(ctx context.Context, c *call, in *liveEventsRequest) error {
	session := c.server.o.Engine.NewSession(c.session.Principal())
	defer session.Close()
	query := api.LiveQuery{ID: 1, Find: in.find(in.Collection), Time: uint64(in.LastEvent.time), Digest: uint64(in.LastEvent.digest)}
	req := &api.LiveRequest{Add: []api.LiveQuery{query}}
	out := &liveWriter{call: c, to: c.w}
	for digest := query.Digest; ; {
		page, e := session.Live(ctx, req, nil)
		if e = cmp.Or(e, c.checkCookie()); e == nil && len(page.Updates) > 0 {
			e = page.Updates[0].Error
		}
		if req.Set == 0 {
			// EventSource gives up after any status but 200, so a transient error goes into the stream.
			if e != nil && !e.Code.Retryable() {
				return e
			}
			c.w.Header().Set("X-Accel-Buffering", "no") // for nginx
			c.writeHeader(eventStreamType)
			out.printf("retry: 1000\n")
		}
		if e != nil {
			out.problemEvent(e)
			return nil
		}
		if len(page.Updates) > 0 {
			digest = page.Updates[0].Digest
		}
		if err := out.event(ctx, page, digest); err != nil {
			out.problemEvent(err)
			return nil
		}
		req = &api.LiveRequest{Set: page.Set, WaitMillis: uint32(keepAliveTime.Milliseconds())}
	}
}

// event sends a delivery as one event. An event without data moves the client's position, which keeps it within the
// retained history.
func (w *liveWriter) event(ctx context.Context, page *api.LivePage, digest uint64) error {
	ctx, share := w.call.server.o.Engine.WithShare(ctx)
	defer share.Release()
	if err := admitDelivery(ctx, page); err != nil {
		return err
	}
	w.printf("id: %d-%x\n", page.Time, digest)
	if len(page.Updates) > 0 {
		w.printf(`data: {"time":"%d",`, page.Time)
		w.result(&page.Updates[0])
		w.printf("}\n")
	}
	w.printf("\n")
	return w.end(http.NewResponseController(w.call.w).Flush)
}

// problemEvent tells the client why the stream ends, unless a write has failed.
func (w *liveWriter) problemEvent(cause error) {
	if w.err != nil {
		return
	}
	w.printf("event: problem\ndata: %s\n\n", w.call.problemJSON(cause))
	_ = w.end(http.NewResponseController(w.call.w).Flush)
}

// admitDelivery waits for the memory of a delivery's largest document: subscribers share a document, but each has
// its own JSON of it. It must precede the first write, because no error can follow a part of a message.
func admitDelivery(ctx context.Context, page *api.LivePage) error {
	largest := 0
	for i := range page.Updates {
		patches := page.Updates[i].Patches
		for j := range patches {
			largest = max(largest, len(patches[j].Doc.Body))
		}
	}
	return headroom.Await(ctx, largest)
}

// problemJSON returns the error that ends a stream or a query, as JSON without a line break.
func (c *call) problemJSON(err error) []byte {
	if c.server.closing.Err() != nil {
		err = api.Refuse(api.CodeShuttingDown, "the node is shutting down (resume on another node)")
	}
	text, _ := marshal(newProblem(c.server.o.Engine.ToError(err, router.Subject{}))) // only strings and numbers
	return text[:len(text)-1]
}

// liveWriter encodes one message at a time. It writes in pieces, so a large result needs no large buffer.
type liveWriter struct {
	call *call
	to   io.Writer
	buf  []byte
	last time.Time // the deadline for all writes, once the server is closing
	err  error     // the first failure; nothing is written after it
}

func (w *liveWriter) printf(format string, args ...any) { w.buf = fmt.Appendf(w.buf, format, args...) }

var patchNames = map[api.LiveOp]string{api.LiveEnter: "enter", api.LiveChange: "change", api.LiveMove: "move", api.LiveLeave: "leave"}

// result encodes the members of an update that has no error.
func (w *liveWriter) result(u *api.LiveUpdate) {
	if u.Reset {
		w.printf(`"reset":true,`)
	}
	if u.Expired {
		w.printf(`"expired":true,`)
	}
	w.printf(`"patches":[`)
	for i := 0; i < len(u.Patches) && w.err == nil; i++ {
		if i > 0 {
			w.printf(",")
		}
		w.patch(&u.Patches[i], u.Shown)
		if len(w.buf) >= pieceBytes {
			w.write()
		}
	}
	w.printf("]")
}

func (w *liveWriter) patch(p *api.LivePatch, shown bool) {
	w.printf(`{"op":%q`, patchNames[p.Op])
	if p.Op != api.LiveEnter {
		w.printf(`,"from":%d`, p.From)
	}
	if p.Op != api.LiveLeave {
		text, _ := found{&p.Doc, shown}.MarshalJSON() // stored bytes are valid
		w.printf(`,"to":%d,"document":%s`, p.To, text)
	}
	w.printf("}")
}

// write sends what is encoded.
func (w *liveWriter) write() {
	for piece := range slices.Chunk(w.buf, 2*pieceBytes) {
		if w.err != nil {
			break
		}
		_ = w.call.conn().SetWriteDeadline(time.Now().Add(stallTime))
		if w.call.server.closing.Err() != nil { // checked second, or this could undo the deadline of Server.Drain
			w.last = cmp.Or(w.last, time.Now().Add(time.Second))
			_ = w.call.conn().SetWriteDeadline(w.last)
		}
		_, w.err = w.to.Write(piece)
	}
	w.buf = w.buf[:0]
}

// end completes a message with the transport's function, and returns the first failure.
func (w *liveWriter) end(flush func() error) error {
	if w.write(); w.err == nil {
		w.err = flush()
	}
	w.buf = nil // an idle subscriber keeps no memory
	return w.err
}
