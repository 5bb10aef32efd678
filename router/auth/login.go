package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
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

// Logins check passwords, for every protocol of a node. Who guesses has to wait.
type Logins struct {
	view   func() *placement.View
	checks chan struct{} // as many as are hashed at once
	secret []byte        // of this process, for names that no user has

	mu     sync.Mutex
	failed map[string]failures  // guarded by mu; by user and address
	keys   map[string]*keyCache // guarded by mu; by issuer

	record func(audit.Record) // adds logins and denials to the audit log; nil: there is none
}

// failures of one user from one address.
type failures struct {
	n    int
	last time.Time
}

// After slowAfter wrong passwords each further attempt waits twice as long as the one before, up to
// slowest.
const (
	slowAfter   = 3
	slowest     = 10 * time.Second
	forgotten   = 10 * time.Minute
	maxFailures = 10_000
)

// NewLogins makes them; view is the newest state of the cluster.
func NewLogins(view func() *placement.View) *Logins {
	return &Logins{view: view, failed: map[string]failures{}, keys: map[string]*keyCache{}, checks: make(chan struct{}, hashedAtOnce), secret: []byte(rand.Text())}
}

// credentials are what a user's password is checked with. Those of a name that no user has look the
// same, and no password fits them.
func (l *Logins) credentials(name string) api.Credentials {
	v := l.view()
	if name == api.NodeUser && !v.NodeLogin.Credentials.None() {
		return v.NodeLogin.Credentials
	}
	if u, ok := v.User(name); ok {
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

// errWrongPassword says the same of a user that there is not.
var errWrongPassword = api.Refuse(api.CodeNotLoggedIn, "authentication failed: wrong user name or password")

// Login is a conversation of SCRAM-SHA-256 with one client.
type Login struct {
	all  *Logins
	talk *scram.ServerConversation
	from string // address
	// Protocol is how the client connects, for the audit log; empty: the cluster's own.
	Protocol string
	user     string // as it is stored
	key      []byte // of the credentials
}

// Begin starts a login with somebody at an address.
func (l *Logins) Begin(from string) (*Login, error) {
	one := &Login{all: l, from: hostOf(from)}
	server, err := scram.SHA256.NewServer(func(name string) (scram.StoredCredentials, error) {
		one.user = l.storedName(name)
		c := l.credentials(one.user)
		one.key = c.StoredKey
		return scram.StoredCredentials{KeyFactors: scram.KeyFactors{Salt: string(c.Salt), Iters: int(c.Iterations)}, StoredKey: c.StoredKey, ServerKey: c.ServerKey}, nil
	})
	if err != nil {
		return nil, err
	}
	one.talk = server.NewConversation()
	return one, nil
}

// Step takes the client's message and gives the answer. With the last one the user is logged in.
func (l *Login) Step(ctx context.Context, message string) (answer string, done bool, err error) {
	first := l.talk.Username() == ""
	answer, err = l.talk.Step(message)
	who := l.talk.Username() + "@" + l.from
	if first {
		if wait := l.all.wait(who); wait > 0 && !router.Pause(ctx, wait) {
			return "", false, ctx.Err()
		}
	}
	if err != nil || l.talk.Done() && !l.talk.Valid() {
		l.all.wrong(who)
		l.note(errWrongPassword)
		return "", false, errWrongPassword
	}
	if l.talk.Done() {
		l.all.right(who)
		l.note(nil)
	}
	return answer, l.talk.Done(), nil
}

func (l *Login) note(no *api.Error) {
	l.all.note(l.user, l.from, cmp.Or(l.Protocol, "idb"), no)
}

// note tells the audit log of a login, or that it was refused.
func (l *Logins) note(user, address, protocol string, no *api.Error) {
	if l.record == nil || user == api.NodeUser && no == nil {
		return
	}
	rec := audit.Record{Kind: audit.Login, By: audit.NewBy(user, address, protocol), Action: "login"}
	if no != nil {
		rec.Code = no.Code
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

// Who is who has logged in.
func (l *Login) Who() Identity { return Identity{User: l.user, Key: l.key} }

// wait is how long the next attempt has to wait.
func (l *Logins) wait(who string) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.failed[who]
	if f.n < slowAfter || time.Since(f.last) > forgotten {
		return 0
	}
	return min(slowest, 100*time.Millisecond<<min(f.n-slowAfter, 10))
}

func (l *Logins) wrong(who string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.failed) >= maxFailures {
		clear(l.failed) // a flood of names: what is counted begins anew
	}
	l.failed[who] = failures{l.failed[who].n + 1, time.Now()}
}

func (l *Logins) right(who string) {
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
	c.mu.Lock()
	defer c.mu.Unlock()
	switch req.Mechanism {
	case api.LoginSCRAM:
	case api.LoginToken:
		return r.tokenLogin(ctx, c, caller.Address(), req)
	default:
		return nil, api.Refuse(api.CodeUnsupported, "unsupported authentication mechanism %q (use %s or %s)", req.Mechanism, api.LoginSCRAM, api.LoginToken)
	}
	var err error
	if c.login == nil {
		if c.login, err = r.logins.Begin(caller.Address()); err != nil {
			return nil, r.ToError(err, router.Subject{})
		}
	}
	answer, done, err := c.login.Step(ctx, string(req.Payload))
	if err != nil {
		c.login = nil
		return nil, r.ToError(err, router.Subject{})
	}
	if done {
		c.isLocked(c.login.Who(), false)
		if c.who.User == api.NodeUser {
			c.isLocked(Identity{User: req.As, Claims: req.Claims}, true)
		}
		c.login = nil
	}
	return &api.LoginReply{Payload: []byte(answer), Done: done}, nil
}
