package web

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"mime"
	"net/http"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
)

// session is what a browser's cookie says. It is signed with a secret that all nodes know, so that
// every node takes it, also after a restart:
//
//	base64(JSON of session) . base64(HMAC-SHA-256)
type session struct {
	User   string   `json:"user"`
	Key    []byte   `json:"key,omitempty"`    // hash of the credentials' key: a new password ends the session
	ID     string   `json:"id"`               // random, so that one session can be ended
	Until  int64    `json:"until"`            // Unix seconds
	Groups []string `json:"groups,omitempty"` // of a provider's user, who has no Key
	// Claims and Activation are those of auth.Identity.
	Claims     []byte `json:"claims,omitempty"`
	Activation uint64 `json:"activation,omitempty"`
}

// sessionTime is how long a browser stays logged in.
const sessionTime = 12 * time.Hour

// maxCookie is the longest value that all browsers store, with room for the name.
const maxCookie = 4000

// maxLogin is how many bytes a login may have.
const maxLogin = 16 << 10

// cookieName differs between clusters, as browsers keep cookies by host, for all its ports.
func cookieName(v *placement.View) string { return "idb-" + v.ClusterID[:min(8, len(v.ClusterID))] }

func sign(v *placement.View, payload string) []byte {
	h := hmac.New(sha256.New, []byte("session "+v.NodeLogin.Password))
	h.Write([]byte(payload))
	return h.Sum(nil)
}

func keyHash(key []byte) []byte {
	h := sha256.Sum256(key)
	return h[:]
}

// ended is the session as the cluster remembers it when its user has ended it.
func (s *session) ended() placement.EndedSession {
	return placement.EndedSession{User: s.User, ID: s.ID, Until: uint64(s.Until)}
}

// seal returns the value of a signed cookie. The purpose keeps one kind of cookie from passing for another.
func seal(v *placement.View, purpose string, content any) string {
	text, _ := json.Marshal(content) // strings and numbers
	payload := base64.RawURLEncoding.EncodeToString(text)
	return payload + "." + base64.RawURLEncoding.EncodeToString(sign(v, purpose+payload))
}

// unseal decodes a request's cookie, and reports whether the cluster has signed it.
func unseal(r *http.Request, v *placement.View, name, purpose string, content any) bool {
	c, err := r.Cookie(name)
	if err != nil || v.NodeLogin.Password == "" {
		return false
	}
	payload, mac, _ := strings.Cut(c.Value, ".")
	got, err := base64.RawURLEncoding.DecodeString(mac)
	if err != nil || !hmac.Equal(got, sign(v, purpose+payload)) {
		return false
	}
	text, err := base64.RawURLEncoding.DecodeString(payload)
	return err == nil && json.Unmarshal(text, content) == nil
}

// readSession reads a request's cookie; nil: there is none that the cluster has given, or its time is over.
func readSession(r *http.Request, v *placement.View) *session {
	s := new(session)
	if !unseal(r, v, cookieName(v), "", s) || s.ID == "" || time.Now().Unix() >= s.Until {
		return nil
	}
	return s
}

// openSession is whose session a request's cookie says; nil: nobody's that is open.
func (g *Gate) openSession(r *http.Request, v *placement.View) *auth.Identity {
	s := readSession(r, v)
	if s == nil || v.SessionEnded(s.ended()) {
		return nil
	}
	if len(s.Key) == 0 {
		return &auth.Identity{User: s.User, Activation: s.Activation, Claims: api.Claims{Groups: s.Groups, Until: uint64(s.Until), Values: s.Claims}}
	}
	u, ok := v.User(s.User)
	if !ok || !hmac.Equal(keyHash(u.Credentials.StoredKey), s.Key) {
		return nil
	}
	return &auth.Identity{User: s.User, Key: u.Credentials.StoredKey}
}

// Login serves POST /login with user and password, or with a provider's token, as a form's fields or as
// JSON. It answers with what WhoAmI does and a session cookie.
func (g *Gate) Login(w http.ResponseWriter, r *http.Request) {
	if g.origin.Check(r) != nil {
		http.Error(w, "cross-origin login denied", http.StatusForbidden)
		return
	}
	if err := g.confidential(r); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	v := g.o.View()
	if len(v.Users) == 0 {
		http.Error(w, "the cluster has no users, so authentication is off", http.StatusConflict)
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxLogin)
	var ask struct{ User, Password, Token string }
	if kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); kind == "application/json" {
		if err := json.NewDecoder(r.Body).Decode(&ask); err != nil {
			http.Error(w, `expected {"user":"…","password":"…"} or {"token":"…"}`, http.StatusBadRequest)
			return
		}
	} else {
		ask.User, ask.Password = r.PostFormValue("user"), r.PostFormValue("password")
		ask.Token = r.PostFormValue("token")
	}
	var who *auth.Identity
	var err error
	if ask.Token != "" {
		who, err = g.o.Logins.Token(r.Context(), ask.Token, r.RemoteAddr, "http")
	} else {
		who, err = g.o.Logins.Password(r.Context(), ask.User, ask.Password, r.RemoteAddr)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusUnauthorized)
		return
	}
	g.beginSession(w, r, v, who)
	writeCaller(w, Caller{User: who.User, view: v, user: who.In(v)})
}

// beginSession sets the session cookie of a user who has logged in.
func (g *Gate) beginSession(w http.ResponseWriter, r *http.Request, v *placement.View, who *auth.Identity) {
	until := time.Now().Add(sessionTime)
	one := session{User: who.User, ID: rand.Text(), Claims: who.Claims.Values, Activation: who.Activation}
	if who.Claims.Until != 0 {
		one.Groups = v.GroupsWithRoles(who.User, who.Claims.Groups) // a cookie has room for few
		until = time.Unix(min(until.Unix(), int64(who.Claims.Until)), 0)
	} else {
		one.Key = keyHash(who.Key)
	}
	one.Until = until.Unix()
	c := g.cookie(r, v)
	c.Value, c.MaxAge = seal(v, "", one), int(time.Until(until)/time.Second)
	if len(c.Value) > maxCookie {
		one.Claims = nil // a policy's condition on a missing claim matches nothing
		c.Value = seal(v, "", one)
	}
	http.SetCookie(w, c)
}

func (g *Gate) cookie(r *http.Request, v *placement.View) *http.Cookie {
	return &http.Cookie{Name: cookieName(v), Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode, Secure: g.o.Encrypted(r)}
}

// Logout serves POST /logout: the browser forgets the session, and no node takes a copy of its cookie
// any more.
func (g *Gate) Logout(w http.ResponseWriter, r *http.Request) {
	if g.origin.Check(r) != nil {
		http.Error(w, "cross-origin request denied", http.StatusForbidden)
		return
	}
	v := g.o.View()
	c := g.cookie(r, v)
	c.MaxAge = -1
	http.SetCookie(w, c)
	if s := readSession(r, v); s != nil && !v.SessionEnded(s.ended()) {
		if err := g.o.End(r.Context(), s.ended()); err != nil {
			http.Error(w, "this browser is logged out, but the cluster could not revoke the session: a copy of its cookie stays valid until "+time.Unix(s.Until, 0).UTC().Format(time.RFC3339)+" (a new password ends it): "+err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	w.WriteHeader(http.StatusNoContent)
}

// WhoAmI serves GET /whoami: the user, and the rights that the user has on the whole cluster.
//
//	{"user":"ada","open":false,"rights":["read","write","manage","operate","users","monitor"]}
//
// user is empty for who has not logged in; open says that the cluster has no users, and everybody
// may do everything. providers, if there are any, are those of BeginLogin.
func (g *Gate) WhoAmI(w http.ResponseWriter, r *http.Request) {
	c, err := g.Caller(r)
	if err != nil {
		challenge(w, r, err.Error())
		return
	}
	writeCaller(w, c)
}

func writeCaller(w http.ResponseWriter, c Caller) {
	rights := []string{}
	for _, right := range api.AllRights() {
		included := right == api.RightInsert && c.May(api.RightWrite, "")
		if c.May(right, "") && !included {
			rights = append(rights, right.String())
		}
	}
	var providers []string
	for _, p := range c.view.LoginProviders() {
		providers = append(providers, p.Name)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(struct {
		User      string   `json:"user"`
		Open      bool     `json:"open"`
		Rights    []string `json:"rights"`
		Providers []string `json:"providers,omitempty"`
	}{c.User, c.Open, rights, providers})
}
