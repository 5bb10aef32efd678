package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// evaluatePart validates a part, and evaluates its writes at ts. It returns the intents, or a conflict.
func (a *applier) evaluatePart(t *Txn, p placement.PartitionID, part *txn.Part, ts hlc.Timestamp) ([]txn.Intent, *txn.Conflict, error) {
	if no, err := a.validate(t.Epoch, p, part, t.ID); no != nil || err != nil {
		return nil, no, err
	}
	return a.intents(p, part, ts, t.ID)
}

// validate returns a conflict if something that a part has read has changed since, or if another transaction holds a
// conflicting lock.
func (a *applier) validate(epoch placement.Epoch, p placement.PartitionID, part *txn.Part, self txn.ID) (*txn.Conflict, error) {
	if no := a.view.unbound(part, epoch); no != nil {
		return no, nil
	}
	for i := range part.Reads {
		r := &part.Reads[i]
		if h := a.m.txns.intentOn(p, r.Collection, r.ID, self); h != nil {
			return lockConflict(h, r.Collection, r.ID), nil
		}
		if no := a.notDropped(r.Collection); no != nil {
			return no, nil
		}
		row, live, err := a.newest(p, r.Collection, r.ID)
		if err != nil {
			return nil, err
		}
		if r.At == txn.Exists && a.level() >= placement.Level4 {
			if !live {
				return &txn.Conflict{Code: api.CodeReferenceViolation, Collection: r.Collection, ID: r.ID}, nil
			}
		} else if no := differs(r, &row, live); no != nil {
			return no, nil
		}
	}
	examined := 0
	for i := range part.Ranges {
		r := &part.Ranges[i]
		if r.Index != 0 {
			if no, err := a.validateSearch(r, self); no != nil || err != nil {
				return no, err
			}
			continue
		}
		if no := cmp.Or(a.view.staleEntries(r, epoch), a.view.checkGroupPartitions(r)); no != nil {
			return no, nil
		}
		if h, id, err := a.writerInRange(p, r, self); h != nil || err != nil {
			return lockConflict(h, r.Collection, id), err
		}
		if no := a.notDropped(r.Collection); no != nil {
			return no, nil
		}
		if r.At < a.view.horizons.Get(r.Collection) {
			return tooOld(r), nil
		}
		id, found, err := a.newerInRange(p, r, &examined)
		if err != nil {
			return nil, err
		}
		if found && !mutant.On(mutant.RangesUnvalidated) {
			return writtenSince(r, id), nil
		}
	}
	for i := range part.Writes {
		w := &part.Writes[i]
		if h := a.m.txns.blocksOther(p, w.Collection, w.ID, self); h != nil && !mutant.On(mutant.LocksUnlooked) {
			return lockConflict(h, w.Collection, w.ID), nil
		}
		if _, ofIndex := unique.OfIndex(w.Collection); ofIndex && a.view.isDropped(w.Collection) {
			if !slices.ContainsFunc(w.Ops, func(o txn.Op) bool { return o.Op == api.OpInsert }) {
				// Values are inserted only after all groups know the index, so there is no entry to delete. A put is
				// for a global index that this group has dropped, and that other groups still have.
				continue
			}
			return &txn.Conflict{Code: api.CodeStaleEpoch, Collection: w.Collection, ID: w.ID, Detail: "the group does not know the unique index"}, nil
		}
		if no := a.notDropped(w.Collection); no != nil {
			return no, nil
		}
		if a.view.outdated(w.Collection, epoch) || a.outdatedEntry(w.Collection, epoch) {
			return &txn.Conflict{Code: api.CodeStaleEpoch, Collection: w.Collection, ID: w.ID, Detail: outdatedDetail}, nil
		}
	}
	return nil, nil
}

func lockConflict(h *preparedTxn, c placement.CollectionID, id string) *txn.Conflict {
	if h == nil {
		return nil
	}
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: c, ID: id, Holder: h.id}
}

// differs returns a conflict if a document has changed since it was read.
func differs(r *txn.Read, row *mvcc.Row, live bool) *txn.Conflict {
	var detail string
	switch {
	case !live && r.At == 0 || live && row.Updated == r.At:
		return nil
	case mutant.On(mutant.ReadsUnvalidated) && r.At != 0, mutant.On(mutant.AbsenceUnvalidated) && r.At == 0:
		return nil
	case !live:
		detail = "was deleted since it was read"
	case r.At == 0:
		detail = "was created since it was not found"
	default:
		detail = "was written since it was read"
	}
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, ID: r.ID, Version: row.Version, Detail: detail}
}

func tooOld(r *txn.Range) *txn.Conflict {
	return &txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection, ID: r.Prefix, Range: true, Detail: "was read longer ago than the retention window"}
}

func (a *applier) notDropped(c placement.CollectionID) *txn.Conflict {
	if a.view.isDropped(c) {
		return &txn.Conflict{Code: api.CodeCollectionNotFound, Collection: c}
	}
	return nil
}

// newest returns a document's newest version, possibly without its body, and whether the document exists.
func (a *applier) newest(p placement.PartitionID, c placement.CollectionID, id string) (mvcc.Row, bool, error) {
	a.key = mvcc.AppendDocument(a.key[:0], a.m.group, p, c, id)
	before, inBatch := a.docs[string(a.key)]
	row, found, _, err := a.current(api.OpPut, before, inBatch)
	return row, found && !row.Deleted, err
}

// rangeSpan returns the keys [start, end) of a range in a partition.
func rangeSpan(g placement.GroupID, p placement.PartitionID, r *txn.Range) (start, end []byte) {
	start = mvcc.AppendID(mvcc.AppendCollection(nil, g, p, r.Collection), r.Prefix)
	end = mvcc.AppendEnd(nil, start)
	if from := mvcc.AppendDocument(nil, g, p, r.Collection, r.From); r.From != "" && bytes.Compare(from, start) > 0 {
		start = from
	}
	if r.To != "" {
		// The terminator ends an ID and sorts below the escape. So this key follows all versions of To, and precedes
		// the next ID.
		to := mvcc.AppendDocument(nil, g, p, r.Collection, r.To)
		to[len(to)-1]++
		if bytes.Compare(to, end) < 0 {
			end = to
		}
	}
	return start, end
}

// newerInPartition finds a document of the range that was written after the range was read. It searches the stored
// rows and the batch.
func (a *applier) newerInPartition(p placement.PartitionID, r *txn.Range) (id string, found bool, err error) {
	start, end := rangeSpan(a.m.group, p, r)
	var first []byte
	if single(r) {
		if doc, written := a.docs[string(start)]; written && doc.newest.Updated > r.At {
			return r.From, true, nil
		}
	} else {
		for key, doc := range a.docs {
			if k := stringBytes(key); doc.newest.Updated > r.At && bytes.Compare(k, start) >= 0 && bytes.Compare(k, end) < 0 && (first == nil || bytes.Compare(k, first) < 0) {
				first = k
			}
		}
		first = bytes.Clone(first)
	}
	stored, err := a.storedNewer(start, end, r.At)
	if err != nil {
		return "", false, err
	}
	if first == nil || stored != nil && bytes.Compare(stored, first) < 0 {
		first = stored
	}
	if first == nil {
		return "", false, nil
	}
	k, err := mvcc.DecodeDocument(mvcc.AppendTime(first, 0)[groupBytes:])
	return k.ID, true, err
}

// storedNewer is mvcc.Reader.FirstNewer on the state before the batch. The list of written rows usually saves the
// scan, but it lacks the documents of a partition that has arrived in this batch.
func (a *applier) storedNewer(start, end []byte, at hlc.Timestamp) (key []byte, err error) {
	if !a.moved && a.m.written.untouched(start, end, at) {
		return nil, nil
	}
	reader, err := a.read()
	if err != nil {
		return nil, err
	}
	return reader.FirstNewer(start, end, at)
}

// intents evaluates the writes of a part at ts. It returns a conflict for the first write that fails.
func (a *applier) intents(p placement.PartitionID, part *txn.Part, ts hlc.Timestamp, self txn.ID) ([]txn.Intent, *txn.Conflict, error) {
	if len(part.Writes) == 0 {
		return nil, nil, nil
	}
	out := make([]txn.Intent, 0, len(part.Writes))
	var seen map[docRef]struct{}
	if len(part.Writes) > 1 {
		seen = make(map[docRef]struct{}, len(part.Writes))
	}
	for i := range part.Writes {
		w := &part.Writes[i]
		if _, twice := seen[docRef{p, w.Collection, w.ID}]; twice {
			return nil, &txn.Conflict{Code: api.CodeBadRequest, Collection: w.Collection, ID: w.ID, Detail: "is named twice"}, nil
		}
		if seen != nil {
			seen[docRef{p, w.Collection, w.ID}] = struct{}{}
		}
		n, no, err := a.intent(p, w, part.Label, ts)
		if no != nil || err != nil {
			return nil, no, err
		}
		if h, err := a.indexLockHolderOf(p, &n, self); h != nil || err != nil {
			return nil, lockConflict(h, w.Collection, w.ID), err
		}
		if a.addDerived(len(n.Body)); a.derivedBytes-a.derivedBefore > maxDerivedBytes {
			return nil, &txn.Conflict{Code: api.CodeDocumentTooLarge, Collection: w.Collection, ID: w.ID, Detail: tooMuchDetail}, nil
		}
		out = append(out, n)
	}
	return out, nil, nil
}

var tooMuchDetail = fmt.Sprintf("the documents that the transaction writes have more than %d MiB together (split it)", maxDerivedBytes>>20)

func (a *applier) intent(p placement.PartitionID, w *txn.Write, label string, ts hlc.Timestamp) (txn.Intent, *txn.Conflict, error) {
	n := txn.Intent{Collection: w.Collection, ID: w.ID, CreatedOffset: w.CreatedOffset}
	reject := func(code api.Code, version uint64, detail string) (txn.Intent, *txn.Conflict, error) {
		return n, &txn.Conflict{Code: code, Collection: w.Collection, ID: w.ID, Version: version, Detail: TruncateDetail(detail)}, nil
	}
	if bad := checkID(w.ID, a.level()); bad != "" {
		return reject(api.CodeBadID, 0, bad)
	}
	readOp := api.OpPut
	_, ofIndex := unique.OfIndex(w.Collection)
	if ofIndex && a.view.isDropped(w.Collection) {
		n.LockOnly = true // see validate; the index's entries may stay stored until the batch is committed
		return n, nil, nil
	}
	if ofIndex {
		readOp = api.OpUpdate // the body is needed: it names the entry's holder
	}
	for i := range w.Ops {
		if op := w.Ops[i].Op; op == api.OpUpdate || op == api.OpUpsert {
			readOp = op
		}
	}
	a.key = mvcc.AppendDocument(a.key[:0], a.m.group, p, w.Collection, w.ID)
	before, inBatch := a.docs[string(a.key)]
	current, found, _, err := a.current(readOp, before, inBatch)
	if err != nil {
		return n, nil, err
	}
	if !found {
		current.Version = a.collectedVersion(countKey{p, w.Collection})
		a.noteAbsent()
	}
	lim := limits(w.MaxBytes, a.level())
	was := found && !current.Deleted
	live, version, body, done := was, current.Version, []byte(nil), 0
	if was {
		n.Created = current.Created
		body = bytes.Clone(current.Body) // the engine's memory
	}
	how, recorded := txn.Provenance{Label: label}, a.level() >= placement.Level4 && !unique.IsEntries(w.Collection)
	for i := range w.Ops {
		o := &w.Ops[i]
		if ofIndex && isEntryNoop(o, live, body) {
			continue
		}
		done++
		if no := conditions(&api.WriteItem{Op: o.Op, Cond: o.Cond, IfVersion: o.IfVersion}, live, version); no != nil {
			if unique.IsEntries(w.Collection) {
				no, err := a.notUnique(p, w, no)
				return n, no, err
			}
			return reject(no.code, no.version, no.detail)
		}
		switch o.Op {
		case api.OpPut, api.OpInsert:
			if len(o.Body) == 0 {
				return reject(api.CodeBadDocument, 0, "a write without a document")
			}
			body = o.Body
		case api.OpUpdate, api.OpUpsert:
			old := body
			if !live {
				old = nil
			}
			changed, no := evaluate(old, o.Body, ts, lim)
			if no != nil {
				return reject(no.code, no.version, no.detail)
			}
			body = changed
		}
		if recorded {
			how.Add(o, live)
		}
		if live = o.Op != api.OpDelete; !live {
			body, n.Created = nil, 0
		}
		version = current.Version + 1
		if no := oversize(body, lim.MaxBytes); no != nil {
			return reject(no.code, 0, no.detail)
		}
	}
	if done == 0 {
		return txn.Intent{Collection: w.Collection, ID: w.ID, LockOnly: true}, nil, nil
	}
	if why := a.misfit(w.Collection, w.ID, body); why != "" {
		return reject(api.CodeWriteRejected, 0, why)
	}
	n.Version, n.Body, n.Event = current.Version+1, body, w.Ops[len(w.Ops)-1].Event
	if o := &w.Ops[len(w.Ops)-1]; o.RestoreCreatedAt != 0 {
		n.Version, n.Created = max(n.Version, o.RestoreVersion), min(hlc.Timestamp(o.RestoreCreatedAt), ts)
	}
	n.Deleted = !live
	if n.LockOnly = !live && !was; n.LockOnly {
		n.Version, n.Deleted = 0, false
	} else if recorded {
		n.Provenance = how.Append(nil)
	}
	return n, nil, nil
}

// isEntryNoop reports whether an operation on a unique index entry has no effect: it inserts an entry that the
// document already has, or deletes one that it does not have. Both happen during the index build, which creates the
// entries in document order.
func isEntryNoop(o *txn.Op, live bool, body []byte) bool {
	same := live && bytes.Equal(body, o.Body)
	return o.Op != api.OpDelete && same || o.Op == api.OpDelete && !same
}

// notUnique converts the rejected write of a unique index entry into a conflict.
func (a *applier) notUnique(p placement.PartitionID, w *txn.Write, no *writeRejection) (*txn.Conflict, error) {
	c := &txn.Conflict{Code: api.CodeDuplicateValue, Collection: w.Collection, ID: w.ID}
	if no.code != api.CodeAlreadyExists {
		c.Code, c.Detail = api.CodeInternal, "a unique value of the document has no entry (run idb check)"
		if a.level() >= placement.Level3 { // usually a concurrent write has changed the document
			c.Code = api.CodeTxnConflict
		}
		return c, nil
	}
	a.key = mvcc.AppendDocument(a.key[:0], a.m.group, p, w.Collection, w.ID)
	before, inBatch := a.docs[string(a.key)]
	row, _, _, err := a.current(api.OpUpdate, before, inBatch) // with its body
	if err != nil {
		return nil, err
	}
	c.Detail, _ = unique.Holder(row.Body)
	return c, nil
}

// applyIntents writes intents as versions at the commit timestamp c. The documents cannot have changed since the
// intents were evaluated: either they were locked, or this is the same command.
func (a *applier) applyIntents(p placement.PartitionID, by audit.By, intents []txn.Intent, c hlc.Timestamp) error {
	for i := range intents {
		n := &intents[i]
		if n.LockOnly {
			continue
		}
		if a.view.isPurged(n.Collection) || a.level() < placement.Level3 && a.view.isDropped(n.Collection) {
			continue // it was dropped since
		}
		if at, kept := a.view.retained[n.Collection]; kept && at < c {
			if err := a.keepUntil(n.Collection, c); err != nil {
				return err
			}
		}
		a.key = mvcc.AppendDocument(a.key[:0], a.m.group, p, n.Collection, n.ID)
		before, inBatch := a.docs[string(a.key)]
		if n.Version == 1 { // the intent has found no row, not even a tombstone
			a.noteAbsent()
		}
		current, found, size, err := a.current(api.OpPut, before, inBatch)
		if err != nil {
			return err
		}
		if found && current.Updated >= c {
			return fmt.Errorf("transaction at %d: partition %d holds a version of %s at %d that its lock should have kept out: %w", c, p, doc.FormatID(n.ID), current.Updated, ErrDamaged)
		}
		next := mvcc.Row{Version: n.Version, Created: n.Created, Updated: c, Deleted: n.Deleted, Body: n.Body, Provenance: n.Provenance}
		if next.Created == 0 {
			next.Created = c - hlc.Timestamp(n.CreatedOffset)
		}
		if n.Event {
			next.Body = api.StampEvent(next.Body, uint64(c))
		}
		was := prior{
			found: found, live: found && !current.Deleted, size: size, times: timesOf(&current),
			pending: before, inBatch: inBatch, late: c < a.meta.clock, txn: true, by: by,
		}
		if err := a.install(countKey{p, n.Collection}, n.ID, &next, was); err != nil {
			return err
		}
	}
	return nil
}

// Verify returns a conflict if anything that the parts have read has changed since, and otherwise nil. It ignores
// prepared transactions. The caller must check those first (IntentsOn, IntentsIn), and must call CheckOwnedSince.
func (m *Machine) Verify(parts []PartitionPart, epoch placement.Epoch) (no *txn.Conflict, err error) {
	if mutant.On(mutant.NewestUnverified) {
		return nil, nil
	}
	l := newestReader{m: m}
	defer func() { err = errors.Join(err, l.close()) }()
	examined := 0
	for i := range parts {
		p := &parts[i]
		if err := m.check(p.Partition, epoch); err != nil {
			return nil, err
		}
		for j := range p.Part.Reads {
			read := &p.Part.Reads[j]
			row, found, err := l.newest(p.Partition, read.Collection, read.ID)
			if err == nil {
				err = m.routed(read.Collection, epoch) // it may have been dropped since
			}
			if err != nil {
				return nil, err
			}
			if no := differs(read, &row, found && !row.Deleted); no != nil {
				return no, nil
			}
		}
		for j := range p.Part.Ranges {
			rg := &p.Part.Ranges[j]
			r, err := l.rows()
			if no := m.view.Load().staleEntries(rg, epoch); no != nil {
				return no, nil
			}
			if err == nil {
				err = m.routed(rg.Collection, epoch)
			}
			if err != nil {
				return nil, err
			}
			if rg.Index != 0 {
				if no, err := m.searchChanged(m.view.Load(), l.rows, rg); no != nil || err != nil {
					return no, err
				}
				continue
			}
			if no, err := m.verifyRange(r, p.Partition, rg, &examined); no != nil || err != nil {
				return no, err
			}
		}
	}
	return nil, nil
}
