package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// session is the server's side of one connection.
//
// Life of a session: the hello, then requests, until the peer disconnects (end), violates the protocol (rejectConn)
// or stalls (drop).
//
// Invariant: a request is in open from its arrival until just before its final response is queued, so a client that
// has the response can reuse the ID.
type session struct {
	server *Server
	nc     net.Conn
	out    *outbox
	in     frameReader
	info   ConnInfo
	older  atomic.Bool // Hello chose an older protocol than both sides know

	tooMany bool // over MaxConns: reject it
	began   time.Time

	reserved int64 // for the frame that is being read; owned by the reading goroutine

	mu       sync.Mutex
	open     map[uint64]*inFlight
	pace     pace
	feeding  bool        // a goroutine is starting the queued requests
	err      error       // set once: why the connection ends
	expiry   *time.Timer // of the earliest deadline; nil: never armed
	expireAt time.Time   // when expiry fires; zero: it is not armed

	greeted  atomic.Bool
	bytes    atomic.Int64  // of requests in flight
	waiting  atomic.Int64  // of responses whose handlers wait for the outbox
	heldBack atomic.Bool   // the reader waits for freed
	freed    chan struct{} // one signal that bytes has fallen

	gone    chan struct{}  // closed with err
	ended   chan struct{}  // closed when all goroutines of the session have ended
	serving sync.WaitGroup // requests
	bg      sync.WaitGroup // the writer, the expiry timer while armed

	// progress is owned by the watchdog.
	watch watched
}

// maxHello is the largest first frame. It limits the memory of an unidentified peer.
const maxHello = 16 << 10

func newSession(s *Server, nc net.Conn) *session {
	ss := &session{
		server: s,
		nc:     nc,
		began:  time.Now(),
		open:   make(map[uint64]*inFlight),
		freed:  make(chan struct{}, 1),
		gone:   make(chan struct{}),
		ended:  make(chan struct{}),
	}
	ss.info.Conn = nc
	if addr := nc.RemoteAddr(); addr != nil {
		ss.info.Remote = addr.String()
	}
	ss.out = newOutbox(nc, s.o.MaxQueued, ss.end)
	ss.out.all = &s.answers
	ss.in = frameReader{src: nc, max: min(maxHello, s.o.MaxFrame)}
	return ss
}

// run reads until the connection ends, and waits for all that it started.
func (ss *session) run() {
	ss.bg.Go(ss.out.run)
	err := ss.read()
	if refused, ok := errors.AsType[*refusedError](err); ok {
		ss.server.dropped.Add(1)
		ss.server.o.Logger.Debug("connection refused", "remote", ss.info.Remote, "error", err)
		ss.refuse(refused)
	}
	ss.end(err)
	ss.serving.Wait()
	ss.mu.Lock()
	if ss.expiry != nil && ss.expiry.Stop() {
		ss.bg.Done()
	}
	ss.mu.Unlock()
	if ss.server.ender != nil && ss.greeted.Load() {
		ss.server.ender.EndWire(&ss.info)
	}
	ss.bg.Wait()
	ss.out.count(-int(ss.out.backlog.Load())) // it will never be sent
}

// rejectionError ends a connection after sending an error to the peer.
type refusedError struct {
	kind    api.Kind
	request uint64
	refusal *api.Error
}

func (e *refusedError) Error() string { return e.refusal.Message }

func (ss *session) read() error {
	var f Frame
	if ss.tooMany {
		return &refusedError{refusal: api.Refuse(api.CodeTooManyConns, "this node has reached its limit of %d connections (try another node, or close some)", ss.server.o.MaxConns)}
	}
	if err := ss.next(&f); err != nil {
		return err
	}
	if err := ss.hello(&f); err != nil {
		return err
	}
	ss.in.max = ss.server.o.MaxFrame
	if ss.server.o.Stranger != nil && !ss.info.Peer {
		ss.in.stranger = func() bool { return ss.server.o.Stranger(&ss.info) }
	}
	if !ss.info.Peer {
		ss.in.reserve = ss.reserve
		ss.in.slow = ss.sendSign
	}
	defer ss.unreserve()
	ss.greeted.Store(true)
	for {
		if !ss.in.buffered() {
			if err := ss.waitForRoom(); err != nil {
				return err
			}
		}
		if err := ss.next(&f); err != nil {
			return err
		}
		if err := ss.take(&f); err != nil {
			return err
		}
		ss.unreserve()
		f = Frame{} // an idle connection must not keep its last body
	}
}

// next is the next frame, which must be a request.
func (ss *session) next(f *Frame) error {
	if err := ss.in.next(f); err != nil {
		if bad, ok := errors.AsType[*FrameError](err); ok {
			return &refusedError{request: bad.Request, refusal: &api.Error{Code: bad.Code, Message: bad.Error()}}
		}
		return err
	}
	if f.Flags != 0 {
		return &refusedError{f.Kind, f.Request, api.Refuse(api.CodeBadRequest, "frame: flags 0x%02x on a request, they are for answers", f.Flags)}
	}
	if f.Request == 0 {
		return &refusedError{f.Kind, 0, api.Refuse(api.CodeBadRequest, "frame: request ID 0 stands for the connection, requests begin at 1")}
	}
	return nil
}

// hello responds to the first frame.
func (ss *session) hello(f *Frame) error {
	o := &ss.server.o
	var body []byte
	var refusal *api.Error
	switch {
	case f.Kind == api.KindHello && o.Hello != nil:
		body, refusal = ss.clientHello(f.Body)
	case f.Kind == api.KindPeerHello && o.PeerHello != nil:
		ss.info.Peer = true
		body, refusal = o.PeerHello(&ss.info, f.Body)
	case f.Kind == api.KindPeerHello:
		refusal = api.Refuse(api.CodeUnsupported, "hello: this port is for clients, nodes have one of their own (see --peer-addr)")
	case f.Kind == api.KindHello:
		refusal = api.Refuse(api.CodeUnsupported, "hello: this port is for nodes, clients have one of their own (see --client-addr)")
	default:
		refusal = api.Refuse(api.CodeBadRequest, "hello: the first frame is of kind %s, it must be a hello", f.Kind)
	}
	if refusal != nil {
		return &refusedError{f.Kind, f.Request, refusal}
	}
	_, err := ss.out.send(&Frame{Kind: f.Kind, Flags: FlagResponse, Request: f.Request, Body: body})
	return err
}

func (ss *session) clientHello(body []byte) ([]byte, *api.Error) {
	hello := &ss.info.Hello
	if err := api.Decode(body, hello); err != nil {
		return nil, err.(*api.Error)
	}
	if hello.Magic != Magic {
		return nil, api.Refuse(api.CodeBadRequest, "hello: magic is %.16q, it must be %q (is this an ImpossibleDB client?)", hello.Magic, Magic)
	}
	if hello.MinVersion > api.ProtocolVersion || hello.MaxVersion < api.OldestVersion || hello.MinVersion > hello.MaxVersion {
		return nil, api.Refuse(api.CodeBadVersion, "hello: the client speaks protocol versions %d to %d, this server %d to %d (upgrade the older one)",
			hello.MinVersion, hello.MaxVersion, api.OldestVersion, api.ProtocolVersion)
	}
	o := &ss.server.o
	offered := ss.server.offers.Load()
	reply, refusal := o.Hello(&ss.info, hello)
	if refusal != nil {
		return nil, refusal
	}
	set := func(v *uint32, d int) {
		if *v == 0 {
			*v = uint32(d)
		}
	}
	newest := min(hello.MaxVersion, api.ProtocolVersion)
	set(&reply.Version, int(newest))
	if reply.Version = min(reply.Version, newest); reply.Version < hello.MinVersion {
		return nil, api.Refuse(api.CodeBadVersion, "hello: the client speaks protocol versions %d to %d, this server %d now (upgrade all servers of the cluster)",
			hello.MinVersion, hello.MaxVersion, reply.Version)
	}
	ss.info.Version = reply.Version
	if ss.older.Store(reply.Version < newest); reply.Version < newest && ss.server.offers.Load() != offered {
		return nil, api.Refuse(api.CodeUnavailable, "hello: the server begins to speak a newer protocol (connect again)")
	}
	set(&reply.MaxFrame, o.MaxFrame)
	set(&reply.MaxDocument, api.DefaultDocumentSize)
	set(&reply.MaxInFlight, o.MaxInFlight)
	reply.Traces = true
	return reply.AppendTo(nil), nil
}

// handleFrame starts a request, or responds itself to one that needs no handler.
func (ss *session) take(f *Frame) error {
	switch {
	case f.Kind == api.KindPing:
		if n := string(f.Body); n != "" && len(n) <= maxNear && n != ss.info.Near() {
			ss.info.near.Store(&n)
		}
		_, err := ss.out.send(&Frame{Kind: api.KindPing, Flags: FlagResponse, Request: f.Request})
		return err
	case f.Kind == api.KindCancel:
		ss.cancel(f.Request)
		return nil
	case f.Kind == api.KindHello || f.Kind == api.KindPeerHello:
		return &refusedError{f.Kind, f.Request, api.Refuse(api.CodeBadRequest, "hello: a second one on one connection")}
	case !f.Kind.Known():
		return ss.turnDown(f, api.Refuse(api.CodeUnsupported, "request: kind %d is not known to this server (is it older than the client?)", f.Kind))
	case f.Kind.Peer() && !ss.info.Peer:
		return ss.turnDown(f, api.Refuse(api.CodeUnsupported, "request: kind %s is for nodes only", f.Kind))
	}
	// Count the request before checking draining. Either Drain then sees the request, or the request sees Drain.
	ss.bytes.Add(int64(len(f.Body)))
	ss.server.began(len(f.Body))
	if ss.server.draining.Load() {
		ss.finished(len(f.Body))
		return ss.turnDown(f, api.Refuse(api.CodeShuttingDown, "this node is shutting down (retry on another node)"))
	}
	if ss.server.inFlight.Load() > int64(ss.server.o.MaxRequests) {
		ss.finished(len(f.Body))
		return ss.turnDown(f, api.Refuse(api.CodeOverloaded, "this node has reached its limit of %d concurrent requests (retry, or use another node)", ss.server.o.MaxRequests))
	}
	r := &inFlight{session: ss}
	r.request = Request{Kind: f.Kind, ID: f.Request, Body: f.Body, Conn: &ss.info}
	r.responder.r = r
	r.tape = ss.server.tapeOf(f, &ss.info)
	if ss.server.o.Trace != nil {
		r.lifetime.span = ss.server.o.Trace(f, &ss.info)
	}
	if f.Timeout != 0 || ss.server.o.Observe != nil {
		now := time.Now()
		if f.Timeout != 0 {
			r.lifetime.deadline = now.Add(time.Duration(f.Timeout) * time.Millisecond)
		}
		if ss.server.o.Observe != nil {
			r.started = now
		}
	}
	ss.mu.Lock()
	if err := ss.err; err != nil {
		ss.mu.Unlock()
		ss.finished(len(f.Body))
		return err
	}
	if _, twice := ss.open[f.Request]; twice {
		ss.mu.Unlock()
		ss.finished(len(f.Body))
		return &refusedError{f.Kind, 0, api.Refuse(api.CodeBadRequest, "request: ID %d is of a request that is still open", f.Request)}
	}
	if len(ss.open) >= ss.server.o.MaxInFlight {
		ss.mu.Unlock()
		ss.finished(len(f.Body))
		return ss.turnDown(f, api.Refuse(api.CodeTooManyRequests, "request: %d are open on this connection, which is the limit (wait for answers)", ss.server.o.MaxInFlight))
	}
	ss.open[f.Request] = r
	ss.serving.Add(1)
	if f.Timeout != 0 {
		ss.armLocked(r.lifetime.deadline)
	}
	unread := ss.out.full() != nil
	now := ss.info.Peer || ss.pace.admit(r, unread)
	if !now {
		ss.feedLocked()
	}
	ss.mu.Unlock()
	if now {
		ss.begin(r)
	}
	return nil
}

// begin starts to serve r. It does not block.
func (ss *session) begin(r *inFlight) {
	s := ss.server
	how := StartApart
	if s.starter != nil {
		how = s.starter.StartWire(&r.lifetime, &r.request, &r.responder)
	}
	switch how {
	case StartTaken:
	case StartHere:
		ss.serve(r)
	default:
		s.workers.Run(task{r: r})
	}
}

// rejectRequest rejects one request, and keeps the connection.
func (ss *session) turnDown(f *Frame, refusal *api.Error) error {
	if ss.server.o.Observe != nil {
		ss.server.o.Observe(Observation{Kind: f.Kind, Code: refusal.Code, Peer: ss.info.Peer, Client: ss.info.Hello.Client, BytesIn: len(f.Body)})
	}
	_, err := ss.out.send(&Frame{Kind: f.Kind, Flags: FlagResponse | FlagError, Request: f.Request, Body: refusal.AppendTo(nil)})
	return err
}

// serve runs the handler, and makes sure that the request gets a response.
func (ss *session) serve(r *inFlight) {
	s := ss.server
	s.o.Handler.ServeWire(&r.lifetime, &r.request, &r.responder)
	if !r.responder.answered {
		refusal := api.Refuse(api.CodeInternal, "request: kind %s got no answer from its handler", r.request.Kind)
		if r.lifetime.Err() != nil {
			refusal = api.Refuse(api.CodeOutcomeUnknown, "request: timed out or canceled before a response (retry with the same request ID)")
		}
		_ = r.responder.Fail(refusal)
	}
	ss.complete(r)
}

// complete releases a request that has its final response.
func (ss *session) complete(r *inFlight) {
	s := ss.server
	r.lifetime.end(context.Canceled)
	ss.finished(len(r.request.Body))
	if r.tape != nil {
		r.tape.end()
	}
	if r.lifetime.span != nil {
		r.lifetime.span.End(failure(r.responder.code))
	}
	if s.o.Observe != nil {
		s.o.Observe(Observation{
			Kind: r.request.Kind, Code: r.responder.code, Peer: ss.info.Peer, Client: ss.info.Hello.Client,
			Took: time.Since(r.started), BytesIn: len(r.request.Body), BytesOut: r.responder.bytes,
		})
	}
	ss.serving.Done()
}

// queueResponse queues a frame of a response, or returns a channel to wait on first. It frees the request's ID before
// the last frame can arrive.
func (ss *session) answer(r *inFlight, f *outgoing, last bool) (room <-chan struct{}, err error) {
	if room := ss.out.full(); room != nil {
		return room, nil
	}
	if last {
		ss.mu.Lock()
		delete(ss.open, r.request.ID)
		ss.mu.Unlock()
	}
	if f.tape = r.tape; f.tape != nil {
		f.tape.Code = r.responder.code
	}
	room, err = ss.offer(f)
	switch {
	case err == errTooLarge:
		if last {
			ss.mu.Lock()
			ss.open[r.request.ID] = r // an error frame follows
			ss.mu.Unlock()
		}
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("wire: the client is gone: %w", err)
	case room != nil && !last:
	case room != nil:
		ss.mu.Lock()
		ss.open[r.request.ID] = r // the frame was not queued
		ss.mu.Unlock()
	default:
		r.largest = max(r.largest, f.size)
		if last {
			ss.makeWay(r)
		}
	}
	return room, nil
}

func (ss *session) made(r *inFlight) {
	ss.mu.Lock()
	ss.pace.made(r)
	ss.mu.Unlock()
}

// admitWaiting releases r's admission charge, and starts the queued requests that now fit. Call it once r's final
// response is queued.
func (ss *session) makeWay(r *inFlight) {
	ss.mu.Lock()
	ss.pace.ended(r)
	for len(ss.pace.waiting) > 0 && ss.out.full() == nil {
		next := ss.pace.next()
		if next == nil {
			break
		}
		ss.mu.Unlock()
		ss.begin(next)
		ss.mu.Lock()
	}
	ss.mu.Unlock()
}

// startAdmitterLocked starts a goroutine that admits queued requests even if no request ends: when the client has
// read its responses, and when the running requests have aged.
func (ss *session) feedLocked() {
	if ss.feeding || ss.err != nil {
		return
	}
	ss.feeding = true
	ss.bg.Go(func() {
		rounds := time.NewTicker(paceRound)
		defer rounds.Stop()
		for {
			for room := ss.out.full(); room != nil; room = ss.out.full() {
				<-room // closed also when the connection fails
			}
			ss.mu.Lock()
			next := ss.pace.next()
			if next == nil && len(ss.pace.waiting) == 0 {
				ss.feeding = false
				ss.mu.Unlock()
				return
			}
			ss.mu.Unlock()
			if next != nil {
				ss.begin(next)
				continue
			}
			select {
			case <-rounds.C:
				ss.mu.Lock()
				ss.pace.age(ss.open)
				ss.mu.Unlock()
			case <-ss.gone:
			}
		}
	})
}

// minBlockedBytes is how many bytes of responses may wait on any connection. A response of at most smallResponseBytes
// is never discarded.
const (
	fewAnswers  = 1 << 20
	smallAnswer = 4 << 10
)

// chargeBlocked counts the bytes of a response that waits for the outbox; a negative number releases them. It counts
// nothing and returns false if too many bytes wait already.
func (ss *session) hoard(bytes int) bool {
	s := ss.server
	mine, all := ss.waiting.Add(int64(bytes)), s.answers.bytes.Add(int64(bytes))
	if bytes <= smallAnswer || ss.info.Peer {
		return true
	}
	if mine <= fewAnswers || mine <= s.o.MaxConnAnswerBytes && all <= s.o.MaxAnswerBytes {
		return true
	}
	ss.waiting.Add(-int64(bytes))
	s.answers.bytes.Add(-int64(bytes))
	return false
}

// rejectNow sends an error for a request, regardless of the limits.
func (ss *session) refuseNow(r *inFlight, refusal *api.Error) {
	ss.mu.Lock()
	delete(ss.open, r.request.ID)
	ss.mu.Unlock()
	// A failed connection needs no response.
	_, _ = ss.out.send(&Frame{Kind: r.request.Kind, Flags: FlagResponse | FlagError, Request: r.request.ID, Body: refusal.AppendTo(nil)})
	ss.makeWay(r)
}

// responseLimit returns the largest frame that the peer accepts. Nodes have their own limit, and every client accepts
// the protocol's.
func (ss *session) answerLimit() int {
	if ss.info.Peer {
		return ss.server.o.MaxFrame
	}
	return api.MaxFrameBytes
}

// cancel ends a request's context, unless the request has already ended.
func (ss *session) cancel(id uint64) {
	ss.mu.Lock()
	r := ss.open[id]
	ss.mu.Unlock()
	if r != nil {
		r.lifetime.end(context.Canceled)
	}
}

// requests lists the requests in flight.
func (ss *session) requests() []*inFlight {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return slices.Collect(maps.Values(ss.open))
}

func (ss *session) isOpen(r *inFlight) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.open[r.request.ID] == r
}

// finishes reports whether a request outlives its connection. That of another node does not: the gateway
// retries it.
func (ss *session) finishes(r *inFlight) bool {
	return ss.server.finisher != nil && !ss.info.Peer && ss.server.finisher.Finishes(&r.request)
}

// cancelAll cancels the requests in flight. Each still gets its response.
func (ss *session) cancelAll() {
	for _, r := range ss.requests() {
		r.lifetime.end(context.Canceled)
	}
}

// armLocked makes expire run at the deadline, if not before. Requests of one
// client mostly have the same timeout, so the timer is set once per timeout
// and not once per request.
func (ss *session) armLocked(deadline time.Time) {
	if !ss.expireAt.IsZero() && !deadline.Before(ss.expireAt) {
		return
	}
	ss.expireAt = deadline
	wait := time.Until(deadline)
	if ss.expiry == nil {
		ss.bg.Add(1)
		ss.expiry = time.AfterFunc(wait, ss.expire)
		return
	}
	if !ss.expiry.Stop() {
		ss.bg.Add(1) // a stopped run is already counted; any other calls Done itself
	}
	ss.expiry.Reset(wait)
}

// expire ends the requests that have timed out.
func (ss *session) expire() {
	defer ss.bg.Done()
	now := time.Now()
	ss.mu.Lock()
	ss.expireAt = time.Time{}
	var over []*inFlight
	var next time.Time
	for _, r := range ss.open {
		d := r.lifetime.deadline
		switch {
		case d.IsZero() || r.lifetime.Err() != nil:
		case !d.After(now):
			over = append(over, r)
		case next.IsZero() || d.Before(next):
			next = d
		}
	}
	if !next.IsZero() {
		ss.armLocked(next)
	}
	ss.mu.Unlock()
	for _, r := range over {
		r.lifetime.end(context.DeadlineExceeded)
	}
}

// end ends the connection, and every request on it but the writes of a Finisher. It does not wait for them.
func (ss *session) end(err error) {
	if err == nil || err == io.EOF {
		err = errClientGone
	}
	ss.mu.Lock()
	if ss.err != nil {
		ss.mu.Unlock()
		return
	}
	ss.err = err
	waiting := ss.pace.waiting
	ss.pace.waiting = nil
	close(ss.gone)
	ss.mu.Unlock()
	_ = ss.nc.Close() // the connection has already failed
	ss.out.fail(err)
	for _, r := range ss.requests() {
		if !ss.finishes(r) {
			r.lifetime.end(context.Canceled)
		}
	}
	for _, r := range waiting {
		if ss.finishes(r) {
			ss.server.workers.Run(task{r: r})
			continue
		}
		ss.finished(len(r.request.Body))
		ss.serving.Done()
	}
}

var errClientGone = errors.New("the client closed the connection")

// drop ends the connection of a stalled peer.
func (ss *session) drop(err error) {
	ss.server.dropped.Add(1)
	ss.server.o.Logger.Debug("connection dropped", "remote", ss.info.Remote, "error", err)
	ss.end(err)
}

// lingerTimeout is how long a rejected peer has to read the error.
const lingerTimeout = time.Second

// rejectConn sends the error that ends the connection. Closing a socket with unread input can discard its output, so
// some input is read and discarded first.
func (ss *session) refuse(e *refusedError) {
	f := Frame{Kind: e.kind, Flags: FlagResponse | FlagError, Request: e.request, Body: e.refusal.AppendTo(nil)}
	if _, err := ss.out.send(&f); err != nil {
		return
	}
	_ = ss.nc.SetDeadline(time.Now().Add(lingerTimeout))
	if drained := ss.out.drained(); drained != nil {
		<-drained // or the deadline fails the write
	}
	if half, ok := ss.nc.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, ss.nc, api.MaxFrameBytes)
	}
}

// connProgress is a connection's state at the watchdog's last check.
type watched struct {
	frames       uint64 // frames read when the present one began
	received     uint64
	frameSince   time.Time // zero: between frames
	receiveSince time.Time

	known bool // the client has logged in, or need not

	written    uint64
	mark       uint64    // end of what was queued at markSince
	markSince  time.Time // zero: nothing was queued
	writeSince time.Time
}

// stalled reports whether the peer should be dropped. Only the watchdog calls it.
func (ss *session) stalled(now time.Time, patience time.Duration) bool {
	o := &ss.server.o
	w := &ss.watch
	if !ss.greeted.Load() {
		return now.Sub(ss.began) > o.HelloTimeout
	}
	if w.known = w.known || o.Stranger == nil || ss.info.Peer || !o.Stranger(&ss.info); !w.known && now.Sub(ss.began) > o.LoginTimeout {
		return true
	}
	frames, received := ss.in.frames.Load(), ss.in.received.Load()
	switch {
	case !ss.in.partial.Load():
		w.frameSince = time.Time{}
	case w.frameSince.IsZero() || w.frames != frames:
		w.frameSince, w.receiveSince = now, now
	case w.received != received:
		w.receiveSince = now
	}
	w.frames, w.received = frames, received
	if !w.frameSince.IsZero() && (now.Sub(w.receiveSince) > o.StallTimeout || now.Sub(w.frameSince) > o.FrameTimeout) {
		return true
	}
	written, backlog := ss.out.written.Load(), ss.out.backlog.Load()
	if backlog <= 0 {
		w.markSince = time.Time{}
		return false
	}
	if w.markSince.IsZero() || written >= w.mark {
		w.mark, w.markSince = written+uint64(backlog), now
		w.writeSince = now
	} else if w.written != written {
		w.writeSince = now
	}
	w.written = written
	return now.Sub(w.writeSince) > patience || now.Sub(w.markSince) > o.FrameTimeout
}
