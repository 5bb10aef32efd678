package web

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
)

// Options of a Gate. All are needed.
type Options struct {
	View   func() *placement.View // the newest state of the cluster
	Logins *auth.Logins
	// Certified is whom the certificate of a request's connection names; empty: nobody.
	Certified func(*http.Request) string
	// Encrypted says whether a request came over an encrypted connection.
	Encrypted func(*http.Request) bool
	// End has the cluster remember that a session was ended.
	End func(context.Context, placement.EndedSession) error
}

// Gate stands before the pages of the HTTP port. While the cluster has no users, everybody gets in.
type Gate struct {
	o      Options
	origin *http.CrossOriginProtection
}

// NewGate makes one.
func NewGate(o Options) *Gate { return &Gate{o: o, origin: http.NewCrossOriginProtection()} }

// Caller is who sends a request.
type Caller struct {
	User string // empty: nobody has logged in
	Open bool   // the cluster has no users, and everybody may do everything

	view *placement.View
	user *placement.User
	who  auth.Identity
}

// As says in a context that something is done for the caller.
func (c Caller) As(ctx context.Context) context.Context { return auth.As(ctx, c.who) }

// Identity is the caller's login. It is empty if there is none.
func (c Caller) Identity() auth.Identity { return c.who }

// May says whether the caller has one of some rights on a collection; empty: on the cluster.
func (c Caller) May(rights api.Rights, collection string) bool {
	return c.Open || c.user != nil && c.view.Allowed(c.user, rights, collection)
}

// Caller finds out who sends a request. Its error is for people: a wrong password, for example.
func (g *Gate) Caller(r *http.Request) (Caller, error) {
	v := g.o.View()
	c := Caller{Open: len(v.Users) == 0, view: v}
	if c.Open {
		return c, nil
	}
	who, err := g.identify(r, v)
	if err != nil {
		return c, err
	}
	c.view = g.o.View() // the login may have waited, and used a newer state
	if c.user = who.In(c.view); c.user != nil {
		c.User, c.who = c.user.Name, *who
	}
	return c, nil
}

// identify reads what a request has to prove who sends it. What it names itself wins over the
// connection's certificate.
func (g *Gate) identify(r *http.Request, v *placement.View) (*auth.Identity, error) {
	if user, password, ok := r.BasicAuth(); ok {
		if err := g.confidential(r); err != nil {
			return nil, err
		}
		return g.o.Logins.Password(r.Context(), user, password, r.RemoteAddr)
	}
	if token, ok := BearerToken(r); ok {
		if err := g.confidential(r); err != nil {
			return nil, err
		}
		return g.o.Logins.Token(r.Context(), token, r.RemoteAddr, "http")
	}
	if who := g.openSession(r, v); who != nil {
		return who, nil
	}
	name := g.o.Certified(r)
	if _, ok := v.User(name); ok { // a certificate without a user only admits the connection
		g.o.Logins.Certificate(name, r.RemoteAddr, "http")
	}
	return &auth.Identity{User: name}, nil
}

// BearerToken returns the token in a request's Authorization header. The scheme ignores case (RFC 9110, section 11.1).
func BearerToken(r *http.Request) (token string, ok bool) {
	scheme, token, found := strings.Cut(r.Header.Get("Authorization"), " ")
	if !found || !strings.EqualFold(scheme, "Bearer") {
		return "", false
	}
	return strings.TrimSpace(token), true
}

// confidential refuses passwords and tokens that others on the network could read.
func (g *Gate) confidential(r *http.Request) error {
	if g.o.Encrypted(r) || local(r.RemoteAddr) {
		return nil
	}
	return errors.New("passwords and tokens are not accepted over an unencrypted connection (use HTTPS; create node certificates with idb cert)")
}

// local says that an address is this machine's own.
func local(addr string) bool {
	host := hostOf(addr)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return strings.Trim(addr, "[]")
}

// CheckHost denies a request for a host name that neither this machine nor the cluster has. Another site
// may have pointed its own name at this node (DNS rebinding). A request with a login needs no such check,
// because a browser binds the login to the name.
func CheckHost(r *http.Request, known func(host string) bool) error {
	host := hostOf(r.Host)
	if net.ParseIP(host) != nil || host == "localhost" || strings.HasSuffix(host, ".localhost") || known(host) {
		return nil
	}
	return api.Refuse(api.CodeNotAllowed, "unknown host name %q (use the node's IP address, set the name with --advertise-http-addr, or create a user)", host)
}

// Need serves next to callers that have one of some rights on the cluster. With no rights, every
// user gets in, and next asks Caller.May. The request's context names the user.
//
// Requests that change something are refused if another site's page sends them. So are all while
// the cluster has no users, if a page sends them that got a name of its own for this machine.
func (g *Gate) Need(rights api.Rights, next http.Handler) http.Handler {
	return g.need(rights, next, true)
}

// Scraped is Need for what machines read, under any name that the node may have.
func (g *Gate) Scraped(rights api.Rights, next http.Handler) http.Handler {
	return g.need(rights, next, false)
}

func (g *Gate) need(rights api.Rights, next http.Handler, own bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := g.origin.Check(r); err != nil {
			http.Error(w, "cross-origin request denied (open the dashboard at this node's address)", http.StatusForbidden)
			return
		}
		c, err := g.Caller(r)
		switch {
		case err != nil:
			challenge(w, r, err.Error())
			return
		case c.Open && own && local(r.RemoteAddr) && !local(r.Host):
			http.Error(w, "while the cluster has no users, local requests must use the host localhost or 127.0.0.1 (create a user with idb user create)", http.StatusForbidden)
			return
		case !c.Open && c.User == "":
			challenge(w, r, "authentication required: log in as a user")
			return
		case rights != 0 && !c.May(rights, ""):
			g.o.Logins.Denied(c.User, r.RemoteAddr, "http", audit.Record{Action: audit.Clean(r.Method, 16) + " " + r.Pattern, Code: api.CodeNotAllowed, Detail: rights.String()})
			http.Error(w, auth.Denial(c.User, rights, "").Message, http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r.WithContext(c.As(r.Context())))
	})
}

// challenge asks for a login. A browser asks its user for a password itself only where a whole page
// was wanted: pages have a form for it.
func challenge(w http.ResponseWriter, r *http.Request, why string) {
	if mode := r.Header.Get("Sec-Fetch-Mode"); mode == "" || mode == "navigate" {
		w.Header().Set("WWW-Authenticate", `Basic realm="idb", charset="UTF-8"`)
	}
	http.Error(w, why, http.StatusUnauthorized)
}
