package wire

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
)

// Handler serves requests. ServeWire runs in a separate goroutine for each request. Before it returns, it must call
// Reply or Fail once, preceded by Send for a streaming response. Its context ends when the client cancels, the
// request times out, or the connection ends (but see Finisher).
//
// The server does not recover from a panic, because only the handler knows whether it is safe to continue.
type Handler interface {
	ServeWire(ctx context.Context, req *Request, resp *Responder)
}

// HandlerFunc is a function as a Handler.
type HandlerFunc func(ctx context.Context, req *Request, resp *Responder)

// ServeWire calls f.
func (f HandlerFunc) ServeWire(ctx context.Context, req *Request, resp *Responder) {
	f(ctx, req, resp)
}

// Start selects how a request is served.
type Start int

// The ways to serve a request.
const (
	StartApart Start = iota // by ServeWire, in a separate goroutine
	StartHere               // by ServeWire, on the goroutine that reads the connection; it must not block
	StartTaken              // by StartWire, which has taken ownership of it
)

// Starter is a Handler that chooses how each request is served.
//
// Most requests wait for an event that they share with many others. A goroutine for each costs two context switches
// per request. A Starter instead queues the request at that event, and one goroutine responds to the whole queue.
type Starter interface {
	Handler
	// StartWire runs on the goroutine that reads the connection, and must not block. If it returns StartTaken, some
	// goroutine must later respond once through a Replies, or call Handover. With any other result it must have had
	// no effect.
	StartWire(ctx context.Context, req *Request, resp *Responder) Start
}

// Ender is a Handler that is notified when a connection has ended.
type Ender interface {
	Handler
	// EndWire runs once for every connection that completed its hello, after its last request was served. The
	// connection is closed by the time it returns.
	EndWire(conn *ConnInfo)
}

// Finisher is a Handler whose writes run to their end after a client's connection has ended. A Cancel
// frame, the request's timeout and Server.Close still end them.
type Finisher interface {
	Handler
	// Finishes reports whether a request is such a write. It may run while the request is served.
	Finishes(req *Request) bool
}

// Handover passes a request that StartWire has taken to ServeWire, in a separate goroutine.
func (p *Responder) Handover() { p.r.session.server.workers.Run(task{r: p.r}) }

// Spawn runs f in a goroutine of the server, which Close waits for. It is for
// requests that StartWire has taken.
func (p *Responder) Spawn(f func()) { p.r.session.server.workers.Run(task{f: f}) }

// Replies batches the responses to requests that a Starter has taken. Flush writes those of each connection at once.
// The zero value is ready for use. It is not safe for concurrent use.
type Replies struct{ boxes []*outbox }

// Reply queues the final response without blocking. It does nothing and returns false if the client is slow to read
// or cannot accept this response; call Handover then.
func (rs *Replies) Reply(p *Responder, m api.Message) bool {
	if p.fit(m) != nil {
		return false
	}
	s := p.r.session
	f := outgoing{Frame: Frame{Kind: p.r.request.Kind, Request: p.r.request.ID, Flags: FlagResponse}, message: m, maxBytes: s.responseLimit(), deferFlush: true}
	p.responded, p.code = true, api.CodeOK
	writable, err := s.queueResponse(p.r, &f, true)
	if writable != nil || err == errTooLarge {
		p.responded = false
		return false
	}
	if err == nil {
		p.bytes += f.size - FrameOverhead
		if !slices.Contains(rs.boxes, s.out) {
			rs.boxes = append(rs.boxes, s.out)
		}
	}
	s.complete(p.r)
	return true
}

// Flush sends the queued responses.
func (rs *Replies) Flush() {
	for i, o := range rs.boxes {
		o.flush()
		rs.boxes[i] = nil
	}
	rs.boxes = rs.boxes[:0]
}

// Request is one request. Body belongs to the handler, which may keep it.
type Request struct {
	Kind api.Kind
	ID   uint64
	Body []byte
	Conn *ConnInfo
}

// ConnInfo describes the other end of a connection. Only Near changes after the hello.
type ConnInfo struct {
	Remote string    // address
	Conn   net.Conn  // as accepted; only to identify the peer, not to read or write
	Hello  api.Hello // of a client
	Peer   bool      // another node, by api.KindPeerHello
	// Version is the client's protocol version, or 0 for a node.
	Version uint32
	// Identity is set by the hello functions, for their own use.
	Identity any

	near atomic.Pointer[string]
}

// Near returns the node that the client has reported as its nearest, or "".
func (c *ConnInfo) Near() string {
	if n := c.near.Load(); n != nil {
		return *n
	}
	return ""
}

// maxNear bounds the name of a node in a ping.
const maxNear = 64

// ErrAnswered is returned if the request already has its final response.
var ErrAnswered = errors.New("wire: the request is already answered")

// inFlight is a request being served. It holds the request, its context and its responder in one allocation.
type inFlight struct {
	request       Request
	responder     Responder
	ctx           requestContext
	session       *session
	started       time.Time // zero without ServerOptions.Observe
	charge        int64     // see admissionQueue
	round         uint32    // the admission round in which it started
	responseReady bool      // a response waits for the client; guarded by session.mu
	largest       int       // size of the largest frame of the response
	capture       *capture  // nil: the request is not recorded
}

// Responder sends the response to one request. It is not safe for concurrent use, and must not be used after
// ServeWire has returned.
type Responder struct {
	r         *inFlight
	responded bool
	code      api.Code // of the final response
	bytes     int
}

// Reply sends the final response. The body is copied. It blocks while the client is slow to read earlier responses.
// If too many bytes are blocked like this, it discards the response, sends Overloaded or OutcomeUnknown instead, and
// returns that error.
func (p *Responder) Reply(body []byte) error {
	return p.finish(outgoing{Frame: Frame{Flags: FlagResponse, Body: body}}, api.CodeOK)
}

// ReplyMessage is like Reply with a message; nil is an empty body. For a client of protocol 1 it converts the
// message, or sends an error if that is impossible.
func (p *Responder) ReplyMessage(m api.Message) error {
	if rejection := p.fit(m); rejection != nil {
		return p.Fail(rejection)
	}
	return p.finish(outgoing{Frame: Frame{Flags: FlagResponse}, message: m}, api.CodeOK)
}

// Fail sends an error as the final response.
func (p *Responder) Fail(rejection *api.Error) error {
	return p.finish(outgoing{Frame: Frame{Flags: FlagResponse | FlagError}, message: rejection}, rejection.Code)
}

// Send sends a part of a streaming response. The body is copied. It blocks while the client is slow to read earlier
// responses. It returns the context's error, the connection's, or an *api.Error to pass to Fail if too many bytes are
// blocked or the part is too large.
func (p *Responder) Send(body []byte) error {
	return p.part(outgoing{Frame: Frame{Flags: FlagResponse | FlagMore, Body: body}})
}

// SendMessage is like Send with a message, which may be converted as by ReplyMessage.
func (p *Responder) SendMessage(m api.Message) error {
	if rejection := p.fit(m); rejection != nil {
		return rejection
	}
	return p.part(outgoing{Frame: Frame{Flags: FlagResponse | FlagMore}, message: m})
}

// Answered reports whether the final response was sent.
func (p *Responder) Answered() bool { return p.responded }

func (p *Responder) part(f outgoing) error {
	if p.responded {
		return ErrAnswered
	}
	return p.send(f)
}

// fit converts a response to the client's protocol version, or returns why it cannot.
func (p *Responder) fit(m api.Message) *api.Error {
	if m == nil || p.r.session.info.Version != 1 {
		return nil
	}
	return api.FitReply1(m, p.r.request.Kind, p.r.request.Body)
}

func (p *Responder) finish(f outgoing, code api.Code) error {
	if p.responded {
		return ErrAnswered
	}
	p.responded, p.code = true, code
	err := p.send(f)
	if rejection, ok := err.(*api.Error); ok && rejection.Code == api.CodeFrameTooLarge {
		p.responded = false
		return p.Fail(rejection)
	}
	return err
}

func (p *Responder) send(f outgoing) error {
	s := p.r.session
	f.Kind, f.Request, f.maxBytes = p.r.request.Kind, p.r.request.ID, s.responseLimit()
	last := f.Flags&FlagMore == 0
	var ended <-chan struct{} // a final response is sent even after the timeout
	for {
		writable, err := s.queueResponse(p.r, &f, last)
		if err == errTooLarge {
			return api.Refuse(api.CodeFrameTooLarge, "the answer has %d bytes, a frame holds %d (ask for less at once)", f.size, f.maxBytes)
		}
		if err != nil {
			return err
		}
		if writable == nil {
			p.bytes += f.size - FrameOverhead
			return nil
		}
		if !last && ended == nil {
			ended = p.r.ctx.Done()
		}
		waits := f.sizeHint()
		if !s.chargeBlocked(waits) {
			p.r.largest = max(p.r.largest, waits)
			return p.shed(last)
		}
		s.responseReady(p.r)
		select {
		case <-writable:
			s.chargeBlocked(-waits)
		case <-ended:
			s.chargeBlocked(-waits)
			return p.r.ctx.Err()
		}
	}
}

// shed discards a response because too many are blocked. It sends an error instead, regardless of the limits: the
// error is small, and waiting would keep the large response in memory.
func (p *Responder) shed(last bool) error {
	cause, advice := "the answers before it are not read", "read them, then ask again"
	if p.r.session.out.backlog.Load() == 0 {
		cause, advice = "too many responses wait for other clients", "retry later"
	}
	rejection := api.Refuse(api.CodeOverloaded, "%s: the answer was given up, because %s (%s)", p.r.request.Kind, cause, advice)
	rejection.RetryAfterMillis = 100
	if !last {
		return rejection
	}
	if p.r.request.Kind.Mutates() {
		rejection = api.Refuse(api.CodeOutcomeUnknown, "%s: the answer was given up, because %s (retry under the same request ID)", p.r.request.Kind, cause)
	}
	p.code = rejection.Code
	p.r.session.rejectNow(p.r, rejection)
	return rejection
}

// requestContext is a request's context. It costs nothing until it is waited on: the first Done makes the channel,
// and one timer per connection handles all deadlines (session.expire).
type requestContext struct {
	deadline time.Time   // zero: none
	span     *trace.Span // nil: the request is not traced

	mu    sync.Mutex
	done  chan struct{} // nil before the first Done
	err   error
	after map[*afterFunc]struct{}
}

type afterFunc struct{ f func() }

var _ context.Context = (*requestContext)(nil)

// Deadline returns when the request times out.
func (l *requestContext) Deadline() (time.Time, bool) { return l.deadline, !l.deadline.IsZero() }

// Done is closed when the request ends.
func (l *requestContext) Done() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.done == nil {
		l.done = make(chan struct{})
		if l.err != nil {
			close(l.done)
		}
	}
	return l.done
}

// Err returns why the request ended.
func (l *requestContext) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Value returns the request's span for trace.Key.
func (l *requestContext) Value(key any) any {
	if l.span != nil && key == (trace.Key{}) {
		return l.span
	}
	return nil
}

// AfterFunc lets package context derive contexts from this one without a
// goroutine for each.
func (l *requestContext) AfterFunc(f func()) (stop func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		go f() // as package context does; it ends with f
		return func() bool { return false }
	}
	a := &afterFunc{f}
	if l.after == nil {
		l.after = make(map[*afterFunc]struct{})
	}
	l.after[a] = struct{}{}
	return func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		_, waiting := l.after[a]
		delete(l.after, a)
		return waiting
	}
}

// end ends the request; the first reason stays.
func (l *requestContext) end(err error) {
	l.mu.Lock()
	if l.err != nil {
		l.mu.Unlock()
		return
	}
	l.err = err
	if l.done != nil {
		close(l.done)
	}
	after := l.after
	l.after = nil
	l.mu.Unlock()
	for a := range after {
		a.f() // ends a derived context; does not block
	}
}
