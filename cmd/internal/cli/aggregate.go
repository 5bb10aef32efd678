package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

func (a *app) aggregateCommand() *cli.Command {
	return &cli.Command{
		Name: "aggregate", ArgsUsage: "COLLECTION PIPELINE",
		Usage: "run an aggregation pipeline",
		Description: `Runs a MongoDB aggregation pipeline on a collection and prints the results. The
pipeline is a JSON array of stages (see docs/aggregation.md):

  $match $project $set $sort $limit $group $bucket $unwind $lookup $facet …

With -o table, csv or parquet, each result field becomes a column. --explain shows
which stages ran on the shard groups, which ran on the gateway node, and the cost of
each.

A pipeline that ends with $out or $merge writes each result exactly once and prints
nothing. If it is interrupted, repeat the command with the same --job to resume.

Examples:
  idb aggregate cities '[{"$sortByCount":"$country"},{"$limit":10}]' -o table
  idb aggregate cities '[{"$sample":{"size":1000}}]' -o parquet > some.parquet
  idb aggregate orders '[{"$match":{"open":true}},{"$group":{"_id":"$customer","sum":{"$sum":"$total"}}}]'`,
		Flags: clientFlags(outputFlag("json", "table", "csv", "parquet"), atFlag(), collationFlag(),
			&cli.StringFlag{Name: "job", Usage: "`NAME`: job name for $out or $merge; a job is not repeated within a day", DefaultText: "random"},
			&cli.BoolFlag{Name: "explain", Usage: "report per-stage statistics on standard error"}),
		Action: a.aggregate,
	}
}

func (a *app) aggregate(c *cli.Context) error {
	format := c.String("output")
	if _, screen := display.Terminal(a.Out); screen && format == "parquet" {
		return exit.Usagef("idb aggregate: cannot write Parquet to a terminal (redirect it: > results.parquet)")
	}
	text := strings.TrimSpace(c.Args().Get(1))
	if !strings.HasPrefix(text, "[") {
		return exit.Refusedf("the pipeline is not a JSON array: it starts with %q (example: %s)", firstWord([]byte(text+" ?")), `'[{"$sortByCount":"$country"}]'`)
	}
	pipeline, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		return exit.With(docExit(err), err)
	}
	opts, _, err := queryOptions(c)
	if err != nil {
		return err
	}
	if a.tx != nil {
		return a.aggregateInTx(c, pipeline, format)
	}
	run := func(ctx context.Context, db *client.DB) error {
		opts = append(byServers(c, db, opts), client.Job(c.String("job")))
		var stages []client.StageRun
		if c.Bool("explain") {
			opts = append(opts, client.StagesTo(&stages))
		}
		stop := a.follow(ctx, db)
		defer stop()
		var all []client.Raw
		for r, err := range db.Collection(c.Args().First()).Aggregate(ctx, pipeline, opts...) {
			if stop(); err != nil {
				return err
			}
			all = append(all, r)
		}
		stop()
		if err := a.columns(format, all); err != nil || !c.Bool("explain") {
			return err
		}
		if err := a.out.Flush(); err != nil {
			return err
		}
		_, err := fmt.Fprint(a.Err, stagesText(stages))
		return err
	}
	if endsWithOut(pipeline) {
		run = a.reportingConsumers(run)
	}
	return a.withDB(c, run)
}

// columns prints results in an output format: json, table, csv or parquet.
func (a *app) columns(format string, all []client.Raw) error {
	if format == "json" {
		for _, r := range all {
			if _, err := a.out.Write(append(doc.Form2.AppendJSON(a.out.AvailableBuffer(), r), '\n')); err != nil {
				return err
			}
		}
		return nil
	}
	if format == "parquet" {
		return transfer.WriteParquet(a.out, slices.Values(all))
	}
	if len(all) == 0 {
		return nil
	}
	if format == "csv" {
		t := columnsOf(all, "")
		if _, err := a.out.Write(transfer.CSVHeader(t.head)); err != nil {
			return err
		}
		for _, row := range t.rows {
			if _, err := a.out.Write(transfer.CSVRow(nil, row)); err != nil {
				return err
			}
		}
		return nil
	}
	t := columnsOf(all, "null")
	if len(t.head) == 0 {
		a.say("%s without fields", display.Plural(len(all), "result"))
		return nil
	}
	for _, row := range t.lines() {
		for i, cell := range row {
			row[i] = display.Printable(cell)
		}
	}
	return a.printTable(t)
}

// columnsOf has a column for every field that one of the documents has, in the order in which
// they are met. null is the text of null.
func columnsOf(all []client.Raw, null string) table {
	var t table
	for _, d := range all {
		for it := d.Iter(); it.Next(); {
			if name := string(it.Key()); !slices.Contains(t.head, name) {
				t.head = append(t.head, name)
			}
		}
	}
	t.right = map[int]bool{}
	for i := range t.head {
		t.right[i] = true // unless something is no number, nor null
	}
	for _, d := range all {
		row := make([]string, len(t.head))
		for i, name := range t.head {
			v, ok := doc.Field(d, name)
			if !ok {
				continue
			}
			if row[i] = transfer.CellText(v); v.IsNull() {
				row[i] = null
			}
			switch v.Kind() {
			case doc.KindNull, doc.KindInt, doc.KindFloat, doc.KindDecimal:
			default:
				t.right[i] = false
			}
		}
		t.rows = append(t.rows, row)
	}
	return t
}
