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
	defer s.releaseReads()
	for backoff := (router.Backoff{}); ; {
		s.releaseReads()
		at, all, e := s.collect(ctx)
		if e != nil {
			return nil, e
		}
		moved, e := s.followLookups(ctx, at, all)
		if e != nil {
			return nil, e
		}
		// The permissions are checked last, because collect may have taken long.
		again, e := s.recheck(ctx)
		if e != nil {
			return nil, e
		}
		again = again || moved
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
			if s.has(p.subscription) {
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
	s.readPrivately(ctx, all, at)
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

// readPrivately reads what the shared evaluations cannot supply. A result may be missing again although it was just
// loaded, and waiting for the next attempt could starve the set.
func (s *set) readPrivately(ctx context.Context, all []pending, at hlc.Timestamp) {
	var missing, resumed privateReads
	for i := range all {
		if p := &all[i]; p.err == nil && p.snapshot == nil {
			missing.add(p, at)
		}
	}
	missing.run(ctx, s, func(p *pending, read *snapshot, e *api.Error) { p.snapshot, p.err = read, e })
	for i := range all {
		if p := &all[i]; p.err == nil && p.resumes() {
			resumed.add(p, p.resumeAt)
		}
	}
	resumed.run(ctx, s, func(p *pending, old *snapshot, e *api.Error) {
		// The digest differs if the client had other permissions, another query or another cluster.
		if e == nil && old.digest == p.digest {
			p.from = old.baseline
		}
	})
}

// privateReads are the results that one delivery reads, each once for all of its subscriptions.
type privateReads struct {
	keys    []readKey
	readers map[readKey][]*pending
}

type readKey struct {
	ev *evaluation
	at hlc.Timestamp
}

func (r *privateReads) add(p *pending, at hlc.Timestamp) {
	key := readKey{p.ev, at}
	if r.readers == nil {
		r.readers = map[readKey][]*pending{}
	}
	if r.readers[key] == nil {
		r.keys = append(r.keys, key)
	}
	r.readers[key] = append(r.readers[key], p)
}

// run reads the results. They stay charged until releaseReads.
func (r *privateReads) run(ctx context.Context, s *set, take func(*pending, *snapshot, *api.Error)) {
	results := make([]*result, len(r.keys))
	defer func() { s.private = append(s.private, results...) }()
	s.m.Parallel(len(r.keys), func(i int) {
		key := r.keys[i]
		var read *snapshot
		var e *api.Error
		results[i], e = s.m.read(ctx, key.ev.q, key.at)
		if e == nil {
			read = results[i].snapshot()
		}
		for _, p := range r.readers[key] {
			take(p, read, e)
		}
	})
}

func (s *set) releaseReads() {
	for _, r := range s.private {
		r.release()
	}
	s.private = nil
}

// updates computes the patches, and makes the results the baselines.
func (s *set) updates(all []pending) ([]api.LiveUpdate, *api.Error) {
	var updates []api.LiveUpdate
	for _, p := range all {
		if p.parent != nil || p.err == nil && p.answered && p.digest == p.snapshot.digest {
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
		update, e := p.update()
		if e != nil {
			return nil, e
		}
		updates = append(updates, update)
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

func (p *pending) update() (u api.LiveUpdate, e *api.Error) {
	q := p.ev.q
	u = api.LiveUpdate{Query: p.id, Digest: p.snapshot.digest, Shown: q.fields != nil || q.group != nil}
	switch {
	case p.digest == u.Digest:
	case p.from != nil:
		u.Patches, e = p.set.patches(p.from.entries, p.snapshot, q.group != nil)
	default:
		u.Reset, u.Expired = true, !p.answered && p.digest != 0
		u.Patches, e = p.set.patches(nil, p.snapshot, q.group != nil)
	}
	return u, e
}
