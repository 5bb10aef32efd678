package httpapi

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/protocol/web"
)

// ParseOrigins reads a list of web origins that commas separate.
func ParseOrigins(list string) ([]string, error) {
	var origins []string
	for origin := range strings.SplitSeq(list, ",") {
		origin = strings.ToLower(strings.TrimSpace(origin))
		if origin == "" {
			continue
		}
		u, err := url.Parse(origin)
		if origin != "*" && (err != nil || u.Host == "" || origin != u.Scheme+"://"+u.Host || strings.Contains(origin, "*")) {
			return nil, fmt.Errorf("%q is not an origin: want SCHEME://HOST[:PORT] without a path, or *", origin)
		}
		origins = append(origins, origin)
	}
	return origins, nil
}

// checkOrigin denies what a page of another origin sends, unless that origin is configured. It treats all
// methods alike, because a GET may open a WebSocket.
func (c *call) checkOrigin() error {
	if c.server.origin.Check(&http.Request{Method: http.MethodPost, Host: c.r.Host, URL: c.r.URL, Header: c.r.Header}) == nil {
		return nil
	}
	origin, allowed := c.r.Header.Get("Origin"), c.server.o.Origins
	if origin == "" || !slices.Contains(allowed, origin) && !slices.Contains(allowed, "*") {
		if c.r.Method == http.MethodGet && c.r.URL.Path == Prefix+"native" {
			// A browser hides why a WebSocket failed, so the SDK fetches this denial.
			c.w.Header().Set("Access-Control-Allow-Origin", "*")
		}
		return api.Refuse(api.CodeNotAllowed, "cross-origin request denied (allow the page's origin with --http-origins)")
	}
	c.crossOrigin = true
	h := c.w.Header()
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "*")
	h.Set("Vary", "Origin")
	return nil
}

// otherMethod responds to a method without a route: a CORS preflight, or a mistake.
func (c *call) otherMethod(allowed string) error {
	h := c.w.Header()
	h.Set("Allow", allowed)
	if c.r.Method != http.MethodOptions || !c.crossOrigin {
		return withStatus(http.StatusMethodNotAllowed, api.Refuse(api.CodeUnsupported, "this path supports only %s", allowed))
	}
	h.Set("Access-Control-Allow-Methods", allowed)
	h.Set("Access-Control-Allow-Headers", "Authorization, *") // the wildcard does not cover Authorization
	h.Set("Access-Control-Max-Age", "7200")
	c.status = http.StatusNoContent
	c.send("", nil)
	return nil
}

// checkHost protects a cluster without users against DNS rebinding.
func (c *call) checkHost() error {
	if len(c.server.o.Engine.Opts.Placement.View().Users) > 0 {
		return nil
	}
	return web.CheckHost(c.r, c.server.o.KnownHost)
}

// login is the result of authenticating a request.
type login struct {
	authorization string // the header that was verified
	session       *engine.Session
}

// connection is what the requests of one connection share.
type connection struct {
	net.Conn
	login atomic.Pointer[login]
}

type connectionKey struct{}

// ConnContext lets the requests of a connection share a login, so that a password or a token is verified
// once. Every request still checks that the login has not ended.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, &connection{Conn: c})
}

// hasCredentials reports whether the Authorization header has a token or a password.
func (c *call) hasCredentials() bool {
	_, _, password := c.r.BasicAuth()
	_, bearer := web.BearerToken(c.r)
	return password || bearer
}

// checkCookie ends a stream whose browser session has expired or logged out. The principal knows of neither.
func (c *call) checkCookie() *api.Error {
	if c.hasCredentials() {
		return nil
	}
	if caller, err := c.server.o.Gate.Caller(c.r); err != nil || !caller.Open && caller.User == "" {
		return api.Refuse(api.CodeNotLoggedIn, "the session has ended (log in again)")
	}
	return nil
}

// authenticate sets the session. Its principal loses all permissions when the token expires, the key is
// revoked or the password changes.
func (c *call) authenticate() error {
	e := c.server.o.Engine
	authorization := c.r.Header.Get("Authorization")
	open := len(e.Opts.Placement.View().Users) == 0
	// A browser adds cookies, passwords and certificates by itself, also for the page of another origin.
	if _, bearer := web.BearerToken(c.r); c.crossOrigin && !open && !bearer {
		return api.Refuse(api.CodeNotLoggedIn, "authentication required: a cross-origin request needs a bearer token or an API key")
	}
	conn, _ := c.r.Context().Value(connectionKey{}).(*connection)
	if !open && !c.hasCredentials() { // a cookie may differ between requests
		conn = nil
	}
	if conn != nil {
		if l := conn.login.Load(); l != nil && l.authorization == authorization && !e.Auth.Stranger(l.session.Principal()) {
			c.session = l.session
			return nil
		}
	}
	caller, err := c.server.o.Gate.Caller(c.r)
	switch {
	case api.CodeOf(err).Retryable():
		return err
	case err != nil:
		return api.Refuse(api.CodeNotLoggedIn, "%v", err)
	case !caller.Open && caller.User == "":
		return api.Refuse(api.CodeNotLoggedIn, "authentication required: send an API key or a token as Authorization: Bearer …")
	}
	c.session = e.NewSession(auth.LoggedIn(caller.Identity(), "http", c.r.RemoteAddr))
	if conn != nil {
		conn.login.Store(&login{authorization, c.session})
	}
	return nil
}
