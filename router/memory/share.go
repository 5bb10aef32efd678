package memory

import (
	"context"
	"sync"
	"time"
)

const (
	// documentCopies is how often a response may hold a document: decoded, converted and framed.
	documentCopies = 4
	// shareWait is how long a request waits for its share.
	shareWait = 30 * time.Second
)

// Share is what one request holds of Budget.Documents, from its first large document until Release. It is a
// headroom.Gate, and is safe for concurrent use.
//
// The charge is for one document of the largest size from each shard group, and for the copies of one. A request
// that needs more releases its charge before it waits, so two requests never wait for each other.
type Share struct {
	Pool   *Pool
	Groups int

	mu       sync.Mutex
	admitted int           // guarded by mu; the largest size of a document
	wanted   int           // guarded by mu; the largest size that Admit was asked for
	held     int64         // guarded by mu
	waiting  chan struct{} // guarded by mu; closed when the Wait that is in progress ends; nil: there is none
	released bool          // guarded by mu
}

// charge lets at least two requests run.
func (s *Share) charge(bytes int) int64 {
	return min(int64(bytes)*int64(s.Groups+documentCopies), s.Pool.size/2)
}

// Admit implements headroom.Gate. After Release it admits everything: what reads ahead has its own budget.
func (s *Share) Admit(bytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes <= s.admitted || s.released {
		return true
	}
	s.wanted = max(s.wanted, bytes+bytes/8) // so that the charges are few
	charge := s.charge(s.wanted)
	if s.waiting != nil || charge > s.held && !s.Pool.Try(charge-s.held) {
		return false
	}
	s.admitted, s.held = s.wanted, charge
	return true
}

// Admitted implements headroom.Gate.
func (s *Share) Admitted() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.admitted
}

// Wait implements headroom.Gate.
func (s *Share) Wait(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, shareWait)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.wanted > s.admitted && !s.released && ctx.Err() == nil {
		if other := s.waiting; other != nil {
			s.mu.Unlock()
			<-other
			s.mu.Lock()
		} else {
			s.raiseLocked(ctx)
		}
	}
	return s.wanted <= s.admitted || s.released
}

// raiseLocked unlocks mu while it waits for the pool.
func (s *Share) raiseLocked(ctx context.Context) {
	wanted, ended := s.wanted, make(chan struct{})
	defer close(ended)
	s.Pool.Release(s.held)
	s.admitted, s.held, s.waiting = 0, 0, ended
	s.mu.Unlock()
	granted := s.Pool.Wait(ctx, s.charge(wanted))
	s.mu.Lock()
	s.waiting = nil
	switch {
	case granted && s.released:
		s.Pool.Release(s.charge(wanted))
	case granted:
		s.admitted, s.held = wanted, s.charge(wanted)
	}
}

// Release ends the charge.
func (s *Share) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Pool.Release(s.held)
	s.held, s.released = 0, true
}
