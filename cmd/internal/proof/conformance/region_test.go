package conformance

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
)

// inRegions gives each node a region of its own.
type inRegions struct{ *proxied }

func (r inRegions) Command(node int, path string, args ...string) *exec.Cmd {
	return r.proxied.Command(node, path, append(args, "--region", fmt.Sprint("r", node))...)
}

// A client that is given only a node elsewhere sends its queries to its region, and leaves it when that fails.
func TestConformanceOfRegion(t *testing.T) {
	if testing.Short() {
		t.Skip("starts real clusters")
	}
	n := newNetwork()
	t.Cleanup(n.workers.Wait)
	proxies := &proxied{Site: chaos.Loopback(), t: t, network: n}
	cluster := startCluster(t, chaos.Options{Site: inRegions{proxies}})
	send := func(a *adapter, format string, args ...any) {
		t.Helper()
		response, err := a.call(fmt.Appendf(nil, format, args...))
		if must(t, err); response["error"] != nil {
			t.Fatalf("%s: %s", a.cmd, response["error"])
		}
	}
	const find = `{"op": "find", "collection": "c", "filter": {}}`
	var adapters []*adapter
	for _, c := range clients {
		if c.overHTTP || !strings.Contains(*selected, c.sdk) {
			continue
		}
		a := startAdapter(t, c.command(filepath.Join(root, "client", c.sdk)))
		adapters = append(adapters, a)
		send(a, `{"op": "connect", "url": "idb://%s/?region=r2", "timeoutMs": 30000}`, proxies.clients[0])
		send(a, `{"op": "put", "collection": "c", "id": "a", "document": {}}`)
		query := find
		if c.sdk == "go" { // it sends a strict query to the node that leads most groups, in any region
			query = `{"op": "find", "collection": "c", "filter": {}, "stale": true}`
		}
		for inRow, deadline := 0, time.Now().Add(20*time.Second); inRow < 20; inRow++ {
			send(a, "%s", query)
			if node, _ := n.server("find"); node != 2 {
				inRow = -1
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s does not stay in its region", c.name)
			}
		}
	}
	cluster.Nodes[2].Kill()
	for _, a := range adapters {
		send(a, find)
	}
}
