package drivers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
)

// TestMonitors: mongostat, mongotop and Percona's exporter show a workload to a user with the roles that they
// document. IDB_TEST_SERVERS=mongodb runs the same checks on MongoDB.
func TestMonitors(t *testing.T) {
	if _, err := exec.LookPath("mongodb_exporter"); err != nil {
		t.Skip("needs mongodb_exporter, mongostat and mongotop (make test-all PARTS=monitors)")
	}
	for server := range strings.SplitSeq(cmp.Or(os.Getenv("IDB_TEST_SERVERS"), "replica-set,mongos"), ",") {
		t.Run(server, func(t *testing.T) {
			d := deploy(t, server)
			root := connect(t, d.uri("root", "admin"))
			const monitor = `{"createUser": "monitor", "pwd": %q, "roles": ["clusterMonitor", "readAnyDatabase"]}`
			command(t, root.Database("admin"), fmt.Sprintf(monitor, password))
			// The figures are those of one node, which also gets the workload.
			node := deployment{doors: d.doors[:1], options: d.options + "&directConnection=true"}
			if server != "mongos" {
				node.doors = []string{primary(t, root)}
			}
			insertContinually(t, node.uri("root", "admin"))
			uri := node.uri("monitor", "admin")
			t.Run("mongostat", func(t *testing.T) { checkMongostat(t, uri) })
			if server != "mongos" { // mongotop rejects a mongos
				t.Run("mongotop", func(t *testing.T) { checkMongotop(t, uri) })
			}
			t.Run("exporter", func(t *testing.T) { checkExporter(t, uri, server != "mongos") })
		})
	}
}

// insertContinually writes to shop.orders until the test ends.
func insertContinually(t *testing.T, uri string) {
	orders := connect(t, uri).Database("shop").Collection("orders")
	insert := func() {
		if _, err := orders.InsertMany(t.Context(), []bson.D{{}, {}, {}}); err != nil && t.Context().Err() == nil {
			t.Errorf("the workload: %v", err)
		}
	}
	insert()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for ticks := time.Tick(50 * time.Millisecond); t.Context().Err() == nil; <-ticks {
			insert()
		}
	})
}

// lastSample runs a tool that prints lines of JSON, and decodes the last.
func lastSample(t *testing.T, sample any, tool string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err := cmp.Or(err, json.Unmarshal([]byte(lines[len(lines)-1]), sample)); err != nil {
		t.Fatalf("%s: %v\n%s", tool, err, out)
	}
}

func checkMongostat(t *testing.T, uri string) {
	var hosts map[string]map[string]string
	lastSample(t, &hosts, "mongostat", "--uri", uri, "--json", "--rowcount", "2", "2")
	if len(hosts) != 1 {
		t.Fatalf("the sample is %v", hosts)
	}
	for _, columns := range hosts {
		for _, name := range []string{"insert", "conn", "res", "net_in"} {
			if !regexp.MustCompile(`^[1-9]`).MatchString(columns[name]) {
				t.Errorf("%s is not positive: %v", name, columns)
			}
		}
	}
}

func checkMongotop(t *testing.T, uri string) {
	var sample struct {
		Totals map[string]struct{ Read, Write struct{ Count int } }
	}
	lastSample(t, &sample, "mongotop", "--uri", uri, "--json", "--rowcount", "1", "2")
	if orders := sample.Totals["shop.orders"]; orders.Write.Count == 0 || orders.Read.Count != 0 {
		t.Errorf("the sample is %+v", sample)
	}
}

func checkExporter(t *testing.T, uri string, isReplicaSet bool) {
	addr := freePorts(t, 1)[0]
	cmd := exec.Command("mongodb_exporter", "--web.listen-address", addr, "--log.level", "warn", "--discovering-mode",
		"--collector.diagnosticdata", "--collector.replicasetstatus", "--collector.dbstats", "--collector.topmetrics",
		"--collector.collstats", "--collector.indexstats", "--collector.currentopmetrics", "--collector.fcv")
	var log strings.Builder
	cmd.Env, cmd.Stderr = append(os.Environ(), "MONGODB_URI="+uri), &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	metrics := scrape("http://" + addr + "/metrics")
	(&node{cmd: cmd}).kill()
	if log.Len() > 0 {
		t.Errorf("the exporter has logged:\n%s", &log)
	}
	positive := []string{
		`up`, `ss_opcounters{.*legacy_op_type="insert"`, `ss_connections{.*conn_type="current"`, `ss_mem_resident`,
		`ss_opLatencies_latency{.*op_type="writes"`, `dbstats_objects{.*database="shop"`, `dbstats_fsTotalSize{.*database="shop"`,
		`collstats_storageStats_count{.*collection="orders"`,
	}
	if isReplicaSet {
		positive = append(positive, `rs_members_health`, `top_insert_count{.*collection="orders"`, `fcv_feature_compatibility_version`)
	}
	for _, name := range positive {
		if !regexp.MustCompile(`(?m)^mongodb_` + name + `.* [1-9][0-9.e+]*$`).MatchString(metrics) {
			t.Errorf("mongodb_%s is missing or not positive", name)
		}
	}
}

// scrape returns the first metrics in which the exporter has reached the server, or nothing after a minute.
func scrape(url string) string {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		response, err := http.Get(url)
		if err != nil {
			continue
		}
		body, _ := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if regexp.MustCompile(`(?m)^mongodb_up\b.* 1$`).Match(body) {
			return string(body)
		}
	}
	return ""
}
