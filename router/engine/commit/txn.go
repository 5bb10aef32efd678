package commit

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/workers"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// defaultTxnTimeout and maxTxnTimeout bound the time until a commit is decided. After its timeout, other
	// transactions abort it.
	defaultTxnTimeout = 5 * time.Second
	maxTxnTimeout     = time.Minute
	// orderedFrom is the first attempt that prepares partitions in order.
	orderedFrom = 3
	// cleanupTimeout is how long a coordinator continues after its response. The leaders resolve what remains.
	cleanupTimeout = 5 * time.Second
	// maxStaged bounds the other participants of a parallel commit. Recovery of a staged transaction queries them all.
	maxStaged = 16
	// maxCoordinators bounds the transactions that this node coordinates.
	maxCoordinators = 20_000
)

// txnDrivers tracks the running coordinators, which outlive their requests.
type txnDrivers struct {
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	tasks  *workers.Pool[func()]

	mu      sync.Mutex
	closed  bool                    // guarded by mu
	count   int                     // guarded by mu; goroutines and drivers
	drivers map[*txnDriver]struct{} // guarded by mu; coordinators without a goroutine
	ticks   *time.Timer             // guarded by mu; runs while there are drivers
	bg      sync.WaitGroup
}

// driverTick is how often drivers check their deadlines and resend lost messages.
const driverTick = 20 * time.Millisecond

// start runs a coordinator in a goroutine. It returns false after Close or at maxCoordinators.
func (d *txnDrivers) start(f func(ctx context.Context)) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.count >= maxCoordinators {
		return false
	}
	d.count++
	d.bg.Add(1)
	d.tasks.Run(func() {
		defer d.bg.Done()
		f(d.ctx)
		d.mu.Lock()
		d.count--
		d.mu.Unlock()
	})
	return true
}

// enter is start for a driver, which needs no goroutine. It counts until leave.
func (d *txnDrivers) enter(x *txnDriver) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.count >= maxCoordinators {
		return false
	}
	d.count++
	d.drivers[x] = struct{}{}
	if d.ticks == nil {
		d.ticks = time.AfterFunc(driverTick, d.tick)
	} else if len(d.drivers) == 1 {
		d.ticks.Reset(driverTick)
	}
	return true
}

func (d *txnDrivers) leave(x *txnDriver) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.drivers, x)
	d.count--
}

func (d *txnDrivers) tick() {
	d.mu.Lock()
	if d.closed || len(d.drivers) == 0 {
		d.mu.Unlock()
		return
	}
	all := slices.Collect(maps.Keys(d.drivers))
	d.bg.Add(1)
	d.mu.Unlock()
	defer d.bg.Done()
	now := time.Now()
	for _, x := range all {
		x.tick(now)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed && len(d.drivers) > 0 {
		d.ticks.Reset(driverTick)
	}
}

// spawn runs f for a driver, unless the router is closed.
func (d *txnDrivers) spawn(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	d.bg.Add(1)
	d.tasks.Run(func() { defer d.bg.Done(); f() })
}

// Committer coordinates the commits of transactions, takes pessimistic locks, and takes consistent
// snapshots across shard groups.
type Committer struct {
	*router.Router
	// Get reads the documents whose unique values a transaction changes. The engine sets it, because the
	// executor needs the Committer for snapshots.
	Get func(context.Context, *api.GetRequest) (*api.GetReply, *api.Error)
	// Find searches for the documents that reference a deleted one.
	Find func(context.Context, *auth.Principal, *api.FindRequest, router.Send) (*api.FindPage, *api.Error)

	// OnConflict learns of each document on which a commit has failed because of a concurrent write or lock. It
	// may be nil.
	OnConflict func(c placement.CollectionID, id string)

	// Hooks run before the writes of the collections that they apply to.
	Hooks hook.Chain

	txns      txnDrivers
	counts    txnCounts
	snapshots snapshotQueues
	owners    lockOwners

	snapshotFailed atomic.Pointer[time.Time] // when one last failed in a group that this node leads; see quiet.go

	txnReadCall  *router.LeaderCall[*txnRead, txnReadResponse]
	snapshotCall *router.LeaderCall[*snapshotRequest, snapshotResponse]
}

// NewCommitter returns the committer of a node. Coordinators outlive their requests; Close ends them.
func NewCommitter(r *router.Router, hooks hook.Chain) *Committer {
	c := &Committer{Router: r, Hooks: hooks}
	c.txns.tasks, c.txns.drivers = r.Workers, map[*txnDriver]struct{}{}
	c.txns.ctx, c.txns.cancel = context.WithCancel(context.Background())
	c.snapshots.queues = map[string]*snapshotQueue{}
	c.owners.init()
	r.Handle(api.KindGroupTxn, c.serveSteps)
	c.txnReadCall = router.NewLeaderCall(r, api.KindGroupTxnRead, c.txnReadLocal)
	c.snapshotCall = router.NewLeaderCall(r, api.KindGroupCut, c.serveSnapshotStep)
	return c
}

// Close stops the coordinators and waits for them. The leaders resolve their unfinished transactions.
func (r *Committer) Close() {
	d := &r.txns
	d.mu.Lock()
	d.closed = true
	left := slices.Collect(maps.Keys(d.drivers))
	if d.ticks != nil {
		d.ticks.Stop()
	}
	d.mu.Unlock()
	d.cancel()
	for _, x := range left {
		x.stop()
	}
	d.bg.Wait()
	r.owners.bg.Wait()
}

// Transaction holds the state of one commit.
type Transaction struct {
	r          *Committer
	span       *trace.Span // nil: not traced
	req        *api.CommitRequest
	ID         txn.ID
	Born       hlc.Timestamp
	Timeout    time.Duration
	began      time.Time
	deadline   hlc.Timestamp // began plus Timeout, by this node's clock at the start
	Ordered    bool
	LocksFirst bool         // it holds pessimistic locks
	Request    *fsm.Request // the single write that it executes; nil: none
	bulk       *fsm.Bulk    // the single writes that it executes; nil: none
	// built is the epoch from which the parts were derived. Groups reject writes to a collection that has
	// gained a unique index since.
	built       placement.Epoch
	names       map[placement.CollectionID]string
	By          audit.By // the actor, for audited collections
	Parts       participants
	scans       []txn.Range  // in every partition
	filters     int          // of all ranges
	sent        participants // by Run: Parts with the scans
	order       txn.Order    // of every part
	Coordinator placement.PartitionID
	writes      int
	bytes       uint64
	Groups      int

	items     int                    // documents and ranges read and written
	entries   map[string]uniqueEntry // unique index entries
	rejection *api.Error             // why evaluation rejected it; see unlessCommitted

	related []*placement.Collection // where its writes concern references
	refs    *references             // nil: they were not needed
	lookups []*Lookups              // of access policies
	// exclusive: its parts depend on stored data, so another attempt under its ID may derive others. See
	// txn.Spec.Exclusive.
	exclusive   bool
	readCatalog *placement.View // see WithReadCatalog; may be nil
}

// NewTransaction returns an empty transaction of this node, with a new ID. born is its age in conflicts;
// zero means now. built is the epoch of the view from which the caller derives its parts.
func (r *Committer) NewTransaction(coordinator placement.PartitionID, built placement.Epoch, born hlc.Timestamp) *Transaction {
	now := r.Opts.Clock.Now()
	t := &Transaction{
		r: r, ID: txn.ID{Time: uint64(now)}, Born: cmp.Or(born, now), built: built, Coordinator: coordinator,
		Timeout: r.txnTimeout(), began: time.Now(), Parts: map[placement.PartitionID]*txn.Part{},
	}
	t.deadline = now.Add(t.Timeout)
	_, _ = rand.Read(t.ID.Random[:]) // never fails
	return t
}

// Commit serves KindCommit.
func (r *Committer) Commit(ctx context.Context, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	start := time.Now()
	t := &Transaction{
		r: r, req: req, ID: txn.ID(req.ID), Born: hlc.Timestamp(req.Born), Ordered: req.Attempt >= orderedFrom,
		names: map[placement.CollectionID]string{}, Parts: map[placement.PartitionID]*txn.Part{},
	}
	t.By, _ = audit.Of(ctx)
	t.span = trace.Of(ctx)
	t.readCatalog, _ = ctx.Value(readCatalogKey{}).(*placement.View)
	var a txn.Response
	e := t.build(ctx)
	defer func() {
		t.count(e)
		if e == nil {
			r.owners.forget(req.ID)
		}
	}()
	switch {
	case e != nil:
	case len(t.Parts) == 0 && !t.HasScanned():
		a.At, e = t.readTimestamp(ctx)
	case t.rejection != nil:
		a, e = t.unlessCommitted(ctx, cmp.Or(t.CheckLookups(ctx), t.rejection))
	case t.writes == 0:
		e = t.Verify(ctx)
	default:
		a, e = t.Run(ctx)
		if e != nil || a.Conflict == nil {
			break
		}
		if err := t.ReferenceConflict(ctx, a.Conflict); err != nil {
			if e = t.asRejection(err); e.Code != api.CodeTxnConflict {
				a, e = t.unlessCommitted(ctx, e)
			}
		} else if unique.IsEntries(a.Conflict.Collection) {
			a, e = t.unlessCommitted(ctx, t.entryConflict(a.Conflict))
		} else if t.mayHideStaleRead(a.Conflict) {
			e = t.Verify(ctx)
		}
	}
	if e == nil {
		t.refreshAfter(ctx, a.Conflict)
		if a.State == txn.Expired {
			t.ObserveClocks(ctx)
		}
		e = t.outcomeError(a)
	}
	if e != nil {
		return nil, e
	}
	// A client reads at the largest timestamp that it has received, which must cover its own commit. The
	// coordinator partition's clock may be ahead of this node's.
	r.Opts.Clock.Observe(a.At)
	return &api.CommitReply{
		Time: uint64(a.At), Duplicate: a.Duplicate, Now: uint64(r.Opts.Clock.Now()),
		Cost: api.Cost{Groups: uint32(t.Groups), Docs: uint64(t.writes), Bytes: t.bytes, WaitMicros: router.Micros(start)},
	}, nil
}

// mayHideStaleRead reports whether a write's condition has failed before all reads were validated. If one of
// them is outdated, no serial order explains the failure, and the transaction must run again.
func (t *Transaction) mayHideStaleRead(c *txn.Conflict) bool {
	switch c.Code {
	case api.CodeNotFound, api.CodeAlreadyExists, api.CodeVersionConflict, api.CodeUpdateFailed:
		return len(t.sent) > 1 && slices.ContainsFunc(t.req.Collections, func(c api.TxnCollection) bool {
			return len(c.Reads)+len(c.Ranges)+len(c.Searches) > 0
		})
	}
	return false
}

// readTimestamp serves an empty commit. It returns a timestamp at or after every acknowledged write. Later
// attempts take a consistent snapshot, at which all reads are strictly serializable.
func (t *Transaction) readTimestamp(ctx context.Context) (hlc.Timestamp, *api.Error) {
	v := t.r.Opts.Placement.View()
	groups := router.GroupIDs(v)
	t.Groups = len(groups)
	if !t.Ordered {
		at, e := t.r.ClusterClock(ctx, v, router.Subject{})
		if at == 0 { // nothing was ever written
			at = t.r.Opts.Clock.Now()
		}
		return max(at, router.LastDrop(v)), e
	}
	run, e := t.r.Snapshot(ctx, v, groups, 0, false)
	if e != nil {
		return 0, e
	}
	return run.At, nil
}

// build validates the request and splits it by partition.
func (t *Transaction) build(ctx context.Context) *api.Error {
	r := t.r
	if _, e := r.ReadyView(); e != nil {
		return e
	}
	maxItems, maxBytes := r.limits()
	if t.req.ID == (api.RequestID{}) {
		return api.Refuse(api.CodeBadRequest, "the transaction has no ID")
	}
	timeout := time.Duration(t.req.TimeoutMillis) * time.Millisecond
	if timeout <= 0 {
		timeout = r.txnTimeout()
	}
	t.Timeout, t.began = min(timeout, maxTxnTimeout), time.Now()
	t.deadline = r.Opts.Clock.Now().Add(t.Timeout)
	items, size := 0, 0
	for i := range t.req.Collections {
		c := &t.req.Collections[i]
		items += len(c.Reads) + len(c.Ranges) + len(c.Searches) + len(c.Writes)
		for j := range c.Reads {
			size += len(c.Reads[j].ID) + 16
		}
		for j := range c.Writes {
			size += len(c.Writes[j].ID) + len(c.Writes[j].Body) + len(c.Writes[j].Paths) + len(c.Writes[j].ArrayFilters) + 32
		}
	}
	switch {
	case items > maxItems:
		return api.Refuse(api.CodeTooManyItems, "the transaction reads and writes %d documents and ranges, at most %d are allowed (split it)", items, maxItems)
	case size > maxBytes:
		return api.Refuse(api.CodeFrameTooLarge, "the transaction has %d bytes, at most %d are allowed (split it)", size, maxBytes)
	}
	if len(t.req.Label) > api.MaxLabelBytes {
		return api.Refuse(api.CodeBadRequest, "the transaction's label has %d bytes, at most %d are allowed", len(t.req.Label), api.MaxLabelBytes)
	}
	label, origin := string(t.req.Label), hook.WriterOf(ctx).Origin
	t.items = items
	noCoordinator := true
	var docs []*evaluatedDoc
	var inserts []insertion
	for i := range t.req.Collections {
		c := &t.req.Collections[i]
		v, coll, e := t.collection(ctx, c)
		if e != nil {
			return e
		}
		rules, e := t.rulesOf(ctx, v, coll, c)
		if e != nil && e.Code == api.CodeTxnConflict { // an earlier attempt may have committed
			t.rejection = e
		} else if e != nil {
			return e
		}
		if c, e = t.withHiddenReads(ctx, c, rules); e != nil {
			return e
		}
		t.names[coll.ID] = coll.Name
		if t.built == 0 || v.Epoch < t.built {
			t.built = v.Epoch
		}
		for j := range c.Reads {
			if e := router.CheckID(c.Name, c.Reads[j].ID); e != nil {
				return e
			}
			if len(c.Reads[j].ID) > v.Level.MaxIDBytes() {
				return router.OldLevelID(router.Subject{Collection: c.Name, ID: c.Reads[j].ID})
			}
			part := t.Part(router.PartitionOf(v, coll, c.Reads[j].ID))
			part.Reads = append(part.Reads, txn.Read{Collection: coll.ID, ID: c.Reads[j].ID, At: hlc.Timestamp(c.Reads[j].At)})
		}
		for j := range c.Ranges {
			g := &c.Ranges[j]
			if max(len(g.Prefix), len(g.From), len(g.To)) > v.Level.MaxIDBytes() || !utf8.ValidString(g.Prefix) {
				return api.Refuse(api.CodeBadID, "%s: a range's bounds are longer than %d bytes or not UTF-8", c.Name, v.Level.MaxIDBytes())
			}
			rg := txn.Range{Collection: coll.ID, Prefix: g.Prefix, From: g.From, To: g.To, At: hlc.Timestamp(g.At)}
			p := everyPartition
			if g.From == g.To && g.From != "" { // a single document that did not exist
				p = router.PartitionOf(v, coll, g.From)
			} else if sep := coll.Options.Separator; sep != "" && strings.Contains(g.Prefix, sep) {
				p = router.PartitionOf(v, coll, g.Prefix)
			}
			rg.Filter = t.filterOf(v, g)
			t.addRange(p, rg)
		}
		for j := range c.Searches {
			x := &c.Searches[j]
			if int(x.Partition) >= len(v.Owners) || x.Index == 0 || len(x.From) > txn.MaxIndexKey || len(x.To) > txn.MaxIndexKey {
				return api.Refuse(api.CodeBadRequest, "%s: the search of index %d in partition %d cannot be", c.Name, x.Index, x.Partition)
			}
			part, searched := t.Part(placement.PartitionID(x.Partition)), searchRange(coll, x)
			if unique.IsEntries(searched.Collection) && !hasEntries(v, coll, &searched, x.Traits) {
				t.rejection = api.Refuse(api.CodeTxnConflict, "%s: was searched by an index that has changed since (run the transaction again)", c.Name)
				continue
			}
			t.names[searched.Collection] = coll.Name
			part.Ranges = append(part.Ranges, searched)
		}
		at := map[string]int{} // index of each document's write in its part
		earlier := len(inserts)
		for j := range c.Writes {
			w := &c.Writes[j]
			check := *w
			check.RequestID = t.req.ID
			if e := r.CheckItem(ctx, v, c.Name, &check); e != nil {
				return e
			}
			w.FullLanguage = check.FullLanguage
			if w.Op == api.OpRestore || w.RestoreCreatedAt != 0 && origin != hook.Revert && origin != hook.Standby {
				return api.Refuse(api.CodeBadRequest, "%s: a transaction restores nothing (read the version, then put it)", router.Subject{Collection: c.Name, ID: w.ID})
			}
			p := router.PartitionOf(v, coll, w.ID)
			if noCoordinator {
				t.Coordinator, noCoordinator = p, false
			}
			part := t.Part(p)
			if v.Level >= placement.Level4 {
				part.Label = label
			}
			op := txn.OpOf(w, v.Level)
			t.bytes += uint64(len(w.Body))
			n, again := at[w.ID]
			if !again {
				n = len(part.Writes)
			}
			if coll.Options.InsertionOrder() && w.MayInsert() && (!again || endsDeleted(part.Writes[n].Ops)) {
				inserts = append(inserts, insertion{part: part, write: n, order: w.Order, again: again})
			}
			if again {
				if part.Writes[n].Ops = append(part.Writes[n].Ops, op); len(part.Writes[n].Ops) > txn.MaxOps {
					return api.Refuse(api.CodeTooManyItems, "%s: more than %d operations in one transaction", router.Subject{Collection: c.Name, ID: w.ID}, txn.MaxOps)
				}
				continue
			}
			at[w.ID] = n
			part.Writes = append(part.Writes, txn.Write{Collection: coll.ID, ID: w.ID, MaxBytes: uint32(r.Limits(v).MaxBytes), Ops: []txn.Op{op}})
			t.writes++
		}
		sortInsertions(inserts[earlier:])
		more, e := t.evaluatedDocs(ctx, v, coll, rules, c, at)
		if e != nil {
			return e
		}
		docs = append(docs, more...)
	}
	if e := t.checkScans(r.Opts.Placement.View()); e != nil {
		return e
	}
	if e := t.renamed(r.Opts.Placement.View()); e != nil && t.writes == 0 {
		return e
	} else if e != nil {
		t.rejection = e
		return nil
	}
	if e := t.evaluateAll(ctx, docs); e != nil {
		return e
	}
	return t.orderInserts(ctx, inserts)
}

// limits returns the most items and bytes of a transaction.
func (r *Committer) limits() (items, bytes int) { return txn.Limits(r.Opts.Placement.View().Level) }

// collection finds a collection by its number, so that a transaction has the
// same participants in every attempt.
func (t *Transaction) collection(ctx context.Context, c *api.TxnCollection) (*placement.View, *placement.Collection, *api.Error) {
	if e := router.CheckName(c.Name); e != nil {
		return nil, nil, e
	}
	if e := router.CheckNumber(c.Name, c.Number); e != nil {
		return nil, nil, e
	}
	v, coll, err := t.r.Opts.Placement.LookupNumber(ctx, c.Name, placement.CollectionID(c.Number))
	if err != nil {
		return nil, nil, t.r.ToReadError(err, router.Subject{Collection: c.Name})
	}
	return v, coll, nil
}

func (t *Transaction) Part(p placement.PartitionID) *txn.Part {
	if t.Parts[p] == nil {
		t.Parts[p] = &txn.Part{By: t.By}
	}
	return t.Parts[p]
}

// ObserveClocks advances this node's clock to those of the participating groups. A group that reports the
// transaction as expired may be far ahead, and the client derives its next ID from this node's clock.
func (t *Transaction) ObserveClocks(ctx context.Context) {
	v := t.r.Opts.Placement.View()
	var groups []placement.GroupID
	for p := range t.withScans(v) {
		if g := v.Owner(p); !slices.Contains(groups, g) {
			groups = append(groups, g)
		}
	}
	if most, e := t.r.LargestClock(ctx, v, groups, router.Subject{}); e == nil {
		t.r.Opts.Clock.Observe(most)
	}
}

// outcomeError returns why a transaction did not commit, or nil if it did.
func (t *Transaction) outcomeError(a txn.Response) *api.Error {
	switch a.State {
	case txn.Committed, txn.None:
		return nil
	case txn.Expired:
		return api.Refuse(api.CodeOutcomeExpired, "transaction %s has expired, and this attempt changed nothing (read to check earlier attempts)", t.ID)
	}
	c := a.Conflict
	if c == nil {
		return api.Refuse(api.CodeTxnAborted, "transaction %s was aborted: it timed out, or an operator aborted it (run it again)", t.ID)
	}
	return t.conflict(c)
}

func (t *Transaction) conflict(c *txn.Conflict) *api.Error {
	if key := t.documentOf(c); c.Code == api.CodeTxnConflict && t.refs.hasAdded(key) {
		return conflictIn(key.collection)
	}
	if unique.IsEntries(c.Collection) {
		return t.entryConflict(c)
	}
	if name := t.lookedUp(c.Collection); name != "" && (c.Code == api.CodeTxnConflict || t.names[c.Collection] == "") {
		return lookupConflict(name)
	}
	if t.r.OnConflict != nil && c.ID != "" && !c.Range && (c.Code == api.CodeTxnConflict || c.Code == api.CodeVersionConflict) {
		t.r.OnConflict(c.Collection, c.ID)
	}
	name := t.names[c.Collection]
	if name == "" {
		name = fmt.Sprintf("collection %d", c.Collection)
	}
	s := router.Subject{Collection: name, ID: c.ID}
	if c.Code == api.CodeStaleEpoch {
		return api.Refuse(api.CodeTxnConflict, "%s: %s (run the transaction again)", s, c.Detail)
	}
	if c.Code != api.CodeTxnConflict {
		return t.r.Describe(&api.Error{Code: c.Code, Version: c.Version}, s, c.Detail)
	}
	why := c.Detail
	if c.Holder != (txn.ID{}) {
		why = fmt.Sprintf("is held by transaction %s", c.Holder)
	}
	why = cmp.Or(why, "is needed by another transaction")
	return &api.Error{Code: api.CodeTxnConflict, Version: c.Version, Message: fmt.Sprintf("%s: %s (run the transaction again)", s, why)}
}

// txnEnd is the outcome that the client receives.
type txnEnd struct {
	a txn.Response
	e *api.Error
}

// Run commits the transaction and returns when the outcome is known. Cleanup continues in the background. A
// transaction in one group commits in one log entry if it fits.
func (t *Transaction) Run(ctx context.Context) (txn.Response, *api.Error) {
	v := t.r.Opts.Placement.View()
	t.sent = t.withScans(v)
	ps := t.sent.partitions()
	groups := map[placement.GroupID]struct{}{}
	for _, p := range ps {
		groups[v.Owner(p)] = struct{}{}
	}
	t.Groups = len(groups)
	whole, largest := t.commandBytes(ps)
	if largest > shardgroup.MaxCommandBytes {
		return txn.Response{}, api.Refuse(api.CodeFrameTooLarge, "the transaction reads and writes %d bytes in one partition, ranges included, at most %d are possible (split it)", largest, shardgroup.MaxCommandBytes)
	}
	ended := make(chan txnEnd, 1)
	var started bool
	if len(groups) == 1 && whole <= shardgroup.MaxCommandBytes {
		started = t.r.txns.start(func(own context.Context) {
			a, e := t.oneGroup(own, ps)
			ended <- txnEnd{a, e}
		})
	} else {
		started = newTxnDriver(t, ps, false, ended).begin()
	}
	if !started {
		return txn.Response{}, api.Refuse(api.CodeOverloaded, "node %s has reached its limit of concurrent transactions (back off, then retry)", t.r.Opts.Self)
	}
	select {
	case x := <-ended:
		return x.a, x.e
	case <-ctx.Done():
	case <-t.r.txns.ctx.Done():
	}
	select {
	case x := <-ended:
		return x.a, x.e
	default:
		return txn.Response{}, t.undecided()
	}
}

// commandBytes bounds the size of a command with all parts, and of one with the largest part. Every part may
// repeat the ranges, so the total can far exceed the request.
func (t *Transaction) commandBytes(ps []placement.PartitionID) (whole, largest int) {
	head := (&fsm.Command{Txn: &fsm.Txn{Request: t.Request, Prepare: &fsm.Prepare{}}}).EncodedLen() + 5*len(ps)
	for _, p := range ps {
		n := txn.PartLen(t.sent[p])
		whole, largest = whole+n, max(largest, n)
	}
	return head + whole, head + largest
}

func (t *Transaction) undecided() *api.Error {
	return api.Refuse(api.CodeOutcomeUnknown, "transaction %s is not decided yet, and may yet be committed (send it again under the same ID)", t.ID)
}

// outcomeLost is the error when an attempt got no response and the record of its outcome has expired.
func (t *Transaction) outcomeLost() *api.Error {
	return api.Refuse(api.CodeOutcomeUnknown, "transaction %s: an attempt may have happened, and is older by now than what the cluster remembers (read to see what was done)", t.ID)
}

// oneGroup commits in one entry.
func (t *Transaction) oneGroup(ctx context.Context, ps []placement.PartitionID) (txn.Response, *api.Error) {
	x := &fsm.Txn{ID: t.ID, Partition: t.Coordinator, Commit: &fsm.Commit{}, Request: t.Request}
	for _, p := range ps {
		x.Commit.Parts = append(x.Commit.Parts, fsm.PartitionPart{Partition: p, Part: *t.sent[p]})
	}
	ctx, cancel := context.WithTimeout(ctx, t.left()+time.Second)
	defer cancel()
	var p router.Backoff
	unknown := false
	for attempt := 0; ; attempt++ {
		s := step{x: x, born: t.Born, free: !t.LocksFirst, built: t.built}
		t.r.steps(ctx, t.r.Opts.Placement.View(), []*step{&s}, attempt)
		if s.err == nil {
			s.answer, s.err = shardgroup.RecoverStatus(ctx, t.r, t.ID, t.Coordinator, true, 0, s.answer)
		}
		if s.err == nil && unknown && s.answer.State == txn.Expired {
			return txn.Response{}, t.outcomeLost()
		}
		if s.err == nil {
			return s.answer, nil
		}
		e := t.r.ToError(s.err, router.Subject{})
		unknown = unknown || e.Code.Unknown()
		if !router.IsTransient(e.Code) && !e.Code.Unknown() && e.Code != api.CodeTimeout && e.Code != api.CodeOverloaded || !p.Wait(ctx, t.left()) {
			if unknown {
				e = api.Refuse(api.CodeOutcomeUnknown, "transaction %s: an attempt may have happened and no later one got an answer: %s (send it again under the same ID)", t.ID, e.Message)
			}
			return txn.Response{}, e
		}
		t.r.RefreshFor(ctx, e)
		if v := t.r.Opts.Placement.View(); slices.ContainsFunc(ps, func(p placement.PartitionID) bool { return v.Owner(p) != v.Owner(t.Coordinator) }) {
			return t.acrossGroups(ctx, ps, unknown) // a partition has moved away
		}
	}
}

// acrossGroups runs two-phase commit. It can continue a single-group commit after a partition has moved, because
// each partition has stored the outcome of an earlier attempt.
func (t *Transaction) acrossGroups(ctx context.Context, ps []placement.PartitionID, unknown bool) (txn.Response, *api.Error) {
	ended := make(chan txnEnd, 1)
	if !newTxnDriver(t, ps, unknown, ended).begin() {
		return txn.Response{}, t.undecided()
	}
	select {
	case x := <-ended:
		return x.a, x.e
	case <-ctx.Done():
		return txn.Response{}, t.undecided()
	}
}

// onlySessionRecord reports whether the transaction needs nothing but a session record in a partition. Its
// Prepare may wait for an older transaction, which is the session's previous write. Only two attempts of one
// write can then wait for each other, until the lock timeout.
func (t *Transaction) onlySessionRecord(p placement.PartitionID) bool {
	part := t.sent[p]
	return len(part.Reads)+len(part.Ranges) == 0 && len(part.Writes) == 1 && t.names[part.Writes[0].Collection] == api.SessionRecords
}

// locked reports whether the client has taken pessimistic locks.
func (t *Transaction) locked() bool { return t.req != nil && t.req.Locked }

// left returns the remaining time. It uses the monotonic clock, because the hybrid clock can stall or jump.
func (t *Transaction) left() time.Duration {
	return max(t.Timeout-time.Since(t.began), 10*time.Millisecond)
}

// now returns the time on the deadline's scale, advanced by the monotonic clock.
func (t *Transaction) now() hlc.Timestamp { return t.deadline.Add(time.Since(t.began) - t.Timeout) }

// Verify validates the read set in every group after all reads are complete. If it passes, all values were
// current at one instant.
func (t *Transaction) Verify(ctx context.Context) *api.Error {
	var p router.Backoff
	for {
		v := t.r.Opts.Placement.View()
		if e := cmp.Or(t.renamed(v), t.changedEntries(v)); e != nil {
			return e
		}
		// A group may need several requests, because every part may repeat the ranges.
		type validation struct {
			txnRead
			bytes int
		}
		var requests []*validation
		last := map[placement.GroupID]*validation{}
		parts := t.withScans(v)
		for _, p := range parts.partitions() {
			g, part := v.Owner(p), *parts[p]
			if t.refs != nil { // only a commit requires the targets of references
				part.Reads = slices.DeleteFunc(slices.Clone(part.Reads), func(r txn.Read) bool { return r.At == txn.Exists })
			}
			size := txn.PartLen(&part)
			q := last[g]
			if q == nil || q.bytes+size > sendBytes {
				q = &validation{txnRead: txnRead{what: readVerify, group: g, epoch: v.Epoch}}
				requests, last[g] = append(requests, q), q
			}
			q.verify = append(q.verify, fsm.PartitionPart{Partition: p, Part: part})
			q.bytes += size
		}
		t.Groups = len(last)
		answers := make([]*txnReadResponse, len(requests))
		errs := make([]*api.Error, len(requests))
		t.r.Parallel(len(requests), func(i int) {
			answers[i], errs[i] = t.r.txnReadCall.Do(ctx, v, router.Subject{}, &requests[i].txnRead)
		})
		var e *api.Error
		for i := range requests {
			if errs[i] != nil {
				e = errs[i]
			} else if conflict := answers[i].Conflict; conflict != nil {
				t.refreshAfter(ctx, conflict)
				return t.conflict(conflict)
			}
		}
		if e == nil {
			return nil
		}
		if !t.r.RefreshStale(ctx, e, false, &p) {
			return e
		}
	}
}

// Lock serves KindLock, for a client's connection if caller is not nil.
func (r *Committer) Lock(ctx context.Context, caller *auth.Principal, req *api.LockRequest) (*api.LockReply, *api.Error) {
	start := time.Now()
	if e := router.CheckName(req.Collection); e != nil {
		return nil, e
	}
	if e := router.CheckID(req.Collection, req.Document); e != nil && req.Document != "" {
		return nil, e
	}
	if e := r.CheckForwarded(caller == nil, req.Collection, req.Epoch); e != nil {
		return nil, e
	}
	ttl := time.Duration(req.TTLMillis) * time.Millisecond
	if ttl <= 0 {
		ttl = r.txnTimeout()
	}
	ttl = min(ttl, maxTxnTimeout)
	if caller != nil {
		r.owners.locks(caller, req, ttl)
	}
	if req.Document == "" {
		return r.lockCollection(ctx, req, ttl)
	}
	s := router.Subject{Collection: req.Collection, ID: req.Document}
	reply := new(api.LockReply)
	var p router.Backoff
	for {
		v, c, e := r.LookupCollection(ctx, req.Collection)
		if e != nil {
			return nil, e
		}
		if e := r.CheckForwarded(caller == nil, req.Collection, req.Epoch); e != nil { // v may be newer than at the first check
			return nil, e
		}
		key := fsm.ReadKey{Partition: router.PartitionOf(v, c, req.Document), Epoch: v.Epoch, Collection: c.ID, ID: strings.Clone(req.Document)}
		e = r.OnLeader(ctx, v, v.Owner(key.Partition), req.Direct, s,
			func(ctx context.Context, g router.Group) error {
				if err := g.Lock(ctx, txn.ID(req.ID), hlc.Timestamp(req.Born), key, ttl, req.First); err != nil {
					return err
				}
				// A read at a timestamp skips the leadership check. If leadership was lost, so is the lock,
				// and the commit detects any change.
				asOf := r.Opts.Clock.Now()
				snap, err := g.Snapshot(ctx, asOf, fsm.Footprint{Documents: []fsm.ReadKey{key}})
				if err != nil {
					return err
				}
				defer snap.Close()
				d, err := snap.Get(key, 0)
				if none, ok := errors.AsType[*fsm.Error](err); ok && none.Code == api.CodeVersionNotFound {
					reply.Result, err = api.GetResult{Error: r.ToReadError(&fsm.Error{Code: api.CodeNotFound}, s)}, nil
				} else {
					d.Body = bytes.Clone(d.Body)
					reply.Result = api.GetResult{Doc: d}
				}
				reply.AsOf = uint64(asOf)
				return err
			},
			func(ctx context.Context, node placement.NodeID) error {
				sub := *req
				sub.Direct, sub.Epoch = true, uint64(v.Epoch)
				body, err := r.Call(ctx, node, api.KindLock, api.Append(nil, &sub), 0)
				if err == nil {
					err = api.Decode(body, reply)
				}
				return err
			})
		if e == nil {
			reply.Now = uint64(r.Opts.Clock.Now())
			reply.Cost = api.Cost{Groups: 1, Keys: 1, Docs: 1, WaitMicros: router.Micros(start)}
			return reply, nil
		}
		if !r.RefreshStale(ctx, e, req.Direct, &p) {
			return nil, e
		}
	}
}

// Unlock serves KindUnlock. It is best effort, because locks expire.
func (r *Committer) Unlock(ctx context.Context, req *api.UnlockRequest) {
	r.owners.forget(req.ID)
	v, e := r.ReadyView()
	if e != nil {
		return
	}
	whole := func(c api.TxnCollection) bool {
		return slices.ContainsFunc(c.Reads, func(d api.TxnRead) bool { return d.ID == "" })
	}
	if slices.ContainsFunc(req.Collections, whole) {
		r.unlockCollections(ctx, v, req)
		return
	}
	groups := map[placement.GroupID]*api.UnlockRequest{}
	for i := range req.Collections {
		c, ok := v.Collection(req.Collections[i].Name)
		if !ok {
			continue
		}
		for _, d := range req.Collections[i].Reads {
			g := v.Owner(router.PartitionOf(v, c, d.ID))
			if groups[g] == nil {
				groups[g] = &api.UnlockRequest{ID: req.ID, Direct: true}
			}
			groups[g].Collections = append(groups[g].Collections, api.TxnCollection{Name: c.Name, Reads: []api.TxnRead{d}})
		}
	}
	for id, sub := range groups {
		_ = r.unlockIn(ctx, v, id, sub, req.Direct) // its locks expire
	}
}

// unlockIn makes one attempt to release the locks in one group.
func (r *Committer) unlockIn(ctx context.Context, v *placement.View, id placement.GroupID, sub *api.UnlockRequest, direct bool) error {
	g, node := r.Locate(v, id, router.LocalAttempts)
	switch {
	case g != nil:
		g.Unlock(txn.ID(sub.ID))
		return nil
	case node == "" || direct:
		return router.NotLeaderHere(id, node, router.Subject{})
	}
	_, err := r.Call(ctx, node, api.KindUnlock, api.Append(nil, sub), 0)
	return err
}
