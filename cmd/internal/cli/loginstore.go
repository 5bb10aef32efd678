package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/oauth2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/router/engine/auth"
)

// storedLogin is the file that idb login writes for one cluster. Any server can claim a cluster's ID, so the
// token is sent only to addresses that the login has seen, and only under the same certificate authority.
type storedLogin struct {
	Cluster      string
	Addresses    []string
	Trust        string // see endpoints
	Provider     api.Provider
	Discovery    auth.Discovery
	Token        string
	RefreshToken string

	path string
}

// refreshMargin is how long before its expiry a token is refreshed.
const refreshMargin = 30 * time.Second

var providerClient = &http.Client{Timeout: 10 * time.Second}

func withProviderTimeout(ctx context.Context) context.Context {
	return context.WithValue(ctx, oauth2.HTTPClient, providerClient)
}

// stateDir is where the command line keeps files between runs. It is empty without a home directory.
func (a *app) stateDir() string {
	if dir := a.getenv("XDG_STATE_HOME"); dir != "" {
		return filepath.Join(dir, "idb")
	}
	if home := a.getenv("HOME"); home != "" {
		return filepath.Join(home, ".local", "state", "idb")
	}
	return ""
}

func (a *app) loginPath(cluster string) string {
	return filepath.Join(a.stateDir(), "logins", url.QueryEscape(cluster)+".json")
}

// endpoints returns the hosts in an address, and how they are authenticated: by the hash of a CA's file, by the
// system's CAs, or not at all. usable is false if the address or the environment has other credentials.
func (a *app) endpoints(addr string) (hosts []string, trust string, usable bool) {
	list, query, _ := strings.Cut(strings.TrimPrefix(addr, "idb://"), "?")
	options, err := url.ParseQuery(query)
	hasCredentials := strings.Contains(list, "@") || options.Has("token_file") || options.Has("token")
	usable = err == nil && !hasCredentials && a.getenv("IDB_USER")+a.getenv("IDB_TOKEN_FILE") == ""
	last := func(name string) string { return cmp.Or(options[name][max(len(options[name])-1, 0):]...) }
	files := a.certificates(addr)
	encrypted, _ := strconv.ParseBool(last("tls"))
	if files.None() {
		files = certs.Files{CA: last("tls_ca"), Cert: last("tls_cert")}
	}
	if files.CA != "" {
		pem, _ := os.ReadFile(files.CA) // the client reports a missing file
		trust = fmt.Sprintf("%x", sha256.Sum256(pem))
	} else if encrypted || !files.None() {
		trust = "system"
	}
	return strings.Split(strings.TrimSuffix(list, "/"), ","), trust, usable
}

// storedLogins returns the logins whose tokens may be sent to an address.
func (a *app) storedLogins(addr string) []*storedLogin {
	hosts, trust, usable := a.endpoints(addr)
	return slices.DeleteFunc(a.loginsAt(hosts), func(s *storedLogin) bool { return !usable || s.Trust != trust })
}

// loginsAt returns the logins that know all of some hosts. There are several if the cluster has been replaced.
func (a *app) loginsAt(hosts []string) (all []*storedLogin) {
	if a.stateDir() == "" {
		return nil
	}
	dir := filepath.Join(a.stateDir(), "logins")
	files, _ := os.ReadDir(dir) // it exists after the first login
	for _, file := range files {
		s := &storedLogin{path: filepath.Join(dir, file.Name())}
		unknown := func(host string) bool { return !slices.Contains(s.Addresses, host) }
		if filepath.Ext(s.path) == ".json" && s.load() == nil && !slices.ContainsFunc(hosts, unknown) {
			all = append(all, s)
		}
	}
	return all
}

// dialLoggedIn connects with a stored login, or without one if none belongs to the cluster at the address.
func (a *app) dialLoggedIn(ctx context.Context, addr string, opts []client.Option) (*client.DB, error) {
	for _, s := range a.storedLogins(addr) {
		// The client compares the cluster's ID before it asks for the token.
		db, err := client.Dial(ctx, addr, append([]client.Option{client.WithCluster(s.Cluster), client.WithToken(s.currentToken)}, opts...)...)
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != api.CodeWrongCluster && e.Code != api.CodeNotInitialised {
			return db, err
		}
	}
	return client.Dial(ctx, addr, opts...)
}

// currentToken returns the token in the file, after refreshing it if necessary. Connections and processes take
// turns, because a provider that rotates refresh tokens ends the login when one is used twice.
func (s *storedLogin) currentToken(ctx context.Context) (string, error) {
	ended := func(err error) error {
		return api.Refuse(api.CodeNotLoggedIn, "the login at %s has ended: %v (run idb login)", s.Provider.Name, err)
	}
	dir, err := os.Open(filepath.Dir(s.path))
	if err != nil {
		return "", ended(err)
	}
	defer dir.Close()                                 // releases the lock
	_ = syscall.Flock(int(dir.Fd()), syscall.LOCK_EX) // some file systems have no locks
	now := &storedLogin{path: s.path}
	if err := now.load(); err != nil || now.Trust != s.Trust || !slices.Equal(now.Addresses, s.Addresses) {
		return "", ended(errors.New("its file was deleted or replaced"))
	}
	left := time.Until(time.Unix(int64(auth.Peek(now.Token).Expiry), 0))
	if left > refreshMargin {
		return now.Token, nil
	}
	// A refresh that is cancelled would lose the new refresh token.
	ctx = withProviderTimeout(context.WithoutCancel(ctx))
	tokens, err := now.Discovery.Client(&now.Provider).TokenSource(ctx, &oauth2.Token{RefreshToken: now.RefreshToken}).Token()
	if err == nil {
		err = errors.Join(now.take(tokens), now.save())
	}
	if err != nil && left <= 0 {
		return "", ended(err)
	}
	return now.Token, nil
}

// take copies the tokens of a provider's response.
func (s *storedLogin) take(tokens *oauth2.Token) error {
	s.RefreshToken = tokens.RefreshToken
	token := auth.LoginToken(&s.Provider, tokens)
	if auth.Peek(token).Issuer == "" {
		return fmt.Errorf("the provider issued no JSON Web Token for the audience %s", s.Provider.Audience)
	}
	s.Token = token
	return nil
}

func (s *storedLogin) load() error {
	text, err := os.ReadFile(s.path)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, s)
}

// save replaces the file in one step. Only its owner can read it.
func (s *storedLogin) save() error {
	if err := os.MkdirAll(filepath.Dir(s.path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(s.path), "")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(json.NewEncoder(f).Encode(s), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), s.path)
}
