package wire

import (
	"errors"
	"net"
	"sync"
	"time"
)

// Listeners accept a server's connections. The zero value is ready.
type Listeners struct {
	mu      sync.Mutex
	open    map[net.Listener]struct{} // guarded by mu
	closed  chan struct{}             // guarded by mu; nil before the first Serve
	stopped bool                      // guarded by mu
	bg      sync.WaitGroup            // Serve loops
}

// Serve passes a listener's connections to start. It returns nil after Close, or the listener's error. It closes the
// listener.
func (s *Listeners) Serve(l net.Listener, log Logger, start func(net.Conn)) error {
	defer l.Close()
	closed, ok := s.begin(l)
	if !ok {
		return ErrServerClosed
	}
	defer s.end(l)
	for pause := time.Duration(0); ; {
		nc, err := l.Accept()
		if err == nil {
			pause = 0
			start(nc)
			continue
		}
		select {
		case <-closed:
			return nil
		default:
		}
		var temporary interface{ Temporary() bool }
		if !errors.As(err, &temporary) || !temporary.Temporary() {
			return err
		}
		// Probably out of file descriptors. Open connections continue, and new ones wait.
		pause = min(max(2*pause, 5*time.Millisecond), time.Second)
		log.Warn("accept failed", "error", err, "again_in", pause)
		select {
		case <-time.After(pause):
		case <-closed:
			return nil
		}
	}
}

func (s *Listeners) begin(l net.Listener) (closed <-chan struct{}, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil, false
	}
	if s.open == nil {
		s.open, s.closed = map[net.Listener]struct{}{}, make(chan struct{})
	}
	s.open[l] = struct{}{}
	s.bg.Add(1)
	return s.closed, true
}

func (s *Listeners) end(l net.Listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, l)
	s.bg.Done()
}

// Close closes the listeners and waits until no Serve runs. It may be called again.
func (s *Listeners) Close() {
	s.mu.Lock()
	if !s.stopped && s.closed != nil {
		close(s.closed)
	}
	s.stopped = true
	for l := range s.open {
		_ = l.Close()
	}
	s.mu.Unlock()
	s.bg.Wait()
}
