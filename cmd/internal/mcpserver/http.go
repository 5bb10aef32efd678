package mcpserver

import (
	"crypto/subtle"
	"net/http"
	"net/url"
	"strings"

	"github.com/modelcontextprotocol/go-sdk/mcp"
)

// Path is where Handler serves the protocol.
const Path = "/mcp"

// Handler serves streamable HTTP, without sessions. Every caller acts as the server's user, so callers must
// send the bearer token. Only a handler on a loopback address may have none (an empty token).
func Handler(s *mcp.Server, token string) http.Handler {
	protocol := mcp.NewStreamableHTTPHandler(func(*http.Request) *mcp.Server { return s }, &mcp.StreamableHTTPOptions{
		Stateless: true, PropagateRequestCancellation: true,
		// The SDK rejects other host names than localhost (DNS rebinding). With a token, a proxy may use its own.
		DisableLocalhostProtection: token != "",
	})
	mux := http.NewServeMux()
	mux.HandleFunc(Path, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case crossOrigin(r):
			http.Error(w, "cross-origin request denied", http.StatusForbidden)
		case token == "" && r.Header.Get("Forwarded")+r.Header.Get("X-Forwarded-For") != "":
			http.Error(w, "a request through a proxy needs a token (start idb mcp with --token-file)", http.StatusForbidden)
		case token != "" && !hasToken(r, token):
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, "the bearer token is missing or wrong", http.StatusUnauthorized)
		default:
			protocol.ServeHTTP(w, r)
		}
	})
	return mux
}

// crossOrigin reports whether a web page of another origin has sent the request.
func crossOrigin(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	u, err := url.Parse(origin)
	return origin != "" && (err != nil || u.Host != r.Host)
}

func hasToken(r *http.Request, token string) bool {
	scheme, sent, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(scheme, "Bearer") && subtle.ConstantTimeCompare([]byte(strings.TrimSpace(sent)), []byte(token)) == 1
}
