package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/query"
)

// whereFlags are those of writes by a filter. limit stands for any so many documents.
func whereFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "where", Usage: "`FILTER`: apply to all matching documents instead of one ID"},
		limitFlag(), prefixFlag(), collationFlag(), costFlag(),
		&cli.BoolFlag{Name: "in-parts", Usage: "split the write into several transactions if it is too large for one"},
		&cli.StringFlag{Name: "after", Usage: "`ID`: resume an --in-parts write after this ID"},
	}
}

// byWhere says that a write is by a filter, and that only its flags are used.
func byWhere(c *cli.Context, others ...string) (bool, error) {
	if !c.IsSet("where") {
		return false, rejectFlags(c, "--%s requires --where",
			"limit", "prefix", "collation", "cost", "in-parts", "after")
	}
	err := rejectFlags(c, "--%s cannot be combined with --where", others...)
	return err == nil, err
}

// whereOptions reads the filter and the options of a write by it.
func whereOptions(c *cli.Context) (filter any, opts []client.ReadOption, cost *client.Cost, err error) {
	if filter, err = queryWord(c.String("where"), "the filter", `'{"city":"Paris"}'`); err != nil {
		return nil, nil, nil, err
	}
	if filter == nil {
		return nil, nil, nil, exit.Usagef(`%s: --where is empty (use --where '{}' to match all documents)`, c.Command.HelpName)
	}
	if opts, cost, err = queryOptions(c); err != nil {
		return nil, nil, nil, err
	}
	if c.Bool("in-parts") {
		opts = append(opts, client.InParts())
	}
	if after := c.String("after"); after != "" {
		id, err := readID(after)
		if err != nil {
			return nil, nil, nil, err
		}
		opts = append(opts, client.AfterID(id))
	}
	return filter, opts, cost, nil
}

func (a *app) updateWhere(c *cli.Context) error {
	if c.Args().Len() > 2 {
		return exit.Usagef("%s: an ID cannot be combined with --where (usage: %s COLLECTION --where FILTER [UPDATE])", c.Command.HelpName, c.Command.HelpName)
	}
	filter, opts, cost, err := whereOptions(c)
	if err != nil {
		return err
	}
	update, err := a.input(c, c.Args().Get(1))
	if err != nil {
		return err
	}
	if query.IsReplacement(update) && c.Uint("limit") != 1 {
		a.say("warning: %s", query.ReplacesMany)
	}
	filters, err := arrayFilters(c)
	if err != nil {
		return err
	}
	if filters != nil {
		opts = append(opts, client.ArrayFilters(filters...))
	}
	if c.Bool("upsert") {
		opts = append(opts, client.Upserting(""))
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		done, err := db.Collection(c.Args().First()).UpdateWhere(ctx, filter, update, opts...)
		return a.writtenWhere(c, done, cost, err)
	})
}

func (a *app) deleteWhere(c *cli.Context) error {
	if c.Args().Len() > 1 {
		return exit.Usagef("%s: an ID cannot be combined with --where", c.Command.HelpName)
	}
	filter, opts, cost, err := whereOptions(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		done, err := db.Collection(c.Args().First()).DeleteWhere(ctx, filter, opts...)
		return a.writtenWhere(c, done, cost, err)
	})
}

// writtenWhere prints what a write by a filter did, also if it was interrupted between
// two of its transactions.
func (a *app) writtenWhere(c *cli.Context, done client.Changed, cost *client.Cost, failed error) error {
	view := struct {
		Matched  uint64 `json:"matched"`
		Modified uint64 `json:"modified"`
		Upserted string `json:"upserted,omitempty"`
		At       string `json:"_updatedAt,omitempty"`
	}{Matched: done.Matched, Modified: done.Modified}
	if done.UpsertedID != "" {
		view.Upserted = doc.FormatID(done.UpsertedID)
	}
	if done.Timestamp != 0 {
		view.At = timeText(done.Timestamp)
	}
	if failed == nil || done.Next != "" {
		if err := a.line(view); err != nil {
			return err
		}
	}
	if failed != nil {
		if done.Next != "" {
			a.say("documents up to %s were processed; resume with --after %s", doc.FormatID(done.Next), doc.FormatID(done.Next))
		}
		return exit.Partly(failed, done.Modified > 0)
	}
	return a.tellCost(c, cost)
}

// arrayFilters reads --array-filters.
func arrayFilters(c *cli.Context) (filters []any, err error) {
	text := c.String("array-filters")
	if text == "" {
		return nil, nil
	}
	list, err := doc.Form2.FromJSON([]byte(text))
	if err != nil || list.Kind() != doc.KindArray {
		return nil, exit.Refusedf(`--array-filters: expected a JSON array such as '[{"low.grade":{"$lt":50}}]'`)
	}
	for it := list.Iter(); it.Next(); {
		filters = append(filters, it.Value())
	}
	return filters, nil
}
