package feed

import (
	"context"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// streamBytes bounds the buffer of one stream, and hubBytes those of a node. A stream always keeps
	// its newest batch.
	streamBytes = 8 << 20
	hubBytes    = 64 << 20
	// linger is how long a stream outlives its last request: subscribers are absent between two requests.
	linger = 5 * time.Second
)

// hub shares one stream of changes among all subscribers of a scope on this node. The zero value is ready.
//
//	     start                       head
//	───────(──── buffered batches ────]──────────► time
//	   ▲               ▲              ▲
//	   reads by itself is served      waits for the next shared read
//
// A stream reads only when a subscriber waits at its head, so the fastest subscriber sets the pace.
type hub struct {
	mu       sync.Mutex
	streams  map[feedScope]*stream // guarded by mu, as are all fields of streams and of their reads
	bytes    int                   // guarded by mu; of all buffers
	erasures uint64                // guarded by mu; the last placement.Erasures.Ended
}

// stream holds the recent changes of a scope, unfiltered and with pre-images.
//
// Invariant: batches have every event in (start, head], in whole commits, and never change.
type stream struct {
	scope       feedScope
	start, head hlc.Timestamp
	batches     []*eventBatch
	bytes       int
	behind      bool        // the last read ended at its limit, before the present
	read        *sharedRead // in flight; nil: none
	waiters     int
	idle        *time.Timer // ends the stream
}

// sharedRead waits for a change after the head of a stream, and reads the next batch.
type sharedRead struct {
	hurry   context.CancelFunc // ends the waiting
	cancel  context.CancelFunc
	reading bool // it no longer waits
	done    chan struct{}
	err     *api.Error // set before done is closed
}

// buffered is the part of a stream that follows a subscriber's position.
type buffered struct {
	batches []*eventBatch
	head    hlc.Timestamp
	behind  bool
}

// follow waits until the scope's stream has passed from, or until end. In either case it waits for the
// head to reach fresh. A nil result means that the subscriber has to read by itself.
func (r *Reader) follow(ctx context.Context, scope feedScope, from fsm.ChangePosition, fresh hlc.Timestamp, end time.Time) (*buffered, *api.Error) {
	h, after := &r.hub, readUpTo(from)
	h.mu.Lock()
	defer h.mu.Unlock()
	for {
		h.noteErasuresLocked(r.Opts.Placement.View())
		s := h.joinLocked(scope, after, r.Opts.Clock.Now())
		if s == nil {
			return nil, nil
		}
		// A read that has found a change is worth waiting for, even after the deadline.
		left := time.Until(end)
		expired := ctx.Err() != nil || left <= 0 && (s.read == nil || !s.read.reading)
		if s.head > after && s.behind || s.head >= fresh && (s.head > after || expired) {
			first := sort.Search(len(s.batches), func(i int) bool { return s.batches[i].Until.Time > after })
			return &buffered{slices.Clone(s.batches[first:]), s.head, s.behind}, nil
		}
		if ctx.Err() != nil {
			return nil, nil // its own read reports the error
		}
		if s.read == nil && !r.startReadLocked(s) {
			return nil, api.Refuse(api.CodeUnavailable, "the node is shutting down (resume the feed on another node)")
		}
		read := s.read
		if s.head < fresh || s.behind {
			read.hurry()
		}
		var deadline <-chan time.Time
		if left > 0 {
			deadline = time.After(left)
		}
		s.waiters++
		h.mu.Unlock()
		select {
		case <-read.done:
		case <-deadline:
		case <-ctx.Done():
		}
		h.mu.Lock()
		s.waiters--
		switch {
		case read.err == nil:
		case read.err.Code == api.CodeHistoryExpired: // the subscriber may be ahead of the stream
			return nil, nil
		default:
			own := *read.err
			return nil, &own
		}
	}
}

// noteErasuresLocked ends all streams if an erasure has ended since the last call, because their buffers may have
// the erased versions.
func (h *hub) noteErasuresLocked(v *placement.View) {
	erasures := v.Erasures().Ended
	if erasures == h.erasures || mutant.On(mutant.ErasureStaysBuffered) {
		return
	}
	h.erasures = erasures
	for _, s := range h.streams {
		h.dropLocked(s)
	}
}

// joinLocked returns the stream that serves a subscriber who has read up to a time; nil: it is too far behind.
func (h *hub) joinLocked(scope feedScope, after, now hlc.Timestamp) *stream {
	s := h.streams[scope]
	recent, start := after >= now.Add(-maxIdle), min(after, now-1)
	if s != nil && s.behind && recent && start > s.head { // a backlog must not delay those who are past it
		h.dropLocked(s)
		s = nil
	}
	if s == nil && recent {
		s = &stream{scope: scope, start: start, head: start}
		s.idle = time.AfterFunc(linger, func() { h.expire(s) })
		if h.streams == nil {
			h.streams = map[feedScope]*stream{}
		}
		h.streams[scope] = s
	}
	if s == nil || after < s.start && !mutant.On(mutant.FeedBufferGap) {
		return nil
	}
	s.idle.Reset(linger)
	return s
}

func (h *hub) expire(s *stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.waiters == 0 {
		h.dropLocked(s)
	} else {
		s.idle.Reset(linger)
	}
}

// dropLocked ends a stream. Its waiters wake up and join another one.
func (h *hub) dropLocked(s *stream) {
	if h.streams[s.scope] != s {
		return
	}
	delete(h.streams, s.scope)
	h.bytes -= s.bytes
	s.idle.Stop()
	if s.read != nil {
		s.read.cancel()
	}
}

// startReadLocked returns false if the router is closed.
func (r *Reader) startReadLocked(s *stream) bool {
	h, head := &r.hub, s.head
	ctx, cancel := context.WithCancel(r.Background)
	waiting, hurry := context.WithCancel(ctx)
	read := &sharedRead{hurry: hurry, cancel: cancel, done: make(chan struct{})}
	started := r.Go(func(context.Context) {
		defer close(read.done)
		defer cancel()
		r.await(waiting, s.scope, head)
		h.mu.Lock()
		defer h.mu.Unlock()
		if read.reading = s.waiters > 0 && ctx.Err() == nil; !read.reading {
			s.read = nil
			return
		}
		h.mu.Unlock()
		all := r.newWatch(&api.WatchRequest{Collection: s.scope.Collection, Database: s.scope.Database, Before: true, MaxEvents: maxWatchEvents}, nil)
		all.scope = s.scope
		b, more, e := all.readGuarded(ctx, fsm.AfterChanges(head))
		h.mu.Lock()
		switch s.read = nil; {
		case ctx.Err() != nil:
		case e != nil:
			read.err = e
			h.dropLocked(s)
		default:
			s.behind = more
			h.appendLocked(s, &b)
		}
	})
	if started {
		s.read = read
	}
	return started
}

// appendLocked advances a stream by a batch, and evicts the oldest ones.
func (h *hub) appendLocked(s *stream, b *eventBatch) {
	s.head = b.Until.Time
	// A part of a commit or a missing pre-image cannot be filtered here. Subscribers read those themselves.
	incomplete := b.Split || slices.ContainsFunc(b.Events, func(e Event) bool { return e.Before.Version != 0 && len(e.Before.Body) == 0 })
	if len(b.Events) > 0 && !incomplete {
		size := b.footprint()
		s.batches, s.bytes, h.bytes = append(s.batches, b), s.bytes+size, h.bytes+size
	}
	for incomplete && len(s.batches) > 0 || len(s.batches) > 1 && (s.bytes > streamBytes || h.bytes > hubBytes) {
		size := s.batches[0].footprint()
		s.start, s.bytes, h.bytes = s.batches[0].Until.Time, s.bytes-size, h.bytes-size
		s.batches[0], s.batches = nil, s.batches[1:]
	}
	if incomplete {
		s.start = s.head
	}
}

// footprint estimates the memory of a batch.
func (b *eventBatch) footprint() int {
	const eventBytes = 320
	return b.Size() + cap(b.Events)*eventBytes
}
