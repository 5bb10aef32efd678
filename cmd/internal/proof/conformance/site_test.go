package conformance

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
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
	dev         dev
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
	s.dev = dev{dir: t.TempDir(), overHTTP: overHTTP}
	t.Cleanup(s.dev.stop)
	s.variables = startSecured(t, overHTTP)
	s.variables["large"] = strings.Repeat("x", 1<<20)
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

// startSecured starts a node with TLS, users, an API key and a policy, and returns the variables that describe it.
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
	admin := func(args ...string) string {
		addr := "idb://ada@" + c.Addrs() + "/?password_file=" + path("ada.password")
		out, err := c.Command(t.Context(), append(args, "--addr", addr)...)
		must(t, err)
		return out
	}
	key := admin("key", "create", "reports", "--role", "reader")
	for _, name := range []string{"bob", "eve"} {
		must(t, os.WriteFile(path(name+".password"), []byte("password of "+name), 0o600))
		admin("user", "create", name, "--role", "reader", "--password-file", path(name+".password"))
		admin("put", "notes", name, `{"owner": "`+name+`"}`)
	}
	must(t, os.WriteFile(path("policy"), []byte(`{"roles": {"reader": {"read": {"owner": "$$user.id"}}}}`), 0o600))
	admin("policy", "set", "notes", "--file", path("policy"))
	variables := map[string]string{"scheme": "idb", "secured": c.Addrs(), "files": dir, "key": strings.TrimSpace(key)}
	if overHTTP {
		variables["scheme"], variables["secured"] = "http", c.Nodes[0].HTTPAddr
	}
	return variables
}

// dev is an idb dev with temporary data, which keeps its port across restarts.
type dev struct {
	dir      string
	overHTTP bool
	port     int
	cmd      *exec.Cmd
}

func (d *dev) url() string {
	if d.overHTTP {
		return fmt.Sprint("http://127.0.0.1:", d.port+2)
	}
	return fmt.Sprint("idb://127.0.0.1:", d.port)
}

func (d *dev) restart() (err error) {
	if d.port != 0 {
		return d.start()
	}
	for range 5 { // a port may be in use
		d.port = 12_000 + 4*rand.N(1000)
		if err = d.start(); err == nil {
			break
		}
	}
	return err
}

func (d *dev) start() error {
	d.stop()
	cmd := exec.Command(*idb, "dev", "--port", fmt.Sprint(d.port))
	cmd.Env = []string{"TMPDIR=" + d.dir, "IDB_URL=" + d.url()}
	stderr, err := cmd.StderrPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	d.cmd = cmd
	var last string
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		last = lines.Text()
		if strings.Contains(last, "ready in") {
			return nil
		}
	}
	return fmt.Errorf("idb dev did not start: %s", last)
}

func (d *dev) stop() {
	if d.cmd != nil {
		_ = d.cmd.Process.Kill()
		_ = d.cmd.Wait()
		d.cmd = nil
	}
}
