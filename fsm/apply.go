package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Apply runs committed entries in order, and returns one list of results for each. The list is nil for an entry at or
// below Applied, which is skipped.
//
// The entries normally share one storage batch. A batch ends early at a checkpoint, at maxBatch, and around an entry
// whose result depends on the stored rows (see applier.run). Machine describes the order in which a batch is
// published.
//
// An error halts the state machine. The uncommitted batch is discarded, and the replica must stop.
func (m *Machine) Apply(entries []Entry) ([][]Result, error) {
	m.applyMu.Lock()
	defer m.applyMu.Unlock()
	if err := m.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHalted, err)
	}
	results := make([][]Result, len(entries))
	a := m.newApplier(entries)
	err := a.run(entries, results)
	if err == nil {
		err = a.commit()
	}
	if err = errors.Join(err, a.close()); err != nil {
		return nil, m.halt(fmt.Errorf("applying to %s: %w", m.group, err))
	}
	return results, nil
}

// Limits on the memory that Apply uses.
const (
	// maxBatch is the size at which a storage batch is committed, at the end of the current entry.
	maxBatch = 32 << 20
	// maxDerivedBytes limits the size of the documents that the commands of one entry derive from stored documents. A
	// command of a hundred bytes can produce a document of 16 MiB, and an entry has 256 commands. The last admitted
	// command may exceed the limit. It also limits what one transaction may write in one entry.
	maxDerivedBytes = 64 << 20
)

// overBudget reports whether the entry has reached maxDerivedBytes. Further commands that derive documents are
// rejected, and can be retried.
func (a *applier) overBudget() bool { return a.derivedBytes >= maxDerivedBytes }

const overBudgetDetail = "other writes of the same moment make large documents (retry)"

// addDerived charges the size of a derived document to the entry.
func (a *applier) addDerived(bytes int) {
	if a.level() >= placement.Level2 {
		a.derivedBytes += bytes
	}
}

// scratch holds the buffers and maps that successive appliers reuse.
type scratch struct {
	docs      map[string]pending
	requests  map[requestKey][]byte
	dirty     map[countKey]counts
	touched   []countKey                          // changed by the entry; unordered
	garbageAt map[countKey]hlc.Timestamp          // see Machine.garbageAt
	late      map[placement.IndexID]hlc.Timestamp // see Machine.entriesLate
	collected map[string]struct{}                 // keys of the versions that Collect has removed
	changes   []lockChange                        // lock table changes that are not published yet
	records   []byte                              // the entry's transaction records, encoded as in its metadata row
	key       []byte
	key2      []byte
	row       []byte
	old       []byte // body of a version that is replaced
	body      []byte // body of the version that current has found last
	keys      []byte // backing memory of the keys of docs
	indexKeys keyBuffers
	written   rowKeys // documents and index entries; see Machine.written
	points    rowKeys // the index keys of these entries; see keycache.go
	auditRow  []byte  // audit records that are not written yet

	provenance []byte // of the version that is being installed
}

func (s *scratch) makeMaps() {
	s.docs = map[string]pending{}
	s.requests = map[requestKey][]byte{}
	s.dirty = map[countKey]counts{}
	s.garbageAt = map[countKey]hlc.Timestamp{}
	s.late = map[placement.IndexID]hlc.Timestamp{}
	s.collected = map[string]struct{}{}
}

// clear resets the scratch state. Clearing a map takes time proportional to its capacity, so the maps are reallocated
// after a large batch.
func (s *scratch) clear() {
	s.written.clear()
	s.points.clear()
	if s.keys = s.keys[:0]; cap(s.keys) > 1<<20 {
		s.keys = nil
	}
	if cap(s.records) > 1<<20 && len(s.records) == 0 {
		s.records = nil
	}
	if max(len(s.docs), len(s.requests), len(s.dirty), len(s.collected)) > 64 {
		s.makeMaps()
		return
	}
	clear(s.docs)
	clear(s.requests)
	clear(s.dirty)
	clear(s.garbageAt)
	clear(s.late)
	clear(s.collected)
}

// pending holds the versions of a document that the batch has written. Most commands need only the newest one.
type pending struct {
	newest mvcc.Row
	older  []mvcc.Row // written by this batch too, oldest first
}

// requestKey identifies a request in a partition: partition, time, random.
type requestKey [4 + 8 + 16]byte

// applier runs entries against the committed state, overlaid with the changes of the open batch. It modifies only
// copies of the state that readers see, and commit publishes them.
type applier struct {
	*scratch
	m       *Machine
	meta    meta
	view    *view
	forked  bool // view is a private copy
	rebound bool // the batch has changed a collection's bound

	reader *mvcc.Reader        // the state at the last commit; opened when needed
	absent map[string]struct{} // keys of documents that an intent has shown to have no committed row
	batch  *mvcc.Batch
	dirtyB bool // there is something to commit

	digest        xxhash.Digest
	responses     []txn.Response // backing memory of Result.Txn
	freed         uint64         // estimated bytes removed by range deletions
	derivedBytes  int            // charged to the entry; see maxDerivedBytes
	derivedBefore int            // derivedBytes when the current transaction began
	size          int

	resultsStart int // offset of the entry's results in Machine.metadata
	changesStart int // offset of the entry's changes there
	resultCount  int // results that the entry has stored
	recordCount  int // items in records

	audit      auditState
	auditFirst uint64 // number of the first record in auditRow
	auditMoved bool   // the entry has changed audit

	checkpointed bool // the batch contains a checkpoint

	// State of partition moves.
	imported        bool // the entry has imported rows, or finished an import
	fenced          bool // the entry has fenced a partition, whose rows are complete only after it
	forceCheckpoint bool // the entry is a checkpoint regardless of the thresholds
	moved           bool // the batch changes which partitions the group owns

	commands int  // number of commands in the entry
	erased   bool // the batch removes versions above the horizon
}

func (m *Machine) newApplier(entries []Entry) *applier {
	size := 0
	for i := range entries {
		size += len(entries[i].Data)
	}
	if m.scratch.docs == nil {
		m.scratch.makeMaps()
	}
	m.scratch.touched, m.scratch.records, m.scratch.auditRow = m.scratch.touched[:0], m.scratch.records[:0], m.scratch.auditRow[:0]
	a := &applier{scratch: &m.scratch, m: m, view: m.view.Load(), size: size, resultsStart: len(m.metadata.results), changesStart: len(m.metadata.changes.all)}
	m.mu.RLock()
	a.meta, a.audit = m.meta, m.audit
	m.mu.RUnlock()
	return a
}

func (a *applier) run(entries []Entry, results [][]Result) error {
	for i := range entries {
		e := &entries[i]
		if e.Index <= a.meta.applied && !mutant.On(mutant.AppliedAgain) {
			continue
		}
		if len(e.Data) == 0 {
			results[i] = []Result{}
			if err := a.advance(e, false); err != nil {
				return err
			}
			continue
		}
		commands, err := a.m.decoder.decode(e.Data)
		if err != nil {
			return fmt.Errorf("entry %d: %w", e.Index, err)
		}
		// Some commands, such as Collect, read the stored rows as of the end of the preceding entry, and a Mark
		// captures them at the end of its own entry. Such an entry gets its own batch, so that its result does not
		// depend on how entries are grouped into calls.
		alone, mark := false, false
		for c := range commands {
			alone = alone || commands[c].Collect != nil || commands[c].Mark != nil || commands[c].BuildIndex != nil || commands[c].Move.alone() || commands[c].TrimAudit != nil || commands[c].Erase != nil
			mark = mark || commands[c].Mark != nil
		}
		if alone {
			if err := a.commit(); err != nil {
				return err
			}
		}
		results[i] = make([]Result, len(commands))
		a.beginDigest(e.Index)
		a.derivedBytes, a.imported, a.fenced, a.commands = 0, false, false, len(commands)
		for c := range commands {
			if b := commands[c].BuildIndex; b != nil {
				if err := a.buildIndex(b); err != nil {
					return fmt.Errorf("entry %d, command %d: %w", e.Index, c, err)
				}
				a.written.unlist() // no query reads what is being built
			}
			if m := commands[c].Move; m != nil && m.Rows != nil {
				if err := a.moveRows(m, &results[i][c]); err != nil {
					return fmt.Errorf("entry %d, command %d: %w", e.Index, c, err)
				}
				a.written.unlist() // no query reads an arriving partition
			}
		}
		for c := range commands {
			if err := a.command(&commands[c], &results[i][c]); err != nil {
				return fmt.Errorf("entry %d, command %d: %w", e.Index, c, err)
			}
		}
		if err := a.endAudit(); err != nil {
			return err
		}
		a.meta.digest = a.digest.Sum64()
		if err := a.advance(e, mark); err != nil {
			return err
		}
		if alone {
			if err := a.commit(); err != nil {
				return err
			}
			a.m.mark(e.Index, commands)
		}
	}
	return nil
}

// advance ends an entry and writes its metadata. An entry without commands does not change the digest. An entry with
// a Mark is a checkpoint, so that the consistency check finds everything in per-partition rows.
func (a *applier) advance(e *Entry, mark bool) error {
	a.meta.before, a.meta.applied, a.meta.term = a.meta.applied, e.Index, e.Term
	a.m.digests.put(e.Index, a.meta.digest)
	a.dirtyB = true
	if mutant.On(mutant.AppliedApart) && a.batch != nil {
		err := errors.Join(a.batch.Commit(0), a.batch.Close())
		if a.batch = nil; err != nil {
			return err
		}
	}
	checkpointed, err := a.endEntry(mark || a.forceCheckpoint)
	a.forceCheckpoint = false
	if err != nil || !checkpointed && (a.batch == nil || a.batch.Len() < maxBatch) {
		return err
	}
	return a.commit()
}

func (a *applier) command(c *Command, r *Result) error {
	switch {
	case c.Write != nil:
		return a.write(c, r)
	case c.Own != nil:
		return a.own(c.Own)
	case c.Ceiling != nil:
		a.meta.ceiling = max(a.meta.ceiling, c.Ceiling.To)
		a.fold(opState, nil, uint64(a.meta.ceiling))
		return nil
	case c.CloseTimestamp != nil:
		a.closeTimestamp(c.CloseTimestamp, r)
		return nil
	case c.Horizon != nil:
		return a.horizon(c.Horizon)
	case c.Collect != nil:
		return a.collect(c.Collect)
	case c.Drop != nil:
		r.Clock = a.meta.clock
		return a.drop(c.Drop)
	case c.Digest != nil:
		return a.compare(c.Digest)
	case c.Raise != nil:
		return a.raiseLevel(c.Raise)
	case c.TimeMarker != nil:
		return a.timeMarker(c.TimeMarker)
	case c.Txn != nil:
		return a.txn(c, r)
	case c.Mark != nil:
		a.fold(opState, c.Mark.ID[:])
		return nil
	case c.Lease != nil:
		return a.placeLease(c.Time, c.Lease, r)
	case c.EndLease != nil:
		return a.endLease(c.EndLease)
	case c.SetIndexes != nil:
		if c.SetIndexes.Bound != 0 {
			now, err := a.nextTimestamp(c.Time)
			if err != nil {
				return err
			}
			r.Clock = now
			a.fold(opState, nil, uint64(now))
		}
		return a.setIndexes(c.SetIndexes)
	case c.BuildIndex != nil:
		return nil // run has applied it before the other commands
	case c.Move != nil && c.Move.Rows != nil:
		return nil // likewise
	case c.Move != nil:
		return a.move(c.Time, c.Move, r)
	case c.Audit != nil:
		return a.recordAudit(c.Time, c.Audit)
	case c.TrimAudit != nil:
		return a.trimAudit(c.TrimAudit)
	case c.Erase != nil:
		return a.erase(c.Erase, r)
	default:
		return fmt.Errorf("empty command: %w", ErrDamaged)
	}
}

// nextTimestamp assigns the timestamp of the next effect, and advances the clock to it.
func (a *applier) nextTimestamp(at hlc.Timestamp) (hlc.Timestamp, error) {
	ts := max(at, a.meta.clock+1)
	if ts <= a.meta.clock {
		return 0, errors.New("the clock has no timestamps left")
	}
	a.meta.clock = ts
	a.meta.ceiling = max(a.meta.ceiling, ts)
	return ts, nil
}

// fork returns the view for modification. It copies the published view once per batch.
func (a *applier) fork() *view {
	if !a.forked {
		a.view, a.forked = a.view.clone(), true
	}
	return a.view
}

// level returns the cluster level for the current command. Every behavior of Apply that differs between levels must
// depend on it.
func (a *applier) level() placement.Level { return a.view.level }

func (a *applier) raiseLevel(r *Raise) error {
	if r.To <= a.view.level {
		return nil
	}
	v := a.fork()
	a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindLevel)
	a.row = appendSmall(a.row[:0], uint64(r.To))
	if v.level < placement.Level2 && r.To >= placement.Level2 {
		v.changeLogStart = a.meta.clock
	}
	if v.level < placement.Level3 && r.To >= placement.Level3 {
		v.ownershipChanged = 0 // recompute it from the rows: restarted replicas may have another value
		for _, s := range v.moves {
			v.ownershipChanged = max(v.ownershipChanged, s.ownershipChanged)
		}
	}
	if v.level = r.To; r.To >= placement.Level2 {
		a.row = appendSmall(a.row[:0], uint64(r.To), uint64(v.changeLogStart))
	}
	return a.set(a.key, a.row)
}

func (a *applier) own(o *Own) error {
	for _, p := range o.Partitions {
		if _, moved := a.view.moves[p]; moved {
			continue // a delayed entry: moves have determined the ownership since
		}
		if !a.fork().own(p, o.Epoch) {
			continue
		}
		a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindOwned, uint32(p))
		a.row = appendSmall(a.row[:0], uint64(o.Epoch))
		if err := a.set(a.key, a.row); err != nil {
			return err
		}
	}
	a.meta.epoch = max(a.meta.epoch, o.Epoch)
	a.fold(opState, nil, uint64(a.meta.epoch))
	return nil
}

func (a *applier) closeTimestamp(p *CloseTimestamp, r *Result) {
	for _, id := range p.Partitions {
		if !a.view.check(id, p.Epoch) {
			r.Wire.Error, r.Detail = &api.Error{Code: api.CodeStaleEpoch, Epoch: uint64(a.meta.epoch)}, a.view.notOwnedDetail(a.m.group, id, p.Epoch)
			a.fold(opResult, nil, uint64(api.CodeStaleEpoch))
			return
		}
	}
	a.meta.ceiling = max(a.meta.ceiling, p.To)
	a.fold(opState, nil, uint64(a.meta.ceiling))
}

func (a *applier) horizon(h *Horizon) error {
	if was := a.meta.requests; h.RequestIDs > was {
		a.meta.requests = h.RequestIDs
		a.fold(opState, nil, uint64(h.RequestIDs))
		deleteRequests := a.deleteStored
		if len(a.requests) > 0 { // the batch has written some
			deleteRequests = a.writer().DeleteRange
		}
		for _, p := range a.view.partitions {
			// The previous horizon has deleted the older rows. The engine fragments overlapping range deletions,
			// which would take memory quadratic in their number until the next flush.
			_, from := mvcc.RequestSpan(a.m.group, p, was)
			start, end := mvcc.RequestSpan(a.m.group, p, h.RequestIDs)
			a.foldRow(opDeleteRange, start, end)
			if err := deleteRequests(from, end); err != nil {
				return err
			}
		}
		for _, p := range a.view.partitions {
			// Neither these rows nor their deletion count in the digest: each result did when it was stored. A
			// checkpoint ends its batch, so this batch has not written such rows.
			_, from := mvcc.ResultsSpan(a.m.group, p, was)
			_, end := mvcc.ResultsSpan(a.m.group, p, h.RequestIDs)
			if err := a.deleteStored(from, end); err != nil {
				return err
			}
		}
	}
	return a.raiseHistory(h.History, true)
}

// raiseHistory raises history horizons. With clamp, it raises them only as far as the leases allow.
func (a *applier) raiseHistory(horizons []HistoryHorizon, clamp bool) (err error) {
	for _, c := range horizons {
		if c.At <= a.view.horizons.Get(c.Collection) {
			continue
		}
		if a.view.isDropped(c.Collection) {
			continue
		}
		at := c.At
		if clamp {
			if at, err = a.clampToLeases(c.Collection, at); err != nil {
				return err
			}
		}
		was := a.view.horizons.Get(c.Collection)
		if at <= was {
			continue
		}
		a.fork().horizons.Set(c.Collection, at)
		a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindHorizon, uint32(c.Collection))
		a.row = appendSmall(a.row[:0], uint64(at))
		if err := errors.Join(a.set(a.key, a.row), a.deleteChanges(c.Collection, was, at)); err != nil {
			return err
		}
	}
	return nil
}

// removeAll removes a collection's rows, horizon and leases. Unless everywhere is set, it skips the partitions in
// which the collection has no rows, also in the digest.
func (a *applier) removeAll(c placement.CollectionID, everywhere bool) error {
	a.m.ids.drop(c)
	a.m.images.drop(c)
	if a.view.horizons.Has(c) || everywhere {
		a.fork().horizons.Delete(c)
		a.key = mvcc.AppendNumbered(a.key[:0], a.m.group, mvcc.KindHorizon, uint32(c))
		if err := a.delete(a.key); err != nil {
			return err
		}
	}
	for _, id := range a.view.leasesOn(c) {
		if err := a.removeLease(id); err != nil {
			return err
		}
	}
	if err := a.deleteChanges(c, 0, hlc.Max); err != nil {
		return err
	}
	for _, p := range a.view.partitions {
		k := countKey{p, c}
		if err := a.deleteCollectedVersion(k); err != nil {
			return err
		}
		some := a.countsOf(k) != (counts{})
		if !some && !everywhere {
			continue
		}
		start, end := mvcc.CollectionSpan(a.m.group, p, c)
		if mutant.On(mutant.DropLeavesRows) {
			end = start
		}
		if !some { // every range deletion slows down the engine's readers
			a.foldRow(opDeleteRange, start, end)
			continue
		}
		if err := a.deleteRange(start, end); err != nil {
			return err
		}
		a.freed += a.countsOf(k).size()
		a.setCounts(k, counts{})
	}
	return nil
}

// compare fails if this replica's digest differs from the leader's. A replica that no longer has the digest, after a
// restart or a Raft snapshot, skips this comparison.
func (a *applier) compare(d *Digest) error {
	mine, found := a.m.digests.get(d.At)
	if found && mine != d.Value && !mutant.On(mutant.ApplyRandom) {
		return fmt.Errorf("%w: at entry %d its digest is %016x, the leader's %016x", ErrDiverged, d.At, mine, d.Value)
	}
	return nil
}

// countsOf returns the counts, including the changes of the batch.
func (a *applier) countsOf(k countKey) counts {
	if c, ok := a.dirty[k]; ok {
		return c
	}
	// Only Apply and Install change the map, and applyMu is held.
	return a.m.counts[k]
}

// read returns a reader of the state at the last commit.
func (a *applier) read() (*mvcc.Reader, error) {
	if a.reader == nil {
		r, err := a.m.engine.NewReader(a.m.group, true)
		if err != nil {
			return nil, err
		}
		a.reader = r
	}
	return a.reader, nil
}

// writer returns the open batch.
func (a *applier) writer() *mvcc.Batch {
	if a.batch == nil {
		a.batch = a.m.engine.NewBatch(a.size + a.size/4 + 4<<10)
	}
	return a.batch
}

func (a *applier) set(key, value []byte) error {
	a.foldRow(opSet, key, value)
	return a.writer().Set(key, value)
}

func (a *applier) delete(key []byte) error {
	a.foldRow(opDelete, key, nil)
	return a.writer().Delete(key)
}

func (a *applier) deleteRange(start, end []byte) error {
	a.foldRow(opDeleteRange, start, end)
	return a.writer().DeleteRange(start, end)
}

// commit writes the batch, and then publishes its effects in the order that Machine describes.
func (a *applier) commit() error {
	if !a.dirtyB {
		return nil
	}
	b := a.writer()
	kept := a.m.newest.Begin()
	if a.forked {
		// The view tells a reader that rows were dropped or may be collected. So no reader may be opened between the
		// change of the rows and that of the view.
		a.m.swap.Lock()
		defer a.m.swap.Unlock()
	}
	if err := b.Commit(a.freed); err != nil {
		return err
	}
	for d := range a.m.eachExport {
		if err := d.note(b); err != nil {
			return err
		}
	}
	// This must precede the release of locks: see Machine.ValidateReadSet.
	a.m.written.add(a.meta.applied, &a.written)
	a.m.gaps.split(&a.written)
	a.m.ids.note(a.docs)
	a.m.noteResident(&a.written, a.view, a.meta.clock)
	if a.moved && !(a.erased && mutant.On(mutant.ErasureUnlisted)) || a.rebound {
		a.m.written.reset(a.meta.applied, a.view.latestVersion(a.meta.clock))
		a.rebound = false
	}
	if a.moved { // earlier reads and cached data may belong to another group now
		a.m.gaps.reset()
		a.m.skips.reset()
		a.m.resetResident(a.meta.clock)
		a.m.newest.Reset()
		if !mutant.On(mutant.IDsOutliveMove) {
			a.m.ids.reset(a.meta.clock)
		}
		if !mutant.On(mutant.ImageOutlivesMove) {
			a.m.images.reset()
		}
	}
	a.trimHighest()
	if a.erased {
		a.m.dropDerived(a.meta.clock)
		a.erased = false
	}
	if kept || a.m.newest.Enabled() {
		for doc, p := range a.docs {
			a.m.newest.Put(stringBytes(doc), &p.newest)
		}
		a.invalidateKeys()
	}
	if a.moved { // a partition brings changes that are older than the clock
		a.m.changed.reset(a.meta.clock)
	} else {
		a.m.changed.note(a.dirty, a.meta.clock)
	}
	a.m.mu.Lock()
	a.m.meta, a.m.audit = a.meta, a.audit
	for k, c := range a.dirty {
		a.m.sums.replace(k, a.m.counts[k], c)
		if c == (counts{}) {
			delete(a.m.counts, k)
			delete(a.m.garbageAt, k)
		} else {
			a.m.counts[k] = c
		}
	}
	maps.Copy(a.m.garbageAt, a.garbageAt)
	for id, at := range a.late {
		lower(a.m.entriesLate, id, at)
		a.m.entryGarbageAt[id] = min(a.m.entryGarbageAt[id], at)
	}
	a.m.view.Store(a.view)
	a.m.mu.Unlock()
	if len(a.changes) > 0 {
		a.m.locks.publish(a.changes)
		clear(a.changes)
		a.changes = a.changes[:0]
	}
	a.publishMetadata()
	a.m.publish(&a.meta)
	return a.close()
}

// close releases the batch, committed or not, and resets the per-batch state.
func (a *applier) close() (err error) {
	if a.reader != nil {
		err = a.reader.Close()
	}
	a.reader, a.absent = nil, nil
	if a.batch != nil {
		err = errors.Join(err, a.batch.Close())
		a.batch = nil
	}
	a.dirtyB, a.forked, a.freed, a.checkpointed, a.moved = false, false, 0, false, false
	a.scratch.clear()
	return err
}

// The digest of an entry is a hash of the preceding digest, the entry's index, and
//
//	| op u8 | key length u32 | value length u32 | key without the group | value |
//
// for every row that it sets or deletes. Results and scalar state are added in a similar form (see applier.fold).
const (
	opSet         = 1
	opDelete      = 2
	opDeleteRange = 3
	opResult      = 4
	opState       = 5
	opStoreResult = 6 // a result or outcome with its ID, as encoded in the metadata row
)

func (a *applier) beginDigest(index uint64) {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], a.meta.digest)
	binary.BigEndian.PutUint64(b[8:], index)
	a.digest.Reset()
	_, _ = a.digest.Write(b[:])
}

const groupBytes = 4

func (a *applier) foldRow(op byte, key, value []byte) {
	var b [9]byte
	b[0] = op
	binary.BigEndian.PutUint32(b[1:], uint32(len(key)-groupBytes))
	binary.BigEndian.PutUint32(b[5:], uint32(len(value)))
	_, _ = a.digest.Write(b[:])
	_, _ = a.digest.Write(key[groupBytes:])
	if op == opDeleteRange {
		value = value[groupBytes:]
	}
	_, _ = a.digest.Write(value)
}

func (a *applier) fold(op byte, tail []byte, fields ...uint64) {
	var buf [64]byte
	b := append(buf[:0], op, byte(len(fields)), byte(len(tail)))
	for _, f := range fields {
		b = binary.BigEndian.AppendUint64(b, f)
	}
	_, _ = a.digest.Write(append(b, tail...))
}

// owns reports whether the group owns a partition.
func (a *applier) owns(p placement.PartitionID) bool {
	_, ok := a.view.since[p]
	return ok
}
