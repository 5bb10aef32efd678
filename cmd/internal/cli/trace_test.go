package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestTraces follows a write and a transaction of a traced client to the disks of three nodes.
func TestTraces(t *testing.T) {
	t.Parallel()
	type span struct {
		TraceID, SpanID, ParentSpanID, Name string
		Status                              struct{ Message string }
	}
	var mu sync.Mutex
	var spans []span
	news := make(chan struct{}, 1)
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var all struct {
			ResourceSpans []struct{ ScopeSpans []struct{ Spans []span } }
		}
		body, err := io.ReadAll(r.Body)
		if err == nil {
			err = json.Unmarshal(body, &all)
		}
		if err != nil || r.URL.Path != "/v1/traces" {
			t.Errorf("%s: %v", r.URL, err)
		}
		mu.Lock()
		for _, r := range all.ResourceSpans {
			for _, s := range r.ScopeSpans {
				spans = append(spans, s.Spans...)
			}
		}
		mu.Unlock()
		select {
		case news <- struct{}{}:
		default:
		}
	}))
	defer collector.Close()
	_, addr := devCluster(t, "--nodes", "3", "--trace-to", collector.URL)
	run := func(parent string, words ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "TRACEPARENT=" + parent}, words...); code != exit.OK {
			t.Fatalf("idb %v: exit code %d: %s%s", words, code, out, errOut)
		}
	}
	const written, committed = "11111111111111111111111111111111", "22222222222222222222222222222222"
	run("", "put", "users", "eve", `{}`) // nobody asks for a trace
	run("00-"+written+"-00f067aa0ba902b7-01", "put", "users", "ada", `{}`)
	run("00-33333333333333333333333333333333-00f067aa0ba902b7-00", "get", "users", "ada") // not sampled
	run("00-"+committed+"-00f067aa0ba902b7-01", "txn", "-e", `put users a {}; put users b {}; put users c {}; put users d {}`)
	// has says whether a trace has a chain of spans, the last one below the one before.
	has := func(trace, parent string, names ...string) bool {
		for _, name := range names {
			i := slices.IndexFunc(spans, func(s span) bool { return s.TraceID == trace && s.ParentSpanID == parent && s.Name == name })
			if i < 0 {
				return false
			}
			parent = spans[i].SpanID
		}
		return true
	}
	late := time.After(20 * time.Second)
	for {
		mu.Lock()
		done := has(written, "00f067aa0ba902b7", "write", "write and sync the leader's log") && has(written, "00f067aa0ba902b7", "write", "replicate and apply") &&
			has(committed, "00f067aa0ba902b7", "commit", "prepare")
		for _, s := range spans {
			if s.TraceID != written && s.TraceID != committed {
				t.Errorf("nobody has asked for %+v", s)
			}
		}
		mu.Unlock()
		if done {
			return
		}
		select {
		case <-news:
		case <-late:
			t.Fatalf("spans are missing: %+v", spans)
		}
	}
}
