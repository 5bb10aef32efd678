package wire

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/workers"
)

// Logger is the subset of hclog.Logger that the server uses.
type Logger interface {
	Debug(event string, facts ...any)
	Warn(event string, facts ...any)
}

type noLogger struct{}

func (noLogger) Debug(string, ...any) {}
func (noLogger) Warn(string, ...any)  {}

// ServerOptions are the settings of a server.
type ServerOptions struct {
	// Handler serves every request except hellos and pings.
	Handler Handler
	// Hello accepts or rejects a client whose magic and protocol version are valid. Version in its reply is the
	// newest protocol that may be chosen. The server fills in an empty version and empty limits. If Hello is nil,
	// clients are rejected.
	Hello func(*ConnInfo, *api.Hello) (api.HelloReply, *api.Error)
	// PeerHello accepts or rejects another node by the body of its api.KindPeerHello, and returns the body of the
	// response. If it is nil, this is not a peer port, and peer requests are rejected.
	PeerHello func(*ConnInfo, []byte) ([]byte, *api.Error)
	// Stranger reports whether a connection's client has yet to log in. Such a client may send only small frames, and
	// is dropped after LoginTimeout. If it is nil, no login is required. It must not block: new connections wait for it.
	Stranger func(*ConnInfo) bool
	Logger   Logger

	// MaxConns limits the connections; further ones are rejected with TooManyConns. Zero means 4096.
	MaxConns int
	// MaxRefused is how many connections beyond MaxConns are kept for up to a second to receive that error. Further
	// ones are closed without it. Zero means an eighth of MaxConns, plus 16.
	MaxRefused int
	// MaxInFlight limits the requests in flight on one connection; further ones are rejected with TooManyRequests.
	// Zero means api.MaxInFlight.
	MaxInFlight int
	// MaxRequests limits the requests in flight on all connections; further ones are rejected with Overloaded. Zero
	// means 65536.
	MaxRequests int
	// MaxFrame is the largest frame accepted, in bytes. Zero means api.MaxFrameBytes.
	MaxFrame int
	// MaxQueued is how many bytes of responses a connection queues for a slow client before its handlers and its
	// reader block. Zero means 512 KiB.
	MaxQueued int
	// MaxConnBytes limits the request bodies in flight on one connection. Above it, no frames are read from the
	// connection. Zero means 32 MiB.
	MaxConnBytes int64
	// MaxRequestBytes limits those of all connections. Above it, no frames are read from connections with more than
	// 256 KiB in flight, and no client frame above that size is read. Zero means 256 MiB.
	MaxRequestBytes int64
	// MaxConnAnswerBytes limits the finished responses of one connection that wait beyond MaxQueued. Further ones are
	// discarded. Too little hurts clients that request much at once. Zero means 32 MiB.
	MaxConnAnswerBytes int64
	// MaxAnswerBytes limits the responses that wait on all connections. Zero means 64 MiB.
	//   - Above half of it, a client that does not read is dropped after one second instead of StallTimeout.
	//   - Above all of it, connections queue 64 KiB instead of MaxQueued, and those with more than 1 MiB waiting
	//     beyond that have further responses discarded.
	//   - Above four times as much in the buffers, a response larger than 64 KiB waits in the same way.
	MaxAnswerBytes int64

	// HelloTimeout is how long a new connection may take to send its hello. Zero means 5s.
	HelloTimeout time.Duration
	// LoginTimeout is how long a client may take to log in. Zero means 30s.
	LoginTimeout time.Duration
	// StallTimeout is how long a peer may make no progress in sending or reading a frame before it is dropped. Zero
	// means 10s.
	StallTimeout time.Duration
	// FrameTimeout is how long a peer may take to send one frame, or to read all that was queued when it fell behind.
	// Too short drops peers on slow links; too long lets very slow ones hold memory. Zero means 60s.
	FrameTimeout time.Duration

	// Trace begins a span for a request, as a child of the client's span if there is one. It returns nil for a
	// request that is not traced. If Trace is nil, no request is.
	Trace func(f *Frame, conn *ConnInfo) *trace.Span
	// Observe is called for every completed request. If it is nil, no time is measured.
	Observe func(Observation)
}

// Observation describes one completed request.
type Observation struct {
	Kind     api.Kind
	Code     api.Code
	Peer     bool
	Client   string        // the name in the client's hello
	Took     time.Duration // in the handler
	BytesIn  int           // of the request's body
	BytesOut int           // of the response's bodies
}

func (o ServerOptions) withDefaults() ServerOptions {
	set := func(v *int, d int) {
		if *v <= 0 {
			*v = d
		}
	}
	set(&o.MaxConns, 4096)
	set(&o.MaxRefused, o.MaxConns/8+16)
	set(&o.MaxInFlight, api.MaxInFlight)
	set(&o.MaxRequests, 1<<16)
	set(&o.MaxFrame, api.MaxFrameBytes)
	set(&o.MaxQueued, 512<<10)
	if o.MaxConnBytes <= 0 {
		o.MaxConnBytes = 32 << 20
	}
	if o.MaxRequestBytes <= 0 {
		o.MaxRequestBytes = 256 << 20
	}
	if o.MaxConnAnswerBytes <= 0 {
		o.MaxConnAnswerBytes = 32 << 20
	}
	if o.MaxAnswerBytes <= 0 {
		o.MaxAnswerBytes = 64 << 20
	}
	if o.HelloTimeout <= 0 {
		o.HelloTimeout = 5 * time.Second
	}
	if o.LoginTimeout <= 0 {
		o.LoginTimeout = 30 * time.Second
	}
	if o.StallTimeout <= 0 {
		o.StallTimeout = 10 * time.Second
	}
	if o.FrameTimeout <= 0 {
		o.FrameTimeout = 60 * time.Second
	}
	if o.Logger == nil {
		o.Logger = noLogger{}
	}
	return o
}

// Server serves connections. Each has a reading and a writing goroutine, and requests run in a shared pool of
// goroutines. One watchdog goroutine checks all connections for stalled peers, so that a request touches no timer.
//
// Life of a server: NewServer; Serve on one or more listeners, or ServeConn; Drain and FinishWrites to complete the
// requests in flight; Close.
type Server struct {
	o        ServerOptions
	starter  Starter  // the handler, if it is one
	ender    Ender    // the handler, if it is one
	finisher Finisher // the handler, if it is one
	workers  *workers.Pool[task]

	requestBytes    atomic.Int64  // bodies in flight
	turn            chan struct{} // holds a token while no large frame waits for requestBytes to fall
	responses       sendBudget    // bytes of responses that wait for their clients
	inFlight        atomic.Int64  // requests in flight
	accepted        atomic.Uint64 // connections ever
	dropped         atomic.Uint64 // connections that the server ended
	rejected        atomic.Uint64 // connections beyond MaxConns
	protocolChanges atomic.Uint64 // how often Hello's choice has changed
	recording       atomic.Pointer[recording]

	listeners Listeners

	mu       sync.Mutex
	sessions map[*session]struct{}
	closed   bool
	draining atomic.Bool
	drained  chan struct{} // closed when the last request ends; nil without a waiter

	stop chan struct{}
	bg   sync.WaitGroup // sessions and the watchdog
}

// NewServer makes a server. It must be closed.
func NewServer(o ServerOptions) *Server {
	o = o.withDefaults()
	s := &Server{
		o:         o,
		responses: sendBudget{max: o.MaxAnswerBytes},
		sessions:  make(map[*session]struct{}),
		stop:      make(chan struct{}),
		turn:      make(chan struct{}, 1),
		workers:   workers.New(task.do),
	}
	s.turn <- struct{}{}
	s.starter, _ = o.Handler.(Starter)
	s.ender, _ = o.Handler.(Ender)
	s.finisher, _ = o.Handler.(Finisher)
	s.bg.Go(s.watch)
	return s
}

// ErrServerClosed is returned by Serve and ServeConn after Close or Drain.
var ErrServerClosed = errors.New("wire: server closed")

// Serve accepts connections until the server is closed or drained, when it
// returns nil, or until the listener fails. It closes the listener.
func (s *Server) Serve(l net.Listener) error {
	return s.listeners.Serve(l, s.o.Logger, func(nc net.Conn) { s.start(nc) })
}

// ServeConn serves one connection and returns when it has ended.
func (s *Server) ServeConn(nc net.Conn) error {
	ended := s.start(nc)
	if ended == nil {
		return ErrServerClosed
	}
	<-ended
	return nil
}

// start begins a session. It returns nil if the server closes the connection instead.
func (s *Server) start(nc net.Conn) (ended <-chan struct{}) {
	ss := newSession(s, nc)
	s.mu.Lock()
	if s.closed || s.draining.Load() {
		s.mu.Unlock()
		_ = nc.Close()
		return nil
	}
	// A connection over the limit gets a short session to receive the error, unless there are MaxRefused of those.
	ss.tooMany = len(s.sessions) >= s.o.MaxConns
	if ss.tooMany {
		s.rejected.Add(1)
	}
	if len(s.sessions) >= s.o.MaxConns+s.o.MaxRefused {
		s.mu.Unlock()
		_ = nc.Close()
		return nil
	}
	s.sessions[ss] = struct{}{}
	s.accepted.Add(1)
	s.bg.Add(1)
	s.mu.Unlock()
	go func() {
		defer s.bg.Done()
		ss.run()
		s.mu.Lock()
		delete(s.sessions, ss)
		s.mu.Unlock()
		close(ss.ended)
	}()
	return ss.ended
}

// Drain stops accepting connections, and rejects new requests with ShuttingDown. It waits until the requests in
// flight have their responses, or until ctx ends.
func (s *Server) Drain(ctx context.Context) error {
	s.mu.Lock()
	s.draining.Store(true)
	s.mu.Unlock()
	s.listeners.Close()
	for {
		s.mu.Lock()
		if s.inFlight.Load() == 0 {
			s.mu.Unlock()
			break
		}
		if s.drained == nil {
			s.drained = make(chan struct{})
		}
		quiet := s.drained
		s.mu.Unlock()
		select {
		case <-quiet:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	// Wait until the queued responses are written.
	for _, ss := range s.open() {
		drained := ss.out.drained()
		if drained == nil {
			continue
		}
		select {
		case <-drained:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// finishPoll is how often FinishWrites checks for running writes.
const finishPoll = 20 * time.Millisecond

// FinishWrites waits until no write of a Finisher is in flight, or until ctx ends. Call it after Drain.
func (s *Server) FinishWrites(ctx context.Context) error {
	poll := time.NewTicker(finishPoll)
	defer poll.Stop()
	for _, ss := range s.open() {
		for _, r := range ss.requests() {
			if !ss.finishes(r) {
				continue
			}
			for ss.isOpen(r) {
				select {
				case <-poll.C:
				case <-ctx.Done():
					return ctx.Err()
				}
			}
		}
	}
	return nil
}

// Dismiss ends the connections so that every client knows the outcome of its requests. It cancels the requests in
// flight and waits for their responses. Then it sends ShuttingDown with request ID 0, which means that no request
// without a response was started. It returns when the clients have closed their connections, or when ctx ends. Call
// it between Drain and Close.
//
// After Close alone, a client cannot know the outcome of the requests that were in flight.
func (s *Server) Dismiss(ctx context.Context) error {
	for _, ss := range s.open() {
		ss.cancelAll()
	}
	if err := s.Drain(ctx); err != nil {
		return err
	}
	last := api.Refuse(api.CodeShuttingDown, "this node is shutting down, and has responded to every request that it began (use another node)").AppendTo(nil)
	notified := slices.DeleteFunc(s.open(), func(ss *session) bool { return !ss.greeted.Load() })
	for _, ss := range notified {
		_, _ = ss.out.send(&Frame{Flags: FlagResponse | FlagError, Body: last}) // a failure ends the session
	}
	// Closing a socket with unread requests would reset it, and the client could miss the frame.
	for _, ss := range notified {
		select {
		case <-ss.gone:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Clients lists the open connections of clients that have completed their hello.
func (s *Server) Clients() (all []*ConnInfo) {
	for _, ss := range s.open() {
		if ss.greeted.Load() && !ss.info.Peer {
			all = append(all, &ss.info)
		}
	}
	return all
}

// open lists the sessions.
func (s *Server) open() []*session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.sessions))
}

// Renegotiate ends the connections for which Hello chose an older protocol than both sides know. Their clients
// reconnect, and retry the requests that were in flight. Call it when Hello begins to choose a newer protocol.
func (s *Server) Renegotiate() {
	s.protocolChanges.Add(1)
	for _, ss := range s.open() {
		if ss.older.Load() {
			ss.end(errNewProtocol)
		}
	}
}

// Close ends every connection, cancels the requests in flight, and waits for their handlers and for every goroutine
// of the server.
func (s *Server) Close() error {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.stop)
	}
	s.mu.Unlock()
	s.listeners.Close()
	for _, ss := range s.open() {
		ss.end(errServerStops)
		ss.cancelAll()
	}
	s.bg.Wait()
	s.workers.Close()
	return nil
}

// ServerStats has a server's counters.
type ServerStats struct {
	Conns        int
	Accepted     uint64 // connections ever
	Dropped      uint64 // connections that violated the protocol or stalled
	Refused      uint64 // connections beyond the limit
	MaxConns     int    // the limit
	InFlight     int64  // requests in flight
	RequestBytes int64  // their bodies
	AnswerBytes  int64  // responses that wait for their clients
}

// Stats returns the server's counters.
func (s *Server) Stats() ServerStats {
	st := ServerStats{
		Accepted:     s.accepted.Load(),
		Dropped:      s.dropped.Load(),
		Refused:      s.rejected.Load(),
		MaxConns:     s.o.MaxConns,
		InFlight:     s.inFlight.Load(),
		RequestBytes: s.requestBytes.Load(),
		AnswerBytes:  s.responses.bytes.Load(),
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	st.Conns = len(s.sessions)
	return st
}

// watch is the watchdog. It checks every connection a few times per timeout.
func (s *Server) watch() {
	period := min(s.o.HelloTimeout, s.o.StallTimeout, 4*time.Second) / 4
	ticks := time.NewTicker(max(period, time.Millisecond))
	defer ticks.Stop()
	for {
		select {
		case <-s.stop:
			return
		case now := <-ticks.C:
			s.dropStalled(now)
		}
	}
}

func (s *Server) dropStalled(now time.Time) {
	writeTimeout := s.o.StallTimeout
	if s.responses.bytes.Load() > s.o.MaxAnswerBytes/2 {
		writeTimeout = min(writeTimeout, time.Second)
	}
	s.mu.Lock()
	var stalled []*session
	for ss := range s.sessions {
		if ss.stalled(now, writeTimeout) {
			stalled = append(stalled, ss)
		}
	}
	s.mu.Unlock()
	for _, ss := range stalled {
		ss.drop(errStalled)
	}
}

var (
	errStalled     = errors.New("the peer stands still")
	errServerStops = errors.New("the server stops")
	errNewProtocol = errors.New("the client may speak a newer protocol now")
)

// began and finished count a request.
func (s *Server) began(bytes int) {
	s.inFlight.Add(1)
	s.requestBytes.Add(int64(bytes))
}

func (s *Server) finished(bytes int) {
	s.requestBytes.Add(-int64(bytes))
	if s.inFlight.Add(-1) != 0 || !s.draining.Load() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.drained != nil {
		close(s.drained)
		s.drained = nil
	}
}

// task is a request to serve, or a function to run.
type task struct {
	r *inFlight
	f func()
}

func (t task) do() {
	if t.f != nil {
		t.f()
	} else {
		t.r.session.serve(t.r)
	}
}
