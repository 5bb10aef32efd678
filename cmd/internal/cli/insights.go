package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) insightsCommand() *cli.Command {
	return &cli.Command{
		Name: "insights", ArgsUsage: "[COLLECTION]",
		Usage: "find problems in the workload and the data, and suggest fixes",
		Description: `Lists hot documents, conflicts, N+1 query patterns, deep paging, unbounded arrays,
fields whose type has changed, unused collections, unusual request rates and latencies,
and disks that will be full soon. Each insight has its evidence and a command. Nothing
is changed. See docs/monitoring.md.

It needs the monitor or operate permission, and the read permission for insights with
document IDs or field names. The exit code is 9 if a node did not respond.

Examples:
  idb insights
  idb insights -o json | jq -r '.insights[].command'`,
		Flags:  clientFlags(outputFlag("text")),
		Action: a.insights,
	}
}

func (a *app) insights(c *cli.Context) error {
	if c.NArg() > 1 || c.NArg() == 1 && c.Args().First() == "" {
		return exit.Usagef("idb insights: expected the name of one collection, or none")
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		report, err := db.Insights(ctx, c.Args().First())
		if err != nil {
			return err
		}
		if c.String("output") == "json" {
			report.Insights = append([]client.Insight{}, report.Insights...) // not null
			err = a.line(report)
		} else {
			_, err = a.out.WriteString(insightsText(report))
		}
		if err != nil || len(report.Missing) == 0 {
			return err
		}
		var missing []string
		for _, n := range report.Missing {
			missing = append(missing, fmt.Sprintf("%s (%s)", n.Node, n.Error))
		}
		return exit.With(exit.Incomplete, errors.New("these nodes did not respond: "+strings.Join(missing, ", ")))
	})
}

func insightsText(report *client.InsightReport) string {
	var paragraphs []string
	for _, x := range report.Insights {
		paragraphs = append(paragraphs, fmt.Sprintf("%s: %s\n  %s\n  %s\n  $ %s", x.Kind, x.Summary, x.Evidence, x.Advice, x.Command))
	}
	if len(paragraphs) == 0 {
		paragraphs = append(paragraphs, "no insights")
	}
	return strings.Join(append(paragraphs, report.Notes...), "\n\n") + "\n"
}
