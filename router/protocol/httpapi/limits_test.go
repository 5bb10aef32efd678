package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/routertest"
)

const largeDocuments = 100

// withLargeCollection returns a server whose collection "large" has more than mediumResult.
func withLargeCollection(t *testing.T) *Server {
	s, c := newTestServer(t)
	ids := make([]string, largeDocuments)
	for i := range ids {
		ids[i] = fmt.Sprint(i)
	}
	routertest.Fill(t, c, "large", ids, 50<<10)
	return s
}

func TestLargeResults(t *testing.T) {
	s := withLargeCollection(t)
	budget := &s.o.Engine.Memory
	for path, body := range map[string]string{"find": `{"withIds":true}`, "aggregate": `{"pipeline":[]}`} {
		budget.Results, budget.LargeResults = memory.NewPool(2*mediumResult), memory.NewPool(largestResult)
		w := post(t.Context(), s, "collections/large/"+path, body)
		var result struct{ Documents, IDs []any }
		err := json.Unmarshal(w.Body.Bytes(), &result)
		if err != nil || len(result.Documents) != largeDocuments || path == "find" && len(result.IDs) != largeDocuments {
			t.Errorf("%s: %d documents and %d IDs, %v", path, len(result.Documents), len(result.IDs), err)
		}
		medium, _ := budget.Results.Usage()
		large, _ := budget.LargeResults.Usage()
		if w.Header().Get("Content-Length") != "" || medium+large != 0 {
			t.Errorf("%s: the response was not streamed, or %d bytes stay charged", path, medium+large)
		}

		budget.Results, budget.LargeResults = memory.NewPool(0), memory.NewPool(0)
		if w := post(t.Context(), s, "collections/large/"+path, body); w.Code != http.StatusTooManyRequests {
			t.Errorf("%s without memory: %d %.200s", path, w.Code, w.Body)
		}
		if w := post(t.Context(), s, "collections/c/"+path, body); w.Code != http.StatusOK {
			t.Errorf("a small %s without memory: %d %.200s", path, w.Code, w.Body)
		}
	}
}

// observedWriter calls a function before each write of a response.
type observedWriter struct {
	http.ResponseWriter
	beforeWrite func()
}

func (w observedWriter) Write(p []byte) (int, error) {
	w.beforeWrite()
	return w.ResponseWriter.Write(p)
}

// A client that reads slowly holds the memory of its own result, not that of the largest possible one.
func TestSentResultHoldsItsSize(t *testing.T) {
	s := withLargeCollection(t)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/v1/collections/large/documents", nil)
	var most int64
	s.ServeHTTP(observedWriter{httptest.NewRecorder(), func() {
		held, _ := s.o.Engine.Memory.LargeResults.Usage()
		most = max(most, held)
	}}, r)
	if most < mediumResult || most > 3*mediumResult {
		t.Errorf("a result of 5 MB holds %d bytes while it is sent", most)
	}
}

func TestPanicEndsOnlyItsRequest(t *testing.T) {
	s, c := newTestServer(t)
	c.Put("n1", "broken", "a", routertest.M{})
	feature := engine.Feature{Name: "panic", Start: func(*engine.Engine) engine.Parts {
		return engine.Parts{Hooks: []engine.StagedHook{{Stage: engine.StageValidate, Hook: routertest.PanicHook("broken")}}}
	}}
	if err := s.o.Engine.Register(feature); err != nil {
		t.Fatal(err)
	}
	for path, body := range map[string]string{
		"collections/broken/documents": `{}`,
		"collections/broken/update":    `{"filter":{},"update":{"$set":{"n":1}}}`,
		"collections/broken/aggregate": `{"pipeline":[{"$set":{"n":1}},{"$merge":"broken"}]}`,
		"transactions":                 `{"operations":[{"collection":"broken","insert":{"document":{}}},{"collection":"c","insert":{"document":{}}}]}`,
	} {
		before := s.o.Engine.Panics()
		w := post(t.Context(), s, path, body)
		if w.Code != http.StatusInternalServerError || strings.Contains(w.Body.String(), "secret") || s.o.Engine.Panics() == before {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
	native := &api.WriteRequest{Collection: "broken", Items: []api.WriteItem{{RequestID: c.RequestID(), Op: api.OpPut, ID: "b", Body: doc.EmptyMap()}}}
	if _, err := c.Write("n1", native); api.CodeOf(err) != api.CodeInternal {
		t.Errorf("over the native protocol: %v", err)
	}
	if w := post(t.Context(), s, "collections/c/update", `{"filter":{},"update":{"$set":{"n":1}}}`); w.Code != http.StatusOK {
		t.Errorf("afterwards: %d %s", w.Code, w.Body)
	}
}

func TestRequestsAreTraced(t *testing.T) {
	s, _ := newTestServer(t)
	var tracer trace.Tracer
	s.o.Trace = func(ctx context.Context, _, name, collection string) (context.Context, *trace.Span) {
		return ctx, tracer.Start(trace.Context{}, name+" "+collection)
	}
	post(t.Context(), s, "collections/c/count", `{}`)
	post(t.Context(), s, "collections/c/find", `{"filter":{"$wrong":1}}`)
	spans, _ := tracer.Take()
	if len(spans) != 2 || spans[0].Name != "count c" || spans[0].Failed != "" || spans[1].Failed != api.CodeBadQuery.String() {
		t.Errorf("%+v", spans)
	}
}

func TestTransactionsAndPagesAreCharged(t *testing.T) {
	s := withLargeCollection(t)
	budget := &s.o.Engine.Memory
	const read = `{"collection":"large","find":{}},{"collection":"c","get":{"id":"a"}}`
	for range 8 {
		post(t.Context(), s, "collections/large/update", `{"filter":{"_id":"0"},"update":{"$inc":{"u":1}}}`)
	}
	for name, r := range map[string][3]string{
		"reads":   {http.MethodPost, "transactions", `{"operations":[` + read + `]}`},
		"writes":  {http.MethodPost, "transactions", `{"operations":[` + read + `,{"collection":"c","delete":{"id":"b"}}]}`},
		"history": {http.MethodGet, "collections/large/history/0"},
		"changes": {http.MethodGet, "changes?collection=large&after=" + fmt.Sprint(createdAt(s, "large"))},
	} {
		send := func() *httptest.ResponseRecorder {
			req := httptest.NewRequestWithContext(t.Context(), r[0], "http://localhost/v1/"+r[1], strings.NewReader(r[2]))
			req.Header.Set("Content-Type", jsonType)
			w := httptest.NewRecorder()
			s.ServeHTTP(w, req)
			return w
		}
		budget.Results, budget.LargeResults = memory.NewPool(0), memory.NewPool(0)
		if w := send(); w.Code != http.StatusTooManyRequests {
			t.Errorf("%s without memory: %d %.200s", name, w.Code, w.Body)
		}
		budget.Results, budget.LargeResults = memory.NewPool(2*mediumResult), memory.NewPool(largestResult)
		w := send()
		var body struct {
			Results []struct{ Documents []any }
		}
		err := json.Unmarshal(w.Body.Bytes(), &body)
		if w.Code != http.StatusOK || err != nil || r[0] == http.MethodPost && len(body.Results[0].Documents) != largeDocuments {
			t.Errorf("%s: %d %.200s, %v", name, w.Code, w.Body, err)
		}
	}
}

func createdAt(s *Server, collection string) uint64 {
	c, _ := s.o.Engine.Opts.Placement.View().Collection(collection)
	return c.CreatedAt
}
