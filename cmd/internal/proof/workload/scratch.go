package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// scratch is what all workloads have: a name, collections, a recorder, and the
// answers that nothing explains.
type scratch struct {
	name        string
	o           Options
	collections map[string]client.CollectionOptions // by full name
	recorder    *history.Recorder
	alike       bool // all documents that do writes have one value in the field "all"

	mu   sync.Mutex
	odd  []history.Anomaly // guarded by mu
	odds int               // guarded by mu; how many there were
}

func newScratch(name string, o Options, collections ...string) *scratch {
	s := &scratch{name: name, o: o, recorder: history.NewRecorderAt(o.Start), collections: map[string]client.CollectionOptions{}}
	for _, c := range collections {
		// Nothing is collected, so that the judge sees every version.
		s.collections[s.full(c)] = client.CollectionOptions{RetentionSeconds: o.retention()}
	}
	return s
}

// full is the name of one of the workload's collections in the database.
func (s *scratch) full(collection string) string {
	if collection == "" {
		return s.o.Prefix + "-" + s.name
	}
	return s.o.Prefix + "-" + s.name + "-" + collection
}

func (s *scratch) Name() string { return s.name }

func (s *scratch) Recorder() *history.Recorder { return s.recorder }

func (s *scratch) Setup(ctx context.Context, db *client.DB) error {
	for name, o := range s.collections {
		if _, err := db.CreateCollection(ctx, name, o); err != nil {
			return fmt.Errorf("workload %s: %w", s.name, err)
		}
	}
	return nil
}

func (s *scratch) Cleanup(ctx context.Context, db *client.DB) error {
	err := errors.Join(dropSelected(ctx, db, s.owns), Purge(ctx, db, s.owns))
	if err != nil {
		return fmt.Errorf("workload %s: %w", s.name, err)
	}
	return nil
}

// owns reports whether a collection belongs to the workload.
func (s *scratch) owns(name string) bool {
	return name == s.full("") || strings.HasPrefix(name, s.full("")+"-")
}

// dropSelected drops the collections whose names are selected.
func dropSelected(ctx context.Context, db *client.DB, selected func(name string) bool) error {
	list, err := db.Collections(ctx)
	for _, c := range list {
		if !selected(c.Name) {
			continue
		}
		failure := db.DropCollection(ctx, c.Name)
		if !errors.Is(failure, client.ErrCollectionNotFound) {
			err = errors.Join(err, failure)
		}
	}
	return err
}

// Purge frees the space of the dropped collections whose names are selected.
func Purge(ctx context.Context, db *client.DB, selected func(name string) bool) error {
	dropped, err := db.DroppedCollections(ctx)
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodeUnsupported {
		return nil // an older server retains none
	}
	for _, c := range dropped {
		if !selected(c.Name) {
			continue
		}
		if failure := db.PurgeCollection(ctx, c.Name, c.ID); !errors.Is(failure, client.ErrCollectionNotFound) {
			err = errors.Join(err, failure)
		}
	}
	return err
}

// report notes an answer that should never come, whatever the faults.
func (s *scratch) report(format string, args ...any) {
	s.anomaly("unexpected answer", format, args...)
}

// anomaly notes what a client found wrong on its own.
func (s *scratch) anomaly(name, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.odds++; len(s.odd) < 10 {
		s.odd = append(s.odd, history.Anomaly{Name: name, Text: fmt.Sprintf(format, args...)})
	}
}

// answers judges what clients found odd as they went.
func (s *scratch) answers() history.Verdict {
	s.mu.Lock()
	defer s.mu.Unlock()
	return history.Verdict{
		Checker: "answers", Judged: fmt.Sprintf("%d that nothing explains", s.odds), Anomalies: s.odd,
	}
}

// body is a document of a workload. Price is in those whose ID is no string: with it
// they are documents of doc.Form2 whatever their order.
type body struct {
	Value string       `idb:"v"`
	Count int64        `idb:"n"`
	Price *doc.Decimal `idb:"_price,omitempty"`
	All   int          `idb:"all,omitempty"`
}

var price, _ = doc.ParseDecimal("1.10")

// bodyOf is the document that Put and Insert write.
func bodyOf(in history.Input) body {
	b := body{Value: in.Value}
	if doc.IsTypedID(idOf(in.Key)) {
		b.Price = &price
	}
	return b
}

// idOf is the ID of a document that the history calls by what people write.
func idOf(key string) string {
	id, err := doc.ParseID(key)
	if err != nil {
		panic("workload: " + err.Error())
	}
	return id
}

func idsOfKeys(keys []string) []string {
	ids := make([]string, len(keys))
	for i, key := range keys {
		ids[i] = idOf(key)
	}
	return ids
}

// change is the update that Add and AddOrCreate ask for.
func change(in history.Input) client.Update {
	return client.Set("v", in.Value).Inc("n", in.Add)
}

// conditions are an operation's conditions as options.
func conditions(in history.Input) []client.WriteOption {
	var options []client.WriteOption
	if in.IfVersion != 0 {
		options = append(options, client.IfVersion(in.IfVersion))
	}
	if in.IfAbsent {
		options = append(options, client.IfAbsent())
	}
	if in.IfPresent {
		options = append(options, client.IfPresent())
	}
	return options
}

// do asks the database and puts its answer into the history's words.
func (s *scratch) do(ctx context.Context, c *client.Collection, in history.Input, options ...client.WriteOption) history.Output {
	var r client.Result
	var err error
	options = append(options, conditions(in)...)
	whole, update := bodyOf(in), change(in)
	if s.alike {
		whole.All, update = 1, update.Set("all", 1)
	}
	switch in.Verb {
	case history.Get:
		var at []client.ReadOption
		if in.AtVersion != 0 {
			at = append(at, client.AtVersion(in.AtVersion))
		}
		if in.AtTime != 0 {
			at = append(at, client.AtTimestamp(client.Timestamp(in.AtTime)))
		}
		doc, err := c.Get(ctx, idOf(in.Key), at...)
		if err != nil {
			return s.refusal(in, err)
		}
		return s.read(in.Key, doc)
	case history.Put:
		r, err = c.Put(ctx, idOf(in.Key), whole, options...)
	case history.Insert:
		r, err = c.Insert(ctx, idOf(in.Key), whole, options...)
	case history.Add:
		r, err = c.Update(ctx, idOf(in.Key), update, append(options, client.ReturnDoc())...)
	case history.AddOrCreate:
		r, err = c.Upsert(ctx, idOf(in.Key), update, append(options, client.ReturnDoc())...)
	case history.Delete:
		r, err = c.Delete(ctx, idOf(in.Key), options...)
	case history.Restore:
		r, err = c.Restore(ctx, idOf(in.Key), in.AtVersion, append(options, client.ReturnDoc())...)
	default:
		panic("workload: no way to ask for " + in.Verb.String())
	}
	return s.wrote(in, r, err)
}

// wrote is what a write was told.
func (s *scratch) wrote(in history.Input, r client.Result, err error) history.Output {
	if err != nil {
		return s.refusal(in, err)
	}
	out := history.Output{Outcome: history.Done, Version: r.Version, Time: uint64(r.Timestamp)}
	if r.Doc != nil {
		b, err := decode(r.Doc)
		if err != nil {
			s.report("%s %s: the returned document: %v", in.Verb, in.Key, err)
			return out
		}
		out.Document, out.Value, out.Count = true, b.Value, b.Count
	}
	return out
}

// read is what a reader was told of a document.
func (s *scratch) read(key string, doc *client.Document) history.Output {
	b, err := decode(doc)
	if err != nil {
		s.report("get %s: %v", key, err)
		return history.Output{Outcome: history.Unknown, Reason: err.Error()}
	}
	if doc.ID != idOf(key) {
		s.report("get %s: the answer is document %q", key, doc.ID)
	}
	return history.Output{
		Outcome: history.Done, Version: doc.Version, Time: uint64(doc.UpdatedAt),
		Document: true, Value: b.Value, Count: b.Count,
	}
}

func decode(d *client.Document) (body, error) {
	var b body
	err := d.Decode(&b)
	if err == nil && b.Price != nil && *b.Price != price {
		err = fmt.Errorf("_price is %v, and was never but %v", b.Price, price)
	}
	return b, err
}

// refusal puts an error into the history's words. What the client calls a
// refusal is held against it: a refused operation must leave no trace.
func (s *scratch) refusal(in history.Input, err error) history.Output {
	out := history.Output{Outcome: history.Unknown, Reason: err.Error()}
	var e *client.Error
	if !errors.As(err, &e) {
		s.report("%s %s: %v", in.Verb, in.Key, err)
		return out
	}
	switch {
	case e.Code == api.CodeNotFound:
		out.Outcome = history.Missing
	case e.Code == api.CodeVersionNotFound && in.Past():
		out.Outcome = history.Missing
	case e.Code == api.CodeVersionConflict:
		out.Outcome, out.Version = history.Conflict, e.Version
	case e.Code == api.CodeAlreadyExists:
		out.Outcome, out.Version = history.Exists, e.Version
	default:
		out.Outcome = s.outcome(in.Verb.String()+" "+in.Key, err)
	}
	return out
}

// outcome is what an error says when it says nothing of a document.
func (s *scratch) outcome(what string, err error) history.Outcome {
	var e *client.Error
	if !errors.As(err, &e) {
		s.report("%s: %v", what, err)
		return history.Unknown
	}
	switch {
	case e.Code.Unknown():
		return history.Unknown
	case e.Code.Retryable(), e.Code == api.CodeNotAttempted,
		e.Code == api.CodeDiskFull, e.Code == api.CodeTooManyConns, e.Code == api.CodeTooManyRequests:
		return history.Refused
	}
	if !slices.Contains(s.o.Tolerate, e.Code) {
		// No fault of the run explains any other answer.
		s.report("%s: %v (code %d)", what, err, e.Code)
	}
	if e.Code < 600 {
		return history.Refused
	}
	return history.Unknown
}

// asked is Done for every outcome that is an answer.
func asked(o history.Outcome) history.Outcome {
	if o == history.Refused || o == history.Unknown {
		return o
	}
	return history.Done
}

// slots are places for shared documents: which document is in one changes with
// use, so that no document has more operations than a judge can search.
type slots struct {
	per     int64
	uses    []atomic.Int64
	strings bool // IDs of no other kind

	mu   sync.Mutex
	keys []string // guarded by mu; every document that was used
}

func newSlots(o Options) *slots {
	return &slots{per: int64(o.PerDocument), uses: make([]atomic.Int64, o.Documents), strings: o.Released}
}

// key is the document in a slot: a new one after enough uses. The IDs of some are
// numbers and maps.
func (s *slots) key(i int) string {
	use := s.uses[i].Add(1) - 1
	kind := i % 3
	if s.strings {
		kind = 0
	}
	key := fmt.Sprintf([...]string{"d%d-%d", ":%d%06d", `:{"d":%d,"n":%d}`}[kind], i, use/s.per)
	if use%s.per == 0 {
		s.mu.Lock()
		s.keys = append(s.keys, key)
		s.mu.Unlock()
	}
	return key
}

// used are the documents so far, sorted.
func (s *slots) used() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(s.keys))
}

// lastReads reads documents once more, as a client of its own.
func (s *scratch) lastReads(ctx context.Context, c *client.Collection, keys []string) error {
	for _, key := range keys {
		in := history.Input{Key: key, Verb: history.Get}
		p := s.recorder.Begin(finalReader, in)
		out := s.do(ctx, c, in)
		p.End(out)
		if out.Outcome != history.Done && out.Outcome != history.Missing {
			return fmt.Errorf("workload %s: the last read of %s: %s", s.name, key, out.Reason)
		}
	}
	return nil
}

// finalReader is the client number of the reads at rest.
const finalReader = 1 << 20

// stored reads the histories of documents.
func (s *scratch) stored(ctx context.Context, c *client.Collection, keys []string) (map[string][]history.Stored, error) {
	all := map[string][]history.Stored{}
	for _, key := range keys {
		list := []history.Stored{}
		for v, err := range c.History(ctx, idOf(key)) {
			if errors.Is(err, client.ErrNotFound) {
				break // it never came to be
			}
			if err != nil {
				return nil, fmt.Errorf("workload %s: the history of %s: %w", s.name, key, err)
			}
			sv := history.Stored{Version: v.Version, Time: uint64(v.UpdatedAt), Deleted: v.Deleted}
			if !v.Deleted {
				b, err := decode(v)
				if err != nil {
					return nil, fmt.Errorf("workload %s: the history of %s, version %d: %w", s.name, key, v.Version, err)
				}
				sv.Value, sv.Count = b.Value, b.Count
			}
			list = append(list, sv)
		}
		all[key] = list
	}
	return all, nil
}
