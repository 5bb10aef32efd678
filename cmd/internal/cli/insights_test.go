package cli

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/insight"
	"github.com/impossibledb/idb/router/routertest"
)

// A shell splits each suggested command, and the real command line runs it.
func TestInsightCommandsRun(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	const field = "it's \"$(x)\"\x1b"
	ids := []string{"-x 'y' $(z)", "a\n\x1b[2J\u202e"}
	for _, id := range ids {
		r.must(errorOf(r.db.Collection("c").Put(t.Context(), id, client.D{field: []int{1, 2}})))
	}
	if got := r.run("insights"); got != "no insights\n" {
		t.Errorf("a healthy cluster: %s", got)
	}
	for range 10 {
		r.run("find c --skip 2000 --sort -n")
	}
	if got := r.run("insights c"); !strings.Contains(got, "$ idb find c --limit 100 --sort -n\n") {
		t.Errorf("deep paging: %s", got)
	}
	if got := r.run("insights -o json"); !strings.HasPrefix(got, `{"insights":[{"kind":"deep-paging","collection":"c"`) {
		t.Errorf("as JSON: %s", got)
	}
	r.exits(exit.NotFound, "insights absent")

	node := &insight.Snapshot{}
	node.History.Idle = map[placement.CollectionID]time.Duration{1: 1000 * time.Hour}
	for _, id := range ids {
		for _, event := range []insight.Event{insight.Reads, insight.Writes, insight.Conflicts} {
			node.Counts = append(node.Counts, insight.Count{Event: event, Key: insight.Key{Collection: 1, ID: id}, N: 1e6})
		}
	}
	node.Counts = append(node.Counts,
		insight.Count{Event: insight.Loops, Key: insight.Key{Collection: 1, Field: field, Target: 1, TargetField: "_id"}, N: 9},
		insight.Count{Event: insight.DeepPages, Key: insight.Key{Collection: 1, Field: "-a b,c"}, N: 99})
	var all []api.Insight
	now := time.Now().Truncate(time.Hour)
	for _, last := range []api.MetricSample{{Requests: 1e6, RequestMicros: 1e12}, {}} {
		for i := 800; i >= 0; i-- {
			s := api.MetricSample{Requests: 1e4, RequestMicros: 1e7}
			if i == 0 {
				s = last
			}
			s.Time, s.Millis, s.DiskFreeBytes = uint64(now.UnixMilli()-int64(i)*900_000), 900_000, uint64(200+i)<<20
			node.History.Add(s)
		}
		cluster := insight.Cluster{Now: now, Nodes: []*insight.Snapshot{node}, Collections: map[placement.CollectionID]insight.Collection{1: {Name: "c", Readable: true}}}
		all = append(all, cluster.Detect()...)
	}
	var sample, versions []api.Document
	for i := range 60 {
		value := []any{1, "text"}[i/30]
		sample = append(sample, api.Document{UpdatedAt: uint64(i), Body: routertest.Body(t, client.D{field: value})})
		versions = append(versions, api.Document{Body: routertest.Body(t, client.D{field: make([]int, 60-i)})})
	}
	array, _ := insight.UnboundedArray("c", insight.Array{ID: ids[0], Path: field}, versions)
	all, _ = insight.Rank(append(append(all, array), insight.TypeDrift("c", sample)...))

	kinds, done := map[string]bool{}, map[string]bool{}
	for _, x := range all {
		if kinds[x.Kind] = true; done[x.Command] {
			continue
		}
		done[x.Command] = true
		if text := x.Summary + x.Evidence + x.Advice + x.Command; strings.ContainsAny(text, "\n\x1b\u202e") {
			t.Errorf("control characters in %q", text)
		}
		words, err := exec.Command("sh", "-c", `idb() { printf '%s\n' "$@"; }; `+x.Command).Output()
		r.must(err)
		code, out, errOut := runCLI(t, "", r.env, strings.Split(strings.TrimSpace(string(words)), "\n")...)
		if code != exit.OK || x.Kind == api.InsightHotDocument && out == "" {
			t.Errorf("%s: exit code %d\n%s%s", x.Command, code, out, errOut)
		}
	}
	if n, err := r.db.Collection("c_elements").Count(t.Context()); len(kinds) != 10 || n != 4 {
		t.Errorf("kinds: %v; copied elements: %d, %v", kinds, n, err)
	}
}
