package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestTop compares two answers of a cluster: a node was started again in between.
func TestTop(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 12, 23, 15, 0, 0, 0, time.UTC)
	s := threeNodes()
	s.Nodes[0].Status.Load = api.NodeLoad{Requests: 100, RequestMicros: 1e6, Kinds: []api.RequestLoad{{Kind: "get", Requests: 100, Micros: 1e6, Spread: []uint64{90, 10}}}}
	s.Nodes[1].Status.Load = api.NodeLoad{Requests: 5000}
	shape := func(calls, micros uint64) []client.NodeQueries {
		return []client.NodeQueries{{Node: "n1", Queries: []client.QueryShape{{Collection: "users", What: "find", Shape: `{"n":?}`, Calls: calls, Micros: micros}, {Collection: "old", Calls: 7}}}}
	}
	waiter := client.RequestID{Time: 1 << 16}
	before := look{at: at, status: &s, queries: shape(10, 1000), txns: &client.TransactionList{}}
	later := threeNodes()
	later.Nodes[0].Status.Load = api.NodeLoad{Requests: 300, RequestMicros: 1.2e6, CPUMicros: 1e6, Kinds: []api.RequestLoad{{Kind: "get", Requests: 300, Micros: 1.2e6, Spread: []uint64{90, 208, 0, 2}}}}
	later.Nodes[1].Status.Load = api.NodeLoad{Requests: 20, Kinds: []api.RequestLoad{{Kind: "write", Requests: 20, Micros: 1000, Spread: []uint64{20}}}}
	later.Nodes[2] = api.NodeAnswer{ID: "n3", Status: api.NodeStatus{UptimeSeconds: 3600, Load: api.NodeLoad{Requests: 1e6}}} // it was silent before
	now := look{at: at.Add(2 * time.Second), status: &later, queries: shape(14, 9000),
		running: []client.NodeRunning{{Node: "n1", Queries: []client.RunningQuery{{ID: "n1:7", Collection: "users", What: "find", Shape: "{}", Micros: 2e6, Docs: 1000}}}},
		txns:    &client.TransactionList{Waits: []api.TxnWait{{ID: waiter, For: waiter, Micros: 1.5e6, What: api.WaitLock, Group: 1, Collection: "users", Document: "ada"}}}}
	v := newNowView(&before, &now)
	if got, want := fmt.Sprint(v.Requests), "[{get 100 1000 100 100 200000} {write 10 50 50 50 1000}]"; got != want {
		t.Errorf("requests %s, want %s", got, want)
	}
	if got := within([]uint64{50, 30, 20}, 0.99); got != 200 {
		t.Errorf("99 of 100 requests within %d µs, want 200", got)
	}
	text := v.String()
	for _, want := range []string{
		"15:00:02   110 requests/s in the last 2 s", "n1    ready             100  1.0 ms  0.50", "n2    disk full          10",
		`find users {"n":?}`, "n1:7 for 2.0 s, 1,000 documents examined: find users {}", "has waited 1.5s for", ": users/ada\n", "the replica of g2 on n2 has stopped",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in\n%s", want, text)
		}
	}
	if strings.Contains(text, "find old") {
		t.Errorf("a query that nobody has asked since is listed:\n%s", text)
	}
}

// TestTopOnce asks a real cluster.
func TestTopOnce(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	env := []string{"IDB_ADDR=" + addr}
	if code, out, errOut := runCLI(t, "", env, "top", "--every", "100ms"); code != exit.OK || !strings.Contains(out, "\nn1    ready") {
		t.Errorf("exit code %d\n%s%s", code, out, errOut)
	}
	var v nowView
	_, out, errOut := runCLI(t, "", env, "top", "--every", "100ms", "--once", "-o", "json")
	if err := json.Unmarshal([]byte(out), &v); err != nil || len(v.Nodes) != 1 || v.Shapes == nil || v.Waits == nil {
		t.Errorf("%v: %s%s", err, out, errOut)
	}
}

func TestRecentLog(t *testing.T) {
	t.Parallel()
	var passed bytes.Buffer
	l := &recentLog{to: &passed}
	for i := range 20_000 {
		fmt.Fprintf(l, "line %d of a log that is longer than what is kept\n", i)
	}
	got := string(l.Bytes())
	first, _, _ := strings.Cut(got, "\n")
	if len(got) > recentBytes || len(got) < recentBytes-100 || !strings.HasPrefix(first, "line ") || !strings.HasSuffix(got, "line 19999 of a log that is longer than what is kept\n") {
		t.Errorf("%d bytes from %q on", len(got), first)
	}
	if strings.Count(passed.String(), "\n") != 20_000 {
		t.Error("lines were not passed on")
	}
}
