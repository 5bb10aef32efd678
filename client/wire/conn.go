package wire

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
)

// ConnOptions are the settings of a client's connection.
type ConnOptions struct {
	// MaxInFlight limits the concurrent requests; further callers wait. Zero means api.MaxInFlight. Handshake lowers
	// it to the server's limit, above which the server rejects requests.
	MaxInFlight int
	// MaxFrame is the largest frame accepted and sent, in bytes. Handshake lowers the limit for sending to the
	// server's. Zero means api.MaxFrameBytes.
	MaxFrame int
	// MaxQueued is how many bytes may wait to be sent before callers block. Zero means 4 MiB.
	MaxQueued int
	// MaxStream is how many bytes of one streaming response may wait for their reader before the stream fails.
	// Requests bound their responses, so only a stalled reader reaches it. Zero means 128 MiB.
	MaxStream int
	// KeepAlive is how long a server that has received a whole request may send nothing before it is pinged. After
	// the same time again, the connection fails. Too short drops a busy server; too long keeps callers waiting for a
	// dead one. Zero means 5s, and a negative value disables it.
	KeepAlive time.Duration
}

func (o ConnOptions) withDefaults() ConnOptions {
	if o.MaxInFlight <= 0 {
		o.MaxInFlight = api.MaxInFlight
	}
	if o.MaxFrame <= 0 {
		o.MaxFrame = api.MaxFrameBytes
	}
	if o.MaxQueued <= 0 {
		o.MaxQueued = 4 << 20
	}
	if o.MaxStream <= 0 {
		o.MaxStream = 128 << 20
	}
	o.KeepAlive = cmp.Or(o.KeepAlive, 5*time.Second)
	return o
}

// Conn is the client's side of a connection. It multiplexes concurrent calls over one socket, and is safe for
// concurrent use. A failure is permanent: Done is closed, and the owner dials a new connection.
//
// A request's ID is the index of its slot and the slot's use count, so a response finds its caller with one lookup:
//
//	63            16 15     0
//	| use of slot   |  slot  |
//
// Invariant: a slot is freed only when the last frame of its response arrives, even if the caller has given up. The
// slots in use therefore equal the requests that the server counts against its limit.
type Conn struct {
	nc  net.Conn
	o   ConnOptions
	out *outbox
	in  frameReader

	// traced returns the span of a context. It is nil if tracing is off or the server does not accept trace contexts.
	// It is set before the connection is shared.
	traced func(context.Context) (trace.Context, bool)

	sendLimit atomic.Int64 // largest frame that the server accepts
	protocol1 atomic.Bool  // the server speaks protocol 1
	canceled  atomic.Bool  // a Cancel frame was queued at some time

	mu      sync.Mutex
	slots   []slot
	free    []uint16       // slots not in use
	waiting []chan uint16  // callers that wait for a slot, oldest first
	max     int            // limit of the number of slots
	inUse   int            // requests without a last frame yet
	err     error          // set once, when the connection has failed
	reply   api.HelloReply // of Handshake

	timer   *time.Timer // keepAlive's; nil: not armed
	seen    uint64      // in.received at keepAlive's last run
	written uint64      // out.written at that time
	pinged  bool        // keepAlive has sent a ping

	// calls holds finished calls for reuse. Each connection has its own pool, because a channel belongs to the
	// synctest bubble in which it was made.
	calls sync.Pool

	done chan struct{}  // closed when the connection has failed
	bg   sync.WaitGroup // the reader, the writer, and keepAlive while armed
}

// slot is one request in flight.
type slot struct {
	id   uint64 // of the request; its low bits are the slot's index
	call *call  // nil: free, or the caller has given up
	used bool   // no last frame yet
}

// call is one waiting caller. Later calls reuse its channel, so every signal that is sent must be received.
type call struct {
	ready  chan struct{}
	body   []byte
	err    error
	failed bool // the connection has failed; Conn.err is the cause

	then func(body []byte, err error) // set by Ask; called instead of the signal

	// The state of a stream, guarded by Conn.mu.
	stream bool
	parts  [][]byte
	size   int // bytes in parts
	last   bool
}

const (
	slotBits = 16
	// pingSlot is reserved for keepAlive's pings, which count against no limit.
	pingSlot = 1<<slotBits - 1
	pingID   = api.SignOfLife // use 1 of that slot
)

// NewConn takes ownership of nc. The first request must be a hello: Handshake, or a Call of api.KindPeerHello.
func NewConn(nc net.Conn, o ConnOptions) *Conn {
	o = o.withDefaults()
	c := &Conn{
		nc:   nc,
		o:    o,
		max:  min(o.MaxInFlight, pingSlot),
		done: make(chan struct{}),
	}
	c.out = newOutbox(nc, o.MaxQueued, c.fail)
	c.in = frameReader{src: nc, max: o.MaxFrame}
	c.sendLimit.Store(int64(o.MaxFrame))
	c.bg.Add(2)
	go func() {
		defer c.bg.Done()
		c.out.run()
	}()
	go func() {
		defer c.bg.Done()
		c.read()
	}()
	return c
}

// Trace makes requests carry the span of their context. Use it only if the server's hello accepts trace contexts, and
// before the connection is shared.
func (c *Conn) Trace(of func(context.Context) (trace.Context, bool)) { c.traced = of }

// Handshake sends the hello, with defaults for its empty fields, and adopts the server's limits.
func (c *Conn) Handshake(ctx context.Context, hello api.Hello) (api.HelloReply, error) {
	hello.Magic, hello.Signs = Magic, true
	hello.MinVersion = cmp.Or(hello.MinVersion, api.OldestVersion)
	hello.MaxVersion = cmp.Or(hello.MaxVersion, api.ProtocolVersion)
	var reply api.HelloReply
	if err := c.Do(ctx, api.KindHello, &hello, &reply); err != nil {
		if lost, ok := errors.AsType[*api.ConnError](err); ok && lost.Refusal() != nil {
			return api.HelloReply{}, lost.Refusal() // a hello has no effects, so its outcome is never unknown
		}
		return api.HelloReply{}, err
	}
	if reply.Version < hello.MinVersion || reply.Version > hello.MaxVersion {
		return api.HelloReply{}, api.Refuse(api.CodeBadVersion, "hello: the server chose protocol version %d, offered were %d to %d",
			reply.Version, hello.MinVersion, hello.MaxVersion)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reply = reply
	c.protocol1.Store(reply.Version == 1)
	if n := int(reply.MaxInFlight); n > 0 && n < c.max {
		c.max = n
	}
	if n := int64(reply.MaxFrame); n > 0 && n < c.sendLimit.Load() {
		c.sendLimit.Store(n)
	}
	return reply, nil
}

// Hello returns the server's response to Handshake.
func (c *Conn) Hello() api.HelloReply {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reply
}

// Done is closed when the connection has failed or was closed.
func (c *Conn) Done() <-chan struct{} { return c.done }

// Err returns why the connection failed, or nil while it works.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// InFlight returns the number of requests without a final response.
func (c *Conn) InFlight() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.inUse
}

// RemoteAddr is the server's address.
func (c *Conn) RemoteAddr() net.Addr { return c.nc.RemoteAddr() }

// Close ends the connection, and every call on it with ErrConnClosed, and
// waits for its goroutines.
func (c *Conn) Close() error {
	c.flushCancels()
	c.fail(ErrConnClosed)
	c.bg.Wait()
	return nil
}

// cancelGrace is how long Close waits for Cancel frames to be sent.
const cancelGrace = 100 * time.Millisecond

// flushCancels waits for queued Cancel frames, because closing the connection alone does not stop a write.
func (c *Conn) flushCancels() {
	if !c.canceled.Load() {
		return
	}
	if drained := c.out.drained(); drained != nil {
		select {
		case <-drained:
		case <-time.After(cancelGrace):
		}
	}
}

// Do is like Call, but encodes request and decodes the response into reply. A nil request is an empty body, and a nil
// reply discards the response.
func (c *Conn) Do(ctx context.Context, kind api.Kind, request, reply api.Message) error {
	body, err := c.call(ctx, outgoing{Frame: Frame{Kind: kind}, message: request})
	if err != nil || reply == nil {
		return err
	}
	return api.Decode(body, reply)
}

// Call sends a request and waits for the response, which the caller then owns. The request's body is copied. The
// error is an *api.Error if the server rejected the request, and an *api.ConnError if there is no response. When ctx
// ends, the request is canceled on the server too.
func (c *Conn) Call(ctx context.Context, kind api.Kind, body []byte) ([]byte, error) {
	return c.call(ctx, outgoing{Frame: Frame{Kind: kind, Body: body}})
}

func (c *Conn) call(ctx context.Context, f outgoing) ([]byte, error) {
	w, _ := c.calls.Get().(*call)
	if w == nil {
		w = &call{ready: make(chan struct{}, 1)}
	}
	defer c.release(w)
	id, begin, err := c.start(ctx, w, &f)
	if err != nil {
		return nil, err
	}
	if ended := ctx.Done(); ended == nil {
		<-w.ready
	} else {
		select {
		case <-w.ready:
		case <-ended:
			if c.abandon(id) {
				return nil, &api.ConnError{Sent: true, Err: ctx.Err()}
			}
			<-w.ready // the response is being delivered
		}
	}
	if w.failed {
		return nil, c.connError(begin)
	}
	return w.body, w.err
}

// connError returns the error of a call whose connection has failed. begin is the position of its frame in the
// outgoing stream. A server that dismisses its clients has not begun the request (see Server.Dismiss).
func (c *Conn) connError(begin uint64) *api.ConnError {
	e := &api.ConnError{Err: c.Err()}
	last := e.Refusal()
	e.Sent = c.out.sent(begin) && (last == nil || last.Code != api.CodeShuttingDown)
	return e
}

// Ask is an asynchronous Call. then is called once, with the response or the error, on the goroutine that reads the
// connection, and must not block. If ok is false, the connection has failed or is full: nothing was sent, and then is
// not called. forget abandons the request.
func (c *Conn) Ask(kind api.Kind, timeout time.Duration, body []byte, then func(body []byte, err error)) (forget func(), ok bool) {
	w := &call{then: then}
	c.mu.Lock()
	if c.err != nil || len(c.free) == 0 && len(c.slots) >= c.max {
		c.mu.Unlock()
		return nil, false
	}
	id := c.takeLocked(w)
	c.mu.Unlock()
	f := Frame{Kind: kind, Request: id, Timeout: uint32(timeout / time.Millisecond), Body: body}
	if _, err := c.out.send(&f); err != nil && c.drop(id) {
		return nil, false
	}
	return func() { c.abandon(id) }, true
}

func (c *Conn) release(w *call) {
	*w = call{ready: w.ready}
	c.calls.Put(w)
}

// Stream sends a request and passes the parts of its response to each, in order, in the caller's goroutine. each owns
// the part. If it returns an error, Stream cancels the request on the server and returns that error. Up to MaxStream
// bytes wait for a slow reader without delaying other calls.
func (c *Conn) Stream(ctx context.Context, kind api.Kind, body []byte, each func(part []byte) error) error {
	w := &call{ready: make(chan struct{}, 1), stream: true}
	id, begin, err := c.start(ctx, w, &outgoing{Frame: Frame{Kind: kind, Body: body}})
	if err != nil {
		return err
	}
	for {
		select {
		case <-w.ready:
		case <-ctx.Done():
			c.abandon(id)
			return &api.ConnError{Sent: true, Err: ctx.Err()}
		}
		c.mu.Lock()
		parts, last, failed, err := w.parts, w.last, w.failed, w.err
		w.parts, w.size = nil, 0
		c.mu.Unlock()
		for _, part := range parts {
			if err := ctx.Err(); err != nil {
				c.abandon(id)
				return &api.ConnError{Sent: true, Err: err}
			}
			if err := each(part); err != nil {
				c.abandon(id)
				return err
			}
		}
		switch {
		case failed:
			return c.connError(begin)
		case last:
			return err
		}
	}
}

// start acquires a slot and sends the request. begin is the position of its frame in the outgoing stream.
func (c *Conn) start(ctx context.Context, w *call, f *outgoing) (id, begin uint64, err error) {
	if c.protocol1.Load() {
		m, rejection := api.FitRequest1(f.Kind, f.Body, f.message)
		if rejection != nil {
			return 0, 0, rejection
		}
		if m != nil {
			f.Body, f.message = nil, m
		}
	}
	f.maxBytes = int(c.sendLimit.Load())
	if size := len(f.Body) + FrameOverhead; size > f.maxBytes {
		return 0, 0, tooLarge(size, f.maxBytes)
	}
	if err := ctx.Err(); err != nil {
		return 0, 0, &api.ConnError{Err: err}
	}
	if f.Timeout, err = timeoutOf(ctx); err != nil {
		return 0, 0, err
	}
	if c.traced != nil {
		if span, ok := c.traced(ctx); ok {
			f.Trace = &span
		}
	}
	id, err = c.acquire(ctx, w)
	if err != nil {
		return 0, 0, &api.ConnError{Err: err}
	}
	f.Request = id
	for {
		begin, writable, err := c.out.offer(f)
		if err == errTooLarge {
			if !c.drop(id) {
				<-w.ready
			}
			return 0, 0, tooLarge(f.size, f.maxBytes)
		}
		if err != nil {
			// The connection is failing, which signals every call that has a slot. Consume this call's signal.
			c.fail(err)
			<-w.ready
			return 0, 0, &api.ConnError{Err: c.Err()}
		}
		if writable == nil {
			return id, begin, nil
		}
		select {
		case <-writable:
		case <-ctx.Done():
			if !c.drop(id) {
				<-w.ready
			}
			return 0, 0, &api.ConnError{Err: ctx.Err()}
		}
	}
}

func tooLarge(size, limit int) error {
	return api.Refuse(api.CodeFrameTooLarge, "request: %d bytes, the server accepts %d (send less in one request)", size, limit)
}

// drop frees the slot of a request that was not sent. It returns false if the connection has failed meanwhile, which
// has signaled the call.
func (c *Conn) drop(id uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return false
	}
	c.freeLocked(uint16(id & pingSlot))
	return true
}

// timeoutOf returns the time until the deadline of ctx, rounded up to milliseconds, or 0 if there is none.
func timeoutOf(ctx context.Context) (uint32, error) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0, nil
	}
	left := time.Until(deadline)
	if left <= 0 {
		return 0, &api.ConnError{Err: context.DeadlineExceeded}
	}
	return uint32(min((left+time.Millisecond-1)/time.Millisecond, 1<<32-1)), nil
}

// acquire takes a slot for w, waiting for one if all are in use.
func (c *Conn) acquire(ctx context.Context, w *call) (id uint64, err error) {
	c.mu.Lock()
	if c.err != nil {
		defer c.mu.Unlock()
		return 0, c.err
	}
	if len(c.free) > 0 || len(c.slots) < c.max {
		id = c.takeLocked(w)
	} else {
		index, err := c.waitLocked(ctx)
		if err != nil {
			c.mu.Unlock()
			return 0, err
		}
		id = c.useLocked(index, w)
	}
	c.mu.Unlock()
	return id, nil
}

// takeLocked acquires a free slot. There must be one.
func (c *Conn) takeLocked(w *call) (id uint64) {
	var index uint16
	if n := len(c.free); n > 0 {
		index = c.free[n-1]
		c.free = c.free[:n-1]
	} else {
		index = uint16(len(c.slots))
		c.slots = append(c.slots, slot{})
	}
	c.inUse++
	return c.useLocked(index, w)
}

func (c *Conn) useLocked(index uint16, w *call) (id uint64) {
	s := &c.slots[index]
	s.id = s.id | uint64(index)
	s.id += 1 << slotBits
	s.call, s.used = w, true
	if c.timer == nil && c.o.KeepAlive > 0 {
		c.armLocked()
	}
	return s.id
}

// waitLocked waits for a slot in FIFO order. It releases the lock meanwhile.
func (c *Conn) waitLocked(ctx context.Context) (uint16, error) {
	turn := make(chan uint16, 1)
	c.waiting = append(c.waiting, turn)
	c.mu.Unlock()
	var err error
	select {
	case index := <-turn:
		c.mu.Lock()
		if c.err == nil {
			return index, nil
		}
		return 0, c.err // the slot is useless now
	case <-ctx.Done():
		err = ctx.Err()
	case <-c.done:
	}
	c.mu.Lock()
	if c.err != nil {
		return 0, c.err
	}
	for i, ch := range c.waiting {
		if ch == turn {
			c.waiting = slices.Delete(c.waiting, i, i+1)
			return 0, err
		}
	}
	c.freeLocked(<-turn) // a slot was just granted: pass it on
	return 0, err
}

// freeLocked frees a slot, or hands it to the oldest waiter.
func (c *Conn) freeLocked(index uint16) {
	c.slots[index].call, c.slots[index].used = nil, false
	if len(c.waiting) > 0 {
		turn := c.waiting[0]
		c.waiting[0] = nil
		c.waiting = c.waiting[1:]
		turn <- index
		return
	}
	c.free = append(c.free, index)
	c.inUse--
}

// abandon detaches the caller from a request, and cancels it on the server. It returns false if the response has
// already been delivered.
func (c *Conn) abandon(id uint64) bool {
	c.mu.Lock()
	s := &c.slots[id&pingSlot]
	if s.id != id || s.call == nil {
		c.mu.Unlock()
		return false
	}
	s.call = nil
	c.mu.Unlock()
	c.cancel(id)
	return true
}

// cancel sends a Cancel frame. The response still arrives, and frees the slot.
func (c *Conn) cancel(id uint64) {
	c.canceled.Store(true)
	_, _ = c.out.send(&Frame{Kind: api.KindCancel, Request: id}) // a failed connection cannot deliver it
}

// read dispatches frames until the connection fails.
func (c *Conn) read() {
	var f Frame
	for {
		err := c.in.next(&f)
		if err == nil {
			err = c.dispatch(&f)
		}
		if err != nil {
			if err == io.EOF {
				err = errServerClosed
			}
			c.fail(err)
			return
		}
	}
}

// ErrConnClosed is returned after Close.
var ErrConnClosed = errors.New("wire: connection closed")

var (
	errServerClosed = errors.New("wire: the server closed the connection")
	errStreamed     = errors.New("wire: the answer is a stream; use Stream")
)

// dispatch delivers one frame to its call.
func (c *Conn) dispatch(f *Frame) error {
	if f.Flags&FlagResponse == 0 {
		return badFrame(api.CodeBadRequest, f.Request, "a request of kind %s where only answers are expected", f.Kind)
	}
	var rejection *api.Error
	if f.Flags&FlagError != 0 {
		rejection = new(api.Error)
		if err := api.Decode(f.Body, rejection); err != nil {
			return fmt.Errorf("wire: an error frame that does not decode: %w", err)
		}
	}
	switch f.Request {
	case pingID:
		return nil
	case 0:
		if rejection != nil {
			return api.RefuseConn(rejection)
		}
		return badFrame(api.CodeBadRequest, 0, "an answer to no request")
	}
	more := f.Flags&FlagMore != 0 && rejection == nil
	index := f.Request & pingSlot
	c.mu.Lock()
	if index >= uint64(len(c.slots)) || c.slots[index].id != f.Request || !c.slots[index].used {
		c.mu.Unlock()
		return badFrame(api.CodeBadRequest, f.Request, "an answer to a request that is not open")
	}
	w := c.slots[index].call
	if !more {
		c.freeLocked(uint16(index))
	}
	if w == nil {
		c.mu.Unlock()
		return nil
	}
	then := w.then // once signalled, w may be another caller's
	cancel := false
	if w.stream {
		cancel = c.partLocked(w, f, rejection, more)
		w.signal()
	} else {
		w.body = f.Body
		if rejection != nil {
			w.body, w.err = nil, rejection
		} else if more {
			w.body, w.err, cancel = nil, errStreamed, true
		}
		if then == nil {
			w.ready <- struct{}{} // never blocks: one signal per call
		}
	}
	if cancel {
		c.slots[index].call = nil
	}
	c.mu.Unlock()
	if cancel {
		c.cancel(f.Request)
	}
	if then != nil {
		then(w.body, w.err)
	}
	return nil
}

// partLocked adds a part to a stream, and reports whether to cancel the stream.
func (c *Conn) partLocked(w *call, f *Frame, rejection *api.Error, more bool) (cancel bool) {
	w.last = !more
	if rejection != nil {
		w.err = rejection
		return false
	}
	if len(f.Body) > 0 {
		w.parts = append(w.parts, f.Body)
		w.size += len(f.Body)
	}
	if w.size > c.o.MaxStream {
		w.parts, w.last = nil, true
		w.err = fmt.Errorf("wire: more than %d bytes of a streaming answer wait for their reader (ask for less at once)", c.o.MaxStream)
		return more
	}
	return false
}

// signal wakes a stream's reader. One signal covers all queued parts.
func (w *call) signal() {
	select {
	case w.ready <- struct{}{}:
	default:
	}
}

// fail ends the connection. All pending and later calls fail.
func (c *Conn) fail(err error) {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return
	}
	c.err = err
	var callbacks []*call
	for i := range c.slots {
		if w := c.slots[i].call; w != nil {
			c.slots[i].call = nil
			w.failed = true
			if w.then != nil {
				callbacks = append(callbacks, w)
			} else {
				w.signal()
			}
		}
	}
	c.waiting = nil
	if c.timer != nil && c.timer.Stop() {
		c.timer = nil
		c.bg.Done()
	}
	close(c.done)
	c.mu.Unlock()
	_ = c.nc.Close() // before the outbox fails, to unblock the writer
	c.out.fail(err)
	for _, w := range callbacks {
		w.then(nil, &api.ConnError{Sent: true, Err: err})
	}
}
