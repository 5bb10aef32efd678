package node

import (
	"context"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/protocol/httpapi"
	"github.com/impossibledb/idb/router/protocol/scim"
	"github.com/impossibledb/idb/router/protocol/web"
)

// httpServer serves /healthz (the process answers) and /readyz (it can do its
// part in the cluster, or one line that says why not) to everybody, and /metrics
// and /debug/pprof to who has the right. The rest is the API's and the dashboard's, which ask the
// gate at each request.
type httpServer struct {
	srv  *http.Server
	done chan struct{}
}

func serveHTTP(port *httpPort, rules TLS, reg prometheus.Gatherer, ready func() error, gate *web.Gate, v1, provisioning, dashboard http.Handler) *httpServer {
	mux := http.NewServeMux()
	for _, p := range pages(reg, ready, gate, provisioning) {
		if p.open {
			mux.Handle(p.pattern, p.serve)
		} else {
			mux.Handle(p.pattern, gate.Scraped(p.rights, p.serve))
		}
	}
	mux.Handle("/", dashboard)
	all := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, httpapi.Prefix) { // before mux, which redirects some paths
			v1.ServeHTTP(w, r)
		} else {
			mux.ServeHTTP(w, r)
		}
	})
	h := &httpServer{
		srv: &http.Server{
			Handler:           port.refuse(rules.admitHTTP(all)),
			ConnContext:       withConn,
			ReadHeaderTimeout: 5 * time.Second,
			ReadTimeout:       10 * time.Second,
			IdleTimeout:       time.Minute,
			MaxHeaderBytes:    16 << 10,
		},
		done: make(chan struct{}),
	}
	go func() {
		defer close(h.done)
		_ = h.srv.Serve(port) // ends with ErrServerClosed
	}()
	return h
}

// page is what the HTTP port serves under a pattern, and to whom.
type page struct {
	pattern string
	open    bool       // to everybody
	rights  api.Rights // else to who has one of them on the cluster
	serve   http.Handler
}

func pages(reg prometheus.Gatherer, ready func() error, gate *web.Gate, provisioning http.Handler) []page {
	say := func(check func() error, fine string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			if err := check(); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			_, _ = w.Write([]byte(fine + "\n"))
		}
	}
	return []page{
		{pattern: "/healthz", open: true, serve: say(func() error { return nil }, "ok")},
		{pattern: "/readyz", open: true, serve: say(ready, "ready")},
		{pattern: "POST /login", open: true, serve: http.HandlerFunc(gate.Login)},
		{pattern: "POST /logout", open: true, serve: http.HandlerFunc(gate.Logout)},
		{pattern: "GET /whoami", open: true, serve: http.HandlerFunc(gate.WhoAmI)},
		{pattern: "GET /login/oidc/{provider}", open: true, serve: http.HandlerFunc(gate.BeginLogin)},
		{pattern: "GET /login/oidc/{provider}/callback", open: true, serve: http.HandlerFunc(gate.FinishLogin)},
		{pattern: scim.Prefix, rights: api.RightProvision, serve: provisioning},
		{pattern: "/metrics", rights: api.RightMonitor | api.RightOperate, serve: promhttp.HandlerFor(reg, promhttp.HandlerOpts{})},
		{pattern: "/debug/pprof/", rights: api.RightOperate, serve: http.HandlerFunc(pprof.Index)},
		{pattern: "/debug/pprof/profile", rights: api.RightOperate, serve: http.HandlerFunc(pprof.Profile)},
		{pattern: "/debug/pprof/trace", rights: api.RightOperate, serve: http.HandlerFunc(pprof.Trace)},
		{pattern: "/debug/pprof/symbol", rights: api.RightOperate, serve: http.HandlerFunc(pprof.Symbol)},
	}
}

// scim serves the requests of identity providers, after the gate has admitted them.
func (n *Node) scim(gate *web.Gate) http.Handler {
	server := &scim.Server{Router: n.engine.Router, Origin: gate.Origin}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := auth.Via(r.Context(), "http", r.RemoteAddr)
		server.ServeHTTP(w, r.WithContext(n.engine.Auth.WithActor(ctx, auth.PrincipalOf(ctx), api.KindAccess)))
	})
}

// gate finds out who sends HTTP requests.
func (n *Node) gate() *web.Gate {
	shown := func(r *http.Request) (certs.Identity, bool) {
		c, _ := r.Context().Value(connKey{}).(net.Conn)
		return certs.Of(c)
	}
	return web.NewGate(web.Options{
		View: n.places.View, Logins: n.logins,
		Certified: func(r *http.Request) string {
			who, _ := shown(r)
			return who.Client
		},
		Encrypted: func(r *http.Request) bool {
			_, encrypted := shown(r)
			return encrypted
		},
		End: func(ctx context.Context, s placement.EndedSession) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			_, err := n.places.Propose(ctx, placement.Command{EndSession: &placement.EndSession{EndedSession: s, Now: uint64(n.clocks.agreed.Now().Unix())}})
			return err
		},
	})
}

func (h *httpServer) close(ctx context.Context) {
	if h.srv.Shutdown(ctx) != nil {
		_ = h.srv.Close()
	}
	<-h.done
}
