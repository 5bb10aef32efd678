package node

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/login"
)

var httpGets = flag.Int("http.gets", 30_000, "gets in each round of BenchmarkHTTPGetCost")

// BenchmarkHTTPGetCost compares the CPU time that the servers spend on a get over HTTP and over the native protocol.
//
// The nodes run in another process, whose CPU time is measured. Both protocols read the same
// random documents of ten fields with an API key, over the same number of connections, which are spread evenly
// over the nodes and have one request in flight each. The rounds alternate, and the median ratio counts.
//
// The Go client is reported too. It shares one connection per node and sends each get to its leader, which an
// HTTP client cannot do.
func BenchmarkHTTPGetCost(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	for _, nodes := range []string{"3", "1"} {
		b.Run("nodes="+nodes, func(b *testing.B) { compareGetCost(b, startDevProcess(b, nodes)) })
	}
}

func compareGetCost(b *testing.B, addr string) {
	const connections, documents, rounds = 12, 1000, 5
	ctx := b.Context()
	must := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	open, err := client.Dial(ctx, addr)
	must(err)
	defer open.Close()
	bulk := open.Bulk()
	for i := range documents {
		fields := client.D{}
		for f := range 10 {
			fields[fmt.Sprint("field", f)] = strings.Repeat("x", 20)
		}
		bulk.Put(open.Collection("c"), fmt.Sprint("d", i), fields)
	}
	_, err = bulk.Do(ctx)
	must(err)
	status, err := open.Status(ctx)
	must(err)
	must(open.CreateUser(ctx, "admin", "p", "admin"))
	admin, err := client.Dial(ctx, addr, client.WithUser("admin", "p"))
	must(err)
	defer admin.Close()
	key, err := admin.CreateKey(ctx, "bench", "reader", time.Time{})
	must(err)
	token := func(context.Context) (string, error) { return key, nil }
	routing, err := client.Dial(ctx, addr, client.WithToken(token))
	must(err)
	defer routing.Close()

	var native, web, goClient []func(id string) error
	for i := range connections {
		node := status.Topology.Nodes[i%len(status.Topology.Nodes)]
		conn := connect(b, node.ClientAddr, "")
		must(login.Token(ctx, conn, token))
		native = append(native, func(id string) error {
			var reply api.GetReply
			if err := conn.Do(ctx, api.KindGet, &api.GetRequest{Collection: "c", IDs: []string{id}}, &reply); err != nil {
				return err
			}
			if e := reply.Results[0].Error; e != nil {
				return e
			}
			return nil
		})
		transport := &http.Transport{}
		defer transport.CloseIdleConnections()
		web = append(web, func(id string) error {
			r, _ := http.NewRequest(http.MethodGet, "http://"+node.HTTPAddr+"/v1/collections/c/documents/"+id, nil)
			r.Header.Set("Authorization", "Bearer "+key)
			response, err := transport.RoundTrip(r)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			if _, err = io.Copy(io.Discard, response.Body); response.StatusCode != http.StatusOK {
				return fmt.Errorf("status %s", response.Status)
			}
			return err
		})
		goClient = append(goClient, func(id string) error {
			_, err := routing.Collection("c").Get(ctx, id)
			return err
		})
	}
	cpu := func() float64 {
		s, err := admin.NodeStatus(ctx)
		must(err)
		return float64(s.Load.CPUMicros)
	}
	cost := func(getters []func(string) error) float64 {
		var g errgroup.Group
		before, each := cpu(), *httpGets/connections
		for i, get := range getters {
			g.Go(func() (err error) {
				ids := rand.New(rand.NewPCG(1, uint64(i)))
				for n := 0; n < each && err == nil; n++ {
					err = get(fmt.Sprint("d", ids.IntN(documents)))
				}
				return err
			})
		}
		must(g.Wait())
		return (cpu() - before) / float64(each*connections)
	}
	var ratios []float64
	for range rounds {
		n, h, c := cost(native), cost(web), cost(goClient)
		b.Logf("server CPU per get: native %.1f µs, HTTP %.1f µs (%.2f times); the Go client %.1f µs", n, h, h/n, c)
		ratios = append(ratios, h/n)
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[rounds/2], "http/native")
}

// startDevProcess runs idb dev, and returns a client address. The program is IDB_TEST_BINARY, or a new build.
func startDevProcess(t testing.TB, nodes string, flags ...string) string {
	program := os.Getenv("IDB_TEST_BINARY")
	if program == "" {
		program = filepath.Join(t.TempDir(), "idb")
		out, err := exec.Command("go", "build", "-o", program, "../../idb").CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	cmd := exec.Command(program, append([]string{"dev", "--shards=3", "--nodes", nodes, "--port", "0", "--data", t.TempDir()}, flags...)...)
	out, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = in, in
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	in.Close()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		out.Close()
	})
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if addr, ok := strings.CutPrefix(lines.Text(), "  export IDB_ADDR="); ok {
			return addr
		}
	}
	t.Fatal("idb dev printed no address")
	return ""
}
