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
	"github.com/impossibledb/idb/placement"
)

func (a *app) balanceCommand() *cli.Command {
	return &cli.Command{
		Name: "balance", ArgsUsage: "[on|off]", Usage: "show or control the load balancer",
		Description: `The balancer compares the load and size of the shard groups. After 30 seconds of
imbalance, it moves partitions between them. It measures the effect 30 seconds later
and reverts moves that did not help. It also keeps replicas and leaders evenly
distributed, following the policy of idb cluster leaders.

The balancer is off in a new cluster. With --dry-run, it reports proposed moves
without making them. Turning it off lets moves in progress finish; idb cluster move
--stop cancels them.

Without arguments, the command shows each shard group's load per second, hot
documents that no move can relieve, and the balancer's recent decisions.

Examples:
  idb cluster balance --dry-run
  idb cluster balance
  idb cluster balance on`,
		Flags: clientFlags(&cli.BoolFlag{Name: "dry-run", Usage: "report proposed moves without making them"}, outputFlag("text")),
		Action: func(c *cli.Context) error {
			mode := c.Args().First()
			if c.Bool("dry-run") && mode == "" {
				mode = client.BalanceDryRun.String()
			} else if c.Bool("dry-run") {
				return exit.Usagef("idb cluster balance: --dry-run and %s are mutually exclusive", mode)
			}
			if mode == "" {
				return a.showBalance(c)
			}
			want, err := api.ParseBalance(mode)
			if err != nil {
				return exit.Usagef("idb cluster balance: %w", err)
			}
			return a.withDB(c, func(ctx context.Context, db *client.DB) error {
				reply, err := db.ChangeMembers(ctx, client.MembersRequest{Act: client.ActBalance, Group: uint32(want)})
				if err != nil {
					return err
				}
				return a.printResult(c, map[string]any{"balance": want}, reply.Text+"\n")
			})
		},
	}
}

func (a *app) showBalance(c *cli.Context) error {
	limit, err := a.timeout(c, statusPatience)
	if err != nil {
		return err
	}
	view, err := a.status(c, limit)
	if err != nil {
		return err
	}
	if !view.health.Formed {
		return exit.With(exit.Unavailable, errors.New(view.Problems[0]))
	}
	var b strings.Builder
	view.Balance.write(&b)
	return a.printResult(c, view.Balance, b.String())
}

// balanceView is what is known of the balancer. It is also its JSON.
type balanceView struct {
	Balance   api.Balance    `json:"balance"`
	State     string         `json:"state,omitempty"`
	Groups    []loadView     `json:"groups,omitempty"`
	Hot       []hotView      `json:"hotDocuments,omitempty"`
	Would     []proposalView `json:"would,omitempty"` // in a dry run
	Proposals []proposalView `json:"proposals,omitempty"`
}

type loadView struct {
	Group     string  `json:"group"`
	Documents uint64  `json:"documents"`
	Bytes     uint64  `json:"bytes"`
	Reads     float64 `json:"readsPerSecond"`
	Writes    float64 `json:"writesPerSecond"`
}

type hotView struct {
	Collection string  `json:"collection"`
	ID         string  `json:"id"`
	Partition  uint32  `json:"partition"`
	Group      string  `json:"group"`
	Share      float64 `json:"share"` // of the group's reads and writes
}

// proposalView is a proposal. How uneven the groups are is between 0 and 1.
type proposalView struct {
	Number     uint64    `json:"number,omitempty"`
	At         time.Time `json:"at"`
	What       string    `json:"what"`
	Reason     string    `json:"reason"`
	Partitions uint32    `json:"partitions,omitempty"`
	Before     float64   `json:"uneven,omitempty"`
	Predicted  float64   `json:"predicted,omitempty"`
	Verdict    string    `json:"verdict"`
	Gained     float64   `json:"gained,omitempty"`
}

func newBalanceView(s api.ClusterStatus) *balanceView {
	v := &balanceView{Balance: s.Topology.Balance.Balance}
	proposals := func(from []api.ProposalInfo) (out []proposalView) {
		for _, p := range from {
			out = append(out, proposalView{
				p.Number, time.UnixMilli(int64(p.At)).UTC(), p.What, p.Reason, p.Partitions,
				float64(p.Before) / 1000, float64(p.Predicted) / 1000, p.Verdict, float64(p.Gained) / 1000,
			})
		}
		return out
	}
	v.Proposals = proposals(s.Topology.Balance.Proposals)
	for _, n := range s.Nodes {
		b := &n.Status.Balancer
		if n.Error != "" || !b.Measuring {
			continue
		}
		v.State, v.Would = b.State, proposals(b.Would)
		v.Groups, v.Hot = nil, nil
		for _, g := range b.Groups {
			v.Groups = append(v.Groups, loadView{placement.GroupID(g.ID).String(), g.Documents, g.Bytes, float64(g.Reads) / 60, float64(g.Writes) / 60})
		}
		for _, h := range b.Hot {
			v.Hot = append(v.Hot, hotView{h.Collection, h.ID, h.Partition, placement.GroupID(h.Group).String(), float64(h.Share) / 1000})
		}
	}
	return v
}

// String is a line for eyes.
func (v *balanceView) String() string {
	if v.State == "" {
		return v.Balance.String()
	}
	return fmt.Sprintf("%s: %s", v.Balance, v.State)
}

// quiet says that there is nothing to say in the cluster's status.
func (v *balanceView) quiet() bool {
	return v.Balance == api.BalanceOff && v.State == "" && len(v.Proposals) == 0
}

func (h hotView) String() string {
	return fmt.Sprintf("%s/%s receives %.0f%% of the reads and writes of %s (moving it will not help; spread the load over several documents)", h.Collection, h.ID, 100*h.Share, h.Group)
}

func (p proposalView) String() string {
	text := fmt.Sprintf("%s %s", p.At.Format("2006-01-02 15:04:05"), p.What)
	if p.Number > 0 {
		text = fmt.Sprintf("#%d %s", p.Number, text)
	}
	if p.Partitions > 0 {
		text += fmt.Sprintf(", %d to move", p.Partitions)
	}
	text += ": " + p.Reason
	if p.Partitions > 0 {
		text += fmt.Sprintf("; imbalance %.0f%%, predicted %.0f%%", 100*p.Before, 100*p.Predicted)
	}
	switch {
	case p.Number == 0 || p.Verdict == "done":
	case p.Verdict == "measuring":
		text += "; measuring the effect"
	default:
		text += fmt.Sprintf("; %s, gained %.0f%%", p.Verdict, 100*p.Gained)
	}
	return text
}

func (v *balanceView) write(b *strings.Builder) {
	fmt.Fprintf(b, "balancer %s\n", v)
	if len(v.Groups) > 0 {
		t := table{head: []string{"GROUP", "READS/S", "WRITES/S", "DOCUMENTS", "SIZE"}, right: map[int]bool{1: true, 2: true, 3: true, 4: true}}
		for _, g := range v.Groups {
			t.rows = append(t.rows, []string{g.Group, fmt.Sprintf("%.1f", g.Reads), fmt.Sprintf("%.1f", g.Writes), display.Thousands(int64(g.Documents)), columnBytes(g.Bytes)})
		}
		b.WriteByte('\n')
		t.write(b)
	}
	writeSection(b, "Hot documents", v.Hot)
	writeSection(b, "Proposed (dry run)", v.Would)
	writeSection(b, "Proposals", v.Proposals)
}
