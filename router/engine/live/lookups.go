package live

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/txn/hlc"
)

// lookups follows the lookups of a subscription's rules, such as its user's memberships. Each has a watcher: a
// subscription that the client does not know. When one has changed, the set reads the values at the timestamp of its
// delivery, and moves the subscription to the evaluation for these values.
//
// Invariant: values are those at the node's timestamp, unless a watcher is marked as changed.
type lookups struct {
	rules    *access.Rules // without the values; nil: they have no lookups
	values   []doc.Raw
	watchers []*subscription
}

// attachWithLookups is attach for rules that lack the values of their lookups.
func (s *set) attachWithLookups(ctx context.Context, sub *subscription, narrowed *api.FindRequest, rules *access.Rules, now *hlc.Timestamp) *api.Error {
	if sub.lookups.rules == rules {
		return s.attach(ctx, sub, narrowed, rules.With(sub.lookups.values), now)
	}
	s.unwatchLookups(sub)
	values, e := s.m.executor.LookUpAt(ctx, rules, 0)
	if e == nil {
		e = s.attach(ctx, sub, narrowed, rules.With(values), now)
	}
	if e != nil {
		return e
	}
	sub.lookups = lookups{rules: rules, values: values}
	for _, l := range rules.Lookups() {
		if !l.ForReads {
			continue
		}
		selected := doc.AppendInt(doc.AppendString(doc.AppendMapHead(nil, 1), l.Field), 1)
		find := &api.FindRequest{Collection: l.Collection, Filter: l.Filter, Fields: selected, Collation: collation.Simple}
		watcher := &subscription{set: s, find: find, parent: sub}
		if e := s.attach(ctx, watcher, find, nil, now); e != nil {
			return e
		}
		sub.lookups.watchers = append(sub.lookups.watchers, watcher)
	}
	return nil
}

func (s *set) unwatchLookups(sub *subscription) {
	for _, watcher := range sub.lookups.watchers {
		s.detach(watcher)
	}
	sub.lookups = lookups{}
}

// followLookups applies the changes of watchers up to a timestamp. It reports whether a subscription has changed or
// ended. It leaves transient errors in all.
func (s *set) followLookups(ctx context.Context, at hlc.Timestamp, all []pending) (changed bool, e *api.Error) {
	read := map[*access.Rules][]doc.Raw{}
	for i := range all {
		p := &all[i]
		if p.parent == nil || !s.has(p.subscription) || mutant.On(mutant.LookupNotFollowed) {
			continue
		}
		sub, l := p.parent, &p.parent.lookups
		values, known := read[l.rules]
		if !known && p.err == nil {
			values, p.err = s.m.executor.LookUpAt(ctx, l.rules, at)
		}
		switch {
		case p.err != nil && isTransient(p.err):
			continue
		case p.err != nil:
			e = s.fail(sub, p.err)
		default:
			read[l.rules] = values
			if slices.EqualFunc(values, l.values, doc.Raw.Equal) {
				continue
			}
			l.values = values
			e = s.fail(sub, s.attach(ctx, sub, sub.ev.q.find, l.rules.With(values), &at))
		}
		if e != nil {
			return false, e
		}
		changed = true
	}
	return changed, nil
}
