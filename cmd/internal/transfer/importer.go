package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
)

// Summary is what `idb import -o json` prints, an object a file.
type Summary struct {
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
	Fields     []SurveyField `json:"fields,omitempty"` // of a dry run
	MoreFields bool          `json:"-"`                // than MaxSurveyed
}

func (m *importRun) summary(collection string, took time.Duration) Summary {
	s := Summary{
		Collection: collection,
		Inserted:   m.inserted.Load(), Replaced: m.replaced.Load(), Merged: m.merged.Load(), Unchanged: m.unchanged.Load(),
		Skipped: m.skipped.Load(), Conflicts: m.conflicts.Load(), Bad: m.bad.Load(),
		Seconds: float64(took.Milliseconds()) / 1000,
	}
	if m.survey != nil {
		s.DryRun, s.Fields, s.MoreFields = true, m.survey.fields, m.survey.more
	}
	return s
}

// stored returns how many rows are documents of the collection so far.
func (m *importRun) stored() int64 {
	return m.inserted.Load() + m.replaced.Load() + m.merged.Load() + m.unchanged.Load()
}

// rows is how many documents the file had.
func (s Summary) rows() int64 {
	return s.Inserted + s.Replaced + s.Merged + s.Unchanged + s.Skipped + s.Conflicts + s.Bad
}

func (s Summary) String() string {
	var b strings.Builder
	b.WriteString(s.Collection)
	if s.File != "" {
		b.WriteString(", " + s.File)
	}
	would := ""
	if s.DryRun {
		would = "would be "
	}
	fmt.Fprintf(&b, ": %s %simported", display.Plural(int(s.Inserted), "document"), would)
	for _, n := range []struct {
		n    int64
		what string
	}{
		{s.Replaced, "replaced"}, {s.Merged, "merged"}, {s.Unchanged, "unchanged"}, {s.Skipped, "skipped"},
		{s.Conflicts, "in conflict"}, {s.Bad, "rejected"},
	} {
		if n.n > 0 {
			fmt.Fprintf(&b, ", %s %s", display.Thousands(n.n), n.what)
		}
	}
	done := s.Inserted + s.Replaced + s.Merged + s.Unchanged
	fmt.Fprintf(&b, " in %.1f s", s.Seconds)
	if s.Seconds > 0 && done > 0 {
		fmt.Fprintf(&b, " (%s/s)", display.Thousands(int64(float64(done)/s.Seconds)))
	}
	return b.String()
}

// importJob is one file and where it goes.
type importJob struct {
	collection, path string
	skip             string // if not empty, why the file cannot be imported
}

// Importer runs one import.
type Importer struct {
	Console
	FileOptions
	Connect    func(context.Context) (*client.DB, error)
	Summarize  func(*Summary) error // is called after each file
	Workers    int
	Timeout    time.Duration
	OnConflict Conflict
	DryRun     bool
	Stop       bool   // at the first rejected row
	Bypass     bool   // the schemas of the collections
	Rejects    string // the file for rejected rows; empty: none

	db       *client.DB
	several  bool // files
	rejects  io.Writer
	wrote    bool                // some documents
	policies []definition.Change // that follow all files

	referenced  definition.Referenced // by the files
	unprotected definition.Referenced // by references that could not be added
	postponed   []postponedIndex
}

// Files imports files into one collection.
func (m *Importer) Files(ctx context.Context, collection string, paths []string) error {
	var jobs []importJob
	for _, path := range paths {
		jobs = append(jobs, importJob{collection: collection, path: path})
	}
	return m.run(ctx, jobs, nil)
}

// Folder imports the named collections of a folder, or all of them.
func (m *Importer) Folder(ctx context.Context, folder string, names []string) error {
	jobs, err := folderJobs(folder, names)
	if err != nil {
		return err
	}
	jobs, incomplete := m.importable(jobs)
	if len(jobs) == 0 {
		return incomplete
	}
	return m.run(ctx, jobs, incomplete)
}

// run imports files. incomplete is the error of those that were skipped.
func (m *Importer) run(ctx context.Context, jobs []importJob, incomplete error) (err error) {
	m.several = len(jobs) > 1
	m.referenced, m.unprotected = referencedBy(jobs), definition.Referenced{}
	if rejects, err := os.Stat(m.Rejects); err == nil && rejects.Mode().IsRegular() {
		for _, job := range jobs {
			if info, err := os.Stat(job.path); err == nil && os.SameFile(info, rejects) {
				return exit.Usagef("idb import: --rejects would overwrite %s, which is to be imported", job.path)
			}
		}
	}
	first, err := m.openSource(jobs[0].path, m.FileOptions) // before anything else is touched
	if err != nil {
		return err
	}
	defer func() { first.close() }()
	closing, err := m.open(ctx)
	defer func() { err = errors.Join(err, closing()) }()
	if err != nil {
		return err
	}

	for i, job := range jobs {
		if i > 0 {
			first.close()
			if first, err = m.openSource(job.path, m.FileOptions); err != nil {
				first = &source{close: func() {}}
				return err
			}
		}
		err := m.load(ctx, job, first)
		if err != nil && (exit.Code(err) != exit.Incomplete || errors.Is(err, errStopped)) {
			return exit.Partly(err, m.wrote)
		}
		if err != nil && incomplete != nil {
			m.say("%s", exit.OneLine(incomplete))
		}
		if err != nil {
			incomplete = err
		}
	}
	return cmp.Or(m.setPolicies(ctx, jobs), incomplete)
}

// open creates the file for refused rows and connects to the cluster. closing is never nil.
func (m *Importer) open(ctx context.Context) (closing func() error, err error) {
	var rejects *os.File
	name := m.Rejects
	closing = func() error {
		if m.db != nil {
			m.db.Close()
		}
		if rejects != nil {
			if err := rejects.Close(); err != nil {
				return fmt.Errorf("--rejects %s: %w", name, exit.Bare(err))
			}
		}
		return nil
	}
	if name != "" {
		if rejects, err = os.Create(name); err != nil {
			return closing, exit.Refusedf("--rejects %s cannot be written: %w", name, exit.Bare(err))
		}
		m.rejects = display.Filter(rejects)
	}
	m.db, err = m.Connect(ctx)
	return closing, err
}

// load imports one file.
func (m *Importer) load(ctx context.Context, job importJob, src *source) error {
	meta, err := readDumpMetadata(job.path)
	if err != nil {
		return err
	}
	if meta != nil && meta.view != nil && (isMetadata(job.path) || !hasContent(job.path)) {
		return m.loadView(ctx, job.collection, meta.view)
	}
	run := &importRun{
		documentReader: documentReader{limits: storedLimits, dialect: m.Dialect, idField: m.IDField},
		source:         sourceName(job.path), place: placeOf(job.path), onConflict: m.OnConflict, stopOnError: m.Stop, timeout: m.Timeout, rejects: m.rejects,
	}
	if m.several {
		run.rejectFile = job.path
	}
	store := newClientStore(m.db, job.collection)
	run.store, store.bypass = store, m.Bypass
	workers := m.Workers
	if m.DryRun {
		dry := &dryStore{clientStore: store}
		if err := dry.checkSchema(ctx); err != nil {
			return err
		}
		run.survey, run.store = new(survey), dry
		workers = 1 // so that fields come in the order of the file
	}

	started := time.Now()
	bar := display.StartProgress(m.Err, job.collection, src.size, func() (int64, int64) {
		return run.doneBytes.Load(), run.stored()
	})
	defer bar.Close()
	run.report = bar.Line
	if text := takenFor(src.info); text != "" {
		bar.Line("%s: %s", run.source, text)
	}
	for _, option := range src.info.Ignored {
		bar.Line("%s: warning: --%s has no effect on this file (%s)", run.source, option, src.info)
	}
	var notBegun error
	// Creating a collection is a write like others: it waits for space.
	create := func(ctx context.Context, do func(context.Context) error) error {
		if m.DryRun {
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
			bar.Line("%s: %s", job.collection, text)
		}
		missing = append(missing, texts...)
	}
	var plan definition.Plan
	if meta != nil {
		want := meta.descriptor(job.collection)
		if plan = feature.CopyRules().Plan(nil, want, definition.Import); plan.Excluded != "" {
			return exit.With(exit.Incomplete, fmt.Errorf("%s was not imported: it is %s", job.collection, plan.Excluded))
		}
		if err := create(ctx, func(ctx context.Context) error {
			return createLike(ctx, m.db, job.collection, meta.options, nil, bar.Line)
		}); err != nil {
			return err
		}
		if lacks(plan.Omitted...); len(meta.unsupported) > 0 {
			lacks(unsupportedOptionsText(meta.unsupported))
		}
		if want.Policy(api.PolicyCollation) != nil {
			inFile := func(x *api.IndexInfo) bool { return definition.IndexNamed(want, x.Spec.Name) != nil }
			warnOfByteIndexes(ctx, m.db.Collection(job.collection), inFile, bar.Line)
		}
		if m.DryRun {
			plan = definition.Plan{}
		}
		// Not through create: building the indexes of a large collection takes longer than a write may.
		texts, err := m.define(ctx, meta, plan.First)
		if lacks(texts...); err != nil {
			return err
		}
	} else {
		run.begin = func(ctx context.Context, blanks []byte) error {
			return create(ctx, func(ctx context.Context) error {
				return restoreOptions(ctx, m.db, job.collection, blanks, bar.Line)
			})
		}
	}
	runErr := run.run(ctx, src, workers)
	if runErr == nil {
		var texts []string
		texts, runErr = m.define(ctx, meta, plan.Then)
		lacks(texts...)
	}
	if ctx.Err() == nil {
		texts, err := m.queuePolicies(ctx, meta, plan.Last, run.stored())
		lacks(texts...)
		runErr = cmp.Or(runErr, err)
	}
	for _, note := range run.notes() {
		bar.Line("%s: %s", run.source, note)
	}
	sum := run.summary(job.collection, time.Since(started))
	if src.reader != nil {
		for _, note := range src.reader.Notes() {
			bar.Line("%s: %s", run.source, note)
		}
		if line := src.reader.Total(); line > 0 {
			bar.Line("%s:%d: this row looks like the total of the rows above it, and was imported as a document", run.source, line)
		}
		sum.Omitted = src.reader.Omitted()
	}
	if run.wrapped != "" && sum.rows() == 1 {
		bar.Line("%s: the file was imported as one document; to import the documents in its field %s, extract them first: jq '.[%q][]'", run.source, run.wrapped, run.wrapped)
	}
	bar.Close()
	m.wrote = m.wrote || !m.DryRun && sum.Inserted+sum.Replaced+sum.Merged > 0
	if notBegun != nil {
		return notBegun
	}

	if m.several {
		sum.File = job.path
	}
	if err := m.Summarize(&sum); err != nil {
		return err
	}
	m.say("%s", sum)
	switch {
	case runErr != nil && ctx.Err() != nil:
		m.say("%s: the documents that were in flight are not counted, and may have been stored", job.collection)
		return exit.With(exit.Interrupted, errors.New("interrupted; run the same command again to resume"))
	case errors.Is(runErr, errStopped):
		return exit.With(exit.Incomplete, runErr)
	case errors.As(runErr, new(*cutError)) && m.DryRun:
		return runErr
	case errors.As(runErr, new(*cutError)):
		return fmt.Errorf("%w (the preceding records were imported; run the same command again with a complete file)", runErr)
	case runErr != nil:
		return fmt.Errorf("import of %s did not finish; run the same command again to resume: %w", run.source, runErr)
	case sum.Bad > 0 || sum.Conflicts > 0:
		return exit.With(exit.Incomplete, fmt.Errorf("%s: %s not imported", run.source, display.Plural(int(sum.Bad+sum.Conflicts), "line")))
	case len(missing) > 0:
		return exit.With(exit.Incomplete, fmt.Errorf("%s: %s not imported", job.collection, display.Plural(len(missing), "definition")))
	}
	return nil
}

// loadView creates a view of a dump.
func (m *Importer) loadView(ctx context.Context, name string, options doc.Raw) error {
	if m.DryRun {
		m.say("%s: view would be created", name)
		return nil
	}
	create := m.db.CreateView
	if m.OnConflict == ConflictReplace {
		create = m.db.ReplaceView
	}
	err := create(ctx, importedView(name, options))
	if err == nil {
		m.say("%s: view created", name)
	} else if ctx.Err() == nil {
		err = exit.With(exit.Incomplete, fmt.Errorf("view %s was not created: %w", name, err))
	}
	return err
}
