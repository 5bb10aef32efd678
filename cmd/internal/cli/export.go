package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", ArgsUsage: "[COLLECTION...]",
		UsageText: "idb export COLLECTION [flags]\nidb export --folder FOLDER [COLLECTION...] [flags]",
		Usage:     "export collections as JSON, CSV, BSON or Parquet",
		Description: `Writes a consistent snapshot of a collection, in its order, to standard output or
to a file (compressed, if its name ends in .gz). A file appears, or replaces the
old one, only when it is complete. idb import reads every format back.

The default format is one JSON document per line. The others are MongoDB Extended
JSON (extjson, or extjson-canonical, which keeps every type), CSV with the columns
that --fields names, BSON for mongorestore, and Parquet, which reads the collection
twice. In CSV, a string that a spreadsheet would run as a formula gets a leading
apostrophe, which idb import removes.

--folder exports all collections and views, or the named ones, in the layout of
mongodump. Each collection has its own snapshot; with --at 1s they share one.

With --folder, and for Extended JSON and BSON files, NAME.metadata.json gets the
collection's options and indexes. A single JSON lines file has the options only,
as trailing whitespace after the first document, which other programs ignore.

--metadata adds _version, _createdAt and _updatedAt; import ignores them.

Examples:
  idb export cities > cities.ndjson
  idb export cities --file cities.ndjson.gz
  idb export orders --prefix acme/ --at 24h --metadata
  idb export orders --format csv --fields _id,customer.name,total --file orders.csv
  idb export --folder backup
  idb export --folder dump --format bson && mongorestore dump`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: output file"},
			&cli.StringFlag{Name: "folder", Usage: "`FOLDER`: output folder, with one file per collection"},
			&cli.StringFlag{Name: "format", Usage: "`FORMAT`: " + strings.Join(transfer.ExportFormats, ", "), Value: "jsonl"},
			&cli.StringFlag{Name: "fields", Usage: "`FIELD,...`: CSV columns, such as _id,address.city"},
			prefixFlag(), atFlag(),
			&cli.BoolFlag{Name: "metadata", Usage: "include versions and timestamps"},
		),
		Action: a.export,
	}
}

func (a *app) export(c *cli.Context) error {
	names, folder := c.Args().Slice(), c.String("folder")
	e := transfer.Exporter{Console: a.console(), Format: c.String("format"), Metadata: c.Bool("metadata")}
	fields, invalid := fieldList(c, "fields")
	if invalid != nil {
		return invalid
	}
	e.Fields = fields
	switch {
	case !slices.Contains(transfer.ExportFormats, e.Format):
		return exit.Usagef("idb export: --format %q: choose %s", e.Format, strings.Join(transfer.ExportFormats, ", "))
	case len(names) == 0 && folder == "":
		return exit.Usagef("idb export: COLLECTION is missing (usage: idb export COLLECTION, or idb export --folder FOLDER for all)")
	case len(names) > 1 && folder == "":
		return exit.Usagef("idb export: unexpected argument %q (usage: idb export COLLECTION; several collections need --folder)", names[1])
	case folder != "" && c.String("file") != "":
		return exit.Usagef("idb export: --file and --folder are mutually exclusive")
	case e.Format == transfer.FormatCSV && len(e.Fields) == 0:
		return exit.Usagef("idb export: --format csv needs the columns: --fields _id,name,address.city")
	case e.Format != transfer.FormatCSV && len(e.Fields) > 0:
		return exit.Usagef("idb export: --fields is for --format csv")
	case e.Metadata && e.Format != transfer.FormatLines:
		return exit.Usagef("idb export: --metadata is for --format jsonl (in CSV name _version, _createdAt or _updatedAt in --fields)")
	}
	opts, err := readOptions(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		e.DB, e.Read = db, opts
		if at, set, _ := readTimeOf(c, "at", db.Now().Time()); set { // readOptions has reported an error
			e.At = hlc.EndOf(at)
			e.Read = append(opts, client.AtTimestamp(e.At))
		}
		if folder == "" {
			return e.Export(ctx, names[0], c.String("file"))
		}
		return e.ExportFolder(ctx, folder, names)
	})
}

func (a *app) console() transfer.Console {
	_, eyes := display.Terminal(a.Out)
	return transfer.Console{In: a.In, Out: a.out, Err: a.Err, OutIsTerminal: eyes}
}
