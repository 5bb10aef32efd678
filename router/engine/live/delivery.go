package live

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// pending is the state of a changed subscription at the timestamp of a delivery.
type pending struct {
	*subscription
	snapshot *snapshot
	from     *baseline // nil: the client gets the whole result
	err      *api.Error
}

// deliver brings all subscriptions to one timestamp, and returns their updates.
func (s *set) deliver(ctx context.Context) ([]api.LiveUpdate, *api.Error) {
	for backoff := (router.Backoff{}); ; {
		at, all, e := s.collect(ctx)
		if e != nil {
			return nil, e
		}
		// The permissions are checked last, because collect may have taken long.
		again, e := s.recheck(ctx)
		if e != nil {
			return nil, e
		}
		if i := slices.IndexFunc(all, func(p pending) bool { return p.err != nil && isTransient(p.err) }); i >= 0 {
			if !backoff.Wait(ctx, s.m.Opts.RetryTimeout) {
				return nil, all[i].err
			}
			again, s.want = true, max(s.want, at+1)
		}
		if !again {
			s.time, s.want = at, at
			return s.updates(all)
		}
		s.m.mu.Lock()
		for _, p := range all {
			if s.subscriptions[p.id] != nil {
				s.changed[p.subscription] = struct{}{}
			}
		}
		s.m.mu.Unlock()
	}
}

// collect returns the results of the changed subscriptions, all at the node's timestamp.
func (s *set) collect(ctx context.Context) (at hlc.Timestamp, all []pending, e *api.Error) {
	m := s.m
	if len(s.subscriptions) == 0 {
		return s.want, nil, nil
	}
	m.mu.Lock()
	if e = m.awaitLocked(ctx, s.want); e == nil {
		e = s.loadLocked(ctx)
	}
	at, all = m.now, s.takeLocked()
	m.mu.Unlock()
	if e != nil {
		return 0, nil, e
	}
	var unread []*pending
	for i := range all {
		if p := &all[i]; p.err == nil && (p.snapshot == nil || p.resumes()) {
			unread = append(unread, p)
		}
	}
	m.Parallel(len(unread), func(i int) { unread[i].read(ctx, at) })
	return at, all, nil
}

// loadLocked waits for one attempt to read each result that is missing. It releases the lock meanwhile.
func (s *set) loadLocked(ctx context.Context) *api.Error {
	var loads []<-chan struct{}
	for sub := range s.changed {
		if sub.ev.result == nil && sub.ev.err == nil {
			loads = append(loads, s.m.loadLocked(sub.ev))
		}
	}
	if len(loads) == 0 {
		return nil
	}
	s.m.mu.Unlock()
	defer s.m.mu.Lock()
	for _, done := range loads {
		if e := s.m.wait(ctx, done); e != nil {
			return e
		}
	}
	return nil
}

// takeLocked returns the changed subscriptions. Those without a result stay marked, and wake the set again.
func (s *set) takeLocked() []pending {
	select {
	case <-s.wake:
	default:
	}
	all, changed := make([]pending, 0, len(s.changed)), s.changed
	if len(changed) > 0 {
		s.changed = map[*subscription]struct{}{}
	}
	for sub := range changed {
		ev := sub.ev
		if ev.result == nil {
			s.markLocked(sub)
		} else if ev.snapshot == nil {
			ev.snapshot = ev.result.snapshot()
		}
		all = append(all, pending{sub, ev.snapshot, sub.baseline, ev.err})
	}
	return all
}

// resumes reports whether the client has another result from before this set.
func (p *pending) resumes() bool {
	return p.resumeAt != 0 && p.digest != 0 && p.digest != p.snapshot.digest
}

// read reads what the shared evaluation cannot supply. Its result may be missing again although it was just
// loaded, and waiting for the next attempt could starve the set.
func (p *pending) read(ctx context.Context, at hlc.Timestamp) {
	m := p.set.m
	if p.snapshot == nil {
		p.snapshot, p.err = m.readSnapshot(ctx, p.ev.q, at)
	}
	if p.err == nil && p.resumes() {
		// The digest differs if the client had other permissions, another query or another cluster.
		if old, e := m.readSnapshot(ctx, p.ev.q, p.resumeAt); e == nil && old.digest == p.digest {
			p.from = old.baseline
		}
	}
}

// updates computes the patches, and makes the results the baselines.
func (s *set) updates(all []pending) ([]api.LiveUpdate, *api.Error) {
	var updates []api.LiveUpdate
	for _, p := range all {
		if p.err == nil && p.answered && p.digest == p.snapshot.digest {
			continue
		}
		if p.err == nil {
			p.err = s.access.Audit(p.ev.q.find)
		}
		if p.err != nil {
			if e := s.fail(p.subscription, p.err); e != nil {
				return nil, e
			}
			continue
		}
		updates = append(updates, p.update())
		p.digest, p.resumeAt, p.answered = p.snapshot.digest, 0, true
		s.m.mu.Lock()
		s.m.holdLocked(p.subscription, p.snapshot.baseline)
		s.m.stats.Updates++
		s.m.mu.Unlock()
	}
	updates, s.failed = append(updates, s.failed...), nil
	slices.SortFunc(updates, func(a, b api.LiveUpdate) int { return cmp.Compare(a.Query, b.Query) })
	return updates, nil
}

func (p *pending) update() api.LiveUpdate {
	q := p.ev.q
	u := api.LiveUpdate{Query: p.id, Digest: p.snapshot.digest, Shown: q.fields != nil || q.group != nil}
	switch {
	case p.digest == u.Digest:
	case p.from != nil:
		u.Patches = diff(p.from.entries, p.snapshot.rows, q.group != nil)
	default:
		u.Reset, u.Expired = true, !p.answered && p.digest != 0
		u.Patches = diff(nil, p.snapshot.rows, q.group != nil)
	}
	return u
}
