package conformance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	sdk "github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/idbtest"
)

// What the adapters cannot express, with the Go client.

func startServer(t *testing.T) *idbtest.Server {
	t.Setenv("IDB_TEST_BINARY", *idb)
	return idbtest.Start(t)
}

func TestCountHonorsLimit(t *testing.T) {
	db, ctx := startServer(t).DB, t.Context()
	for i := range 3 {
		_, err := db.Collection("c").Put(ctx, fmt.Sprint(i), sdk.D{})
		must(t, err)
	}
	tx := db.Begin()
	defer tx.Rollback(ctx)
	outside, err := db.Collection("c").CountWhere(ctx, nil, sdk.Limit(2))
	must(t, err)
	inside, err := tx.Collection("c").CountWhere(ctx, nil, sdk.Limit(2))
	must(t, err)
	if outside != 2 || inside != 2 {
		t.Errorf("counted %d, and %d in a transaction", outside, inside)
	}
}

func TestOneLiveQueryOverTheLimit(t *testing.T) {
	set := startServer(t).DB.Live()
	defer set.Close()
	first := set.Find("c", nil)
	var last *sdk.LiveQuery
	for range 10_000 {
		last = set.Find("c", nil)
	}
	for last.Err() == nil {
		_, err := set.Next(t.Context())
		must(t, err)
	}
	must(t, first.Err())
}

// The key's connection also has an administrator's certificate, which must not take over.
func TestExpiredKey(t *testing.T) {
	v, ctx := startSecured(t, false), t.Context()
	url := fmt.Sprintf("idb://%s?tls_ca=%[2]s/ca.pem&tls_cert=%[2]s/ada.pem&tls_key=%[2]s/ada.key",
		v["secured"], v["files"])
	var conns sync.Map
	db, err := sdk.Dial(ctx, url, sdk.WithDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil {
			conns.Store(conn, true)
		}
		return conn, err
	}))
	must(t, err)
	defer db.Close()
	key, err := exec.Command(*idb, "key", "create", "k", "--role=reader", "--expires=5s", "--addr", url).Output()
	must(t, err)
	token := sdk.WithToken(func(context.Context) (string, error) { return strings.TrimSpace(string(key)), nil })
	must(t, db.Login(ctx, token))

	expired := func(when string, err error) {
		t.Helper()
		e, ok := errors.AsType[*sdk.Error](err)
		if !ok || e.Code != api.CodeNotLoggedIn || !strings.Contains(e.Error(), api.TokenExpired) {
			t.Fatalf("%s: %v", when, err)
		}
	}
	for range time.Tick(50 * time.Millisecond) {
		_, err = db.Collection("notes").Get(ctx, "bob")
		if !errors.Is(err, sdk.ErrNotFound) { // the policy hides it from the key
			break
		}
	}
	expired("on its connection", err)
	for conn := range conns.Range {
		_ = conn.(net.Conn).Close()
	}
	_, err = db.Collection("notes").Get(ctx, "bob")
	expired("after reconnecting", err)
	for range 15 { // guesses would be delayed beyond the connect timeout
		_, err = db.AsUser(ctx, token)
		expired("at a new login", err)
	}
}

// losingConn discards a request that has the word "lost", if lose agrees.
type losingConn struct {
	net.Conn
	lose func() bool
}

func (c losingConn) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "lost") && c.lose() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestWriteIsNotRetriedAsAnotherUser(t *testing.T) {
	lost := make(chan struct{}, 2)
	var once atomic.Bool
	dial := sdk.WithDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return losingConn{conn, func() bool {
			lost <- struct{}{}
			return !once.Swap(true)
		}}, err
	})
	db, err := sdk.Dial(t.Context(), startServer(t).URL, dial)
	must(t, err)
	defer db.Close()
	result := make(chan error)
	go func() {
		_, err := db.Collection("c").Put(t.Context(), "lost", sdk.D{})
		result <- err
	}()
	<-lost
	db.Logout()
	if err := <-result; !errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("the write ended with %v", err)
	}
}

func TestCommandsRejectSecretsInTheAddress(t *testing.T) {
	url := startServer(t).URL
	for _, addr := range []string{strings.Replace(url, "//", "//ada:SECRET@", 1), url + "?token=SECRET"} {
		out, err := exec.Command(*idb, "count", "c", "--addr", addr).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "does not belong") || strings.Contains(string(out), "SECRET") {
			t.Errorf("%v: %s", err, out)
		}
	}
}
