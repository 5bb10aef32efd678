package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/placement"
)

func (a *app) upgradeCommand() *cli.Command {
	return &cli.Command{
		Name: "upgrade-check", ArgsUsage: "[DIR...]",
		Usage: "check that this build can replace the running version",
		Description: `Run this with the new binary before you stop a node. It checks that this build can
open the data directories DIR and join the cluster, and reports any format change.
Without DIR, it checks only the cluster. It changes nothing and is safe while nodes
are running.

With --config, it also validates a node's configuration file.

The exit code is 0 if you can proceed, 3 if this build is incompatible, and 7 if you
must wait because a node is not ready or the cluster would lose its quorum.

Examples:
  ./idb-new upgrade-check /var/lib/idb --config /etc/idb.yaml
  ./idb-new upgrade-check --addr 10.0.0.1:7400`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "config", Usage: "`FILE`: also validate this node configuration file"},
			&cli.BoolFlag{Name: "offline", Usage: "do not contact the cluster"},
			masterFileFlag(), masterCommandFlag(),
			outputFlag("text"),
		),
		Action: a.upgradeCheck,
	}
}

// upgradeView is what is found. It is also its JSON.
type upgradeView struct {
	Version     string          `json:"version"` // of this build
	Directories []*node.Upgrade `json:"directories"`
	Cluster     *clusterUpgrade `json:"cluster,omitempty"`
	Refused     []string        `json:"refused"` // why this build cannot take over
	NotNow      []string        `json:"notNow"`  // why nobody should stop a node now
}

type clusterUpgrade struct {
	Level uint32 `json:"level"`
	// Becomes is the level that idb cluster finalize gives the cluster once all nodes run this build.
	Becomes uint32            `json:"becomes"`
	Nodes   map[string]string `json:"versions"` // of the nodes that answer
}

func (a *app) upgradeCheck(c *cli.Context) error {
	v := upgradeView{Version: node.Version, Directories: []*node.Upgrade{}, Refused: []string{}, NotNow: []string{}}
	for _, dir := range c.Args().Slice() {
		u, err := node.CheckUpgrade(c.Context, dir, a.masterKey(c))
		if err != nil {
			return exit.With(exit.NotFound, err)
		}
		v.Directories = append(v.Directories, u)
		if u.Refused != "" {
			v.Refused = append(v.Refused, dir+": "+u.Refused)
		}
	}
	if file := c.String("config"); file != "" {
		if _, err := readSettingsFile(file); err != nil {
			v.Refused = append(v.Refused, err.Error())
		}
	}
	if !c.Bool("offline") {
		err := a.withDB(c, func(ctx context.Context, db *client.DB) error {
			s, err := db.Status(ctx)
			if err == nil {
				v.look(s)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("%w (--offline skips the cluster check)", err)
		}
	}
	err := a.printResult(c, v, v.text(c.Args().Slice()))
	switch {
	case err != nil:
		return err
	case len(v.Refused) > 0:
		return exit.With(exit.Refused, fmt.Errorf("cannot upgrade to idb %s: %s", v.Version, strings.Join(v.Refused, "; ")))
	case len(v.NotNow) > 0:
		return exit.With(exit.Unavailable, fmt.Errorf("not safe to upgrade now: %s", strings.Join(v.NotNow, "; ")))
	}
	return nil
}

func (v *upgradeView) look(s *client.ClusterStatus) {
	level := max(s.Topology.Level, uint32(placement.Level1))
	v.Cluster = &clusterUpgrade{Level: level, Becomes: max(level, uint32(placement.LatestLevel)), Nodes: map[string]string{}}
	if level > uint32(placement.LatestLevel) {
		v.Refused = append(v.Refused, fmt.Sprintf("the cluster is at level %d, but this build supports only up to %d (use a newer build)", level, placement.LatestLevel))
	}
	for _, n := range s.Nodes {
		if n.Error == "" {
			v.Cluster.Nodes[n.ID] = n.Status.Version
		}
	}
	for _, p := range health.Of(s).Problems {
		if p.Severity < health.Advice && !p.Job { // the upgrade may be its remedy
			v.NotNow = append(v.NotNow, p.String())
		}
	}
}

func (v *upgradeView) text(dirs []string) string {
	var b strings.Builder
	for i, u := range v.Directories {
		fmt.Fprintf(&b, "%s: node %s, format %d\n", dirs[i], u.Node, u.Format)
		switch {
		case u.Refused != "":
		case u.Becomes > u.Format:
			fmt.Fprintf(&b, "  The first start upgrades it to format %d. Versions that support only format %d can then no longer open it.\n", u.Becomes, u.Format)
		default:
			b.WriteString("  No format change is needed.\n")
		}
	}
	if c := v.Cluster; c != nil {
		fmt.Fprintf(&b, "cluster: level %d, nodes run %s\n", c.Level, strings.Join(versionsOf(c.Nodes), ", "))
		if c.Becomes > c.Level {
			fmt.Fprintf(&b, "  Once all nodes run this build, idb cluster finalize raises it to level %d. Versions that support only level %d can then no longer join.\n", c.Becomes, c.Level)
		}
	}
	if len(v.Refused) == 0 && len(v.NotNow) == 0 {
		fmt.Fprintf(&b, "Ready to upgrade to idb %s. Restart one node at a time, and after each run: idb cluster status --check --wait 60s\n", v.Version)
	}
	return b.String()
}

// versionsOf is "0.1.0 (n1, n2)", one for each version.
func versionsOf(nodes map[string]string) (out []string) {
	by := map[string][]string{}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		by[nodes[id]] = append(by[nodes[id]], id)
	}
	for _, version := range slices.Sorted(maps.Keys(by)) {
		out = append(out, fmt.Sprintf("%s (%s)", version, strings.Join(by[version], ", ")))
	}
	return out
}
