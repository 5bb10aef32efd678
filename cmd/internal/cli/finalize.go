package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/placement"
)

func (a *app) clusterFinalize() *cli.Command {
	return &cli.Command{
		Name: "finalize", Usage: "finalize an upgrade and enable the new version's features",
		Description: `Raises the cluster level to the highest level that all nodes support. idb cluster
status shows which features this enables. Until you finalize, any node can be
downgraded to its previous version. Afterwards, older versions cannot join.

The request is rejected while any node runs an older version.

Examples:
  idb cluster status
  idb cluster finalize`,
		Flags: clientFlags(outputFlag("text")),
		Action: func(c *cli.Context) error {
			// Whoever answers may be of the older version, and not know of this.
			err := a.withDB(c, func(ctx context.Context, db *client.DB) error {
				s, err := db.Status(ctx)
				if err != nil {
					return err
				}
				return newLevelView(*s).unready()
			})
			if err != nil {
				return err
			}
			return a.changeMembers(c, client.ActFinalize)
		},
	}
}

// levelView is which builds the nodes run, and what the cluster makes of them.
type levelView struct {
	Level  uint32      `json:"level"` // the cluster level
	Builds []buildView `json:"builds"`
	// Next is the level to which idb cluster finalize would raise it, when no node is in
	// Behind any more. 0: there is none.
	Next   uint32   `json:"next,omitempty"`
	Brings []string `json:"brings,omitempty"` // what that enables
	Behind []string `json:"behind,omitempty"` // nodes whose builds do not read it
}

// buildView is a build, and the nodes that run it.
type buildView struct {
	Version string   `json:"version"`
	Nodes   []string `json:"nodes"`
}

func newLevelView(s api.ClusterStatus) levelView {
	v := levelView{Level: max(s.Topology.Level, 1), Builds: []buildView{}}
	reads := map[string]uint32{}
	for _, n := range s.Topology.Nodes {
		if !health.DeclaredLost(&s, n) {
			reads[n.ID] = n.Level
		}
	}
	for _, a := range s.Nodes {
		if _, member := reads[a.ID]; !member || a.Error != "" || a.Status.Version == "" {
			continue
		}
		reads[a.ID] = a.Status.Node.Level
		i := slices.IndexFunc(v.Builds, func(b buildView) bool { return b.Version == a.Status.Version })
		if i < 0 {
			i, v.Builds = len(v.Builds), append(v.Builds, buildView{Version: a.Status.Version})
		}
		v.Builds[i].Nodes = append(v.Builds[i].Nodes, a.ID)
	}
	newest := v.Level
	for _, level := range reads {
		newest = max(newest, level)
	}
	if newest == v.Level {
		return v
	}
	v.Next = newest
	for l := v.Level + 1; l <= newest; l++ {
		v.Brings = append(v.Brings, placement.Level(l).Features())
	}
	for _, n := range s.Topology.Nodes {
		if level, ok := reads[n.ID]; ok && level < newest {
			v.Behind = append(v.Behind, n.ID)
		}
	}
	return v
}

// unready names the nodes that keep an upgrade from its end.
func (v levelView) unready() error {
	if len(v.Behind) == 0 {
		return nil
	}
	return &api.Error{Code: api.CodeBadClusterRequest, Message: fmt.Sprintf(
		"%s: still running an older version (upgrade, then retry; idb cluster status shows the versions)", strings.Join(v.Behind, ", "))}
}

func (v levelView) facts() []fact {
	var builds []string
	for _, b := range v.Builds {
		builds = append(builds, b.Version+" on "+strings.Join(b.Nodes, ", "))
	}
	if len(v.Builds) == 1 {
		builds = []string{v.Builds[0].Version}
	}
	out := []fact{{"version", strings.Join(append(builds, fmt.Sprintf("cluster level %d", v.Level)), "; ")}}
	if v.Next == 0 {
		return out
	}
	text := fmt.Sprintf("idb cluster finalize enables %s; until then, nodes can be downgraded", strings.Join(v.Brings, "; "))
	if len(v.Behind) > 0 {
		text = fmt.Sprintf("after upgrading %s to support cluster level %d, %s", strings.Join(v.Behind, ", "), v.Next, text)
	}
	return append(out, fact{"UPGRADE", text})
}
