package cli

import (
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/placement"
)

// partitionCommands are those of idb cluster that move partitions between shard groups.
func (a *app) partitionCommands() []*cli.Command {
	wait := &cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait for the partition moves; exit with 7 on timeout", DefaultText: "no wait"}
	return []*cli.Command{{
		Name: "groups", Usage: "change the number of shard groups",
		Description: `Adds or removes shard groups while the cluster stays online. It moves the fewest
partitions needed to bring each group near the average. --set fixes the number. With
--auto, the cluster adds groups when its nodes, its size or its writes call for them.

Examples:
  idb cluster groups --auto
  idb cluster groups --set 12
  idb cluster groups --set 6 --wait 1h`,
		Flags: clientFlags(
			&cli.UintFlag{Name: "set", Usage: "`N`: the new number of shard groups", DefaultText: "none"},
			&cli.BoolFlag{Name: "auto", Usage: "let the cluster add shard groups"}, wait, outputFlag("text")),
		Action: func(c *cli.Context) error {
			if c.Bool("auto") && c.IsSet("set") {
				return exit.Usagef("idb cluster groups: --auto and --set cannot be combined")
			}
			if c.Bool("auto") {
				return a.movePartitions(c, client.MembersRequest{Act: client.ActAutoGroups})
			}
			if c.Uint("set") == 0 {
				return exit.Usagef("idb cluster groups: expected --set with a positive number, or --auto")
			}
			return a.movePartitions(c, client.MembersRequest{Act: client.ActGroups, Group: uint32(c.Uint("set"))})
		},
	}, {
		Name: "move", ArgsUsage: "PARTITION... [GROUP]", Usage: "move partitions to another shard group",
		Description: `Moves partitions with their documents, history and in-flight transactions while the
cluster stays online. Requests pause briefly at the cutover. A failed move restarts
automatically. idb cluster status shows the progress.

--stop cancels the moves of the given partitions. That also ends a --wait for them.

Examples:
  idb cluster move 17 g3
  idb cluster move 17 18 19 g3 --wait 10m
  idb cluster move --stop 17`,
		Flags: clientFlags(&cli.BoolFlag{Name: "stop", Usage: "cancel moves in progress"}, wait, outputFlag("text")),
		Action: func(c *cli.Context) error {
			args := c.Args().Slice()
			req := client.MembersRequest{Act: client.ActStay}
			if !c.Bool("stop") {
				req.Act = client.ActMove
				if len(args) < 2 {
					return exit.Usagef("idb cluster move: expected one or more partitions and the target shard group, such as 17 g3")
				}
				g := args[len(args)-1]
				args = args[:len(args)-1]
				if _, err := fmt.Sscanf(g, "g%d", &req.Group); err != nil || placement.GroupID(req.Group).String() != g {
					return exit.Usagef("idb cluster move: %q: the last argument must be a shard group such as g3 (idb cluster status lists them)", g)
				}
			}
			for _, arg := range args {
				p, err := strconv.ParseUint(arg, 10, 16)
				if err != nil {
					return exit.Usagef("idb cluster move: %q: expected a partition number (0 or greater)", arg)
				}
				req.Partitions = append(req.Partitions, uint32(p))
			}
			return a.movePartitions(c, req)
		},
	}}
}

func (a *app) movePartitions(c *cli.Context, req client.MembersRequest) error {
	return a.sendMembers(c, req, "partition", func(v statusView) (int, []string) { return len(v.Partitioned), v.partitionsForEyes() })
}

// partitionView is a partition that is on its way to another shard group.
type partitionView struct {
	Partition uint32 `json:"partition"`
	From      string `json:"from"`
	To        string `json:"to"`
	State     string `json:"state"` // copying, committed or aborted: its traces are being removed
	Tries     uint64 `json:"triesBefore,omitempty"`
	Reason    string `json:"reason,omitempty"` // why the last try came to nothing
}

func newPartitionViews(s client.ClusterStatus) (out []partitionView) {
	for _, m := range s.Topology.Moves {
		out = append(out, partitionView{m.Partition, placement.GroupID(m.From).String(), placement.GroupID(m.To).String(), m.Phase, m.Tries, m.Reason})
	}
	return out
}

// shownPartitions is how many are listed for eyes.
const shownPartitions = 8

func (v statusView) partitionsForEyes() (out []string) {
	for i, p := range v.Partitioned {
		if i == shownPartitions {
			return append(out, fmt.Sprintf("and %d more", len(v.Partitioned)-i))
		}
		line := fmt.Sprintf("partition %d from %s to %s: %s", p.Partition, p.From, p.To, p.State)
		if p.Tries > 0 {
			line += fmt.Sprintf(", %s failed: %s", display.Plural(int(p.Tries), "attempt"), p.Reason)
		}
		out = append(out, line)
	}
	return out
}
