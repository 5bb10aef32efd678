package wire

import (
	"time"

	"github.com/impossibledb/idb/client/api"
)

// fairShare is how many bytes of requests a connection may have in flight while the server is over its limit.
const fairShare = 256 << 10

// keepAliveInterval is how often a client whose requests are not being read gets a keep-alive frame. Clients close a
// connection after some seconds without one.
const keepAliveInterval = 500 * time.Millisecond

// waitForCapacity pauses reading while the client is slow to read its responses, or has too many request bytes in
// flight. The load of other connections pauses only a connection that exceeds its fairShare.
func (ss *session) waitForCapacity() error {
	for writable := ss.out.full(); writable != nil; writable = ss.out.full() {
		<-writable // closed also when the connection fails
	}
	if !ss.overloaded() {
		return nil
	}
	ss.readPaused.Store(true)
	defer ss.readPaused.Store(false)
	keepAlives := time.NewTicker(keepAliveInterval)
	defer keepAlives.Stop()
	for ss.overloaded() && await(ss, keepAlives, ss.freed) {
	}
	return nil
}

func (ss *session) sendKeepAlive() {
	if ss.info.Peer || ss.info.Hello.Signs {
		_, _ = ss.out.send(&Frame{Kind: api.KindPing, Flags: FlagResponse, Request: api.SignOfLife}) // a failure ends the reading
	}
}

// reservePoll is how often the first waiting frame checks whether the server is below its limit.
const reservePoll = 5 * time.Millisecond

// reserve counts the body of a large frame before it is read, until unreserve. While the server has too many bytes in
// flight, such frames wait in turn. Otherwise each connection could hold one.
func (ss *session) reserve(bytes int) {
	s := ss.server
	if bytes <= fairShare {
		return
	}
	keepAlives := time.NewTicker(keepAliveInterval)
	defer keepAlives.Stop()
	if !await(ss, keepAlives, s.turn) {
		return
	}
	defer func() { s.turn <- struct{}{} }()
	for s.requestBytes.Load() > s.o.MaxRequestBytes {
		if !await(ss, keepAlives, time.After(reservePoll)) {
			return
		}
	}
	ss.reserved = int64(bytes)
	s.requestBytes.Add(ss.reserved)
}

func (ss *session) unreserve() {
	if ss.reserved > 0 {
		ss.server.requestBytes.Add(-ss.reserved)
		ss.reserved = 0
	}
}

const (
	// bufferedFactor is the bound of all connections' buffers, as a multiple of MaxAnswerBytes.
	bufferedFactor = 4
	// bufferPoll is how often a large response checks whether the buffers have free space.
	bufferPoll = 50 * time.Millisecond
)

// offer is outbox.offer, except that a large response also waits while the buffers of all connections are full.
// Otherwise each connection could hold one.
func (ss *session) offer(f *outgoing) (writable <-chan struct{}, err error) {
	if bytes := int64(f.sizeHint()); bytes > reducedQueueLimit && !ss.info.Peer {
		all := &ss.server.responses
		others := all.buffered.Add(bytes) - bytes
		defer all.buffered.Add(-bytes) // the outbox counts what it has taken
		if others >= bufferedFactor*all.max {
			later := make(chan struct{})
			time.AfterFunc(bufferPoll, func() { close(later) })
			return later, nil
		}
	}
	_, writable, err = ss.out.offer(f)
	return writable, err
}

// await receives from a channel, and sends keep-alive frames meanwhile. It returns false if the connection ends
// first.
func await[T any](ss *session, keepAlives *time.Ticker, ready <-chan T) bool {
	for {
		select {
		case <-ready:
			return true
		case <-keepAlives.C:
			ss.sendKeepAlive()
		case <-ss.gone:
			return false // the next read returns the error
		}
	}
}

func (ss *session) overloaded() bool {
	o, mine := &ss.server.o, ss.bytes.Load()
	return mine > o.MaxConnBytes || mine > fairShare && ss.server.requestBytes.Load() > o.MaxRequestBytes
}

// finished subtracts a completed request from the bytes in flight.
func (ss *session) finished(bytes int) {
	ss.bytes.Add(-int64(bytes))
	ss.server.finished(bytes)
	if ss.readPaused.Load() {
		select {
		case ss.freed <- struct{}{}:
		default:
		}
	}
}
