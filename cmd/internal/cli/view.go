package cli

import (
	"context"
	"encoding/json"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) viewCommand() *cli.Command {
	return &cli.Command{
		Name:  "view",
		Usage: "create, list and drop views",
		Description: `A view is a pipeline with a name. Queries and pipelines read it like a collection.
A materialized view stores its result, and the cluster keeps that up to date.

Examples:
  idb view list`,
		Subcommands: []*cli.Command{
			{
				Name: "create", ArgsUsage: "VIEW SOURCE PIPELINE",
				Usage: "create a view of a collection or of another view",
				Description: `Creates a view. Its stages name collections as in MongoDB: in the view shop.open,
"items" is shop.items.

With --materialized the result is stored in a read-only collection that follows the source.
Its pipeline can have $match, $project, $set, $unset, and one $group with $sum, $count or $avg.

Examples:
  idb view create open orders '[{"$match":{"status":"open"}}]' --replace
  idb view create totals orders '[{"$group":{"_id":"$status","n":{"$sum":1}}}]' --materialized`,
				Flags: clientFlags(
					collationFlag(),
					&cli.BoolFlag{Name: "replace", Usage: "replace the definition of an existing view"},
					&cli.BoolFlag{Name: "materialized", Usage: "store the result and keep it up to date"},
					noBuildWaitFlag(),
				),
				Action: a.viewCreate,
			},
			{
				Name:  "list",
				Usage: "list the views",
				Description: `Lists the views, with the definitions of those that you may read or manage.

Examples:
  idb view list -o json`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.onDB(a.viewList),
			},
			a.viewStatusCommand(),
			a.viewRebuildCommand(),
			{
				Name: "drop", ArgsUsage: "VIEW",
				Usage: "drop a view",
				Description: `Drops a view. Its source is not changed.

Examples:
  idb view drop open`,
				Flags:  clientFlags(),
				Action: a.viewDrop,
			},
		},
	}
}

func (a *app) viewCreate(c *cli.Context) error {
	collation, err := queryWord(c.String("collation"), "--collation", `'{"locale":"en"}'`)
	if err != nil {
		return err
	}
	v := client.View{Name: c.Args().First(), On: c.Args().Get(1), Pipeline: json.RawMessage(c.Args().Get(2)), Collation: collation}
	if c.Bool("materialized") {
		return a.createMaterialized(c, v)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		if c.Bool("replace") {
			return db.ReplaceView(ctx, v)
		}
		return db.CreateView(ctx, v)
	})
}

func (a *app) viewDrop(c *cli.Context) error {
	return a.withDB(c, a.reportingConsumers(func(ctx context.Context, db *client.DB) error {
		return db.DropView(ctx, c.Args().First())
	}))
}

func (a *app) viewList(ctx context.Context, c *cli.Context, db *client.DB) error {
	type line struct {
		Name         string          `json:"name"`
		On           string          `json:"on,omitempty"`
		Pipeline     json.RawMessage `json:"pipeline,omitempty"`
		Collation    json.RawMessage `json:"collation,omitempty"`
		Materialized bool            `json:"materialized,omitempty"`
	}
	views, err := db.Views(ctx)
	if err != nil {
		return err
	}
	ordinary := len(views)
	stored, err := db.MaterializedViews(ctx, "")
	if err != nil && !exit.HasCode(err, api.CodeUnsupported) { // an older server has none
		return err
	}
	for _, v := range stored {
		views = append(views, client.ViewOf(v.View))
	}
	var lines []line
	t := table{head: []string{"NAME", "SOURCE", "PIPELINE", "COLLATION"}}
	for i, v := range views {
		l := line{v.Name, v.On, display.JSON(v.Pipeline), display.JSON(v.Collation), i >= ordinary}
		name := l.Name
		if l.Materialized {
			name += " (materialized)"
		}
		lines, t.rows = append(lines, l), append(t.rows, []string{name, orDash(l.On), orDash(string(l.Pipeline)), orDash(string(l.Collation))})
	}
	return printList(a, c, lines, t)
}
