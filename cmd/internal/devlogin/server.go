package devlogin

import (
	"crypto/ed25519"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

const (
	// Audience is the aud claim of every token.
	Audience = "idb-dev"

	tokenLifetime = 24 * time.Hour
	maxNameLength = 64
	maxFormBytes  = 4096
)

var (
	//go:embed login.html
	pageText string
	page     = template.Must(template.New("login").Parse(pageText))
)

// pageData is empty for the form.
type pageData struct {
	User, Token string
	Error       error
}

// Server is a running login server.
type Server struct {
	// Issuer is its URL, and the iss claim of its tokens.
	Issuer string

	key  ed25519.PrivateKey
	http http.Server
	bg   sync.WaitGroup
}

// Start serves on a loopback address, and keeps its key in dir. Port 0 means the port of the previous run, or any
// port if that one is taken.
func Start(dir, addr string) (*Server, error) {
	if err := checkAddr(addr); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, stateFile)
	saved, err := loadState(path)
	if err != nil {
		return nil, err
	}
	listener, err := listen(addr, saved.Port)
	if err != nil {
		return nil, fmt.Errorf("%w (stop the program that uses the port, or choose others with --port)", err)
	}
	saved.Port = uint16(listener.Addr().(*net.TCPAddr).Port)
	if err := saved.save(path); err != nil {
		return nil, errors.Join(err, listener.Close())
	}

	s := &Server{Issuer: "http://" + listener.Addr().String(), key: ed25519.NewKeyFromSeed(saved.Seed)}
	s.http.Handler = s.routes()
	s.http.ReadTimeout = time.Minute
	s.bg.Go(func() { _ = s.http.Serve(listener) }) // It returns after Close.
	return s, nil
}

// Close ends the server and its connections.
func (s *Server) Close() error {
	defer s.bg.Wait()
	return s.http.Close()
}

func (s *Server) routes() http.Handler {
	key := jose.JSONWebKey{Key: s.key.Public(), Algorithm: string(jose.EdDSA), Use: "sig"}
	mux := http.NewServeMux()
	mux.Handle("GET /.well-known/openid-configuration", serveJSON(map[string]string{"issuer": s.Issuer, "jwks_uri": s.Issuer + "/jwks"}))
	mux.Handle("GET /jwks", serveJSON(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key}}))
	mux.Handle("GET /{$}", http.RedirectHandler("/login", http.StatusSeeOther))
	mux.HandleFunc("GET /login", func(w http.ResponseWriter, _ *http.Request) { render(w, pageData{}) })
	mux.HandleFunc("POST /login", s.login)
	mux.HandleFunc("GET /logout", logout)
	mux.HandleFunc("POST /token", s.token)
	return guard(http.NewCrossOriginProtection().Handler(http.MaxBytesHandler(mux, maxFormBytes)))
}

// guard rejects a request whose host or redirect is not on this machine.
func guard(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'")
		switch target := redirectOf(r); {
		case !isLoopbackURL("http://" + r.Host):
			http.Error(w, "test users can log in only at a loopback address, such as 127.0.0.1", http.StatusForbidden)
		case target != "" && !isLoopbackURL(target):
			http.Error(w, "redirect_uri must be a loopback URL without a fragment, such as http://localhost:3000/", http.StatusBadRequest)
		default:
			next.ServeHTTP(w, r)
		}
	}
}

// login returns the token in the fragment, which a browser sends to no server.
func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	user := r.PostFormValue("user")
	token, err := s.issue(user)
	if err != nil || redirectOf(r) == "" {
		render(w, pageData{User: user, Token: token, Error: err})
		return
	}
	fragment := url.Values{"token": {token}, "state": {r.URL.Query().Get("state")}}
	http.Redirect(w, r, redirectOf(r)+"#"+fragment.Encode(), http.StatusSeeOther)
}

// logout has no session to end. It lets an application use the same code as with a real login server.
func logout(w http.ResponseWriter, r *http.Request) {
	http.Redirect(w, r, redirectOf(r), http.StatusSeeOther)
}

func (s *Server) token(w http.ResponseWriter, r *http.Request) {
	token, err := s.issue(r.PostFormValue("user"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fmt.Fprint(w, token)
}

func (s *Server) issue(user string) (string, error) {
	user = strings.TrimSpace(user)
	if user == "" || utf8.RuneCountInString(user) > maxNameLength || !utf8.ValidString(user) || strings.ContainsFunc(user, unicode.IsControl) {
		return "", fmt.Errorf("the user needs a name of 1 to %d printable characters", maxNameLength)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: s.key}, nil)
	if err != nil {
		return "", err
	}
	now := time.Now()
	claims := jwt.Claims{
		Issuer:   s.Issuer,
		Subject:  user,
		Audience: jwt.Audience{Audience},
		IssuedAt: jwt.NewNumericDate(now),
		Expiry:   jwt.NewNumericDate(now.Add(tokenLifetime)),
	}
	return jwt.Signed(signer).Claims(claims).Serialize()
}

func render(w http.ResponseWriter, data pageData) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if data.Error != nil {
		w.WriteHeader(http.StatusBadRequest)
	}
	_ = page.Execute(w, data) // It fails only if the browser has left.
}

func serveJSON(value any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(value)
	}
}

func redirectOf(r *http.Request) string { return r.URL.Query().Get("redirect_uri") }

func isLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.User != nil || strings.ContainsAny(text, `#\`) {
		return false
	}
	isWeb := u.Scheme == "http" || u.Scheme == "https"
	return isWeb && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}

func checkAddr(addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || !net.ParseIP(host).IsLoopback() {
		return fmt.Errorf("%s is not a loopback address, and test users have no passwords (use 127.0.0.1)", addr)
	}
	return nil
}

func listen(addr string, previousPort uint16) (net.Listener, error) {
	if host, anyPort := strings.CutSuffix(addr, ":0"); anyPort {
		listener, err := net.Listen("tcp", host+":"+strconv.Itoa(int(previousPort)))
		if err == nil {
			return listener, nil
		}
	}
	return net.Listen("tcp", addr)
}
