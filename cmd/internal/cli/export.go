package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/csv"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/router/catalog"
)

func (a *app) transferCommands() []*cli.Command {
	return []*cli.Command{a.importCommand(), a.exportCommand()}
}

func (a *app) exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", Category: "Collections", ArgsUsage: "[COLLECTION...]",
		UsageText: "idb export COLLECTION [flags]\nidb export --folder FOLDER [COLLECTION...] [flags]",
		Usage:     "export collections as JSON, CSV, BSON or Parquet",
		Description: `Writes a consistent snapshot of a collection, in ID order, to standard output or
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
			&cli.StringFlag{Name: "format", Usage: "`FORMAT`: " + strings.Join(exportFormats, ", "), Value: "jsonl"},
			&cli.StringFlag{Name: "fields", Usage: "`FIELD,...`: CSV columns, such as _id,address.city"},
			prefixFlag(), atFlag(),
			&cli.BoolFlag{Name: "metadata", Usage: "include versions and timestamps"},
		),
		Action: a.export,
	}
}

// exportFormats are the values of --format.
var exportFormats = []string{formatLines, formatExtended, formatCanonical, formatCSV, formatBSON, formatParquet}

const (
	formatLines     = "jsonl"
	formatExtended  = "extjson"
	formatCanonical = "extjson-canonical"
	formatCSV       = "csv"
	formatBSON      = "bson"
	formatParquet   = "parquet"
)

// exportEndings are the names of the files in a folder.
var exportEndings = map[string]string{formatLines: ".ndjson", formatExtended: ".json", formatCanonical: ".json", formatCSV: ".csv", formatBSON: ".bson", formatParquet: ".parquet"}

func (a *app) export(c *cli.Context) error {
	names, folder := c.Args().Slice(), c.String("folder")
	e := exporter{app: a, format: c.String("format"), metadata: c.Bool("metadata"), at: exportTime(c)}
	if f := c.String("fields"); f != "" {
		e.fields = strings.Split(f, ",")
	}
	switch {
	case !slices.Contains(exportFormats, e.format):
		return usagef("idb export: --format %q: choose %s", e.format, strings.Join(exportFormats, ", "))
	case len(names) == 0 && folder == "":
		return usagef("idb export: COLLECTION is missing (usage: idb export COLLECTION, or idb export --folder FOLDER for all)")
	case len(names) > 1 && folder == "":
		return usagef("idb export: unexpected argument %q (usage: idb export COLLECTION; several collections need --folder)", names[1])
	case folder != "" && c.String("file") != "":
		return usagef("idb export: --file and --folder are mutually exclusive")
	case e.format == formatCSV && len(e.fields) == 0:
		return usagef("idb export: --format csv needs the columns: --fields _id,name,address.city")
	case e.format != formatCSV && len(e.fields) > 0:
		return usagef("idb export: --fields is for --format csv")
	case e.metadata && e.format != formatLines:
		return usagef("idb export: --metadata is for --format jsonl (in CSV name _version, _createdAt or _updatedAt in --fields)")
	}
	e.beside = folder != "" || !slices.Contains([]string{formatLines, formatCSV, formatParquet}, e.format)
	opts, err := readOptions(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		e.db, e.read = db, byServers(c, db, opts)
		if folder == "" {
			return e.export(ctx, names[0], c.String("file"))
		}
		return e.exportFolder(ctx, folder, names)
	})
}

// exportFolder writes the named collections and views, or all of them.
func (e *exporter) exportFolder(ctx context.Context, folder string, names []string) (incomplete error) {
	all := len(names) == 0
	listed, err := e.db.Views(ctx)
	if err != nil && !hasCode(err, api.CodeUnsupported) {
		return err
	}
	outdated := err // the server predates descriptors
	views := map[string]doc.Raw{}
	for _, v := range listed {
		_, on := catalog.Namespace(v.On)
		pipeline, _ := v.Pipeline.(doc.Raw)
		collation, _ := v.Collation.(doc.Raw)
		if v.On != "" {
			views[v.Name] = catalog.ViewOptions(on, pipeline, collation)
		} else if all || slices.Contains(names, v.Name) {
			incomplete = withCode(exitIncomplete, fmt.Errorf("the view %s was not exported: permission denied (name the collections to export only those)", v.Name))
		}
	}
	if all {
		infos, err := e.db.Collections(ctx)
		if err != nil {
			return err
		}
		names = slices.Collect(maps.Keys(views))
		for _, info := range infos {
			if catalog.IsStored(info.Name) && outdated != nil {
				incomplete = withCode(exitIncomplete, fmt.Errorf("the definitions in %s were not exported: %w", info.Name, outdated))
			}
			if !info.Dropping && !catalog.IsStored(info.Name) && info.Name != liveStates && !backup.LeftOut(info.Name) {
				names = append(names, info.Name)
			}
		}
		slices.Sort(names)
		names = slices.Compact(names)
	}
	written := map[string]string{} // files and their collections
	files := newFolderNames(folder)
	for _, name := range names {
		view := views[name]
		if all && view == nil {
			if vault, _ := isVault(ctx, e.db.Collection(name)); vault { // the export reports an error
				e.say("%s is a key vault, and is skipped (idb vault export writes its keys)", name)
				continue
			}
		}
		ending := exportEndings[e.format]
		if view != nil {
			ending = metadataEnding
		}
		path, err := files.path(name, ending)
		if err != nil {
			return err
		}
		if other, ok := written[path]; ok {
			return refusedf("%s and %s would share the file %s: export one of them with --file", other, name, path)
		}
		written[path] = name
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			return refusedf("%s cannot be created: %w", filepath.Dir(path), bare(err))
		}
		if view != nil {
			if err = writeMetadataFile(ctx, path, metadataFile{Type: "view"}, name, view, nil); err == nil {
				e.say("%s: view exported to %s", name, path)
			}
		} else {
			err = e.export(ctx, name, path)
		}
		if all && hasCode(err, api.CodeCollectionNotFound) {
			e.say("%s was dropped during the export, and is skipped", name)
		} else if err != nil {
			return err
		}
	}
	return incomplete
}

// exporter writes collections.
type exporter struct {
	*app
	db       *client.DB
	format   string
	fields   []string // of CSV
	metadata bool
	beside   bool // a file with the collection's options beside that of its documents
	read     []client.ReadOption
	at       time.Time // of --at; zero: now
	answered bool      // by servers, something of this export
}

// export writes one collection to a file, or to standard output.
func (e *exporter) export(ctx context.Context, collection, path string) error {
	run := exportRun{exporter: e, coll: e.db.Collection(collection), report: e.say}
	var info client.CollectionInfo
	err := run.ask(ctx, func() (err error) {
		info, err = e.db.DescribeCollection(ctx, collection)
		return err
	})
	if err != nil && !hasCode(err, api.CodeCollectionNotFound) { // the scan says that better
		return err
	}
	run.ordered = info.Options.InsertionOrder()
	if e.format == formatLines {
		run.behindFirst = appendCopied(nil, info.Options)
	}
	if path == "" || path == "-" {
		if _, eyes := terminal(e.Out); eyes {
			run.behindFirst = nil // nothing is copied, and blanks only scroll
		}
		_, err := run.write(ctx, e.out)
		run.sayCut()
		return err
	}
	started := time.Now()
	bar := startProgress(e.Err, collection, 0, func() (int64, int64) { return 0, run.docs.Load() })
	defer bar.Close()
	run.report = bar.line
	var size int64
	err = writeTarget(ctx, path, func(w io.Writer) (err error) {
		size, err = run.write(ctx, w)
		return err
	})
	if err == nil && e.beside {
		err = run.writeMetadata(ctx, path, info.Options, info.Audited)
	}
	bar.Close()
	if err != nil {
		return err
	}
	run.sayCut()
	what := map[string]string{formatCSV: "CSV", formatParquet: "Parquet", formatBSON: "BSON"}[e.format]
	e.say("%s: %s, %s of %s, exported to %s in %.1f s", collection, plural(int(run.docs.Load()), "document"), bytesText(uint64(size)), cmp.Or(what, "JSON"), path, time.Since(started).Seconds())
	return nil
}

// writeMetadata writes a collection's options and indexes next to its data file, where mongorestore and
// idb import look for them. A pipe or a device gets none.
func (e *exportRun) writeMetadata(ctx context.Context, path string, o client.CollectionOptions, audited api.Audited) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	collection := e.coll.Name()
	var infos []client.IndexInfo
	err := e.ask(ctx, func() (err error) {
		infos, err = e.coll.Indexes(ctx)
		return err
	})
	if err != nil {
		return err
	}
	file := metadataFile{Type: "collection", Own: new(backup.OptionsOf(o)), Audited: audited}
	var defined []doc.Raw
	for _, x := range infos {
		if x.Failed != "" {
			e.report("%s: index %s is skipped because its build failed", collection, x.Name)
			continue
		}
		if x.Name == api.CollatedIDIndex && x.Collation != nil { // the default collation creates it
			continue
		}
		wire := x.Wire()
		if wire.Spec.IsSearch() { // MongoDB's tools know no search indexes
			file.Native = append(file.Native, nativeIndexOf(x.Index))
			continue
		}
		index := catalog.Definition(&wire)
		defined = append(defined, index)
		// The import would take a definition that equals a unique field for that field, so such an index goes as a native one.
		if !catalog.Defined(&wire) || slices.ContainsFunc(o.Unique, func(u client.Unique) bool { return describesUniqueField(index, u) }) {
			file.Native = append(file.Native, nativeIndexOf(x.Index))
		}
	}
	unique, err := uniqueFieldIndexes(o.Unique, defined)
	if err != nil {
		return err
	}
	name := metadataPath(path)
	if strings.HasSuffix(path, ".gz") {
		name += ".gz"
	}
	var options doc.Raw
	if options, file.Policies, err = e.exportedPolicies(ctx); err != nil {
		return err
	}
	return writeMetadataFile(ctx, name, file, collection, options, append(unique, defined...))
}

// exportRun is one collection on its way.
type exportRun struct {
	ordered bool // the collection has insertion order
	*exporter
	coll        *client.Collection
	behindFirst []byte       // blanks with the collection's options, see copied.go
	docs        atomic.Int64 // written so far
	cut         int          // documents whose times were cut to the millisecond
	report      func(format string, args ...any)
}

// sayCut says what MongoDB's formats have no room for.
func (e *exportRun) sayCut() {
	if e.cut > 0 {
		e.say("%s: timestamps of %s were truncated to milliseconds, the precision of BSON", e.coll.Name(), plural(e.cut, "document"))
	}
}

func (e *exportRun) write(ctx context.Context, w io.Writer) (size int64, err error) {
	if e.format == formatParquet {
		return e.writeTable(ctx, w)
	}
	flush := func(p []byte) error {
		n, err := w.Write(p)
		size += int64(n)
		return bare(err)
	}
	if e.format == formatCSV {
		header := make([]string, len(e.fields))
		for i, name := range e.fields {
			header[i] = dataset.EscapeCell(name)
		}
		if err := flush(csvRow(nil, header)); err != nil {
			return size, err
		}
	}
	var record []byte
	for d, err := range e.documents(ctx) {
		if err != nil {
			return size, err
		}
		if record, err = e.appendDocument(record[:0], d); err != nil {
			return size, refusedf("%s/%s: %w", e.coll.Name(), doc.FormatID(d.ID), err)
		}
		if err := flush(record); err != nil {
			return size, err
		}
		e.docs.Add(1)
	}
	if e.docs.Load() == 0 && len(e.behindFirst) > 0 {
		err = flush(append(e.behindFirst, '\n'))
	}
	return size, err
}

// appendDocument appends a document with what ends it.
func (e *exportRun) appendDocument(dst []byte, d *client.Document) (_ []byte, err error) {
	switch e.format {
	case formatLines:
		shown := *d // Body would not say whether an ID 5 was written as 5.0
		if !e.metadata {
			shown.Version, shown.CreatedAt, shown.UpdatedAt = 0, 0, 0
		}
		dst = shown.AppendJSON(dst)
		if e.docs.Load() == 0 {
			dst = append(dst, e.behindFirst...)
		}
	case formatCSV:
		whole := doc.Form2.AppendDocument(nil, doc.Meta{ID: d.ID, Version: d.Version, Created: d.CreatedAt, Updated: d.UpdatedAt}, d.Body())
		cells := make([]string, len(e.fields))
		for i, f := range e.fields {
			v, ok := doc.Field(whole, f)
			if !ok {
				v, _ = doc.Get(whole, f)
			}
			cells[i] = cellText(v)
		}
		return csvRow(dst, cells), nil
	default:
		var whole doc.Raw
		if err := d.Decode(&whole); err != nil {
			return dst, err
		}
		id, body, err := doc.Form2.SplitMeta(whole)
		if err != nil {
			return dst, err
		}
		raw := doc.AppendForeign(nil, id, body)
		out, err := e.appendForeign(dst, raw, false)
		if errors.Is(err, doc.ErrForm) { // perhaps because of a time
			var again error
			if out, again = e.appendForeign(dst, raw, true); again == nil {
				err = nil
				e.cut++
			}
		}
		if err != nil || e.format == formatBSON {
			return out, err
		}
		dst = out
	}
	return append(dst, '\n'), nil
}

func (e *exportRun) appendForeign(dst []byte, raw doc.Raw, cutTimes bool) ([]byte, error) {
	if e.format == formatBSON {
		return bson.Append(dst, raw, bson.Options{CutTimes: cutTimes})
	}
	how := doc.Relaxed
	if e.format == formatCanonical {
		how = doc.Canonical
	}
	if cutTimes {
		how |= doc.CutTimes
	}
	return doc.AppendExtendedJSON(dst, raw, how)
}

// csvRow appends a row. Readers skip an empty line, so a single empty cell has quotes.
func csvRow(dst []byte, cells []string) []byte {
	if len(cells) == 1 && cells[0] == "" {
		return append(dst, "\"\"\n"...)
	}
	b := bytes.NewBuffer(dst)
	w := csv.NewWriter(b)
	_ = w.Write(cells) // a buffer takes everything
	w.Flush()
	return b.Bytes()
}

// cellText is a value as spreadsheets show it; arrays, maps and what only BSON
// has are JSON.
func cellText(v doc.Raw) string {
	switch v.Kind() {
	case doc.KindInvalid, doc.KindNull:
		return ""
	case doc.KindString:
		s, _ := v.Str()
		return dataset.EscapeCell(s)
	case doc.KindFloat:
		if f, _ := v.Float(); math.IsNaN(f) || math.IsInf(f, 0) {
			return strings.TrimPrefix(fmt.Sprint(f), "+")
		}
	case doc.KindInt:
		n, _ := v.Int()
		return fmt.Sprint(n)
	case doc.KindTime:
		t, _ := v.Time()
		return t.UTC().Format(time.RFC3339Nano)
	case doc.KindObjectID:
		id, _ := v.ObjectID()
		return hex.EncodeToString(id[:])
	case doc.KindDecimal:
		d, _ := v.Decimal()
		return d.String()
	case doc.KindBinary:
		if subtype, p, _ := v.Binary(); subtype == doc.SubtypeUUID && len(p) == 16 {
			return doc.UUID(p).String()
		}
	}
	return string(doc.Form2.AppendJSON(nil, v))
}
