package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"unicode/utf8"
	"unsafe"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// writeRejection is the reason for which a write has no effect. Most rejections are stored as results; see Write.
type writeRejection struct {
	holder  txn.ID // with CodeLocked, which is not stored
	code    api.Code
	version uint64
	detail  string
}

// write runs one Write. Its result is added to the digest, because a replica that returns another result has diverged
// even if its rows are equal.
func (a *applier) write(c *Command, r *Result) error {
	w := c.Write
	store, keepDoc, err := a.decide(c, r)
	if err != nil {
		return err
	}
	if !store {
		var code api.Code
		version := r.Wire.Version
		if r.Wire.Error != nil {
			code, version = r.Wire.Error.Code, r.Wire.Error.Version
		}
		a.fold(opResult, nil, uint64(code), version, r.Wire.Time, r.Wire.CreatedAt)
		return nil
	}
	return a.storeResult(&w.Item.RequestID, w.Partition, r, keepDoc)
}

// decide computes the result of a write and applies its effect. store reports whether the result must be stored for
// retries, and keepDoc whether it must include the document.
func (a *applier) decide(c *Command, r *Result) (store, keepDoc bool, err error) {
	w := c.Write
	no := func(code api.Code, version uint64, detail string) {
		r.Wire.Error = &api.Error{Code: code, Version: version}
		r.Detail = TruncateDetail(detail)
	}

	// The following rejections are not stored. A retry either gets them again, or belongs to another group.
	if !a.view.check(w.Partition, w.Epoch) {
		no(api.CodeStaleEpoch, 0, a.view.notOwnedDetail(a.m.group, w.Partition, w.Epoch))
		r.Wire.Error.Epoch = uint64(a.meta.epoch)
		return false, false, nil
	}
	if code, detail := malformed(&w.Item, a.level()); code != api.CodeOK {
		no(code, 0, detail)
		return false, false, nil
	}
	if hlc.Timestamp(w.Item.RequestID.Time) < a.meta.requests && !mutant.On(mutant.ExpiredRuns) {
		no(api.CodeOutcomeExpired, 0, "the request ID is older than what is remembered")
		return false, false, nil
	}
	if known, err := a.replayResult(w, r); err != nil || known {
		return false, false, err
	}
	if a.view.isDropped(w.Collection) {
		no(api.CodeCollectionNotFound, 0, "the collection was dropped")
		return false, false, nil
	}

	if w.Epoch < a.view.bound(w.Collection) {
		no(api.CodeStaleEpoch, 0, unboundDetail)
		return false, false, nil
	}
	if a.view.outdated(w.Collection, w.Epoch) {
		// Not stored: a retry can succeed once the router knows the index.
		no(api.CodeStaleEpoch, 0, outdatedDetail)
		r.Wire.Error.Epoch = uint64(a.view.indexes.Get(w.Collection).epoch)
		return false, false, nil
	}

	if len(a.m.txns.prepared) > 0 {
		if h := a.m.txns.blocks(w.Partition, w.Collection, w.Item.ID); h != nil {
			// Not stored: a retry can succeed once the lock is released.
			no(api.CodeLocked, 0, "")
			r.Holder = h.id
			return false, false, nil
		}
	}

	bodyInRequest := w.Item.Op == api.OpPut || w.Item.Op == api.OpInsert
	if !bodyInRequest && w.Item.Op != api.OpDelete && a.overBudget() {
		no(api.CodeUnavailable, 0, overBudgetDetail)
		return false, false, nil
	}

	rejected, err := a.effect(c, r)
	if err != nil {
		return false, false, err
	}
	if rejected != nil {
		no(rejected.code, rejected.version, rejected.detail)
		r.Holder = rejected.holder
		return rejected.code != api.CodeLocked && rejected.code != api.CodeTxnConflict, false, nil
	}
	return true, !bodyInRequest, nil
}

// malformed returns the error of a write that is invalid regardless of the stored state.
func malformed(w *api.WriteItem, at placement.Level) (api.Code, string) {
	badID := checkID(w.ID, at)
	switch {
	case w.Op == 0:
		return api.CodeBadRequest, "a write without an operation"
	case w.RequestID == api.RequestID{}:
		return api.CodeBadRequest, "a write without a request ID"
	case badID != "":
		return api.CodeBadID, badID
	case (w.Op == api.OpPut || w.Op == api.OpInsert) && len(w.Body) == 0:
		return api.CodeBadDocument, "a write without a document"
	case w.Op == api.OpRestore && w.RestoreVersion == 0:
		return api.CodeBadRequest, "a restore without a version"
	}
	return api.CodeOK, ""
}

// checkID returns why a document ID is invalid, or an empty string.
func checkID(id string, at placement.Level) string {
	switch {
	case at >= placement.Level4 || at < placement.Level2:
	case len(id) > at.MaxIDBytes(): // these messages are replicated, so they must match the released build
		return fmt.Sprintf("the document's ID has %d bytes, the limit is %d", len(id), at.MaxIDBytes())
	case id == doc.EmptyID:
		return "the document's ID is not valid UTF-8, nor an ID of another kind"
	}
	if at >= placement.Level2 {
		if err := doc.CheckID(id); err != nil {
			return err.Error()
		}
		return ""
	}
	if id == "" || len(id) > at.MaxIDBytes() || !utf8.ValidString(id) {
		return fmt.Sprintf("an ID is 1 to %d bytes of UTF-8", at.MaxIDBytes())
	}
	return ""
}

// limits returns the limits for a written document. most is the leader's size limit, or 0 for the default.
func limits(most uint32, at placement.Level) doc.Limits {
	form := at.Form()
	lim := doc.Limits{MaxBytes: int(most), MaxDepth: form.MaxDepth(), Form: form, DollarNames: at >= placement.Level5}
	if most == 0 {
		lim.MaxBytes = form.MaxBytes()
	}
	lim.MaxBytes = min(lim.MaxBytes, api.MaxDocumentBytes)
	return lim
}

func requestKeyOf(p placement.PartitionID, id *api.RequestID) (k requestKey) {
	binary.BigEndian.PutUint32(k[:], uint32(p))
	binary.BigEndian.PutUint64(k[4:], id.Time)
	copy(k[12:], id.Random[:])
	return k
}

func (k *requestKey) partition() placement.PartitionID {
	return placement.PartitionID(binary.BigEndian.Uint32(k[:]))
}

func (k *requestKey) time() uint64 { return binary.BigEndian.Uint64(k[4:]) }

// replayResult fills r with the stored result of an earlier attempt, and reports whether there is one.
func (a *applier) replayResult(w *Write, r *Result) (bool, error) {
	result, found, err := a.findResult(w.Partition, &w.Item.RequestID, ofRequest)
	if err != nil || !found {
		return false, err
	}
	if err := decodeResult(result, r); err != nil {
		return false, err
	}
	if r.Wire.Error == nil && w.Item.ReturnDoc && (w.Item.Op == api.OpPut || w.Item.Op == api.OpInsert) {
		r.Wire.Doc = w.Item.Body
	}
	return true, nil
}

// findResult is lookupResult, but skips the search if the filter of recent requests excludes the ID.
func (a *applier) findResult(p placement.PartitionID, id *api.RequestID, of resultKind) ([]byte, bool, error) {
	if a.m.requests.unseen(id) || mutant.On(mutant.RetryRuns) {
		return nil, false, nil
	}
	return a.lookupResult(p, id, of)
}

// effect applies a write to its document, or returns the rejection.
func (a *applier) effect(c *Command, r *Result) (*writeRejection, error) {
	w, item := c.Write, &c.Write.Item
	a.key = mvcc.AppendDocument(a.key[:0], a.m.group, w.Partition, w.Collection, item.ID)
	before, inBatch := a.docs[string(a.key)]
	current, found, size, err := a.current(item.Op, before, inBatch)
	if err != nil {
		return nil, err
	}
	live := found && !current.Deleted
	if w.Evaluated && differs(&txn.Read{At: w.Base}, &current, live) != nil && !mutant.On(mutant.BaseUnchecked) {
		return &writeRejection{code: api.CodeTxnConflict}, nil
	}
	if no := conditions(item, live, current.Version); no != nil {
		return no, nil
	}

	// Compute the new body before advancing the clock, so that a rejection consumes no timestamp.
	lim := limits(w.MaxBytes, a.level())
	if !found {
		current.Version = a.collectedVersion(countKey{w.Partition, w.Collection})
	}
	next := mvcc.Row{Version: current.Version + 1, Deleted: item.Op == api.OpDelete}
	if mutant.On(mutant.ApplyReadsClock) {
		c.Time = hlc.FromMillis(mutant.Millis())
	}
	ts := max(c.Time, a.meta.clock+1)
	switch item.Op {
	case api.OpPut, api.OpInsert:
		next.Body = item.Body
	case api.OpUpdate, api.OpUpsert:
		var body []byte
		if live {
			body = current.Body
		}
		changed, no := evaluate(body, item.Body, ts, lim)
		if no != nil {
			return no, nil
		}
		next.Body = changed
	case api.OpRestore:
		body, no, err := a.restored(item.RestoreVersion, current.Version, found, before)
		if no != nil || err != nil {
			return no, err
		}
		next.Body = body
	}
	if no := oversize(next.Body, lim.MaxBytes); no != nil {
		return no, nil
	}
	if why := a.misfit(w.Collection, item.ID, next.Body); why != "" {
		return &writeRejection{code: api.CodeWriteRejected, detail: why}, nil
	}
	if item.Op != api.OpPut && item.Op != api.OpInsert {
		a.addDerived(len(next.Body))
	}

	was := prior{found: found, live: live, size: size, times: timesOf(&current), pending: before, inBatch: inBatch, by: w.By}
	if item.Op != api.OpRestore { // a restore has moved the reader, which invalidates the body
		was.body = current.Body
	}
	times := index.Pending{Earliest: ts}
	if item.RestoreCreatedAt != 0 {
		times.Earliest = min(hlc.Timestamp(item.RestoreCreatedAt), ts)
	} else if live {
		times.Created = current.Created
	}
	if h, err := a.indexLockHolder(w.Collection, w.Item.ID, &was, next.Body, times, txn.ID{}); h != nil || err != nil {
		return lockedRejection(h), err
	}

	ts, err = a.nextTimestamp(c.Time)
	if err != nil {
		return nil, err
	}
	next.Created, next.Updated = ts, ts
	if mutant.On(mutant.ApplyRandom) && mutant.Once(8) {
		next.Created--
	}
	if live {
		next.Created = current.Created
	}
	if item.RestoreCreatedAt != 0 {
		next.Version, next.Created = max(next.Version, item.RestoreVersion), min(hlc.Timestamp(item.RestoreCreatedAt), ts)
	}

	if a.level() >= placement.Level4 {
		var how txn.Provenance
		how.Add(&txn.Op{Op: item.Op, Body: item.Body, Paths: w.Paths}, live)
		a.provenance = how.Append(a.provenance[:0])
		next.Provenance = a.provenance
	}
	if err := a.install(countKey{w.Partition, w.Collection}, item.ID, &next, was); err != nil {
		return nil, err
	}

	r.Wire = api.WriteResult{Version: next.Version, Time: uint64(ts), CreatedAt: uint64(next.Created), Created: !live && !next.Deleted}
	if item.ReturnDoc && !next.Deleted {
		r.Wire.Doc = next.Body
	}
	return nil, nil
}

func oversize(body []byte, limit int) *writeRejection {
	if len(body) <= limit {
		return nil
	}
	return &writeRejection{code: api.CodeDocumentTooLarge, detail: fmt.Sprintf("the document has %d bytes, at most %d are allowed", len(body), limit)}
}

// prior describes the version that a new version supersedes.
type prior struct {
	found, live bool
	size        int // of the body
	times       index.Times
	pending     pending
	inBatch     bool
	late        bool // the new version's timestamp is below the clock
	txn         bool // a transaction writes the new version
	by          audit.By
	body        doc.Raw // nil: it was not read
}

// noteAbsent saves a second lookup of the document at a.key, which current has not found.
func (a *applier) noteAbsent() {
	if a.absent == nil {
		a.absent = map[string]struct{}{}
	}
	a.absent[string(a.key)] = struct{}{}
}

// install writes a new version of the document at a.key, and updates the indexes, the counts, the change log and the
// audit log. It appends the version's timestamp to a.key.
func (a *applier) install(k countKey, id string, next *mvcc.Row, was prior) error {
	set := a.view.indexes.Get(k.collection)
	if set != nil && !(was.txn && mutant.On(mutant.IndexTxnUnkept)) {
		if err := a.updateIndexes(set, k, id, next, &was); err != nil {
			return err
		}
	}
	n := a.countsOf(k)
	if was.found && n.rows == n.docs {
		a.garbageAt[k] = next.Updated // the first superseded version
	} else if was.found && was.late {
		a.garbageAt[k] = 0 // the last sweep may have recorded a later timestamp
	}
	n.rows++
	if was.live && !(next.Deleted && mutant.On(mutant.DeleteCounted)) {
		n.docs--
		n.bytes -= uint64(len(id) + was.size)
	}
	if next.Deleted {
		a.m.ids.noteDelete(k.collection, next.Updated)
	} else {
		n.docs++
		n.bytes += uint64(len(id) + len(next.Body))
	}
	a.setCounts(k, n)
	a.noteChange(k, id, next.Updated, was.late)
	if set != nil && set.audited != "" {
		if err := a.auditWrite(set.audited, id, next, &was); err != nil {
			return err
		}
	}

	p := pending{newest: *next}
	if was.inBatch {
		p.older = append(was.pending.older, was.pending.newest)
	}
	a.m.heads.put(a.key, headOf(next))
	a.raiseHighest()
	a.docs[a.keep(a.key)] = p
	a.written.add(a.key, next.Updated)
	a.key = mvcc.AppendTime(a.key, next.Updated)
	a.foldRow(opSet, a.key, a.writer().SetDocument(a.key, next))
	return nil
}

// keep copies a key into a string that is valid until the batch is closed.
func (a *applier) keep(key []byte) string {
	a.keys = append(a.keys, key...)
	kept := a.keys[len(a.keys)-len(key):]
	return unsafe.String(unsafe.SliceData(kept), len(kept)) // not changed before clear
}

// stringBytes returns the bytes of a string without copying. They must not be modified.
func stringBytes(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// current returns the newest version of the document at a.key, and the size of its body. The body is guaranteed to be
// set only for updates and upserts.
func (a *applier) current(op api.WriteOp, p pending, inBatch bool) (row mvcc.Row, found bool, size int, err error) {
	if inBatch {
		return p.newest, true, len(p.newest.Body), nil
	}
	if a.isAboveHighest() {
		return row, false, 0, nil
	}
	if op != api.OpUpdate && op != api.OpUpsert {
		if h, ok := a.m.heads.get(a.key); ok {
			return mvcc.Row{Version: h.version, Created: h.created, Updated: h.updated, Deleted: h.deleted}, true, int(h.size), nil
		}
	}
	// After a move, the cache of newest versions is stale until the batch is committed.
	if a.m.newest.Enabled() && !a.moved {
		if row, ok := a.m.newest.Get(a.key, 0, a.body); ok {
			a.body = row.Body[:0]
			return row, true, len(row.Body), nil
		}
	}
	if _, isAbsent := a.absent[string(a.key)]; isAbsent {
		return row, false, 0, nil
	}
	reader, err := a.read()
	if err != nil {
		return row, false, 0, err
	}
	row, found, err = reader.Newest(a.key)
	// A transaction needs the head again. The reader may still see a tombstone that this batch has collected.
	if found && !row.Deleted && !a.moved {
		a.m.heads.put(a.key, headOf(&row))
	}
	return row, found, len(row.Body), err
}

// conditions returns the rejection of a write whose preconditions do not hold, or nil.
func conditions(w *api.WriteItem, live bool, version uint64) *writeRejection {
	if !live {
		switch {
		case w.Op == api.OpUpdate || w.Op == api.OpDelete || w.Cond&api.CondPresent != 0:
			return &writeRejection{code: api.CodeNotFound}
		case w.IfVersion != 0:
			return &writeRejection{code: api.CodeVersionConflict, detail: "the document does not exist"}
		}
		return nil
	}
	switch {
	case w.Op == api.OpInsert || w.Cond&api.CondAbsent != 0:
		return &writeRejection{code: api.CodeAlreadyExists, version: version}
	case w.IfVersion != 0 && w.IfVersion != version && !mutant.On(mutant.VersionUnchecked):
		return &writeRejection{code: api.CodeVersionConflict, version: version}
	}
	return nil
}

// evaluate applies update operators to a body. A nil body creates a new document.
func evaluate(body, operators []byte, now hlc.Timestamp, lim doc.Limits) ([]byte, *writeRejection) {
	u, err := update.Parse(operators, lim.Form)
	if err == nil {
		var changed doc.Raw
		if changed, err = u.Apply(body, now, lim); err == nil {
			return changed, nil
		}
	}
	if e, ok := errors.AsType[*update.Error](err); ok {
		return nil, &writeRejection{code: e.Code, detail: e.Error()}
	}
	return nil, &writeRejection{code: api.CodeUpdateFailed, detail: err.Error()}
}

// restored returns the body of an old version. It searches the batch first, and then the stored rows.
func (a *applier) restored(version, newest uint64, found bool, p pending) ([]byte, *writeRejection, error) {
	if !found {
		return nil, &writeRejection{code: api.CodeNotFound}, nil
	}
	if version > newest {
		return nil, &writeRejection{code: api.CodeVersionNotFound, version: newest}, nil
	}
	var row mvcc.Row
	hit := false
	match := func(r mvcc.Row) bool {
		if r.Version == version {
			row, hit = r, true
		}
		return hit
	}
	match(p.newest)
	for _, r := range p.older {
		match(r)
	}
	if !hit {
		reader, err := a.read()
		if err != nil {
			return nil, nil, err
		}
		if row, hit, err = reader.Numbered(a.key, version); err != nil {
			return nil, nil, err
		}
		row.Body = append([]byte(nil), row.Body...)
	}
	switch {
	case !hit:
		return nil, &writeRejection{code: api.CodeHistoryExpired, version: newest}, nil
	case row.Deleted:
		return nil, &writeRejection{
			code: api.CodeVersionNotFound, version: newest, detail: "that version is a deletion",
		}, nil
	}
	return row.Body, nil, nil
}
