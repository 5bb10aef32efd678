package running

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
)

const (
	// patience is how long a query is listed while its client does not ask for more.
	patience = 10 * time.Second
	// maxPaused bounds how many such queries a node remembers.
	maxPaused = 1000
)

// Set has the queries of one node. A nil Set keeps none.
type Set struct {
	node string
	now  func() time.Time

	mu     sync.Mutex
	last   uint64
	all    map[uint64]*Query // by number; guarded by mu
	paused map[Place]*Query  // guarded by mu

	canceled []string // cursor IDs, the oldest first; guarded by mu
}

// New makes a Set for a node.
func New(node string) *Set {
	return &Set{node: node, now: time.Now, all: make(map[uint64]*Query), paused: make(map[Place]*Query)}
}

// Place tells where a paused query goes on: what its next request has too.
type Place struct {
	Query, Time uint64 // a hash of the query, and the snapshot that it reads
	Client      string
	CursorID    string // empty below cluster level 5
}

// Info says what a query is.
type Info struct {
	Within           string // ID of the query that this one is a part of; empty: of none
	Client           string // who asks
	User             string // for ListOf; only the MongoDB port sets it
	Collection, What string
	Shape            func() string // the query without its values; it may be called at any time
}

// Query is one that runs. All methods do nothing for nil.
type Query struct {
	Info
	set *Set

	looked, gave atomic.Uint64 // by this request
	ended        atomic.Bool   // by people

	// Guarded by set.mu.
	number        uint64
	cursorID      string // if it has one, it is listed under that
	cancel        context.CancelFunc
	start         time.Time
	before, given uint64    // by requests before this one
	pausedAt      time.Time // zero: it runs
}

// Begin adds a query. cancel ends it.
func (s *Set) Begin(i Info, cancel context.CancelFunc) *Query {
	if s == nil {
		return nil
	}
	q := &Query{Info: i, set: s, cancel: cancel, start: s.now()}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	q.number = s.last
	s.all[q.number] = q
	return q
}

// ID names the query for people, and for others that are a part of it.
func (q *Query) ID() string {
	if q == nil {
		return ""
	}
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	return q.idLocked()
}

func (q *Query) idLocked() string {
	if q.cursorID != "" {
		return q.cursorID
	}
	return q.localIDLocked()
}

func (q *Query) localIDLocked() string { return q.set.node + ":" + strconv.FormatUint(q.number, 10) }

// Looked says at how many documents this request has looked so far.
func (q *Query) Looked(n uint64) {
	if q != nil {
		q.looked.Store(n)
	}
}

// Gave counts documents of the answer.
func (q *Query) Gave(n int) {
	if q != nil {
		q.gave.Add(uint64(n))
	}
}

// Ended says that people have ended the query.
func (q *Query) Ended() bool { return q != nil && q.ended.Load() }

// End takes the query out, unless it is paused.
func (q *Query) End() {
	if q == nil {
		return
	}
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	if q.pausedAt.IsZero() && q.set.all[q.number] == q {
		delete(q.set.all, q.number)
	}
}

// Pause keeps the query for a while, unless it is canceled: its client will ask for more at this place.
func (q *Query) Pause(at Place) {
	if q == nil {
		return
	}
	s := q.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if q.Ended() {
		return
	}
	s.forgetLocked()
	q.cursorID = at.CursorID
	if same := s.paused[at]; same != nil { // asked twice at a time: one of them stands for both
		delete(s.paused, at)
		delete(s.all, same.number)
	}
	if len(s.paused) < maxPaused {
		q.pausedAt = s.now()
		s.paused[at] = q
	}
}

// forgetLocked takes out queries whose clients have not asked for more.
func (s *Set) forgetLocked() {
	now := s.now()
	for at, q := range s.paused {
		if now.Sub(q.pausedAt) > patience {
			delete(s.paused, at)
			delete(s.all, q.number)
		}
	}
}

// Resume makes the query the one that has paused at this place, if there is one.
func (q *Query) Resume(at Place) {
	if q == nil {
		return
	}
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	q.cursorID = at.CursorID
	if slices.Contains(q.set.canceled, at.CursorID) {
		q.cancelLocked()
	}
	before := q.set.paused[at]
	if before == nil {
		return
	}
	delete(q.set.paused, at)
	delete(q.set.all, q.number)
	q.number, q.start = before.number, before.start
	q.before, q.given = before.before+before.looked.Load(), before.given+before.gave.Load()
	q.set.all[q.number] = q
	if before.Ended() {
		q.cancelLocked()
	}
}

func (q *Query) cancelLocked() {
	q.ended.Store(true)
	q.cancel()
}

// Again lists a query that has ended once more, in place of the one that goes on with it.
func (q *Query) Again(in *Query) {
	if q == nil || in == nil {
		return
	}
	q.set.mu.Lock()
	defer q.set.mu.Unlock()
	delete(q.set.all, in.number)
	q.cancel = in.cancel
	if q.set.all[q.number] = q; q.Ended() {
		q.cancel()
	}
}

// List gives the queries, those that have run longest first.
func (s *Set) List() []api.RunningQuery { return s.list(func(*Query) bool { return true }) }

// ListOf is List for the queries of one user.
func (s *Set) ListOf(user string) []api.RunningQuery {
	return s.list(func(q *Query) bool { return user != "" && q.User == user })
}

func (s *Set) list(selects func(*Query) bool) []api.RunningQuery {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked()
	all := make([]api.RunningQuery, 0, len(s.all))
	for _, q := range s.all {
		if selects(q) {
			all = append(all, q.tellLocked())
		}
	}
	slices.SortFunc(all, func(a, b api.RunningQuery) int {
		return cmp.Or(cmp.Compare(b.Micros, a.Micros), cmp.Compare(a.ID, b.ID))
	})
	return all
}

func (q *Query) tellLocked() api.RunningQuery {
	return api.RunningQuery{
		ID: q.idLocked(), Within: q.Within, Client: q.Client, Collection: q.Collection, What: q.What, Shape: q.Shape(),
		Micros: uint64(q.set.now().Sub(q.start).Microseconds()), Docs: q.before + q.looked.Load(), Found: q.given + q.gave.Load(),
		Waiting: !q.pausedAt.IsZero(),
	}
}

// Cancel ends the query with an ID that is no cursor ID. A paused one ends when its client asks for more.
// It gives the query; false: there is none.
func (s *Set) Cancel(id string) (api.RunningQuery, bool) {
	if s == nil {
		return api.RunningQuery{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forgetLocked()
	for _, q := range s.all {
		if q.localIDLocked() == id {
			q.cancelLocked()
			return q.tellLocked(), true
		}
	}
	return api.RunningQuery{}, false
}
