package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
)

// shutdownPatience is how long a node may take to hand its leaderships over and
// finish what it has begun. Past it the process ends, which is safe.
const shutdownPatience = 30 * time.Second

func (a *app) nodeCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name:  "node",
			Usage: "run one node of a cluster",
			Description: `Runs a node until SIGTERM or Ctrl-C. It then transfers its leaderships and shuts
down gracefully. Killing the process is also safe. A new node waits for idb cluster
init; an existing member rejoins its cluster.

Every flag can also be set in the configuration file (--config) or the environment:
--zone, zone, IDB_ZONE. Flags override the environment, which overrides the file.
Unknown keys are errors. See docs/configuration.md.

Examples:
  idb node --id n1 --data /var/lib/idb --zone a
  idb node --id n2 --data ./n2 --client-addr 127.0.0.1:7410 \
      --peer-addr 127.0.0.1:7411 --http-addr 127.0.0.1:7412
  IDB_ID=n3 idb node --config /etc/idb.yaml`,
			Flags:  nodeFlags(),
			Action: a.node,
		},
		{
			Name:  "dev",
			Usage: "run a development cluster in one process",
			Description: `Runs an initialized cluster of one or three nodes in this process. Each node has its
own directory, log and ports, and all features are available.

Without --data, the data is deleted on exit. With --data, it is kept for the next
run.

--secure enables TLS and authentication. It generates certificates and an admin
user, and prints a connection string that includes them.

--test-users enables authentication, creates an admin user, and serves a login page on
PORT+4. There, any name gets a token with ROLE, without a password. See docs/tutorial.md.

--regions runs one cluster for each name, and links all their collections in both
directions over a simulated long-distance network. See docs/links.md.

The settings of idb node also apply, from a file, IDB_ variables or flags. Settings
that do not apply to a single process, such as addresses, are rejected.

Examples:
  idb dev
  idb dev --data ./devdb --secure
  idb dev --test-users writer
  idb dev --nodes 3 --port 17400
  idb dev --regions eu,us`,
			Flags:  devFlags(),
			Action: a.dev,
		},
	}
}

// newLogger writes the log of nodes to standard error. A node outlives whoever
// reads its log: without a reader a line is lost, and the next one is tried.
func (a *app) newLogger(level hclog.Level, asJSON bool) (hclog.Logger, *recentLog) {
	signal.Ignore(syscall.SIGPIPE) // or Go ends the process when standard error is a broken pipe
	out := newLossyLog(a.Err)
	recent := &recentLog{to: out}
	log := hclog.New(&hclog.LoggerOptions{
		Name: "idb", Level: level, JSONFormat: asJSON, Output: recent,
		TimeFormat: "2006-01-02T15:04:05.000Z07:00",
	})
	out.resumed = func(lines int64) {
		log.Warn("log lines were dropped because the log output was blocked", "lines", lines)
	}
	return log, recent
}

func (a *app) node(c *cli.Context) error {
	s, err := a.settings(c, false)
	if err != nil {
		return err
	}
	log, recent := a.newLogger(s.logLevel, s.logJSON)
	s.RecentLog = recent.Bytes
	if path := a.getenv(node.ClockVariable); path != "" {
		log.Warn("this node's clock is offset for a test", "by", path)
		s.Now = node.ClockFile(path)
	}
	s.FitMemory(1, log)
	n, err := node.Start(c.Context, s.Config, log)
	if err != nil {
		return exit.With(exit.Start, err)
	}
	select {
	case <-c.Context.Done():
		log.Info("stopping", "node", s.ID)
		return a.shutdown(n)
	case err := <-n.Fatal():
		// No orderly end: what failed may fail it too, and a late write must
		// not land.
		return exit.With(exit.Stopped, fmt.Errorf("node %s stopped: %w", s.ID, err))
	}
}

// stopper is a node, or the nodes of a dev cluster.
type stopper interface {
	Shutdown(ctx context.Context) error
	Fatal() <-chan error
}

func (a *app) shutdown(s stopper) error {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownPatience)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.Shutdown(ctx) }()
	select {
	case err := <-done:
		if err != nil && !errors.Is(err, context.Canceled) {
			return exit.With(exit.Stopped, fmt.Errorf("stopping: %w", err))
		}
		return nil
	case err := <-s.Fatal():
		return exit.With(exit.Stopped, fmt.Errorf("while stopping: %w", err))
	}
}

// maxDevShards bounds the shard groups of one process.
const maxDevShards = 64

func (a *app) dev(c *cli.Context) (err error) {
	s, err := a.settings(c, true)
	if err != nil {
		return err
	}
	nodes, port := c.Int("nodes"), c.Int("port")
	if c.IsSet("nodes") && nodes != 1 && nodes != 3 {
		return exit.Usagef("idb dev: --nodes %d: choose 1 or 3", nodes)
	}
	if port < 0 || port > 65535-23 {
		return exit.Usagef("idb dev: --port %d: choose 1 to %d, or 0 for ports that are free", port, 65535-23)
	}
	if shards := c.Int("shards"); c.IsSet("shards") && (shards < 1 || shards > maxDevShards) {
		return exit.Usagef("idb dev: --shards %d: choose 1 to %d", shards, maxDevShards)
	}
	regions, err := devRegionNames(c)
	if err != nil {
		return err
	}
	if c.IsSet("test-users") && c.String("test-users") == "" {
		return exit.Usagef("idb dev: --test-users needs a role, such as writer")
	}
	if c.IsSet("test-users") && regions != nil {
		return exit.Usagef("idb dev: --test-users cannot be combined with --regions")
	}
	dir, kept := s.DataDir, "kept"
	if dir == "" {
		kept = "temporary, deleted on exit"
		if dir, err = os.MkdirTemp("", "idb-dev."); err != nil {
			return exit.With(exit.Start, fmt.Errorf("cannot create a temporary directory: %w (use --data DIR)", exit.Bare(err)))
		}
		defer os.RemoveAll(dir)
	}
	if nodes, err = node.DevNodes(dir, nodes); err != nil {
		return exit.With(exit.Start, err)
	}
	started := time.Now()
	log, recent := a.newLogger(s.logLevel, s.logJSON)
	s.RecentLog = recent.Bytes
	cfg := node.DevConfig{Dir: dir, Nodes: nodes, Port: port, Node: s.Config, Secure: c.Bool("secure")}
	cfg.Shards, cfg.AutoGroups = c.Int("shards"), !c.IsSet("shards")
	cfg.TestUserRole = c.String("test-users")
	cfg.Temporary = s.DataDir == ""
	if regions != nil {
		cfg.Nodes = c.Int("nodes") // each region's directory has its own number
		return a.runDevRegions(c, regions, cfg, log, kept)
	}
	cfg.Node.FitMemory(nodes, log)
	d, err := node.StartDev(c.Context, cfg, log)
	if err != nil {
		return exit.With(exit.Start, err)
	}
	addrs := strings.Join(d.Addrs(), ",")
	a.say("idb dev: ready in %.1f s: %s, data in %s (%s)", time.Since(started).Seconds(), display.Plural(nodes, "node"), dir, kept)
	a.say("")
	if at := d.URL(); at != addrs {
		a.say("  export IDB_ADDR='%s'", at)
	} else if addrs != node.DefaultClientAddr {
		a.say("  export IDB_ADDR=%s", addrs)
	}
	a.say(`  idb put users ada '{"name":"Ada"}'     in another terminal; clients connect to %s`, addrs)
	a.say("  %s     for MongoDB drivers and mongosh", d.MongoURL())
	a.say("  %s     the dashboard", d.DashboardURL())
	if page := d.LoginURL(); page != "" {
		a.say("  %s     the login page of test users", page)
	}
	a.say("  Ctrl-C ends it")
	return a.serveDev(c, d)
}

// serveDev waits for Ctrl-C or a failure.
func (a *app) serveDev(c *cli.Context, d stopper) error {
	select {
	case <-c.Context.Done():
		return a.shutdown(d)
	case err := <-d.Fatal():
		return exit.With(exit.Stopped, err)
	}
}
