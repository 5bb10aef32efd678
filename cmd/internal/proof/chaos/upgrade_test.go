package chaos

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/placement"
)

// scripts/upgrade.sh builds the releases, and sets these.
var (
	released     = flag.String("released", "", "the idb command of a release, for TestUpgrade and BenchmarkIdleCost")
	firstRelease = flag.Bool("first-release", false, "-released is 0.1.0, which has no queries and no audit log")
)

// TestUpgrade kills all nodes of a release under load, starts them with
// this build, and judges what the clients were told from the first operation to
// the last. Replicas stand at different places when they are killed, so each
// replays another part of the log. Then the release's own clients judge the
// upgraded cluster.
func TestUpgrade(t *testing.T) {
	if *released == "" {
		t.Skip("needs -released (make test-all PARTS=upgrade)")
	}
	current := *command
	*command = *released
	c := start(t, Options{})
	*command = current
	rng := choices(t)
	ctx := within(t, 4*time.Minute)
	load, err := StartLoad(ctx, c.URL(), LoadOptions{
		Workloads: releasedWorkloads(t, c), Seed: rng.Uint64(), Pace: time.Millisecond, Released: *firstRelease,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer load.Stop()
	progress := func(operations int) {
		t.Helper()
		if err := load.Progress(ctx, operations); err != nil {
			t.Fatal(err)
		}
	}

	progress(500)
	early := c.Nodes[rng.IntN(len(c.Nodes))]
	early.Kill() // it misses what follows
	progress(300)
	c.KillAll()
	c.Use(current)
	if err := c.Heal(ctx); err != nil {
		t.Fatal(err)
	}
	progress(500)

	db := dial(t, c)
	for {
		status, err := db.Status(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if status.Topology.Level >= uint32(placement.Level2) {
			break
		}
		progress(10)
	}
	progress(300)
	if out, err := c.Command(ctx, "cluster", "finalize"); err != nil {
		t.Fatalf("%s%v", out, err)
	}
	progress(300)
	c.KillAll() // entries of all levels are replayed
	if err := c.Heal(ctx); err != nil {
		t.Fatal(err)
	}
	progress(300)
	load.Stop()
	report, err := load.Judge(ctx, t.ArtifactDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(report)

	c.Use(*released)
	out, err := c.Command(ctx, "verify", "--duration", "5s", "--clients", "4")
	if err != nil || !strings.Contains(out, "PASSED") {
		t.Fatalf("clients of the last release on the upgraded cluster: %v\n%s", err, out)
	}
}

// TestReleasedClient has the first release's commands work in a collection beside
// this build's.
func TestReleasedClient(t *testing.T) {
	if !*firstRelease {
		t.Skip("needs -first-release (make test-all PARTS=upgrade)")
	}
	c := start(t, Options{})
	ctx := within(t, time.Minute)
	for _, step := range []struct {
		binary string
		args   []string
		want   string // part of the output
		fails  bool
	}{
		{*command, []string{"put", "things", "a", `{"z":1,"b":{"y":2,"x":3}}`}, `"created":true`, false},
		{*command, []string{"put", "things", ":5", `{"z":1}`}, `"_id":5,`, false},
		{*command, []string{"put", "prices", "p", `{"z":1,"price":{"$numberDecimal":"1.10"}}`}, `"created":true`, false},

		{*released, []string{"get", "things", "a"}, `"b":{"x":3,"y":2},"z":1}`, false},
		{*released, []string{"count", "things"}, "2", false},
		{*released, []string{"scan", "things"}, "update the client", true},
		{*released, []string{"get", "prices", "p"}, `prices/p: field "price": a decimal has no form in protocol 1`, true},
		{*released, []string{"update", "things", "a", `{"$inc":{"z":1},"$set":{"new":true}}`}, `"_version":2`, false},
		{*released, []string{"update", "prices", "p", `{"$inc":{"z":1}}`}, `"_version":2`, false},
		{*released, []string{"put", "things", "c", `{"z":1,"a":2}`}, `"created":true`, false},

		{*command, []string{"get", "things", "a"}, `"z":2,"b":{"y":2,"x":3},"new":true}`, false},
		{*command, []string{"get", "things", "c"}, `"a":2,"z":1}`, false},
		{*command, []string{"get", "prices", "p"}, `"z":2,"price":{"$numberDecimal":"1.10"}}`, false},
	} {
		c.Use(step.binary)
		out, err := c.Command(ctx, step.args...)
		if err != nil {
			out += err.Error()
		}
		if !strings.Contains(out, step.want) || (err != nil) != step.fails {
			t.Errorf("%s %q says %s, want %s", step.binary, step.args, out, step.want)
		}
	}
}

// releasedWorkloads are those that a new cluster of the older build can serve.
func releasedWorkloads(t *testing.T, c *Cluster) []string {
	t.Helper()
	names := strings.Fields("register counter set bulk scan history aged catalog feed bank append skew unique")
	if *firstRelease {
		return names
	}
	names = append(names, "query", "where", "audit")
	status, err := dial(t, c).Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if status.Topology.Level < uint32(placement.Level4) { // 0.2.0
		return names
	}
	// Not erase, which strips the stored results of the other workloads' requests.
	return append(names, strings.Fields(`text consumer live branch schema reference geo vector session stream tail
		view migrate rename plugin`)...)
}
