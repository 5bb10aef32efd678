package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/check"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/proof/chaos"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/cmd/internal/proof/maintenance"
	"github.com/impossibledb/idb/cmd/internal/proof/report"
)

const (
	localNodes  = 5
	localShards = 6
	localStart  = time.Minute
	// localPrefix begins the names of the directories of throw-away clusters.
	localPrefix = "idb-verify-local."
)

// local reads the flags of a throw-away cluster.
func (f *verifyFlags) local(c *cli.Context) error {
	if !c.Bool("local") {
		return rejectFlags(c, "--%s requires --local", "nodes", "faults", "maintenance")
	}
	err := rejectFlags(c, "--%s cannot be combined with --local, which starts its own cluster", "addr", "clean")
	if err != nil {
		return err
	}
	if f.nodes = localNodes; c.IsSet("nodes") {
		f.nodes = c.Int("nodes")
	}
	if f.nodes < 3 || f.nodes > 9 {
		return exit.Usagef("idb verify: --nodes %d: choose 3 to 9", f.nodes)
	}
	switch v := strings.ReplaceAll(c.String("faults"), " ", ""); v {
	case "", "all":
		f.faults = slices.Clone(chaos.Kinds)
	case "none":
	default:
		f.asked = true
		for kind := range strings.SplitSeq(v, ",") {
			if !slices.Contains(chaos.Kinds, kind) {
				hint := ""
				if best := display.Nearest(kind, chaos.Kinds); best != "" {
					hint = ", did you mean " + best + "?"
				}
				return exit.Usagef("idb verify: --faults: there is no kind %q%s (there are %s; or all, or none)", kind, hint, strings.Join(chaos.Kinds, ", "))
			}
			if !slices.Contains(f.faults, kind) {
				f.faults = append(f.faults, kind)
			}
		}
	}
	if f.maintenance = c.Bool("maintenance"); f.maintenance {
		// These faults wait for their own changes of the topology, which resizing would undo.
		n := len(f.faults)
		f.faults = slices.DeleteFunc(f.faults, func(kind string) bool { return kind == chaos.Move || kind == chaos.Replace })
		if f.asked && len(f.faults) < n {
			return exit.Usagef("idb verify: --faults move and replace cannot be combined with --maintenance, which moves partitions and replicas itself")
		}
	}
	return nil
}

// verifyLocal runs against a throw-away cluster, in namespaces if it may.
func (a *app) verifyLocal(ctx context.Context, f verifyFlags) error {
	why := error(nil)
	if !chaos.Isolated() {
		var code int
		// The child is this program, and filters its own output.
		code, why = chaos.Isolate(ctx, a.Args, a.In, display.Unfiltered(a.Out), display.Unfiltered(a.Err))
		if why == nil {
			if code == exit.OK {
				return nil
			}
			return &exit.Said{Code: code}
		}
	}
	site := chaos.Loopback()
	if chaos.Isolated() {
		n, err := chaos.Namespaces(ctx, f.nodes)
		if err != nil {
			return exit.With(exit.Start, fmt.Errorf("verify: cannot set up the network namespaces: %w", err))
		}
		site = n
	}
	dir, lock, err := localDirectory()
	if err != nil {
		_ = site.Close()
		return exit.With(exit.Start, err)
	}
	defer lock.Close()
	keep, err := a.verifyIn(ctx, f, site, dir, why)
	if keep {
		_ = os.Remove(filepath.Join(dir, localLock)) // a later run leaves it alone
		a.say("verify: the nodes' logs and any findings are kept in %s", dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// verifyIn starts the cluster, breaks it and judges. keep says that the
// directory is worth looking at.
func (a *app) verifyIn(ctx context.Context, f verifyFlags, site chaos.Site, dir string, why error) (keep bool, err error) {
	self, err := os.Executable()
	if err != nil {
		_ = site.Close()
		return false, err
	}
	_, network := site.Network()
	a.say("verify: starting %s: %s", display.Plural(f.nodes, "node"), network)
	if why != nil {
		a.say("verify: no namespaces: %v", why)
	}
	o := chaos.Options{
		Binary: self, Dir: dir, Nodes: f.nodes, Shards: localShards, Replicas: 3, Site: site,
		Clocks: slices.Contains(f.faults, chaos.ClockKind), NodeArgs: []string{"--log-level", "info"}, Mongo: f.protocol == "mongo" || f.maintenance,
	}
	f.SharedClock = !o.Clocks
	if f.maintenance {
		o.NodeArgs = append(o.NodeArgs, "--read-cache", "1MiB") // small, so that entries are evicted
	}
	if slices.Contains(f.faults, chaos.Disk) {
		o.SmallDisks = 2
	}
	starting, cancel := context.WithTimeout(ctx, localStart)
	c, err := chaos.Start(starting, o)
	cancel()
	if err != nil {
		_ = site.Close()
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
		return true, exit.With(exit.Start, fmt.Errorf("verify: the cluster failed to start: %w", err))
	}
	defer c.Close()
	if f.protocol == "mongo" {
		closing, err := f.dialMongo(ctx, c.MongoURI())
		if err != nil {
			return true, err
		}
		defer closing()
	}
	if f.maintenance {
		own := f // f.Mongo selects the workloads' protocol
		closing, err := own.dialMongo(ctx, c.MongoURI())
		if err != nil {
			return true, err
		}
		defer closing()
		f.Background = func(ctx context.Context, db *client.DB, seed uint64) (func(context.Context) history.Verdict, error) {
			run, err := maintenance.Start(ctx, maintenance.Options{
				DB: db, Mongo: own.Mongo, Seed: seed, Resize: true, Store: backup.OpenDir(filepath.Join(dir, "backup")),
				NewCluster: func(ctx context.Context) (*client.DB, func(), error) { return emptyCluster(ctx, self, dir) },
			})
			if err != nil {
				return nil, err
			}
			return run.Stop, nil
		}
	}
	kinds, left, err := a.possible(c, f)
	if err != nil {
		return false, err
	}
	if f.Seed == 0 {
		f.Seed = uint64(time.Now().UnixNano())
	}
	if len(kinds) > 0 {
		f.Breaker = chaos.NewBreaker(c, kinds, f.Seed)
	}
	f.AtRest = atRest
	f.Dial = func(ctx context.Context) (*client.DB, error) {
		ctx, cancel := context.WithTimeout(ctx, f.Patience)
		defer cancel()
		return client.Dial(ctx, c.Addrs(), client.WithName(clientName), client.WithTimeout(f.Patience))
	}
	out, err := a.runVerify(ctx, f.Options)
	if err != nil {
		return ctx.Err() == nil, err
	}
	faults := "none"
	if len(kinds) > 0 {
		faults = strings.Join(kinds, ", ")
	}
	out.Facts = append([]report.Fact{
		{Name: "Cluster", Value: fmt.Sprintf("temporary: %d nodes, %d shard groups of 3 replicas", f.nodes, localShards)},
		{Name: "Network", Value: network},
		{Name: "Faults", Value: strings.Join(append([]string{faults}, left...), "; ")},
		{Name: "Program", Value: "idb " + node.Version},
	}, out.Facts...)
	if err = a.tellVerdict(f, out); err != nil { // the findings stay with the logs
		if failed := writeReport(filepath.Join(dir, "report.html"), out); failed != nil {
			a.say("verify: %v", failed)
		}
	}
	return err != nil, err
}

// emptyCluster starts a cluster of one node in a new directory under parent.
func emptyCluster(ctx context.Context, binary, parent string) (db *client.DB, stop func(), err error) {
	dir, err := os.MkdirTemp(parent, "restore")
	if err != nil {
		return nil, nil, err
	}
	c, err := chaos.Start(ctx, chaos.Options{Binary: binary, Dir: dir, Nodes: 1, Shards: 2, Replicas: 1})
	if err == nil {
		if db, err = client.Dial(ctx, c.Addrs(), client.WithName(clientName)); err != nil {
			c.Close()
		}
	}
	if err != nil {
		return nil, nil, errors.Join(err, os.RemoveAll(dir))
	}
	return db, func() {
		_ = db.Close()
		c.Close()
		_ = os.RemoveAll(dir) // the parent is removed in the end
	}, nil
}

// possible are the kinds of faults that this cluster can be hurt by.
func (a *app) possible(c *chaos.Cluster, f verifyFlags) (kinds, left []string, err error) {
	for _, kind := range f.faults {
		can, why := c.Can(kind)
		switch {
		case can:
			kinds = append(kinds, kind)
		case f.asked:
			return nil, nil, exit.Usagef("idb verify: --faults %s is not possible here: %s", kind, why)
		default:
			left = append(left, fmt.Sprintf("no %s: %s", kind, why))
			a.say("verify: no %s faults: %s", kind, why)
		}
	}
	return kinds, left, nil
}

// atRest compares the replicas of a cluster that is whole.
func atRest(ctx context.Context, db *client.DB) []history.Verdict {
	v := history.Verdict{Checker: "replicas and invariants"}
	r, err := check.Run(ctx, db, check.Options{RateKiB: 1 << 20, Parallel: 4})
	if err != nil {
		v.Judged = "nothing"
		v.Anomalies = []history.Anomaly{{Name: "unreadable", Text: fmt.Sprintf("replicas could not be compared: %v", err)}}
		return []history.Verdict{v}
	}
	var documents, versions uint64
	for _, g := range r.Groups {
		documents += g.Documents
		versions += g.Versions
	}
	v.Judged = fmt.Sprintf("%d groups, %d documents in %d versions, compared row by row", len(r.Groups), documents, versions)
	v.Anomalies = maintenance.Anomalies(r)
	for _, text := range r.Incompletes() {
		v.Anomalies = append(v.Anomalies, history.Anomaly{Name: "not compared", Text: text})
	}
	return []history.Verdict{v}
}

// localLock is a file that is locked while a run uses the directory; a directory
// without it was kept for somebody.
const localLock = "LOCK"

// localDirectory makes a directory for a throw-away cluster, and removes those
// of runs that were killed. The lock is to be closed when it is removed.
func localDirectory() (dir string, lock *os.File, err error) {
	old, err := filepath.Glob(filepath.Join(os.TempDir(), localPrefix+"*", localLock))
	if err != nil {
		return "", nil, err
	}
	for _, path := range old {
		if f, err := lockFile(path, os.O_RDWR); err == nil {
			_ = os.RemoveAll(filepath.Dir(path)) // another run may be doing the same
			_ = f.Close()
		}
	}
	if dir, err = os.MkdirTemp("", localPrefix); err != nil {
		return "", nil, fmt.Errorf("no temporary directory: %w", exit.Bare(err))
	}
	if lock, err = lockFile(filepath.Join(dir, localLock), os.O_RDWR|os.O_CREATE); err != nil {
		return "", nil, errors.Join(fmt.Errorf("%s: %w", dir, exit.Bare(err)), os.RemoveAll(dir))
	}
	return dir, lock, nil
}

// lockFile opens a file and locks it; the end of the process unlocks it too.
func lockFile(path string, flags int) (*os.File, error) {
	f, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, err
	}
	return f, nil
}
