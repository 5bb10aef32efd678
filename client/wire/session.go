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

	mu        sync.Mutex
	open      map[uint64]*inFlight
	admission admissionQueue
	admitting bool        // a goroutine is starting the queued requests
	err       error       // set once: why the connection ends
	expiry    *time.Timer // of the earliest deadline; nil: never armed
	expireAt  time.Time   // when expiry fires; zero: it is not armed

	greeted      atomic.Bool
	bytes        atomic.Int64  // of requests in flight
	blockedBytes atomic.Int64  // of responses whose handlers wait for the outbox
	readPaused   atomic.Bool   // the reader waits for freed
	freed        chan struct{} // one signal that bytes has fallen

	gone    chan struct{}  // closed with err
	ended   chan struct{}  // closed when all goroutines of the session have ended
	serving sync.WaitGroup // requests
	bg      sync.WaitGroup // the writer, the expiry timer while armed

	// progress is owned by the watchdog.
	progress connProgress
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
	ss.out.budget = &s.responses
	ss.in = frameReader{src: nc, max: min(maxHello, s.o.MaxFrame)}
	return ss
}

// run reads until the connection ends, and waits for all that it started.
func (ss *session) run() {
	ss.bg.Go(ss.out.run)
	err := ss.read()
	if rejected, ok := errors.AsType[*rejectionError](err); ok {
		ss.server.dropped.Add(1)
		ss.server.o.Logger.Debug("connection refused", "remote", ss.info.Remote, "error", err)
		ss.rejectConn(rejected)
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
	ss.out.addBacklog(-int(ss.out.backlog.Load())) // it will never be sent
}

// rejectionError ends a connection after sending an error to the peer.
type rejectionError struct {
	kind      api.Kind
	request   uint64
	rejection *api.Error
}

func (e *rejectionError) Error() string { return e.rejection.Message }

func (ss *session) read() error {
	var f Frame
	if ss.tooMany {
		return &rejectionError{rejection: api.Refuse(api.CodeTooManyConns, "this node has reached its limit of %d connections (try another node, or close some)", ss.server.o.MaxConns)}
	}
	if err := ss.next(&f); err != nil {
		return err
	}
	if err := ss.hello(&f); err != nil {
		return err
	}
	ss.in.max = ss.server.o.MaxFrame
	if ss.server.o.Stranger != nil && !ss.info.Peer {
		ss.in.needsLogin = func() bool { return ss.server.o.Stranger(&ss.info) }
	}
	if !ss.info.Peer {
		ss.in.reserve = ss.reserve
		ss.in.slow = ss.sendKeepAlive
	}
	defer ss.unreserve()
	ss.greeted.Store(true)
	for {
		if !ss.in.buffered() {
			if err := ss.waitForCapacity(); err != nil {
				return err
			}
		}
		if err := ss.next(&f); err != nil {
			return err
		}
		if err := ss.handleFrame(&f); err != nil {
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
			return &rejectionError{request: bad.Request, rejection: &api.Error{Code: bad.Code, Message: bad.Error()}}
		}
		return err
	}
	if f.Flags != 0 {
		return &rejectionError{f.Kind, f.Request, api.Refuse(api.CodeBadRequest, "frame: flags 0x%02x on a request, they are for answers", f.Flags)}
	}
	if f.Request == 0 {
		return &rejectionError{f.Kind, 0, api.Refuse(api.CodeBadRequest, "frame: request ID 0 stands for the connection, requests begin at 1")}
	}
	return nil
}

// hello responds to the first frame.
func (ss *session) hello(f *Frame) error {
	o := &ss.server.o
	var body []byte
	var rejection *api.Error
	switch {
	case f.Kind == api.KindHello && o.Hello != nil:
		body, rejection = ss.clientHello(f.Body)
	case f.Kind == api.KindPeerHello && o.PeerHello != nil:
		ss.info.Peer = true
		body, rejection = o.PeerHello(&ss.info, f.Body)
	case f.Kind == api.KindPeerHello:
		rejection = api.Refuse(api.CodeUnsupported, "hello: this port is for clients, nodes have one of their own (see --peer-addr)")
	case f.Kind == api.KindHello:
		rejection = api.Refuse(api.CodeUnsupported, "hello: this port is for nodes, clients have one of their own (see --client-addr)")
	default:
		rejection = api.Refuse(api.CodeBadRequest, "hello: the first frame is of kind %s, it must be a hello", f.Kind)
	}
	if rejection != nil {
		return &rejectionError{f.Kind, f.Request, rejection}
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
	offered := ss.server.protocolChanges.Load()
	reply, rejection := o.Hello(&ss.info, hello)
	if rejection != nil {
		return nil, rejection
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
	if ss.older.Store(reply.Version < newest); reply.Version < newest && ss.server.protocolChanges.Load() != offered {
		return nil, api.Refuse(api.CodeUnavailable, "hello: the server begins to speak a newer protocol (connect again)")
	}
	set(&reply.MaxFrame, o.MaxFrame)
	set(&reply.MaxDocument, api.DefaultDocumentSize)
	set(&reply.MaxInFlight, o.MaxInFlight)
	reply.Traces = true
	return reply.AppendTo(nil), nil
}

// handleFrame starts a request, or responds itself to one that needs no handler.
func (ss *session) handleFrame(f *Frame) error {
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
		return &rejectionError{
			f.Kind, f.Request, api.Refuse(api.CodeBadRequest, "hello: a second one on one connection"),
		}
	case !f.Kind.Known():
		return ss.rejectRequest(f, api.Refuse(api.CodeUnsupported, "request: kind %d is not known to this server (is it older than the client?)", f.Kind))
	case f.Kind.Peer() && !ss.info.Peer:
		return ss.rejectRequest(f, api.Refuse(api.CodeUnsupported, "request: kind %s is for nodes only", f.Kind))
	}
	// Count the request before checking draining. Either Drain then sees the request, or the request sees Drain.
	ss.bytes.Add(int64(len(f.Body)))
	ss.server.began(len(f.Body))
	if ss.server.draining.Load() {
		ss.finished(len(f.Body))
		return ss.rejectRequest(f,
			api.Refuse(api.CodeShuttingDown, "this node is shutting down (retry on another node)"))
	}
	if ss.server.inFlight.Load() > int64(ss.server.o.MaxRequests) {
		ss.finished(len(f.Body))
		return ss.rejectRequest(f, api.Refuse(api.CodeOverloaded, "this node has reached its limit of %d concurrent requests (retry, or use another node)", ss.server.o.MaxRequests))
	}
	r := &inFlight{session: ss}
	r.request = Request{Kind: f.Kind, ID: f.Request, Body: f.Body, Conn: &ss.info}
	r.responder.r = r
	r.capture = ss.server.startCapture(f, &ss.info)
	if ss.server.o.Trace != nil {
		r.ctx.span = ss.server.o.Trace(f, &ss.info)
	}
	if f.Timeout != 0 || ss.server.o.Observe != nil {
		now := time.Now()
		if f.Timeout != 0 {
			r.ctx.deadline = now.Add(time.Duration(f.Timeout) * time.Millisecond)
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
		return &rejectionError{f.Kind, 0, api.Refuse(api.CodeBadRequest, "request: ID %d is of a request that is still open", f.Request)}
	}
	if len(ss.open) >= ss.server.o.MaxInFlight {
		ss.mu.Unlock()
		ss.finished(len(f.Body))
		return ss.rejectRequest(f, api.Refuse(api.CodeTooManyRequests, "request: %d are open on this connection, which is the limit (wait for answers)", ss.server.o.MaxInFlight))
	}
	ss.open[f.Request] = r
	ss.serving.Add(1)
	if f.Timeout != 0 {
		ss.armLocked(r.ctx.deadline)
	}
	unread := ss.out.full() != nil
	now := ss.info.Peer || ss.admission.admit(r, unread)
	if !now {
		ss.startAdmitterLocked()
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
		how = s.starter.StartWire(&r.ctx, &r.request, &r.responder)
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
func (ss *session) rejectRequest(f *Frame, rejection *api.Error) error {
	if ss.server.o.Observe != nil {
		ss.server.o.Observe(Observation{Kind: f.Kind, Code: rejection.Code, Peer: ss.info.Peer, Client: ss.info.Hello.Client, BytesIn: len(f.Body)})
	}
	_, err := ss.out.send(&Frame{Kind: f.Kind, Flags: FlagResponse | FlagError, Request: f.Request, Body: rejection.AppendTo(nil)})
	return err
}

// serve runs the handler, and makes sure that the request gets a response.
func (ss *session) serve(r *inFlight) {
	s := ss.server
	s.o.Handler.ServeWire(&r.ctx, &r.request, &r.responder)
	if !r.responder.responded {
		rejection := api.Refuse(api.CodeInternal, "request: kind %s got no answer from its handler", r.request.Kind)
		if r.ctx.Err() != nil {
			rejection = api.Refuse(api.CodeOutcomeUnknown, "request: timed out or canceled before a response (retry with the same request ID)")
		}
		_ = r.responder.Fail(rejection)
	}
	ss.complete(r)
}

// complete releases a request that has its final response.
func (ss *session) complete(r *inFlight) {
	s := ss.server
	r.ctx.end(context.Canceled)
	ss.finished(len(r.request.Body))
	if r.capture != nil {
		r.capture.end()
	}
	if r.ctx.span != nil {
		r.ctx.span.End(spanError(r.responder.code))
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
func (ss *session) queueResponse(r *inFlight, f *outgoing, last bool) (writable <-chan struct{}, err error) {
	if writable := ss.out.full(); writable != nil {
		return writable, nil
	}
	if last {
		ss.mu.Lock()
		delete(ss.open, r.request.ID)
		ss.mu.Unlock()
	}
	if f.capture = r.capture; f.capture != nil {
		f.capture.Code = r.responder.code
	}
	writable, err = ss.offer(f)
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
	case writable != nil && !last:
	case writable != nil:
		ss.mu.Lock()
		ss.open[r.request.ID] = r // the frame was not queued
		ss.mu.Unlock()
	default:
		r.largest = max(r.largest, f.size)
		if last {
			ss.admitWaiting(r)
		}
	}
	return writable, nil
}

func (ss *session) responseReady(r *inFlight) {
	ss.mu.Lock()
	ss.admission.responseReady(r)
	ss.mu.Unlock()
}

// admitWaiting releases r's admission charge, and starts the queued requests that now fit. Call it once r's final
// response is queued.
func (ss *session) admitWaiting(r *inFlight) {
	ss.mu.Lock()
	ss.admission.ended(r)
	for len(ss.admission.waiting) > 0 && ss.out.full() == nil {
		next := ss.admission.next()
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
func (ss *session) startAdmitterLocked() {
	if ss.admitting || ss.err != nil {
		return
	}
	ss.admitting = true
	ss.bg.Go(func() {
		rounds := time.NewTicker(admissionRound)
		defer rounds.Stop()
		for {
			for writable := ss.out.full(); writable != nil; writable = ss.out.full() {
				<-writable // closed also when the connection fails
			}
			ss.mu.Lock()
			next := ss.admission.next()
			if next == nil && len(ss.admission.waiting) == 0 {
				ss.admitting = false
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
				ss.admission.age(ss.open)
				ss.mu.Unlock()
			case <-ss.gone:
			}
		}
	})
}

// minBlockedBytes is how many bytes of responses may wait on any connection. A response of at most smallResponseBytes
// is never discarded.
const (
	minBlockedBytes    = 1 << 20
	smallResponseBytes = 4 << 10
)

// chargeBlocked counts the bytes of a response that waits for the outbox; a negative number releases them. It counts
// nothing and returns false if too many bytes wait already.
func (ss *session) chargeBlocked(bytes int) bool {
	s := ss.server
	mine, all := ss.blockedBytes.Add(int64(bytes)), s.responses.bytes.Add(int64(bytes))
	if bytes <= smallResponseBytes || ss.info.Peer {
		return true
	}
	if mine <= minBlockedBytes || mine <= s.o.MaxConnAnswerBytes && all <= s.o.MaxAnswerBytes {
		return true
	}
	ss.blockedBytes.Add(-int64(bytes))
	s.responses.bytes.Add(-int64(bytes))
	return false
}

// rejectNow sends an error for a request, regardless of the limits.
func (ss *session) rejectNow(r *inFlight, rejection *api.Error) {
	ss.mu.Lock()
	delete(ss.open, r.request.ID)
	ss.mu.Unlock()
	// A failed connection needs no response.
	_, _ = ss.out.send(&Frame{Kind: r.request.Kind, Flags: FlagResponse | FlagError, Request: r.request.ID, Body: rejection.AppendTo(nil)})
	ss.admitWaiting(r)
}

// responseLimit returns the largest frame that the peer accepts. Nodes have their own limit, and every client accepts
// the protocol's.
func (ss *session) responseLimit() int {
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
		r.ctx.end(context.Canceled)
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
		r.ctx.end(context.Canceled)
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
		d := r.ctx.deadline
		switch {
		case d.IsZero() || r.ctx.Err() != nil:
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
		r.ctx.end(context.DeadlineExceeded)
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
	waiting := ss.admission.waiting
	ss.admission.waiting = nil
	close(ss.gone)
	ss.mu.Unlock()
	_ = ss.nc.Close() // the connection has already failed
	ss.out.fail(err)
	for _, r := range ss.requests() {
		if !ss.finishes(r) {
			r.ctx.end(context.Canceled)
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
func (ss *session) rejectConn(e *rejectionError) {
	f := Frame{Kind: e.kind, Flags: FlagResponse | FlagError, Request: e.request, Body: e.rejection.AppendTo(nil)}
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
type connProgress struct {
	frames       uint64 // frames read when the present one began
	received     uint64
	frameSince   time.Time // zero: between frames
	receiveSince time.Time

	loggedIn bool // the client has logged in, or need not

	written    uint64
	mark       uint64    // end of what was queued at markSince
	markSince  time.Time // zero: nothing was queued
	writeSince time.Time
}

// stalled reports whether the peer should be dropped. Only the watchdog calls it.
func (ss *session) stalled(now time.Time, writeTimeout time.Duration) bool {
	o := &ss.server.o
	w := &ss.progress
	if !ss.greeted.Load() {
		return now.Sub(ss.began) > o.HelloTimeout
	}
	if w.loggedIn = w.loggedIn || o.Stranger == nil || ss.info.Peer || !o.Stranger(&ss.info); !w.loggedIn && now.Sub(ss.began) > o.LoginTimeout {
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
	return now.Sub(w.writeSince) > writeTimeout || now.Sub(w.markSince) > o.FrameTimeout
}
