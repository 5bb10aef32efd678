package live

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// set is a group of subscriptions that advance together. It serves one request at a time.
type set struct {
	m         *Manager
	access    Access
	id        uint64
	wake      chan struct{} // a subscription has changed
	interrupt chan struct{}
	busy      bool
	expiry    *time.Timer

	subscriptions map[uint64]*subscription
	changed       map[*subscription]struct{} // guarded by Manager.mu; their clients may be out of date
	failed        []api.LiveUpdate           // for the next response
	time          hlc.Timestamp              // of the last response
	want          hlc.Timestamp              // the next one is not earlier
	checked       any                        // the Version of access when all subscriptions were checked

	private []*result    // that the current delivery has read for itself
	sending []*patchList // of the last delivery, until it has been sent
}

// subscription is a query of a set.
type subscription struct {
	set     *set
	id      uint64
	find    *api.FindRequest // as the client sent it
	ev      *evaluation      // of the narrowed query; written under Manager.mu
	charged int64
	done    func() // of Access.Admit; nil: it was not admitted

	lookups lookups       // of its rules
	parent  *subscription // for which it watches a lookup; nil: it is a client's

	digest   uint64        // of the result that the client has; 0: none
	baseline *baseline     // of that result; nil: there is none, or no memory for it
	resumeAt hlc.Timestamp // at which the client had it; 0: it is from this set
	answered bool          // the client has got an update
}

func newSet(m *Manager, access Access, id uint64) *set {
	return &set{
		m: m, access: access, id: id, wake: make(chan struct{}, 1), interrupt: make(chan struct{}, 1),
		subscriptions: map[uint64]*subscription{}, changed: map[*subscription]struct{}{}, checked: access.Version(),
	}
}

func (s *set) close() {
	for _, sub := range s.subscriptions {
		s.remove(sub)
	}
	s.releasePatches()
	s.m.Memory.Live.Release(setBytes)
}

// markLocked notes that a subscription may have changed, and reports whether that wakes the set.
func (s *set) markLocked(sub *subscription) bool {
	s.changed[sub] = struct{}{}
	return router.TrySend(s.wake)
}

// next serves a request. After an error the set must be closed.
func (s *set) next(ctx context.Context, req *api.LiveRequest) (*api.LivePage, *api.Error) {
	s.releasePatches()
	for _, id := range req.Remove {
		if sub := s.subscriptions[id]; sub != nil {
			s.remove(sub)
		}
	}
	start := s.m.staleStart(ctx, req)
	if e := cmp.Or(s.require(ctx, req.MinTime), s.add(ctx, req.Add, start)); e != nil {
		return nil, e
	}
	if start != 0 {
		if updates, ok, e := s.deliverAt(ctx, start); e != nil {
			return nil, e
		} else if ok {
			return &api.LivePage{Set: s.id, Time: uint64(start), Updates: updates}, nil
		}
	}
	timer := time.NewTimer(min(time.Duration(req.WaitMillis)*time.Millisecond, maxWait))
	defer timer.Stop()
	last := req.Set == 0 || hlc.Timestamp(req.MinTime) > s.time
	for {
		updates, e := s.deliver(ctx)
		if e != nil {
			return nil, e
		}
		if len(updates) > 0 || last {
			return &api.LivePage{Set: s.id, Time: uint64(s.time), Updates: updates}, nil
		}
		select {
		case <-s.wake:
		case <-s.interrupt:
			last = true
		case <-timer.C:
			last = true
		case <-ctx.Done():
			return nil, s.m.ended(ctx)
		}
	}
}

// require makes the next response include a timestamp that the client has named.
func (s *set) require(ctx context.Context, at uint64) *api.Error {
	if hlc.Timestamp(at) <= s.want {
		return nil
	}
	v, e := s.m.ReadyView()
	if e == nil && hlc.Timestamp(at) > s.m.Opts.Clock.Now() { // another node's clock is ahead
		_, e = s.m.feeds.Now(ctx)
	}
	if e == nil {
		e = s.m.executor.CheckTime(ctx, v, at, subject)
	}
	if e == nil {
		s.want = hlc.Timestamp(at)
	}
	return e
}

// add subscribes to queries. Their results are not older than now; if that is 0, than the present.
func (s *set) add(ctx context.Context, queries []api.LiveQuery, now hlc.Timestamp) *api.Error {
	for i := range queries {
		q := &queries[i]
		if s.subscriptions[q.ID] != nil {
			return api.Refuse(api.CodeBadRequest, "the live set already has a query with the ID %d", q.ID)
		}
		sub := &subscription{set: s, id: q.ID, digest: q.Digest, resumeAt: hlc.Timestamp(q.Time)}
		var e *api.Error
		if sub.find, e = normalize(&q.Find); e == nil {
			e = cmp.Or(checkValues(sub.find), s.require(ctx, q.Time))
		}
		if e == nil && len(s.subscriptions) >= maxQueries {
			e = api.Refuse(api.CodeTooManyItems, "a live set has at most %d queries", maxQueries)
		}
		if e == nil {
			e = s.bind(ctx, sub, &now)
		}
		if e == nil {
			sub.done, e = s.access.Admit()
		}
		if e := s.fail(sub, e); e != nil {
			return e
		}
	}
	return nil
}

// bind attaches a subscription to the evaluation of its query under the current permissions, unless it is
// attached to that one. now caches the current timestamp for several calls.
func (s *set) bind(ctx context.Context, sub *subscription, now *hlc.Timestamp) *api.Error {
	m, narrowed := s.m, *sub.find
	// The reads must agree with the evaluation, also if the catalog changes.
	source, _ := m.Opts.Placement.View().Collection(narrowed.Collection)
	narrowed.Collation = router.Collation(source, narrowed.Collation)
	if either := series.Filter(source, narrowed.Filter); either != nil {
		narrowed.Filter = either
	}
	rules, e := s.access.Narrow(&narrowed)
	if e != nil {
		return e
	}
	if !rules.ReadsLookups() {
		s.unwatchLookups(sub)
		return s.attach(ctx, sub, &narrowed, rules, now)
	}
	return s.attachWithLookups(ctx, sub, &narrowed, rules, now)
}

// attach is bind for a query that has been checked.
func (s *set) attach(ctx context.Context, sub *subscription, narrowed *api.FindRequest, rules *access.Rules, now *hlc.Timestamp) *api.Error {
	m := s.m
	key := string(append(api.Append(nil, narrowed), rules.EncodeReads()...))
	if sub.ev != nil && sub.ev.key == key {
		return nil
	}
	q, e := parse(narrowed, rules)
	if e == nil && *now == 0 {
		*now, e = m.feeds.Now(ctx)
	}
	if e != nil {
		return e
	}
	const termsFactor = 16 // the terms of a query, against its bytes
	charge := int64(setBytes + termsFactor*len(key) + q.opts.ParsedBytes())
	if !m.Memory.Live.Try(charge) {
		return errNoMemory(narrowed.Collection)
	}
	m.Memory.Live.Release(sub.charged)
	sub.charged = charge
	if sub.parent == nil {
		s.subscriptions[sub.id] = sub
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if sub.ev != nil {
		m.unsubscribeLocked(sub)
	}
	s.want = max(s.want, m.subscribeLocked(sub, q, key, *now))
	return nil
}

// fail ends a subscription unless e is nil. It returns e if that is about the node or the login, not the query.
func (s *set) fail(sub *subscription, e *api.Error) *api.Error {
	if e == nil || isTransient(e) || e.Code == api.CodeNotLoggedIn {
		return e
	}
	s.remove(sub)
	s.failed = append(s.failed, api.LiveUpdate{Query: sub.id, Error: e})
	return nil
}

func (s *set) remove(sub *subscription) {
	if s.subscriptions[sub.id] != sub {
		return
	}
	delete(s.subscriptions, sub.id)
	if sub.done != nil {
		sub.done()
	}
	s.unwatchLookups(sub)
	s.detach(sub)
}

// has reports whether a subscription has not ended.
func (s *set) has(sub *subscription) bool {
	if sub.parent != nil {
		return slices.Contains(sub.parent.lookups.watchers, sub)
	}
	return s.subscriptions[sub.id] == sub
}

func (s *set) detach(sub *subscription) {
	s.m.Memory.Live.Release(sub.charged)
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	s.m.unsubscribeLocked(sub)
	s.m.holdLocked(sub, nil)
}

// holdLocked replaces the baseline of a subscription. Without memory it keeps none, and the next update
// has the whole result.
func (m *Manager) holdLocked(sub *subscription, b *baseline) {
	if old := sub.baseline; old != nil {
		if old.holders--; old.holders == 0 {
			m.Memory.LiveBaselines.Release(old.bytes)
		}
	}
	if sub.baseline = nil; b != nil && (b.holders > 0 || m.Memory.LiveBaselines.Try(b.bytes)) {
		sub.baseline = b
		b.holders++
	}
}

// recheck applies the current permissions to all subscriptions. It reports whether one has changed or ended.
func (s *set) recheck(ctx context.Context) (changed bool, e *api.Error) {
	version := s.access.Version()
	if version == s.checked {
		return false, nil
	}
	var now hlc.Timestamp
	for _, sub := range s.subscriptions {
		before, rules := sub.ev, sub.lookups.rules
		denied := s.bind(ctx, sub, &now)
		if e := s.fail(sub, denied); e != nil {
			return false, e
		}
		changed = changed || denied != nil || sub.ev != before || sub.lookups.rules != rules
	}
	s.checked = version
	return changed, nil
}
