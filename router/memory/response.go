package memory

import (
	"context"
	"sync"
)

// Response is what one response holds of a pool. Documents are charged from before they are copied out of
// storage, or requested from another node, until the response is handed to its connection. Only Begin waits:
// afterwards the response leaves out the documents that do not fit. It is safe for concurrent use, because a
// request reads several groups at once.
//
// Invariant: used ≤ held, and used ≤ Max.
type Response struct {
	Pool  *Pool
	Max   int64      // bytes of documents
	first sync.Mutex // held by the part of the request that waits for all of them

	mu   sync.Mutex
	held int64      // guarded by mu; of the pool
	used int64      // guarded by mu; by documents in the response, or in flight
	open int        // guarded by mu; reservations
	less *sync.Cond // when open falls; nil: nobody has waited
}

const (
	// stepBytes is how much more is held at once when documents are many.
	stepBytes = 256 << 10
	// UsualBytes is what a document of unknown size is first taken for. If all were
	// counted as the largest possible one, four requests would fill the pool.
	UsualBytes = 1 << 20
)

// Begin waits until the request holds something, bytes to begin with. False:
// ctx has ended first.
func (s *Response) Begin(ctx context.Context, bytes int64) bool {
	s.first.Lock()
	defer s.first.Unlock()
	s.mu.Lock()
	holds := s.held > 0
	s.mu.Unlock()
	if holds {
		return true
	}
	if !s.Pool.Wait(ctx, bytes) {
		return false
	}
	s.mu.Lock()
	s.held += bytes
	s.mu.Unlock()
	return true
}

// Use adds a document to the response; false: it must be left out.
func (s *Response) Use(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.used+bytes > s.Max {
		return false
	}
	if lacks := s.used + bytes - s.held; lacks > 0 {
		more := max(lacks, min(stepBytes, s.Max-s.used))
		if !s.Pool.Try(more) {
			if more = lacks; !s.Pool.Try(more) {
				return false
			}
		}
		s.held += more
	}
	s.used += bytes
	return true
}

// UseOrWait is Use, but waits for the reservations that take the space. The caller must have none.
func (s *Response) UseOrWait(bytes int64) bool {
	if s.Use(bytes) {
		return true
	}
	if s.Reserve(bytes, bytes) == 0 {
		return false
	}
	s.Unreserve(0)
	return true
}

// Reserve is Use for documents that are yet to come. It returns as many bytes as are free, up to want, or 0
// if that is less than least. It waits for other reservations of the response, which may be too large.
// Unreserve ends it.
func (s *Response) Reserve(want, least int64) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for {
		got := min(want, s.Max-s.used)
		if lacks := s.used + got - s.held; lacks > 0 {
			if s.Pool.Try(lacks) {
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

// Unreserve releases what a reservation did not need.
func (s *Response) Unreserve(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= bytes
	s.open--
	if s.less != nil {
		s.less.Broadcast()
	}
}

// Trim releases what no document uses: the request is going to wait.
func (s *Response) Trim() {
	s.mu.Lock()
	spare := s.held - s.used
	s.held = s.used
	s.mu.Unlock()
	s.Pool.Release(spare)
}

// Release releases everything: the connection has the response now.
func (s *Response) Release() {
	s.mu.Lock()
	s.used = 0
	s.mu.Unlock()
	s.Trim()
}
