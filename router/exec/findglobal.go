package exec

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A small query for a value of a global index's first field does not ask all groups. The entries by
// value name the documents, and one group has those of one value:
//
//	first looks: entries → documents | second looks, at the leaders of both
//
// If neither has changed between the looks, both are of one instant, and the entries are those of
// the documents then. Any other query is served by the entries that each group has beside its
// documents, as of any index.

const (
	// namedByValue is how many documents the entries may name for each group of the cluster. If
	// there are more, nearly every group has some, and may as well look for itself.
	namedByValue = 4
	// valuesAtOnce is for how many values of the first field a query may ask.
	valuesAtOnce = 10
)

// findByValue answers a small query by the entries of a global index; nil: they do not serve it.
func (f *finding) findByValue(ctx context.Context) *api.FindPage {
	if f.ids != nil || len(f.view.Groups) == 1 {
		return nil
	}
	defer func() { f.ids, f.groups = nil, nil }()
	x, values := f.byValue()
	for try := 0; x != nil && try < looks; try++ {
		entries, keys, ok := f.entriesOf(ctx, x, values, try > 0)
		if !ok {
			return nil
		}
		f.groups = nil
		if len(f.ids) > 0 {
			f.groups = f.holders()
		}
		parts := make([]glimpse, len(f.groups))
		for i := range parts {
			parts[i].part = f.groups[i]
		}
		if len(parts) > 0 && !f.lookOnce(ctx, parts, try > 0) {
			return nil
		}
		page := f.smallPage(ctx, parts)
		if page == nil {
			return nil
		}
		second := append(entries, parts...)
		if mutant.On(mutant.GlobalLookedOnce) {
			second = parts
		}
		if f.unchanged(ctx, second) {
			f.tellByValue(page, x, entries, keys)
			return page
		}
	}
	return nil
}

// byValue is the global index that serves the query with the narrowest ranges, and what the query
// asks of it; nil: none does.
func (f *finding) byValue() (best *placement.Index, values []plan.Value) {
	for i := range f.coll.Indexes {
		x := &f.coll.Indexes[i]
		if !x.Spec.Global || !slices.Contains(f.indexes.numbers, uint32(x.ID)) || f.indexes.hint != "" && f.indexes.hint != x.Spec.Name {
			continue
		}
		some, ok := plan.ByValue(f.terms.filter, x.Keys(), valuesAtOnce)
		if ok && (best == nil || values[0].Rest == nil && some[0].Rest != nil) {
			best, values = x, some
		}
	}
	return best, values
}

// entriesOf makes the first looks at the entries, and puts the documents that they name into f.ids. ok
// is false if they name too many.
func (f *finding) entriesOf(ctx context.Context, x *placement.Index, values []plan.Value, leaders bool) (parts []glimpse, keys uint64, ok bool) {
	e := finding{want: &api.FindRequest{}}
	e.r, e.start, e.view, e.coll = f.r, f.start, f.view, router.EntriesOfIndex(f.coll, x.ID)
	var err error
	if e.terms.filter, err = query.ParseFilter(nil, query.Options{}); err != nil {
		return nil, 0, false
	}
	f.ids = []string{}
	most := min(namedByValue*len(f.view.Groups), lookDocs)
	for i := range values {
		span := unique.SpanOf(values[i].First, values[i].Rest)
		e.req = &api.ScanRequest{Prefix: span.Prefix}
		p := glimpse{part: e.holders()[0]}
		q := groupFind{docs: most + 1, most: most + 1, until: place{id: span.Until}, terms: &e.terms}
		q.after, q.maxBytes = span.After, lookBytes
		if !e.lookAtEntries(ctx, &p, q, leaders) {
			return nil, 0, false
		}
		ended := span.Until != "" && p.found.after >= span.Until
		if p.found.more && !ended {
			return nil, 0, false
		}
		for j := range p.found.found {
			id, named := unique.Holder(p.found.found[j].doc.Body)
			if !named {
				return nil, 0, false
			}
			f.ids = append(f.ids, id)
		}
		keys += p.found.keys
		parts = append(parts, p)
	}
	slices.Sort(f.ids)
	f.ids = slices.Compact(f.ids)
	return parts, keys, len(f.ids) <= most
}

// lookAtEntries makes one first look: at a replica here or, if leaders is set, at the leader.
func (f *finding) lookAtEntries(ctx context.Context, p *glimpse, q groupFind, leaders bool) bool {
	at, here := f.r.Opts.Groups.Group(p.group)
	if leaders || !here {
		leader, node := f.r.Locate(f.view, p.group, 0)
		if leader == nil {
			one := []glimpse{*p}
			ok := node != "" && f.lookElsewhere(ctx, one, &q, map[placement.NodeID][]int{node: {0}})
			*p = one[0]
			return ok
		}
		at = leader
	}
	q.Group, q.in = p.group, f.in(p.part)
	var err error
	p.found, p.seen, err = glanceHere(ctx, at, &q)
	return err == nil
}

// tellByValue completes the answer with what was read of the index.
func (f *finding) tellByValue(page *api.FindPage, x *placement.Index, entries []glimpse, keys uint64) {
	f.byIndex, f.plan = true, x.Spec.Name+": entries by value"
	page.Cost.Keys += keys
	for i := range page.Uses {
		page.Uses[i].Index = x.Spec.Name
	}
	for i, p := range entries {
		if !slices.ContainsFunc(f.groups, func(o part) bool { return o.group == p.group }) {
			f.groups = append(f.groups, p.part)
			page.Cost.Groups++
		}
		if f.want.Explain {
			named := uint64(len(p.found.found))
			page.Uses = slices.Insert(page.Uses, i, api.IndexUse{
				Group: uint32(p.group), Index: x.Spec.Name, How: "entries by value, for all groups", Keys: p.found.keys, Cost: p.found.by.spent,
				Steps: []api.PlanStep{{What: "find the documents' IDs", Index: x.Spec.Name, Expected: named, Rows: named}},
			})
		}
	}
}
