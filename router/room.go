package router

import (
	"context"
	"sync"
)

// Room is the memory that answers in the making may take on this node, all of
// them together. Documents are counted from before they are copied out of the
// engine, or asked for at another node, until the answer is handed to its
// connection, which has bounds of its own.
//
// Nobody who holds room waits for more, so those who wait always get their turn.
type Room struct {
	Mu      sync.Mutex
	Free    int64       // guarded by mu
	Waiting []*roomWait // guarded by mu; first come, first served
}

type roomWait struct {
	bytes int64
	ready chan struct{} // closed when the bytes were given
}

func NewRoom(bytes int64) *Room { return &Room{Free: bytes} }

// try takes bytes if they are there and nobody waits.
func (m *Room) try(bytes int64) bool {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if len(m.Waiting) > 0 || m.Free < bytes {
		return false
	}
	m.Free -= bytes
	return true
}

// take waits for bytes; false: ctx has ended first.
func (m *Room) take(ctx context.Context, bytes int64) bool {
	m.Mu.Lock()
	if len(m.Waiting) == 0 && m.Free >= bytes {
		m.Free -= bytes
		m.Mu.Unlock()
		return true
	}
	w := &roomWait{bytes, make(chan struct{})}
	m.Waiting = append(m.Waiting, w)
	m.Mu.Unlock()
	select {
	case <-w.ready:
		return true
	case <-ctx.Done():
	}
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for i, other := range m.Waiting {
		if other == w {
			m.Waiting = append(m.Waiting[:i], m.Waiting[i+1:]...)
			m.serveLocked()
			return false
		}
	}
	m.Free += bytes // given at the same moment
	m.serveLocked()
	return false
}

func (m *Room) give(bytes int64) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	m.Free += bytes
	m.serveLocked()
}

func (m *Room) serveLocked() {
	for len(m.Waiting) > 0 && m.Waiting[0].bytes <= m.Free {
		w := m.Waiting[0]
		m.Waiting[0] = nil
		m.Waiting = m.Waiting[1:]
		m.Free -= w.bytes
		close(w.ready)
	}
}

// Share is what one request holds of the room, and of the frame that its answer
// is to be. It is safe for concurrent use: a request reads in several groups at
// once.
//
// Invariant: used ≤ held, and used ≤ most.
type Share struct {
	Room  *Room
	Most  int64      // bytes of documents in the answer
	first sync.Mutex // held by the part of the request that waits for all of them

	mu   sync.Mutex
	held int64      // guarded by mu; of the room
	used int64      // guarded by mu; by documents in the answer, or on their way to it
	open int        // guarded by mu; reservations
	less *sync.Cond // when open falls; nil: nobody has waited
}

const (
	// stepBytes is how much more is held at once when documents are many.
	stepBytes = 256 << 10
	// UsualBytes is what a document of unknown size is first taken for. If all were
	// counted as the largest possible one, four requests would fill the room.
	UsualBytes = 1 << 20
)

// Begin waits until the request holds something, bytes to begin with. False:
// ctx has ended first.
func (s *Share) Begin(ctx context.Context, bytes int64) bool {
	s.first.Lock()
	defer s.first.Unlock()
	s.mu.Lock()
	holds := s.held > 0
	s.mu.Unlock()
	if holds {
		return true
	}
	if !s.Room.take(ctx, bytes) {
		return false
	}
	s.mu.Lock()
	s.held += bytes
	s.mu.Unlock()
	return true
}

// Use takes a document into the answer; false: it must be left out.
func (s *Share) Use(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.used+bytes > s.Most {
		return false
	}
	if lacks := s.used + bytes - s.held; lacks > 0 {
		more := max(lacks, min(stepBytes, s.Most-s.used))
		if !s.Room.try(more) {
			if more = lacks; !s.Room.try(more) {
				return false
			}
		}
		s.held += more
	}
	s.used += bytes
	return true
}

// Reserve is use for documents that are yet to come: as many bytes as there is
// Room for, no more than want, and no less than least unless it is nothing.
// Other parts of the request may have reserved more than they need; it waits
// for those. unreserve ends it.
func (s *Share) Reserve(want, least int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		got := min(want, s.Most-s.used)
		if lacks := s.used + got - s.held; lacks > 0 {
			if s.Room.try(lacks) {
				s.held += lacks
			} else {
				got = s.held - s.used
			}
		}
		if got >= min(least, want) {
			s.used += got
			s.open++
			return got
		}
		if s.open == 0 {
			return 0
		}
		if s.less == nil {
			s.less = sync.NewCond(&s.mu)
		}
		s.less.Wait()
	}
}

// Unreserve gives back what a reservation did not need.
func (s *Share) Unreserve(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= bytes
	s.open--
	if s.less != nil {
		s.less.Broadcast()
	}
}

// Trim gives back what no document uses: the request is going to wait.
func (s *Share) Trim() {
	s.mu.Lock()
	spare := s.held - s.used
	s.held = s.used
	s.mu.Unlock()
	if spare > 0 {
		s.Room.give(spare)
	}
}

// Release gives back everything: the answer is its connection's affair now.
func (s *Share) Release() {
	s.mu.Lock()
	s.used = 0
	s.mu.Unlock()
	s.Trim()
}
