package cli

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/router/routertest"
)

// threeProcesses are three nodes that no init has formed yet, and their client
// addresses. What each logs is on its standard error.
func threeProcesses(t *testing.T) (nodes []*running, addrs string) {
	t.Helper()
	port, dir := freePorts(t, 9), t.TempDir()
	var all []string
	for i := range 3 {
		at := func(k int) string { return fmt.Sprintf("127.0.0.1:%d", port+3*i+k) }
		id := fmt.Sprintf("n%d", i+1)
		nodes = append(nodes, start(t, "node", "--id", id, "--data", dir+"/"+id, "--client-addr", at(0), "--peer-addr", at(1), "--http-addr", at(2),
			"--election-timeout", "2s")) // elections on a busy machine may cause warnings
		all = append(all, at(0))
	}
	for i, addr := range all {
		waitListening(t, nodes[i], addr)
	}
	return nodes, strings.Join(all, ",")
}

// A cluster that is formed, used and stopped logs no warnings. With two of its
// three nodes gone a command says first that there is no majority, then who is
// missing. (Nodes that stay away for long are a warning, so the log is read first.)
func TestLifeOfThreeNodes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes its time")
	}
	nodes, addrs := threeProcesses(t)
	env := []string{"IDB_ADDR=" + addrs, "IDB_TIMEOUT=30s"}
	must := func(args ...string) {
		t.Helper()
		if code, out, errOut := runCLI(t, "", env, args...); code != exit.OK {
			t.Fatalf("%v: exit code %d, %s%s", args, code, out, errOut)
		}
	}
	must("cluster", "init", "--shards=8", "--nodes", addrs)
	must("cluster", "status", "--check", "--wait", "30s")
	must("put", "users", "ada", `{"name":"Ada"}`)
	for i, n := range nodes[:2] {
		if code := n.end(t); code != exit.OK {
			t.Errorf("n%d ended with exit code %d", i+1, code)
		}
	}
	complaint := regexp.MustCompile(`(?m)^.*\[(WARN|ERROR)\].*$`)
	for i, n := range nodes {
		for _, line := range complaint.FindAllString(n.errOut.String(), -1) {
			t.Errorf("n%d: %s", i+1, line)
		}
	}

	first := strings.Split(addrs, ",")
	routertest.Until(t, "n3 to lose all leaders", func() bool {
		_, out, _ := runCLI(t, "", env, "cluster", "status", "-o", "json")
		var v statusView
		return json.Unmarshal([]byte(out), &v) == nil && len(v.Groups) == 9 && !slices.ContainsFunc(v.Groups, func(g health.Group) bool { return g.Leader != "" })
	})
	var commands sync.WaitGroup
	for _, args := range [][]string{{"get", "users", "ada"}, {"put", "users", "ada", "{}"}, {"collection", "list"}} {
		commands.Go(func() {
			code, _, errOut := runCLI(t, "", env, append(args, "--timeout", "2s")...)
			outcome, wanted := "not executed", exit.Unavailable
			if args[0] == "put" && code == exit.Unknown {
				// A stalled node did not reject the last attempt in time. TestRejectedWriteIsNotInDoubt in
				// client/route has the case of a node that does, in virtual time.
				outcome, wanted = "outcome unknown: the request may have been applied", exit.Unknown
			}
			want := fmt.Sprintf("%s; no leader for placement, g1, g2 and 6 others: n1 (%s) and n2 (%s) are not responding; timed out", outcome, first[0], first[1])
			if code != wanted || !strings.Contains(errOut, want) || strings.Contains(errOut, "last:") {
				t.Errorf("%v: exit code %d, %q, want %q", args, code, errOut, want)
			}
		})
	}
	commands.Wait()
	want := fmt.Sprintf("placement has no leader: n1 (%s) and n2 (%s) are not responding", first[0], first[1])
	if code, out, errOut := runCLI(t, "", env, "cluster", "status", "--check"); code != exit.Unavailable || !strings.Contains(errOut, want) || strings.Contains(out, "group g1 has") {
		t.Errorf("status: exit code %d, %q, want %q\n%s", code, errOut, want, out)
	}
	if code := nodes[2].end(t); code != exit.OK {
		t.Errorf("n3 ended with exit code %d", code)
	}
}
