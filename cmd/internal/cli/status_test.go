package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

func status(id string, groups ...api.GroupStatus) api.NodeAnswer {
	return api.NodeAnswer{ID: id, Status: api.NodeStatus{
		Node: api.NodeInfo{ID: id}, Version: "0.1.0", Ready: true, Epoch: 1, UptimeSeconds: 3725,
		DiskFreeBytes: 5 << 30, DiskUsedBytes: 123 << 20, MemoryBytes: 96 << 20, Groups: groups,
	}}
}

// threeNodes is a cluster in trouble: the clock of n1 is off, n3 is down, the disk of n2 is full, g2
// has no leader, and a deposed n2 still believes it leads g1.
func threeNodes() api.ClusterStatus {
	nodes := []api.NodeInfo{
		{ID: "n1", ClientAddr: "127.0.0.1:7400", PeerAddr: "127.0.0.1:7401", HTTPAddr: "127.0.0.1:7402", Region: "eu", Zone: "a"},
		{ID: "n2", ClientAddr: "127.0.0.1:7410", PeerAddr: "127.0.0.1:7411", HTTPAddr: "127.0.0.1:7412", Zone: "b"},
		{ID: "n3", ClientAddr: "127.0.0.1:7420", PeerAddr: "127.0.0.1:7421", HTTPAddr: "127.0.0.1:7422"},
	}
	all := []string{"n1", "n2", "n3"}
	s := api.ClusterStatus{
		Topology: api.Topology{
			ClusterID: "5f0c", Epoch: 1, Catalog: 4, Owners: []uint32{1, 2, 1, 2, 1}, Nodes: nodes,
			Groups:      []api.GroupInfo{{ID: 2, Replicas: all, Leader: "n3", Preferred: "n3"}, {ID: 1, Replicas: all, Leader: "n1", Preferred: "n3"}},
			Leaders:     api.LeadersTogether,
			Collections: []api.CollectionInfo{{ID: 1, Name: "users"}, {ID: 2, Name: "old", Dropping: true}},
		},
		Nodes: []api.NodeAnswer{
			status("n1", api.GroupStatus{ID: 0, State: "leader", Leader: "n1", Term: 2, Commit: 17, Applied: 17},
				api.GroupStatus{ID: 1, State: "leader", Leader: "n1", Term: 7, Commit: 1200, Applied: 1199, Documents: 171075, Bytes: 30 << 20},
				api.GroupStatus{ID: 2, State: "follower", Leader: "n3", Term: 3, Commit: 50, Applied: 50, Documents: 3, Bytes: 100}),
			status("n2", api.GroupStatus{ID: 0, State: "follower", Leader: "n1", Term: 2, Commit: 17, Applied: 17},
				api.GroupStatus{ID: 1, State: "leader", Leader: "n2", Term: 6, Commit: 1000, Applied: 1000, Documents: 5},
				api.GroupStatus{ID: 2, State: "stopped", Term: 3, Commit: 40, Applied: 40, Error: "digest differs from the leader's at index 40"}),
			{ID: "n3", Error: "no answer within 1s: connection refused"},
		},
	}
	s.Nodes[1].Status.DiskFull = true
	s.Nodes[0].Status.Problems = []api.NodeProblem{{Kind: api.ProblemClock, Text: "the wall clock is 8h0m0s ahead of the other nodes' (set it)"}}
	return s
}

func TestStatusTable(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	if err := newStatusView(threeNodes()).writeTable(&b); err != nil {
		t.Fatal(err)
	}
	golden(t, "status", b.String())
}

func TestStatusJSON(t *testing.T) {
	t.Parallel()
	b, err := json.MarshalIndent(newStatusView(threeNodes()), "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "status-json", string(b)+"\n")
}

// A group that is not led by who should lead it is named.
func TestLeadersAway(t *testing.T) {
	t.Parallel()
	v := newStatusView(threeNodes())
	if got := strings.Join(v.away(), ", "); got != "g1 is led by n1 instead of n3, g2 has no leader" {
		t.Errorf("away: %q", got)
	}
	v.Groups[1].Leader, v.Groups[2].Leader = "n3", "n3"
	if got := v.away(); len(got) != 0 {
		t.Errorf("nothing is away, but %q", got)
	}
}

// TestStatusOfAnything: any part of the answer may be missing.
func TestStatusOfAnything(t *testing.T) {
	t.Parallel()
	whole := threeNodes()
	for name, s := range map[string]api.ClusterStatus{
		"nothing":     {},
		"no answers":  {Topology: whole.Topology},
		"no topology": {Nodes: whole.Nodes},
		"strangers":   {Topology: whole.Topology, Nodes: []api.NodeAnswer{status("n9", api.GroupStatus{ID: 99})}},
	} {
		v := newStatusView(s)
		var b strings.Builder
		if err := v.writeTable(&b); err != nil || b.Len() == 0 {
			t.Errorf("%s: %v, %q", name, err, b.String())
		}
		if v.Nodes == nil || v.Groups == nil || v.Problems == nil {
			t.Errorf("%s: null in JSON where a list belongs", name)
		}
	}
	if v := newStatusView(api.ClusterStatus{Topology: whole.Topology}); len(v.Problems) != 5 {
		t.Errorf("no node answers: problems %q; want 3 nodes, and all groups together", v.Problems)
	}
}

// Nodes that are no cluster yet are no empty cluster: the command says what they
// are and what to do, and fails.
func TestStatusBeforeInit(t *testing.T) {
	t.Parallel()
	port := freePorts(t, 3)
	at := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", port+i) }
	n := start(t, "node", "--id", "n1", "--data", t.TempDir(), "--client-addr", at(0), "--peer-addr", at(1), "--http-addr", at(2))
	waitListening(t, n, at(0))
	env := []string{"IDB_ADDR=" + at(0), "IDB_TIMEOUT=20s"}
	for _, args := range [][]string{{"cluster", "status"}, {"cluster", "status", "--check"}, {"cluster", "status", "-o", "json"}} {
		code, out, errOut := runCLI(t, "", env, args...)
		if code != exit.Unavailable || !strings.HasPrefix(errOut, "idb: the cluster is not initialized: node n1 at "+at(0)) || !strings.Contains(errOut, "idb cluster init") {
			t.Errorf("%v: exit code %d, %q", args, code, errOut)
		}
		if args[len(args)-1] != "json" {
			if out != "" {
				t.Errorf("%v shows a cluster: %s", args, out)
			}
			continue
		}
		var v statusView
		if err := json.Unmarshal([]byte(out), &v); err != nil || len(v.Problems) != 1 || len(v.Groups) != 0 {
			t.Errorf("%v: %v: %s", args, err, out)
		}
	}
	if code, _, errOut := runCLI(t, "", env, "cluster", "init", "--shards=8", "--nodes", at(0)); code != exit.OK {
		t.Fatalf("cluster init: exit code %d, %s", code, errOut)
	}
	if code, out, errOut := runCLI(t, "", env, "cluster", "status", "--wait", "20s", "--check"); code != exit.OK || !strings.HasPrefix(out, "cluster ") {
		t.Errorf("after init: exit code %d, %s%s", code, out, errOut)
	}
	if code := n.end(t); code != exit.OK {
		t.Errorf("the node ended with exit code %d:\n%s", code, n.errOut)
	}
}

func TestProgressText(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		bytes, total, docs int64
		elapsed            time.Duration
		columns            int
		want               string
	}{
		{53, 100, 91210, 3340 * time.Millisecond, 100, "cities  ███████████████████░░░░░░░░░░░░░░░░░   53%   91,210 documents   27,308/s   3s left"},
		{0, 100, 0, 0, 100, "cities  ░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░░    0%   0 documents   0/s"},
		{100, 100, 171075, 5 * time.Second, 100, "cities  ████████████████████████████████████  100%   171,075 documents   34,215/s"},
		{50, 100, 10, time.Second, 60, "cities    50%   10 documents   10/s   1s left"},
		{50, 100, 10, time.Second, 0, "cities    50%   10 documents   10/s   1s left"},
		{50, 0, 10, time.Second, 100, "cities   10 documents   10/s"},
		{999, 100, 10, time.Second, 80, "cities  ████████████████  100%   10 documents   10/s"},
	} {
		if got := display.ProgressText("cities", tc.bytes, tc.total, tc.docs, tc.elapsed, tc.columns); got != tc.want {
			t.Errorf("\n got  %s\n want %s", got, tc.want)
		}
	}
}

func TestNumbersForEyes(t *testing.T) {
	t.Parallel()
	for n, want := range map[int64]string{0: "0", 7: "7", 999: "999", 1000: "1,000", 171075: "171,075", 1234567: "1,234,567", -1234: "-1,234"} {
		if got := display.Thousands(n); got != want {
			t.Errorf("display.Thousands(%d) = %s, want %s", n, got, want)
		}
	}
	for n, want := range map[uint64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1536: "1.5 KiB", 1 << 20: "1.0 MiB", 1<<20 - 1: "1.0 MiB", 5 << 30: "5.0 GiB", 1<<64 - 1: "16384.0 PiB"} {
		if got := display.Bytes(n); got != want {
			t.Errorf("display.Bytes(%d) = %s, want %s", n, got, want)
		}
	}
	for n, want := range map[uint64]string{5: "5s", 65: "1m5s", 3725: "1h2m", 90000: "1d1h"} {
		if got := upText(n); got != want {
			t.Errorf("upText(%d) = %s, want %s", n, got, want)
		}
	}
	for d, want := range map[time.Duration]string{
		time.Second: "1s", 10 * time.Second: "10s", time.Minute: "1m", 10 * time.Minute: "10m", 90 * time.Second: "1m30s",
		time.Hour: "1h", 720 * time.Hour: "720h", 90 * time.Minute: "1h30m", time.Hour + 10*time.Second: "1h0m10s",
	} {
		if got := display.Duration(d); got != want {
			t.Errorf("display.Duration(%v) = %s, want %s", d, got, want)
		}
	}
}

// Long reads are one line each, whatever the number of groups that keep history
// for them.
func TestStatusLongReads(t *testing.T) {
	t.Parallel()
	at := func(seconds int64) uint64 { return uint64(hlc.FromMillis(1_767_323_045_000 + 1000*seconds)) }
	s := threeNodes()
	s.Nodes[0].Status.Now = at(100)
	lease := api.HistoryLease{Reader: "0a", Collection: 1, Owner: "idb-cli on db7", At: at(0), Placed: at(40), Ends: at(130), Versions: 1000, Bytes: 3 << 20}
	sooner := lease
	sooner.Ends = at(120)
	gone := api.HistoryLease{Reader: "0b", Collection: 9, Owner: "backup", At: at(0), Placed: at(50), Ends: at(90), Ended: "its reader paused for longer than it lasted"}
	s.Nodes[0].Status.Groups[1].Leases = []api.HistoryLease{lease, gone}
	s.Nodes[1].Status.Groups[1].Leases = []api.HistoryLease{sooner}
	var b strings.Builder
	writeLeases(&b, newLeaseViews(s))
	want := `
HISTORY HELD BY  COLLECTION   AGE     SIZE  EXPIRES
idb-cli on db7   users       1m0s  6.0 MiB  in 20s if not renewed
backup           number 9     50s      0 B  expired
backup lost the history of number 9: its reader paused for longer than it lasted
`
	if b.String() != want {
		t.Errorf("got:%s\nwant:%s", b.String(), want)
	}
	b.Reset()
	if writeLeases(&b, newLeaseViews(threeNodes())); b.Len() > 0 {
		t.Errorf("no long reads are %q", b.String())
	}
}
