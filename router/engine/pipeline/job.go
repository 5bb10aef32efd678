package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// A job is a pipeline that writes, under a name. A client sends it again if it has lost the answer,
// perhaps to another node. So every transaction of a job also writes the job's record, which says
// how far the job has come. The next attempt reads at the record's timestamp, gets the same results,
// and goes on behind those that are written.

const (
	// JobPrefix is how the IDs of jobs' records begin, in api.SessionRecords.
	JobPrefix = "job/"
	// jobsKept is how long a record is kept after its last write, at least, in elapsed time.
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
	Request []byte    // a hash of the pipeline and its options
	At      int64     // the timestamp that the pipeline reads at
	Now     time.Time // its $$NOW
	Step    int64     // how often the record was written
	Used    time.Time // when last
	Done    bool
	Written int64 // results

	// $merge writes its results in the order of their targets. These are the last target, how many
	// results it has had, and the sum of their hashes.
	Key  []byte
	Same int64
	Sum  int64

	Swap []byte // of $out: the api.AlterRequest that publishes its results
}

func (r *jobRecord) encode() doc.Raw {
	return object("request", doc.AppendBytes(nil, r.Request), "readAt", r.At, "now", doc.AppendTime(nil, r.Now), "step", r.Step,
		"used", doc.AppendTime(nil, r.Used), "done", r.Done, "written", r.Written, "key", doc.AppendBytes(nil, r.Key), "same", r.Same, "sum", r.Sum,
		"swap", doc.AppendBytes(nil, r.Swap))
}

func decodeJobRecord(body doc.Raw) (r jobRecord) {
	field := func(name string) doc.Raw { v, _ := doc.Field(body, name); return v }
	for name, to := range map[string]*int64{"readAt": &r.At, "step": &r.Step, "written": &r.Written, "same": &r.Same, "sum": &r.Sum} {
		*to, _ = field(name).Int()
	}
	r.Request, _ = field("request").Bytes()
	r.Key, _ = field("key").Bytes()
	r.Swap, _ = field("swap").Bytes()
	r.Now, _ = field("now").Time()
	r.Done, _ = field("done").Bool()
	return r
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
	*CollectionWriter
	clock   *hlc.Clock
	env     *Env
	results Results
	name    string
	id      string // of the record
	record  jobRecord
	version uint64 // of the record; 0: there is none yet
	tried   bool   // the attempt has begun a transaction

	target session.Pin // of $merge
}

// jobID names a record: several users may choose one name.
func jobID(user, name string) string {
	sum := sha256.Sum256([]byte(user + "\x00" + name))
	return JobPrefix + hex.EncodeToString(sum[:16])
}

// requestHash tells pipelines apart that cannot be one job.
func requestHash(req *api.AggregateRequest) []byte {
	sum := sha256.Sum256(api.Append(nil, &api.AggregateRequest{Collection: req.Collection, Pipeline: req.Pipeline, Let: req.Let, Collation: req.Collation, Foreign: req.Foreign}))
	return sum[:16]
}

// Jobs runs the pipelines that write.
type Jobs struct {
	Own    Database // of the node itself
	Clock  *hlc.Clock
	Budget *memory.Pool
	Dir    string

	EncryptFiles bool // as in Env
	// ClockAgo returns a timestamp that was current at least so long ago, in elapsed time.
	ClockAgo func(time.Duration) hlc.Timestamp

	cleaned atomic.Int64 // when old records of jobs were deleted last, in Unix seconds
}

// Results is an open pipeline.
type Results interface {
	Source
	Time() uint64 // its read timestamp
}

// Run runs a user's job from where earlier attempts have left it, and returns its read timestamp. open
// opens the pipeline at a timestamp, or at a new one if that is 0.
func (s *Jobs) Run(ctx context.Context, db Database, user string, req *api.AggregateRequest, open func(w Writer, at uint64, now time.Time) (Results, error)) (uint64, *api.Error) {
	if err := s.prepare(ctx); err != nil {
		return 0, APIError(ctx, req.Collection, err)
	}
	w := &CollectionWriter{DB: db, Foreign: req.Foreign}
	for overtaken := false; ; overtaken = true {
		j := &job{CollectionWriter: w, clock: s.Clock, name: req.Job, id: jobID(user, req.Job), env: &Env{Dir: s.Dir, EncryptFiles: s.EncryptFiles, account: newAccount(s.Budget)}}
		j.record = jobRecord{Request: requestHash(req), Now: s.Clock.Now().Time()}
		err := j.resume(ctx)
		if err == nil && !j.record.Done && len(j.record.Swap) > 0 {
			err = j.republish(ctx)
		}
		if err == nil && !j.record.Done {
			at := cmp.Or(uint64(j.record.At), req.AtTime)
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
			return 0, j.partly(APIError(ctx, req.Collection, err), overtaken)
		}
	}
}

// prepare creates the collection of records, and now and then deletes old ones.
func (s *Jobs) prepare(ctx context.Context) error {
	if err := s.Own.EnsureCollection(ctx, api.SessionRecords, api.SessionRecordsOptions); err != nil {
		return err
	}
	now := s.Clock.Now().Time()
	if last := s.cleaned.Load(); now.Unix()-last < cleanSeconds || !s.cleaned.CompareAndSwap(last, now.Unix()) {
		return nil
	}
	// No transaction: it would depend on the records that other jobs write meanwhile.
	var deletes []api.WriteItem
	old := object("_updatedAt", object("$lte", doc.AppendTime(nil, s.ClockAgo(jobsKept).Time())))
	for d, err := range s.Own.Documents(ctx, api.FindRequest{Collection: api.SessionRecords, Filter: old, Prefix: JobPrefix, Limit: cleanRecords}) {
		if err != nil {
			return err
		}
		deletes = append(deletes, api.WriteItem{Op: api.OpDelete, ID: d.ID, IfVersion: d.Version})
	}
	if len(deletes) > 0 {
		_, _ = s.Own.WriteEach(ctx, api.SessionRecords, deletes...) // a record that stays was used again, or goes next time
	}
	return nil
}

// load reads the job's record; version is 0 if there is none.
func (j *job) load(ctx context.Context) (r jobRecord, version uint64, err error) {
	d, err := j.DB.Document(ctx, api.SessionRecords, j.id)
	if d == nil || err != nil {
		return r, 0, err
	}
	return decodeJobRecord(d.Body), d.Version, nil
}

// resume takes up what an earlier attempt has left.
func (j *job) resume(ctx context.Context) error {
	r, version, err := j.load(ctx)
	if version == 0 || err != nil {
		return err
	}
	if !bytes.Equal(r.Request, j.record.Request) {
		return bad(2, "the job %q was begun with another pipeline (repeat that one, or choose another name)", j.name)
	}
	j.record, j.version = r, version
	return nil
}

// commit writes something, unless write is nil, together with the record's next state, unless another attempt has written the record.
func (j *job) commit(ctx context.Context, next jobRecord, write func(*session.Tx) error) error {
	next.Step, next.Used = j.record.Step+1, j.clock.Now().Time()
	if j.results != nil {
		next.At = int64(j.results.Time())
	}
	record := api.WriteItem{Op: api.OpPut, ID: j.id, Body: next.encode(), IfVersion: j.version}
	if j.version == 0 {
		record.Op = api.OpInsert
	}
	if mutant.On(mutant.JobUnguarded) {
		record.Op, record.IfVersion = api.OpPut, 0
	}
	j.tried = true
	failure := j.DB.Transact(ctx, session.Options{Pin: j.target}, func(tx *session.Tx) error {
		if write != nil {
			if err := write(tx); err != nil {
				return err
			}
		}
		_, err := tx.Write(ctx, api.SessionRecords, record)
		return err
	})
	if failure == nil {
		j.record = next
	}
	switch r, version, err := j.load(ctx); {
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

// Merge implements Writer. It writes the results in the order of their targets, some in each transaction.
func (j *job) Merge(ctx context.Context, collection string, how *Merging, docs Source) error {
	return j.attached(ctx, "merge", collection, func(ctx context.Context, run *jobs.Run) error {
		m := &merger{CollectionWriter: j.CollectionWriter, collection: collection, how: how}
		if err := m.begin(ctx); err != nil {
			return err
		}
		j.target = m.pin
		results := sortedByKey(j.env, docs, how.key)
		defer results.Close()
		x, err := j.skip(ctx, results)
		for err == nil && !j.record.Done {
			run.Progress(uint64(j.record.Written), 0)
			run.Yield(ctx)
			var batch []doc.Raw
			next := j.record
			for size := 0; err == nil && x.doc != nil && len(batch) < jobBatch && (size == 0 || size+len(x.doc) <= mergeBytes); x, err = results.item(ctx) {
				next.count(x)
				batch, size = append(batch, bytes.Clone(x.doc)), size+len(x.doc)
			}
			if err == nil {
				next.Written, next.Done = next.Written+int64(len(batch)), x.doc == nil
				err = retryDuplicates(func() error {
					return j.commit(ctx, next, func(tx *session.Tx) error { return m.mergeIn(ctx, tx, batch) })
				})
			}
		}
		return err
	})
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

// mergeIn merges results in a transaction.
func (m *merger) mergeIn(ctx context.Context, tx *session.Tx, batch []doc.Raw) error {
	if m.how.Missing == "insert" && len(batch) > 0 {
		if err := tx.Create(ctx, m.collection); err != nil {
			return err
		}
	}
	for _, d := range batch {
		item, err := m.stored(api.OpInsert, d)
		write := func() error { _, err := tx.Write(ctx, m.collection, item); return err }
		switch {
		case err != nil:
		case m.how.byID() && m.how.Matched == "replace" && m.how.Missing == "insert":
			item.Op = api.OpPut
			err = write()
		default:
			err = m.mergeOne(ctx, d, item.ID, tx.WriteWhere, write)
		}
		if err != nil {
			return err
		}
	}
	return nil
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
