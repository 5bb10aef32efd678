package cli

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func (a *app) queryCommands() []*cli.Command {
	cost, collation := costFlag(), collationFlag()
	return []*cli.Command{
		{
			Name: "find", ArgsUsage: "COLLECTION [FILTER]",
			Usage: "query documents with a filter",
			Description: `Prints the documents that match a JSON filter, from a consistent snapshot. Filters
use MongoDB's query language (see docs/query.md):

  {"age":{"$gte":21}}   $eq $ne $gt $gte $lt $lte $in $nin $exists $type $regex …
  {"$or":[…,…]}         $and $or $nor $not

Results are in ID order, or in insertion order if the collection has it, unless
--sort is given; prefix a field with "-" for descending order. In insertion order,
--follow goes on to print new documents until it is interrupted.

--fields projects _id and the listed fields, or excludes fields
prefixed with "-". -o table prints one column per top-level field.

--near returns the nearest documents first, with the distance in meters as _distance.
It requires a geospatial index (idb index create --geo).

If --limit ends the query early, a cursor is printed on standard error. Repeat the
command with --cursor to continue from the same snapshot.

Examples:
  idb find users '{"age":{"$gt":21}}' --sort -age --fields name --limit 10
  idb find cities '{"country":"NZ","name":{"$regex":"^Wai"}}' --sort region,name
  idb find cities '{"country":"IS"}' --fields name,region -o table
  idb find users '{"address.city":"London"}' --fields -notes
  idb find orders '{"total":{"$gte":100}}' --at 1h --cost`,
			Flags: clientFlags(
				&cli.StringFlag{Name: "sort", Usage: "`FIELDS`: sort order, such as country,-age", DefaultText: "by ID"},
				&cli.StringFlag{Name: "fields", Usage: "`FIELDS`: projection, such as name,address.city", DefaultText: "all"},
				&cli.UintFlag{Name: "skip", Usage: "`N`: number of results to skip"},
				&cli.StringFlag{Name: "near", Usage: "`LONGITUDE,LATITUDE`: sort by distance from this position"},
				&cli.StringFlag{Name: "within", Usage: "`DISTANCE`: with --near, the maximum distance, such as 50km", DefaultText: "any"},
				&cli.StringFlag{Name: "near-field", Usage: "`FIELD`: with --near, the field that has the locations", DefaultText: "the indexed one"},
				limitFlag(), prefixFlag(),
				&cli.StringFlag{Name: "cursor", Usage: "`CURSOR`: resume from this cursor"},
				&cli.BoolFlag{Name: "follow", Usage: "wait for new documents of a collection in insertion order"},
				outputFlag("json", "table"), atFlag(), snapshotFlag(), staleFlag(), collation, cost,
				hintFlag(), requireIndexFlag(), maxCostFlag(), explainFlag(),
			),
			Action: a.find,
		},
		a.searchCommand(),
		a.queryTop(),
		{
			Name: "distinct", ArgsUsage: "COLLECTION FIELD [FILTER]",
			Usage: "print the distinct values of a field",
			Description: `Prints the distinct values of a field among the documents that match a filter, as
sorted JSON, one per line. Each element of an array counts as a value.

Examples:
  idb distinct cities country
  idb distinct cities region '{"country":"NZ"}'
  idb distinct users address.city`,
			Flags:  clientFlags(append(planFlags(), prefixFlag(), atFlag(), snapshotFlag(), staleFlag(), collation, cost)...),
			Action: a.distinct,
		},
		a.aggregateCommand(),
	}
}

func costFlag() cli.Flag {
	return &cli.BoolFlag{Name: "cost", Usage: "report the number of documents examined on standard error"}
}

func snapshotFlag() cli.Flag {
	return &cli.BoolFlag{Name: "snapshot", Usage: "use a cheaper snapshot read, which may miss the latest writes"}
}

func staleFlag() cli.Flag {
	return &cli.DurationFlag{Name: "stale", Usage: "`DURATION`: accept data up to this old, such as 5s"}
}

func collationFlag() cli.Flag {
	return &cli.StringFlag{Name: "collation", Usage: "`JSON`: string collation, such as {\"locale\":\"en\",\"strength\":1}", DefaultText: "inherited"}
}

// filterWord reads a filter from the command line; nil: there is none.
func filterWord(c *cli.Context, n int) (any, error) {
	return queryWord(c.Args().Get(n), "the filter", `'{"age":{"$gt":21}}'`)
}

func queryWord(text, what, example string) (any, error) {
	if text == "" {
		return nil, nil
	}
	if !strings.HasPrefix(strings.TrimSpace(text), "{") {
		return nil, exit.Refusedf("%s is not a JSON object: it starts with %q (example: %s)", what, firstWord([]byte(text+" ?")), example)
	}
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		return nil, exit.With(docExit(err), fmt.Errorf("%s: %w", what, err))
	}
	return raw, nil
}

// fieldList reads a flag that lists fields. It rejects MongoDB's notation, which would name fields that do not exist.
func fieldList(c *cli.Context, flag string) ([]string, error) {
	text := c.String(flag)
	if text == "" {
		return nil, nil
	}
	if text[0] == '{' && strings.Contains(text, ":") {
		return nil, exit.Usagef("%s: --%s takes names such as country,age, not a document", c.Command.HelpName, flag)
	}
	return strings.Split(text, ","), nil
}

// appendLevel adds the read level that the flags choose.
func appendLevel(opts []client.ReadOption, c *cli.Context) ([]client.ReadOption, error) {
	switch most := c.Duration("stale"); {
	case c.Bool("snapshot") && c.IsSet("stale"), (c.Bool("snapshot") || c.IsSet("stale")) && c.String("at") != "":
		return nil, exit.Usagef("%s: --at, --snapshot and --stale are mutually exclusive", c.Command.HelpName)
	case c.IsSet("stale") && most <= 0:
		return nil, exit.Usagef("%s: --stale %s: expected a positive duration such as 5s", c.Command.HelpName, most)
	case c.IsSet("stale"):
		opts = append(opts, client.Stale(most))
	case c.Bool("snapshot"):
		opts = append(opts, client.Snapshot())
	}
	return opts, nil
}

// queryOptions are the read options of a query, and where its cost goes.
func queryOptions(c *cli.Context) ([]client.ReadOption, *client.Cost, error) {
	opts, err := readOptions(c)
	if err != nil {
		return nil, nil, err
	}
	if c.String("fields") != "" {
		opts = append(opts, client.Bare()) // the fields are all that is printed
	}
	for name, option := range map[string]func(...string) client.ReadOption{"sort": client.Sort, "fields": client.Fields} {
		fields, err := fieldList(c, name)
		if err != nil {
			return nil, nil, err
		}
		if fields != nil {
			opts = append(opts, option(fields...))
		}
	}
	opts, err = appendLevel(opts, c)
	if err != nil {
		return nil, nil, err
	}
	if n := c.Uint("skip"); n > 0 {
		opts = append(opts, client.Skip(int(min(n, 1<<31-1))))
	}
	collation, err := queryWord(c.String("collation"), "--collation", `'{"locale":"en","strength":1}'`)
	if err != nil {
		return nil, nil, err
	}
	if collation != nil {
		opts = append(opts, client.Collation(collation))
	}
	cost := new(client.Cost)
	return append(opts, client.CostTo(cost)), cost, nil
}

// tellCost says what a query took, if --cost asks for it.
func (a *app) tellCost(c *cli.Context, cost *client.Cost) error {
	if !c.Bool("cost") {
		return nil
	}
	if err := a.out.Flush(); err != nil {
		return err
	}
	a.say("examined %s documents (%s)", display.Thousands(int64(cost.Docs)), display.Bytes(cost.Bytes))
	return nil
}

func (a *app) find(c *cli.Context) error {
	format := c.String("output")
	filter, err := filterWord(c, 1)
	if err != nil {
		return err
	}
	opts, cost, err := queryOptions(c)
	if err != nil {
		return err
	}
	if c.Bool("follow") {
		return a.tail(c, filter, opts)
	}
	results := &documentPrinter{app: a, asTable: format == "table"}
	near, err := nearOption(c)
	if err != nil {
		return err
	}
	if opts = append(opts, near...); near != nil {
		results.scoreAs = distanceField
	}
	if a.tx != nil {
		return a.findInTx(c, filter, opts, cost, results)
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		opts = append(byServers(c, db, opts), a.indexOptions(c)...)
		if !c.IsSet("limit") { // nothing is left to go on with
			opts = append(opts, client.NoCursor())
		}
		stop := a.follow(ctx, db)
		defer stop()
		it := db.Collection(c.Args().First()).FindIterator(filter, opts...)
		_, screen := display.Terminal(a.Out)
		for it.Next(ctx) {
			if screen {
				stop()
			}
			if err := results.print(it.Document()); err != nil {
				return err
			}
		}
		stop()
		if err := cmp.Or(it.Err(), results.flush()); err != nil {
			return err
		}
		if err := a.reportQuery(c, cost); err != nil {
			return err
		}
		return a.tellCursor(it)
	})
}

// reportQuery prints what --cost and --explain ask for.
func (a *app) reportQuery(c *cli.Context, cost *client.Cost) error {
	if err := a.tellCost(c, cost); err != nil {
		return err
	}
	return a.tellIndexes(c)
}

// tableRows bounds the documents that are buffered for one table. Further ones start a new table.
const tableRows = 1000

// documentPrinter prints query results as JSON lines or as tables.
type documentPrinter struct {
	app     *app
	scoreAs string // the field in which Document.Score is printed; empty: none
	asTable bool
	rows    []client.Raw
	printed bool // a table
}

func (p *documentPrinter) print(d *client.Document) error {
	if !p.asTable && p.scoreAs == "" {
		return p.app.print(d)
	}
	score := doc.AppendFloat(nil, d.Score())
	if !p.asTable {
		line := d.AppendJSON(nil)
		if line = line[:len(line)-1]; len(line) > 1 {
			line = append(line, ',')
		}
		_, err := fmt.Fprintf(p.app.out, "%s%q:%s}\n", line, p.scoreAs, doc.Raw(score).JSON())
		return err
	}
	row := slices.Clone(d.Foreign())
	if p.scoreAs != "" {
		row = pipeline.SetField(row, p.scoreAs, score)
	}
	// Without the metadata fields, the document's own fit on a terminal.
	if p.rows = append(p.rows, row); len(p.rows) < tableRows {
		return nil
	}
	return p.flush()
}

// flush prints the buffered table.
func (p *documentPrinter) flush() error {
	if len(p.rows) == 0 {
		return nil
	}
	if p.printed {
		fmt.Fprintln(p.app.out)
	}
	rows := p.rows
	p.rows, p.printed = nil, true
	return p.app.columns("table", rows)
}

// tellCursor says where a scan or a query that ended at its limit goes on.
func (a *app) tellCursor(it *client.Iterator) error {
	cursor := it.Cursor()
	if len(cursor) == 0 {
		return nil
	}
	if err := a.out.Flush(); err != nil {
		return err
	}
	a.say("more: --cursor %s", base64.RawURLEncoding.EncodeToString(cursor))
	return nil
}

func (a *app) distinct(c *cli.Context) error {
	filter, err := filterWord(c, 2)
	if err != nil {
		return err
	}
	opts, cost, err := queryOptions(c)
	if err != nil {
		return err
	}
	if a.tx != nil {
		return a.distinctInTx(c, filter, opts, cost)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		opts = append(byServers(c, db, opts), a.indexOptions(c)...)
		stop := a.follow(ctx, db)
		values, err := client.Distinct[client.Raw](ctx, db.Collection(c.Args().First()), c.Args().Get(1), filter, opts...)
		stop()
		if err != nil {
			return err
		}
		if err := a.columns("json", values); err != nil {
			return err
		}
		return a.reportQuery(c, cost)
	})
}
