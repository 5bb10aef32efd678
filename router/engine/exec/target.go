package exec

import (
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// A targeted find does not read all groups. It reads the entries that a unique or global index has for the
// filter's values, and then runs its plan on the documents that they name. Both reads use the find's protocol.
//
// With a limit it fetches only the first candidates. The result stands if it is full, and its last document
// precedes all other candidates. Otherwise the find fetches more, and in the end uses the local indexes of all groups.

const (
	// targetDocs and targetEntries bound what a targeted find reads, for each group that it would otherwise read.
	// With more documents, nearly every group has some.
	targetDocs    = 4
	targetEntries = 16
	// globalValues is how many values of a global index's first field a find may look up, in any cluster.
	globalValues = 10
)

var (
	// errUntargeted: the find has to read all groups.
	errUntargeted = errors.New("exec: the entries by value do not serve the query")
	// errTooFew: a candidate that was not fetched may belong to the result.
	errTooFew = errors.New("exec: the query needs more candidates")
)

// target is the index that locates the documents of a find, and what was read of it.
type target struct {
	f      *findExecution
	index  *placement.Index
	keys   [][]byte     // of a unique index
	lookup *plan.Lookup // of a global one

	cursors []*shardCursor // of the last read of entries
	groups  []placement.GroupID
}

// chooseTarget returns the index whose entries name the fewest documents, or nil.
func (f *findExecution) chooseTarget(ctx context.Context) (best *target) {
	if f.ids != nil || f.query.Rank != nil || len(f.groups) == 1 || len(f.want.Cursor) > 0 {
		return nil
	}
	if f.want.Explain && f.rules.LimitsReads() { // the groups would show whether a hidden document has the value
		return nil
	}
	for i := range f.coll.Indexes {
		x := &f.coll.Indexes[i]
		isAllowed := slices.Contains(f.access.Indexes, uint32(x.ID)) && (f.access.Hint == "" || f.access.Hint == x.Spec.Name)
		if !x.Locates() || !isAllowed || mayLackEntries(f.view, x) {
			continue
		}
		if t := f.planTarget(x); t.rank() > best.rank() {
			best = t
		}
	}
	if best == nil || !f.hasEntriesAtTimestamp(ctx, best.index) {
		return nil
	}
	return best
}

func (f *findExecution) planTarget(x *placement.Index) *target {
	t, filter := &target{f: f, index: x}, f.query.Planned()
	values := (len(f.groups) - 1) / 2 // each needs the group of its entry, and that of its document
	switch {
	case x.Spec.Unique && f.view.Level >= placement.Level5: // before that, a drop ends its upkeep at once
		t.keys = plan.UniqueKeys(filter, x.Keys(), values)
	case x.Spec.Global && x.GlobalAt == 0:
		t.lookup = plan.ByValue(filter, x.Keys(), globalValues)
	case x.Spec.Global:
		t.lookup = plan.ByScalars(filter, f.query.PlannedSort(), x.Keys(), max(values, globalValues), unique.RestBytes)
	}
	return t
}

// rank is higher for a target that is likely to name fewer documents, and 0 for none.
func (t *target) rank() int {
	switch {
	case t == nil || t.keys == nil && t.lookup == nil:
		return 0
	case t.keys != nil:
		return 4
	case t.isOrdered():
		return 3
	case t.lookup.Values[0].Rest != nil:
		return 2
	}
	return 1
}

// mayLackEntries reports whether groups have lost log entries in a recovery since an index got its entries by value.
func mayLackEntries(v *placement.View, x *placement.Index) bool {
	n := len(v.Recoveries)
	return n > 0 && int64(v.Recoveries[n-1].Time) >= hlc.Timestamp(max(x.CreatedAt, x.GlobalAt)).Time().UnixMilli()
}

// completeEntries is a catalog, and a timestamp from which the entries of all indexes that it has built are complete.
type completeEntries struct {
	view *placement.View
	from hlc.Timestamp
}

// hasEntriesAtTimestamp reports whether the entries at the find's timestamp match the documents.
func (f *findExecution) hasEntriesAtTimestamp(ctx context.Context, x *placement.Index) bool {
	at := f.from.time
	switch {
	case at == 0:
		return true
	case f.view.Level < placement.Level5 || f.level == api.LevelStale:
		return false
	case f.optimistic == nil && !f.r.IsClosed(at): // after a drop of the index, a write without entries could precede it
		return false
	}
	known := f.r.entries.Load()
	if known == nil || !hasBuilt(known.view, x) {
		from, e := f.r.ClusterClock(ctx, f.view, router.Subject{Collection: f.want.Collection})
		if e != nil {
			return false
		}
		known = &completeEntries{f.view, from}
		f.r.entries.Store(known)
	}
	return at >= known.from || mutant.On(mutant.TargetBeforeBuild)
}

// hasBuilt reports whether a catalog has the present entries of an index.
func hasBuilt(v *placement.View, x *placement.Index) bool {
	c, ok := v.Collections.WithIndex(x.ID)
	return ok && slices.ContainsFunc(c.Indexes, func(other placement.Index) bool {
		return other.ID == x.ID && other.GlobalAt == x.GlobalAt && other.Locates()
	})
}

// isOrdered reports whether the entries are in the order of a find that wants only its first documents.
func (t *target) isOrdered() bool { return t.lookup != nil && t.lookup.Ordered && t.wantsFirst() }

// isByID reports whether the find wants the first documents in the order of their IDs.
func (t *target) isByID() bool { return t.f.query.Sort == nil && t.wantsFirst() }

func (t *target) wantsFirst() bool { return t.f.want.Limit > 0 && t.f.want.Want != api.WantCount }

// isCount reports whether the find is a count that needs no documents. A commit validates more than the entries.
func (t *target) isCount() bool {
	f := t.f
	isWhole := f.query.Rules == nil && len(f.own) == 0 && f.req.Prefix == "" && f.want.After == ""
	return t.lookup != nil && t.lookup.Decided && f.want.Want == api.WantCount && isWhole && !f.want.Narrow
}

// run returns the find's first batch. After errUntargeted, the find is as it was before, apart from its cost.
func (t *target) run(ctx context.Context) (batch Batch, err error) {
	f := t.f
	groups, reads := f.groups, f.optimistic.len()
	most := min(targetDocs*len(groups), optimisticDocs)
	n := most
	if t.isOrdered() || t.isByID() {
		n = int(min(min(f.want.Skip, optimisticDocs)+min(f.want.Limit, optimisticDocs), uint64(most)))
	}
	for past := f.past; ; n = min(4*n, most) {
		batch, err = t.attempt(ctx, n)
		f.ids, f.groups = nil, groups
		if !errors.Is(err, errTooFew) && !errors.Is(err, errUntargeted) {
			return batch, err
		}
		f.progress = progress{past: past, cost: f.cost, spent: f.spent}
		if n == most || errors.Is(err, errUntargeted) {
			f.optimistic.truncate(reads)
			return Batch{}, errUntargeted
		}
	}
}

// attempt runs the plan on the first n candidates.
func (t *target) attempt(ctx context.Context, n int) (batch Batch, err error) {
	f := t.f
	entries := n + 1
	if t.isByID() || t.isCount() {
		entries = min(targetEntries*len(f.groups), optimisticDocs)
	}
	found, err := t.readEntries(ctx, entries)
	if err != nil {
		return batch, err
	}
	isComplete := len(found.apart)+len(found.unread) == 0
	isAtLimit := f.want.Limit > 0 && uint64(len(found.entries)) >= f.want.Limit
	if t.isCount() && (isComplete || isAtLimit) {
		batch.appendBodies(doc.AppendInt(nil, int64(len(found.entries))))
		return batch, nil
	}
	ids, next, ok := t.choose(found, n)
	if !ok {
		return batch, errUntargeted
	}
	f.ids, f.groups = slices.DeleteFunc(ids, f.isOwn), nil
	if len(f.ids) > 0 {
		f.groups = f.holders()
	}
	for _, p := range f.groups {
		t.contact(p.group)
	}
	batch, err = f.runPlan(ctx)
	if err != nil || len(next) == 0 || f.access.PlanOnly {
		return batch, err
	}
	isOpen := slices.ContainsFunc(next, func(e entry) bool { return !t.follows(&e, len(batch.Docs)) })
	if isOpen && !mutant.On(mutant.TargetStopsEarly) {
		return batch, errTooFew
	}
	f.more = true
	return batch, nil
}

// choose returns the sorted IDs of the first n candidates, and the entries from which the others follow.
// ok is false if the order of the entries does not allow leaving any out.
func (t *target) choose(found *foundEntries, n int) (ids []string, next []entry, ok bool) {
	all := found.entries
	switch {
	case t.isOrdered():
		slices.SortStableFunc(all, t.compare)
		ids, next = holdersOf(found.apart), found.unread
	case len(found.unread) > 0:
		return nil, nil, false
	default:
		all = t.f.inOrderOfIDs(append(all, found.apart...))
	}
	if len(all) > n {
		all, next = all[:n], append(next, all[n])
	}
	ids = append(ids, holdersOf(all)...)
	slices.Sort(ids)
	return slices.Compact(ids), next, len(next) == 0 || t.isOrdered() || t.isByID()
}

// follows reports whether an entry, and all after it, are beyond a result with so many documents.
func (t *target) follows(e *entry, docs int) bool {
	f := t.f
	switch {
	case uint64(docs) < f.want.Limit:
		return false
	case t.isOrdered():
		return !e.isApart && t.lookup.Precedes(f.past.Key, e.rest)
	}
	return e.holder > f.past.ID
}

func (t *target) contact(g placement.GroupID) {
	if !slices.Contains(t.groups, g) {
		t.groups = append(t.groups, g)
	}
}

// describe adds the lookup to the cost and the plans of the response.
func (t *target) describe(page *api.FindPage) {
	f, name := t.f, t.index.Spec.Name
	f.byIndex, f.plan, f.plans = true, name+": entries by value", []string{name}
	page.Cost.Groups = uint32(len(t.groups))
	for i := range page.Uses {
		page.Uses[i].Index = name
	}
	var uses []api.IndexUse
	for _, c := range t.cursors {
		if c.result == nil || !f.want.Explain {
			continue
		}
		n := uint64(len(c.result.Matches))
		use := api.IndexUse{
			Group: uint32(c.group), Index: name, How: "entries by value, for all groups", Keys: c.result.Rows, Cost: c.result.Plan.Spent,
			Steps: []api.PlanStep{{What: "find the documents' IDs", Index: name, Expected: n, Rows: n}},
		}
		uses = api.JoinUse(uses, use, func(u api.IndexUse) bool { return u.Group == use.Group })
	}
	page.Uses = append(uses, page.Uses...)
}
