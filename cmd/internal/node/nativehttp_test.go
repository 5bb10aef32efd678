package node

import (
	"context"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/wire"
)

const (
	appOrigin  = "https://app.example"
	framesType = "application/vnd.idb.frames"
)

// startWeb starts a node that serves pages of appOrigin.
func startWeb(t *testing.T, cfg Config) *Dev {
	t.Helper()
	cfg.HTTPOrigins = []string{appOrigin}
	d, err := StartDev(t.Context(), DevConfig{Dir: t.TempDir(), Nodes: 1, Shards: 1, Node: cfg}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// requireLogin creates the first user, and returns its client and an API key with the role reader.
func requireLogin(t *testing.T, d *Dev) (admin *client.DB, key string) {
	t.Helper()
	if err := dial(t, d).CreateUser(t.Context(), "admin", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	admin, err := client.Dial(t.Context(), d.Addrs()[0], client.WithUser("admin", "p"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { admin.Close() })
	if key, err = admin.CreateKey(t.Context(), "web", "reader", time.Time{}); err != nil {
		t.Fatal(err)
	}
	awaitUser(t, d, "key/web")
	return admin, key
}

func from(origin string) *websocket.DialOptions {
	return &websocket.DialOptions{HTTPHeader: http.Header{"Origin": {origin}}}
}

func dialNativeSocket(t *testing.T, base string, o *websocket.DialOptions) *wire.Conn {
	t.Helper()
	ws, _, err := websocket.Dial(t.Context(), base+"/v1/native", o)
	if err != nil {
		t.Fatal(err)
	}
	c := wire.NewConn(websocket.NetConn(context.Background(), ws, websocket.MessageBinary), wire.ConnOptions{})
	t.Cleanup(func() { c.Close() })
	if _, err := c.Handshake(t.Context(), api.Hello{Client: "test"}); err != nil {
		t.Fatal(err)
	}
	return c
}

func frame(kind api.Kind, id uint64, m api.Message) string {
	f := &wire.Frame{Kind: kind, Request: id}
	if m != nil {
		f.Body = api.Append(nil, m)
	}
	return string(wire.AppendFrame(nil, f))
}

var (
	helloFrame = frame(api.KindHello, 1, &api.Hello{Magic: wire.Magic, MinVersion: 2, MaxVersion: 2})
	getTask    = &api.GetRequest{Collection: "tasks", IDs: []string{"a"}}
)

// outcomes returns the code of each request's last frame.
func outcomes(t *testing.T, body string) map[uint64]api.Code {
	t.Helper()
	codes := map[uint64]api.Code{}
	for r := strings.NewReader(body); r.Len() > 0; {
		f, err := wire.ReadFrame(r, api.MaxFrameBytes)
		var e api.Error
		if err == nil && f.Flags&wire.FlagError != 0 {
			err = api.Decode(f.Body, &e)
		}
		if err != nil {
			t.Fatalf("%.200q: %v", body, err)
		}
		if f.Flags&wire.FlagMore == 0 {
			codes[f.Request] = e.Code
		}
	}
	return codes
}

func TestNativeOverHTTP(t *testing.T) {
	t.Parallel()
	d := startWeb(t, Config{})
	stop := sync.OnceFunc(func() { stopDev(t, d) })
	defer stop()
	ctx, a := t.Context(), newAsking(t, d.Nodes()[0])
	large := strings.Repeat("x", 900<<10)
	for _, id := range []string{"a", "b", "c"} {
		if _, err := dial(t, d).Collection("tasks").Put(ctx, id, map[string]any{"text": large}); err != nil {
			t.Fatal(err)
		}
	}
	post := func(body string, headers ...string) (int, string) {
		return a.do("POST", "/v1/native", body, append([]string{"Content-Type", framesType}, headers...)...)
	}
	expect := func(body string, want map[uint64]api.Code, headers ...string) string {
		t.Helper()
		status, response := post(body, headers...)
		if status != http.StatusOK {
			t.Fatalf("status %d: %s", status, response)
		}
		if got := outcomes(t, response); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		return response
	}

	expect(helloFrame, map[uint64]api.Code{1: api.CodeOK})
	expect(frame(api.KindHello, 1, &api.Hello{Magic: wire.Magic, MinVersion: 9, MaxVersion: 9})+frame(api.KindPing, 2, nil),
		map[uint64]api.Code{1: api.CodeBadVersion})
	response := expect(helloFrame+frame(api.KindFind, 2, &api.FindRequest{Collection: "tasks"})+frame(api.KindPing, 3, nil)+frame(127, 4, nil),
		map[uint64]api.Code{1: api.CodeOK, 2: api.CodeOK, 3: api.CodeOK, 4: api.CodeUnsupported})
	if n := strings.Count(response, large); n != 3 {
		t.Errorf("the stream has %d documents", n)
	}

	ping := frame(api.KindPing, 2, nil)
	many := helloFrame
	for id := range uint64(api.MaxInFlight + 1) {
		many += frame(api.KindPing, id+2, nil)
	}
	for name, c := range map[string]struct {
		body    string
		headers []string
		status  int
	}{
		"empty":          {"", nil, 400},
		"no hello":       {ping, nil, 400},
		"truncated":      {helloFrame + ping[:10], nil, 400},
		"repeated ID":    {helloFrame + ping + ping, nil, 400},
		"cancel":         {helloFrame + frame(api.KindCancel, 2, nil), nil, 400},
		"too many":       {many, nil, 413},
		"JSON":           {"{}", []string{"Content-Type", "application/json"}, 415},
		"password":       {helloFrame, []string{"user", "admin"}, 401},
		"another origin": {helloFrame, []string{"Origin", "https://other.example"}, 403},
	} {
		if status, text := post(c.body, c.headers...); status != c.status {
			t.Errorf("%s: status %d, want %d: %.200q", name, status, c.status, text)
		}
	}
	if status, _ := a.do("GET", "/v1/native", ""); status != http.StatusUpgradeRequired {
		t.Errorf("without an upgrade: status %d", status)
	}
	if _, r, err := websocket.Dial(ctx, a.base+"/v1/native", from("https://other.example")); err == nil || r.StatusCode != http.StatusForbidden {
		t.Errorf("a socket of another origin: %v", err)
	}

	_, key := requireLogin(t, d)
	get := helloFrame + frame(api.KindGet, 2, getTask)
	if status, _ := post(get); status != http.StatusUnauthorized {
		t.Errorf("without a key: status %d", status)
	}
	expect(get, map[uint64]api.Code{1: api.CodeOK, 0: api.CodeNotLoggedIn}, "Authorization", "Bearer "+key+"x")
	expect(get+frame(api.KindDropCollection, 3, &api.DropCollectionRequest{Name: "tasks"}),
		map[uint64]api.Code{1: api.CodeOK, 2: api.CodeOK, 3: api.CodeNotAllowed}, "Authorization", "bearer "+key, "Origin", appOrigin)

	socket := dialNativeSocket(t, a.base, from(appOrigin))
	if code := codeOf(socket, api.KindGet, getTask); code != api.CodeNotLoggedIn {
		t.Errorf("before the login: %v", code)
	}
	if code := codeOf(socket, api.KindLogin, &api.LoginRequest{Mechanism: api.LoginToken, Payload: []byte(key)}); code != api.CodeOK {
		t.Errorf("login: %v", code)
	}
	if code := codeOf(socket, api.KindGet, getTask); code != api.CodeOK {
		t.Errorf("after the login: %v", code)
	}
	stop()
	<-socket.Done()
	if err := socket.Err(); !strings.Contains(err.Error(), "shutting down") {
		t.Errorf("the socket ended with %v", err)
	}
}

// A client certificate logs in through the tunnel, but not for a page of another origin.
func TestNativeSocketWithCertificate(t *testing.T) {
	t.Parallel()
	files := certified(t)
	d := startWeb(t, Config{TLS: TLS{Files: files["n1"], Mode: TLSAccept}})
	defer stopDev(t, d)
	if err := dial(t, d).CreateUser(t.Context(), "reports", "p", "admin"); err != nil {
		t.Fatal(err)
	}
	awaitUser(t, d, "reports")
	store, err := certs.Open(files["reports"])
	if err != nil {
		t.Fatal(err)
	}
	base := "http://" + d.Nodes()[0].HTTPAddr() // the dialer encrypts
	for origin, want := range map[string]api.Code{base: api.CodeOK, appOrigin: api.CodeNotLoggedIn} {
		o := from(origin)
		o.HTTPClient = &http.Client{Transport: dialing(store.Dial(certs.TCP, false))}
		if code := codeOf(dialNativeSocket(t, base, o), api.KindClusterStatus, nil); code != want {
			t.Errorf("origin %s: %v, want %v", origin, code, want)
		}
	}
}
