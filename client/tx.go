package client

import (
	"cmp"
	"context"
	"errors"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// Bounds of a transaction: what it reads and writes is kept here until its
// commit, which is one request.
const (
	MaxTxItems = 10_000
	MaxTxBytes = 18 << 20
	maxTxOps   = 1000 // on one document; puts that follow each other are one
	// DefaultTxTimeout is how long a transaction may last from Begin.
	DefaultTxTimeout = 30 * time.Second
)

// TxOption is a wish of a transaction.
type TxOption func(*txConfig)

type txConfig struct {
	readOnly bool
	at       Timestamp
	from     Timestamp
	timeout  time.Duration
	priority int
	born     Timestamp
}

// ReadOnly promises that nothing is written. Such a transaction takes no lock
// and aborts nobody. It is strict: what it read was all current at one moment
// between its beginning and its end. If that changes before the end it is run
// again by Transact; the third attempt reads where nothing can change.
func ReadOnly() TxOption { return func(c *txConfig) { c.readOnly = true } }

// TxAt reads as of a timestamp, as far back as collections keep history. It
// implies ReadOnly, and there is nothing that could conflict.
func TxAt(ts Timestamp) TxOption {
	return func(c *txConfig) { c.readOnly, c.at = true, ts }
}

// TxFrom reads as of a timestamp that another answer has told, and may write: the commit finds out
// whether what was read is still the newest.
func TxFrom(ts Timestamp) TxOption { return func(c *txConfig) { c.from = ts } }

// TxTimeout is how long the transaction may last: an idle one gives up what it
// has locked when it is over, and its commit is refused. The default is 30s.
func TxTimeout(d time.Duration) TxOption { return func(c *txConfig) { c.timeout = d } }

// TxPriority makes the transaction older by so many seconds in the eyes of
// others that wait for the same documents; a negative one makes it younger.
func TxPriority(seconds int) TxOption { return func(c *txConfig) { c.priority = seconds } }

// TxAsOldAs gives the transaction the age of another one. It then waits for what the other one still
// holds, where a younger one would step back. It is for transactions that follow each other.
func TxAsOldAs(other *Tx) TxOption { return func(c *txConfig) { c.born = other.born } }

// Tx is a transaction. It reads at one timestamp and sees its own writes, which
// are kept here and sent with Commit: conditions of writes are looked at then.
// Everything takes effect at one instant if all that was read is still the
// newest, or not at all. It may be used by one goroutine at a time.
type Tx struct {
	db       *DB
	cfg      txConfig
	id       RequestID
	born     Timestamp
	attempt  uint32
	deadline time.Time
	latest   bool // it reads at LatestNow, so it misses nothing that was acknowledged before it began
	careful  bool // documents that there were conflicts about are locked before they are read

	mu    sync.Mutex
	done  bool
	sent  bool      // a commit may have arrived: nothing can be added, and what became of it is asked
	atCut bool      // at is a cut's: nothing that is read there can have changed
	at    Timestamp // what is read at; 0: nothing was yet
	began bool      // something was read at it
	// byClock: at is from this client's clock, so reads may miss the latest writes of other clients.
	byClock bool
	// unproved: a query's answer is strict only if the commit finds that nothing has changed.
	unproved bool
	failed   *Error         // what was read could not be noted: it cannot commit
	colls    keyed[*txColl] // by first use
	home     *txColl        // the first that was written
	items    int
	bytes    int
	lockedAt time.Time // when the first document was locked; zero: none was
	// result is of the commit, once it was answered.
	result CommitResult
}

// txColl is what a transaction did in one collection.
type txColl struct {
	Collection
	reads    keyed[*Document] // nil: there was none
	ranges   []api.TxnRange
	searches []api.TxnSearch
	writes   keyed[*pendingDoc]
	locked   []string
	missing  bool // a read found no collection
	// held are documents that were read when they were locked, before the
	// transaction had a timestamp, and until when they are known not to have
	// changed: a lock may be lost. See agreeLocked.
	held   map[string]Timestamp
	target *target // of the commit, the same in all its attempts
}

// pendingDoc is what a transaction does to a document.
type pendingDoc struct {
	id    string
	items []api.WriteItem
	first [1]api.WriteItem // the memory of items: most often there is one
	// value is what items make of the document, if it was asked for.
	known bool
	value *Document // nil: it does not exist then
}

// Begin starts a transaction that Commit or Rollback ends. Nobody is asked yet.
func (db *DB) Begin(opts ...TxOption) *Tx { return db.begin(0, 1, opts) }

func (db *DB) begin(born Timestamp, attempt uint32, opts []TxOption) *Tx {
	tx := &Tx{db: db, attempt: attempt}
	for _, o := range opts {
		o(&tx.cfg)
	}
	if tx.cfg.timeout <= 0 {
		tx.cfg.timeout = DefaultTxTimeout
	}
	tx.id = db.NewRequestID()
	tx.at = max(tx.cfg.at, tx.cfg.from)
	if tx.born = cmp.Or(born, tx.cfg.born); tx.born == 0 {
		tx.born = Timestamp(tx.id.Time).Add(-time.Duration(tx.cfg.priority) * time.Second)
	}
	tx.deadline = time.Now().Add(tx.cfg.timeout)
	return tx
}

// Transact runs fn in a transaction and commits it. On a conflict (or because a
// node's clock is far ahead) it is rolled back and fn runs again, after a pause, until ctx ends (or, if ctx has no
// deadline, the client's timeout): fn must not keep anything of an earlier run.
// Documents that were in conflicts lately are locked when fn reads them, as
// GetForUpdate does, so that transactions that want the same take turns.
// An error of fn rolls back and is returned; if what fn read was outdated, fn first
// runs again. ErrOutcomeUnknown is returned only if ctx ended while the commit was
// not decided.
func (db *DB) Transact(ctx context.Context, fn func(tx *Tx) error, opts ...TxOption) error {
	ctx, cancel := db.bound(ctx)
	if cancel != nil {
		defer cancel()
	}
	var born, from Timestamp
	var contested []rival
	renames := 0
	for attempt := uint32(1); ; attempt++ {
		tx := db.begin(born, attempt, opts)
		born, tx.careful = tx.born, true
		tx.at, tx.latest, from = cmp.Or(from, tx.at), from != 0, 0
		err := tx.lockAll(ctx, contested)
		ran := err == nil
		if ran {
			err = fn(tx)
		}
		if ran && err != nil && tx.outdated(ctx, err) {
			at, err := db.LatestNow(ctx)
			if err != nil {
				return err
			}
			from = at
			continue
		}
		late := false // the commit was refused for its ID, and not done
		if err == nil {
			if _, err = tx.Commit(ctx); errors.Is(err, ErrOutcomeExpired) && renames < maxRenames {
				renames++
				late = true
			}
		} else {
			tx.Rollback(ctx)
		}
		if err == nil || !errors.Is(err, ErrTxConflict) && !errors.Is(err, ErrTxAborted) && !late || errors.Is(err, ErrOutcomeUnknown) {
			return err
		}
		if ran {
			contested = tx.contested()
		}
		db.rivals.note(contested, time.Now())
		// Pauses grow, and differ, so that rivals do not meet again.
		most := time.Millisecond << min(attempt, 7)
		t := time.NewTimer(time.Duration(mathrand.Int64N(int64(most))) + time.Millisecond/4)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return err
		}
	}
}

// outdated reports whether the error of a transaction's function may come from reading too early, before
// writes that were acknowledged to other clients. To find out, it commits the reads alone.
func (tx *Tx) outdated(ctx context.Context, cause error) bool {
	tx.mu.Lock()
	check := (tx.byClock || tx.unproved) && !tx.latest && tx.began && !tx.done && !tx.sent && ctx.Err() == nil &&
		!errors.Is(cause, ErrTxConflict) && !errors.Is(cause, ErrTxAborted) && !errors.Is(cause, ErrUnavailable) && !errors.Is(cause, ErrTooLarge)
	if check {
		tx.home = nil
		for c := range tx.colls.values() {
			c.writes = keyed[*pendingDoc]{}
		}
	}
	tx.mu.Unlock()
	if !check {
		return false
	}
	_, err := tx.Commit(ctx)
	return errors.Is(err, ErrTxConflict)
}

// ID names the transaction, as its rivals are told.
func (tx *Tx) ID() RequestID { return tx.id }

// Timestamp is what the transaction reads at; 0 before its first read.
func (tx *Tx) Timestamp() Timestamp {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.at
}

// Collection is a collection in the transaction.
func (tx *Tx) Collection(name string) *TxCollection { return &TxCollection{tx: tx, name: name} }

// collLocked finds or makes the record of a collection.
func (tx *Tx) collLocked(name string) *txColl {
	c, ok := tx.colls.get(name)
	if !ok {
		c = &txColl{Collection: Collection{db: tx.db, name: name}}
		tx.colls.add(name, c)
	}
	return c
}

// usableLocked refuses what comes after the end.
func (tx *Tx) usableLocked(op, collection, id string) *Error {
	switch {
	case tx.done || tx.sent && op != "commit":
		e := refused(api.CodeBadRequest, op, collection, id, "the transaction was already committed or rolled back")
		e.causes = []error{ErrTxDone}
		return e
	case !tx.sent && time.Now().After(tx.deadline):
		return refused(api.CodeTxnAborted, op, collection, id, "the transaction exceeded its timeout of %s (retry it, or raise TxTimeout)", tx.cfg.timeout)
	}
	return nil
}

// growLocked counts what is added and refuses what is too much, which is then
// not part of the transaction.
func (tx *Tx) growLocked(op, collection, id string, bytes int) *Error {
	if tx.items+1 > MaxTxItems {
		return refused(api.CodeTooManyItems, op, collection, id, "the transaction has reached the limit of %d documents and ranges (split it)", MaxTxItems)
	}
	if e := tx.fitsLocked(op, collection, id, bytes); e != nil {
		return e
	}
	tx.items++
	tx.bytes += bytes
	return nil
}

// fitsLocked refuses bytes that are too much.
func (tx *Tx) fitsLocked(op, collection, id string, bytes int) *Error {
	if tx.bytes+bytes > MaxTxBytes {
		return refused(api.CodeFrameTooLarge, op, collection, id, "the transaction would have %d bytes, and the limit is %d (split it)", tx.bytes+bytes, MaxTxBytes)
	}
	return nil
}

// Size is how much the transaction has read and written, and how much it may:
// what would go past it is refused with ErrTooLarge, and the rest may still be
// committed.
func (tx *Tx) Size() (items, maxItems, bytes, maxBytes int) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.items, MaxTxItems, tx.bytes, MaxTxBytes
}

// Written is how many documents the transaction writes or deletes.
func (tx *Tx) Written() (n int) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for c := range tx.colls.values() {
		n += c.writes.len()
	}
	return n
}

// CommitResult is what a commit did.
type CommitResult struct {
	// Timestamp is the instant of everything written; 0 if nothing was.
	Timestamp Timestamp
	// Duplicate: an earlier attempt of this commit, whose answer was lost, did it.
	Duplicate bool
	Cost      Cost
}

// Commit ends the transaction. ErrTxConflict and ErrTxAborted say that nothing
// was done and that the work may be done again from its beginning; another
// conflict, that a write's condition did not hold. ErrOutcomeUnknown comes only
// when ctx ends while the outcome is not known: Commit may be called again then
// and goes on asking.
func (tx *Tx) Commit(ctx context.Context) (CommitResult, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if e := tx.usableLocked("commit", "", ""); e != nil {
		tx.done = true
		tx.unlockLocked(ctx)
		return CommitResult{}, e
	}
	if tx.failed == nil && !tx.sent && !tx.atCut {
		tx.failed, _ = asError(tx.dependOnMissingLocked(ctx))
	}
	if tx.failed != nil {
		tx.done = true
		tx.unlockLocked(ctx)
		return CommitResult{}, tx.failed
	}
	x := commitExchange{clock: tx.db.c.Clock(), req: tx.requestLocked()}
	if x.empty() || tx.cfg.at != 0 || tx.atCut {
		tx.done = true
		tx.unlockLocked(ctx)
		return CommitResult{}, nil
	}
	over := func(err error) (CommitResult, error) {
		e := ofFailure(err, "commit", "", "")
		e.RequestID = tx.id
		if tx.sent = e.Unknown(); !tx.sent {
			tx.done = true
			tx.unlockLocked(ctx)
		}
		return CommitResult{}, e
	}
	mode := route.Write
	switch {
	case tx.home == nil:
		mode = route.Read
	case tx.sent:
		mode = route.Repeat
	}
	ctx, cancel := tx.db.bound(ctx)
	if cancel != nil {
		defer cancel()
	}
	err := tx.bindLocked(ctx, &x.req)
	if err == nil {
		err = tx.readUniqueLocked(ctx, &x.req)
	}
	if err != nil {
		if mode == route.Repeat {
			err = doubtful(err)
		}
		return over(err)
	}
	if err := tx.db.c.Do(ctx, api.KindCommit, mode, &x); err != nil {
		return over(tx.goneLocked(ctx, err))
	}
	tx.done = true
	if tx.home == nil || tx.lockedWholeLocked() {
		tx.unlockLocked(ctx)
	}
	tx.result = CommitResult{Timestamp: Timestamp(x.reply.Time), Duplicate: x.reply.Duplicate, Cost: x.reply.Cost}
	return tx.result, nil
}

// Result is what the commit did, also where Transact committed; zero before.
func (tx *Tx) Result() CommitResult {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.result
}

// readUniqueLocked reads what is written in collections with unique fields and
// was not read, and adds it to the request: what a document was decides which
// values it gives up, so the commit depends on it.
func (tx *Tx) readUniqueLocked(ctx context.Context, req *api.CommitRequest) error {
	if tx.home == nil || tx.sent {
		return nil
	}
	missing := false
	for k := range tx.colls.values() {
		// The target knows: what the client has of the catalog may be older.
		if k.writes.len() == 0 || !k.target.unique {
			continue
		}
		var ids []string
		for p := range k.writes.values() {
			if !k.reads.has(p.id) {
				ids = append(ids, p.id)
			}
		}
		err := tx.readLocked(ctx, k, ids)
		if e, ok := asError(err); ok && e.Code == api.CodeNotAllowed && onlyInserts(req, k.name, ids) {
			continue // the user may write only, and an insert gives up no values
		}
		if err != nil {
			return err
		}
		missing = missing || len(ids) > 0
	}
	if !missing {
		return nil
	}
	*req = tx.requestLocked()
	return tx.bindLocked(ctx, req)
}

// onlyInserts reports whether a commit does nothing but insert some documents of a collection.
func onlyInserts(req *api.CommitRequest, collection string, ids []string) bool {
	ids = slices.Sorted(slices.Values(ids))
	return !slices.ContainsFunc(req.Collections, func(c api.TxnCollection) bool {
		return c.Name == collection && slices.ContainsFunc(c.Writes, func(w api.WriteItem) bool {
			_, named := slices.BinarySearch(ids, w.ID)
			return named && w.Op != api.OpInsert
		})
	})
}

// readLocked reads documents at the transaction's timestamp.
func (tx *Tx) readLocked(ctx context.Context, k *txColl, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if err := tx.cutLocked(ctx); err != nil {
		return err
	}
	docs, err := tx.readAtLocked(ctx, k, ids)
	if err == nil {
		err = tx.settleLocked(ctx)
	}
	if err != nil {
		return err
	}
	for i, id := range ids {
		if e := tx.growLocked("get", k.name, id, len(id)+16); e != nil {
			return e
		}
		k.reads.add(id, docs[i])
	}
	return nil
}

// requestLocked is the commit as one request; the collection that was written
// first comes first, for it has the home.
func (tx *Tx) requestLocked() api.CommitRequest {
	req := api.CommitRequest{ID: tx.id, Born: uint64(tx.born), Attempt: tx.attempt, TimeoutMillis: uint32(min(max(time.Until(tx.deadline), time.Second), 10*time.Second).Milliseconds()), Locked: tx.locksLocked() > 0}
	if tx.lockedWholeLocked() {
		req.Attempt = 1 // others are kept out: there is no need to prepare partitions in order
	}
	add := func(c *txColl) {
		w := api.TxnCollection{Name: c.name, Ranges: c.ranges, Searches: c.searches, Reads: make([]api.TxnRead, 0, c.reads.len())}
		for i := range c.reads.all {
			id := c.reads.all[i].key
			r := api.TxnRead{ID: id}
			switch d := c.reads.all[i].value; {
			case d != nil:
				r.At = uint64(d.UpdatedAt)
			case tx.home == nil:
				// Nobody keeps it from coming and going before the question
				// whether it is there: that is asked of all the time since.
				w.Ranges = append(w.Ranges[:len(w.Ranges):len(w.Ranges)], api.TxnRange{From: id, To: id, At: uint64(max(tx.at, c.held[id]))})
				continue
			}
			w.Reads = append(w.Reads, r)
		}
		// A document that others wait for is home's if it can be: what is home's
		// is held only until the decision, and needs no message more.
		w.Writes = make([]api.WriteItem, 0, c.writes.len())
		var first *pendingDoc
		for p := range c.writes.values() {
			if tx.careful && slices.Contains(c.locked, p.id) {
				first = p
				w.Writes = append(w.Writes, p.items...)
				break
			}
		}
		for p := range c.writes.values() {
			if p != first {
				w.Writes = append(w.Writes, p.items...)
			}
		}
		if len(w.Reads)+len(w.Ranges)+len(w.Searches)+len(w.Writes) > 0 {
			req.Collections = append(req.Collections, w)
		}
	}
	if tx.home != nil {
		add(tx.home)
	}
	for c := range tx.colls.values() {
		if c != tx.home {
			add(c)
		}
	}
	return req
}

// bindLocked gives every collection of the request its number, and creates those
// that are written first.
func (tx *Tx) bindLocked(ctx context.Context, req *api.CommitRequest) error {
	for i := range req.Collections {
		w := &req.Collections[i]
		c := tx.collLocked(w.Name)
		if c.target == nil {
			makes := slices.ContainsFunc(w.Writes, func(item api.WriteItem) bool { return creating(item.Op) })
			c.target = &target{db: tx.db, name: w.Name, creates: makes, first: tx.id}
		}
		if err := c.target.bind(ctx); err != nil {
			return err
		}
		w.Number = c.target.number
	}
	return nil
}

// goneLocked is the error of a commit. One that was refused because a collection
// is gone is a conflict if its name can be used: the work is done again there.
func (tx *Tx) goneLocked(ctx context.Context, err error) error {
	var f *route.Failure
	if !isGone(err) || !errors.As(err, &f) {
		return err
	}
	for c := range tx.colls.values() {
		if c.target == nil {
			continue
		}
		t := target{db: tx.db, name: c.name, number: c.target.number}
		again := t.ask(ctx)
		if again == nil && t.number == c.target.number || again != nil && !(isGone(again) && c.target.creates) {
			continue
		}
		conflict := *f
		conflict.Refusal = api.Refuse(api.CodeTxnConflict, "commit: collection %s was dropped while the transaction was under way (run the transaction again)", c.name)
		return &conflict
	}
	return err
}

// Rollback ends the transaction without an effect. After Commit it does nothing.
func (tx *Tx) Rollback(ctx context.Context) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if !tx.done && !tx.sent {
		tx.done = true
		tx.unlockLocked(ctx)
	}
}

// locksLocked is how many documents are locked up front.
func (tx *Tx) locksLocked() (n int) {
	for c := range tx.colls.values() {
		n += len(c.locked)
	}
	return n
}

// lockedWholeLocked says that a whole collection is locked up front. That lock stays
// until it is let go: the commit reaches the collection's partitions one after the other.
func (tx *Tx) lockedWholeLocked() bool {
	for c := range tx.colls.values() {
		if slices.Contains(c.locked, "") {
			return true
		}
	}
	return false
}

// unlockLocked lets go of what was locked up front, as well as it can: locks
// expire.
func (tx *Tx) unlockLocked(ctx context.Context) {
	req := api.UnlockRequest{ID: tx.id}
	for c := range tx.colls.values() {
		if len(c.locked) == 0 {
			continue
		}
		w := api.TxnCollection{Name: c.name}
		for _, id := range c.locked {
			w.Reads = append(w.Reads, api.TxnRead{ID: id})
		}
		req.Collections = append(req.Collections, w)
	}
	if len(req.Collections) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = tx.db.c.Do(ctx, api.KindUnlock, route.Read, &control{ask: &req})
}

// commitExchange is the exchange of a commit.
type commitExchange struct {
	clock *route.Clock
	req   api.CommitRequest
	reply api.CommitReply
}

func (x *commitExchange) empty() bool { return len(x.req.Collections) == 0 }

// Place is the home's: a commit that touches one group only is decided there.
func (x *commitExchange) Place(v *route.View) (uint32, bool) {
	if x.empty() {
		return 0, false
	}
	c := &x.req.Collections[0]
	if !v.Numbered(c.Name, c.Number) {
		return 0, false
	}
	switch {
	case len(c.Writes) > 0:
		return v.Partition(c.Name, c.Writes[0].ID)
	case len(c.Reads) > 0:
		return v.Partition(c.Name, c.Reads[0].ID)
	}
	return 0, false
}

func (x *commitExchange) Append(dst []byte, _ uint64, _ bool) []byte { return x.req.AppendTo(dst) }

func (x *commitExchange) Read(body []byte, _ bool) error {
	if err := api.Decode(body, &x.reply); err != nil {
		return route.BadAnswer(err)
	}
	x.clock.Observe(x.reply.Now)
	return nil
}
