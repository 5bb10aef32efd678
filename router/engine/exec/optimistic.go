package exec

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// optimisticDocs and optimisticBytes bound the result, and what each group examines in a pass.
	optimisticDocs  = 1000
	optimisticBytes = 1 << 20
	// optimisticSkip bounds a skip, which reads index entries instead of documents.
	optimisticSkip = 50_000
	// optimisticTime bounds the attempts of a validated find. The snapshot protocol waits for a node that is down.
	optimisticTime = 500 * time.Millisecond
	// maxDependencies is how many documents and index ranges one query may add to a transaction.
	maxDependencies = api.MaxItems / 2
)

// optimisticRead is one attempt at a find without a snapshot.
type optimisticRead struct {
	atLeaders bool        // otherwise at this node's replicas, where it has them
	reads     []groupRead // the read set
	set       *ReadSet    // validates the reads later; nil: the find does
	stale     []groupRead // of mutant.LookFailedOnly

	inOneRound bool      // see oneround.go
	began      time.Time // before its first read in one round
}

// groupRead is what one request has read in a shard group.
type groupRead struct {
	part
	seen   *fsm.ReadSet
	result *scan.Result
	local  bool // it has read this node's replica
	valid  bool // the leader has confirmed that nothing changed

	settled bool // it has done so for the time since before optimisticRead.began
}

// findOptimistic executes a small find. A validated one reads this node's replicas first, and
// after a conflict the leaders.
func (r *Executor) findOptimistic(
	ctx context.Context, caller *auth.Principal, lookups *lookupReads, req *api.FindRequest, mode consistency, start time.Time,
) (page *api.FindPage, err error) {
	var limit time.Time // a transaction waits, because at a snapshot it would depend on the whole collection
	if mode == validated {
		limit = start.Add(r.Opts.RoundTrip.Extend(optimisticTime, 6))
	}
	ctx, cancel := beforeDeadline(ctx, limit)
	defer cancel()
	f := r.newFind(caller, lookups, req, start)
	e := f.prepare(ctx, mode == validated)
	if e != nil && e.Code == api.CodeCollectionNotFound && f.coll == nil && readSetOf(ctx) == nil {
		return nil, missingError{e}
	}
	if e != nil || len(f.ids) > optimisticDocs {
		return nil, errTooLarge
	}
	if mode == validatedAtCommit && f.rules.LimitsReads() && ctx.Value(forClientKey{}) != nil {
		return nil, errTooLarge // the read set would name hidden documents and index keys
	}
	if mode == validatedAtCommit {
		page, err = f.readForCommit(ctx)
	} else if set := readSetOf(ctx); set != nil {
		page, err = f.readValidated(ctx, &optimisticRead{atLeaders: set.AtLeaders, set: set})
	} else if page, err = f.readValidated(ctx, &optimisticRead{}); errors.Is(err, errConflict) {
		again := &optimisticRead{atLeaders: true}
		if mutant.On(mutant.LookFailedOnly) {
			again.stale = f.optimistic.reads
		}
		page, err = f.readValidated(ctx, again)
	}
	if err == nil {
		r.recordQuery(req, f, page, nil)
		f.withhold(page)
	}
	return page, err
}

// readValidated runs the plan, and then validates everything that it has read.
func (f *findExecution) readValidated(ctx context.Context, o *optimisticRead) (*api.FindPage, error) {
	f.optimistic, f.progress = o, progress{past: scan.Position{ID: f.want.After}}
	ids, groups := f.ids, f.groups
	defer func() { f.ids, f.groups = ids, groups }()
	o.inOneRound = o.set == nil && f.suitsOneRound()
	validate := f.beginValidation()
	page, err := f.execute(ctx)
	if err != nil {
		return nil, err
	}
	if o.set != nil {
		o.set.add(f)
	} else if !validate(ctx) {
		return nil, errConflict
	}
	return page, nil
}

// readForCommit runs the plan at the transaction's timestamp, and lists the documents and index
// ranges that the result depends on.
func (f *findExecution) readForCommit(ctx context.Context) (*api.FindPage, error) {
	now := f.r.Opts.Clock.Now()
	f.optimistic, f.past.ID, f.from.time = &optimisticRead{atLeaders: true}, f.want.After, hlc.Timestamp(f.want.AtTime)
	if f.from.time == 0 {
		f.from.time = max(now, hlc.Timestamp(f.want.NotBefore))
	}
	if f.from.time > now.Add(router.MaxAhead) || f.ids == nil && len(f.access.Indexes) == 0 {
		return nil, errTooLarge // a scan depends on its whole range
	}
	page, err := f.execute(ctx)
	if err != nil {
		return nil, err
	}
	page.Narrow, page.Named, page.IDs = true, true, nil
	for _, read := range f.optimistic.reads {
		if unique.IsEntries(read.seen.Collection) {
			continue
		}
		ids, searches, ok := read.seen.Dependencies()
		if !ok {
			return nil, errTooLarge
		}
		page.IDs = append(page.IDs, ids...)
		for _, s := range searches {
			page.Searches = append(page.Searches, api.TxnSearch{
				Index: uint32(s.Index), Traits: s.Traits, Partition: uint32(read.partitions[0]), From: []byte(s.From), To: []byte(s.To), At: page.Time,
			})
		}
	}
	if f.target != nil && !mutant.On(mutant.TargetUnvalidated) {
		page.Searches = append(page.Searches, f.target.searches(page.Time)...)
	}
	if len(f.own) > 0 && mutant.On(mutant.OwnReadUnbound) {
		page.Searches = nil
	}
	slices.Sort(page.IDs)
	page.IDs = slices.Compact(page.IDs)
	if len(page.Searches)+len(page.IDs) > maxDependencies {
		return nil, errTooLarge
	}
	return page, nil
}

// readOptimistic runs one request in each group, and adds what it reads to the read set.
func (f *findExecution) readOptimistic(ctx context.Context, q *scan.Request, open []*shardCursor) error {
	o := f.optimistic
	if o.inOneRound {
		return f.readInOneRound(ctx, q, open)
	}
	local, replicas := make([]*shardCursor, 0, len(open)), make([]router.Group, 0, len(open))
	remote := map[placement.NodeID][]*shardCursor{}
	for _, c := range open {
		if i := slices.IndexFunc(o.stale, func(r groupRead) bool { return r.valid && r.group == c.group }); i >= 0 {
			c.result = o.stale[i].result
			continue
		}
		replica, ok := f.r.Opts.Groups.Group(c.group)
		var node placement.NodeID
		if !ok || o.atLeaders {
			replica, node = f.r.Locate(f.view, c.group, 0)
		}
		switch {
		case replica != nil:
			local, replicas = append(local, c), append(replicas, replica)
		case node == "":
			return errTooLarge
		default:
			remote[node] = append(remote[node], c)
		}
	}
	if len(remote) > 0 && f.readRemote(ctx, q, remote) != nil || f.readLocal(ctx, q, local, replicas) != nil {
		return errTooLarge
	}
	return nil
}

// readLocal reads replicas on this node: jointly if the plan allows it, and otherwise one by one.
func (f *findExecution) readLocal(ctx context.Context, template *scan.Request, cursors []*shardCursor, replicas []router.Group) error {
	separate := template.Rank != nil && template.Rank.Kind().Separate
	if len(cursors) > 1 && !separate && cursors[0].span == nil && !mutant.On(mutant.LookFailedOnly) {
		if err := f.readJointly(ctx, template, cursors, replicas); !errors.Is(err, fsm.ErrJointScan) {
			return err
		}
	}
	for i, c := range cursors {
		q := f.request(template, c)
		q.Skip = f.skipWithin(template, cursors[i:i+1])
		res, seen, err := readTracked(ctx, replicas[i], &q)
		if err != nil {
			return err
		}
		f.r.countFind(ctx, &q, res)
		f.optimistic.add(c, res, seen).local = true
	}
	return nil
}

func (o *optimisticRead) add(c *shardCursor, res *scan.Result, seen *fsm.ReadSet) *groupRead {
	c.result, o.reads = res, append(o.reads, groupRead{part: c.part, seen: seen, result: res})
	return &o.reads[len(o.reads)-1]
}

// len returns the size of the read set. o may be nil.
func (o *optimisticRead) len() int {
	if o == nil {
		return 0
	}
	return len(o.reads)
}

// truncate forgets all but the first n reads. o may be nil.
func (o *optimisticRead) truncate(n int) {
	if o != nil {
		o.reads = o.reads[:n]
	}
}

// readJointly plans once for several replicas and merges their index entries, so that a sorted query
// fetches only its first documents. The first cursor gets the result.
func (f *findExecution) readJointly(ctx context.Context, template *scan.Request, cursors []*shardCursor, replicas []router.Group) error {
	q := f.request(template, cursors[0])
	q.Optimistic, q.Joined, q.MaxExamined = true, len(cursors), q.MaxExamined*len(cursors)
	q.Keys, q.Except, q.Skip = slices.Clone(q.Keys), slices.Clone(q.Except), f.skipWithin(template, cursors)
	views := make([]*fsm.OptimisticRead, len(cursors))
	for i, c := range cursors {
		one := scan.Request{Keys: c.keys}
		one.In = f.in(c.part)
		var err error
		if views[i], err = track(ctx, replicas[i], q.At, one.Footprint()); err != nil {
			return err
		}
		defer views[i].Close()
		if i > 0 {
			q.Keys, q.Except = append(q.Keys, c.keys...), append(q.Except, c.except...)
		}
	}
	slices.SortFunc(q.Keys, func(a, b fsm.ReadKey) int { return strings.Compare(a.ID, b.ID) })
	slices.Sort(q.Except)
	res, err := scan.Run(ctx, &q, fsm.Join(views, f.view.Owners))
	if err != nil {
		return err
	}
	f.r.countFind(ctx, &q, res)
	f.optimistic.reads = slices.Grow(f.optimistic.reads, len(cursors))
	for i, c := range cursors {
		f.optimistic.add(c, nil, views[i].ReadSet())
	}
	cursors[0].result = res
	if !f.want.Explain {
		return nil
	}
	// For figures of its own, each group repeats its part up to the last document of the result.
	res.Plan.How = ""
	for i, c := range cursors {
		one := f.request(template, c)
		one.Repeats = res
		if res.Full() {
			one.Until = scan.Position{Key: res.Last().Key, ID: res.Last().ID + "\x00"}
		}
		alone, _, err := readTracked(ctx, replicas[i], &one)
		if err != nil {
			return err
		}
		f.recordPlan(c.group, alone)
	}
	return nil
}

// track opens a replica for a read that records what it reads: the applied state, or that at a timestamp.
func track(ctx context.Context, g router.Group, at hlc.Timestamp, of fsm.Footprint) (*fsm.OptimisticRead, error) {
	if at == 0 {
		return g.OptimisticRead(of), nil
	}
	s, err := g.Snapshot(ctx, at, of)
	if err != nil {
		return nil, err
	}
	return fsm.TrackReads(s), nil
}

// readTracked runs a request on one replica, and returns what it has read.
func readTracked(ctx context.Context, g router.Group, q *scan.Request) (*scan.Result, *fsm.ReadSet, error) {
	view, err := track(ctx, g, q.At, q.Footprint())
	if err != nil {
		return nil, nil, err
	}
	defer view.Close()
	q.Optimistic = true
	res, err := scan.Run(ctx, q, view)
	return res, view.ReadSet(), err
}

// beginValidation returns validate, or its equivalent. If a find needs one group and this node leads it, the
// leadership is confirmed while the find reads.
func (f *findExecution) beginValidation() func(context.Context) bool {
	o := f.optimistic
	if o.set != nil || len(f.groups) != 1 {
		return f.validate
	}
	group := f.groups[0].group
	leader, _ := f.r.Locate(f.view, group, 0)
	if leader == nil {
		return f.validate
	}
	isUnchanged := leader.BeginValidation()
	return func(ctx context.Context) bool {
		if slices.ContainsFunc(o.reads, func(r groupRead) bool { return r.group != group || !r.local }) {
			return f.validate(ctx)
		}
		for _, r := range o.reads {
			if ok, err := isUnchanged(ctx, r.seen); !ok || err != nil {
				return false
			}
		}
		return true
	}
}

// validate asks the leaders whether anything in the read set has changed. All reads must have finished.
func (f *findExecution) validate(ctx context.Context) bool {
	reads := f.optimistic.reads
	if !slices.ContainsFunc(reads, func(r groupRead) bool { return !r.settled }) {
		return true
	}
	waits := make([]func(context.Context) (bool, error), len(reads))
	remote := map[placement.NodeID][]*groupRead{}
	var batch shardgroup.ConfirmationBatch
	for i := range reads {
		switch leader, node := f.r.Locate(f.view, reads[i].group, 0); {
		case leader != nil:
			waits[i] = leader.BeginReadSetValidation(reads[i].seen, &batch)
		case node == "":
			batch.Send()
			return false
		default:
			remote[node] = append(remote[node], &reads[i])
		}
	}
	batch.Send()
	if len(remote) > 0 {
		f.validateRemote(ctx, remote)
	}
	for i, wait := range waits {
		if wait != nil {
			unchanged, err := wait(ctx)
			reads[i].valid = unchanged && err == nil
		}
	}
	return !slices.ContainsFunc(reads, func(r groupRead) bool { return !r.valid })
}
