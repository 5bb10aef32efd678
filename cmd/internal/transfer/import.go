package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

const (
	// A bulk write is spread over the shard groups, and each group's part
	// becomes about one log entry, which holds 256 documents or 512 KiB.
	importBatchDocs  = 2000
	importBatchBytes = 4 << 20
	DefaultTimeout   = time.Minute // for one bulk write, retries included
	DefaultWorkers   = 4
	shownBadLines    = 50 // on the screen; the rest are counted, and in --rejects
	firstLook        = 32 // stored documents that a worker asks for at first: each may have 16 MiB
)

// importItem is one document of the input.
type importItem struct {
	line int
	id   string
	made bool // the ID: the input has none
	body doc.Raw
}

// errUnchanged is the answer to a merge that would change nothing.
var errUnchanged = errors.New("unchanged")

// importStore is what import needs of a collection. The slices answered are
// as long as the items; the error beside them is one that ends the import.
type importStore interface {
	// insert writes what is absent. A nil error is written; an error with
	// CodeAlreadyExists is there already.
	insert(ctx context.Context, items []importItem) ([]error, error)
	// put creates or replaces.
	put(ctx context.Context, items []importItem) ([]error, error)
	// merge writes the items' fields into the stored documents. The error of one
	// that has them already is errUnchanged.
	merge(ctx context.Context, items []importItem) ([]error, error)
	// read answers the stored bodies, nil where there is none.
	read(ctx context.Context, items []importItem) ([]doc.Raw, error)
}

// importRun is one import.
//
// Invariant: every line of the input ends in exactly one of the counts, unless
// the run was stopped.
type importRun struct {
	documentReader
	store       importStore
	source      string // for messages: the file's name
	place       string // see placeOf
	onConflict  Conflict
	stopOnError bool
	timeout     time.Duration                    // for one request, and for writes that wait for space
	report      func(format string, args ...any) // a line for eyes
	rejects     io.Writer                        // if not nil, gets every refused line
	rejectFile  string                           // named there, where there are several
	// begin, if not nil, gets the blanks behind the first document before anything
	// is written.
	begin  func(ctx context.Context, blanks []byte) error
	survey *survey // if not nil, learns what the documents have

	firstLine int    // that has a document; known before any is written
	wrapped   string // see wrapped, of the first document

	// Counts of documents, and how far the source is done.
	inserted, replaced, merged, unchanged, skipped, conflicts, bad atomic.Int64
	doneBytes                                                      atomic.Int64

	flow flow

	mu    sync.Mutex
	shown int // refused lines on the screen
}

// Conflict is what becomes of a document whose ID is taken by other content.
type Conflict string

// The values of --on-conflict.
const (
	ConflictFail    Conflict = "fail"    // it is refused; also the zero value
	ConflictSkip    Conflict = "skip"    // it is left out
	ConflictReplace Conflict = "replace" // it takes the other's place
	ConflictMerge   Conflict = "merge"   // its fields are written into the other
)

// errStopped ends a run after a refused line with --stop-on-error.
var errStopped = errors.New("stopped at the first rejected line (--stop-on-error)")

// run reads all of r with some workers. It answers an error that ended it
// early; refused lines are counted, not answered.
func (m *importRun) run(caller context.Context, r blockSource, workers int) error {
	all, ctx := errgroup.WithContext(caller)
	blocks := make(chan block, workers)
	work := func() error {
		w := importWorker{importRun: m}
		for b := range blocks {
			if ctx.Err() != nil {
				break
			}
			if err := w.block(ctx, b); err != nil {
				return err
			}
		}
		if ctx.Err() != nil {
			return nil
		}
		return w.flush(ctx)
	}

	var last block
	var cut, notStarted error
	for ctx.Err() == nil {
		b, err := r.next()
		if err == io.EOF {
			break
		}
		if err != nil {
			cut = &cutError{source: m.source, line: last.end(), err: exit.Bare(err)} // what was read before is loaded
			break
		}
		if last.line == 0 {
			notStarted = m.start(ctx, b)
			if notStarted != nil {
				break
			}
			if m.keepsOrder(ctx) { // start has created the collection
				workers = 1
			}
			for range max(workers, 1) {
				all.Go(work)
			}
		}
		last = b
		select {
		case blocks <- b:
		case <-ctx.Done():
		}
	}
	close(blocks)
	err := all.Wait()
	return cmp.Or(notStarted, err, caller.Err(), cut)
}

// cutError is a file that cannot be read to its end.
type cutError struct {
	source string
	line   int // the last one that was read
	err    error
}

func (e *cutError) Error() string {
	text := e.err.Error()
	for _, place := range []string{"line ", "after line ", "document ", "no BSON document "} {
		if strings.HasPrefix(text, place) {
			return fmt.Sprintf("%s: %s", e.source, text)
		}
	}
	return fmt.Sprintf("%s: after line %d: %s", e.source, e.line, text)
}

func (e *cutError) Unwrap() error { return e.err }

// errEnough ends a look at the first records.
var errEnough = errors.New("enough")

// start sees the first block before anything is written.
func (m *importRun) start(ctx context.Context, b block) error {
	var blanks []byte
	_ = b.each(func(r record) error {
		if m.firstLine > 0 {
			m.wrapped = "" // by a document that is not alone
			return errEnough
		}
		blanks, m.firstLine = r.blanks, r.line
		if raw, err := m.value(r); r.err == nil && err == nil {
			m.wrapped = wrapped(raw)
		}
		return nil
	})
	if m.begin != nil {
		if err := m.begin(ctx, blanks); err != nil {
			return err
		}
	}
	return m.identify(ctx, b)
}

// identify gives documents without an ID one that no other file's have, see
// documentReader.file. It leaves the file alone if a released idb has begun to
// import it: then its first documents are there under the IDs of those.
func (m *importRun) identify(ctx context.Context, b block) error {
	const looked = 100
	var items []importItem
	var start []byte
	_ = b.each(func(r record) error {
		if start == nil {
			start = slices.Concat(r.json, r.bson, r.value)
		}
		if item, err := m.document(r); err == nil && item.made {
			items = append(items, item)
		}
		if len(items) == looked {
			return errEnough
		}
		return nil
	})
	if len(items) > 0 {
		stored, err := m.read(ctx, items)
		if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
			return err
		}
		known := err == nil
		for i, body := range stored {
			known = known && items[i].same(body)
		}
		if known {
			return nil
		}
	}
	m.file = fileMark(m.place, start)
	return nil
}

// refuse counts a line that cannot be stored, and says so.
func (m *importRun) refuse(count *atomic.Int64, line int, text []byte, err error) error {
	count.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.shown++; {
	case m.shown <= shownBadLines && line == 0:
		m.report("%s: %s", m.source, exit.OneLine(err))
	case m.shown <= shownBadLines:
		m.report("%s:%d: %s", m.source, line, exit.OneLine(err))
	case m.shown == shownBadLines+1:
		m.report("%s: further rejected records are counted but not shown (--rejects FILE writes them all)", m.source)
	}
	if m.rejects != nil {
		fields := map[string]any{"line": line, "error": exit.OneLine(err), "text": string(text)}
		if m.rejectFile != "" {
			fields["file"] = m.rejectFile
		}
		r, _ := json.Marshal(fields)
		if _, err := m.rejects.Write(append(r, '\n')); err != nil {
			return fmt.Errorf("--rejects: %w", exit.Bare(err))
		}
	}
	if m.stopOnError {
		return errStopped
	}
	return nil
}

// importWorker turns lines into bulk writes. It belongs to one goroutine.
type importWorker struct {
	*importRun
	batch []importItem
	size  int
	// readFirst: most of the last batch was there already, so ask before writing.
	readFirst bool
	// fits is how many stored documents have about importBatchBytes, as far as was seen. They may be much larger
	// than the lines.
	fits int
	// onReject, if not nil, handles the items that the cluster rejects.
	onReject func(importItem, error) error
}

func (w *importWorker) block(ctx context.Context, b block) error {
	err := b.each(func(r record) error {
		if r.line > w.firstLine && len(r.blanks) >= 8*copiedOverhead {
			w.strayOptions(r.line, r.blanks)
		}
		if len(r.json)+len(r.bson)+len(r.value) == 0 && r.err == nil {
			return nil
		}
		item, err := w.document(r)
		if err != nil {
			return w.refuse(&w.bad, r.line, r.text(), err)
		}
		if w.survey != nil {
			w.survey.add(item)
		}
		return w.add(ctx, item)
	})
	if err == nil || b.long {
		w.advance(b.done)
	}
	return err
}

// strayOptions says that the options of a collection were found where import does
// not look for them: the file was sorted, or several exports were put together.
func (w *importWorker) strayOptions(line int, text []byte) {
	o, found, err := parseCopied(text)
	if !found || err != nil {
		return
	}
	w.report("%s:%d: collection options (%s) were not applied: they do not follow the first document", w.source, line, optionsText(o))
}

// advance moves the progress forward; blocks end in any order.
func (w *importWorker) advance(to int64) {
	for {
		at := w.doneBytes.Load()
		if at >= to || w.doneBytes.CompareAndSwap(at, to) {
			return
		}
	}
}

func (w *importWorker) add(ctx context.Context, item importItem) error {
	if len(w.batch) > 0 && w.size+len(item.body) > importBatchBytes {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	w.batch = append(w.batch, item)
	w.size += len(item.body)
	if len(w.batch) == importBatchDocs {
		return w.flush(ctx)
	}
	return nil
}

// flush writes the batch. A bulk write has no order, so a line whose ID another one
// before it has comes in a write of its own, behind that one's. Where what is there
// stays, one such write is enough: the first line has decided.
func (w *importWorker) flush(ctx context.Context) error {
	batch := w.batch
	w.batch, w.size = w.batch[:0], 0
	overwrites := w.onConflict == ConflictReplace || w.onConflict == ConflictMerge
	for first := true; len(batch) > 0; first = false {
		once, later := batch, []importItem(nil)
		if first || overwrites {
			once, later = apart(batch)
		}
		if err := w.settle(ctx, once); err != nil {
			return err
		}
		batch = later
	}
	return nil
}

// apart takes out the items whose ID one before them has.
func apart(items []importItem) (once, later []importItem) {
	seen := make(map[string]bool, len(items))
	for i, item := range items {
		switch {
		case seen[item.id]:
			if later == nil {
				once = slices.Clone(items[:i])
			}
			later = append(later, item)
		case later != nil:
			once = append(once, item)
		}
		seen[item.id] = true
	}
	if later == nil {
		return items, nil
	}
	return once, later
}

// settle writes a batch and gives every item of it its count.
func (w *importWorker) settle(ctx context.Context, batch []importItem) error {
	var there []importItem // exist, to be compared
	absent := batch
	total := len(batch)
	if w.readFirst {
		missing, differ, err := w.compare(ctx, batch)
		if err != nil {
			return err
		}
		absent = missing
		w.readFirst = 2*(total-len(absent)) >= total
		if err := w.settleDiffering(ctx, differ); err != nil {
			return err
		}
	}
	if len(absent) > 0 {
		results, err := w.write(ctx, absent, w.store.insert)
		if err != nil {
			return err
		}
		for i, err := range results {
			switch {
			case err == nil:
				w.inserted.Add(1)
			case err == errUnchanged:
				w.unchanged.Add(1)
			case exit.HasCode(err, api.CodeAlreadyExists):
				there = append(there, absent[i])
			default:
				if err := w.settleError(absent[i], err); err != nil {
					return err
				}
			}
		}
	}
	if len(there) == 0 {
		return nil
	}
	if 2*len(there) >= total {
		w.readFirst = true
	}
	missing, differ, err := w.compare(ctx, there)
	if err != nil {
		return err
	}
	return w.settleDiffering(ctx, append(differ, missing...)) // some were deleted since
}

// compare counts the items that are stored as they are, and gives those that are not stored, and those that are with
// other content.
func (w *importWorker) compare(ctx context.Context, items []importItem) (absent, differ []importItem, err error) {
	for len(items) > 0 {
		part := items[:min(cmp.Or(w.fits, firstLook), len(items))]
		items = items[len(part):]
		stored, err := w.read(ctx, part)
		if err != nil {
			return nil, nil, err
		}
		found, size := 0, 0
		for i, item := range part {
			if stored[i] == nil {
				absent = append(absent, item)
				continue
			}
			if item.same(stored[i]) {
				w.unchanged.Add(1)
			} else {
				differ = append(differ, item)
			}
			found, size = found+1, size+len(stored[i])
		}
		if found > 0 {
			w.fits = min(max(found*importBatchBytes/max(size, 1), 1), importBatchDocs)
		}
	}
	return absent, differ, nil
}

// read asks for what is stored, within the run's timeout.
func (m *importRun) read(ctx context.Context, items []importItem) ([]doc.Raw, error) {
	ctx, cancel := context.WithTimeout(ctx, m.timeout)
	defer cancel()
	return m.store.read(ctx, items)
}

// settleDiffering deals with documents whose ID is taken by other content.
func (w *importWorker) settleDiffering(ctx context.Context, items []importItem) error {
	if len(items) == 0 {
		return nil
	}
	do, count := w.store.put, &w.replaced
	switch w.onConflict {
	case ConflictSkip:
		w.skipped.Add(int64(len(items)))
		return nil
	case ConflictReplace:
	case ConflictMerge:
		do, count = w.store.merge, &w.merged
	default:
		for _, item := range items {
			err := fmt.Errorf("%s exists with other content (--replace overwrites it)", doc.FormatID(item.id))
			if err := w.refuse(&w.conflicts, item.line, w.itemText(item), err); err != nil {
				return err
			}
		}
		return nil
	}
	part := len(items)
	if w.onConflict == ConflictMerge { // which reads them once more
		part = cmp.Or(w.fits, firstLook)
	}
	for items := range slices.Chunk(items, part) {
		results, err := w.write(ctx, items, do)
		if err != nil {
			return err
		}
		for i, err := range results {
			if err == nil {
				count.Add(1)
			} else if err == errUnchanged {
				w.unchanged.Add(1)
			} else if err := w.settleError(items[i], err); err != nil {
				return err
			}
		}
	}
	return nil
}

// settleError tells an item that is at fault, which is counted, from a cluster
// that is, which ends the run.
func (w *importWorker) settleError(item importItem, err error) error {
	switch exit.Code(err) {
	case exit.Refused, exit.Conflict, exit.Limit:
		if exit.HasCode(err, api.CodeBadCollection) || exit.HasCode(err, api.CodeQuotaExceeded) {
			break
		}
		if w.onReject != nil {
			return w.onReject(item, err)
		}
		return w.refuse(&w.bad, item.line, w.itemText(item), err)
	}
	return err
}
