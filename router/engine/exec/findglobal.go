package exec

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// A validated find for a value of a global index's first field does not read all groups. One group
// has the entries of that value, which name the documents. Entries and documents are validated
// together. Any other find uses the entries that each group has beside its documents.

const (
	// globalDocsPerGroup bounds the documents that the entries may name, per group of the cluster.
	// With more, nearly every group has some and may as well use its own entries.
	globalDocsPerGroup = 4
	// globalValues is how many values of the first field a find may look up.
	globalValues = 10
)

// globalLookup is what a find has read of a global index.
type globalLookup struct {
	name    string
	entries []*shardCursor
}

// lookUpGlobal restricts the find to the documents that a global index names; nil: none helps.
func (f *findExecution) lookUpGlobal(ctx context.Context) *globalLookup {
	x, values := f.chooseGlobal()
	if x == nil {
		return nil
	}
	lookup, ids := f.readGlobal(ctx, x, values)
	if lookup == nil || mutant.On(mutant.GlobalLookedOnce) {
		f.optimistic.reads = nil
	}
	if lookup != nil {
		f.ids, f.groups = ids, nil
		if len(ids) > 0 {
			f.groups = f.holders()
		}
	}
	return lookup
}

// chooseGlobal is the global index with the narrowest ranges for the filter.
func (f *findExecution) chooseGlobal() (best *placement.Index, values []plan.Value) {
	if f.ids != nil || f.query.Rank != nil || len(f.view.Groups) == 1 {
		return nil, nil
	}
	for i := range f.coll.Indexes {
		x := &f.coll.Indexes[i]
		if !x.Spec.Global || !slices.Contains(f.access.Indexes, uint32(x.ID)) || f.access.Hint != "" && f.access.Hint != x.Spec.Name {
			continue
		}
		some, ok := plan.ByValue(f.query.Planned(), x.Keys(), globalValues)
		if ok && (best == nil || values[0].Rest == nil && some[0].Rest != nil) {
			best, values = x, some
		}
	}
	return best, values
}

// readGlobal reads the entries of the values, and returns the IDs that they name; nil: there are too many.
func (f *findExecution) readGlobal(ctx context.Context, x *placement.Index, values []plan.Value) (*globalLookup, []string) {
	entries := findExecution{want: &api.FindRequest{}, optimistic: f.optimistic}
	entries.r, entries.view, entries.coll = f.r, f.view, router.EntriesOfIndex(f.coll, x.ID)
	every, err := query.ParseFilter(nil, query.Options{})
	if err != nil {
		return nil, nil
	}
	lookup, ids := &globalLookup{name: x.Spec.Name}, []string{}
	most := min(globalDocsPerGroup*len(f.view.Groups), optimisticDocs)
	for i := range values {
		span := unique.SpanOf(values[i].First, values[i].Rest)
		entries.req = &api.ScanRequest{Prefix: span.Prefix}
		c := &shardCursor{part: entries.holders()[0], after: span.After}
		q := &scan.Request{MaxExamined: most + 1, First: most + 1, Until: scan.Position{ID: span.Until}}
		q.Filter, q.MaxBytes = every, optimisticBytes
		if entries.readOptimistic(ctx, q, []*shardCursor{c}) != nil || c.result.More && (span.Until == "" || c.result.After < span.Until) {
			return nil, nil
		}
		for j := range c.result.Matches {
			id, ok := unique.Holder(c.result.Matches[j].Doc.Body)
			if !ok {
				return nil, nil
			}
			ids = append(ids, id)
		}
		lookup.entries = append(lookup.entries, c)
	}
	slices.Sort(ids)
	if ids = slices.Compact(ids); len(ids) > most {
		return nil, nil
	}
	return lookup, ids
}

// describe adds the lookup to the cost and the plans of the response.
func (l *globalLookup) describe(f *findExecution, page *api.FindPage) {
	f.byIndex, f.plan = true, l.name+": entries by value"
	for i := range page.Uses {
		page.Uses[i].Index = l.name
	}
	for i, c := range l.entries {
		page.Cost.Keys += c.result.Rows
		if !slices.ContainsFunc(f.groups, func(p part) bool { return p.group == c.group }) {
			f.groups = append(f.groups, c.part)
			page.Cost.Groups++
		}
		if n := uint64(len(c.result.Matches)); f.want.Explain {
			page.Uses = slices.Insert(page.Uses, i, api.IndexUse{
				Group: uint32(c.group), Index: l.name, How: "entries by value, for all groups", Keys: c.result.Rows, Cost: c.result.Plan.Spent,
				Steps: []api.PlanStep{{What: "find the documents' IDs", Index: l.name, Expected: n, Rows: n}},
			})
		}
	}
}
