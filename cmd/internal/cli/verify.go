package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
	"github.com/impossibledb/idb/cmd/internal/proof/report"
	"github.com/impossibledb/idb/cmd/internal/proof/verify"
	"github.com/impossibledb/idb/cmd/internal/proof/workload"
)

const (
	verifyDuration = time.Minute
	verifyPatience = 10 * time.Second
	verifyClients  = 32
	mostClients    = 1024
)

func (a *app) verifyCommand() *cli.Command {
	return &cli.Command{
		Name:  "verify",
		Usage: "test a cluster's consistency guarantees under load",
		Description: `Runs concurrent clients against a cluster, records every request and response, and
checks the history: documents are linearizable, each write is applied exactly once,
no acknowledged write is lost, and versions, scans, counts and the catalog are
consistent. docs/verify.md explains the verdicts.

It uses its own collections, named idb-verify-…, and drops them at the end, even
after Ctrl-C. If any are left behind, the next run reports them and --clean drops
them. The load is unthrottled, so use --pace on a production cluster.

Workloads:
` + workloadHelp(workload.Names()) + `
With --protocol mongo, the clients use the official MongoDB driver:
` + workloadHelp(workload.MongoNames()) + `
With --local, it starts a temporary cluster of real processes and injects faults
while the clients run: kill -9, graceful restarts, pauses, network partitions, full
disks and clock jumps. Partitions and full disks need network namespaces; without
them, it uses loopback and reports which faults are skipped. At the end, it compares
the replicas as idb check does and deletes the cluster.

With --linked, it links a collection of its own between this cluster and the others,
and writes to it in all of them. They must converge without losing a write.

With --standby-addr, it writes at this cluster and reads at its exact standby, which
must show only states that the primary had, in order. It changes no link or role.
The exit code is 5 if the other cluster is not such a standby, or is not streaming.

The exit code is 0 if no anomaly was found, and 1 otherwise.

Examples:
  idb verify
  idb verify --local --nodes 5 --duration 60s --report verify.html
  idb verify --local --faults kill,partition
  idb verify --local --maintenance --duration 90s
  idb verify --addr h1:7400 --duration 10m --pace 5ms --report verify.html
  idb verify --workload register,counter -o json
  idb verify --local --protocol mongo
  idb verify --clean`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "addr", Usage: "`HOST:PORT,...`: one or more cluster nodes (IDB_ADDR)", DefaultText: node.DefaultClientAddr},
			&cli.DurationFlag{Name: "duration", Usage: "`DURATION`: how long to run the workloads", Value: verifyDuration},
			&cli.IntFlag{Name: "clients", Usage: "`N`: total number of clients", Value: verifyClients},
			&cli.StringFlag{Name: "workload", Usage: "`NAME,...`: workloads to run", DefaultText: "all"},
			&cli.StringFlag{Name: "protocol", Usage: "`NAME`: idb, or mongo to use the MongoDB Go driver", Value: "idb"},
			&cli.StringFlag{Name: "mongo", Usage: "`URI`: connection string for --protocol mongo: mongodb://HOST:PORT,.../"},
			&cli.DurationFlag{Name: "pace", Usage: "`DURATION`: mean pause between a client's operations", DefaultText: "none"},
			&cli.BoolFlag{Name: "local", Usage: "start a temporary cluster and inject faults"},
			&cli.IntFlag{Name: "nodes", Usage: "`N`: number of nodes with --local, 3 to 9", DefaultText: "5"},
			&cli.StringFlag{Name: "faults", Usage: "`KIND,...`: " + strings.Join(chaos.Kinds, ", ") + ", all or none", DefaultText: "all"},
			&cli.BoolFlag{Name: "maintenance", Usage: "with --local: add index builds, restores, resizing and idb check"},
			&cli.StringFlag{Name: "linked", Usage: "`ADDR,...`: test links with these clusters; one node of each"},
			&cli.StringFlag{Name: "standby-addr", Usage: "`ADDR`: test this exact standby of the cluster; one node"},
			&cli.StringFlag{Name: "report", Usage: "`FILE.html`: write a report with the timeline and anomalies, and FILE.json"},
			&cli.Uint64Flag{Name: "seed", Usage: "`N`: random seed for the clients", DefaultText: "from the clock"},
			&cli.BoolFlag{Name: "clean", Usage: "only drop the collections that interrupted runs left behind"},
			&cli.BoolFlag{Name: "yes", Usage: "with --clean: include collections that an active run may be using"},
			&cli.DurationFlag{Name: "timeout", Usage: "`DURATION`: time limit per operation, including retries (IDB_TIMEOUT)", DefaultText: verifyPatience.String()},
			outputFlag("text"),
		},
		Action: a.verify,
	}
}

func workloadHelp(names []string) string {
	var b strings.Builder
	for _, name := range names {
		fmt.Fprintf(&b, "  %-13s %s\n", name, workload.About(name))
	}
	return b.String()
}

// verifyFlags are what the command line asks for.
type verifyFlags struct {
	verify.Options
	format string
	html   string // where the report goes; empty: nowhere

	nodes  int      // of a throw-away cluster
	faults []string // kinds
	asked  bool     // for these and no others

	protocol    string
	maintenance bool
}

func (a *app) verifyFlags(c *cli.Context) (f verifyFlags, err error) {
	usage := func(format string, args ...any) (verifyFlags, error) {
		return f, exit.Usagef("idb verify: "+format, args...)
	}
	f.format = c.String("output")
	f.Duration, f.Clients, f.Pace, f.Seed = c.Duration("duration"), c.Int("clients"), c.Duration("pace"), c.Uint64("seed")
	switch {
	case f.Duration < time.Second:
		return usage("--duration %v: must be at least 1s", f.Duration)
	case f.Clients < 1 || f.Clients > mostClients:
		return usage("--clients %d: choose 1 to %d", f.Clients, mostClients)
	case f.Pace < 0:
		return usage("--pace %v: must be 0 or greater", f.Pace)
	}
	names := workload.Names()
	switch f.protocol = c.String("protocol"); {
	case f.protocol != "idb" && f.protocol != "mongo":
		return usage("--protocol %q: choose idb or mongo", f.protocol)
	case f.protocol == "idb" && c.IsSet("mongo"):
		return usage("--mongo requires --protocol mongo")
	case f.protocol == "idb":
	case c.Bool("local") == c.IsSet("mongo"):
		return usage("--protocol mongo requires either --local, or --mongo mongodb://HOST:PORT/ with the --mongo-addr of the nodes")
	default:
		names = workload.MongoNames()
	}
	for name := range strings.FieldsFuncSeq(c.String("workload"), func(r rune) bool { return r == ',' || r == ' ' }) {
		if !slices.Contains(names, name) {
			hint := ""
			if best := display.Nearest(name, names); best != "" {
				hint = ", did you mean " + best + "?"
			}
			return usage("--workload: there is no workload %q%s (there are %s)", name, hint, strings.Join(names, ", "))
		}
		if !slices.Contains(f.Workloads, name) {
			f.Workloads = append(f.Workloads, name)
		}
	}
	if f.html = c.String("report"); f.html != "" {
		if ext := filepath.Ext(f.html); ext != ".html" && ext != ".htm" {
			return usage("--report %q: the name must end with .html", f.html)
		}
		// Known before an hour of work, not after.
		if info, err := os.Stat(filepath.Dir(f.html)); err != nil || !info.IsDir() {
			return usage("--report %q: there is no directory %s", f.html, filepath.Dir(f.html))
		}
	}
	if err := f.local(c); err != nil {
		return f, err
	}
	if c.IsSet("standby-addr") {
		err := f.standby(c)
		if err != nil {
			return f, err
		}
	}
	if c.IsSet("linked") {
		err := rejectFlags(c, "--linked cannot be combined with --%s", "local", "workload", "protocol", "clean")
		if err != nil {
			return f, err
		}
		f.Workloads = []string{workload.LinkedName}
	}
	if c.Bool("yes") && !c.Bool("clean") {
		return usage("--yes requires --clean")
	}
	f.Patience, err = a.timeout(c, verifyPatience)
	return f, err
}

// standby checks the flags of a run with --standby-addr.
func (f *verifyFlags) standby(c *cli.Context) error {
	if c.String("standby-addr") == "" {
		return exit.Usagef("idb verify: --standby-addr needs the address of a node")
	}
	if f.Clients < 2 {
		return exit.Usagef("idb verify: --standby-addr needs at least 2 clients: one writes, and one reads")
	}
	f.Workloads = []string{workload.StandbyName}
	return rejectFlags(c, "--standby-addr cannot be combined with --%s", "local", "linked", "workload", "protocol")
}

func (a *app) verify(c *cli.Context) error {
	f, err := a.verifyFlags(c)
	if err != nil {
		return err
	}
	if c.Bool("local") {
		return a.verifyLocal(c.Context, f)
	}
	f.Dial = func(ctx context.Context) (*client.DB, error) {
		ctx, cancel := context.WithTimeout(ctx, f.Patience)
		defer cancel()
		return a.dial(ctx, c, client.WithTimeout(f.Patience))
	}
	db, err := f.Dial(c.Context)
	if err != nil {
		return err
	}
	defer db.Close()
	if f.protocol == "mongo" {
		closing, err := f.dialMongo(c.Context, c.String("mongo"))
		if err != nil {
			return err
		}
		defer closing()
	}
	if c.IsSet("linked") {
		f.Links = &workload.Links{Clusters: []workload.LinkedCluster{{Name: a.addr(c), DB: db}}}
		for addr := range strings.SplitSeq(c.String("linked"), ",") {
			other, err := a.connectLinked(c.Context, addr, f.Patience)
			if err != nil {
				return fmt.Errorf("verify: --linked %s: %w", addr, err)
			}
			defer other.Close()
			f.Links.Clusters = append(f.Links.Clusters, workload.LinkedCluster{Name: addr, DB: other})
		}
	}
	if c.IsSet("standby-addr") {
		addr := c.String("standby-addr")
		other, err := a.connectLinked(c.Context, addr, f.Patience)
		if err != nil {
			return fmt.Errorf("verify: --standby-addr %s: %w", addr, err)
		}
		defer other.Close()
		f.Standby, err = workload.FindStandby(c.Context, db, other)
		if err != nil {
			return fmt.Errorf("verify: --standby-addr %s: %w", addr, err)
		}
	}
	left, err := verify.Leftovers(c.Context, db)
	if err != nil {
		return err
	}
	if c.Bool("clean") {
		return a.removeLeftovers(c.Context, db, f.Standby, left, c.Bool("yes"))
	}
	a.mentionLeftovers(left)
	a.say("verify: %s for %v", display.Plural(f.Clients, "client"), f.Duration)
	status, err := db.Status(c.Context)
	if err != nil {
		return err
	}
	f.SharedClock = allLoopback(status.Topology.Nodes)
	out, err := a.runVerify(c.Context, f.Options)
	if err != nil {
		return err
	}
	out.Facts = append([]report.Fact{
		{Name: "Cluster", Value: fmt.Sprintf("%s, %s, %s", status.Topology.ClusterID, display.Plural(len(status.Topology.Nodes), "node"), display.Plural(len(status.Topology.Groups), "shard group"))},
		{Name: "Program", Value: "idb " + node.Version},
	}, out.Facts...)
	return a.tellVerdict(f, out)
}

// allLoopback reports whether all nodes run on this machine.
func allLoopback(nodes []api.NodeInfo) bool {
	return !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool {
		addr, err := netip.ParseAddrPort(n.ClientAddr)
		return err != nil || !addr.Addr().IsLoopback()
	})
}

// connectLinked connects to another cluster, as the same user.
func (a *app) connectLinked(ctx context.Context, addr string, timeout time.Duration) (*client.DB, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return a.connect(ctx, addr, client.WithTimeout(timeout))
}

// dialMongo connects MongoDB's driver to the cluster.
func (f *verifyFlags) dialMongo(ctx context.Context, uri string) (closing func(), err error) {
	o := options.Client().ApplyURI(uri).SetServerSelectionTimeout(f.Patience)
	if f.Mongo, err = mongo.Connect(o); err != nil {
		return nil, exit.Usagef("idb verify: --mongo: %v", err)
	}
	closing = func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = f.Mongo.Disconnect(ctx)
	}
	if err := f.Mongo.Ping(ctx, nil); err != nil {
		closing()
		return nil, exit.With(exit.Unavailable, fmt.Errorf("verify: no response at %s: %w (were the nodes started with --mongo-addr?)", strings.Join(o.Hosts, ","), err))
	}
	return closing, nil
}

// runVerify runs with a progress line.
func (a *app) runVerify(ctx context.Context, o verify.Options) (*report.Report, error) {
	var mu sync.Mutex
	var now verify.Progress
	o.Progress = func(p verify.Progress) {
		mu.Lock()
		defer mu.Unlock()
		now = p
	}
	bar := display.StartLine(a.Err, func(int) string {
		mu.Lock()
		defer mu.Unlock()
		return verifyLine(now, o.Duration)
	})
	defer bar.Close()
	out, err := verify.Run(ctx, o)
	if left := (*verify.LeftError)(nil); ctx.Err() != nil && !errors.As(err, &left) {
		return nil, errInterrupted
	}
	return out, err
}

// verifyLine is where a run stands:
//
//	verify  23s of 1m0s  working    81,213 operations  3,531/s  12 unknown  pause n2
func verifyLine(p verify.Progress, of time.Duration) string {
	rate := 0.0
	if s := p.Worked.Seconds(); s > 0 {
		rate = float64(p.Counts.Answered) / s
	}
	line := fmt.Sprintf("verify  %v of %v  %-11s  %s operations  %s/s  %s unknown", p.Worked.Truncate(time.Second), of, p.Phase,
		display.Thousands(p.Counts.Answered), display.Thousands(int64(rate)), display.Thousands(p.Counts.Unknown))
	if p.Findings > 0 {
		line += "  ANOMALIES FOUND: " + display.Thousands(int64(p.Findings))
	}
	if p.Fault != "" {
		line += "  " + p.Fault
	}
	return line
}

// tellVerdict writes the report and the verdict; anomalies are exit code 1.
func (a *app) tellVerdict(f verifyFlags, out *report.Report) error {
	if f.html != "" {
		if err := writeReport(f.html, out); err != nil {
			return err
		}
	}
	if f.format == "json" {
		if err := out.WriteJSON(a.out); err != nil {
			return err
		}
	} else if err := writeVerdict(a.out, out, f.html); err != nil {
		return err
	}
	if n := out.Anomalies(); n > 0 {
		return exit.With(exit.Fault, fmt.Errorf("verify: %s; the first: %s", anomaliesText(n), firstAnomaly(out)))
	}
	return nil
}

func anomaliesText(n int) string {
	if n == 1 {
		return "1 anomaly"
	}
	return display.Thousands(int64(n)) + " anomalies"
}

// writeReport writes the page, and the JSON beside it.
func writeReport(path string, out *report.Report) error {
	for _, w := range []struct {
		path  string
		write func(io.Writer) error
	}{
		{path, out.WriteHTML},
		{strings.TrimSuffix(path, filepath.Ext(path)) + ".json", out.WriteJSON},
	} {
		var b bytes.Buffer
		if err := w.write(&b); err != nil {
			return fmt.Errorf("the report: %w", err)
		}
		if err := os.WriteFile(w.path, b.Bytes(), 0o644); err != nil {
			return fmt.Errorf("the report %s: %w", w.path, exit.Bare(err))
		}
	}
	return nil
}

func firstAnomaly(out *report.Report) string {
	for _, w := range out.Workloads {
		for _, x := range w.Verdict.Anomalies() {
			return w.Verdict.Workload + ": " + x.Name
		}
	}
	for _, c := range out.Checks {
		for _, x := range c.Anomalies {
			return x.Name
		}
	}
	return "none"
}

// writeVerdict prints the verdict for eyes.
func writeVerdict(w io.Writer, out *report.Report, html string) error {
	var b strings.Builder
	for _, x := range out.Workloads {
		fmt.Fprintln(&b, x.Verdict.String())
	}
	for _, c := range out.Checks {
		fmt.Fprintln(&b, c.String())
	}
	if len(out.Faults) > 0 {
		fmt.Fprintf(&b, "faults: %s\n", faultsText(out.Faults))
	}
	if n := out.Anomalies(); n == 0 {
		fmt.Fprintf(&b, "\nPASSED: no anomaly\n")
	} else {
		fmt.Fprintf(&b, "\nFAILED: %s\n", anomaliesText(n))
	}
	if html != "" {
		fmt.Fprintf(&b, "report: %s\n", html)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// faultsText counts faults by name.
func faultsText(faults []report.Fault) string {
	counts := map[string]int{}
	for _, f := range faults {
		counts[f.Name]++
	}
	names := slices.Sorted(maps.Keys(counts))
	return commaList(names, func(name string) string { return fmt.Sprintf("%d %s", counts[name], name) })
}

// mentionLeftovers says what earlier runs have left.
func (a *app) mentionLeftovers(left []verify.Leftover) {
	old := slices.DeleteFunc(slices.Clone(left), func(l verify.Leftover) bool { return l.InUse })
	if len(old) > 0 {
		a.say("an interrupted run has left %s (%s, …): idb verify --clean removes them", display.Plural(len(old), "collection"), old[0].Name)
	}
}

// removeLeftovers drops what interrupted runs have left. standby may be nil.
func (a *app) removeLeftovers(
	ctx context.Context, db *client.DB, standby *workload.Standby, left []verify.Leftover, all bool,
) error {
	var names []string
	kept := 0
	for _, l := range left {
		if l.InUse && !all {
			kept++
			continue
		}
		names = append(names, l.Name)
		a.say("removing %s", l.Name)
	}
	err := verify.Remove(ctx, db, standby, names)
	if errors.As(err, new(*client.Error)) {
		return fmt.Errorf("not everything was removed: %w", err)
	}
	if err != nil {
		return err
	}
	a.say("%s removed", display.Plural(len(names), "collection"))
	if kept > 0 {
		a.say("%s created in the last 15 minutes may belong to an active run; --yes removes them too", display.Plural(kept, "collection"))
	}
	return nil
}
