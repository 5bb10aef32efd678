package conformance

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
)

// site is the servers of one client: a cluster behind proxies, and a node with TLS and users.
type site struct {
	cluster     *chaos.Cluster
	network     *network
	variables   map[string]string
	reference   *adapter
	collections int
}

// proxied puts proxies in front of each node, which advertises them.
type proxied struct {
	chaos.Site
	t                 *testing.T
	network           *network
	clients, gateways []string
}

func (p *proxied) Addresses(node int) (client, peer, http string, err error) {
	client, peer, http, err = p.Site.Addresses(node)
	p.clients = append(p.clients, p.network.listen(p.t, node, client))
	p.gateways = append(p.gateways, p.network.listenHTTP(p.t, node, http))
	return client, peer, http, err
}

func (p *proxied) Command(node int, path string, args ...string) *exec.Cmd {
	args = append(args, "--advertise-client-addr", p.clients[node], "--advertise-http-addr", p.gateways[node])
	return p.Site.Command(node, path, args...)
}

func startSite(t *testing.T, overHTTP bool) *site {
	s := &site{network: newNetwork()}
	t.Cleanup(s.network.workers.Wait)
	proxies := &proxied{Site: chaos.Loopback(), t: t, network: s.network}
	s.cluster = startCluster(t, chaos.Options{Site: proxies})
	s.variables = startSecured(t, overHTTP)
	if s.variables["url"] = "idb://" + strings.Join(proxies.clients, ","); overHTTP {
		s.variables["url"] = "http://" + strings.Join(proxies.gateways, ",")
	}

	s.reference = startAdapter(t, exec.Command(goAdapter))
	connect := fmt.Appendf(nil, `{"op": "connect", "url": "%s/?name=%s", "timeoutMs": 30000}`, s.cluster.URL(), referenceName)
	response, err := s.reference.call(connect)
	if must(t, err); response["error"] != nil {
		t.Fatalf("the reference client: %s", response["error"])
	}
	return s
}

func startCluster(t *testing.T, o chaos.Options) *chaos.Cluster {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	o.Binary, o.Dir = *idb, t.TempDir()
	c, err := chaos.Start(ctx, o)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// startSecured starts a node with TLS, a user and an API key, and returns the variables that describe it.
func startSecured(t *testing.T, overHTTP bool) map[string]string {
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	save := func(name string) func(certs.Pair, error) certs.Pair {
		return func(p certs.Pair, err error) certs.Pair {
			must(t, err)
			must(t, os.WriteFile(path(name+".pem"), p.Cert, 0o600))
			must(t, os.WriteFile(path(name+".key"), p.Key, 0o600))
			return p
		}
	}
	ca := save("ca")(certs.NewAuthority(24 * time.Hour))
	save("other-ca")(certs.NewAuthority(24 * time.Hour))
	save("n1")(ca.NewNode("n1", []string{"127.0.0.1"}, 24*time.Hour))
	save("ada")(ca.NewClient("ada", 24*time.Hour))
	must(t, os.WriteFile(path("ada.password"), []byte("päss word,=1\n"), 0o600))
	must(t, os.WriteFile(path("wrong.password"), []byte("another password\n"), 0o600))

	c := startCluster(t, chaos.Options{Nodes: 1, Shards: 1, Replicas: 1, NodeArgs: []string{
		"--tls", "accept", "--tls-ca", path("ca.pem"), "--tls-cert", path("n1.pem"), "--tls-key", path("n1.key"),
	}})
	_, err := c.Command(t.Context(), "user", "create", "ada", "--role", "admin", "--password-file", path("ada.password"))
	must(t, err)
	key, err := c.Command(t.Context(), "key", "create", "reports", "--role", "reader",
		"--addr", "idb://ada@"+c.Addrs()+"/?password_file="+path("ada.password"))
	must(t, err)
	variables := map[string]string{"scheme": "idb", "secured": c.Addrs(), "files": dir, "key": strings.TrimSpace(key)}
	if overHTTP {
		variables["scheme"], variables["secured"] = "http", c.Nodes[0].HTTPAddr
	}
	return variables
}
