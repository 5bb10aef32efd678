package pipeline

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/auth"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/txn/hlc"
)

// A job is a pipeline that writes, under a name. A client sends it again if it has lost the answer,
// perhaps to another node. So every transaction of a job also writes the job's record, which says
// how far the job has come. The next attempt reads at the record's timestamp, gets the same results,
// and goes on behind those that are written.

const (
	// jobPrefix is how the IDs of jobs' records begin, in api.SessionRecords.
	jobPrefix = "job/"
	// jobsKept is how long a record is kept after its last write, at least.
	jobsKept = 24 * time.Hour
	// A node deletes up to cleanRecords old records when it begins a job, once in cleanSeconds.
	cleanRecords = 10_000
	cleanSeconds = 60
	// jobBatch is how many results one transaction of a $merge writes.
	jobBatch = 200
)

// errOvertaken ends an attempt whose record another attempt has written meanwhile.
var errOvertaken = errors.New("pipeline: another attempt of the job has gone on")

// jobRecord is how far a job has come.
type jobRecord struct {
	Request []byte    `idb:"request"` // a hash of the pipeline and its options
	At      int64     `idb:"readAt"`  // the timestamp that the pipeline reads at
	Now     time.Time `idb:"now"`     // its $$NOW
	Step    int64     `idb:"step"`    // how often the record was written
	Used    time.Time `idb:"used"`    // when last
	Done    bool      `idb:"done"`
	Written int64     `idb:"written"` // results

	// $merge writes its results in the order of their targets. These are the last target, how many
	// results it has had, and the sum of their hashes.
	Key  []byte `idb:"key"`
	Same int64  `idb:"same"`
	Sum  int64  `idb:"sum"`
}

// count notes a result for a target.
func (r *jobRecord) count(x item) {
	if !bytes.Equal(x.key, r.Key) {
		r.Key, r.Same, r.Sum = bytes.Clone(x.key), 0, 0
	}
	r.Same++
	r.Sum += int64(xxhash.Sum64(x.doc))
}

// job is one attempt.
type job struct {
	*ClientWriter
	env     *Env
	results Results
	name    string
	id      string // of the record
	record  jobRecord
	version uint64 // of the record; 0: there is none yet
	tried   bool   // the attempt has begun a transaction
}

// jobID names a record: several users may choose one name.
func jobID(user, name string) string {
	sum := sha256.Sum256([]byte(user + "\x00" + name))
	return jobPrefix + hex.EncodeToString(sum[:16])
}

// requestHash tells pipelines apart that cannot be one job.
func requestHash(req *api.AggregateRequest) []byte {
	sum := sha256.Sum256(api.Append(nil, &api.AggregateRequest{Collection: req.Collection, Pipeline: req.Pipeline, Let: req.Let, Collation: req.Collation, Foreign: req.Foreign}))
	return sum[:16]
}

// Jobs runs the pipelines that write.
type Jobs struct {
	// Connect gives the client of the user that a context names, and the node's own if it names none.
	Connect func(context.Context) (*client.DB, error)
	Clock   *hlc.Clock
	Budget  *memory.Pool
	Dir     string

	cleaned atomic.Int64 // when old records of jobs were deleted last, in Unix seconds
}

// Results is an open pipeline.
type Results interface {
	Source
	Time() uint64 // its read timestamp
}

// Run runs a job from where earlier attempts have left it, and returns its read timestamp. open opens the
// pipeline at a timestamp, or at a new one if that is 0.
func (s *Jobs) Run(ctx context.Context, req *api.AggregateRequest, open func(w Writer, at uint64, now time.Time) (Results, error)) (uint64, *api.Error) {
	failure := func(err error) *api.Error {
		if e, ok := errors.AsType[*client.Error](err); ok {
			return &api.Error{Code: e.Code, Message: e.Error(), Mongo: uint32(max(e.Mongo, 0))}
		}
		return APIError(ctx, req.Collection, err)
	}
	if err := s.prepareJobs(ctx); err != nil {
		return 0, failure(err)
	}
	w := &ClientWriter{Connect: s.Connect}
	if req.Foreign {
		w.Options = append(w.Options, client.Foreign())
	}
	if len(req.Collation) > 0 {
		w.Options = append(w.Options, client.Collation(doc.Raw(req.Collation)))
	}
	who, _ := auth.UserOf(ctx)
	for overtaken := false; ; overtaken = true {
		j := &job{ClientWriter: w, name: req.Job, id: jobID(who.User, req.Job), env: &Env{Dir: s.Dir, account: newAccount(s.Budget)}}
		j.record = jobRecord{Request: requestHash(req), Now: s.Clock.Now().Time()}
		err := j.resume(ctx)
		if err == nil && !j.record.Done {
			at := uint64(j.record.At)
			if mutant.On(mutant.JobReadsAnew) {
				at = 0
			}
			if j.results, err = open(j, at, j.record.Now); err == nil {
				_, err = j.results.Next(ctx)
				j.results.Close()
			}
		}
		switch {
		case err == nil:
			return uint64(j.record.At), nil
		case !errors.Is(err, errOvertaken):
			return 0, j.partly(failure(err), overtaken)
		}
	}
}

// prepareJobs creates the collection of records, and now and then deletes old ones.
func (s *Jobs) prepareJobs(ctx context.Context) error {
	db, err := s.Connect(auth.Itself(ctx))
	if err != nil {
		return err
	}
	if _, err := db.CreateCollection(ctx, api.SessionRecords, api.SessionRecordsOptions); err != nil {
		return err
	}
	now := s.Clock.Now().Time()
	if last := s.cleaned.Load(); now.Unix()-last < cleanSeconds || !s.cleaned.CompareAndSwap(last, now.Unix()) {
		return nil
	}
	// No transaction: it would depend on the records that other jobs write meanwhile.
	records, old := db.Collection(api.SessionRecords), db.Bulk()
	for d, err := range records.Find(ctx, client.D{"used": client.D{"$lt": now.Add(-jobsKept)}}, client.Prefix(jobPrefix), client.Limit(cleanRecords)) {
		if err != nil {
			return err
		}
		old.Delete(records, d.ID, client.IfVersion(d.Version))
	}
	if old.Len() > 0 {
		_, _ = old.Do(ctx) // a record that stays was used again, or goes next time
	}
	return nil
}

// stored reads the job's record; version is 0 if there is none.
func (j *job) stored(ctx context.Context) (r jobRecord, version uint64, err error) {
	db, err := j.Connect(ctx)
	if err != nil {
		return r, 0, err
	}
	d, err := db.Collection(api.SessionRecords).Get(ctx, j.id)
	if errors.Is(err, client.ErrNotFound) {
		return r, 0, nil
	}
	if err != nil {
		return r, 0, err
	}
	return r, d.Version, d.Decode(&r)
}

// resume takes up what an earlier attempt has left.
func (j *job) resume(ctx context.Context) error {
	r, version, err := j.stored(ctx)
	if version == 0 || err != nil {
		return err
	}
	if !bytes.Equal(r.Request, j.record.Request) {
		return bad(2, "the job %q was begun with another pipeline (repeat that one, or choose another name)", j.name)
	}
	j.record, j.version = r, version
	return nil
}

// commit writes something together with the record's next state, unless another attempt has written the record.
func (j *job) commit(ctx context.Context, next jobRecord, write func(*client.Tx) error) error {
	db, err := j.Connect(ctx)
	if err != nil {
		return err
	}
	next.At, next.Step, next.Used = int64(j.results.Time()), j.record.Step+1, db.Now().Time()
	guard := client.IfVersion(j.version)
	if j.version == 0 {
		guard = client.IfAbsent()
	}
	j.tried = true
	failure := db.Transact(ctx, func(tx *client.Tx) error {
		if err := write(tx); err != nil {
			return err
		}
		if mutant.On(mutant.JobUnguarded) {
			return tx.Collection(api.SessionRecords).Put(j.id, next)
		}
		return tx.Collection(api.SessionRecords).Put(j.id, next, guard)
	})
	if failure == nil {
		j.record = next
	}
	switch r, version, err := j.stored(ctx); {
	case err == nil && r.Step != j.record.Step:
		return errOvertaken
	case failure != nil:
		return failure
	case err != nil && !next.Done:
		return err
	default:
		j.version = version
		return nil
	}
}

// Replace implements Writer.
func (j *job) Replace(ctx context.Context, collection string, docs Source) error {
	write, err := j.replacement(ctx, collection, docs)
	if err != nil {
		return err
	}
	next := j.record
	next.Done = true
	return j.commit(ctx, next, write)
}

// Merge implements Writer. It writes the results in the order of their targets, some in each transaction.
func (j *job) Merge(ctx context.Context, collection string, how *Merging, docs Source) error {
	db, err := j.Connect(ctx)
	if err != nil {
		return err
	}
	if !how.byID() {
		if err := uniqueBy(ctx, db.Collection(collection), how.On); err != nil {
			return err
		}
	}
	results := &sorted{from: docs, sorter: sorter{memory: stageMemory{env: j.env}}, key: how.key}
	defer results.Close()
	x, err := j.skip(ctx, results)
	for err == nil && !j.record.Done {
		var batch []doc.Raw
		next := j.record
		for size := 0; err == nil && x.doc != nil && len(batch) < jobBatch && (size == 0 || size+len(x.doc) <= mergeBytes); x, err = results.item(ctx) {
			next.count(x)
			batch, size = append(batch, bytes.Clone(x.doc)), size+len(x.doc)
		}
		if err == nil {
			next.Written, next.Done = next.Written+int64(len(batch)), x.doc == nil
			err = j.mergeBatch(ctx, collection, how, batch, next)
		}
	}
	return err
}

// key orders results by their targets. Results that get a new _id come last, in an order that their
// contents decide.
func (m *Merging) key(_ context.Context, d doc.Raw) ([]byte, error) {
	if _, ok := doc.Field(d, doc.FieldID); !ok && m.On[0] == doc.FieldID {
		sum := sha256.Sum256(d)
		return append([]byte{1}, sum[:]...), nil
	}
	target, err := m.target(d)
	return doc.AppendOrderedKey([]byte{0}, target), err
}

// skip passes over the results that earlier attempts have written, and answers the next one.
func (j *job) skip(ctx context.Context, results *sorted) (item, error) {
	var passed jobRecord
	for {
		x, err := results.item(ctx)
		if err != nil {
			return x, err
		}
		order := bytes.Compare(x.key, j.record.Key)
		if x.doc != nil && (order < 0 || order == 0 && passed.Same < j.record.Same) {
			if order == 0 {
				passed.count(x)
			}
			continue
		}
		// The order of groups, for one, is not defined. It matters only within the last target.
		if x.doc != nil && order == 0 && passed.Sum != j.record.Sum {
			return x, failed(2, "the results for one target come in another order than before, so the job cannot go on (put a $sort before the $merge)")
		}
		return x, nil
	}
}

// mergeBatch writes results in one transaction.
func (j *job) mergeBatch(ctx context.Context, collection string, how *Merging, batch []doc.Raw, next jobRecord) error {
	write := func(tx *client.Tx) error {
		c := tx.Collection(collection)
		if how.Missing == "insert" && len(batch) > 0 {
			if err := c.Create(ctx); err != nil {
				return err
			}
		}
		for _, d := range batch {
			id, body, err := j.parts(d)
			switch {
			case err != nil:
				return failed(2, "a document cannot be written: %v", err)
			case how.byID() && how.Matched == "replace" && how.Missing == "insert":
				err = c.Put(id, body)
			default:
				err = j.mergeOne(ctx, c, how, d, id, func() error { return c.Insert(id, body) })
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return whileOthersAreFaster(func() error { return j.commit(ctx, next, write) })
}

// partly adds to an error what the job has done. overtaken says that an earlier attempt of this request
// has found the record written.
func (j *job) partly(e *api.Error, overtaken bool) *api.Error {
	told := *e
	// These codes would say that nothing was done. The client sends the request again all the same.
	passing := e.Code.Retryable() || e.Code == api.CodeTxnConflict || e.Code == api.CodeTxnAborted
	if passing && (overtaken || j.tried || j.record.Written > 0) {
		told.Code = api.CodeOutcomeUnknown
	}
	if told.Code == api.CodeOutcomeUnknown || j.record.Written > 0 {
		told.Message = api.WithoutRetryAdvice(told.Message)
		told.Message += fmt.Sprintf("; at least %d results are written (the same pipeline goes on behind them as the job %q)", j.record.Written, j.name)
	}
	return &told
}
