package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
)

func (a *app) importCommand() *cli.Command {
	return &cli.Command{
		Name: "import", Category: "Collections", ArgsUsage: "[COLLECTION] [FILE...]",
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
			&cli.StringFlag{Name: "format", Usage: "`FORMAT`: " + strings.Join(importFormats, "|"), DefaultText: "detected"},
			&cli.StringFlag{Name: "encoding", Usage: "`NAME`: text encoding, such as windows-1252", DefaultText: "UTF-8 or UTF-16"},
			&cli.StringFlag{Name: "delimiter", Usage: "`CHARACTER`: cell delimiter of CSV, or tab"},
			&cli.StringFlag{Name: "sheet", Usage: "`SHEET`: name or number of the worksheet"},
			&cli.StringFlag{Name: "header", Usage: "`ROW`: number of the header row, none, or the column names: sku,name"},
			&cli.StringFlag{Name: "decimal", Usage: "`MARK`: decimal separator, . or ,"},
			&cli.StringSliceFlag{Name: "types", Usage: "`COLUMN=TYPE,...`: column types, such as zip=text"},
			&cli.IntFlag{Name: "parallel", Usage: "`N`: concurrent bulk writes", Value: importWorkers},
			outputFlag("none"),
		),
		Action: a.importAction,
	}
}

// importSummary is what `idb import -o json` prints, an object a file.
type importSummary struct {
	Collection string        `json:"collection"`
	File       string        `json:"file,omitempty"` // of several
	DryRun     bool          `json:"dryRun,omitempty"`
	Inserted   int64         `json:"inserted"`
	Replaced   int64         `json:"replaced"`
	Merged     int64         `json:"merged,omitempty"`
	Unchanged  int64         `json:"unchanged"`
	Skipped    int64         `json:"skipped,omitempty"`
	Conflicts  int64         `json:"conflicts"`
	Bad        int64         `json:"bad"`
	Omitted    int           `json:"omittedValues,omitempty"` // cells such as n/a
	Seconds    float64       `json:"seconds"`
	Fields     []surveyField `json:"fields,omitempty"` // of a dry run
}

func (m *importRun) summary(collection string, took time.Duration) importSummary {
	s := importSummary{
		Collection: collection,
		Inserted:   m.inserted.Load(), Replaced: m.replaced.Load(), Merged: m.merged.Load(), Unchanged: m.unchanged.Load(),
		Skipped: m.skipped.Load(), Conflicts: m.conflicts.Load(), Bad: m.bad.Load(),
		Seconds: float64(took.Milliseconds()) / 1000,
	}
	if m.survey != nil {
		s.DryRun, s.Fields = true, m.survey.fields
	}
	return s
}

// rows is how many documents the file had.
func (s importSummary) rows() int64 {
	return s.Inserted + s.Replaced + s.Merged + s.Unchanged + s.Skipped + s.Conflicts + s.Bad
}

func (s importSummary) String() string {
	var b strings.Builder
	b.WriteString(s.Collection)
	if s.File != "" {
		b.WriteString(", " + s.File)
	}
	would := ""
	if s.DryRun {
		would = "would be "
	}
	fmt.Fprintf(&b, ": %s %simported", plural(int(s.Inserted), "document"), would)
	for _, n := range []struct {
		n    int64
		what string
	}{
		{s.Replaced, "replaced"}, {s.Merged, "merged"}, {s.Unchanged, "unchanged"}, {s.Skipped, "skipped"},
		{s.Conflicts, "in conflict"}, {s.Bad, "rejected"},
	} {
		if n.n > 0 {
			fmt.Fprintf(&b, ", %s %s", thousands(n.n), n.what)
		}
	}
	done := s.Inserted + s.Replaced + s.Merged + s.Unchanged
	fmt.Fprintf(&b, " in %.1f s", s.Seconds)
	if s.Seconds > 0 && done > 0 {
		fmt.Fprintf(&b, " (%s/s)", thousands(int64(float64(done)/s.Seconds)))
	}
	return b.String()
}

// importJob is one file and where it goes.
type importJob struct {
	collection, path string
	skip             string // if not empty, why the file cannot be imported
}

// importJobs are the files that the words and --folder name.
func importJobs(c *cli.Context) ([]importJob, error) {
	words := c.Args().Slice()
	if folder := c.String("folder"); folder != "" {
		return folderJobs(folder, words)
	}
	const usage = "usage: idb import COLLECTION FILE..."
	switch len(words) {
	case 0:
		return nil, usagef("idb import: COLLECTION is missing (%s)", usage)
	case 1:
		return nil, usagef("idb import: FILE is missing (%s)", usage)
	}
	var jobs []importJob
	for _, path := range words[1:] {
		jobs = append(jobs, importJob{collection: words[0], path: path})
	}
	return jobs, nil
}

// importer is what the files of one command share.
type importer struct {
	*app
	importOptions
	db         *client.DB
	workers    int
	patience   time.Duration
	several    bool // files
	onConflict conflict
	dryRun     bool
	stop       bool // at the first refused row
	rejects    io.Writer
	json       bool
	wrote      bool                // some documents
	bypass     bool                // the schemas of the collections
	policies   []definition.Change // that follow all files
}

func (a *app) importAction(c *cli.Context) (err error) {
	m := importer{app: a, workers: c.Int("parallel"), dryRun: c.Bool("dry-run"), stop: c.Bool("stop-on-error"), onConflict: conflict(c.String("on-conflict"))}
	if m.workers < 1 || m.workers > 64 {
		return usagef("idb import: --parallel %d: choose 1 to 64", m.workers)
	}
	m.bypass = c.Bool("bypass-validation")
	format := c.String("output")
	m.json = format == "json"
	switch {
	case c.Bool("replace") && m.onConflict != "" && m.onConflict != conflictReplace:
		return usagef("idb import: --replace and --on-conflict %s are mutually exclusive", m.onConflict)
	case c.Bool("replace"):
		m.onConflict = conflictReplace
	case !slices.Contains([]conflict{"", conflictFail, conflictSkip, conflictReplace, conflictMerge}, m.onConflict):
		return usagef("idb import: --on-conflict %q: choose fail, skip, replace or merge", m.onConflict)
	}
	if m.patience, err = a.timeout(c, importPatience); err != nil {
		return err
	}
	for _, word := range append(c.Args().Slice(), c.String("folder")) {
		if strings.HasPrefix(word, "mongodb://") || strings.HasPrefix(word, "mongodb+srv://") { // other errors would print its password
			return usagef("idb import: a connection string must follow --from")
		}
	}
	if c.String("from") != "" {
		return a.liveImport(c, &m)
	}
	for _, flag := range []string{"check", "once", "skip-compare", "from-password-file"} {
		if c.IsSet(flag) {
			return usagef("idb import: --%s requires --from", flag)
		}
	}
	if m.importOptions, err = importOptionsOf(c); err != nil {
		return err
	}
	jobs, err := importJobs(c)
	if err != nil {
		return err
	}
	var incomplete error // of the files so far: some of it was refused
	if c.String("folder") != "" {
		if jobs, incomplete = a.importable(jobs); len(jobs) == 0 {
			return incomplete
		}
	}
	m.several = len(jobs) > 1
	if rejects, err := os.Stat(c.String("rejects")); err == nil && rejects.Mode().IsRegular() {
		for _, job := range jobs {
			if info, err := os.Stat(job.path); err == nil && os.SameFile(info, rejects) {
				return usagef("idb import: --rejects would overwrite %s, which is to be imported", job.path)
			}
		}
	}
	first, err := a.openSource(jobs[0].path, m.importOptions) // before anything else is touched
	if err != nil {
		return err
	}
	defer func() { first.close() }()
	closing, err := m.open(c)
	defer func() { err = errors.Join(err, closing()) }()
	if err != nil {
		return err
	}

	for i, job := range jobs {
		if i > 0 {
			first.close()
			if first, err = a.openSource(job.path, m.importOptions); err != nil {
				first = &source{close: func() {}}
				return err
			}
		}
		err := m.load(c.Context, job, first)
		if err != nil && (exitCode(err) != exitIncomplete || errors.Is(err, errStopped)) {
			return partly(err, m.wrote)
		}
		if err != nil && incomplete != nil {
			a.say("%s", oneLine(incomplete))
		}
		if err != nil {
			incomplete = err
		}
	}
	return cmp.Or(m.setPolicies(c.Context, jobs), incomplete)
}

// open creates the file for refused rows and connects to the cluster. closing is never nil.
func (m *importer) open(c *cli.Context) (closing func() error, err error) {
	var rejects *os.File
	name := c.String("rejects")
	closing = func() error {
		if m.db != nil {
			m.db.Close()
		}
		if rejects != nil {
			if err := rejects.Close(); err != nil {
				return fmt.Errorf("--rejects %s: %w", name, bare(err))
			}
		}
		return nil
	}
	if name != "" {
		if rejects, err = os.Create(name); err != nil {
			return closing, refusedf("--rejects %s cannot be written: %w", name, bare(err))
		}
		m.rejects = rejects
	}
	ctx, cancel := context.WithTimeout(c.Context, min(m.patience, defaultTimeout))
	defer cancel()
	m.db, err = m.dial(ctx, c)
	return closing, err
}

// load imports one file.
func (m *importer) load(ctx context.Context, job importJob, src *source) error {
	meta, err := readDumpMetadata(job.path)
	if err != nil {
		return err
	}
	if meta != nil && meta.view != nil && (isMetadata(job.path) || !hasContent(job.path)) {
		return m.loadView(ctx, job.collection, meta.view)
	}
	run := &importRun{
		documentReader: documentReader{limits: doc.Limits{MaxBytes: api.MaxDocumentBytes, Form: doc.Form2}, dialect: m.dialect, idField: m.idField},
		source:         sourceName(job.path), place: placeOf(job.path), onConflict: m.onConflict, stopOnError: m.stop, patience: m.patience, rejects: m.rejects,
	}
	if m.several {
		run.rejectFile = job.path
	}
	store := newClientStore(m.db, job.collection)
	run.store, store.bypass = store, m.bypass
	workers := m.workers
	if m.dryRun {
		dry := &dryStore{clientStore: store}
		if err := dry.checkSchema(ctx); err != nil {
			return err
		}
		run.survey, run.store = new(survey), dry
		workers = 1 // so that fields come in the order of the file
	}

	started := time.Now()
	bar := startProgress(m.Err, job.collection, src.size, func() (int64, int64) {
		return run.doneBytes.Load(), run.inserted.Load() + run.replaced.Load() + run.merged.Load() + run.unchanged.Load()
	})
	defer bar.Close()
	run.report = bar.line
	if text := takenFor(src.info); text != "" {
		bar.line("%s: %s", run.source, text)
	}
	var notBegun error
	// Creating a collection is a write like others: it waits for space.
	create := func(ctx context.Context, do func(context.Context) error) error {
		if m.dryRun {
			return nil
		}
		results, err := run.write(ctx, make([]importItem, 1), func(ctx context.Context, _ []importItem) ([]error, error) {
			return []error{do(ctx)}, nil
		})
		if notBegun = err; err == nil {
			notBegun = results[0]
		}
		return notBegun
	}
	var missing []string // parts of the definition
	lacks := func(texts ...string) {
		for _, text := range texts {
			bar.line("%s: %s", job.collection, text)
		}
		missing = append(missing, texts...)
	}
	var plan definition.Plan
	if meta != nil {
		if plan = feature.CopyRules().Plan(nil, meta.descriptor(job.collection), definition.Import); plan.Excluded != "" {
			return withCode(exitIncomplete, fmt.Errorf("%s was not imported: it is %s", job.collection, plan.Excluded))
		}
		if err := create(ctx, func(ctx context.Context) error {
			return createLike(ctx, m.db, job.collection, meta.options, nil, bar.line)
		}); err != nil {
			return err
		}
		if lacks(plan.Omitted...); len(meta.unsupported) > 0 {
			lacks(unsupportedOptionsText(meta.unsupported))
		}
		if m.dryRun {
			plan = definition.Plan{}
		}
		// Not through create: building the indexes of a large collection takes longer than a write may.
		texts, err := m.define(ctx, meta, plan.First)
		if lacks(texts...); err != nil {
			return err
		}
		m.policies = append(m.policies, plan.Last...)
	} else {
		run.begin = func(ctx context.Context, blanks []byte) error {
			return create(ctx, func(ctx context.Context) error {
				return restoreOptions(ctx, m.db, job.collection, blanks, bar.line)
			})
		}
	}
	runErr := run.run(ctx, src, workers)
	if runErr == nil {
		var texts []string
		texts, runErr = m.define(ctx, meta, plan.Then)
		lacks(texts...)
	}
	for _, note := range run.notes() {
		bar.line("%s: %s", run.source, note)
	}
	sum := run.summary(job.collection, time.Since(started))
	if src.reader != nil {
		for _, note := range src.reader.Notes() {
			bar.line("%s: %s", run.source, note)
		}
		if line := src.reader.Total(); line > 0 {
			bar.line("%s:%d: this row looks like the total of the rows above it, and was imported as a document", run.source, line)
		}
		sum.Omitted = src.reader.Omitted()
	}
	if run.wrapped != "" && sum.rows() == 1 {
		bar.line("%s: the file was imported as one document; to import the documents in its field %s, extract them first: jq '.[%q][]'", run.source, run.wrapped, run.wrapped)
	}
	bar.Close()
	m.wrote = m.wrote || !m.dryRun && sum.Inserted+sum.Replaced+sum.Merged > 0
	if notBegun != nil {
		return notBegun
	}

	if m.several {
		sum.File = job.path
	}
	if m.json {
		if err := json.NewEncoder(m.out).Encode(sum); err != nil {
			return err
		}
	} else if run.survey != nil {
		if _, err := m.out.WriteString(run.survey.table()); err != nil {
			return err
		}
	}
	m.say("%s", sum)
	switch {
	case runErr != nil && ctx.Err() != nil:
		// What was under way may have been written or not: the next run settles it.
		return withCode(exitInterrupted, errors.New("interrupted; run the same command again to resume"))
	case errors.Is(runErr, errStopped):
		return withCode(exitIncomplete, runErr)
	case errors.As(runErr, new(*cutError)):
		return fmt.Errorf("%w (the preceding records were imported; run the same command again with a complete file)", runErr)
	case runErr != nil:
		return fmt.Errorf("import of %s did not finish; run the same command again to resume: %w", run.source, runErr)
	case sum.Bad > 0 || sum.Conflicts > 0:
		return withCode(exitIncomplete, fmt.Errorf("%s: %s not imported", run.source, plural(int(sum.Bad+sum.Conflicts), "line")))
	case len(missing) > 0:
		return withCode(exitIncomplete, fmt.Errorf("%s: %s not imported", job.collection, plural(len(missing), "definition")))
	}
	return nil
}

// loadView creates a view of a dump.
func (m *importer) loadView(ctx context.Context, name string, options doc.Raw) error {
	if m.dryRun {
		m.say("%s: view would be created", name)
		return nil
	}
	create := m.db.CreateView
	if m.onConflict == conflictReplace {
		create = m.db.ReplaceView
	}
	err := create(ctx, importedView(name, options))
	if err == nil {
		m.say("%s: view created", name)
	} else if ctx.Err() == nil {
		err = withCode(exitIncomplete, fmt.Errorf("view %s was not created: %w", name, err))
	}
	return err
}
