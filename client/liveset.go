package client

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/client/wire"
)

const (
	// liveWait is how long one request of a live set waits for a change.
	liveWait = 20 * time.Second
	// maxLivePause bounds the pause between two attempts to resume.
	maxLivePause = time.Second
)

// LiveSet is a group of live queries that advance together: after each Next, all have their results as of one
// timestamp. It has a connection of its own, and resumes at another node if that fails.
//
//	set := db.Live()
//	defer set.Close()
//	open := set.Find("tasks", client.D{"done": false})
//	totals := set.Group("tasks", nil, client.D{"_id": "$owner", "n": client.D{"$sum": 1}})
//	for {
//		if _, err := set.Next(ctx); err != nil { return err }
//		show(open.Documents(), totals.Documents())
//	}
//
// One goroutine calls Next. Find, Group, Include, Time and Close may be called from others meanwhile.
type LiveSet struct {
	db *DB

	mu      sync.Mutex // guards the fields below
	queries map[uint64]*LiveQuery
	lastID  uint64
	added   []uint64 // since the last request
	removed []uint64
	include Timestamp
	time    Timestamp
	closed  bool

	conn    *wire.Conn // nil: none
	detach  func()
	id      uint64 // at the node; 0: the set is not open
	waiting bool   // a request is in flight, and was not interrupted
}

// Live returns a set without queries. Nothing is sent before the first Next. Close it after use.
func (db *DB) Live() *LiveSet { return &LiveSet{db: db, queries: map[uint64]*LiveQuery{}} }

// Find adds a query for documents. A later Next returns it with its first result or its error. Options: Sort,
// Skip, Limit, Fields, Projection, Collation, Let, Foreign, Prefix, Stale, and those that choose an index.
func (s *LiveSet) Find(collection string, filter any, opts ...ReadOption) *LiveQuery {
	return s.add(collection, filter, nil, opts)
}

// Group adds a $group of the documents that match, with $sum, $count and $avg. Sort, Skip, Limit and the
// projection apply to the groups.
func (s *LiveSet) Group(collection string, filter, group any, opts ...ReadOption) *LiveQuery {
	if group == nil {
		group = D{} // the server rejects it
	}
	return s.add(collection, filter, group, opts)
}

func (s *LiveSet) add(collection string, filter, group any, opts []ReadOption) *LiveQuery {
	r := readingOf(opts)
	find := s.db.Collection(collection).query("live", filter, &r)
	find.ask.Limit, find.ask.Cursor = r.limit, r.cursor
	if group != nil {
		raw, err := encode(group)
		if err != nil && find.bad == nil {
			find.bad = refused(api.CodeBadQuery, "live", collection, "", "the group: %v", err)
		}
		find.ask.Want, find.ask.Group = api.WantGroups, raw
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	q := &LiveQuery{set: s, request: api.LiveQuery{ID: s.lastID, Find: find.ask}, err: find.bad}
	s.queries[s.lastID], s.added = q, append(s.added, s.lastID)
	s.interruptLocked()
	return q
}

// Include makes Next return as soon as the results include a commit timestamp, even if none of them has changed.
func (s *LiveSet) Include(t Timestamp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t > max(s.include, s.time) {
		s.include = t
		s.interruptLocked()
	}
}

// Time is the timestamp of the results. They include every write with this commit timestamp or an earlier one.
func (s *LiveSet) Time() Timestamp {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.time
}

// Close ends the queries. Next then fails with ErrClosed.
func (s *LiveSet) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.disconnect()
}

// interruptLocked ends the wait of the request in flight, so that the next one carries what is new. The first
// request of a set does not wait.
func (s *LiveSet) interruptLocked() {
	if !s.waiting || s.id == 0 {
		return
	}
	s.waiting = false
	body := api.Append(nil, &api.LiveInterruptRequest{Set: s.id})
	s.conn.Ask(api.KindLiveInterrupt, 0, body, func([]byte, error) {}) // if it fails, so does the waiting request
}

func (s *LiveSet) disconnect() {
	s.mu.Lock()
	detach := s.detach
	s.conn, s.detach, s.id, s.waiting = nil, nil, 0, false
	s.mu.Unlock()
	if detach != nil {
		detach()
	}
}

// Next waits until a query has its first result, changes or fails, or until the timestamp of Include is reached.
// It returns the queries that have changed. Changes since the last call are merged. It retries transient errors
// until ctx ends. After an error the results are unchanged, and another Next resumes them.
func (s *LiveSet) Next(ctx context.Context) ([]*LiveQuery, error) {
	for pause := time.Duration(0); ; {
		changed, done, err := s.exchange(ctx)
		if done {
			return changed, nil
		}
		if err == nil {
			pause = 0
			continue
		}
		s.disconnect()
		refusal, rejected := errors.AsType[*api.Error](err)
		if rejected && !resumable(refusal.Code) {
			return nil, ofRefusal(refusal, "live", "", "")
		}
		if errors.Is(err, route.ErrClosed) {
			return nil, ofFailure(&route.Failure{Ended: route.ErrClosed}, "live", "", "")
		}
		pause = min(2*pause+10*time.Millisecond, maxLivePause)
		select {
		case <-time.After(pause/2 + rand.N(pause/2)):
		case <-ctx.Done():
			return nil, ofFailure(&route.Failure{Ended: ctx.Err(), Err: err}, "live", "", "")
		}
	}
}

// resumable reports whether a new set may succeed after an error.
func resumable(code Code) bool {
	switch code {
	case api.CodeLiveSetNotFound, api.CodeTooManyRequests, api.CodeTooManyConns, api.CodeInternal:
		return true
	}
	return code.Retryable() && code != api.CodeNotInitialised
}

// exchange sends one request and applies its response. done says that Next has something to return.
func (s *LiveSet) exchange(ctx context.Context) (changed []*LiveQuery, done bool, err error) {
	if invalid := s.takeInvalid(); len(invalid) > 0 {
		return invalid, true, nil
	}
	conn, req, err := s.begin(ctx)
	if err != nil {
		return nil, false, err
	}
	var whole api.LivePage
	err = conn.Stream(ctx, api.KindLive, api.Append(nil, req), func(part []byte) error {
		var page api.LivePage
		err := api.Decode(part, &page)
		whole = api.LivePage{Set: page.Set, Time: page.Time, Updates: append(whole.Updates, page.Updates...)}
		return err
	})
	if err != nil {
		return nil, false, err
	}
	return s.apply(&whole)
}

// takeInvalid removes the queries that could not be encoded.
func (s *LiveSet) takeInvalid() (invalid []*LiveQuery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range s.added {
		if q := s.queries[id]; q != nil && q.err != nil {
			delete(s.queries, id)
			invalid = append(invalid, q)
		}
	}
	return invalid
}

// begin connects if necessary, and returns the next request.
func (s *LiveSet) begin(ctx context.Context) (*wire.Conn, *api.LiveRequest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == nil && !s.closed {
		s.mu.Unlock()
		conn, detach, err := s.db.c.Attach(ctx)
		s.mu.Lock()
		if err != nil {
			return nil, nil, err
		}
		s.conn, s.detach = conn, detach
		s.added, s.removed = slices.Sorted(maps.Keys(s.queries)), nil
	}
	if s.closed {
		return nil, nil, route.ErrClosed
	}
	req := &api.LiveRequest{Set: s.id, Remove: s.removed, MinTime: uint64(max(s.include, s.time)), WaitMillis: uint32(liveWait.Milliseconds())}
	added := s.added
	s.added, s.removed, s.waiting = nil, nil, true
	for _, id := range added {
		switch q := s.queries[id]; {
		case q == nil:
		case q.err != nil, len(req.Add) == api.MaxItems: // it came after takeInvalid, or the request is full
			s.added, req.WaitMillis = append(s.added, id), 0
		default:
			q.request.Time = uint64(s.time)
			req.Add = append(req.Add, q.request)
		}
	}
	return s.conn, req, nil
}

func (s *LiveSet) apply(page *api.LivePage) (changed []*LiveQuery, done bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var last *LiveQuery
	for i := range page.Updates {
		u := &page.Updates[i]
		q := s.queries[u.Query]
		if q == nil || !u.Reset && u.Error == nil && len(u.Patches) == 0 {
			continue
		}
		if q != last {
			q.patches, q.reset, q.expired = nil, false, false
			changed, last = append(changed, q), q
		}
		if !q.apply(u) {
			q.err = refused(api.CodeInternal, "live", q.request.Find.Collection, "", "a patch does not fit the result")
			s.removed = append(s.removed, u.Query)
		}
		if q.err != nil {
			delete(s.queries, u.Query)
		}
	}
	included := s.include > s.time && Timestamp(page.Time) >= s.include
	s.id, s.time, s.waiting = page.Set, Timestamp(page.Time), false
	return changed, len(changed) > 0 || included, nil
}
