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

// Handler answers requests. ServeWire runs in a goroutine of its own for each
// request and answers through resp before it returns: Reply or Fail once, with
// Sends before it for a streaming answer. Its context ends when the client
// cancels, when the request's time is up, or when the connection is gone
// (but see Finisher).
//
// The server does not recover from a panic. The handler knows whether it can go on after one.
type Handler interface {
	ServeWire(ctx context.Context, req *Request, resp *Responder)
}

// HandlerFunc is a function as a Handler.
type HandlerFunc func(ctx context.Context, req *Request, resp *Responder)

// ServeWire calls f.
func (f HandlerFunc) ServeWire(ctx context.Context, req *Request, resp *Responder) {
	f(ctx, req, resp)
}

// Start says how a request is served.
type Start int

// The ways to serve a request.
const (
	StartApart Start = iota // by ServeWire, in a goroutine of its own
	StartHere               // by ServeWire, now, on the goroutine that reads the connection: it does not wait
	StartTaken              // by StartWire, which has taken it
)

// Starter is a Handler that is asked how to serve each request.
//
// Most requests wait for something that many wait for together. A goroutine for
// each costs two switches per request; the Starter puts the request where it
// waits, and one goroutine answers all that waited.
type Starter interface {
	Handler
	// StartWire runs on the goroutine that reads the connection, which takes no
	// other request meanwhile: it must not wait. A request that it takes is
	// answered once, by anyone at any time, through a Replies, or is given back
	// by Handover. With any other answer it has done nothing.
	StartWire(ctx context.Context, req *Request, resp *Responder) Start
}

// Ender is a Handler that is told when a connection has ended.
type Ender interface {
	Handler
	// EndWire runs once for every connection that had said hello, after its last
	// request was served. The connection is closed when it returns at the latest.
	EndWire(conn *ConnInfo)
}

// Finisher is a Handler whose writes run to their end after a client's connection has ended. A Cancel
// frame, the request's timeout and Server.Close still end them.
type Finisher interface {
	Handler
	// Finishes reports whether a request is such a write. It may run while the request is served.
	Finishes(req *Request) bool
}

// Handover gives a request that StartWire has taken to ServeWire, in a
// goroutine of its own.
func (p *Responder) Handover() { p.r.session.server.workers.Run(task{r: p.r}) }

// Spawn runs f in a goroutine of the server, which Close waits for. It is for
// requests that StartWire has taken.
func (p *Responder) Spawn(f func()) { p.r.session.server.workers.Run(task{f: f}) }

// Replies answers requests that a Starter has taken, many at a time: what goes
// to one connection is written to it at once, by Flush. The zero value is ready
// for use. It is for one goroutine.
type Replies struct{ boxes []*outbox }

// Reply answers a request for good and never waits. It is false if the client
// is slow to take its answers, or must be refused this one, and nothing was done:
// hand the request over.
func (rs *Replies) Reply(p *Responder, m api.Message) bool {
	if p.fit(m) != nil {
		return false
	}
	s := p.r.session
	f := outgoing{Frame: Frame{Kind: p.r.request.Kind, Request: p.r.request.ID, Flags: FlagResponse}, message: m, most: s.answerLimit(), hold: true}
	p.answered, p.code = true, api.CodeOK
	room, err := s.answer(p.r, &f, true)
	if room != nil || err == errTooLarge {
		p.answered = false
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

// Flush sends what was replied.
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

// ConnInfo is who is at the other end. It does not change after the hello, but for Near.
type ConnInfo struct {
	Remote string    // address
	Conn   net.Conn  // as it was accepted; to ask who is there, not to read or write
	Hello  api.Hello // of a client
	Peer   bool      // another node, by api.KindPeerHello
	// Version is the protocol's that a client speaks; 0: it is a node.
	Version uint32
	// Identity is what the hello functions want to remember of this peer.
	Identity any

	near atomic.Pointer[string]
}

// Near is the node that answers the client fastest, by its own word; "" if it has said nothing.
func (c *ConnInfo) Near() string {
	if n := c.near.Load(); n != nil {
		return *n
	}
	return ""
}

// maxNear bounds the name of a node in a ping.
const maxNear = 64

// ErrAnswered: the request already has its last answer.
var ErrAnswered = errors.New("wire: the request is already answered")

// inFlight is a request being served: the request, its context and its
// responder in one piece of memory.
type inFlight struct {
	request   Request
	responder Responder
	lifetime  lifetime
	session   *session
	started   time.Time // zero: nobody observes
	charge    int64     // see pace
	round     uint32    // of pace, when it was begun
	made      bool      // an answer waits for its client; guarded by session.mu
	largest   int       // frame of the answer, without its head
	tape      *tape     // nil: the request is not recorded
}

// Responder answers one request. It is for one goroutine at a time and must
// not be used after ServeWire has returned.
type Responder struct {
	r        *inFlight
	answered bool
	code     api.Code // of the last answer
	bytes    int
}

// Reply sends the last answer. The body is copied. It waits while the client
// is slow to take earlier answers. When too many bytes wait like this the
// answer is given up: the client is refused with Overloaded or OutcomeUnknown
// instead, and the error is that refusal.
func (p *Responder) Reply(body []byte) error {
	return p.finish(outgoing{Frame: Frame{Flags: FlagResponse, Body: body}}, api.CodeOK)
}

// ReplyMessage is Reply with a message; nil is an empty body. For a client of
// protocol 1 the message is changed, or refused in its place.
func (p *Responder) ReplyMessage(m api.Message) error {
	if refusal := p.fit(m); refusal != nil {
		return p.Fail(refusal)
	}
	return p.finish(outgoing{Frame: Frame{Flags: FlagResponse}, message: m}, api.CodeOK)
}

// Fail sends a refusal as the last answer.
func (p *Responder) Fail(refusal *api.Error) error {
	return p.finish(outgoing{Frame: Frame{Flags: FlagResponse | FlagError}, message: refusal}, refusal.Code)
}

// Send sends a part of a streaming answer, more follow. The body is copied.
// It waits while the client is slow to take earlier answers; the error is the
// context's, a refusal to Fail with when too many bytes wait like this or the
// part is too large, or it says that the connection is gone.
func (p *Responder) Send(body []byte) error {
	return p.part(outgoing{Frame: Frame{Flags: FlagResponse | FlagMore, Body: body}})
}

// SendMessage is Send with a message, which may be changed as by ReplyMessage.
func (p *Responder) SendMessage(m api.Message) error {
	if refusal := p.fit(m); refusal != nil {
		return refusal
	}
	return p.part(outgoing{Frame: Frame{Flags: FlagResponse | FlagMore}, message: m})
}

// Answered says that the last answer was given.
func (p *Responder) Answered() bool { return p.answered }

func (p *Responder) part(f outgoing) error {
	if p.answered {
		return ErrAnswered
	}
	return p.send(f)
}

// fit changes an answer to what its client can read, or says why there is none.
func (p *Responder) fit(m api.Message) *api.Error {
	if m == nil || p.r.session.info.Version != 1 {
		return nil
	}
	return api.FitReply1(m, p.r.request.Kind, p.r.request.Body)
}

func (p *Responder) finish(f outgoing, code api.Code) error {
	if p.answered {
		return ErrAnswered
	}
	p.answered, p.code = true, code
	err := p.send(f)
	if refusal, ok := err.(*api.Error); ok && refusal.Code == api.CodeFrameTooLarge {
		p.answered = false
		return p.Fail(refusal)
	}
	return err
}

func (p *Responder) send(f outgoing) error {
	s := p.r.session
	f.Kind, f.Request, f.most = p.r.request.Kind, p.r.request.ID, s.answerLimit()
	last := f.Flags&FlagMore == 0
	var ended <-chan struct{} // a last answer is sent also when the time is up
	for {
		room, err := s.answer(p.r, &f, last)
		if err == errTooLarge {
			return api.Refuse(api.CodeFrameTooLarge, "the answer has %d bytes, a frame holds %d (ask for less at once)", f.size, f.most)
		}
		if err != nil {
			return err
		}
		if room == nil {
			p.bytes += f.size - FrameOverhead
			return nil
		}
		if !last && ended == nil {
			ended = p.r.lifetime.Done()
		}
		waits := f.hint()
		if !s.hoard(waits) {
			p.r.largest = max(p.r.largest, waits)
			return p.shed(last)
		}
		s.made(p.r)
		select {
		case <-room:
			s.hoard(-waits)
		case <-ended:
			s.hoard(-waits)
			return p.r.lifetime.Err()
		}
	}
}

// shed gives up an answer because too many wait for a client that does not
// take them. A refusal goes out in its place, at once and past every limit: it
// is small, and who would wait here would keep the large answer in memory.
func (p *Responder) shed(last bool) error {
	cause, advice := "the answers before it are not read", "read them, then ask again"
	if p.r.session.out.backlog.Load() == 0 {
		cause, advice = "too many responses wait for other clients", "retry later"
	}
	refusal := api.Refuse(api.CodeOverloaded, "%s: the answer was given up, because %s (%s)", p.r.request.Kind, cause, advice)
	refusal.RetryAfterMillis = 100
	if !last {
		return refusal
	}
	if p.r.request.Kind.Mutates() {
		refusal = api.Refuse(api.CodeOutcomeUnknown, "%s: the answer was given up, because %s (retry under the same request ID)", p.r.request.Kind, cause)
	}
	p.code = refusal.Code
	p.r.session.refuseNow(p.r, refusal)
	return refusal
}

// lifetime is a request's context. It costs nothing until someone waits on
// it: the channel is made by the first Done, and deadlines are kept by one
// timer per connection (session.expire).
type lifetime struct {
	deadline time.Time   // zero: none
	span     *trace.Span // nil: the request is not traced

	mu    sync.Mutex
	done  chan struct{} // nil: nobody has asked
	err   error
	after map[*afterFunc]struct{}
}

type afterFunc struct{ f func() }

var _ context.Context = (*lifetime)(nil)

// Deadline is when the request's time is up.
func (l *lifetime) Deadline() (time.Time, bool) { return l.deadline, !l.deadline.IsZero() }

// Done is closed when the request ends.
func (l *lifetime) Done() <-chan struct{} {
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

// Err is why it ended.
func (l *lifetime) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Value has the request's span.
func (l *lifetime) Value(key any) any {
	if l.span != nil && key == (trace.Key{}) {
		return l.span
	}
	return nil
}

// AfterFunc lets package context derive contexts from this one without a
// goroutine for each.
func (l *lifetime) AfterFunc(f func()) (stop func() bool) {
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
func (l *lifetime) end(err error) {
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
