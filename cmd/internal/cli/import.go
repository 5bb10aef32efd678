package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/transfer"
)

func (a *app) importCommand() *cli.Command {
	return &cli.Command{
		Name: "import", ArgsUsage: "[COLLECTION] [FILE...]",
		UsageText: "idb import COLLECTION FILE... [flags]\nidb import --folder FOLDER [COLLECTION...] [flags]\nidb import --from mongodb://HOST:PORT/[DATABASE] [COLLECTION...] [flags]",
		Usage:     "import files of documents, or migrate a running MongoDB deployment",
		Description: `Reads each FILE (- is standard input) and inserts the documents that do not exist
yet. The format is detected: JSON in any layout, MongoDB Extended JSON, BSON from
mongodump, CSV, TSV, Excel (.xlsx) or Parquet; compressed with gzip, zstd or bzip2;
in UTF-8, UTF-16 or the code page that --encoding names. If a file is ambiguous,
the error names the line, the value and the flag that decides. A GeoJSON
FeatureCollection becomes one document per feature.

In CSV, the first rows determine each column's type: text, number, boolean or date.
Numbers that a double would change, such as 1.10, become decimals. Dates without a
time zone are UTC. Empty cells are omitted; n/a and similar markers are omitted and
counted. A column address.city becomes a field of the object address. The cells of
a workbook and the columns of a Parquet file keep their own types. --types sets a
column to text, number, double, decimal, boolean, date, dmy, mdy, objectid or json.

--folder imports a folder written by mongodump or idb export, with its indexes,
schemas and views. A file in the subfolder shop goes to the collection shop.NAME.

--from migrates a running replica set or sharded cluster. It copies collections, indexes,
validators and views, compares both sides, and follows changes until Ctrl-C. To cut
over, stop the application and run the same command with --once: it applies the
last changes, compares both sides, activates TTL indexes and exits. Every run
resumes the previous one and retries the rejected documents. Target collections
must be empty, or --replace makes them equal to the source. The password can come
from --from-password-file, IDB_FROM_PASSWORD_FILE or IDB_FROM_PASSWORD.
--check needs no cluster: it tries the source's collections, indexes, views and
profiled commands on a temporary node, and reports those that fail.

A missing collection is created, with the options recorded by idb export. An
existing collection keeps its options, and the differences are reported.

A document's ID is its _id, or the field that --id names. Without one, the ID is
derived from the file's name and folder, the line number and the content.

Running the same import again resumes it: identical documents are counted and left
unchanged. --on-conflict decides about a document that exists with other content.

An invalid row is reported with its line number, and the other rows are imported.
The exit code is 9 if any row, index, view or option was not imported. --dry-run
writes nothing and shows each field's types and the rows that would be rejected.

Examples:
  idb import cities testdata/cities.ndjson.gz
  idb import products products.csv --id sku --dry-run
  idb import products products.csv --id sku --types zip=text,added=dmy
  idb import sales q1.csv q2.csv --encoding windows-1252 --decimal ,
  idb import sales report.xlsx --sheet 2024
  idb import trips trips.parquet
  idb import users users.ndjson --on-conflict merge --rejects bad.ndjson
  zcat events.ndjson.gz | idb import events -
  idb import --folder dump
  idb import --from mongodb://ann@db1:27017/shop --from-password-file ann.txt`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "folder", Usage: "`FOLDER`: import the collections and views in it"},
			&cli.StringFlag{Name: "from", Usage: "`URI`: connection string of the source, mongodb://HOST:PORT/"},
			&cli.StringFlag{Name: "from-password-file", Usage: "`FILE`: has the password of the user in --from; - is standard input"},
			&cli.BoolFlag{Name: "check", Usage: "with --from: report what would not work on idb; copy nothing"},
			&cli.BoolFlag{Name: "once", Usage: "with --from: catch up, compare, activate TTL indexes and exit"},
			&cli.BoolFlag{Name: "skip-compare", Usage: "with --from: do not compare both sides"},
			&cli.StringFlag{Name: "id", Usage: "`FIELD`: use its value as the document's ID", DefaultText: "_id"},
			&cli.StringFlag{Name: "on-conflict", Usage: "`ACTION`: for a changed document: fail, skip, replace or merge", DefaultText: "fail"},
			&cli.BoolFlag{Name: "replace", Usage: "the same as --on-conflict replace"},
			&cli.BoolFlag{Name: "dry-run", Usage: "write nothing; show the fields and rejected rows"},
			&cli.BoolFlag{Name: "stop-on-error", Usage: "stop at the first rejected row"},
			&cli.BoolFlag{Name: "bypass-validation", Usage: "write documents that violate the schema; needs the manage permission"},
			&cli.StringFlag{Name: "rejects", Usage: "`FILE`: write rejected rows with line and reason, as JSON"},
			&cli.StringFlag{Name: "format", Usage: "`FORMAT`: " + strings.Join(transfer.ImportFormats, "|"), DefaultText: "detected"},
			&cli.StringFlag{Name: "encoding", Usage: "`NAME`: text encoding, such as windows-1252", DefaultText: "UTF-8 or UTF-16"},
			&cli.StringFlag{Name: "delimiter", Usage: "`CHARACTER`: cell delimiter of CSV, or tab"},
			&cli.StringFlag{Name: "sheet", Usage: "`SHEET`: name or number of the worksheet"},
			&cli.StringFlag{Name: "header", Usage: "`ROW`: number of the header row, none, or the column names: sku,name"},
			&cli.StringFlag{Name: "decimal", Usage: "`MARK`: decimal separator, . or ,"},
			&cli.StringSliceFlag{Name: "types", Usage: "`COLUMN=TYPE,...`: column types, such as zip=text"},
			&cli.IntFlag{Name: "parallel", Usage: "`N`: concurrent bulk writes", Value: transfer.DefaultWorkers},
			outputFlag("none"),
		),
		Action: a.importAction,
	}
}

func (a *app) importAction(c *cli.Context) (err error) {
	m := transfer.Importer{
		Console: a.console(), Workers: c.Int("parallel"), OnConflict: transfer.Conflict(c.String("on-conflict")), DryRun: c.Bool("dry-run"),
		Stop: c.Bool("stop-on-error"), Bypass: c.Bool("bypass-validation"), Rejects: c.String("rejects"),
	}
	m.Connect = func(ctx context.Context) (*client.DB, error) {
		ctx, cancel := context.WithTimeout(ctx, min(m.Timeout, defaultTimeout))
		defer cancel()
		return a.dial(ctx, c)
	}
	m.Summarize = func(s *transfer.Summary) (err error) {
		if c.String("output") == "json" {
			return json.NewEncoder(a.out).Encode(s)
		}
		_, err = a.out.WriteString(surveyTable(s))
		return err
	}
	if m.Workers < 1 || m.Workers > 64 {
		return exit.Usagef("idb import: --parallel %d: choose 1 to 64", m.Workers)
	}
	switch {
	case c.Bool("replace") && m.OnConflict != "" && m.OnConflict != transfer.ConflictReplace:
		return exit.Usagef("idb import: --replace and --on-conflict %s are mutually exclusive", m.OnConflict)
	case c.Bool("replace"):
		m.OnConflict = transfer.ConflictReplace
	case !slices.Contains([]transfer.Conflict{"", transfer.ConflictFail, transfer.ConflictSkip, transfer.ConflictReplace, transfer.ConflictMerge}, m.OnConflict):
		return exit.Usagef("idb import: --on-conflict %q: choose fail, skip, replace or merge", m.OnConflict)
	}
	if m.Timeout, err = a.timeout(c, transfer.DefaultTimeout); err != nil {
		return err
	}
	for _, word := range append(c.Args().Slice(), c.String("folder")) {
		if strings.HasPrefix(word, "mongodb://") || strings.HasPrefix(word, "mongodb+srv://") { // other errors would print its password
			return exit.Usagef("idb import: a connection string must follow --from")
		}
	}
	if c.String("from") != "" {
		return a.liveImport(c, &m)
	}
	if err := rejectFlags(c, "--%s requires --from", "check", "once", "skip-compare", "from-password-file"); err != nil {
		return err
	}
	if m.FileOptions, err = importOptionsOf(c); err != nil {
		return err
	}
	const usage = "usage: idb import COLLECTION FILE..."
	switch words := c.Args().Slice(); {
	case c.String("folder") != "":
		return m.Folder(c.Context, c.String("folder"), words)
	case len(words) == 0:
		return exit.Usagef("idb import: COLLECTION is missing (%s)", usage)
	case len(words) == 1:
		return exit.Usagef("idb import: FILE is missing (%s)", usage)
	default:
		return m.Files(c.Context, words[0], words[1:])
	}
}

// importOptionsOf reads them.
func importOptionsOf(c *cli.Context) (o transfer.FileOptions, err error) {
	bad := func(flag, want string) (transfer.FileOptions, error) {
		return o, exit.Usagef("idb import: --%s %q: want %s", flag, c.String(flag), want)
	}
	if o.IDField = c.String("id"); o.IDField == doc.FieldID {
		o.IDField = ""
	}
	o.File.Table.ID = cmp.Or(o.IDField, doc.FieldID)
	o.File.Encoding, o.File.Sheet = c.String("encoding"), c.String("sheet")
	switch f := c.String("format"); f {
	case "":
	case "extjson":
		o.Dialect = transfer.DialectMongo
	case "extjson1":
		o.Dialect = transfer.DialectMongoV1
	default:
		if !slices.Contains(transfer.ImportFormats, f) {
			return bad("format", strings.Join(transfer.ImportFormats, ", "))
		}
		o.File.Format = dataset.Format(f)
	}
	if d := c.String("delimiter"); d == "tab" || d == `\t` {
		o.File.Table.Delimiter = '\t'
	} else if d != "" {
		r, n := utf8.DecodeRuneInString(d)
		if n != len(d) || strings.ContainsRune("\"\r\n", r) || r == utf8.RuneError {
			return bad("delimiter", "one character, or tab")
		}
		o.File.Table.Delimiter = r
	}
	if h := c.String("header"); h == "none" {
		o.File.Table.Header = dataset.NoHeader
	} else if n, err := strconv.Atoi(h); err == nil && n > 0 {
		o.File.Table.Header = n
	} else if h != "" {
		if err == nil {
			return bad("header", "the number of a row from 1, none, or names with commas between them")
		}
		o.File.Table.Header, o.File.Table.Columns = dataset.NoHeader, strings.Split(h, ",")
	}
	switch d := c.String("decimal"); d {
	case "":
	case ".", ",":
		o.File.Table.Decimal = rune(d[0])
	default:
		return bad("decimal", ". or ,")
	}
	for _, list := range c.StringSlice("types") {
		parts := strings.Split(list, ",")
		if slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(p, "=") }) {
			parts = []string{list} // a column's name has a comma
		}
		for _, p := range parts {
			at := strings.LastIndexByte(p, '=')
			if at < 1 {
				return o, exit.Usagef("idb import: --types %q: want COLUMN=TYPE, for example zip=text", p)
			}
			if o.File.Table.Types == nil {
				o.File.Table.Types = map[string]dataset.Type{}
			}
			o.File.Table.Types[p[:at]] = dataset.Type(p[at+1:])
		}
	}
	return o, nil
}

// surveyTable shows the fields of a dry run.
func surveyTable(s *transfer.Summary) string {
	t := table{head: []string{"FIELD", "DOCUMENTS", "TYPES", "EXAMPLE"}, right: map[int]bool{1: true}}
	for _, f := range s.Fields {
		types := make([]string, len(f.Types))
		for i, k := range f.Types {
			if types[i] = k.Type; len(f.Types) > 1 {
				types[i] = fmt.Sprintf("%s %s", display.Thousands(int64(k.Count)), k.Type)
			}
		}
		t.rows = append(t.rows, []string{f.Field, display.Thousands(int64(f.Documents)), strings.Join(types, ", "), f.Example})
	}
	var b strings.Builder
	if len(t.rows) > 0 {
		t.write(&b)
	}
	if s.MoreFields {
		fmt.Fprintf(&b, "more than %d fields; the others are not shown\n", transfer.MaxSurveyed)
	}
	return b.String()
}

// liveImport is idb import --from.
func (a *app) liveImport(c *cli.Context, m *transfer.Importer) error {
	err := rejectFlags(c, "--%s applies to files, not to --from", "folder", "id", "on-conflict", "dry-run",
		"stop-on-error", "format", "encoding", "delimiter", "header", "decimal", "types", "sheet")
	if err == nil && c.Bool("check") {
		err = rejectFlags(c, "--check copies nothing, so it cannot have --%s",
			"once", "replace", "skip-compare", "rejects", "bypass-validation")
	}
	if err != nil {
		return err
	}
	uri, err := a.sourceURI(c)
	if err != nil {
		return err
	}
	asJSON := c.String("output") == "json"
	o := transfer.LiveOptions{
		URI: uri, Dial: a.Dial, Names: c.Args().Slice(), Once: c.Bool("once"), Replace: c.Bool("replace"), SkipCompare: c.Bool("skip-compare"),
		Summarize: func(s *transfer.LiveSummary) error {
			if !asJSON {
				return nil
			}
			return json.NewEncoder(a.out).Encode(s)
		},
	}
	if !c.Bool("check") {
		return m.Live(c.Context, o)
	}
	if c.IsSet("parallel") {
		a.say("warning: --parallel has no effect with --check")
	}
	return m.Check(c.Context, o, func(report *transfer.CheckReport) error {
		if asJSON {
			return a.printJSON(report)
		}
		for _, p := range report.Problems {
			if p.Count > 1 {
				p.What += fmt.Sprintf(" (%d times)", p.Count)
			}
			fmt.Fprintln(a.out, display.Printable(p.Namespace+": "+p.What+": "+p.Error))
		}
		return nil
	})
}

// sourceURI returns --from with the password from a file or from the environment.
func (a *app) sourceURI(c *cli.Context) (uri string, err error) {
	password := a.getenv("IDB_FROM_PASSWORD")
	if file := cmp.Or(c.String("from-password-file"), a.getenv("IDB_FROM_PASSWORD_FILE")); file != "" {
		if password, err = a.readPassword(file); err != nil {
			return "", err
		}
	}
	if password == "" {
		return c.String("from"), nil
	}
	return transfer.WithPassword(c.String("from"), password)
}
