package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
)

func (a *app) conflictCommand() *cli.Command {
	return &cli.Command{
		Name:  "conflict",
		Usage: "list, show and resolve conflicts between linked clusters",
		Description: `When linked clusters write one value concurrently, all keep the same winner. The value
that lost is stored as a conflict until you resolve it. See docs/links.md.

Examples:
  idb conflict list`,
		Subcommands: []*cli.Command{{
			Name: "list", ArgsUsage: "[COLLECTION]", Usage: "list the unresolved conflicts",
			Description: `Lists the conflicts that this cluster has found. JSON output includes both values.

Examples:
  idb conflict list posts -o json`,
			Flags: clientFlags(outputFlag("table")), Action: a.onStream(a.conflictList),
		}, {
			Name: "show", ArgsUsage: "ID", Usage: "show both sides of a conflict",
			Description: `Prints the cluster, the time and the value of the winning and the losing write.

Examples:
  idb conflict show 1f3a9c27`,
			Flags: clientFlags(outputFlag("text")), Action: a.onDB(a.conflictShow),
		}, {
			Name: "resolve", ArgsUsage: "ID SIDE", Usage: "keep one side of a conflict",
			Description: `SIDE is winner, loser or the name of a cluster; that value is written to the document, and
replicates like any write. With current, the document stays as it is. The conflict is then
removed from this cluster.

Examples:
  idb conflict resolve 1f3a9c27 loser`,
			Flags: clientFlags(),
			Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
				return db.ResolveConflict(ctx, c.Args().First(), c.Args().Get(1))
			}),
		}},
	}
}

func conflictJSON(c *client.LinkConflict) map[string]any {
	side := func(s api.ConflictSide) map[string]any {
		view := map[string]any{"cluster": s.Cluster, "time": linkTime(s.Time)}
		if len(s.Value) > 0 {
			view["value"] = valueJSON(s.Value)
		}
		return view
	}
	return map[string]any{
		"id": c.ID, "collection": c.Collection, "document": idJSON(c.Document), "path": append([]string{}, c.Path...),
		"time": linkTime(c.Time), "winner": side(c.Winner), "loser": side(c.Loser),
	}
}

// conflictPlace names the document and the field of a conflict.
func conflictPlace(c *client.LinkConflict) (document, field string) {
	document = display.Printable(c.Collection + "/" + doc.FormatID(c.Document))
	if len(c.Path) == 0 {
		return document, "(all)"
	}
	return document, display.Printable(strings.Join(c.Path, "."))
}

func (a *app) conflictList(ctx context.Context, c *cli.Context, db *client.DB) error {
	asJSON := c.String("output") == "json"
	t := table{head: []string{"ID", "DOCUMENT", "FIELD", "WINNER", "LOSER"}}
	for conflict, err := range db.Conflicts(ctx, c.Args().First()) {
		if err != nil {
			return err
		}
		if !asJSON {
			document, field := conflictPlace(&conflict)
			t.rows = append(t.rows, []string{conflict.ID, document, field, conflict.Winner.Cluster, conflict.Loser.Cluster})
		} else if err := a.line(conflictJSON(&conflict)); err != nil {
			return err
		}
	}
	if asJSON {
		return nil
	}
	return a.printTable(t)
}

func (a *app) conflictShow(ctx context.Context, c *cli.Context, db *client.DB) error {
	conflict, err := db.Conflict(ctx, c.Args().First())
	if err != nil {
		return err
	}
	if c.String("output") == "json" {
		return a.printJSON(conflictJSON(conflict))
	}
	side := func(s api.ConflictSide) string {
		value := "deleted"
		if len(s.Value) > 0 {
			value = string(valueJSON(s.Value))
		}
		return fmt.Sprintf("%s at %s: %s", s.Cluster, linkTime(s.Time), value)
	}
	document, field := conflictPlace(conflict)
	_, err = fmt.Fprintf(a.out, "document  %s\nfield     %s\nwinner    %s\nloser     %s\n", document, field, side(conflict.Winner), side(conflict.Loser))
	return err
}
