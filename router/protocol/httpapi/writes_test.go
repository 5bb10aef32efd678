package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/protocol/web"
	"github.com/impossibledb/idb/router/routertest"
	_ "github.com/impossibledb/idb/router/routertest/link"
)

// newTestServer serves a cluster in memory, whose collection c has the documents a and b with n: 0.
func newTestServer(t *testing.T) (*Server, *routertest.FakeCluster) {
	c := routertest.NewFakeCluster(t, 1, 1)
	c.Put("n1", "c", "a", routertest.M{"n": 0})
	c.Put("n1", "c", "b", routertest.M{"n": 0})
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	s := New(Options{Engine: e, Gate: web.NewGate(web.Options{View: e.Opts.Placement.View})})
	t.Cleanup(s.Close)
	return s, c
}

func post(ctx context.Context, s *Server, path, body string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost/v1/"+path, strings.NewReader(body))
	r.Header.Set("Content-Type", jsonType)
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w
}

// A write that waits for a leader runs to its end after its client has left and a shutdown has begun.
func TestWriteOutlivesClient(t *testing.T) {
	const update = `"filter":{},"update":{"$inc":{"n":1}}`
	for name, tc := range map[string]struct{ path, body, count string }{
		"update":           {"collections/c/update", `{` + update + `,"inParts":true}`, "2"},
		"bulk":             {"collections/c/bulk", `{"operations":[{"insert":{"document":{"n":1}}}]}`, "1"},
		"transaction":      {"transactions", `{"operations":[{"collection":"c","updateWhere":{` + update + `}}]}`, "2"},
		"$merge":           {"collections/c/aggregate", `{"pipeline":[{"$set":{"n":1}},{"$merge":"c"}]}`, "2"},
		"find":             {"collections/c/find", `{}`, "0"},
		"aggregate":        {"collections/c/aggregate", `{"pipeline":[]}`, "0"},
		"read transaction": {"transactions", `{"operations":[{"collection":"c","count":{}}]}`, "0"},
	} {
		t.Run(name, func(t *testing.T) {
			routertest.InVirtualTime(t, func(t *testing.T) {
				s, c := newTestServer(t)
				c.Groups[1].SetLeader("")
				ctx, leave := context.WithCancel(t.Context())
				time.AfterFunc(100*time.Millisecond, leave)
				ended := make(chan struct{}, 1)
				go func() {
					post(ctx, s, tc.path, tc.body)
					ended <- struct{}{}
				}()
				time.Sleep(200 * time.Millisecond)
				if got, want := len(ended) == 1, tc.count == "0"; got != want {
					t.Errorf("the request has ended with its client: %v, want %v", got, want)
				}

				time.AfterFunc(time.Second, func() { c.Groups[1].SetLeader("n1") })
				if err := s.FinishWrites(t.Context()); err != nil {
					t.Fatal(err)
				}
				if w := post(t.Context(), s, "collections/c/update", `{`+update+`}`); w.Code != http.StatusServiceUnavailable {
					t.Errorf("a write after FinishWrites: %d %s", w.Code, w.Body)
				}
				w := post(t.Context(), s, "collections/c/count", `{"filter":{"n":1}}`)
				if !strings.Contains(w.Body.String(), `"count":`+tc.count) {
					t.Errorf("written: %s, want %s", w.Body, tc.count)
				}
			})
		})
	}
}

// The SDKs send the same request to the engine.
func TestReplacementNeedsOneDocument(t *testing.T) {
	s, _ := newTestServer(t)
	const path = "collections/c/update"
	for _, tc := range []struct{ path, body string }{
		{path, `{"filter":{},"update":{}}`},
		{path, `{"filter":{},"update":{"plan":"pro"}}`},
		{path, `{"filter":{},"update":{"plan":"pro"},"limit":2}`},
		{path, `{"filter":{},"update":{"plan":"pro"},"upsert":true}`},
		{path, `{"filter":{},"update":{"plan":"pro"},"inParts":true}`},
		{"transactions", `{"operations":[{"collection":"c","updateWhere":{"filter":{},"update":{}}}]}`},
		{"transactions", `{"operations":[{"collection":"c","update":{"id":"a","update":{"plan":"pro"}}}]}`},
		{"collections/c/bulk", `{"operations":[{"update":{"id":"a","update":{"plan":"pro"}}}]}`},
	} {
		if w := post(t.Context(), s, tc.path, tc.body); !strings.Contains(w.Body.String(), `"status":400`) {
			t.Errorf("%s: %d %s", tc.body, w.Code, w.Body)
		}
	}
	for _, one := range []string{`"limit":1`, `"return":"new"`} {
		w := post(t.Context(), s, path, `{"filter":{"n":0},"update":{"plan":"pro"},`+one+`}`)
		if !strings.Contains(w.Body.String(), `"modified":1`) {
			t.Errorf("%s: %d %s", one, w.Code, w.Body)
		}
	}
}
