package engine

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// A client that has lost a response sends the write again under the same OperationID, perhaps to another
// node. So each retryable write stores its result in a session record, in the same transaction.
//
// A session record is a document of the collection api.SessionRecords. Nodes of all releases share the format:
//
//	_id   PREFIX/SESSION/n   PREFIX chooses the partition; n is the statement's index / 256, or "txn"
//	guard 131073             the latest statement: its operation number and its index
//	txn   1                  the latest operation number
//	done  [{i: 0, n: 1}]     the results of its statements
//	at    date               of the write; the records of jobs do not have it

const (
	// SessionTimeout is how long a client may keep a session that it does not use.
	SessionTimeout = 30 * time.Minute
	// RecordRetention is how long a session record is kept. No client retries a write later.
	RecordRetention = 2 * SessionTimeout
	// MaxOperationNumber is the largest OperationID.Number.
	MaxOperationNumber = math.MaxInt64>>statementBits - 1

	// statementBits is the part of a guard that holds the index of a statement.
	statementBits = 17
	// recordStatements is how many statements of a batch share a record, which each of them rewrites.
	recordStatements = 256
	// maxRecordedDocument is the size in bytes of the largest returned document that a record keeps.
	maxRecordedDocument = 1 << 20
	// resolveTime is how long a commit over several shard groups usually keeps its locks after its response.
	resolveTime = 50 * time.Millisecond
)

// MongoDB's numbers for the errors of sessions (api.Error.Mongo).
const (
	mongoInvalidOptions    = 72
	mongoInProgress        = 117
	mongoIncompleteHistory = 217
	mongoTooOld            = 225
	mongoCommitted         = 256
)

func sessionError(mongo uint32, format string, args ...any) error {
	e := api.Refuse(api.CodeBadRequest, format, args...)
	e.Mongo = mongo
	return e
}

// OperationID identifies a retryable write or an interactive transaction on all nodes.
type OperationID struct {
	Session doc.Raw // the ID that the client has chosen for its session
	Key     string  // SessionKey of Session
	Number  int64   // grows with each operation of the session
	// NoToken says that the client may repeat a commit without the recovery token, as drivers of a replica set do.
	NoToken bool
}

// SessionKey is the name of a client's session in the cluster. Clients of two users may choose the same ID.
func SessionKey(user string, id doc.Raw) string {
	sum := sha256.Sum256(append(append(append(make([]byte, 0, 64), user...), 0), id...))
	return hex.EncodeToString(sum[:16])
}

// guard orders a statement among all statements of its session.
func (id *OperationID) guard(index int) int64 { return id.Number<<statementBits + int64(index) + 1 }

func (id *OperationID) tooOld(latest int64) error {
	return sessionError(mongoTooOld, "Cannot start transaction %d on session because a newer transaction %d has already started", id.Number, latest)
}

// sessionRecords is what a node knows about the location of session records.
type sessionRecords struct {
	prefixes atomic.Pointer[[]string] // by partition; nil: not computed yet
	// distributed has, by a hash of the record's ID, the timestamp of its last commit over several shard groups.
	distributed [4096]atomic.Uint64
}

func (rs *sessionRecords) lastDistributed(id string) *atomic.Uint64 {
	return &rs.distributed[crc32.ChecksumIEEE([]byte(id))%uint32(len(rs.distributed))]
}

// committed notes the commit of a record.
func (rs *sessionRecords) committed(id string, reply api.CommitReply) {
	if reply.Cost.Groups != 1 { // an access policy withholds it
		rs.lastDistributed(id).Store(reply.Time)
	}
}

// prefix returns an ID prefix that puts a record into the partition of a document.
func (rs *sessionRecords) prefix(collection, id string, partitions int) string {
	return rs.prefixOf(api.Partition(collection, "", id, uint32(partitions)), partitions)
}

// prefixOf returns an ID prefix that puts a record into a partition.
func (rs *sessionRecords) prefixOf(partition uint32, partitions int) string {
	if rs.prefixes.Load() == nil {
		all := make([]string, partitions)
		for i, missing := 0, partitions; missing > 0; i++ {
			prefix := strconv.Itoa(i)
			if p := api.Partition(api.SessionRecords, "/", prefix, uint32(partitions)); all[p] == "" {
				all[p] = prefix
				missing--
			}
		}
		rs.prefixes.Store(&all)
	}
	return (*rs.prefixes.Load())[partition]
}

// recordID returns the ID of a record in the partition of a document, so that both are one log entry.
// Without a document the record is in the session's own partition. All attempts must name the same document.
func (s *Session) recordID(ctx context.Context, op *OperationID, collection, id, suffix string) (string, error) {
	if !s.e.HasCollection(api.SessionRecords) {
		node := backend{s: s.e.NewSession(nil)} // the user needs no permission, but the audit log names the user
		create := api.CreateCollectionRequest{Name: api.SessionRecords, Options: api.SessionRecordsOptions, RequestID: node.NewRequestID()}
		if _, err := node.CreateCollection(s.e.Auth.WithActor(ctx, s.caller, api.KindCreateCollection), &create); err != nil {
			return "", err
		}
	}
	partitions := len(s.e.Opts.Placement.View().Owners)
	if partitions == 0 {
		return "", api.Refuse(api.CodeUnavailable, "this node has no placement map yet")
	}
	if id == "" {
		collection, id = api.SessionRecords, op.Key
	}
	return s.e.records.prefix(collection, id, partitions) + "/" + op.Key + "/" + suffix, nil
}

// HasCollection reports whether this node's catalog has a collection.
func (r *Engine) HasCollection(name string) bool {
	_, ok := r.Opts.Placement.View().Collection(name)
	return ok
}

// awaitRecord waits until the session's previous commit has released a record. A commit over several shard
// groups is acknowledged before that, and the next one would conflict with it. A read resolves it. A record
// in the session's partition is always read, because the previous write may have gone through another node.
func (s *Session) awaitRecord(ctx context.Context, id string, ofSession bool) error {
	last := hlc.Timestamp(s.e.records.lastDistributed(id).Load())
	if !ofSession && (last == 0 || s.e.Opts.Clock.Now() > last.Add(resolveTime)) || mutant.On(mutant.RecordNotAwaited) {
		return nil
	}
	_, err := s.Document(ctx, api.SessionRecords, id)
	return err
}

// clockSpread bounds the delay between two nodes that adopt a jump of the wall clocks. Each reads them every
// second, and waits a second for the readings. Meanwhile a client may have the new time from the earlier node.
const clockSpread = 3 * time.Second

// clockPoll is how often awaitClock reads the clock.
const clockPoll = 20 * time.Millisecond

// awaitClock waits until the node's clock reaches a timestamp, for at most clockSpread. A node that has just
// started is behind too, until it knows the time. It returns false if ctx ends first.
func (r *Engine) awaitClock(ctx context.Context, at hlc.Timestamp) bool {
	for waited := time.Duration(0); waited < clockSpread && r.Opts.Clock.Now() < at; waited += clockPoll {
		if !router.Pause(ctx, clockPoll) {
			return false
		}
	}
	return true
}

// checkRequestTime rejects an ID that could be retried after its session record has expired.
func (r *Engine) checkRequestTime(ctx context.Context, id api.RequestID) *api.Error {
	const window = RecordRetention / 4
	at := hlc.Timestamp(id.Time)
	if at > r.Opts.Clock.Now().Add(window) { // a restarted node may not have seen that the timestamps are ahead
		v := r.Opts.Placement.View()
		largest, e := r.LargestClock(ctx, v, router.GroupIDs(v), router.Subject{})
		if e != nil {
			return e
		}
		r.Opts.Clock.Observe(largest)
	}
	if !r.awaitClock(ctx, at.Add(-window)) {
		return api.Refuse(api.CodeUnavailable, "the request ID is ahead of the time of node %s (retry)", r.Opts.Self)
	}
	switch {
	case r.Opts.Clock.Now().Time().Sub(at.Time()).Abs() <= window:
		return nil
	case !r.Reads.KnowsTime():
		return api.Refuse(api.CodeUnavailable, "node %s has just started, and does not know the time yet (retry)", r.Opts.Self)
	}
	return api.Refuse(api.CodeOutcomeExpired, "the request ID is not from the last %s, and this attempt changed nothing (read to check earlier attempts)", window)
}

// ExpireRecords calls DeleteOldRecords until ctx ends. Every node does, so the pauses are random.
func (r *Engine) ExpireRecords(ctx context.Context) {
	for router.Pause(ctx, RecordRetention/4+rand.N(RecordRetention/4)) {
		if err := r.DeleteOldRecords(ctx); err != nil && ctx.Err() == nil {
			r.Log.Warn("old session records were not deleted", "error", err)
		}
	}
}

// DeleteOldRecords deletes the session records that are older than RecordRetention, in elapsed time.
func (r *Engine) DeleteOldRecords(ctx context.Context) error {
	if !r.HasCollection(api.SessionRecords) {
		return nil
	}
	filter, err := doc.Form2.Marshal(map[string]any{
		"at":         map[string]any{"$exists": true},
		"_updatedAt": map[string]any{"$lte": r.ClockAgo(RecordRetention).Time()},
	})
	if err == nil {
		_, err = r.SessionOf(auth.Itself(ctx)).WriteWhere(ctx, &session.FilterWrite{Query: api.FindRequest{Collection: api.SessionRecords, Filter: filter}, Delete: true, Batched: true})
	}
	return err
}

// sessionRecord is the content of a session record.
type sessionRecord struct {
	id            string
	guard, number int64
	results       []doc.Raw
	updated       hlc.Timestamp // of its last commit
}

// readRecord reads a record in a transaction, whose commit then depends on it.
func readRecord(ctx context.Context, tx *session.Tx, id string) (sessionRecord, error) {
	d, err := tx.Get(ctx, api.SessionRecords, id)
	return decodeRecord(id, d), err
}

// decodeRecord returns an empty record for nil.
func decodeRecord(id string, d *api.Document) sessionRecord {
	if d == nil {
		return sessionRecord{id: id}
	}
	r := sessionRecord{id: id, guard: intField(d.Body, "guard"), number: intField(d.Body, "txn"), updated: hlc.Timestamp(d.UpdatedAt)}
	results, _ := doc.Field(d.Body, "done")
	for it := results.Iter(); it.Next(); {
		r.results = append(r.results, it.Value())
	}
	return r
}

func intField(d doc.Raw, name string) int64 {
	v, _ := doc.Field(d, name)
	n, _ := v.Int()
	return n
}

// write adds the record to a transaction. The commit fails unless the stored guard is less than first;
// 0 is for a transaction that has read the record. Apply has no such condition, so an increment expresses
// it: the sum overflows if the stored guard is too large.
func (r *sessionRecord) write(ctx context.Context, tx *session.Tx, first int64, now hlc.Timestamp) error {
	b := doc.AppendMapHead(make([]byte, 0, 96), 4)
	b = doc.AppendLong(doc.AppendString(b, "guard"), r.guard)
	b = doc.AppendLong(doc.AppendString(b, "txn"), r.number)
	b = doc.AppendArrayHead(doc.AppendString(b, "done"), len(r.results))
	for _, result := range r.results {
		b = append(b, result...)
	}
	items := []api.WriteItem{{Op: api.OpUpsert, ID: r.id}, {Op: api.OpPut, ID: r.id, Body: doc.AppendTime(doc.AppendString(b, "at"), now.Time())}}
	if first == 0 || mutant.On(mutant.RetryUnguarded) {
		items = items[1:]
	} else {
		inc := doc.AppendMapHead(doc.AppendString(doc.AppendMapHead(make([]byte, 0, 32), 1), "$inc"), 1)
		items[0].Body = doc.AppendLong(doc.AppendString(inc, "guard"), math.MaxInt64-first+1)
	}
	_, err := tx.Write(ctx, api.SessionRecords, items...)
	return err
}

// encode returns a result as a session record has it. The client's values are stored as bytes: in the
// record they might be nested too deeply. A secret document is not stored.
func (r *StatementResult) encode(index int, secret bool) doc.Raw {
	b, n := make([]byte, 0, 32), 0
	name := func(s string) []byte {
		n++
		return doc.AppendString(b, s)
	}
	b = doc.AppendInt(name("i"), int64(index))
	b = doc.AppendInt(name("n"), int64(r.Matched))
	b = doc.AppendInt(name("m"), int64(r.Modified))
	if r.Upserted != nil {
		b = doc.AppendBytes(name("u"), r.Upserted)
	}
	switch {
	case len(r.Document) > maxRecordedDocument, r.Document != nil && secret:
		b = doc.AppendBool(name("lost"), true)
	case r.Document != nil:
		b = doc.AppendBytes(name("v"), r.Document)
	}
	if e := r.rejected; e != nil {
		b = doc.AppendInt(name("code"), int64(e.Mongo))
		b = doc.AppendString(name("errmsg"), e.Message)
	}
	if len(r.duplicates) > 0 {
		b = doc.AppendArrayHead(name("taken"), len(r.duplicates))
		for _, i := range r.duplicates {
			b = doc.AppendInt(b, int64(i))
		}
	}
	return append(doc.AppendMapHead(make([]byte, 0, len(b)+1), n), b...)
}

const lostResult = "the write was completed, and its result was too large to be kept for this retry, had a key of a vault, or has been erased"

// result returns the recorded result of a statement, or nil.
func (r *sessionRecord) result(index int) *StatementResult {
	i := slices.IndexFunc(r.results, func(raw doc.Raw) bool { return intField(raw, "i") == int64(index) })
	if i < 0 {
		return nil
	}
	raw := r.results[i]
	out := &StatementResult{Matched: uint64(intField(raw, "n")), Modified: uint64(intField(raw, "m"))}
	for it := raw.Iter(); it.Next(); {
		switch v := it.Value(); string(it.Key()) {
		case "u":
			out.Upserted, _ = v.Bytes()
		case "v":
			out.Document, _ = v.Bytes()
		case "upserted": // older releases store the values themselves
			out.Upserted = v
		case "value":
			out.Document = v
		case "errmsg":
			text, _ := v.Str()
			out.rejected = &api.Error{Code: api.CodeBadRequest, Message: text, Mongo: uint32(intField(raw, "code"))}
		case "lost":
			return &StatementResult{Err: sessionError(mongoIncompleteHistory, lostResult)}
		case "taken":
			for all := v.Iter(); all.Next(); {
				n, _ := all.Value().Int()
				out.duplicates = append(out.duplicates, int(n))
			}
		}
	}
	out.committedAt(r.updated)
	return out
}

// StripRecord removes the documents and texts from a session record. It still stops a retry from applying twice.
func (r *Engine) StripRecord(ctx context.Context, tx *session.Tx, _ string, d *api.Document) error {
	record, err := readRecord(ctx, tx, d.ID)
	changed := false
	for i, result := range record.results {
		hasField := func(name string) bool {
			_, ok := doc.Field(result, name)
			return ok
		}
		switch {
		case result.Kind() == doc.KindBytes && i == responseResult:
			record.results[i], changed = doc.AppendBytes(nil, nil), true
		case result.Kind() == doc.KindMap && slices.ContainsFunc([]string{"u", "v", "upserted", "value", "errmsg"}, hasField):
			record.results[i], _ = doc.Form2.Marshal(map[string]any{"i": intField(result, "i"), "lost": true}) // cannot fail
			changed = true
		}
	}
	if err != nil || !changed {
		return err
	}
	return record.write(ctx, tx, 0, r.Opts.Clock.Now())
}
