package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"net"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/xdg-go/scram"
	"github.com/xdg-go/stringprep"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Logins authenticates users for every protocol of a node. It delays attempts after repeated failures.
type Logins struct {
	view   func() *placement.View
	checks chan struct{} // semaphore of maxConcurrentHashes
	secret []byte        // per process; derives mock credentials for unknown users

	mu     sync.Mutex
	failed map[string]failures  // guarded by mu; by user and address
	keys   map[string]*keyCache // guarded by mu; by issuer

	record  func(audit.Record)    // adds logins and denials to the audit log; nil: there is none
	refresh func(context.Context) // brings the view up to date, if it can; may be nil
}

// failures counts the failed logins of one user from one address.
type failures struct {
	n    int
	last time.Time
}

// After slowAfter failures, the delay doubles with each attempt, up to maxLoginDelay.
const (
	slowAfter     = 3
	maxLoginDelay = 10 * time.Second
	failureTTL    = 10 * time.Minute
	maxFailures   = 10_000
)

// NewLogins returns a Logins. view returns the current cluster state.
func NewLogins(view func() *placement.View) *Logins {
	return &Logins{view: view, failed: map[string]failures{}, keys: map[string]*keyCache{}, checks: make(chan struct{}, maxConcurrentHashes), secret: []byte(rand.Text())}
}

// credentials returns a user's stored credentials. For an unknown user or an API key it returns mock
// credentials that look the same and match no password.
func (l *Logins) credentials(name string) api.Credentials {
	v := l.view()
	if name == api.NodeUser && !v.NodeLogin.Credentials.None() {
		return v.NodeLogin.Credentials
	}
	if u, ok := v.User(name); ok && !api.IsKeyUser(name) {
		return u.Credentials
	}
	hash := func(what string) []byte {
		h := hmac.New(sha256.New, l.secret)
		h.Write([]byte(what + name))
		return h.Sum(nil)
	}
	return api.Credentials{Salt: hash("salt of ")[:16], Iterations: login.Iterations, StoredKey: hash("key of "), ServerKey: hash("server key of ")}
}

// hostOf is an address without its port.
func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// errWrongPassword is also the error for an unknown user.
var errWrongPassword = api.Refuse(api.CodeNotLoggedIn, "authentication failed: wrong user name or password")

// Login is a SCRAM conversation with one client.
type Login struct {
	all          *Logins
	conversation *scram.ServerConversation
	from         string // address
	// Protocol names the client's protocol in the audit log. Empty means the native protocol.
	Protocol string
	// Qualify returns another name for the user that the client names. It has priority if such a user exists.
	Qualify func(name string) string
	user    string // the stored name
	key     []byte // the stored key
}

// Begin starts a login with SCRAM-SHA-256 from an address.
func (l *Logins) Begin(from string) (*Login, error) {
	return l.begin(from, scram.SHA256, func(c *api.Credentials) (stored, server []byte) { return c.StoredKey, c.ServerKey })
}

// BeginSHA1 is Begin with SCRAM-SHA-1. For a user without such credentials it fails as a wrong password does.
func (l *Logins) BeginSHA1(from string) (*Login, error) {
	return l.begin(from, scram.SHA1, func(c *api.Credentials) (stored, server []byte) {
		if c.SHA1 == nil {
			unknown := []byte(rand.Text())[:sha1.Size]
			return unknown, unknown
		}
		return c.SHA1.StoredKey, c.SHA1.ServerKey
	})
}

// SHA1Of returns the credentials of SCRAM-SHA-1 of the user that a login would find, or nil. qualified is the result
// of Login.Qualify.
func (l *Logins) SHA1Of(name, qualified string) *api.SHA1Credentials {
	return l.credentials(l.resolve(name, qualified)).SHA1
}

// resolve returns the stored name of the user that a client names.
func (l *Logins) resolve(name, qualified string) string {
	if u, ok := l.view().User(l.storedName(qualified)); ok {
		return u.Name
	}
	return l.storedName(name)
}

func (l *Logins) begin(from string, hash scram.HashGeneratorFcn, keys func(*api.Credentials) (stored, server []byte)) (*Login, error) {
	one := &Login{all: l, from: hostOf(from), Qualify: func(name string) string { return name }}
	server, err := hash.NewServer(func(name string) (scram.StoredCredentials, error) {
		one.user = l.resolve(name, one.Qualify(name))
		c := l.credentials(one.user)
		one.key = c.StoredKey
		found := scram.StoredCredentials{KeyFactors: scram.KeyFactors{Salt: string(c.Salt), Iters: int(c.Iterations)}}
		found.StoredKey, found.ServerKey = keys(&c)
		return found, nil
	})
	if err != nil {
		return nil, err
	}
	one.conversation = server.NewConversation()
	return one, nil
}

// Step processes a client message and returns the response. The last step completes the login.
func (l *Login) Step(ctx context.Context, message string) (response string, done bool, err error) {
	first := l.conversation.Username() == ""
	response, err = l.conversation.Step(message)
	who := l.user + "@" + l.from
	if first {
		if wait := l.all.wait(who); wait > 0 && !router.Pause(ctx, wait) {
			return "", false, ctx.Err()
		}
	}
	if err != nil || l.conversation.Done() && !l.proved() {
		l.all.noteFailure(who)
		l.note(errWrongPassword)
		return "", false, errWrongPassword
	}
	if l.conversation.Done() {
		l.all.noteSuccess(who)
		l.note(nil)
	}
	return response, l.conversation.Done(), nil
}

// proved reports whether the client knows the password, and that password has not been replaced meanwhile.
func (l *Login) proved() bool {
	return l.conversation.Valid() && hmac.Equal(l.key, l.all.credentials(l.user).StoredKey)
}

func (l *Login) note(rejection *api.Error) {
	l.all.note(l.user, l.from, cmp.Or(l.Protocol, "idb"), rejection)
}

// note records a successful or failed login in the audit log.
func (l *Logins) note(user, address, protocol string, rejection *api.Error) {
	if l.record == nil || user == api.NodeUser && rejection == nil {
		return
	}
	rec := audit.Record{Kind: audit.Login, By: audit.NewBy(user, address, protocol), Action: "login"}
	if rejection != nil {
		rec.Code = rejection.Code
	}
	l.record(rec)
}

// Denied records a request that another protocol has denied. Callers set Action, Code and, if they know
// them, Collection and Detail.
func (l *Logins) Denied(user, address, protocol string, rec audit.Record) {
	if l != nil && l.record != nil {
		rec.Kind, rec.By = audit.Refusal, audit.NewBy(user, hostOf(address), protocol)
		l.record(rec)
	}
}

// storedName returns the name of the user that a SCRAM client means. Some clients normalize a name
// (SASLprep) before they send it.
func (l *Logins) storedName(sent string) string {
	v := l.view()
	if _, ok := v.User(sent); ok || sent == api.NodeUser {
		return sent
	}
	for i := range v.Users {
		if name := v.Users[i].Name; utf8.RuneCountInString(name) != len(name) {
			if prepared, err := stringprep.SASLprep.Prepare(name); err == nil && prepared == sent {
				return name
			}
		}
	}
	return sent
}

// Who returns the authenticated identity.
func (l *Login) Who() Identity { return Identity{User: l.user, Key: l.key} }

// wait returns what remains of the delay that began at the last failure. An attempt that the client
// abandons does not restart it, so a client with a shorter timeout can still log in.
func (l *Logins) wait(who string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.failed[who]
	if f.n < slowAfter || time.Since(f.last) > failureTTL {
		return 0
	}
	delay := min(maxLoginDelay, 100*time.Millisecond<<min(f.n-slowAfter, 10))
	return max(0, delay-time.Since(f.last))
}

func (l *Logins) noteFailure(who string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.failed) >= maxFailures {
		clear(l.failed) // bounds memory under a flood of names
	}
	l.failed[who] = failures{l.failed[who].n + 1, time.Now()}
}

func (l *Logins) noteSuccess(who string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.failed, who)
}

// Login serves KindLogin.
func (r *Authorizer) Login(ctx context.Context, caller *Principal, req *api.LoginRequest) (*api.LoginReply, *api.Error) {
	c := caller
	if c == nil || c.conn == nil {
		return nil, api.Refuse(api.CodeUnsupported, "this connection does not support authentication")
	}
	select {
	case c.loggingIn <- struct{}{}:
		defer func() { <-c.loggingIn }()
	case <-ctx.Done():
		return nil, r.ToError(ctx.Err(), router.Subject{})
	}
	switch req.Mechanism {
	case api.LoginSCRAM:
	case api.LoginToken:
		return r.tokenLogin(ctx, c, caller.Address(), req)
	case api.LoginProviders:
		return &api.LoginReply{Providers: r.logins.Providers()}, nil
	default:
		return nil, api.Refuse(api.CodeUnsupported, "unsupported authentication mechanism %q (use %s or %s)", req.Mechanism, api.LoginSCRAM, api.LoginToken)
	}
	var err error
	if c.login == nil {
		if c.login, err = r.logins.Begin(caller.Address()); err != nil {
			return nil, r.ToError(err, router.Subject{})
		}
	}
	response, done, err := c.login.Step(ctx, string(req.Payload))
	if err != nil {
		c.login = nil
		return nil, r.ToError(err, router.Subject{})
	}
	if done {
		if who := c.login.Who(); who.User == api.NodeUser {
			c.setIdentity(Identity{User: req.As, Claims: req.Claims}, true)
		} else {
			c.setIdentity(who, false)
		}
		c.login = nil
	}
	return &api.LoginReply{Payload: []byte(response), Done: done}, nil
}
