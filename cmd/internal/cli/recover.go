package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
)

func (a *app) clusterRecover() *cli.Command {
	return &cli.Command{
		Name: "recover", ArgsUsage: "DIR...",
		Usage: "recover from a permanent loss of quorum",
		Description: `Recovers a cluster in which shard groups, or the placement group, have permanently
lost a majority of their replicas. It works on the data directories of the surviving
nodes, which must be stopped.

ACKNOWLEDGED WRITES CAN BE LOST. Restoring a recent backup may be the better choice
(see idb backup restore). If the failed nodes can be restarted with their disks, do
that instead: no data is lost.

Without --confirm, nothing is changed. The command prints which replica each group
would keep, that replica's last log entry, and a confirmation code. With the code,
it makes that replica the only member of its group. The lost nodes can never rejoin
with their old data, and idb cluster status permanently records the recovery.

If several nodes survive, the command needs all that hold replicas of the affected
groups, and picks the most up-to-date replica. If they are on different machines,
write a report on each with --report and pass the reports instead of directories.
Then confirm on every machine, with its own directory and the other reports.

Afterwards, start the nodes and restore redundancy with idb cluster add.

Examples:
  idb cluster recover /var/lib/idb --lost n2,n3
  idb cluster recover /var/lib/idb --lost n2,n3 --confirm 1f3a9c27
  idb cluster recover /var/lib/idb --report n1.json
  idb cluster recover /var/lib/idb n4.json --lost n2,n3,n5`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "lost", Usage: "`NODE,...`: the nodes that are permanently lost"},
			&cli.StringFlag{Name: "confirm", Usage: "`CODE`: perform the recovery; a run without --confirm prints the code"},
			&cli.StringFlag{Name: "report", Usage: "`FILE`: only write this node's report, for use on other machines"},
			masterFileFlag(), masterCommandFlag(),
		},
		Action: a.clusterRecoverAction,
	}
}

// leftNode is a node whose directory is here.
type leftNode struct {
	*node.Stopped
	report *admin.Report
	dir    string
}

func (a *app) clusterRecoverAction(c *cli.Context) (err error) {
	var here []leftNode
	defer func() {
		for _, n := range here {
			err = errors.Join(err, n.Close())
		}
	}()
	var reports []*admin.Report
	for _, path := range c.Args().Slice() {
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			b, err := os.ReadFile(path)
			if err != nil {
				return exit.Refusedf("%s cannot be read: %w", path, exit.Bare(err))
			}
			r, err := admin.DecodeReport(b)
			if err != nil {
				return exit.Refusedf("%s: %w", path, err)
			}
			reports = append(reports, r)
			continue
		}
		stopped, err := node.Config{DataDir: path, MasterKey: a.masterKey(c)}.OpenStopped()
		if err != nil {
			return exit.With(exit.Start, err)
		}
		here = append(here, leftNode{Stopped: stopped, dir: path})
		if here[len(here)-1].report, err = stopped.Report(); err != nil {
			return exit.With(exit.Start, err)
		}
		reports = append(reports, here[len(here)-1].report)
	}
	if path := c.String("report"); path != "" {
		if len(here) != 1 || len(reports) != 1 {
			return exit.Usagef("idb cluster recover: --report requires exactly one data directory")
		}
		b, err := here[0].report.Encode()
		if err == nil {
			err = os.WriteFile(path, b, 0o600)
		}
		if err != nil {
			return exit.Refusedf("%s cannot be written: %w", path, exit.Bare(err))
		}
		a.say("%s: wrote the report of %s (pass it to idb cluster recover instead of a directory)", path, here[0].report.Node)
		return nil
	}
	var lost []placement.NodeID
	for n := range strings.SplitSeq(c.String("lost"), ",") {
		if n = strings.TrimSpace(n); n != "" {
			lost = append(lost, placement.NodeID(n))
		}
	}
	if len(lost) == 0 {
		return exit.Usagef("idb cluster recover: --lost is required: list the permanently lost nodes; the cluster has %s", knownNodes(reports))
	}
	plan, err := admin.PlanRecovery(reports, lost)
	if err != nil {
		return exit.Refusedf("%w", err)
	}
	dial, err := a.dialer()
	if err != nil {
		return err
	}
	if err := stillThere(c.Context, dial, plan.Lost, a.say); err != nil {
		return exit.With(exit.Conflict, err)
	}
	if len(plan.Groups) == 0 {
		return exit.With(exit.Conflict, fmt.Errorf("no group has a loss of quorum that recovery can fix: start the surviving nodes%s", nothingLeft(plan.Gone)))
	}
	if code := c.String("confirm"); code != "" && code != plan.Code {
		return exit.With(exit.Conflict, fmt.Errorf("--confirm %s does not match this data and these nodes (run the command without --confirm and review the plan)", code))
	}
	if c.String("confirm") == "" {
		a.writeRecovery(plan)
		fmt.Fprintf(a.out, "\nNothing was changed. To proceed, repeat the command with --confirm %s\n", plan.Code)
		return nil
	}
	why := plan.Recovery(time.Now())
	for _, n := range here {
		if err := n.TakeOver(plan.KeptBy(n.report.Node), why); err != nil {
			return err
		}
		fmt.Fprintf(a.out, "%s: %s was recovered without %s (start it, then restore redundancy with idb cluster add)\n", n.dir, n.report.Node, lostNames(plan.Lost))
	}
	if len(here) == 0 {
		return exit.Usagef("idb cluster recover: only reports were given: confirm on each machine with its data directory")
	}
	return nil
}

// writeRecovery says what a recovery would do.
func (a *app) writeRecovery(p *admin.RecoveryPlan) {
	fmt.Fprintf(a.out, "Without %s, these groups have no quorum. Each would keep one replica:\n\n", lostNames(p.Lost))
	t := table{head: []string{"GROUP", "REPLICA", "LAST ENTRY", "WRITTEN", "NOTE"}, right: map[int]bool{2: true}}
	prepared := 0
	for _, g := range p.Groups {
		written, note := "?", ""
		if !g.Written.IsZero() {
			written = g.Written.UTC().Format("2006-01-02T15:04:05.000Z")
		}
		if !g.Whole {
			note = "incomplete: it was still being rebuilt"
		}
		prepared += g.Prepared
		t.rows = append(t.rows, []string{g.Group.String(), "on " + string(g.Keeper), strconv.FormatUint(g.Index, 10), written, note})
	}
	var b strings.Builder
	t.write(&b)
	fmt.Fprintf(a.out, `%s
What would be lost:
  Writes acknowledged after the last entry of their group.
  Parts of cross-shard transactions committed after that entry.
`, b.String())
	if prepared > 0 {
		fmt.Fprintf(a.out, "  The outcome of up to %s in the prepared state.\n", display.Plural(prepared, "transaction"))
	}
	if len(p.Gone) > 0 {
		fmt.Fprintf(a.out, "  All documents of %s, because no replica survives. Restore them from a backup.\n", groupNames(p.Gone))
	}
	if len(p.Served) > 0 {
		fmt.Fprintf(a.out, "Not affected, because they keep their quorum: %s.\n", groupNames(p.Served))
	}
}

func groupNames(ids []placement.GroupID) string { return commaList(ids, placement.GroupID.String) }

func nothingLeft(gone []placement.GroupID) string {
	if len(gone) == 0 {
		return ""
	}
	return fmt.Sprintf("; no replica of %s survives, so restore its documents from a backup (idb backup restore)", groupNames(gone))
}

func lostNames(lost []admin.Member) string {
	return commaList(lost, func(m admin.Member) string { return string(m.ID) })
}

func knownNodes(reports []*admin.Report) string {
	var names []string
	for _, r := range reports {
		for _, m := range r.Known {
			names = append(names, string(m.ID))
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// stillThere refuses to declare a node lost that answers. Of others it says if something is at their addresses: a node
// that encrypts tells nobody who it is who does not, and a load balancer takes connections for the dead.
func stillThere(ctx context.Context, dial certs.Dialer, lost []admin.Member, say func(string, ...any)) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	errs, doubts := make([]error, len(lost)), make([]error, len(lost))
	var all sync.WaitGroup
	for i, m := range lost {
		all.Go(func() {
			s, err := admin.StatusAt(ctx, dial, m.ClientAddr, clientName)
			if err == nil && s.Node.Incarnation == m.Incarnation {
				errs[i] = fmt.Errorf("%s is not lost: it responds at %s with its data (start the other nodes to avoid data loss, or stop it first)", m.ID, m.ClientAddr)
			}
			if err == nil {
				return
			}
			if nc, closed := certs.TCP(ctx, m.ClientAddr); closed == nil {
				nc.Close()
				doubts[i] = err
			}
		})
	}
	all.Wait()
	for i, m := range lost {
		if doubts[i] != nil {
			say("is %s really lost? An unidentified server accepts connections at %s: %s (if the nodes use TLS, set IDB_TLS_CA; recovering while the node runs causes split brain)", m.ID, m.ClientAddr, exit.OneLine(doubts[i]))
		}
	}
	return errors.Join(errs...)
}
