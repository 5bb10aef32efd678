package httpapi

import (
	"context"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/protocol/web"
)

// Prefix begins the path of every route.
const Prefix = "/v1/"

// Options configure a Server.
type Options struct {
	Engine *engine.Engine
	Gate   *web.Gate
	// Native serves the connections of /v1/native.
	Native *wire.Server
	// Connect returns a client for the user that a context names.
	Connect func(context.Context) (*client.DB, error)
	// Origins are the web origins whose pages may call the API, or "*" for all. Empty: only the node's own.
	Origins []string
	// KnownHost reports whether a host name is that of a node's HTTP port.
	KnownHost func(host string) bool
	// Version is the program's, for the OpenAPI document.
	Version string
	// Trace is called for every request but the streaming ones. Nil traces nothing.
	Trace router.BeginTrace
}

// Server is the handler of the API.
type Server struct {
	o       Options
	mux     *http.ServeMux
	origin  *http.CrossOriginProtection
	openAPI func() []byte

	closing context.Context // done when the node shuts down
	stop    context.CancelFunc

	aborted   context.Context // done when running writes must end
	abort     context.CancelFunc
	writing   atomic.Int64 // running writes
	finishing atomic.Bool  // FinishWrites was called

	requests sync.RWMutex // every request holds a read lock
	closed   bool         // guarded by requests
}

// New returns a server. It starts no goroutine.
func New(o Options) *Server {
	s := &Server{o: o, mux: http.NewServeMux(), origin: http.NewCrossOriginProtection()}
	s.closing, s.stop = context.WithCancel(context.Background())
	s.aborted, s.abort = context.WithCancel(context.Background())
	all := routes()
	s.openAPI = sync.OnceValue(func() []byte { return openAPIDocument(all, o.Version) })
	resources := map[string]resource{}
	for _, r := range all {
		if resources[r.path] == nil {
			resources[r.path] = resource{}
		}
		resources[r.path][r.method] = r
	}
	resources[Prefix] = nil
	for pattern, res := range resources {
		s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, res) })
	}
	return s
}

// FinishWrites rejects later writes, and waits until none runs, or for ctx.
func (s *Server) FinishWrites(ctx context.Context) error {
	s.finishing.Store(true)
	for s.writing.Load() > 0 {
		if !router.Pause(ctx, 5*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// Drain ends the streaming requests. Reads end with the http.Server.
func (s *Server) Drain() { s.stop() }

// Close cancels the writes, waits for all requests, and rejects later ones.
func (s *Server) Close() {
	s.stop()
	s.abort()
	s.requests.Lock()
	defer s.requests.Unlock()
	s.closed = true
}

var errShuttingDown = api.Refuse(api.CodeShuttingDown, "the node is shutting down")

// resource is the routes of one path, by method.
type resource map[string]*route

// ServeHTTP serves a request whose path begins with Prefix.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// ServeMux would redirect, and a client that follows would write another document.
	if p := r.URL.EscapedPath(); path.Clean(p) != strings.TrimSuffix(p, "/") {
		c := &call{server: s, w: w, r: r}
		c.fail(badRequest(`the path has an empty, "." or ".." segment (write the slashes of an ID as %%2F)`))
		return
	}
	s.mux.ServeHTTP(w, r)
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, res resource) {
	c := &call{server: s, w: w, r: r, status: http.StatusOK}
	defer c.release()
	err := s.o.Engine.Guard("the request", func() error { return s.dispatch(c, res) })
	switch {
	case err != nil && c.responding: // the client must not take a part for the whole
		panic(http.ErrAbortHandler)
	case err != nil:
		c.fail(err)
	}
}

func (s *Server) dispatch(c *call, res resource) error {
	s.requests.RLock()
	defer s.requests.RUnlock()
	if s.closed {
		return errShuttingDown
	}
	if err := c.checkOrigin(); err != nil {
		return err
	}
	if res == nil {
		return withStatus(http.StatusNotFound, api.Refuse(api.CodeUnsupported, "there is no such path (%sopenapi.json lists all)", Prefix))
	}
	route := res[c.r.Method]
	if get := res[http.MethodGet]; c.r.Method == http.MethodHead && get != nil && !get.streaming {
		route = get
	}
	if route == nil {
		return c.otherMethod(strings.Join(slices.Sorted(maps.Keys(res)), ", "))
	}
	if err := c.checkHost(); err != nil {
		return err
	}
	if !route.anonymous {
		if err := c.authenticate(); err != nil {
			return err
		}
		done, e := s.o.Engine.Auth.Admit(c.session.Principal())
		if e != nil {
			return e
		}
		defer done()
	}
	if route.streaming {
		return s.stream(c, route)
	}
	ctx, share := s.o.Engine.WithShare(c.r.Context())
	defer share.Release()
	c.r = c.r.WithContext(ctx)
	if s.o.Trace == nil {
		return route.serve(ctx, c)
	}
	return s.traced(c, route)
}

// traced serves a route within a span, if the request is sampled.
func (s *Server) traced(c *call, route *route) error {
	ctx, span := s.o.Trace(c.r.Context(), c.r.Header.Get("traceparent"), route.id, c.r.PathValue("collection"))
	failure := api.CodeInternal.String() // after a panic
	defer func() { span.End(failure) }()
	err := route.serve(ctx, c)
	failure = ""
	if err != nil {
		failure = router.CodeOf(err).String()
	}
	return err
}

// stream serves a route that may run until the client leaves or the server drains.
func (s *Server) stream(c *call, route *route) error {
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(s.closing, cancel)()
	if conn, ok := ctx.Value(connectionKey{}).(*connection); ok { // the handler may be waiting for a stalled client
		defer context.AfterFunc(s.closing, func() { _ = conn.SetDeadline(time.Now().Add(time.Second)) })()
	}
	return route.serve(ctx, c)
}

// write runs a write to its end, also if the client leaves.
func (s *Server) write(ctx context.Context, do func(context.Context) error) error {
	s.writing.Add(1) // before finishing is read: FinishWrites sees this write, or it sees FinishWrites
	defer s.writing.Add(-1)
	if s.finishing.Load() {
		return errShuttingDown
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(s.aborted, cancel)()
	return do(ctx)
}
