package cli

import (
	"context"
	"encoding/json"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

func (a *app) viewCommand() *cli.Command {
	return &cli.Command{
		Name: "view", Category: "Collections",
		Usage: "create, list and drop views",
		Description: `A view is a pipeline with a name. Queries and pipelines read it like a collection.

Examples:
  idb view list`,
		Subcommands: []*cli.Command{
			{
				Name: "create", ArgsUsage: "VIEW SOURCE PIPELINE",
				Usage: "create a view of a collection or of another view",
				Description: `Creates a view. Its stages name collections as in MongoDB: in the view shop.open,
"items" is shop.items.

Examples:
  idb view create open orders '[{"$match":{"status":"open"}}]' --replace`,
				Flags:  clientFlags(collationFlag(), &cli.BoolFlag{Name: "replace", Usage: "replace the definition of an existing view"}),
				Action: a.viewCreate,
			},
			{
				Name:  "list",
				Usage: "list the views",
				Description: `Lists the views, with the definitions of those that you may read or manage.

Examples:
  idb view list -o json`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.viewList,
			},
			{
				Name: "drop", ArgsUsage: "VIEW",
				Usage: "drop a view",
				Description: `Drops a view. Its source is not changed.

Examples:
  idb view drop open`,
				Flags: clientFlags(),
				Action: func(c *cli.Context) error {
					return a.withDB(c, func(ctx context.Context, db *client.DB) error { return db.DropView(ctx, c.Args().First()) })
				},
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
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		if c.Bool("replace") {
			return db.ReplaceView(ctx, v)
		}
		return db.CreateView(ctx, v)
	})
}

func (a *app) viewList(c *cli.Context) error {
	type line struct {
		Name      string          `json:"name"`
		On        string          `json:"on,omitempty"`
		Pipeline  json.RawMessage `json:"pipeline,omitempty"`
		Collation json.RawMessage `json:"collation,omitempty"`
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		views, err := db.Views(ctx)
		if err != nil {
			return err
		}
		var lines []line
		t := table{head: []string{"NAME", "SOURCE", "PIPELINE", "COLLATION"}}
		for _, v := range views {
			l := line{v.Name, v.On, jsonOf(v.Pipeline), jsonOf(v.Collation)}
			lines, t.rows = append(lines, l), append(t.rows, []string{l.Name, orDash(l.On), orDash(string(l.Pipeline)), orDash(string(l.Collation))})
		}
		return printList(a, c, lines, t)
	})
}

// jsonOf converts an option that is a doc.Raw or nil.
func jsonOf(v any) json.RawMessage {
	if raw, ok := v.(doc.Raw); ok {
		return doc.Form2.AppendJSON(nil, raw)
	}
	return nil
}
