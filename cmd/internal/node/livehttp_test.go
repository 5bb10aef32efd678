package node

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// jsonUpdate is an update of the WebSocket, or an event.
type jsonUpdate struct {
	ID             int
	Digest         string
	Reset, Expired bool
	Error          *struct{ Code api.Code }
	Patches        []struct {
		Op       string
		From, To int
		Document map[string]any
	}
}

// jsonResult is a result as docs/live-queries.md tells clients to keep it.
type jsonResult []map[string]any

func (r jsonResult) apply(u jsonUpdate) jsonResult {
	if u.Reset {
		r = nil
	}
	for _, p := range u.Patches {
		if p.Op != "enter" {
			r = slices.Delete(r, p.From, p.From+1)
		}
		if p.Op != "leave" {
			r = slices.Insert(r, p.To, p.Document)
		}
	}
	return r
}

func (r jsonResult) String() string {
	var words []string
	for _, d := range r {
		words = append(words, fmt.Sprint(d["_id"], "=", d["n"]))
	}
	return strings.Join(words, " ")
}

type jsonDelivery struct {
	Time    uint64 `json:",string"`
	Updates []jsonUpdate
	Error   *struct{ Code api.Code }
}

type jsonSocket struct {
	t       *testing.T
	ws      *websocket.Conn
	results map[int]jsonResult
	digests map[int]string
	time    uint64
}

func dialLiveSocket(t *testing.T, d *Dev, first string) *jsonSocket {
	t.Helper()
	ws, _, err := websocket.Dial(t.Context(), "http://"+d.Nodes()[0].HTTPAddr()+"/v1/live", from(appOrigin))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ws.CloseNow() })
	ws.SetReadLimit(-1)
	s := &jsonSocket{t: t, ws: ws, results: map[int]jsonResult{}, digests: map[int]string{}}
	s.send(first)
	return s
}

func (s *jsonSocket) send(text string) {
	s.t.Helper()
	if err := s.ws.Write(s.t.Context(), websocket.MessageText, []byte(text)); err != nil {
		s.t.Fatal(err)
	}
}

// next receives a message and applies it.
func (s *jsonSocket) next() (m jsonDelivery) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	if err := wsjson.Read(ctx, s.ws, &m); err != nil {
		s.t.Fatal(err)
	}
	for _, u := range m.Updates {
		s.results[u.ID], s.digests[u.ID] = s.results[u.ID].apply(u), u.Digest
	}
	s.time = m.Time
	return m
}

func (s *jsonSocket) expect(id int, want string) {
	s.t.Helper()
	if got := s.results[id].String(); got != want {
		s.t.Fatalf("query %d has %q, want %q", id, got, want)
	}
}

func (s *jsonSocket) expectEnd(code api.Code, status websocket.StatusCode) {
	s.t.Helper()
	if m := s.next(); m.Error == nil || m.Error.Code != code {
		s.t.Fatalf("got %+v with error %+v, want %v", m, m.Error, code)
	}
	if _, _, err := s.ws.Read(s.t.Context()); websocket.CloseStatus(err) != status {
		s.t.Errorf("closed with %v, want %v", err, status)
	}
}

func putN(t *testing.T, db *client.DB, collection, id string, n int) {
	t.Helper()
	if _, err := db.Collection(collection).Put(t.Context(), id, map[string]any{"n": n}); err != nil {
		t.Fatal(err)
	}
}

const topTwo = `"id":1,"collection":"scores","sort":{"n":-1},"limit":2`

func TestLiveSocket(t *testing.T) {
	t.Parallel()
	d := startWeb(t, Config{})
	stop := sync.OnceFunc(func() { stopDev(t, d) })
	defer stop()
	db := dial(t, d)
	putN(t, db, "scores", "a", 1)
	putN(t, db, "scores", "b", 2)
	putN(t, db, "others", "x", 5)

	s := dialLiveSocket(t, d, `{"subscribe":[{`+topTwo+`},{"id":2,"collection":"others","group":{"_id":"sum","n":{"$sum":"$n"}}}]}`)
	s.next()
	s.expect(1, "b=2 a=1")
	s.expect(2, "sum=5")

	// One message has all that a transaction changed.
	err := db.Transact(t.Context(), func(tx *client.Tx) error {
		return errors.Join(tx.Collection("scores").Put("a", map[string]any{"n": 3}), tx.Collection("others").Put("y", map[string]any{"n": 1}))
	})
	if err != nil {
		t.Fatal(err)
	}
	s.next()
	s.expect(1, "a=3 b=2")
	s.expect(2, "sum=6")

	// A bad query ends only itself, and messages interrupt the wait.
	s.send(`{"unsubscribe":[2],"subscribe":[{"id":3,"collection":"scores","filter":{"n":{"$nope":1}}}]}`)
	if m := s.next(); len(m.Updates) != 1 || m.Updates[0].Error == nil {
		t.Fatalf("a bad filter: %+v", m)
	}
	putN(t, db, "others", "z", 1)
	written := uint64(d.Nodes()[0].clock.Now())
	s.send(fmt.Sprintf(`{"notBefore":"%d"}`, written))
	if m := s.next(); m.Time < written || len(m.Updates) != 0 {
		t.Fatalf("after notBefore %d: %+v", written, m)
	}

	// Another connection continues with patches.
	_ = s.ws.CloseNow()
	putN(t, db, "scores", "c", 9)
	resumed := dialLiveSocket(t, d, fmt.Sprintf(`{"subscribe":[{%s,"time":"%d","digest":%q}]}`, topTwo, s.time, s.digests[1]))
	resumed.results = s.results
	if m := resumed.next(); m.Updates[0].Reset {
		t.Error("the resumed query began anew")
	}
	resumed.expect(1, "c=9 a=3")
	resumed.send(`{"token":"late"}`)
	resumed.expectEnd(api.CodeBadRequest, websocket.StatusPolicyViolation)
	for _, bad := range []string{``, `[]`, `{"subscribe":[{"id":1}]}`, `{"filter":{}}`, `{}{}`} {
		dialLiveSocket(t, d, bad).expectEnd(api.CodeBadRequest, websocket.StatusPolicyViolation)
	}

	admin, key := requireLogin(t, d)
	for _, first := range []string{`{}`, `{"token":"` + key + `x"}`} {
		dialLiveSocket(t, d, first).expectEnd(api.CodeNotLoggedIn, websocket.StatusPolicyViolation)
	}
	s = dialLiveSocket(t, d, `{"token":"`+key+`","subscribe":[{`+topTwo+`}]}`)
	s.next()
	s.expect(1, "c=9 a=3")
	if err := admin.RevokeKey(t.Context(), "web"); err != nil {
		t.Fatal(err)
	}
	putN(t, admin, "scores", "d", 10)
	if m := s.next(); m.Error == nil && m.Updates[0].Error == nil {
		t.Errorf("a revoked key still receives %+v", m)
	}

	if key, err = admin.CreateKey(t.Context(), "second", "reader", time.Time{}); err != nil {
		t.Fatal(err)
	}
	s = dialLiveSocket(t, d, `{"token":"`+key+`"}`)
	s.next()
	stop()
	if m := s.next(); m.Error == nil || m.Error.Code != api.CodeShuttingDown {
		t.Errorf("at the shutdown: %+v", m)
	}
}

// openEvents starts an event stream, and returns a function that reads the fields of its next event with data.
func openEvents(t *testing.T, address, lastEventID string) func() map[string]string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	r, _ := http.NewRequestWithContext(ctx, "GET", address, nil)
	if lastEventID != "" {
		r.Header.Set("Last-Event-ID", lastEventID)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil || response.StatusCode != http.StatusOK || response.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("%+v, %v", response, err)
	}
	t.Cleanup(func() { response.Body.Close() })
	lines := bufio.NewReader(response.Body)
	return func() map[string]string {
		t.Helper()
		for event := map[string]string{}; ; {
			line, err := lines.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			if line == "\n" && event["data"] != "" {
				return event
			}
			name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
			event[name] = value
		}
	}
}

func TestLiveEvents(t *testing.T) {
	t.Parallel()
	d := startWeb(t, Config{})
	stop := sync.OnceFunc(func() { stopDev(t, d) })
	defer stop()
	db, a := dial(t, d), newAsking(t, d.Nodes()[0])
	putN(t, db, "scores", "a", 1)
	path := "/v1/live/scores?" + url.Values{"filter": {`{"n":{"$gt":0}}`}, "sort": {`{"n":1}`}, "projection": {`{"n":1}`}}.Encode()
	var result jsonResult
	expect := func(event map[string]string, reset bool, want string) {
		t.Helper()
		var u jsonUpdate
		if err := json.Unmarshal([]byte(event["data"]), &u); err != nil {
			t.Fatal(err)
		}
		if result = result.apply(u); u.Reset != reset || result.String() != want {
			t.Fatalf("%v gives %q, want %q", event, result, want)
		}
	}
	next := openEvents(t, a.base+path, "")
	expect(next(), true, "a=1")
	putN(t, db, "scores", "b\n\ndata: x", 2) // text cannot end an event
	last := next()
	expect(last, false, "a=1 b\n\ndata: x=2")

	putN(t, db, "scores", "a", 0)
	next = openEvents(t, a.base+path, last["id"])
	expect(next(), false, "b\n\ndata: x=2")
	expect(openEvents(t, a.base+path, last["id"][:strings.Index(last["id"], "-")]+"-1")(), true, "b\n\ndata: x=2")

	for _, bad := range [][]string{{path, "Last-Event-ID", "7"}, {path + "&skip=1"}, {"/v1/live/scores?filter=" + url.QueryEscape(`{"$nope":1}`)}} {
		if status, text := a.do("GET", bad[0], "", bad[1:]...); status != http.StatusBadRequest {
			t.Errorf("%v: status %d: %s", bad, status, text)
		}
	}
	if status, _ := a.do("HEAD", path, ""); status != http.StatusMethodNotAllowed {
		t.Errorf("HEAD: status %d", status)
	}

	// A client that reads nothing holds up neither writers nor the shutdown.
	large := map[string]any{"text": strings.Repeat("x", 900<<10)}
	for i := range 12 {
		if _, err := db.Collection("large").Put(t.Context(), fmt.Sprint(i), large); err != nil {
			t.Fatal(err)
		}
	}
	openEvents(t, a.base+"/v1/live/large", "")
	putN(t, db, "large", "0", 1)
	stop()
	if event := next(); event["event"] != "problem" || !strings.Contains(event["data"], `"code":507`) {
		t.Errorf("at the shutdown: %v", event)
	}
}
