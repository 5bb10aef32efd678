package exec

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/txn/hlc"
)

// A read filter may need the values of lookups (access.Lookup), such as a user's memberships. A read uses those of the
// present, also if it reads the past:
//
//	read the lookups ─► read the documents ─► validate that the lookups have not changed ─► respond
//
// So a strict read and its lookups were true at one instant, and no read shows what was written after a membership ended.

// fenceWithin is how far in the past a read timestamp may be for a shard group to still commit before it.
const fenceWithin = 10 * time.Second

// lookupReads is the lookups of one response. One goroutine uses it.
type lookupReads struct {
	r        *Executor
	at       uint64 // the request's read timestamp, or 0
	failures int    // of the validation
	backoff  router.Backoff

	rules  *access.Rules // that values belong to; nil: nothing was read
	values []doc.Raw
	set    *ReadSet // that has read them; nil: they are validated by a second read
}

// complete returns rules with the values that their read filter needs. l may be nil, and then leaves them empty.
func (l *lookupReads) complete(ctx context.Context, rules *access.Rules) (_ *access.Rules, e *api.Error) {
	if l == nil || !rules.ReadsLookups() {
		return rules, nil
	}
	if l.rules != rules {
		l.rules = nil
		if e := l.read(ctx, rules); e != nil {
			return nil, e
		}
		l.rules = rules
	}
	return rules.With(l.values), nil
}

func (l *lookupReads) read(ctx context.Context, rules *access.Rules) (e *api.Error) {
	// The commit of a transaction validates the lookups from its read timestamp on, so later changes must be after it.
	if hlc.Timestamp(l.at) > l.r.Opts.Clock.Now().Add(-fenceWithin) {
		if _, e := l.r.lookUp(ctx, rules, api.FindRequest{Narrow: true, NotBefore: l.at}, nil); e != nil {
			return e
		}
	}
	const optimisticAttempts = 2
	if l.failures < optimisticAttempts {
		l.set = &ReadSet{AtLeaders: l.failures > 0}
		if l.values, e = l.r.lookUp(ctx, rules, api.FindRequest{NoCursor: true}, l.set); e == nil && !l.set.Failed() {
			return nil
		}
	}
	l.set = nil
	l.values, e = l.r.lookUp(ctx, rules, api.FindRequest{NoCursor: true}, nil)
	return e
}

// validate ends a read. If again is true, a lookup has changed, and the read must be repeated.
func (l *lookupReads) validate(ctx context.Context) (again bool, e *api.Error) {
	if l.rules == nil {
		return false, nil
	}
	valid := mutant.On(mutant.LookupUnvalidated) || l.set != nil && l.set.Validate(ctx)
	if l.set == nil {
		now, e := l.r.lookUp(ctx, l.rules, api.FindRequest{NoCursor: true}, nil)
		if e != nil {
			return false, e
		}
		valid = slices.EqualFunc(now, l.values, doc.Raw.Equal)
	}
	if valid {
		lookupLogOf(ctx).add(l.rules, l.values)
		return false, nil
	}
	if l.set == nil && !l.backoff.Wait(ctx, l.r.Opts.RetryTimeout) {
		return false, api.Refuse(api.CodeUnavailable, "the lookups of the access policy keep changing (retry)")
	}
	l.rules = nil
	l.failures++
	return true, nil
}

// lookUp reads the values that the read filter of some rules needs. how has the consistency of the queries, which
// join set unless it is nil.
func (r *Executor) lookUp(ctx context.Context, rules *access.Rules, how api.FindRequest, set *ReadSet) ([]doc.Raw, *api.Error) {
	ctx = set.With(auth.WithRules(ctx, nil))
	values := make([]doc.Raw, len(rules.Lookups()))
	for i, lookup := range rules.Lookups() {
		if !lookup.ForReads {
			continue
		}
		req := lookup.Request()
		req.NoCursor, req.Narrow, req.AtTime, req.NotBefore = how.NoCursor, how.Narrow, how.AtTime, how.NotBefore
		page, e := r.Find(ctx, nil, &req, nil)
		if e == nil {
			e = r.CheckByCatalog(ctx, lookup.Collection, lookup.CheckSource)
		}
		if e == nil {
			values[i], e = lookup.Values(page.Values)
		}
		if e != nil && e.Code != api.CodeCollectionNotFound {
			return nil, e
		}
	}
	return values, nil
}

// LookUpAt returns the values for Rules.With that a read filter has at a timestamp, or now if that is 0.
func (r *Executor) LookUpAt(ctx context.Context, rules *access.Rules, at hlc.Timestamp) ([]doc.Raw, *api.Error) {
	return r.lookUp(ctx, rules, api.FindRequest{NoCursor: true, AtTime: uint64(at)}, nil)
}

// CompleteRules returns rules with the present values that their read filter needs, for documents that were read before.
func (r *Executor) CompleteRules(ctx context.Context, rules *access.Rules) (*access.Rules, *api.Error) {
	if !rules.ReadsLookups() {
		return rules, nil
	}
	values, e := r.LookUpAt(ctx, rules, 0)
	if e != nil {
		return nil, e
	}
	lookupLogOf(ctx).add(rules, values)
	return rules.With(values), nil
}

// LookupLog has the values of lookups that some reads have used. A cursor that keeps results between two responses
// checks it before the second. It is safe for concurrent use, and a nil log records nothing.
type LookupLog struct {
	mu   sync.Mutex
	used []usedLookups // guarded by mu
}

type usedLookups struct {
	rules  *access.Rules
	values []doc.Raw
}

type lookupLogKey struct{}

// With returns a context whose reads add to the log.
func (g *LookupLog) With(ctx context.Context) context.Context {
	if g == nil {
		return ctx
	}
	return context.WithValue(ctx, lookupLogKey{}, g)
}

func lookupLogOf(ctx context.Context) *LookupLog {
	g, _ := ctx.Value(lookupLogKey{}).(*LookupLog)
	return g
}

func (g *LookupLog) add(rules *access.Rules, values []doc.Raw) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	covered := func(u usedLookups) bool { return u.rules == rules && access.Includes(values, u.values) }
	g.used = append(slices.DeleteFunc(g.used, covered), usedLookups{rules, values})
}

// Clear forgets the reads so far.
func (g *LookupLog) Clear() {
	if g != nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.used = nil
	}
}

// CheckLookups returns CodeNotAllowed if a lookup has lost a value that a read in the log has used.
func (r *Executor) CheckLookups(ctx context.Context, g *LookupLog) *api.Error {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	used := slices.Clone(g.used)
	g.mu.Unlock()
	for _, u := range used {
		now, e := r.LookUpAt(ctx, u.rules, 0)
		if e != nil {
			return e
		}
		if !access.Includes(now, u.values) {
			return api.Refuse(api.CodeNotAllowed, "permission denied: a lookup of the access policy has lost a value while the query was open (run it again)")
		}
	}
	return nil
}
