package cli

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
)

// What idb cluster recover will not do says what to do.
func TestRecoverRefuses(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	db, err := client.Dial(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	top, err := db.Topology(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	n := top.Nodes[0]
	lost := admin.Member{ID: placement.NodeID(n.ID), Incarnation: n.Incarnation, ClientAddr: n.ClientAddr}
	if err := stillThere(t.Context(), certs.TCP, []admin.Member{lost}, t.Logf); err == nil || !strings.Contains(err.Error(), "n1 is not lost: it responds at "+n.ClientAddr) {
		t.Errorf("a node that runs: %v", err)
	}
	lost.Incarnation = "another"
	if err := stillThere(t.Context(), certs.TCP, []admin.Member{lost}, t.Logf); err != nil {
		t.Errorf("another node at the lost one's address: %v", err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0") // as a node that encrypts is for who does not
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			nc.Close()
		}
	}()
	lost.ClientAddr = l.Addr().String()
	said := ""
	err = stillThere(t.Context(), certs.TCP, []admin.Member{lost}, func(format string, args ...any) { said += fmt.Sprintf(format, args...) })
	if err != nil || !strings.Contains(said, "is n1 really lost? An unidentified server accepts connections at "+lost.ClientAddr) {
		t.Errorf("somebody at the lost node's address: %v, said %q", err, said)
	}
	dir := t.TempDir()
	report := filepath.Join(dir, "n1.json")
	if err := os.WriteFile(report, []byte(`{"format":1,"cluster":"c","node":"n1","nodes":[{"id":"n1"},{"id":"n2"}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		line string
		code int
		says string
	}{
		{"cluster recover", exit.Usage, "DIR is missing"},
		{"cluster recover " + dir + " --lost n2", exit.Start, "is not the data directory of a node"},
		{"cluster recover " + report, exit.Usage, "--lost is required: list the permanently lost nodes; the cluster has n1, n2"},
		{"cluster recover " + report + " --lost n3", exit.Refused, "n3 is no node of this cluster"},
		{"cluster recover " + report + " --lost n2", exit.Conflict, "no group has a loss of quorum"},
	} {
		code, out, errOut := runCLI(t, "", nil, strings.Fields(x.line)...)
		if code != x.code || !strings.Contains(out+errOut, x.says) {
			t.Errorf("idb %s: exit code %d, want %d and %q\n%s%s", x.line, code, x.code, x.says, out, errOut)
		}
	}
}

// The status says for ever that the cluster was recovered, and which node is lost; an
// overdue copy, and a failed one, are problems.
func TestStatusOperated(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 23, 15, 0, 0, 0, time.UTC)
	at := func(ago time.Duration) uint64 { return uint64(now.Add(-ago).UnixMilli()) }
	s := threeNodes()
	s.Nodes[0].Status.Now = uint64(now.UnixMilli()) << 16
	s.Topology.Nodes[2].Incarnation = "gone"
	s.Topology.Recoveries = []api.RecoveryInfo{{ID: "1f3a", Time: at(time.Hour), Groups: []api.RecoveredGroup{{Group: 0, Node: "n1", Index: 9}, {Group: 2, Node: "n1", Index: 7}}, Lost: []api.LostNode{{Node: "n3", Incarnation: "gone"}}}}
	s.Topology.Copies = api.CopiesInfo{Schedule: api.CopySchedule{Destination: "/backup/shop", EverySeconds: 3600}, SetAt: at(99 * time.Hour), LastAt: at(2 * time.Hour), FailedAt: at(time.Minute), Failure: "no room", Node: "n2"}
	show := func() string {
		var b strings.Builder
		if err := newStatusView(s).writeTable(&b); err != nil {
			t.Fatal(err)
		}
		return b.String()
	}
	text := show()
	for _, want := range []string{
		"\nRECOVERY on 2026-12-23T14:00:00Z without n3: writes shortly before then may be missing from placement, g2\n",
		"\nbackups  /backup/shop every 1h0m, last backup 2026-12-23T13:00:00Z, 2h0m ago\n",
		"\nn3    lost",
		"node n3 was declared lost: its replicas are missing; replace it, or run idb cluster add or idb cluster remove (idb cluster replace n3 --with NODE",
		"the backup to /backup/shop is overdue",
		"the backup at 2026-12-23T14:59:00Z failed on n2: no room",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in\n%s", want, text)
		}
	}
	s.Topology.Copies.LastAt, s.Topology.Copies.FailedAt = at(80*time.Minute), 0
	if text := show(); strings.Contains(text, "overdue") || strings.Contains(text, "failed on") {
		t.Errorf("a copy that is in time is a problem:\n%s", text)
	}
}
