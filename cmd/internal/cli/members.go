package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// memberCommands are those of idb cluster that change nodes and replicas.
func (a *app) memberCommands() []*cli.Command {
	group := &cli.StringFlag{Name: "group", Usage: "`GROUP`: rebuild the replica of this shard group even if it is running"}
	with := &cli.StringFlag{Name: "with", Usage: "`NODE`: the replacement node", DefaultText: "the node itself"}
	return []*cli.Command{
		a.memberCommand(client.ActRepair, "repair", "[NODE]", "rebuild failed replicas from healthy ones", `Rebuilds stopped replicas, on NODE or on all nodes, from the other replicas of their
groups. With --group and NODE, it rebuilds that replica even if it is running; use
this when idb check reports a mismatch. The replica's data on disk is discarded. The
node and its other replicas keep running.

The request is rejected if the group would lose its quorum during the rebuild.

Examples:
  idb cluster repair
  idb cluster repair n3 --group g2 --wait 10m`, group),
		a.memberCommand(client.ActReplace, "replace", "NODE", "replace a node that has lost its disk", `Rebuilds the replicas of NODE on a node with an empty disk: NODE itself, or the node
given by --with. Start that node first, with an empty data directory and --join:

  idb node --id n3 --data /var/lib/idb --join 10.0.0.1:7400
  idb cluster replace n3

The replicas are rebuilt online and become voters once they have caught up. idb
cluster status shows the progress. The old data directory can never vote again. With
--with, the old node is removed from the cluster.

Examples:
  idb cluster replace n3 --wait 1h
  idb cluster replace n3 --with n4`, with),
		a.memberCommand(client.ActAdd, "add", "[NODE...]", "add nodes to the cluster", `Adds nodes that were started with --join and an empty data directory. Without NODE,
adds all waiting nodes. Replicas and leaders are then rebalanced. Shard groups that
had a replica on every node grow to at most three replicas, so a single-node cluster
that grows to three nodes becomes fault tolerant.

Adding a drained node makes it eligible for replicas again.

Examples:
  idb cluster add
  idb cluster add n2 n3 --wait 10m`),
		a.memberCommand(client.ActSpread, "spread", "", "spread replicas over regions and zones", `Moves replicas so that each group, including the placement group, is in as many
regions and zones as possible and has a replica in the preferred leader region. Run it
after restarting nodes with another --region or --zone.

Examples:
  idb cluster spread
  idb cluster spread --wait 10m`),
		a.memberCommand(client.ActDrain, "drain", "NODE...", "move all replicas off a node", `Rebuilds the node's replicas on other nodes and then removes them from the node. The
node stays in the cluster and keeps serving clients. idb cluster add reverses this.

The request is rejected if a shard group would lose its quorum. If there is no spare
node, the groups are left with one replica fewer.

Examples:
  idb cluster drain n2
  idb cluster drain n2 --wait 10m`),
		a.memberCommand(client.ActRemove, "remove", "NODE...", "drain a node and remove it from the cluster", `Drains the node and removes it from the cluster once its last replica has moved.
Then stop the node and delete its data directory. This also removes a failed node
that you do not plan to replace.

Examples:
  idb cluster remove n2
  idb cluster remove n2 --wait 10m`),
	}
}

func (a *app) memberCommand(act api.MemberAct, name, args, usage, description string, flags ...cli.Flag) *cli.Command {
	flags = append(flags, outputFlag("text"),
		&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait for the replica changes; exit with 7 on timeout", DefaultText: "no wait"})
	return &cli.Command{
		Name: name, ArgsUsage: args, Usage: usage, Description: description,
		Flags: clientFlags(flags...),
		Action: func(c *cli.Context) error {
			return a.changeMembers(c, act)
		},
	}
}

func (a *app) changeMembers(c *cli.Context, act api.MemberAct) error {
	req := client.MembersRequest{Act: act, Nodes: c.Args().Slice(), With: c.String("with")}
	if g := c.String("group"); g != "" {
		if _, err := fmt.Sscanf(g, "g%d", &req.Group); err != nil || placement.GroupID(req.Group).String() != g {
			return exit.Usagef("idb cluster %s: --group %q: expected a shard group such as g2", c.Command.Name, g)
		}
	}
	return a.sendMembers(c, req, "replica", func(v statusView) (int, []string) { return len(v.Moving), v.movingForEyes() })
}

// sendMembers has the cluster carry out a request about nodes, replicas or partitions, and prints the
// answer. Then it waits, as long as --wait says, until nothing of the kind named moves.
func (a *app) sendMembers(c *cli.Context, req client.MembersRequest, kind string, moving func(statusView) (n int, each []string)) error {
	format := c.String("output")
	var reply *client.MembersReply
	err := a.withDB(c, func(ctx context.Context, db *client.DB) (err error) {
		reply, err = db.ChangeMembers(ctx, req)
		return err
	})
	if err != nil {
		return err
	}
	if format != "json" {
		fmt.Fprintln(a.out, reply.Text)
	}
	if err := a.awaitMoves(c, reply.Topology.Catalog, kind, moving); err != nil {
		return err
	}
	if format == "json" {
		return a.printJSON(map[string]any{"text": reply.Text})
	}
	return nil
}

// awaitMoves says from time to time how many are left. catalog is the version of the state that has
// them move: a node may answer with an older one.
func (a *app) awaitMoves(c *cli.Context, catalog uint64, kind string, moving func(statusView) (n int, each []string)) error {
	until, told := time.Now().Add(c.Duration("wait")), time.Now()
	for c.IsSet("wait") {
		view, err := a.status(c, statusPatience)
		left, each := 0, []string(nil)
		if err == nil {
			left, each = moving(view)
		}
		if err == nil && view.health.Formed && left == 0 && view.Catalog >= catalog {
			return nil
		}
		if !time.Now().Before(until) {
			if err == nil {
				err = errors.New(strings.Join(each, "; "))
			}
			return exit.With(exit.Unavailable, fmt.Errorf("after %v, %ss are still moving: %w (the moves continue; see idb cluster status)", c.Duration("wait"), kind, err))
		}
		if left > 0 && time.Since(told) > 5*time.Second {
			told = time.Now()
			a.say("%s left", display.Plural(left, kind))
		}
		if !router.Pause(c.Context, waitPoll) {
			return c.Context.Err()
		}
	}
	return nil
}

// movingView is a replica that is on its way into its group, or out of it.
type movingView struct {
	Group string `json:"group"`
	Node  string `json:"node"`
	// State is leaving, waiting (the node does not build it yet), building or
	// catching up.
	State    string `json:"state"`
	Received uint64 `json:"receivedBytes,omitempty"`
	Expected uint64 `json:"expectedBytes,omitempty"`
	// Left is about how long the transfer takes from now on; 0: not known.
	Left uint64 `json:"secondsLeft,omitempty"`
	Lag  uint64 `json:"lag,omitempty"`
}

func newMovingViews(s client.ClusterStatus, groups []health.Group) []movingView {
	answers := map[string]*api.NodeAnswer{}
	for i := range s.Nodes {
		answers[s.Nodes[i].ID] = &s.Nodes[i]
	}
	var out []movingView
	for _, r := range s.Topology.Replicas {
		if !r.Leaving && !r.Joining {
			continue
		}
		v := movingView{Group: placement.GroupID(r.Group).String(), Node: r.Node, State: "waiting"}
		if r.Leaving {
			v.State = "leaving"
			out = append(out, v)
			continue
		}
		if st := health.ReplicaOf(answers[r.Node], r.Group); st != nil && (r.Group == 0 || st.Generation == r.Generation) {
			v.State = "catching up"
			if b := st.Rebuild; b.Expected > 0 {
				v.State, v.Received, v.Expected = "building", b.Received, b.Expected
				if b.Received > 0 {
					v.Left = (b.Millis*(b.Expected-min(b.Expected, b.Received))/b.Received + 999) / 1000
				}
			}
			for _, g := range groups {
				if g.ID == r.Group {
					v.Lag = g.Commit - min(g.Commit, st.Applied)
				}
			}
		}
		out = append(out, v)
	}
	return out
}

// String is "g2 on n3: building, 40 % of 1.2 GiB, 3m10s left".
func (m movingView) String() string {
	text := fmt.Sprintf("%s on %s: %s", m.Group, m.Node, m.State)
	switch {
	case m.State == "building":
		text += fmt.Sprintf(", %d %% of %s", 100*m.Received/m.Expected, display.Bytes(m.Expected))
		if m.Left > 0 {
			text += ", " + upText(m.Left) + " left"
		}
	case m.State == "catching up":
		text += fmt.Sprintf(", log entries behind: %s", display.Thousands(int64(m.Lag)))
	case m.State == "waiting":
		text += " for its node"
	}
	return text
}

func (v statusView) movingForEyes() (out []string) {
	for _, m := range v.Moving {
		out = append(out, m.String())
	}
	return out
}
