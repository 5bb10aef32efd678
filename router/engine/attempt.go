package engine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/session"
)

// An idempotency key is a client's name for a request. Unlike a request ID it has no time, so the first
// attempt stores a request ID in a session record, and all attempts, on any node, run under that ID. The
// first one to finish adds its response. A transaction adds it in its own commit.
//
// The results of the record are: the request's fingerprint, the request ID, the collection's number, and
// then the response.

// responseResult is the index of the response among the results. It is empty after an erasure, and if it had a key of a vault.
const responseResult = 3

// Attempt is one execution of a request that changes something. One goroutine uses it.
type Attempt struct {
	ID api.RequestID // the same in all attempts under one key
	// Response is that of the first attempt that has finished under the key, at the timestamp Time. It is
	// nil until then, and without a key.
	Response []byte
	Time     uint64

	s            *Session
	record       string // its ID; empty: there is no key
	fingerprint  []byte
	number       uint32 // of the collection when the first attempt began; 0: there was none
	repeated     bool   // another attempt began earlier
	returnedKeys bool   // a write has returned documents of a key vault
}

// Idempotency identifies a request in all its attempts, for RecordRetention.
type Idempotency struct {
	Key         string // of the user's choice; empty: the client does not retry
	Fingerprint []byte // a hash of the request, which must be the same in every attempt
	Collection  string // that Attempt.Write will write to; may be empty
}

// NewAttempt begins to execute a request. If the result has a Response, the request is done already.
func (s *Session) NewAttempt(ctx context.Context, request Idempotency) (*Attempt, error) {
	a := &Attempt{ID: s.e.NewRequestID(), s: s, fingerprint: request.Fingerprint}
	if request.Key == "" {
		return a, nil
	}
	if c, ok := s.e.Opts.Placement.View().Collection(request.Collection); ok {
		a.number = uint32(c.ID)
	}
	a.s = s.e.SessionOf(s.e.Auth.WithUser(ctx, s.caller)) // a delegate may use session records
	var err error
	key := SessionKey(s.e.Auth.ScopeOf(s.caller).User(), doc.Raw(request.Key))
	if a.record, err = s.recordID(ctx, &OperationID{Key: key}, "", "", "key"); err != nil {
		return nil, err
	}
	_, err = a.transact(ctx, func(ctx context.Context, tx *session.Tx) error {
		if err := a.load(ctx, tx); err != nil || a.repeated {
			return cmp.Or(err, errRollback)
		}
		return a.store(ctx, tx, nil)
	})
	if router.CodeOf(err).Unknown() { // of the record; the request itself has not begun
		err = api.Refuse(api.CodeUnavailable, "the idempotency key could not be recorded, and this attempt changed nothing (retry): %v", err)
	}
	return a, err
}

// load reads the record, if there is one.
func (a *Attempt) load(ctx context.Context, tx *session.Tx) error {
	record, err := readRecord(ctx, tx, a.record)
	if err != nil || len(record.results) < 3 || mutant.On(mutant.IdempotencyKeyIgnored) {
		return err
	}
	if fingerprint, _ := record.results[0].Bytes(); !bytes.Equal(fingerprint, a.fingerprint) {
		return api.Refuse(api.CodeIdempotencyMismatch, "the idempotency key was used for another request (use a new key for each request, and the same one for its retries)")
	}
	id, _ := record.results[1].Bytes()
	number, _ := record.results[2].Int()
	a.number, a.repeated = uint32(number), true
	if len(record.results) > responseResult {
		if a.Response, _ = record.results[responseResult].Bytes(); len(a.Response) == 0 {
			return api.Refuse(api.CodeOutcomeExpired, "the request was completed, and its response had a key of a vault, or has been erased")
		}
		a.Time = uint64(record.updated)
	}
	return api.Decode(id, &a.ID)
}

func (a *Attempt) store(ctx context.Context, tx *session.Tx, response []byte) error {
	record := sessionRecord{id: a.record}
	record.results = []doc.Raw{doc.AppendBytes(nil, a.fingerprint), doc.AppendBytes(nil, a.ID.AppendTo(nil)), doc.AppendInt(nil, int64(a.number))}
	if len(response) > maxRecordedDocument {
		return api.Refuse(api.CodeQueryTooLarge, "the response has more than 1 MiB, which cannot be kept for an idempotency key (return fewer documents or fields)")
	}
	if response != nil && (a.returnedKeys || a.s.e.mayHaveKeys(tx)) {
		response = []byte{}
	}
	if response != nil {
		record.results = append(record.results, doc.AppendBytes(nil, response))
	}
	return record.write(ctx, tx, 0, a.s.e.Opts.Clock.Now())
}

// transact runs a transaction, and returns its commit timestamp, or else its read timestamp.
func (a *Attempt) transact(ctx context.Context, fn func(context.Context, *session.Tx) error) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, maxHeldTime)
	defer cancel()
	var last *session.Tx
	err := a.s.Transact(ctx, session.Options{Timeout: maxHeldTime}, func(tx *session.Tx) error {
		last = tx
		return fn(ctx, tx)
	})
	if err != nil && !errors.Is(err, errRollback) {
		return 0, err
	}
	return cmp.Or(last.Result().Time, uint64(last.Timestamp())), nil
}

// Transact runs fn in a transaction, again after a conflict, and returns the timestamp. Under a key it
// commits the response of fn too, or runs nothing if another attempt has finished; both set Response. fn
// must not name api.SessionRecords, which the transaction may access.
func (a *Attempt) Transact(ctx context.Context, fn func(context.Context, *session.Tx) (response []byte, err error)) (uint64, error) {
	var response []byte
	at, err := a.transact(ctx, func(ctx context.Context, tx *session.Tx) (err error) {
		if a.record == "" {
			_, err = fn(ctx, tx)
			return err
		}
		if err := a.load(ctx, tx); err != nil || a.Response != nil {
			return cmp.Or(err, errRollback)
		}
		if response, err = fn(ctx, tx); err != nil {
			return err
		}
		return a.store(ctx, tx, response)
	})
	if err == nil && a.Response == nil {
		a.Response, a.Time = response, at
	}
	return at, err
}

// Finish stores a response under the key, unless another attempt has. It sets Response to the stored one.
func (a *Attempt) Finish(ctx context.Context, response []byte) error {
	_, err := a.Transact(ctx, func(context.Context, *session.Tx) ([]byte, error) { return response, nil })
	return err
}

// ItemID returns the request ID of the write with an index, which is the same in all attempts.
func (a *Attempt) ItemID(index int) api.RequestID {
	sum := sha256.Sum256(binary.AppendUvarint(a.ID.Random[:], uint64(index)))
	return api.RequestID{Time: a.ID.Time, Random: [16]byte(sum[:])}
}

// Write writes documents by ID, each on its own. With an error, the results are nil, or have that error
// for the items that it concerns.
func (a *Attempt) Write(ctx context.Context, collection string, items []api.WriteItem, ordered bool) ([]api.WriteResult, error) {
	binding := session.Binding{Name: collection, First: a.ID, Number: a.number}
	level := a.s.e.Opts.Placement.View().Level
	for i := range items {
		item := &items[i]
		item.RequestID = a.ItemID(i)
		item.FullLanguage = (item.Op == api.OpUpdate || item.Op == api.OpUpsert) && level >= placement.Level4
		binding.Creates = binding.Creates || session.Creates(item.Op)
		a.returnedKeys = a.returnedKeys || item.ReturnDoc && a.s.e.isVault(collection)
	}
	// A collection that took the name since the first attempt has no record of that attempt.
	pinned := a.repeated && a.number != 0
	if a.record != "" && a.number == 0 {
		if err := a.bind(ctx, &binding); err != nil {
			return nil, err
		}
		pinned = true
	}
	results, err := a.s.writeItems(ctx, &binding, api.WriteRequest{Items: items, Ordered: ordered}, pinned)
	if pinned && router.CodeOf(err) == api.CodeCollectionNotFound {
		return nil, api.Refuse(api.CodeOutcomeExpired, "%s was dropped or renamed since the first attempt, whose outcome is unknown", collection)
	}
	return results, err
}

// bind finds or creates a collection that the first attempt did not know, and records its number for all attempts.
func (a *Attempt) bind(ctx context.Context, binding *session.Binding) error {
	if err := binding.Bind(ctx, &backend{s: a.s}); err != nil {
		return err
	}
	_, err := a.transact(ctx, func(ctx context.Context, tx *session.Tx) error {
		a.number = 0 // of an earlier run of this function
		if err := a.load(ctx, tx); err != nil || a.number != 0 || a.Response != nil {
			return cmp.Or(err, errRollback)
		}
		a.number = binding.Number
		return a.store(ctx, tx, nil)
	})
	binding.Number = cmp.Or(a.number, binding.Number)
	return err
}

// WriteIn adds the writes by ID, the write by filter or the append of a request to a transaction.
func (a *Attempt) WriteIn(ctx context.Context, tx *session.Tx, req *api.SessionWriteRequest) (api.SessionWriteReply, error) {
	req.Transaction = tx.ID()
	return a.s.writeIn(ctx, tx, req)
}
