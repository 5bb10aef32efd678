package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

const (
	initPatience   = time.Minute
	statusPatience = 2 * time.Second // it answers within two seconds, also when nodes are down
	waitPoll       = 200 * time.Millisecond
)

func (a *app) clusterCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "cluster",
		Usage: "initialize, inspect and scale a cluster",
		Description: `Examples:
  idb cluster init --nodes h1:7400,h2:7400,h3:7400
  idb cluster status`,
		Subcommands: append([]*cli.Command{a.clusterInit(), a.clusterStatus(), a.clusterLeaders(), a.balanceCommand(), a.clusterSettings(), a.clusterRecover(), a.clusterFinalize()}, append(a.memberCommands(), a.partitionCommands()...)...),
	}}
}

// outputFlag is -o with its default format and the other ones, which are json if none is given. It rejects
// any other before the command runs.
func outputFlag(def string, others ...string) cli.Flag {
	if len(others) == 0 {
		others = []string{"json"}
	}
	allowed := append([]string{def}, others...)
	last := len(allowed) - 1
	return &cli.StringFlag{
		Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT`: " + strings.Join(allowed[:last], ", ") + " or " + allowed[last], Value: def,
		Action: func(c *cli.Context, format string) error {
			if !slices.Contains(allowed, format) {
				return exit.Usagef("%s: --output %q: choose %s", c.Command.HelpName, format, strings.Join(allowed, " or "))
			}
			return nil
		},
	}
}

func (a *app) printJSON(v any) error {
	enc := json.NewEncoder(a.out)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// printResult prints a value as JSON, or else its text, as --output says.
func (a *app) printResult(c *cli.Context, v any, text string) error {
	if c.String("output") == "json" {
		return a.printJSON(v)
	}
	_, err := a.out.WriteString(text)
	return err
}

func (a *app) clusterInit() *cli.Command {
	return &cli.Command{
		Name:  "init",
		Usage: "initialize a cluster from running nodes",
		Description: `Initializes a cluster: assigns a cluster ID, creates the shard groups, distributes
their replicas and leaders across the nodes, and divides the key space into
partitions. The command waits until every node responds.

If it is interrupted, run it again to resume. An existing cluster is reported and
left unchanged.

The number of partitions must be prime and cannot be changed later. The number of
shard groups is the number of leaders that share the writes. Without --shards, a
small cluster begins with one and adds more as it grows. --nodes takes client
addresses. For --leaders, see idb cluster leaders --help.

Examples:
  idb cluster init --nodes 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420
  idb cluster init --nodes h1:7400,h2:7400,h3:7400 --shards 16
  idb cluster init --nodes h1:7400,h2:7400,h3:7400 --leaders together`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "nodes", Usage: "`HOST:PORT,...`: client addresses of all nodes"},
			&cli.UintFlag{Name: "shards", Usage: "`N`: fixed number of shard groups", DefaultText: "automatic"},
			&cli.UintFlag{Name: "replicas", Usage: "`N`: replicas per shard group", DefaultText: "3, or the number of nodes if fewer"},
			&cli.UintFlag{Name: "partitions", Usage: "`PRIME`: number of partitions", Value: placement.DefaultPartitions},
			&cli.StringFlag{Name: "leaders", Usage: "`POLICY`: leader placement, spread or together", Value: client.LeadersSpread.String()},
			&cli.DurationFlag{Name: "timeout", Usage: "`DURATION`: time limit for the command (IDB_TIMEOUT)", DefaultText: initPatience.String()},
			outputFlag("text"),
		},
		Action: a.clusterInitAction,
	}
}

// olderDefaultShards is for nodes of a version without an automatic number of shard groups.
const olderDefaultShards = 8

func (a *app) clusterInitAction(c *cli.Context) error {
	nodes, err := addressList(c.String("nodes"))
	if err != nil {
		return exit.Usagef("idb cluster init: --nodes: %w", err)
	}
	req := client.InitRequest{Nodes: nodes, Shards: uint32(c.Uint("shards")), Replicas: uint32(c.Uint("replicas")), Partitions: uint32(c.Uint("partitions"))}
	if c.IsSet("shards") && req.Shards == 0 {
		return exit.Usagef("idb cluster init: --shards 0: use 1 to %d, or omit it for an automatic number", placement.MaxShards)
	}
	if !c.IsSet("replicas") {
		req.Replicas = uint32(min(3, len(nodes)))
	}
	if req.Leaders, err = api.ParseLeaders(c.String("leaders")); err != nil {
		return exit.Usagef("idb cluster init: --leaders %w", err)
	}
	limit, err := a.timeout(c, initPatience)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, limit)
	defer cancel()
	if err := a.waitForNodes(ctx, nodes); err != nil {
		return err
	}
	db, err := a.connect(ctx, strings.Join(nodes, ","))
	if err != nil {
		return err
	}
	defer db.Close()
	if req.Shards == 0 {
		status, err := db.NodeStatus(ctx) // after an error, the init itself says what is wrong
		if err == nil && placement.Level(status.Node.Level) < placement.Level5 {
			req.Shards = olderDefaultShards
		}
	}
	reply, err := db.InitCluster(ctx, req)
	if err != nil {
		return err
	}
	if c.String("output") == "json" {
		return a.printJSON(reply)
	}
	t := reply.Topology
	verb := "formed"
	if reply.Resumed {
		verb = "completed (an earlier init was interrupted)"
	}
	_, err = fmt.Fprintf(a.out, "cluster %s %s: %s, %s, %s, leaders %s\n", reply.ClusterID, verb,
		display.Plural(len(t.Nodes), "node"), display.Plural(shardGroups(t), "shard group"), display.Plural(len(t.Owners), "partition"), t.Leaders)
	if all := strings.Join(nodes, ","); err == nil && a.getenv("IDB_ADDR") != all {
		if err = a.out.Flush(); err != nil {
			return err
		}
		a.say("to connect through any of the nodes, run:\n  export IDB_ADDR=%s", all)
	}
	return err
}

func shardGroups(t api.Topology) (n int) {
	for _, g := range t.Groups {
		if g.ID != 0 {
			n++
		}
	}
	return n
}

// addressList reads "h1:p1,h2:p2".
func addressList(list string) (out []string, err error) {
	for s := range strings.SplitSeq(list, ",") {
		s = strings.TrimSpace(s)
		if s == "" {
			continue
		}
		host, port, err := net.SplitHostPort(s)
		if err != nil || host == "" || port == "" {
			return nil, fmt.Errorf("%q is not HOST:PORT", s)
		}
		if slices.Contains(out, s) {
			return nil, fmt.Errorf("%s is listed twice", s)
		}
		out = append(out, s)
	}
	if len(out) == 0 {
		return nil, errors.New("list at least one client address (HOST:PORT,HOST:PORT,HOST:PORT)")
	}
	return out, nil
}

// waitForNodes waits until every address takes connections: init is often
// typed, or scripted, right after the nodes were started.
func (a *app) waitForNodes(ctx context.Context, addrs []string) error {
	var dialer net.Dialer
	said := false
	for _, addr := range addrs {
		for {
			attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
			conn, err := dialer.DialContext(attempt, "tcp", addr)
			cancel()
			if err == nil {
				conn.Close()
				break
			}
			if ctx.Err() != nil {
				return exit.With(exit.Unavailable, fmt.Errorf("node %s is not responding: %s (check that it is running and that this is its client address)", addr, dialText(err)))
			}
			if !said {
				a.say("waiting for %s", addr)
				said = true
			}
			if !router.Pause(ctx, waitPoll) {
				return exit.With(exit.Unavailable, fmt.Errorf("node %s is not responding: %s (check that it is running and that this is its client address)", addr, dialText(ctx.Err())))
			}
		}
	}
	return nil
}

// dialText is the end of a dial error: "connection refused".
func dialText(err error) string {
	if op := (*net.OpError)(nil); errors.As(err, &op) && op.Err != nil {
		err = op.Err
	}
	s := err.Error()
	if i := strings.LastIndex(s, ": "); i >= 0 {
		s = s[i+2:]
	}
	return s
}

func (a *app) clusterStatus() *cli.Command {
	return &cli.Command{
		Name:  "status",
		Usage: "show nodes, shard groups, leaders and replication lag",
		Description: `Shows every node and every group: the leader, applied log index, partitions,
documents, and each replica's lag in log entries. A node that does not respond
within one second is shown as down, and the command returns within two seconds. The
JSON output has more detail, such as each group's Raft term.

The exit code is 7 if the cluster is not initialized. With --check it is also 7 for
any other problem, such as a node that is not ready or a group without a leader.
--wait polls until the cluster is healthy.

Examples:
  idb cluster status
  idb cluster status -o json | jq '.groups[] | {name, leader, documents}'
  idb cluster status --check --wait 30s        # in a script, after a start`,
		Flags: clientFlags(
			outputFlag("table"),
			&cli.BoolFlag{Name: "check", Usage: "exit with 7 if the cluster has a problem"},
			&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: poll until the cluster is healthy", DefaultText: "no wait"},
		),
		Action: a.clusterStatusAction,
	}
}

func (a *app) clusterStatusAction(c *cli.Context) error {
	limit, err := a.timeout(c, statusPatience)
	if err != nil {
		return err
	}
	until := time.Now().Add(c.Duration("wait"))
	var view statusView
	for {
		view, err = a.status(c, limit)
		if err == nil && len(view.Problems) == 0 || !time.Now().Before(until) {
			break
		}
		if !router.Pause(c.Context, waitPoll) {
			return c.Context.Err()
		}
	}
	if err != nil {
		return err
	}
	switch {
	case c.String("output") == "json":
		err = a.printJSON(view)
	case view.health.Formed:
		err = view.writeTable(a.out)
	}
	if err == nil && !view.health.Formed {
		return exit.With(exit.Unavailable, errors.New(view.Problems[0]))
	}
	if err == nil && c.Bool("check") && len(view.Problems) > 0 {
		return exit.With(exit.Unavailable, fmt.Errorf("cluster status: %s", strings.Join(view.Problems, "; ")))
	}
	return err
}

// status asks the cluster once, within a time limit. A node that belongs to none, a new one or one
// that lost its directory, knows nothing of the others: then each of the
// addresses is asked by itself.
func (a *app) status(c *cli.Context, limit time.Duration) (statusView, error) {
	ctx, cancel := context.WithTimeout(c.Context, limit)
	defer cancel()
	view, err := a.statusAt(ctx, c, a.addr(c))
	addrs := strings.Split(a.addr(c), ",")
	if err != nil || view.health.Formed || len(addrs) == 1 {
		return view, err
	}
	views := make([]statusView, len(addrs))
	var all sync.WaitGroup
	for i, addr := range addrs {
		all.Go(func() { views[i], _ = a.statusAt(ctx, c, addr) })
	}
	all.Wait()
	if i := slices.IndexFunc(views, func(v statusView) bool { return v.health != nil && v.health.Formed }); i >= 0 {
		return views[i], nil
	}
	return view, nil
}

func (a *app) statusAt(ctx context.Context, c *cli.Context, addr string) (statusView, error) {
	db, err := a.dialTo(ctx, c, addr)
	if err != nil {
		return statusView{}, err
	}
	defer db.Close()
	s, err := db.Status(ctx)
	if err != nil {
		return statusView{}, err
	}
	return newStatusView(*s), nil
}

func (a *app) clusterLeaders() *cli.Command {
	return &cli.Command{
		Name: "leaders", ArgsUsage: "POLICY",
		Usage: "set the placement policy for shard group leaders",
		Description: `POLICY is one of:

  spread    Leaders are distributed evenly across the nodes. Each node serves a
            share of the reads and writes, and a node failure interrupts only
            its groups. Cross-shard transactions need network round trips.
  together  Leaders are placed on as few nodes as possible. Cross-shard
            transactions are cheaper, but that node serves all reads and
            writes, and its failure interrupts every group until failover.
  auto      Each leader is placed in the zone or region that sends its group
            the most requests, predicted from the last hour or from the weekly
            pattern. Otherwise as spread. Requires nodes with --region or
            --zone, and clients of version 0.2.0 or later.

With --region, all leaders are placed in that region, including the placement
group's, and POLICY applies within it. The preference stays until --region '' ends it.

Leadership is transferred one group at a time while the cluster stays online. A
group briefly pauses writes during its transfer. A node that is down or lagging
receives its leaders once it has caught up. --wait blocks until all leaders are in
place.

Examples:
  idb cluster leaders together
  idb cluster leaders spread --wait 30s`,
		Flags: clientFlags(
			outputFlag("text"),
			&cli.StringFlag{Name: "region", Usage: "`NAME`: preferred region for all leaders", DefaultText: "unchanged"},
			&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait for the transfers; exit with 7 on timeout", DefaultText: "no wait"},
		),
		Action: a.clusterLeadersAction,
	}
}

func (a *app) clusterLeadersAction(c *cli.Context) error {
	place, err := api.ParseLeaders(c.Args().First())
	if err != nil {
		return exit.Usagef("idb cluster leaders: %w", err)
	}
	var t *client.Topology
	err = a.withDB(c, func(ctx context.Context, db *client.DB) (err error) {
		if c.IsSet("region") { // first, because it may be rejected
			if _, err := db.SetLeaderRegion(ctx, c.String("region")); err != nil {
				return err
			}
		}
		t, err = db.SetLeaders(ctx, place)
		return err
	})
	if err != nil {
		return err
	}
	if err := a.awaitLeaders(c, place); err != nil {
		return err
	}
	view := newLeadersView(*t)
	return a.printResult(c, view, view.String()+"\n")
}

// awaitLeaders waits, as long as --wait says, until leaders are where they
// should be.
func (a *app) awaitLeaders(c *cli.Context, place client.Leaders) error {
	until := time.Now().Add(c.Duration("wait"))
	for c.IsSet("wait") {
		view, err := a.status(c, statusPatience)
		away := view.away()
		if err == nil && len(away) == 0 {
			return nil
		}
		if !time.Now().Before(until) {
			if err != nil {
				return err
			}
			return exit.With(exit.Unavailable, fmt.Errorf("leader placement is now %s, but after %v %s (transfers continue; see idb cluster status)",
				place, c.Duration("wait"), strings.Join(away, ", ")))
		}
		if !router.Pause(c.Context, waitPoll) {
			return c.Context.Err()
		}
	}
	return nil
}

// leadersView says who should lead what. It is also its JSON.
type leadersView struct {
	Leaders   client.Leaders      `json:"leaders"`
	Preferred map[string][]string `json:"preferred"` // node → groups
	Region    string              `json:"region,omitempty"`
	Outside   []string            `json:"outside,omitempty"` // groups without a replica in Region
}

func newLeadersView(t api.Topology) leadersView {
	v := leadersView{Leaders: t.Leaders, Preferred: map[string][]string{}, Region: t.LeaderRegion}
	for _, g := range t.Groups {
		if v.Region != "" && !slices.ContainsFunc(t.Nodes, func(n api.NodeInfo) bool { return n.ID == g.Preferred && n.Region == v.Region }) {
			v.Outside = append(v.Outside, placement.GroupID(g.ID).String())
		}
		v.Preferred[g.Preferred] = append(v.Preferred[g.Preferred], placement.GroupID(g.ID).String())
	}
	return v
}

// String is a line for eyes.
func (v leadersView) String() string {
	var shares []string
	for _, n := range slices.Sorted(maps.Keys(v.Preferred)) {
		shares = append(shares, fmt.Sprintf("%s on %s", display.Plural(len(v.Preferred[n]), "shard group"), n))
	}
	policy, advice := v.Leaders.String(), ""
	if v.Region != "" {
		policy += " in " + v.Region
	}
	if len(v.Outside) > 0 {
		advice = fmt.Sprintf("; %s has no replica of %s (idb cluster spread)", v.Region, strings.Join(v.Outside, " "))
	}
	return fmt.Sprintf("leader placement is now %s: %s%s", policy, strings.Join(shares, ", "), advice)
}

// moreSettings reads the flags of settings that are unchanged where nothing is said.
func moreSettings(c *cli.Context) (s client.Settings, err error) {
	switch v := c.String("open-ports"); v {
	case "":
	case "allow":
		s.OpenPorts = api.OpenPortsAllowed
	case "refuse":
		s.OpenPorts = api.OpenPortsRefused
	default:
		return s, exit.Usagef("idb cluster settings: --open-ports %q: choose allow or refuse", v)
	}
	if c.IsSet("audit-retention") {
		if s.AuditSeconds = uint64(c.Duration("audit-retention") / time.Second); s.AuditSeconds == 0 {
			return s, exit.Usagef("idb cluster settings: --audit-retention %v: must be at least 1s", c.Duration("audit-retention"))
		}
	}
	if v := c.String("audit-size"); v != "" {
		bytes, err := parseSize(v)
		if err != nil || bytes < 1<<20 {
			return s, exit.Usagef("idb cluster settings: --audit-size %q: expected a size of at least 1MiB, such as 4GiB", v)
		}
		s.AuditBytes = uint64(bytes)
	}
	if c.Bool("audit-all") {
		s.AuditAll = client.AuditAllOn
	} else if c.IsSet("audit-all") {
		s.AuditAll = client.AuditAllOff
	}
	s.Order = orderOf(c)
	s.Quotas, err = parseQuotas(c.StringSlice("quota"))
	return s, err
}

// changedLimits applies the flags to the limits of users. It returns zero if no flag names them.
func changedLimits(c *cli.Context, limits client.UserLimits) (client.UserLimits, error) {
	changed := c.IsSet("limited-roles")
	if changed {
		limits.Roles = strings.ReplaceAll(c.String("limited-roles"), " ", "")
	}
	for flag, limit := range map[string]*uint32{"user-rate": &limits.Rate, "user-requests": &limits.Concurrent, "user-live-queries": &limits.LiveQueries} {
		if c.Uint(flag) > math.MaxInt32 {
			return limits, exit.Usagef("idb cluster settings: --%s %d: must be at most %d", flag, c.Uint(flag), math.MaxInt32)
		}
		if c.IsSet(flag) {
			*limit, changed = uint32(c.Uint(flag)), true
		}
	}
	if !changed {
		return client.UserLimits{}, nil
	}
	if limits.Roles = cmp.Or(limits.Roles, "*"); c.IsSet("limited-roles") && limits.Roles != "*" && limits.None() {
		return limits, exit.Usagef("idb cluster settings: --limited-roles needs --user-rate, --user-requests or --user-live-queries")
	}
	return limits, nil
}

func (a *app) clusterSettings() *cli.Command {
	return &cli.Command{
		Name:  "settings",
		Usage: "show or change cluster-wide settings",
		Description: `Prints the cluster settings as JSON. With flags, changes them on all nodes and
prints the result.

Examples:
  idb cluster settings
  idb cluster settings --explicit-collections     # no implicit collection creation
  idb cluster settings --insertion-order          # new collections keep insertion order
  idb cluster settings --retention 24h            # default history retention
  idb cluster settings --open-ports refuse        # require TLS and authentication
  idb cluster settings --audit-all                # audit every read and write
  idb cluster settings --audit-retention 8760h --audit-size 4GiB
  idb cluster settings --user-rate 100 --user-requests 20 --user-live-queries 200
  idb cluster settings --quota consumers=4 --quota catalog=1MiB`,
		Flags: clientFlags(
			&cli.BoolFlag{Name: "explicit-collections", Usage: "reject writes to collections that do not exist"},
			&cli.BoolFlag{Name: "insertion-order", Usage: "give new collections insertion order instead of ID order"},
			&cli.DurationFlag{Name: "retention", Usage: "`DURATION`: default retention of earlier document versions"},
			&cli.StringFlag{Name: "open-ports", Usage: "`POLICY`: allow or refuse unencrypted client connections"},
			&cli.BoolFlag{Name: "audit-all", Usage: "audit the reads and writes of all collections, including future ones"},
			&cli.DurationFlag{Name: "audit-retention", Usage: "`DURATION`: retention of audit records (initially 2160h)"},
			&cli.StringFlag{Name: "audit-size", Usage: "`SIZE`: audit log size limit per shard group (initially 1GiB)"},
			&cli.UintFlag{Name: "user-rate", Usage: "`N`: requests per second of each user on each node; 0: no limit"},
			&cli.UintFlag{Name: "user-requests", Usage: "`N`: concurrent requests of each user on each node; 0: no limit"},
			&cli.UintFlag{Name: "user-live-queries", Usage: "`N`: live queries of each user on each node; 0: no limit"},
			&cli.StringFlag{Name: "limited-roles", Usage: "`ROLE,...`: limit only the users with one of these roles; *: all"},
			&cli.StringSliceFlag{Name: "quota", Usage: "`NAME=N`: how many of something each user may create, such as collections or consumers"},
		),
		Action: func(c *cli.Context) error {
			if c.IsSet("retention") && c.Duration("retention") < time.Second {
				return exit.Usagef("idb cluster settings: --retention %v: must be at least 1s", c.Duration("retention"))
			}
			more, err := moreSettings(c)
			if err != nil {
				return err
			}
			return a.withDB(c, func(ctx context.Context, db *client.DB) error {
				set, err := db.Settings(ctx)
				if err != nil {
					return err
				}
				if more.Limits, err = changedLimits(c, set.Limits); err != nil {
					return err
				}
				if c.IsSet("explicit-collections") || c.IsSet("retention") || more.More() {
					set.Limits, set.AuditAll, set.Order, set.Quotas = more.Limits, more.AuditAll, more.Order, more.Quotas
					set.OpenPorts, set.AuditSeconds, set.AuditBytes = more.OpenPorts, more.AuditSeconds, more.AuditBytes
					set.RetentionSeconds = uint64(c.Duration("retention") / time.Second) // 0: unchanged
					if c.IsSet("explicit-collections") {
						set.ExplicitCollections = c.Bool("explicit-collections")
					}
					if set, err = db.SetSettings(ctx, set); err != nil {
						return err
					}
				}
				bytes, age := set.AuditLimits()
				return a.line(map[string]any{
					"explicitCollections": set.ExplicitCollections, "retentionSeconds": set.RetentionSeconds,
					"openPorts": set.OpenPorts.String(), "auditRetentionSeconds": uint64(age / time.Second), "auditBytes": bytes,
					"userRate": set.Limits.Rate, "userRequests": set.Limits.Concurrent, "userLiveQueries": set.Limits.LiveQueries, "limitedRoles": cmp.Or(set.Limits.Roles, "*"),
					"auditAll": set.AuditAll == client.AuditAllOn, "insertionOrder": set.Order == client.OrderByInsertion,
					"quotas": quotasView(set.Quotas),
				})
			})
		},
	}
}
