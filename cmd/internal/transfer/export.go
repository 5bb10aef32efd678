package transfer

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

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/catalog"
)

// ExportFormats are the values of --format.
var ExportFormats = []string{FormatLines, FormatExtended, FormatCanonical, FormatCSV, FormatBSON, FormatParquet}

// The formats of an export.
const (
	FormatLines     = "jsonl"
	FormatExtended  = "extjson"
	FormatCanonical = "extjson-canonical"
	FormatCSV       = "csv"
	FormatBSON      = "bson"
	FormatParquet   = "parquet"
)

// exportEndings are the names of the files in a folder.
var exportEndings = map[string]string{FormatLines: ".ndjson", FormatExtended: ".json", FormatCanonical: ".json", FormatCSV: ".csv", FormatBSON: ".bson", FormatParquet: ".parquet"}

// ExportFolder writes the named collections and views, or all of them.
func (e *Exporter) ExportFolder(ctx context.Context, folder string, names []string) (incomplete error) {
	e.inFolder = true
	all := len(names) == 0
	listed, err := e.DB.Views(ctx)
	if err != nil && !exit.HasCode(err, api.CodeUnsupported) {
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
			incomplete = exit.With(exit.Incomplete, fmt.Errorf("the view %s was not exported: permission denied (name the collections to export only those)", v.Name))
		}
	}
	if all {
		infos, err := e.DB.Collections(ctx)
		if err != nil {
			return err
		}
		names = slices.Collect(maps.Keys(views))
		for _, info := range infos {
			if catalog.IsStored(info.Name) && outdated != nil {
				incomplete = exit.With(exit.Incomplete, fmt.Errorf("the definitions in %s were not exported: %w", info.Name, outdated))
			}
			if !info.Dropping && !catalog.IsStored(info.Name) && info.Name != LiveStates && !backup.LeftOut(info.Name) {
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
			policies, _ := e.DB.Collection(name).Policies(ctx) // the export reports an error
			if api.FindPolicy(policies, api.PolicyKeyVault) != nil {
				e.say("%s is a key vault, and is skipped (idb vault export writes its keys)", name)
				continue
			}
		}
		ending := exportEndings[e.Format]
		if view != nil {
			ending = metadataEnding
		}
		path, err := files.path(name, ending)
		if err != nil {
			return err
		}
		if other, ok := written[path]; ok {
			return exit.Refusedf("%s and %s would share the file %s: export one of them with --file", other, name, path)
		}
		written[path] = name
		if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
			return exit.Refusedf("%s cannot be created: %w", filepath.Dir(path), exit.Bare(err))
		}
		if view != nil {
			if err = writeMetadataFile(ctx, path, metadataFile{Type: "view"}, name, view, nil); err == nil {
				e.say("%s: view exported to %s", name, path)
			}
		} else {
			err = e.Export(ctx, name, path)
		}
		switch {
		case err == nil:
		case !all || !exit.HasCode(err, api.CodeCollectionNotFound):
			return err
		case e.At == 0:
			e.say("%s was dropped during the export, and is skipped", name)
		default:
			e.say("%s is skipped: %s", name, exit.OneLine(err))
		}
	}
	return errors.Join(incomplete, e.checkNames(ctx, func(name string) bool { return all || slices.Contains(names, name) }))
}

// Exporter writes collections.
type Exporter struct {
	Console
	DB       *client.DB
	Format   string
	Fields   []string // of CSV
	Metadata bool
	Read     []client.ReadOption
	At       client.Timestamp // of --at; zero: now

	inFolder bool
	answered bool // by servers, something of this export
}

// Export writes one collection to a file, or to standard output.
func (e *Exporter) Export(ctx context.Context, collection, path string) error {
	run := exportRun{Exporter: e, coll: e.DB.Collection(collection), report: e.say}
	var d api.Descriptor
	err := run.ask(ctx, func() (err error) {
		d, err = e.describe(ctx, collection, e.At)
		return err
	})
	if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) { // the scan says that better
		return err
	}
	run.ordered = d.Collection.Options.InsertionOrder()
	if e.Format == FormatLines {
		run.behindFirst = appendCopied(nil, d.Collection.Options)
	}
	hasMetadata := e.inFolder || !slices.Contains([]string{FormatLines, FormatCSV, FormatParquet}, e.Format)
	if !hasMetadata && d.Policy(api.PolicyCollation) != nil {
		e.say("%s: warning: the export omits the default collation (--folder keeps it)", collection)
	}
	if path == "" || path == "-" {
		if e.OutIsTerminal {
			run.behindFirst = nil // nothing is copied, and blanks only scroll
		}
		_, err := run.write(ctx, e.Out)
		run.sayCut()
		return err
	}
	started := time.Now()
	bar := display.StartProgress(e.Err, collection, 0, func() (int64, int64) { return 0, run.docs.Load() })
	defer bar.Close()
	run.report = bar.Line
	var size int64
	err = WriteTarget(ctx, path, func(w io.Writer) (err error) {
		size, err = run.write(ctx, w)
		return err
	})
	if err == nil && hasMetadata {
		err = run.writeMetadata(ctx, path, &d)
	}
	bar.Close()
	if err != nil {
		return err
	}
	run.sayCut()
	what := map[string]string{FormatCSV: "CSV", FormatParquet: "Parquet", FormatBSON: "BSON"}[e.Format]
	e.say("%s: %s, %s of %s, exported to %s in %.1f s", collection, display.Plural(int(run.docs.Load()), "document"), display.Bytes(uint64(size)), cmp.Or(what, "JSON"), path, time.Since(started).Seconds())
	if hasMetadata && !e.inFolder {
		return e.checkNames(ctx, func(name string) bool { return name == collection })
	}
	return nil
}

// exportRun is the export of one collection.
type exportRun struct {
	ordered bool // the collection has insertion order
	*Exporter
	coll        *client.Collection
	behindFirst []byte       // blanks with the collection's options, see copied.go
	docs        atomic.Int64 // written so far
	cut         int          // documents whose times were cut to the millisecond
	report      func(format string, args ...any)
}

// sayCut says what MongoDB's formats have no room for.
func (e *exportRun) sayCut() {
	if e.cut > 0 {
		e.say("%s: timestamps of %s were truncated to milliseconds, the precision of BSON", e.coll.Name(), display.Plural(e.cut, "document"))
	}
}

func (e *exportRun) write(ctx context.Context, w io.Writer) (size int64, err error) {
	if e.Format == FormatParquet {
		return e.writeTable(ctx, w)
	}
	flush := func(p []byte) error {
		n, err := w.Write(p)
		size += int64(n)
		return exit.Bare(err)
	}
	if e.Format == FormatCSV {
		if err := flush(CSVHeader(e.Fields)); err != nil {
			return size, err
		}
	}
	var record []byte
	for d, err := range e.documents(ctx) {
		if err != nil {
			return size, err
		}
		if record, err = e.appendDocument(record[:0], d); err != nil {
			return size, exit.Refusedf("%s/%s: %w", e.coll.Name(), doc.FormatID(d.ID), err)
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
	switch e.Format {
	case FormatLines:
		shown := *d // Body would not say whether an ID 5 was written as 5.0
		if !e.Metadata {
			shown.Version, shown.CreatedAt, shown.UpdatedAt = 0, 0, 0
		}
		dst = shown.AppendJSON(dst)
		if e.docs.Load() == 0 {
			dst = append(dst, e.behindFirst...)
		}
	case FormatCSV:
		whole := doc.Form2.AppendDocument(nil, doc.Meta{ID: d.ID, Version: d.Version, Created: d.CreatedAt, Updated: d.UpdatedAt}, d.Body())
		cells := make([]string, len(e.Fields))
		for i, f := range e.Fields {
			v, ok := doc.Field(whole, f)
			if !ok {
				v, _ = doc.Get(whole, f)
			}
			cells[i] = CellText(v)
		}
		return CSVRow(dst, cells), nil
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
		if err != nil || e.Format == FormatBSON {
			return out, err
		}
		dst = out
	}
	return append(dst, '\n'), nil
}

func (e *exportRun) appendForeign(dst []byte, raw doc.Raw, cutTimes bool) ([]byte, error) {
	if e.Format == FormatBSON {
		return bson.Append(dst, raw, bson.Options{CutTimes: cutTimes})
	}
	how := doc.Relaxed
	if e.Format == FormatCanonical {
		how = doc.Canonical
	}
	if cutTimes {
		how |= doc.CutTimes
	}
	return doc.AppendExtendedJSON(dst, raw, how)
}

// CSVHeader returns a row of field names, which are escaped like the strings of CellText.
func CSVHeader(names []string) []byte {
	cells := make([]string, len(names))
	for i, name := range names {
		cells[i] = dataset.EscapeCell(name)
	}
	return CSVRow(nil, cells)
}

// CSVRow appends a row. Readers skip an empty line, so a single empty cell has quotes.
func CSVRow(dst []byte, cells []string) []byte {
	if len(cells) == 1 && cells[0] == "" {
		return append(dst, "\"\"\n"...)
	}
	b := bytes.NewBuffer(dst)
	w := csv.NewWriter(b)
	_ = w.Write(cells) // a buffer takes everything
	w.Flush()
	return b.Bytes()
}

// CellText is a value as spreadsheets show it; arrays, maps and what only BSON
// has are JSON.
func CellText(v doc.Raw) string {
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
