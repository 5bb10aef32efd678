package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
)

// planFlags are of all commands that put a query.
func planFlags() []cli.Flag {
	return []cli.Flag{hintFlag(), requireIndexFlag(), maxCostFlag(), explainFlag()}
}

func hintFlag() cli.Flag {
	return &cli.StringFlag{Name: "hint", Usage: "`INDEX`: force this index; $natural forces a collection scan", DefaultText: "automatic"}
}

func requireIndexFlag() cli.Flag {
	return &cli.BoolFlag{Name: "require-index", Usage: "reject the query if it needs a collection scan"}
}

func maxCostFlag() cli.Flag {
	return &cli.DurationFlag{Name: "max-cost", Usage: "`DURATION`: reject the query if it needs more server time", DefaultText: "no limit"}
}

func explainFlag() cli.Flag {
	return &cli.BoolFlag{Name: "explain", Usage: "print the query plan and its statistics on standard error"}
}

// indexOptions are the read options of a query's flags about indexes.
func (a *app) indexOptions(c *cli.Context) (opts []client.ReadOption) {
	if v := c.String("hint"); v != "" {
		opts = append(opts, client.Hint(v))
	}
	if c.Bool("require-index") {
		opts = append(opts, client.RequireIndex())
	}
	if c.IsSet("max-cost") {
		opts = append(opts, client.MaxCost(c.Duration("max-cost")))
	}
	if c.Bool("explain") {
		opts = append(opts, client.ExplainTo(&a.uses))
	}
	return opts
}

// tellIndexes says how documents were found, if --explain asks for it: of all answers
// together.
func (a *app) tellIndexes(c *cli.Context) error {
	if !c.Bool("explain") {
		return nil
	}
	if err := a.out.Flush(); err != nil {
		return err
	}
	_, err := fmt.Fprint(a.Err, explained(a.uses))
	return err
}

// explained is what --explain prints: a line for each shard group, then every plan that was
// carried out as a tree, and the plans that were not.
func explained(uses []client.IndexUse) string {
	if len(uses) == 0 {
		return "no documents were examined\n"
	}
	var groups, plans []client.IndexUse
	of := map[string][]string{} // which groups had a plan
	for _, u := range uses {
		groups = api.JoinUse(groups, u, func(s client.IndexUse) bool { return s.Group == u.Group && s.Index == u.Index && s.How == u.How })
		plans = api.JoinUse(plans, u, func(s client.IndexUse) bool { return s.Index == u.Index && s.How == u.How })
		if name := fmt.Sprintf("g%d", u.Group); !slices.Contains(of[u.Index+u.How], name) {
			of[u.Index+u.How] = append(of[u.Index+u.How], name)
		}
	}
	slices.SortStableFunc(groups, func(a, b client.IndexUse) int { return cmp.Compare(a.Group, b.Group) })
	t := table{head: []string{"GROUP", "KEYS", "DOCUMENTS", "FOUND", "BYTES", "TIME", "INDEX"}, right: map[int]bool{1: true, 2: true, 3: true, 4: true, 5: true}}
	for _, u := range groups {
		t.rows = append(t.rows, []string{
			fmt.Sprintf("g%d", u.Group), display.Thousands(int64(u.Keys)), display.Thousands(int64(u.Docs)), display.Thousands(int64(u.Found)),
			columnBytes(u.Bytes), microsText(u.Micros), orDash(u.Index),
		})
	}
	var b strings.Builder
	t.write(&b)
	for i := range plans {
		u := &plans[i]
		if len(u.Steps) == 0 {
			continue
		}
		fmt.Fprintf(&b, "\n%s: %s\nestimated cost %s\n", strings.Join(of[u.Index+u.How], ", "), u.How, microsText(u.Cost))
		steps := table{head: []string{"ESTIMATED", "ACTUAL", "STEP"}, right: map[int]bool{0: true, 1: true}}
		for _, s := range u.Steps {
			what := strings.Repeat("· ", int(min(s.Depth, 20))) + s.What
			if s.Index != "" {
				what = strings.Repeat("· ", int(min(s.Depth, 20))) + s.Index + ": " + s.What
			}
			steps.rows = append(steps.rows, []string{display.Thousands(int64(s.Expected)), display.Thousands(int64(s.Rows)), what})
		}
		steps.write(&b)
		for j, o := range u.Others {
			if j == 0 {
				fmt.Fprintf(&b, "\nPlans rejected by %s:\n", of[u.Index+u.How][0])
			}
			b.WriteString("  " + otherText(&o) + "\n")
		}
	}
	return b.String()
}

// stagesText draws a pipeline as it ran: a line for each stage, in the order in which documents
// flow through them, and then how the shard groups found documents.
func stagesText(stages []client.StageRun) string {
	t := table{head: []string{"WHERE", "IN", "OUT", "BYTES", "TIME", "SPILLED", "STAGE"}, right: map[int]bool{1: true, 2: true, 3: true, 4: true, 5: true}}
	for i := range stages {
		s := &stages[i]
		where, spilled, name := "node", "-", s.Stage
		if s.Shards {
			where = "shards"
		}
		if s.Spilled > 0 {
			spilled = columnBytes(s.Spilled)
		}
		if s.How != "" {
			name += " (" + s.How + ")"
		}
		t.rows = append(t.rows, []string{where, display.Thousands(int64(s.In)), display.Thousands(int64(s.Out)), columnBytes(s.Bytes), microsText(s.Micros), spilled, strings.Repeat("· ", int(min(s.Depth, 20))) + name})
	}
	var b strings.Builder
	t.write(&b)
	for i := range stages {
		if s := &stages[i]; len(s.Uses) > 0 {
			fmt.Fprintf(&b, "\n%s\n\n%s", s.Stage, explained(s.Uses))
		}
	}
	return b.String()
}

func otherText(o *client.PlanOther) string {
	text := o.How
	if o.Index != "" {
		text = strings.TrimSuffix(o.Index+": "+o.How, ": ")
	}
	if o.Cost > 0 {
		return fmt.Sprintf("%s: %s, %s", text, o.Why, microsText(o.Cost))
	}
	return text + ": " + o.Why
}

// microsText is a number of microseconds, as in 1.5 ms.
func microsText(n uint64) string {
	switch d := time.Duration(n) * time.Microsecond; {
	case d >= 10*time.Second:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d >= time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d >= 10*time.Millisecond:
		return fmt.Sprintf("%.0f ms", d.Seconds()*1e3)
	case d >= 100*time.Microsecond:
		return fmt.Sprintf("%.1f ms", d.Seconds()*1e3)
	}
	return fmt.Sprintf("%d µs", n)
}
