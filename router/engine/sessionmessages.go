package engine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// The session messages of the native protocol. The requests that a transaction makes are authorized and
// audited one by one, so these methods check only what the transaction serves from its own memory.

// SessionBegin begins a transaction that the session holds.
func (s *Session) SessionBegin(ctx context.Context, req *api.SessionBeginRequest) (*api.SessionBeginReply, *api.Error) {
	if e := s.Authorize(api.KindSessionBegin, req); e != nil {
		return nil, e
	}
	timeout, idle := time.Duration(req.TimeoutMillis)*time.Millisecond, time.Duration(req.IdleMillis)*time.Millisecond
	if timeout > maxHeldTime || idle > maxHeldIdle {
		return nil, api.Refuse(api.CodeBadRequest, "a transaction may last %s and be idle for %s at most", maxHeldTime, maxHeldIdle)
	}
	secret := (&backend{s: s}).NewRequestID()
	o := session.Options{
		ID: s.transactionID(ctx, secret), ReadOnly: req.ReadOnly, At: hlc.Timestamp(req.AtTime),
		Timeout: cmp.Or(timeout, session.DefaultTimeout), CheckUnique: true, Latest: true, Attempt: 1,
	}
	if r := req.Retry; r != nil {
		o.Born, o.Attempt = hlc.Timestamp(r.Born), max(r.Attempt, r.Attempt+1)
	}
	t, e := s.hold(o, cmp.Or(idle, maxHeldIdle))
	if e != nil {
		return nil, e
	}
	defer t.release()
	return &api.SessionBeginReply{Transaction: secret, ID: o.ID, Born: uint64(t.tx.Born()), Attempt: o.Attempt}, nil
}

// SessionGet reads a document in a transaction.
func (s *Session) SessionGet(ctx context.Context, req *api.SessionGetRequest) (*api.GetResult, *api.Error) {
	if e := s.Authorize(api.KindGet, &api.GetRequest{Collection: req.Collection, IDs: []string{req.ID}}); e != nil {
		return nil, e
	}
	if e := router.CheckID(req.Collection, req.ID); e != nil {
		return nil, e
	}
	var result api.GetResult
	return &result, s.inTransaction(ctx, req.Transaction, req, func(t *heldTx) error {
		get := t.tx.Get
		if req.ForUpdate {
			get = t.tx.GetForUpdate
		}
		d, err := get(ctx, req.Collection, req.ID)
		if d != nil {
			result.Doc = *d
		} else {
			result.Error = api.Refuse(api.CodeNotFound, "%s does not exist", router.Subject{Collection: req.Collection, ID: req.ID})
		}
		return err
	})
}

// queryPageBytes is the size after which SessionQuery starts a new page.
const queryPageBytes = 1 << 20

// SessionQuery runs a query in a transaction. Pages but the last go to send.
func (s *Session) SessionQuery(ctx context.Context, req *api.SessionQueryRequest, send router.Send) (*api.FindPage, *api.Error) {
	if e := cmp.Or(s.Authorize(api.KindSessionQuery, req), checkSessionQuery(&req.Query)); e != nil {
		return nil, e
	}
	var page api.FindPage
	e := s.inTransaction(ctx, req.Transaction, req, func(t *heldTx) (err error) {
		page, err = t.tx.Query(ctx, req.Query)
		return err
	})
	if e != nil {
		return nil, e
	}
	page.Named, page.IDs, page.Narrow, page.Searches = false, nil, false, nil // they are in the read set
	page.Filter = nil
	for n, size := 0, 0; n < len(page.Docs); n++ {
		if size >= queryPageBytes || n == api.MaxItems {
			if err := send(&api.FindPage{Docs: page.Docs[:n], Shown: page.Shown, Time: page.Time}); err != nil {
				return nil, s.e.ToReadError(err, router.Subject{Collection: req.Query.Collection})
			}
			page.Docs, n, size = page.Docs[n:], 0, 0
		}
		size += len(page.Docs[n].ID) + len(page.Docs[n].Body)
	}
	return &page, nil
}

func checkSessionQuery(q *api.FindRequest) *api.Error {
	if q.AtTime != 0 || q.Level != api.LevelStrict || len(q.Own) > 0 || q.Narrow || q.NotBefore != 0 {
		return api.Refuse(api.CodeBadRequest, "a query in a session has no AtTime, Level, Own, Narrow or NotBefore: its transaction sets them")
	}
	return nil
}

// SessionWrite buffers writes in a transaction, or commits a write by filter or an append. An error ends
// the transaction, which may have a part of the write.
func (s *Session) SessionWrite(ctx context.Context, req *api.SessionWriteRequest) (*api.SessionWriteReply, *api.Error) {
	if e := s.Authorize(api.KindSessionWrite, req); e != nil {
		return nil, e
	}
	if req.Transaction == (api.RequestID{}) {
		return s.writeAlone(ctx, req)
	}
	reply := new(api.SessionWriteReply)
	return reply, s.inTransaction(ctx, req.Transaction, nil, func(t *heldTx) error {
		attempts, latest := s.beginAttempts(ctx)
		err := t.write(attempts, req, reply)
		id := ""
		if len(req.Items) == 1 {
			id = req.Items[0].ID
		}
		s.auditOutcome(req.Collection, id, latest, err)
		if err != nil && !mutant.On(mutant.SessionKeepsFailedWrite) {
			t.end(ctx)
		}
		return err
	})
}

func (t *heldTx) write(ctx context.Context, req *api.SessionWriteRequest, reply *api.SessionWriteReply) error {
	if req.RequestID != (api.RequestID{}) {
		return api.Refuse(api.CodeBadRequest, "%s: a write in a transaction has no request ID", req.Collection)
	}
	if err := t.detach(req); err != nil {
		return err
	}
	_, before := t.tx.Size()
	var err error
	*reply, err = t.s.writeIn(ctx, t.tx, req)
	if _, after := t.tx.Size(); req.Where != nil { // detach has charged the other kinds
		err = cmp.Or(err, t.charge(max(after-before, 0)))
	}
	if err != nil {
		return err
	}
	if t.token == nil && t.tx.Written() > 0 {
		c, id, err := t.tx.Coordinator(ctx)
		if err != nil {
			return err
		}
		v, coll, err := t.s.e.Opts.Placement.LookupNumber(ctx, c.Name, placement.CollectionID(c.Number))
		if router.CodeOf(err) == api.CodeCollectionNotFound {
			return errRebound(c.Name)
		}
		if err != nil {
			return t.s.e.ToReadError(err, router.Subject{Collection: c.Name})
		}
		t.token = commitToken(t.tx.ID(), router.PartitionOf(v, coll, id))
	}
	reply.Token = t.token
	return nil
}

// writeIn adds the write of a request to a transaction.
func (s *Session) writeIn(ctx context.Context, tx *session.Tx, req *api.SessionWriteRequest) (reply api.SessionWriteReply, err error) {
	switch {
	case req.Append != nil:
		if err = s.checkAppend(ctx, req); err == nil {
			reply.Version, err = tx.Append(ctx, req.Collection, req.Append)
		}
		return reply, err
	case req.Where == nil:
		if e := s.checkItems(ctx, req); e != nil {
			return reply, e
		}
		_, err = tx.Write(ctx, req.Collection, req.Items...)
		return reply, err
	}
	w, e := filterWrite(req)
	if e != nil {
		return reply, e
	}
	done, err := tx.WriteWhere(ctx, w)
	return writeReply(&done), err
}

// checkItems rejects at the write what the commit would reject whatever is stored. It selects the whole
// update language where the cluster level has it.
func (s *Session) checkItems(ctx context.Context, req *api.SessionWriteRequest) *api.Error {
	if e := cmp.Or(router.CheckName(req.Collection), s.Authorize(api.KindWrite, &api.WriteRequest{Collection: req.Collection, Items: req.Items})); e != nil {
		return e
	}
	v := s.e.Opts.Placement.View()
	for i := range req.Items {
		item := &req.Items[i]
		if item.ReturnDoc || item.Op == api.OpRestore || item.RestoreCreatedAt != 0 {
			return api.Refuse(api.CodeBadRequest, "%s: a write in a transaction returns no document and restores none", router.Subject{Collection: req.Collection, ID: item.ID})
		}
		item.RequestID = req.Transaction
		if (item.Op == api.OpUpdate || item.Op == api.OpUpsert) && v.Level >= placement.Level4 {
			item.FullLanguage = true
		}
		if e := s.e.CheckItem(ctx, v, req.Collection, item); e != nil {
			return e
		}
	}
	return nil
}

// writeAlone commits a write by filter or an append outside a transaction.
func (s *Session) writeAlone(ctx context.Context, req *api.SessionWriteRequest) (*api.SessionWriteReply, *api.Error) {
	if req.Append != nil {
		return s.appendAlone(ctx, req)
	}
	w, e := filterWrite(req)
	if e != nil {
		return nil, e
	}
	if req.RequestID != (api.RequestID{}) {
		reply, e := s.writeOnce(ctx, req, "", func(ctx context.Context, tx *session.Tx) (api.SessionWriteReply, error) {
			done, err := tx.WriteWhere(ctx, w)
			return writeReply(&done), err
		})
		if e == nil {
			done := session.Result{Modified: reply.Modified, UpsertedID: reply.UpsertedID, Document: reply.Doc, Timestamp: hlc.Timestamp(reply.Time)}
			reply.Doc = w.Committed(&done)
		}
		return reply, e
	}
	done, err := s.WriteWhere(ctx, w)
	reply := writeReply(&done)
	reply.Error = s.toError(err)
	if done.Matched == 0 && err != nil {
		return nil, reply.Error
	}
	return &reply, nil
}

// sessionWrite is the write of a SessionWriteRequest in a transaction. It may be called several times.
type sessionWrite func(context.Context, *session.Tx) (api.SessionWriteReply, error)

// writeOnce commits a write together with a session record of its reply, unless that exists. The record is
// in the partition of a placement key of the collection, unless that is empty.
func (s *Session) writeOnce(ctx context.Context, req *api.SessionWriteRequest, near string, write sessionWrite) (*api.SessionWriteReply, *api.Error) {
	// A principal that this node has delegated may use session records. run audits a denial for it.
	return run(ctx, s, api.KindSessionWrite, req, func(ctx context.Context, req *api.SessionWriteRequest) (*api.SessionWriteReply, *api.Error) {
		delegated := s.e.SessionOf(s.e.Auth.WithUser(ctx, s.caller))
		reply, err := delegated.writeRecorded(ctx, s.transactionID(ctx, req.RequestID), req.Collection, near, write)
		return reply, s.toError(err)
	})
}

func (s *Session) writeRecorded(ctx context.Context, id api.RequestID, collection, near string, write sessionWrite) (*api.SessionWriteReply, error) {
	if e := s.e.checkRequestTime(ctx, id); e != nil {
		return nil, e
	}
	now := s.e.Opts.Clock.Now()
	key, err := s.recordID(ctx, &OperationID{Key: SessionKey("", id.AppendTo(nil))}, collection, near, "write")
	if err != nil {
		return nil, err
	}
	var reply api.SessionWriteReply
	var last *session.Tx
	err = s.Transact(ctx, session.Options{Timeout: maxHeldTime}, func(tx *session.Tx) error {
		last = tx
		record, err := readRecord(ctx, tx, key)
		if err != nil {
			return err
		}
		if len(record.results) > 0 && !mutant.On(mutant.SessionWriteRepeated) {
			stored, _ := record.results[0].Bytes()
			err := api.Decode(stored, &reply)
			reply.Time = uint64(record.updated)
			return cmp.Or(err, errRollback)
		}
		if reply, err = write(ctx, tx); err != nil {
			return err
		}
		kept := reply
		if kept.Doc != nil && s.e.isVault(collection) {
			kept = api.SessionWriteReply{Error: api.Refuse(api.CodeOutcomeExpired, "%s", lostResult)}
		}
		record.results = []doc.Raw{doc.AppendBytes(nil, api.Append(nil, &kept))}
		return record.write(ctx, tx, 0, now)
	})
	switch {
	case err == nil:
		reply.Time = last.Result().Time
	case !errors.Is(err, errRollback):
		return nil, err
	case reply.Error != nil && reply.Error.Code == api.CodeOutcomeExpired:
		return nil, reply.Error
	case reply.Doc != nil: // the user may have lost the permission since
		if e := s.Authorize(api.KindGet, &api.GetRequest{Collection: collection, IDs: []string{reply.Doc.ID}}); e != nil {
			return nil, e
		}
	}
	return &reply, nil
}

func filterWrite(req *api.SessionWriteRequest) (*session.FilterWrite, *api.Error) {
	switch w := req.Where; {
	case w == nil || len(req.Items) > 0:
		return nil, api.Refuse(api.CodeBadRequest, "%s: a session write has one of Items (in a transaction), Where and Append", req.Collection)
	case w.Batched && cmp.Or(req.Transaction, req.RequestID) != (api.RequestID{}):
		return nil, api.Refuse(api.CodeBadRequest, "%s: a batched write has no transaction and no request ID", req.Collection)
	case w.Query.Collection != "" || w.Query.Want != 0 || len(w.Query.Cursor) > 0 || w.Query.Explain || w.Return > uint8(session.ReturnNew):
		return nil, api.Refuse(api.CodeBadRequest, "%s: the query of a write has no Collection, Want, Cursor or Explain, and Return is 0, 1 or 2", req.Collection)
	case query.IsReplacement(w.Query.Update) && w.Query.Limit != 1 && w.Return == 0:
		return nil, api.Refuse(api.CodeBadUpdate, "%s: %s", req.Collection, query.ReplacesMany)
	}
	w := &session.FilterWrite{Query: req.Where.Query, Delete: req.Where.Delete, UpsertID: req.Where.UpsertID, Return: session.Return(req.Where.Return), Batched: req.Where.Batched}
	w.Query.Collection = req.Collection
	return w, checkSessionQuery(&w.Query)
}

func writeReply(r *session.Result) api.SessionWriteReply {
	return api.SessionWriteReply{Matched: r.Matched, Modified: r.Modified, UpsertedID: r.UpsertedID, Doc: r.Document, Time: uint64(r.Timestamp), Next: r.Next, Cost: r.Cost}
}

// SessionCommit commits a transaction. If the session does not hold it, the token locates its coordinator
// partition, which reports the outcome and aborts a commit that is still undecided.
func (s *Session) SessionCommit(ctx context.Context, req *api.SessionEndRequest) (*api.CommitReply, *api.Error) {
	if e := s.Authorize(api.KindSessionCommit, req); e != nil {
		return nil, e
	}
	id := s.transactionID(ctx, req.Transaction)
	t, e := s.acquire(ctx, id)
	if e != nil {
		return nil, e
	}
	if t == nil {
		return s.resolve(ctx, id, req.Token)
	}
	defer t.release()
	if !bytes.Equal(req.Token, t.token) { // without it the client could not learn the outcome
		return nil, api.Refuse(api.CodeBadRequest, "the commit lacks the token of the transaction's last write")
	}
	if err := t.views.validate(ctx); err != nil {
		t.end(ctx)
		return nil, s.toError(err)
	}
	clear(t.views.bound) // a repeated commit must report the outcome of this one
	reply, err := t.tx.Commit(ctx)
	if e = s.toError(err); e == nil || !e.Code.Unknown() {
		t.end(ctx)
	}
	return &reply, e
}

func (s *Session) resolve(ctx context.Context, id api.RequestID, token []byte) (*api.CommitReply, *api.Error) {
	if len(token) == 0 || mutant.On(mutant.SessionOutcomeAssumed) {
		return nil, errNotHeld
	}
	var p placement.PartitionID
	if len(token) > 4 {
		p = placement.PartitionID(binary.BigEndian.Uint32(token))
	}
	if !bytes.Equal(token, commitToken(id, p)) || uint32(p) >= s.e.Opts.Placement.View().Partitions() {
		return nil, api.Refuse(api.CodeBadRequest, "the token is not of this transaction and this user")
	}
	reply, err := retryRequest(ctx, true, true, func() (*api.CommitReply, *api.Error) { return s.e.Commits.Resolve(ctx, id, p) })
	return &reply, s.toError(err)
}

// commitToken encodes a coordinator partition: its number in 4 bytes, then 8 bytes of a checksum with the ID.
func commitToken(id api.RequestID, p placement.PartitionID) []byte {
	token := binary.BigEndian.AppendUint32(nil, uint32(p))
	sum := sha256.Sum256(id.AppendTo(bytes.Clone(token)))
	return append(token, sum[:8]...)
}

// SessionRollback ends a transaction without effect. It does nothing after a commit.
func (s *Session) SessionRollback(ctx context.Context, req *api.SessionEndRequest) *api.Error {
	if e := s.Authorize(api.KindSessionRollback, req); e != nil {
		return e
	}
	t, e := s.acquire(ctx, s.transactionID(ctx, req.Transaction))
	if t != nil {
		t.end(ctx)
		t.release()
	}
	return e
}

var errNotHeld = api.Refuse(api.CodeTxnAborted, "the transaction is not open on this connection: it has ended, failed or timed out (run it again)")

// inTransaction runs a request in a held transaction. It detaches req unless that is nil.
func (s *Session) inTransaction(ctx context.Context, secret api.RequestID, req api.Message, do func(*heldTx) error) *api.Error {
	t, e := s.acquire(ctx, s.transactionID(ctx, secret))
	if t == nil {
		return cmp.Or(e, errNotHeld)
	}
	defer t.release()
	if req != nil {
		if err := t.detach(req); err != nil {
			return s.toError(err)
		}
	}
	return s.toError(do(t))
}

func (s *Session) toError(err error) *api.Error {
	if err == nil {
		return nil
	}
	return s.e.ToError(err, router.Subject{})
}
