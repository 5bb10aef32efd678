package web

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/auth"
)

// attempt is a login by the authorization code flow that waits for the provider. The browser keeps it in a
// signed cookie, so any node behind the same host name can complete it.
type attempt struct {
	Provider string
	State    string
	Nonce    string
	Verifier string // of PKCE
	Page     string // the fragment of the dashboard's URL, to which the browser returns
	Until    int64  // Unix seconds
}

const (
	attemptPurpose  = "login "
	attemptTime     = 10 * time.Minute
	maxPage         = 1000 // bytes
	exchangeTimeout = 10 * time.Second
)

// BeginLogin serves GET /login/oidc/{provider}: it sends the browser to the provider.
func (g *Gate) BeginLogin(w http.ResponseWriter, r *http.Request) {
	v := g.o.View()
	p, client, ok := g.oauthClient(w, r, v)
	if !ok {
		return
	}
	a := attempt{Provider: p.Name, State: rand.Text(), Nonce: rand.Text(), Verifier: oauth2.GenerateVerifier(), Until: time.Now().Add(attemptTime).Unix()}
	if page, err := url.Parse("#" + r.FormValue("page")); err == nil && len(page.EscapedFragment()) <= maxPage {
		a.Page = page.EscapedFragment()
	}
	c := g.attemptCookie(r, v)
	c.Value, c.MaxAge = seal(v, attemptPurpose, a), int(attemptTime/time.Second)
	http.SetCookie(w, c)
	http.Redirect(w, r, client.AuthCodeURL(a.State, oidc.Nonce(a.Nonce), oauth2.S256ChallengeOption(a.Verifier)), http.StatusSeeOther)
}

// FinishLogin serves GET /login/oidc/{provider}/callback, to which the provider sends the browser back. Each
// provider has its own path, so that the code of one is never sent to another.
func (g *Gate) FinishLogin(w http.ResponseWriter, r *http.Request) {
	v := g.o.View()
	c := g.attemptCookie(r, v)
	var a attempt
	if !unseal(r, v, c.Name, attemptPurpose, &a) || a.Provider != r.PathValue("provider") || a.State != r.FormValue("state") || time.Now().Unix() >= a.Until {
		http.Error(w, "this login has expired, or did not begin in this browser (open the dashboard and log in again)", http.StatusBadRequest)
		return
	}
	c.MaxAge = -1
	http.SetCookie(w, c)
	p, client, ok := g.oauthClient(w, r, v)
	if !ok {
		return
	}
	who, err := g.redeem(r, p, client, &a)
	if err != nil {
		http.Error(w, "login failed: "+err.Error(), http.StatusUnauthorized)
		return
	}
	g.beginSession(w, r, v, who)
	w.Header().Set("Location", "/#"+a.Page) // http.Redirect would clean the fragment as a path
	w.WriteHeader(http.StatusSeeOther)
}

// redeem exchanges the authorization code for a token, and logs in with that.
func (g *Gate) redeem(r *http.Request, p *api.Provider, client *oauth2.Config, a *attempt) (*auth.Identity, error) {
	if reason := r.FormValue("error"); reason != "" {
		return nil, fmt.Errorf("provider %s responded with %.100q: %.500q", p.Name, reason, r.FormValue("error_description"))
	}
	ctx, cancel := context.WithTimeout(r.Context(), exchangeTimeout)
	defer cancel()
	tokens, err := client.Exchange(ctx, r.FormValue("code"), oauth2.VerifierOption(a.Verifier))
	if err != nil {
		return nil, fmt.Errorf("provider %s did not issue a token: %w", p.Name, err)
	}
	// The ID token comes directly from the provider. Logins.Token verifies the token that grants access.
	if auth.Peek(auth.IDToken(tokens)).Nonce != a.Nonce {
		return nil, fmt.Errorf("the ID token of provider %s belongs to another login", p.Name)
	}
	return g.o.Logins.Token(r.Context(), auth.LoginToken(p, tokens), r.RemoteAddr, "http")
}

// oauthClient returns the provider in a request's path and its client, or responds with an error.
func (g *Gate) oauthClient(w http.ResponseWriter, r *http.Request, v *placement.View) (*api.Provider, *oauth2.Config, bool) {
	w.Header().Set("Cache-Control", "no-store")
	if err := g.confidential(r); err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return nil, nil, false
	}
	p, ok := v.Provider(r.PathValue("provider"))
	if !ok || p.ClientID == "" {
		http.Error(w, "there is no such provider with a client ID (idb provider set --client-id)", http.StatusNotFound)
		return nil, nil, false
	}
	discovery, err := auth.Discover(r.Context(), p.Issuer)
	if err != nil {
		http.Error(w, fmt.Sprintf("cannot reach provider %s: %v", p.Name, err), http.StatusBadGateway)
		return nil, nil, false
	}
	client := discovery.Client(p)
	client.RedirectURL = g.Origin(r) + "/login/oidc/" + url.PathEscape(p.Name) + "/callback"
	return p, client, true
}

// attemptCookie is not strict, because the browser comes back from another site.
func (g *Gate) attemptCookie(r *http.Request, v *placement.View) *http.Cookie {
	c := g.cookie(r, v)
	c.Name, c.Path, c.SameSite = c.Name+"-login", "/login/oidc/", http.SameSiteLaxMode
	return c
}

// Origin returns the scheme and the host under which a client has reached this node, directly or through a
// proxy on the same machine.
func (g *Gate) Origin(r *http.Request) string {
	if g.o.Encrypted(r) || local(r.RemoteAddr) && r.Header.Get("X-Forwarded-Proto") == "https" {
		return "https://" + r.Host
	}
	return "http://" + r.Host
}
