package commit

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// Lookups is the result of the lookups of an access policy (access.Lookup), with what it depends on. That joins the
// read set of each transaction that uses it, so none commits after a membership has ended. It sees the data from
// before the transaction's own writes. It is read only.
type Lookups struct {
	Rules *access.Rules // with the values

	of          *access.Rules // without them
	values      []doc.Raw     // nil: that one was not read
	searches    []search
	collections []*placement.Collection
}

// Of returns the rules that were completed. l may be nil.
func (l *Lookups) Of() *access.Rules {
	if l == nil {
		return nil
	}
	return l.of
}

// ReadLookups reads the lookups of some rules at a timestamp, or at about the present if that is 0. Unless writes is
// set, it reads only those of the read filter.
func (r *Committer) ReadLookups(ctx context.Context, v *placement.View, rules *access.Rules, at hlc.Timestamp, writes bool) (*Lookups, *api.Error) {
	l := &Lookups{of: rules, values: make([]doc.Raw, len(rules.Lookups()))}
	for i, lookup := range rules.Lookups() {
		if !writes && !lookup.ForReads {
			continue
		}
		l.values[i] = doc.AppendArrayHead(nil, 0)
		coll, exists := v.Collection(lookup.Collection)
		if !exists {
			continue
		}
		req := lookup.Request()
		req.Narrow, req.AtTime = true, uint64(at)
		if at == 0 {
			req.NotBefore = uint64(r.Opts.Clock.Now().Soon())
		}
		page, e := r.Find(ctx, nil, &req, nil)
		changed := e != nil && (e.Code == api.CodeCollectionNotFound || e.Code == api.CodeHistoryExpired)
		if changed || at != 0 && (uint64(at) < coll.ErasedAt || v.Replaced(coll.Name, uint64(at))) {
			_, _ = r.Opts.Placement.Refresh(ctx) // the conflict stands either way
			return nil, lookupConflict(coll.Name)
		}
		if e == nil {
			e = r.CheckByCatalog(ctx, lookup.Collection, lookup.CheckSource)
		}
		if e == nil {
			l.values[i], e = lookup.Values(page.Values)
		}
		if e != nil {
			return nil, e
		}
		l.searches = append(l.searches, dependence(v, coll, page, func(string) bool { return false })...)
		l.collections = append(l.collections, coll)
	}
	l.Rules = rules.With(l.values)
	return l, nil
}

// lookupConflict does not name the document, because the user may be unable to read it.
func lookupConflict(collection string) *api.Error {
	return api.Refuse(api.CodeTxnConflict, "%s: another transaction has changed what the access policy depends on (run the transaction again)", collection)
}

// DependOn adds lookups to the read set.
func (t *Transaction) DependOn(l *Lookups) {
	t.lookups, t.exclusive = append(t.lookups, l), true
	for _, s := range l.searches {
		if !mutant.On(mutant.LookupUnread) {
			t.addRange(s.partition, s.Range)
		}
	}
	t.items += len(l.searches)
}

// completeRules reads the lookups of some rules, and makes the transaction depend on them.
func (t *Transaction) completeRules(ctx context.Context, v *placement.View, rules *access.Rules, at hlc.Timestamp, writes bool) (*access.Rules, *api.Error) {
	if len(rules.Lookups()) == 0 {
		return rules, nil
	}
	l, e := t.r.ReadLookups(ctx, v, rules, at, writes)
	if e != nil {
		return nil, e
	}
	t.DependOn(l)
	return l.Rules, nil
}

// CheckLookups returns a conflict unless the transaction's lookups still have their values. No shard group validates
// the read set of a rejection.
func (t *Transaction) CheckLookups(ctx context.Context) *api.Error {
	for _, l := range t.lookups {
		for i, lookup := range l.of.Lookups() {
			if l.values[i] == nil {
				continue
			}
			req, now := lookup.Request(), doc.Raw(doc.AppendArrayHead(nil, 0))
			req.NoCursor = true
			page, e := t.r.Find(ctx, nil, &req, nil)
			if e == nil {
				now, e = lookup.Values(page.Values)
			}
			if e != nil && e.Code != api.CodeCollectionNotFound {
				return e
			}
			if !now.Equal(l.values[i]) {
				t.observeAllClocks(ctx) // the next attempt reads after the change
				return lookupConflict(lookup.Collection)
			}
		}
	}
	return nil
}

func (t *Transaction) observeAllClocks(ctx context.Context) {
	v := t.r.Opts.Placement.View()
	if most, e := t.r.LargestClock(ctx, v, router.GroupIDs(v), router.Subject{}); e == nil {
		t.r.Opts.Clock.Observe(most)
	}
}

// lookedUp returns the name of a collection that a lookup has read, or "".
func (t *Transaction) lookedUp(id placement.CollectionID) string {
	for _, l := range t.lookups {
		if i := slices.IndexFunc(l.collections, func(c *placement.Collection) bool { return c.ID == id }); i >= 0 {
			return l.collections[i].Name
		}
	}
	return ""
}
