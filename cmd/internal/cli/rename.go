package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// renameCommands are the subcommands of idb collection that change names.
func (a *app) renameCommands() []*cli.Command {
	id := &cli.UintFlag{Name: "id", Usage: "`N`: the ID of one dropped collection, from idb collection list --dropped"}
	return []*cli.Command{
		{
			Name: "rename", ArgsUsage: "COLLECTION NAME",
			Usage: "rename a collection, replace another with it, or swap two",
			Description: `Renames a collection atomically, in a time that does not depend on its size. Its
documents, history, indexes and schema go with it. Grants and views stay with the name.

If NAME is taken, the command fails. --replace drops that collection in the same step,
and --swap gives it the old name.

Examples:
  idb collection rename people customers
  idb collection rename prices_new prices --replace
  idb collection rename blue green --swap`,
			Flags: clientFlags(
				&cli.BoolFlag{Name: "replace", Usage: "drop the collection that has the new name"},
				&cli.BoolFlag{Name: "swap", Usage: "exchange the names of the two collections"},
			),
			Action: a.collectionRename,
		},
		{
			Name: "undrop", ArgsUsage: "COLLECTION",
			Usage: "bring back a dropped or replaced collection",
			Description: `Brings back the collection that was last dropped or replaced under this name, with
its documents, indexes and schema. This is possible for the collection's retention time.

Examples:
  idb collection undrop drafts
  idb collection undrop prices --as prices_old`,
			Flags:  clientFlags(&cli.StringFlag{Name: "as", Usage: "`NAME`: give it another name"}, id),
			Action: a.collectionUndrop,
		},
		{
			Name: "purge", ArgsUsage: "COLLECTION",
			Usage: "remove dropped collections for good",
			Description: `Removes the dropped collections of this name before their retention time ends, and
frees their space. This cannot be undone. A live collection is not affected.

Examples:
  idb collection purge drafts`,
			Flags:  clientFlags(id),
			Action: a.collectionPurge,
		},
	}
}

func (a *app) collectionRename(c *cli.Context) error {
	from, to := c.Args().Get(0), c.Args().Get(1)
	if c.Bool("replace") && c.Bool("swap") {
		return exit.Usagef("idb collection rename: give --replace or --swap, not both")
	}
	return a.withDB(c, a.reportingConsumers(func(ctx context.Context, db *client.DB) (err error) {
		done := "renamed %s to %s"
		switch {
		case c.Bool("swap"):
			done, err = "swapped %s and %s", db.SwapCollections(ctx, from, to)
		case c.Bool("replace"):
			_, err = db.ReplaceCollection(ctx, from, to)
		default:
			_, err = db.RenameCollection(ctx, from, to)
		}
		if err != nil {
			return err
		}
		a.say(done, from, to)
		a.reportPlugins(ctx, db, from, to, c.Bool("swap"))
		return nil
	}))
}

// droppedID returns --id; 0 if it is not given.
func droppedID(c *cli.Context) (uint32, error) {
	id := c.Uint("id")
	if c.IsSet("id") && (id == 0 || uint(uint32(id)) != id) {
		return 0, exit.Usagef("idb collection %s: --id %d is not the ID of a collection", c.Command.Name, id)
	}
	return uint32(id), nil
}

func (a *app) collectionUndrop(c *cli.Context) error {
	id, err := droppedID(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		info, err := db.UndropCollection(ctx, c.Args().First(), client.UndropOptions{As: c.String("as"), Number: id})
		if err == nil {
			a.say("undropped %s", info.Name)
		}
		return err
	})
}

func (a *app) collectionPurge(c *cli.Context) error {
	id, err := droppedID(c)
	if err != nil {
		return err
	}
	return a.withDB(c, a.reportingConsumers(func(ctx context.Context, db *client.DB) error {
		err := db.PurgeCollection(ctx, c.Args().First(), id)
		return a.sayDone(err, "purged %s", c.Args().First())
	}))
}

// droppedView is a line of idb collection list --dropped.
type droppedView struct {
	Name          string `json:"name"`
	ID            uint32 `json:"id"`
	DroppedAt     string `json:"droppedAt"`
	RetainedUntil string `json:"retainedUntil"`
}

func (a *app) listDropped(ctx context.Context, c *cli.Context, db *client.DB) error {
	all, err := db.DroppedCollections(ctx)
	if err != nil {
		return err
	}
	var views []droppedView
	t := table{head: []string{"NAME", "ID", "DROPPED", "RETAINED UNTIL"}, right: map[int]bool{1: true}}
	for _, d := range all {
		v := droppedView{Name: d.Name, ID: d.ID, DroppedAt: timeText(d.DroppedAt), RetainedUntil: timeText(d.RetainedUntil)}
		views, t.rows = append(views, v), append(t.rows, []string{v.Name, fmt.Sprint(v.ID), v.DroppedAt, v.RetainedUntil})
	}
	return printList(a, c, views, t)
}
