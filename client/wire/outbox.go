package wire

import (
	"encoding/binary"
	"errors"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
)

// outbox is the sending half of a connection. Frames are appended to one buffer. One goroutine at a time writes that
// buffer with one system call, while further frames collect in a second buffer:
//
//	send, send, send → | queued | → | being written | → socket
//
// The writer is a separate goroutine, so a sender never blocks on a slow peer. For the exception, see writeDirectly.
type outbox struct {
	nc net.Conn
	// failed is called once, with the error that ended the sending.
	failed func(error)
	// limit is how many bytes may be queued before senders wait.
	limit  int
	budget *sendBudget // shared by a server's connections; nil in a client

	mu       sync.Mutex
	queued   []byte // frames not yet taken for writing
	spare    []byte // the other buffer, empty
	busy     bool   // the writer is writing, or has been woken
	err      error  // set once; nothing is sent after it
	broken   error  // the error of a direct write; the writer reports it
	taken    uint64 // bytes ever taken for writing
	added    uint64 // bytes ever appended
	buffered int    // bytes in the two buffers, written or not
	writable chan struct{}
	idle     chan struct{} // closed when the queue is empty; nil without a waiter

	wake chan struct{} // one signal to the writer
	stop chan struct{} // closed by fail

	// These let the watchdog detect a peer that does not read.
	written atomic.Uint64 // bytes ever written
	backlog atomic.Int64  // bytes appended and not yet written
}

// sendBudget counts the bytes that wait to be sent on all connections of a server. Above max, no connection may queue
// more than reducedQueueLimit.
type sendBudget struct {
	bytes atomic.Int64
	max   int64
	// buffered is what the connections' buffers hold. Unlike bytes, it omits the responses that are not yet
	// encoded, and includes the written part of a buffer.
	buffered atomic.Int64
}

func (p *sendBudget) isExceeded() bool { return p != nil && p.bytes.Load() > p.max }

const reducedQueueLimit = 64 << 10

func (o *outbox) queueLimit() int {
	if o.budget.isExceeded() {
		return min(o.limit, reducedQueueLimit)
	}
	return o.limit
}

// addBacklog adds to the bytes that wait to be sent. A negative number subtracts.
func (o *outbox) addBacklog(bytes int) {
	o.backlog.Add(int64(bytes))
	if o.budget != nil {
		o.budget.bytes.Add(int64(bytes))
	}
}

// addBufferedLocked adds to the bytes in the buffers, or subtracts. After a failure they count as empty.
func (o *outbox) addBufferedLocked(bytes int) {
	if o.budget == nil || o.err != nil {
		return
	}
	o.buffered += bytes
	o.budget.buffered.Add(int64(bytes))
}

// keepBuffer is the capacity of the largest write buffer that is reused.
const keepBuffer = 256 << 10

func newOutbox(nc net.Conn, limit int, failed func(error)) *outbox {
	return &outbox{
		nc:     nc,
		failed: failed,
		limit:  limit,
		wake:   make(chan struct{}, 1),
		stop:   make(chan struct{}),
	}
}

// outgoing is a frame to send. Its body is Body, or else message, which is encoded directly into the queue so that a
// document is copied only once.
type outgoing struct {
	Frame
	message    api.Message
	maxBytes   int      // largest frame that may be sent; 0: no limit
	deferFlush bool     // the frame is not written before flush
	size       int      // of the frame, once it was queued or found too large
	capture    *capture // records a copy of the body; may be nil
}

var errTooLarge = errors.New("frame too large")

func (f *outgoing) appendTo(dst []byte) []byte {
	if f.message == nil {
		return AppendFrame(slices.Grow(dst, FrameOverhead+len(f.Body)), &f.Frame)
	}
	before := len(dst)
	dst = AppendFrame(slices.Grow(dst, FrameOverhead+api.SizeHint(f.message)), &f.Frame)
	dst = f.message.AppendTo(dst)
	binary.BigEndian.PutUint32(dst[before:], uint32(len(dst)-before-lengthBytes))
	return dst
}

// sizeHint estimates the size of the frame's body.
func (f *outgoing) sizeHint() int {
	if f.message == nil {
		return len(f.Body)
	}
	return api.SizeHint(f.message)
}

// send queues a frame regardless of the queue limit, and returns its position in the stream. After an error the frame
// was not queued.
func (o *outbox) send(f *Frame) (start uint64, err error) {
	start, _, err = o.put(&outgoing{Frame: *f}, 0)
	return start, err
}

// offer is like send, but respects the queue limit. If the queue is full, it queues nothing and returns a channel to
// wait on before the next call.
func (o *outbox) offer(f *outgoing) (start uint64, writable <-chan struct{}, err error) {
	return o.put(f, o.queueLimit())
}

func (o *outbox) put(f *outgoing, limit int) (start uint64, writable <-chan struct{}, err error) {
	o.mu.Lock()
	if o.err != nil {
		err = o.err
		o.mu.Unlock()
		return 0, nil, err
	}
	if limit > 0 && len(o.queued) >= limit {
		writable = o.writableLocked()
		o.mu.Unlock()
		return 0, writable, nil
	}
	before := len(o.queued)
	o.queued = f.appendTo(o.queued)
	f.size = len(o.queued) - before
	if f.maxBytes > 0 && f.size > f.maxBytes {
		o.queued = o.queued[:before]
		o.mu.Unlock()
		return 0, nil, errTooLarge
	}
	if f.capture != nil {
		f.capture.addFrame(o.queued[before+FrameOverhead:], f.Flags&FlagMore == 0)
	}
	start = o.added
	o.added += uint64(f.size)
	o.addBacklog(f.size)
	o.addBufferedLocked(f.size)
	if o.busy || f.deferFlush {
		o.mu.Unlock()
		return start, nil, nil
	}
	o.busy = true
	if f.isUrgent() && len(o.queued) <= directBytes && canWriteDirectly(o.nc) {
		buf := o.takeLocked()
		o.mu.Unlock()
		o.writeDirectly(buf)
		return start, nil, nil
	}
	o.mu.Unlock()
	o.wake <- struct{}{} // never blocks: busy was false, so none is pending
	return start, nil, nil
}

// flush sends the frames that were queued with deferFlush.
func (o *outbox) flush() {
	o.mu.Lock()
	if o.busy || o.err != nil || len(o.queued) == 0 {
		o.mu.Unlock()
		return
	}
	o.busy = true
	o.mu.Unlock()
	o.wake <- struct{}{}
}

// takeLocked takes all that is queued.
func (o *outbox) takeLocked() []byte {
	buf := o.queued
	o.queued, o.spare = o.spare[:0], nil
	o.taken += uint64(len(buf))
	return buf
}

func (o *outbox) recycleLocked(buf []byte) {
	o.addBufferedLocked(-len(buf))
	if cap(buf) <= keepBuffer {
		o.spare = buf[:0]
	}
	if o.writable != nil && len(o.queued) < o.queueLimit() {
		close(o.writable)
		o.writable = nil
	}
}

// setIdleLocked records that the queue is empty and no write is in progress.
func (o *outbox) setIdleLocked() {
	o.busy = false
	if o.idle != nil {
		close(o.idle)
		o.idle = nil
	}
}

func (o *outbox) wrote(n int) {
	o.written.Add(uint64(n))
	o.addBacklog(-n)
}

// run is the writer. It ends with fail.
func (o *outbox) run() {
	for {
		select {
		case <-o.wake:
		case <-o.stop:
			return
		}
		// Yield, so that other runnable senders can add their frames to this write.
		runtime.Gosched()
		o.mu.Lock()
		if err := o.broken; err != nil {
			o.mu.Unlock()
			o.fail(err)
			return
		}
		for o.err == nil {
			if len(o.queued) == 0 {
				o.setIdleLocked()
				break
			}
			buf := o.takeLocked()
			o.mu.Unlock()
			if err := o.write(buf); err != nil {
				o.fail(err)
				return
			}
			runtime.Gosched()
			o.mu.Lock()
			o.recycleLocked(buf)
		}
		o.mu.Unlock()
	}
}

// writeChunk is how much is written at once, so that the watchdog sees progress. A client checks more often (see
// keepAlive), and its link may be as slow as one megabit a second.
const (
	writeChunk       = 256 << 10
	clientWriteChunk = 64 << 10
)

func (o *outbox) write(buf []byte) error {
	piece := writeChunk
	if o.budget == nil {
		piece = clientWriteChunk
	}
	for len(buf) > 0 {
		n, err := o.nc.Write(buf[:min(len(buf), piece)])
		o.wrote(n)
		if err != nil {
			return err
		}
		buf = buf[n:]
	}
	return nil
}

// fail ends the sending permanently. It does not close the connection.
func (o *outbox) fail(err error) {
	o.mu.Lock()
	if o.err != nil {
		o.mu.Unlock()
		return
	}
	o.addBufferedLocked(-o.buffered)
	o.err = err
	close(o.stop)
	if o.writable != nil {
		close(o.writable)
		o.writable = nil
	}
	if o.idle != nil {
		close(o.idle)
		o.idle = nil
	}
	o.mu.Unlock()
	o.failed(err)
}

// sent reports whether a frame that begins at start may have reached the peer.
func (o *outbox) sent(start uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.taken > start
}

// full returns a channel to wait on if the queue is at its limit, and otherwise nil.
func (o *outbox) full() <-chan struct{} {
	limit := o.queueLimit()
	if o.backlog.Load() < int64(limit) {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil || len(o.queued) < limit {
		return nil
	}
	return o.writableLocked()
}

func (o *outbox) writableLocked() <-chan struct{} {
	if o.writable == nil {
		o.writable = make(chan struct{})
	}
	return o.writable
}

// drained returns a channel that is closed when everything is written or the outbox fails. It returns nil if that is
// already so.
func (o *outbox) drained() <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil || !o.busy && len(o.queued) == 0 {
		return nil
	}
	if o.idle == nil {
		o.idle = make(chan struct{})
	}
	return o.idle
}
