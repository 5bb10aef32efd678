package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// txnKey identifies a transaction at one partition.
type txnKey struct {
	partition placement.PartitionID
	id        txn.ID
}

func (k txnKey) compare(o txnKey) int {
	return cmp.Or(cmp.Compare(k.partition, o.partition), cmp.Compare(k.id.Time, o.id.Time), bytes.Compare(k.id.Random[:], o.id.Random[:]))
}

// docRef identifies a document.
type docRef struct {
	partition  placement.PartitionID
	collection placement.CollectionID
	id         string
}

// preparedTxn is a prepared transaction at one partition. It is immutable.
type preparedTxn struct {
	txnKey
	rec       txn.PreparedRecord
	size      int  // of the record
	groupWide bool // one of its ranges covers the whole group
	filtered  []filteredRange

	// Inline storage for the common case of one document per partition.
	read   [1]txn.Read
	intent [1]txn.Intent
}

// newPreparedTxn decodes a stored record. The result aliases record.
func newPreparedTxn(k txnKey, record []byte) (*preparedTxn, error) {
	h := &preparedTxn{txnKey: k, size: len(record)}
	h.rec.Reads, h.rec.Intents = h.read[:0], h.intent[:0]
	if err := h.rec.Decode(record); err != nil {
		return nil, err
	}
	h.groupWide = slices.ContainsFunc(h.rec.Ranges, txn.Range.IsGroupWide)
	for i := range h.rec.Ranges {
		if r := &h.rec.Ranges[i]; r.Filter != "" {
			h.filtered = append(h.filtered, newFilteredRange(r))
		}
	}
	return h, nil
}

// staged returns the coordinator partition's response for a staged transaction.
func (h *preparedTxn) staged() txn.Response {
	return txn.Response{State: txn.Staged, At: h.rec.At, Participants: h.rec.Participants, Duplicate: true}
}

// sharers are the holders of a shared lock on a document, in order of acquisition. Usually there is one.
type sharers struct {
	first *preparedTxn
	more  []*preparedTxn
}

// lockTable indexes the records of prepared and committed transactions.
//
// Between Prepare and Resolve, no other write may invalidate what a transaction has read or will write. A prepared
// record lists all of that, so locks and intents need no rows of their own. The table derives them from the records:
//   - An intent is an exclusive lock on its document. It conflicts with all reads and writes of other transactions.
//   - A read, including that of a missing document, is a shared lock. It conflicts with writes.
//   - A range of IDs, a range of index keys or a filter is a shared predicate lock. It conflicts with the writes that
//     would change its result (see also txnsearch.go and txnfilter.go).
//
// Apply never waits. It rejects a Write that meets a lock with api.CodeLocked, and a transaction with a conflict;
// both name the holder. The leader can wait before it proposes (Machine.Blockers).
//
// A Machine has two tables. Apply reads and modifies Machine.txns without locking. Readers use Machine.locks, which
// gets the same changes after the batch is readable.
//
// Invariants:
//   - A document has at most one intent.
//   - The table is a function of the stored records, so it is rebuilt after a restart, a Raft snapshot or a move.
//   - A reader that checks the table first and the rows second finds either a transaction's intent or its version.
type lockTable struct {
	prepared  map[txnKey]*preparedTxn
	committed map[txnKey]*txn.CommittedRecord
	excl      map[docRef]*preparedTxn
	shared    map[docRef]sharers
	ranged    []*preparedTxn // those that lock a range of more than one document
	bytes     int            // of the prepared records
	// writers are the prepared records with intents.
	writers map[placement.PartitionID][]*preparedTxn
}

func newLockTable() lockTable {
	return lockTable{
		prepared: map[txnKey]*preparedTxn{}, committed: map[txnKey]*txn.CommittedRecord{},
		excl: map[docRef]*preparedTxn{}, shared: map[docRef]sharers{},
		writers: map[placement.PartitionID][]*preparedTxn{},
	}
}

// writes reports whether a prepared transaction has an intent in a collection.
func (t *lockTable) writes(c placement.CollectionID) bool {
	for _, h := range t.prepared {
		if slices.ContainsFunc(h.rec.Intents, func(n txn.Intent) bool { return n.Collection == c }) {
			return true
		}
	}
	return false
}

func (t *lockTable) clone() lockTable {
	c := newLockTable()
	for _, h := range t.prepared {
		c.add(h)
	}
	maps.Copy(c.committed, t.committed)
	return c
}

func (t *lockTable) add(h *preparedTxn) {
	t.prepared[h.txnKey] = h
	t.bytes += h.size
	if len(h.rec.Intents) > 0 {
		t.writers[h.partition] = append(t.writers[h.partition], h)
	}
	for i := range h.rec.Intents {
		n := &h.rec.Intents[i]
		t.excl[docRef{h.partition, n.Collection, n.ID}] = h
	}
	h.eachShared(func(k docRef) {
		if s := t.shared[k]; s.first == nil {
			t.shared[k] = sharers{first: h}
		} else {
			t.shared[k] = sharers{s.first, append(s.more, h)}
		}
	})
	if slices.ContainsFunc(h.rec.Ranges, wide) {
		t.ranged = append(t.ranged, h)
	}
}

// eachShared calls fn for each document on which h has a shared point lock, whether or not the document exists.
func (h *preparedTxn) eachShared(fn func(docRef)) {
	for i := range h.rec.Reads {
		fn(docRef{h.partition, h.rec.Reads[i].Collection, h.rec.Reads[i].ID})
	}
	for i := range h.rec.Ranges {
		if r := &h.rec.Ranges[i]; single(r) {
			fn(docRef{h.partition, r.Collection, r.From})
		}
	}
}

func wide(r txn.Range) bool { return !single(&r) }

func (t *lockTable) remove(h *preparedTxn) {
	delete(t.prepared, h.txnKey)
	t.bytes -= h.size
	if left := without(t.writers[h.partition], h); len(left) > 0 {
		t.writers[h.partition] = left
	} else {
		delete(t.writers, h.partition)
	}
	for i := range h.rec.Intents {
		n := &h.rec.Intents[i]
		delete(t.excl, docRef{h.partition, n.Collection, n.ID})
	}
	h.eachShared(func(k docRef) {
		switch s := t.shared[k]; {
		case s.first != h:
			t.shared[k] = sharers{s.first, without(s.more, h)}
		case len(s.more) > 0:
			t.shared[k] = sharers{s.more[0], s.more[1:]}
		default:
			delete(t.shared, k)
		}
	})
	if slices.ContainsFunc(h.rec.Ranges, wide) {
		t.ranged = without(t.ranged, h)
	}
}

// without removes a record from a list, in place.
func without(list []*preparedTxn, h *preparedTxn) []*preparedTxn {
	if i := slices.Index(list, h); i >= 0 {
		return slices.Delete(list, i, i+1)
	}
	return list
}

// blocks returns a transaction that blocks a write of a document, or nil. That is the holder of an intent, or of a
// shared lock on the document or on a range that contains it. filterHolder checks the ranges with a filter.
func (t *lockTable) blocks(p placement.PartitionID, c placement.CollectionID, id string) *preparedTxn {
	return t.blocksOther(p, c, id, txn.ID{})
}

// blocksOther is like blocks, but ignores the locks of self.
func (t *lockTable) blocksOther(
	p placement.PartitionID, c placement.CollectionID, id string, self txn.ID,
) *preparedTxn {
	k := docRef{p, c, id}
	if h := t.excl[k]; h != nil && h.id != self {
		return h
	}
	s := t.shared[k]
	if s.first != nil && s.first.id != self {
		return s.first
	}
	for _, h := range s.more {
		if h.id != self {
			return h
		}
	}
	for _, h := range t.ranged {
		if h.partition != p && !h.groupWide || h.id == self {
			continue
		}
		for i := range h.rec.Ranges {
			r := &h.rec.Ranges[i]
			covers := h.partition == p || r.IsGroupWide() && !mutant.On(mutant.ScanLocksOne)
			if covers && r.Filter == "" && r.Collection == c && r.Contains(id) {
				return h
			}
		}
	}
	return nil
}

// intentOn returns the transaction other than self that has an intent on a document, or nil.
func (t *lockTable) intentOn(p placement.PartitionID, c placement.CollectionID, id string, self txn.ID) *preparedTxn {
	if h := t.excl[docRef{p, c, id}]; h != nil && h.id != self {
		return h
	}
	return nil
}

// single reports whether a range covers exactly one document. A transaction may have thousands of such ranges.
func single(r *txn.Range) bool { return r.From != "" && r.From == r.To && r.Contains(r.From) }

// intentIn returns a transaction other than self that has an intent in a range, and the ID of that document.
func (t *lockTable) intentIn(p placement.PartitionID, r *txn.Range, self txn.ID) (*preparedTxn, string) {
	if single(r) {
		return t.intentOn(p, r.Collection, r.From, self), r.From
	}
	var first *preparedTxn
	var at string
	writers := t.writers[p]
	if r.IsGroupWide() {
		writers = slices.Concat(slices.Collect(maps.Values(t.writers))...)
	}
	for _, h := range writers {
		for i := 0; h.id != self && i < len(h.rec.Intents); i++ {
			if n := &h.rec.Intents[i]; n.Collection == r.Collection && r.Contains(n.ID) && (first == nil || n.ID < at) {
				first, at = h, n.ID // the lowest ID, so that every replica reports the same
			}
		}
	}
	return first, at
}

// has reports whether a record exists.
func (t *lockTable) has(k txnRow) bool {
	if k.role == mvcc.RolePrepared {
		return t.prepared[k.txnKey] != nil
	}
	return t.committed[k.txnKey] != nil
}

// append appends the encoding of a record, which must exist.
func (t *lockTable) append(dst []byte, k txnRow) []byte {
	if k.role == mvcc.RolePrepared {
		return t.prepared[k.txnKey].rec.Append(dst)
	}
	return t.committed[k.txnKey].Append(dst)
}

// load adds a stored record, which the table then aliases. A nil record removes it.
func (t *lockTable) load(k txnRow, record []byte) error {
	switch {
	case record == nil && k.role == mvcc.RolePrepared:
		t.remove(t.prepared[k.txnKey])
	case record == nil:
		delete(t.committed, k.txnKey)
	case k.role == mvcc.RolePrepared:
		h, err := newPreparedTxn(k.txnKey, record)
		if err != nil {
			return err
		}
		t.add(h)
	default:
		rec := &txn.CommittedRecord{}
		if err := rec.Decode(record); err != nil {
			return err
		}
		t.committed[k.txnKey] = rec
	}
	return nil
}

// loadTxns builds a table from the records that have their own rows. The caller must overlay the entry metadata.
func loadTxns(r *mvcc.Reader, g placement.GroupID, partitions []placement.PartitionID) (lockTable, error) {
	t := newLockTable()
	for _, p := range partitions {
		start, _ := mvcc.TxnSpan(g, p, mvcc.RolePrepared)
		_, end := mvcc.TxnSpan(g, p, mvcc.RoleCommitted)
		err := r.Each(start, end, func(key, value []byte) error {
			_, role, time, random, err := mvcc.DecodeTxnKey(key)
			if err != nil {
				return fmt.Errorf("%w: %w", err, ErrDamaged)
			}
			return t.load(txnRow{txnKey{p, txn.ID{Time: time, Random: random}}, role}, slices.Clone(value))
		})
		if err != nil {
			return t, err
		}
	}
	return t, nil
}

// lockChange is one modification of a lockTable.
type lockChange struct {
	add, remove *preparedTxn
	committed   txnKey
	record      *txn.CommittedRecord // nil deletes the record of committed
	of          bool                 // the change applies to committed
}

func (t *lockTable) apply(c *lockChange) {
	switch {
	case c.add != nil:
		t.add(c.add)
	case c.remove != nil:
		t.remove(c.remove)
	case c.of && c.record != nil:
		t.committed[c.committed] = c.record
	case c.of:
		delete(t.committed, c.committed)
	}
}

// publishedLocks is the readers' copy of the lock table. A lock is added after the batch that acquired it is
// committed, and is removed after the versions that replace its intents are readable.
type publishedLocks struct {
	count atomic.Int64 // number of prepared transactions; if 0, readers skip mu

	mu      sync.RWMutex
	table   lockTable     // guarded by mu
	changed chan struct{} // guarded by mu; closed by the next change; nil: no waiter
}

func (b *publishedLocks) replace(t lockTable) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.table = t
	b.wakeLocked()
}

func (b *publishedLocks) publish(changes []lockChange) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range changes {
		b.table.apply(&changes[i])
	}
	b.wakeLocked()
}

func (b *publishedLocks) wakeLocked() {
	b.count.Store(int64(len(b.table.prepared)))
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// Holder describes a prepared transaction at one partition.
type Holder struct {
	ID                   txn.ID
	Partition            placement.PartitionID
	CoordinatorPartition placement.PartitionID
	At                   hlc.Timestamp // the prepare timestamp
	Deadline             hlc.Timestamp
	FirstAttempt         hlc.Timestamp
	Reads                int // shared locks on documents and ranges
	Writes               int

	// Blockers sets these to the first document on which the transaction blocks the command.
	Collection placement.CollectionID
	Document   string
}

// Staged reports whether a transaction is staged at this coordinator partition.
func (m *Machine) Staged(coordinator placement.PartitionID, id txn.ID) bool {
	if m.locks.count.Load() == 0 {
		return false
	}
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	h := m.locks.table.prepared[txnKey{coordinator, id}]
	return h != nil && len(h.rec.Participants) > 0
}

// Prepared reports whether a transaction is prepared at a partition, and not resolved yet.
func (m *Machine) Prepared(p placement.PartitionID, id txn.ID) bool {
	if m.locks.count.Load() == 0 {
		return false
	}
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	return m.locks.table.prepared[txnKey{p, id}] != nil
}

// Changed returns a channel that is closed by the next change of the lock table.
func (m *Machine) Changed() <-chan struct{} {
	m.locks.mu.Lock()
	defer m.locks.mu.Unlock()
	return m.locks.changedLocked()
}

func (b *publishedLocks) changedLocked() chan struct{} {
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	return b.changed
}

func (h *preparedTxn) holder() Holder {
	return Holder{
		ID: h.id, Partition: h.partition, CoordinatorPartition: h.rec.CoordinatorPartition, At: h.rec.At,
		Deadline: h.rec.Deadline, FirstAttempt: h.rec.FirstAttempt,
		Reads: len(h.rec.Reads) + len(h.rec.Ranges), Writes: len(h.rec.Intents),
	}
}

// LocksHeld returns the number of prepared transactions, counted once per partition.
func (m *Machine) LocksHeld() int { return int(m.locks.count.Load()) }

// IntentsOn returns the prepared transactions that have an intent on one of the documents. A reader calls it before
// it reads. A transaction that is not returned has either not prepared yet, or its versions are readable.
func (m *Machine) IntentsOn(keys []ReadKey) []Holder {
	if m.locks.count.Load() == 0 || mutant.On(mutant.IntentsUnread) {
		return nil
	}
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	var out []Holder
	for i := range keys {
		h := m.locks.table.excl[docRef{keys[i].Partition, keys[i].Collection, keys[i].ID}]
		if h != nil {
			out = addHolder(out, h.holder())
		}
	}
	return out
}

// IntentsIn returns the prepared transactions that have an intent in a range. Collection 0 matches all collections.
func (m *Machine) IntentsIn(s *Range) []Holder {
	if m.locks.count.Load() == 0 || mutant.On(mutant.IntentsUnread) {
		return nil
	}
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	var out []Holder
	for _, h := range m.locks.table.prepared {
		if len(h.rec.Intents) == 0 || !s.includes(h.partition) {
			continue
		}
		for i := range h.rec.Intents {
			n := &h.rec.Intents[i]
			if r := (txn.Range{Prefix: s.Prefix}); (n.Collection == s.Collection || s.Collection == 0) && r.Contains(n.ID) {
				out = append(out, h.holder())
				break
			}
		}
	}
	sortHolders(out)
	return out
}

// Undecided returns the prepared transactions that have an intent in one of the collections (nil: in any), and the
// group clock. A transaction that prepared earlier and is not returned was resolved, with a timestamp at or below
// that clock.
func (m *Machine) Undecided(collections []placement.CollectionID) ([]Holder, hlc.Timestamp) {
	var out []Holder
	if m.locks.count.Load() > 0 {
		m.locks.mu.RLock()
		for _, h := range m.locks.table.prepared {
			if slices.ContainsFunc(h.rec.Intents, func(n txn.Intent) bool { return within(n.Collection, collections) }) {
				out = append(out, h.holder())
			}
		}
		m.locks.mu.RUnlock()
		sortHolders(out)
	}
	// The clock is set before a lock leaves the table (applier.commit).
	m.mu.RLock()
	defer m.mu.RUnlock()
	return out, m.meta.clock
}

func within(c placement.CollectionID, collections []placement.CollectionID) bool {
	return collections == nil || slices.Contains(collections, c)
}

// Writes reports whether a command may write versions in one of the collections (nil: in any), at a timestamp that is
// not assigned yet. Resolve does not, because the decision has fixed its timestamp.
func (c *Command) Writes(collections []placement.CollectionID) bool {
	if c.Write != nil {
		return within(c.Write.Collection, collections)
	}
	for _, part := range c.Txn.Parts() {
		if slices.ContainsFunc(part.Writes, func(w txn.Write) bool { return within(w.Collection, collections) }) {
			return true
		}
	}
	return false
}

// Touches reports whether a reader of the documents must wait for a command. That is so if the command may write a
// version or an intent of one of them, change the ownership of partitions, or drop their collection. A command that
// only ends a prepared transaction does not count, because the reader finds its intents until then.
func (c *Command) Touches(keys []ReadKey) bool {
	doc := func(p placement.PartitionID, of placement.CollectionID, id string) bool {
		return slices.ContainsFunc(keys, func(k ReadKey) bool { return k.Partition == p && k.Collection == of && k.ID == id })
	}
	switch {
	case c.Write != nil:
		return doc(c.Write.Partition, c.Write.Collection, c.Write.Item.ID)
	case c.Own != nil, c.Move != nil && c.Move.Rows == nil:
		return true
	case c.Drop != nil:
		return slices.ContainsFunc(keys, func(k ReadKey) bool { return k.Collection == c.Drop.Collection })
	case c.Txn != nil && c.Txn.Prepare != nil && mutant.On(mutant.PrepareUnawaited):
		return false
	}
	for p, part := range c.Txn.Parts() {
		if slices.ContainsFunc(part.Writes, func(w txn.Write) bool { return doc(p, w.Collection, w.ID) }) {
			return true
		}
	}
	return false
}

// Documents returns the number of documents that a command may write.
func (c *Command) Documents() (n int) {
	if c.Txn == nil {
		return 1
	}
	for _, part := range c.Txn.Parts() {
		n += len(part.Writes)
	}
	return n
}

// Blockers returns the prepared transactions whose locks would make Apply reject a command. If there are any, it also
// returns a channel that is closed by the next change of the lock table.
func (m *Machine) Blockers(c *Command) ([]Holder, <-chan struct{}) {
	if m.locks.count.Load() == 0 {
		return nil, nil
	}
	m.locks.mu.Lock()
	defer m.locks.mu.Unlock()
	var out []Holder
	t := &m.locks.table
	note := func(h *preparedTxn, c placement.CollectionID, id string) {
		if h != nil {
			o := h.holder()
			o.Collection, o.Document = c, id
			out = addHolder(out, o)
		}
	}
	if w := c.Write; w != nil {
		note(t.blocks(w.Partition, w.Collection, w.Item.ID), w.Collection, w.Item.ID)
	}
	for p, part := range c.Txn.Parts() {
		self := c.Txn.ID
		for i := range part.Reads {
			r := &part.Reads[i]
			note(t.intentOn(p, r.Collection, r.ID, self), r.Collection, r.ID)
		}
		for i := range part.Ranges {
			if r := &part.Ranges[i]; r.Filter == "" { // only Apply knows which intents match
				h, id := t.intentIn(p, r, self)
				note(h, r.Collection, id)
			}
		}
		for i := range part.Writes {
			w := &part.Writes[i]
			note(t.blocksOther(p, w.Collection, w.ID, self), w.Collection, w.ID)
		}
	}
	if len(out) == 0 {
		return nil, nil
	}
	return out, m.locks.changedLocked()
}

// Holders returns all prepared transactions, ordered by partition and ID.
func (m *Machine) Holders() []Holder {
	if m.locks.count.Load() == 0 {
		return nil
	}
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	out := make([]Holder, 0, len(m.locks.table.prepared))
	for _, h := range m.locks.table.prepared {
		out = append(out, h.holder())
	}
	sortHolders(out)
	return out
}

func sortHolders(hs []Holder) {
	slices.SortFunc(hs, func(a, b Holder) int { return txnKey{a.Partition, a.ID}.compare(txnKey{b.Partition, b.ID}) })
}

// addHolder appends h, unless the list already has that transaction at that partition.
func addHolder(list []Holder, h Holder) []Holder {
	if slices.ContainsFunc(list, func(o Holder) bool { return o.ID == h.ID && o.Partition == h.Partition }) {
		return list
	}
	return append(list, h)
}

// Unfinished is a committed transaction whose participants may not all have
// resolved it.
type Unfinished struct {
	ID                   txn.ID
	CoordinatorPartition placement.PartitionID
	Record               *txn.CommittedRecord
}

// Unfinished returns the unfinished transactions whose commit timestamp is at or below at.
func (m *Machine) Unfinished(at hlc.Timestamp) []Unfinished {
	m.locks.mu.RLock()
	defer m.locks.mu.RUnlock()
	var out []Unfinished
	for k, r := range m.locks.table.committed {
		if r.At <= at {
			out = append(out, Unfinished{k.id, k.partition, r})
		}
	}
	slices.SortFunc(out, func(a, b Unfinished) int { return txnKey{id: a.ID}.compare(txnKey{id: b.ID}) })
	return out
}
