package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

func (a *app) aggregateCommand() *cli.Command {
	return &cli.Command{
		Name: "aggregate", Category: documents, ArgsUsage: "COLLECTION PIPELINE",
		Usage: "compute an answer about many documents",
		Description: `Runs a pipeline of MongoDB's stages over a collection, and prints its results. The
pipeline is a JSON array; docs/aggregation.md has all stages:

  $match $project $set $sort $limit $group $bucket $unwind $lookup $facet …

With -o table, csv or parquet every field of the results has a column. --explain says which
stages the shard groups did and which the node, and what each one took.

A pipeline that ends with $out or $merge writes its results, each once, and prints nothing. If it
is interrupted, the same command with the same --job goes on behind what is written.

Examples:
  idb aggregate cities '[{"$sortByCount":"$country"},{"$limit":10}]' -o table
  idb aggregate cities '[{"$sample":{"size":1000}}]' -o parquet > some.parquet
  idb aggregate orders '[{"$match":{"open":true}},{"$group":{"_id":"$customer","sum":{"$sum":"$total"}}}]'`,
		Flags: clientFlags(outputFlag("json"), atFlag(), collationFlag(),
			&cli.StringFlag{Name: "job", Usage: "`NAME` of a pipeline that writes; for a day it is not done twice", DefaultText: "a random one"},
			&cli.BoolFlag{Name: "explain", Usage: "say on standard error what each stage took"}),
		Action: a.aggregate,
	}
}

func (a *app) aggregate(c *cli.Context) error {
	format, err := outputFormat(c, "json", "table", "csv", "parquet")
	if err != nil {
		return err
	}
	if _, screen := terminal(a.Out); screen && format == "parquet" {
		return usagef("idb aggregate: a terminal cannot show Parquet (send it to a file: > results.parquet)")
	}
	text := strings.TrimSpace(c.Args().Get(1))
	if !strings.HasPrefix(text, "[") {
		return refusedf("the pipeline is no JSON array: it begins with %q (want, for example, %s)", firstWord([]byte(text+" ?")), `'[{"$sortByCount":"$country"}]'`)
	}
	pipeline, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		return withCode(docExit(err), err)
	}
	opts, _, err := queryOptions(c)
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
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
			if format != "json" {
				all = append(all, r)
				continue
			}
			if _, err := a.out.Write(append(doc.Form2.AppendJSON(a.out.AvailableBuffer(), r), '\n')); err != nil {
				return err
			}
		}
		if err := a.columns(format, all); err != nil || !c.Bool("explain") {
			return err
		}
		if err := a.out.Flush(); err != nil {
			return err
		}
		_, err := fmt.Fprint(a.Err, stagesText(stages))
		return err
	})
}

// columns prints results as a table or as CSV.
func (a *app) columns(format string, all []client.Raw) error {
	if format == "parquet" {
		return writeParquet(a.out, slices.Values(all))
	}
	if len(all) == 0 {
		return nil
	}
	if format == "csv" {
		for _, row := range columnsOf(all, "").lines() {
			if _, err := a.out.Write(csvRow(nil, row)); err != nil {
				return err
			}
		}
		return nil
	}
	return a.printTable(columnsOf(all, "null"))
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
			if row[i] = cellText(v); v.IsNull() {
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
