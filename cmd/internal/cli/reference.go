package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) referenceCommand() *cli.Command {
	return &cli.Command{
		Name:  "reference",
		Usage: "keep references between collections intact",
		Description: `A reference requires that each value of a field is null or the _id of an existing
document. It is enforced in the transaction of every write.

Examples:
  idb reference list`,
		Subcommands: []*cli.Command{
			{
				Name: "add", ArgsUsage: "COLLECTION FIELD TARGET",
				Usage: "add a reference, or change its action",
				Description: `Makes FIELD a reference to the collection TARGET. Creates an index of the field if
there is none, and waits until the existing documents are checked. If one has a value
without a target, the exit code is 5 and the reference is not enforced.

Examples:
  idb reference add invoices customer customers --on-delete cascade`,
				Flags: clientFlags(
					&cli.StringFlag{Name: "on-delete", Usage: "`ACTION` when the target is deleted: restrict, cascade or set-null", Value: string(client.Restrict)},
					&cli.BoolFlag{Name: "ignore-policy", Usage: "let the action change documents that the access policy protects from the deleting user"},
					&cli.BoolFlag{Name: "no-wait", Usage: "do not wait for the check of the existing documents"},
				),
				Action: a.onStream(a.referenceAdd),
			},
			{
				Name: "list", ArgsUsage: "[COLLECTION]",
				Usage: "list references",
				Description: `Lists all references, or those from and to one collection.

Examples:
  idb reference list -o json`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.onDB(a.referenceList),
			},
			{
				Name: "check", ArgsUsage: "COLLECTION FIELD TARGET",
				Usage: "list the values that have no target",
				Description: `Prints one line of JSON for each value of FIELD that is not an _id in TARGET. The
reference need not exist, and nothing is changed. The exit code is 5 if there is any.

Examples:
  idb reference check invoices customer customers`,
				Flags:  clientFlags(),
				Action: a.onStream(a.referenceCheck),
			},
			{
				Name: "drop", ArgsUsage: "COLLECTION FIELD",
				Usage: "drop a reference",
				Description: `Drops a reference. The documents and the index are not affected.

Examples:
  idb reference drop invoices customer`,
				Flags: clientFlags(),
				Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
					return db.Collection(c.Args().First()).DropReference(ctx, c.Args().Get(1))
				}),
			},
		},
	}
}

func (a *app) referenceAdd(ctx context.Context, c *cli.Context, db *client.DB) error {
	r := client.Reference{Field: c.Args().Get(1), To: c.Args().Get(2), OnDelete: reference.Action(c.String("on-delete"))}
	r.IgnorePolicy = c.Bool("ignore-policy")
	from := db.Collection(c.Args().First())
	if err := from.AddReference(ctx, r); err != nil || c.Bool("no-wait") {
		return err
	}
	return from.AwaitReference(ctx, r.Field)
}

func (a *app) referenceList(ctx context.Context, c *cli.Context, db *client.DB) error {
	type line struct {
		Collection string `json:"collection"`
		client.Reference
	}
	only := c.Args().First()
	if only != "" {
		if _, err := db.DescribeCollection(ctx, only); err != nil {
			return err
		}
	}
	all, err := db.References(ctx)
	if err != nil {
		return err
	}
	var lines []line
	t := table{head: []string{"COLLECTION", "FIELD", "TARGET", "ON DELETE", "STATE"}}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		for _, r := range all[name] {
			if only == "" || only == name || only == r.To {
				action := string(r.OnDelete)
				if r.IgnorePolicy {
					action += " (ignores the policy)"
				}
				lines = append(lines, line{name, r})
				t.rows = append(t.rows, []string{name, r.Field, r.To, action, string(r.State)})
			}
		}
	}
	return printList(a, c, lines, t)
}

func (a *app) referenceCheck(ctx context.Context, c *cli.Context, db *client.DB) error {
	type line struct {
		ID    string          `json:"id"`
		Value json.RawMessage `json:"value"`
	}
	r := client.Reference{Field: c.Args().Get(1), To: c.Args().Get(2)}
	var dangling int64
	for d, err := range db.Collection(c.Args().First()).DanglingValues(ctx, r) {
		if err == nil {
			err = a.line(line{doc.FormatID(d.ID), display.JSON(d.Value)})
		}
		if err != nil {
			return err
		}
		dangling++
	}
	if dangling > 0 {
		return exit.With(exit.Conflict, fmt.Errorf("%s: values of %s without a target in %s: %s", c.Args().First(), r.Field, r.To, display.Thousands(dangling)))
	}
	a.say("%s: every value of %s has its target in %s", c.Args().First(), r.Field, r.To)
	return nil
}
