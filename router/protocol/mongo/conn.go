package mongo

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
)

// conn is one client's connection. Commands are served one after the other, as drivers
// expect.
type conn struct {
	s   *Server
	nc  net.Conn
	at  string          // the client's address
	ctx context.Context // ends when the client leaves or the server closes
	end context.CancelFunc
	// writeCtx ends only when the server closes: a write runs to its end if its client leaves.
	writeCtx context.Context
	id       uint64
	out      reply // memory of answers

	readEnd time.Time // the time limit of reads; zero: there is none

	login       *auth.Login   // in progress; nil: none
	proved      bool          // login has had its last step
	awaitsToken bool          // the first step of MONGODB-OIDC is done
	who         auth.Identity // who has logged in; empty: nobody
	app         string        // the name that the client's program has; empty: it told none

	listed atomic.Pointer[engine.Connection] // who and app, for other goroutines
	busy   atomic.Bool                       // a command runs

	follows bool // the client of the command that runs reads several answers
	packer  byte // the compressor of the command that runs

	streamed *setState // of the last response to the hello that runs; nil: it has had none
}

// largeFrame is the size from which on a frame counts against the server's budget.
const largeFrame = 256 << 10

// firstTime is how long a client may take to begin its first command, the handshake of an encrypted
// connection included.
const firstTime = 10 * time.Second

// slowest is how many bytes a second a line carries at least: a large message has more time than
// FrameTimeout as long as it comes on so fast.
const slowest = 64 << 10

// keepAnswer is the largest memory that a connection keeps for its next answer.
const keepAnswer = 64 << 10

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{s: s, nc: nc, at: nc.RemoteAddr().String()}
	c.writeCtx = auth.Via(s.ctx, "mongodb", c.at)
	c.ctx, c.end = context.WithCancel(c.writeCtx)
	return c
}

// extended is a time limit of a message of which some bytes have come through.
func extended(end time.Time, bytes int) time.Time {
	return end.Add(time.Duration(bytes) * time.Second / slowest)
}

// steady reads a message. Its time limit moves on with what has come.
type steady struct {
	r io.Reader
	c *conn
}

func (s steady) Read(b []byte) (int, error) {
	n, err := s.r.Read(b)
	s.c.readBy(extended(s.c.readEnd, n))
	return n, err
}

// readBy sets the time limit of reads; zero: there is none.
func (c *conn) readBy(end time.Time) {
	if !end.Equal(c.readEnd) {
		c.readEnd = end
		_ = c.nc.SetReadDeadline(end) // a closed connection fails its next read
	}
}

// write sends a message, whose time limit moves on with what is sent.
func (c *conn) write(b []byte) error {
	for end := time.Now().Add(c.s.o.FrameTimeout); len(b) > 0; {
		part := b[:min(len(b), largeFrame)]
		_ = c.nc.SetWriteDeadline(end)
		if _, err := c.nc.Write(part); err != nil {
			return err
		}
		b, end = b[len(part):], extended(end, len(part))
	}
	return nil
}

// incoming is a frame, and what it holds of the server's budget.
type incoming struct {
	frame
	held int64
}

// run serves commands until the client leaves or breaks a rule.
func (c *conn) run() {
	stop := context.AfterFunc(c.ctx, func() { _ = c.nc.Close() })
	defer stop()
	defer c.end()
	r := bufio.NewReaderSize(c.nc, 16<<10)
	w := watch{c: c, r: r, over: make(chan struct{}, 1)}
	c.readBy(time.Now().Add(firstTime))
	for {
		f, err := c.read(r)
		if f == nil {
			if err != nil && c.s.ctx.Err() == nil {
				c.s.dropped.Add(1)
				c.s.o.Logger.Debug("connection dropped", "client", c.nc.RemoteAddr(), "error", err)
			}
			_ = c.nc.Close()
			return
		}
		w.begin()
		err = c.s.o.Engine.Guard("a connection", func() error { return c.serve(f) })
		c.s.frames.Release(f.held)
		c.publish()
		if err != nil {
			c.end()
			_ = c.nc.Close()
		} else if c.stranger() { // before w.end, which may wait for the next command
			c.readBy(time.Now().Add(c.s.o.StrangerTimeout))
		}
		w.end()
		if err != nil {
			return
		}
	}
}

// stranger says that the client has not logged in, and has to for almost everything.
func (c *conn) stranger() bool { return c.who.User == "" && c.s.o.Logins.Needed() }

// watch notices that the client has left while a command runs, which ends a read. Until it
// does, the goroutine that serves the connection is the only one, for most commands are shorter.
type watch struct {
	c     *conn
	r     *bufio.Reader
	timer *time.Timer   // nil: none was needed yet
	over  chan struct{} // one signal for each time that look has run
}

// watchAfter is how long a command runs before the watch begins to look.
const watchAfter = 20 * time.Millisecond

func (w *watch) begin() {
	if w.timer == nil {
		w.timer = time.AfterFunc(watchAfter, w.look)
	} else {
		w.timer.Reset(watchAfter)
	}
}

// look waits for the first byte of the next command, or for the client to leave.
func (w *watch) look() {
	if _, err := w.r.Peek(1); err != nil {
		w.c.end()
	}
	w.over <- struct{}{}
}

// end waits until nobody else reads the connection.
func (w *watch) end() {
	if !w.timer.Stop() {
		<-w.over
	}
}

// read reads a frame. It gives none if the client has left, or if it breaks a rule, which the error says.
func (c *conn) read(r *bufio.Reader) (*incoming, error) {
	if _, err := r.Peek(1); err != nil { // who has logged in may take as long as it likes
		return nil, nil
	}
	if r.Buffered() < frameHead {
		c.readBy(time.Now().Add(c.s.o.FrameTimeout))
	}
	head, err := r.Peek(frameHead)
	if err != nil {
		return nil, stalled(err)
	}
	f := &incoming{}
	size, err := f.head(head)
	if err != nil {
		return nil, err
	}
	_, _ = r.Discard(frameHead) // they are buffered
	// Most frames come in one piece, and need no timer.
	slow := r.Buffered() < size
	if slow {
		c.readBy(time.Now().Add(c.s.o.FrameTimeout))
	}
	whole := 0 // what a packed frame unpacks to
	if f.op == opCompressed {
		var inner [packedHead]byte
		if size < packedHead {
			return nil, errFrame
		}
		if _, err := io.ReadFull(r, inner[:]); err != nil {
			return nil, stalled(err)
		}
		if whole, err = f.packed(inner[:]); err != nil {
			return nil, err
		}
		size -= packedHead
	}
	if size+whole > largeFrame {
		if c.stranger() {
			return nil, errors.New("a large command from a client that has not logged in")
		}
		f.held = int64(size + whole)
		if !c.s.frames.Wait(c.ctx, f.held) {
			return nil, nil
		}
	}
	var from io.Reader = r
	if slow {
		c.readBy(time.Now().Add(c.s.o.FrameTimeout))
		from = steady{r, c}
	}
	if err := f.read(from, size); err != nil {
		c.s.frames.Release(f.held)
		return nil, stalled(err)
	}
	c.readBy(time.Time{})
	if whole > 0 {
		if err := f.unpack(whole); err != nil {
			c.s.frames.Release(f.held)
			return nil, err
		}
	}
	return f, nil
}

// stalled is nil for a client that left in the middle of a frame.
func stalled(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return nil
}

// serve answers one frame. An error ends the connection.
func (c *conn) serve(f *incoming) error {
	m, err := parse(&f.frame)
	if no := c.s.o.Admit(c.nc); no != nil && err == nil {
		err = refuse(codeUnauthorized, "%v", no)
	}
	if m == nil {
		c.s.dropped.Add(1)
		c.s.o.Logger.Debug("connection dropped", "client", c.nc.RemoteAddr(), "error", err)
		return err
	}
	c.follows, c.packer, c.streamed = m.follow, f.packer, nil
	for {
		more, err := c.answer(m, err, len(f.content))
		if err != nil || !more {
			return err
		}
	}
}

// unpacked are commands whose answers are never packed: they have secrets, whose length would show,
// or come before a client and a server have agreed on a compressor.
var unpacked = map[string]bool{"hello": true, "isMaster": true, "ismaster": true, "saslStart": true, "saslContinue": true}

// answer runs a command and sends what it says. more: the client reads another answer.
func (c *conn) answer(m *message, bad error, size int) (more bool, err error) {
	c.s.inFlight.Add(1)
	defer c.s.inFlight.Add(-1)
	c.busy.Store(true)
	defer c.busy.Store(false)
	start := time.Now()
	id := c.s.ids.Add(1)
	ctx, share := c.s.o.Engine.WithShare(c.ctx)
	defer share.Release()
	r := &reply{b: c.out.b[:0], open: c.out.open[:0], pool: c.s.o.Engine.Memory.Batches}
	defer r.release()
	if m.old {
		r.b = appendHead(r.b, id, m.id, opReply)
		r.b = append(r.b, 8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0) // flags, no cursor, from 0, one document
	} else {
		r.b = appendHead(r.b, id, m.id, opMsg)
		r.b = append(r.b, 0, 0, 0, 0, 0) // flags, and a section of kind 0
	}
	all := r.mark()
	r.begin()
	name, code, more := "unknown", int32(0), false
	if bad == nil {
		name, more, bad = c.s.run(ctx, c, m, r)
	}
	if errors.Is(bad, errCloses) {
		return false, bad
	}
	if bad != nil {
		e := wordOf(bad)
		code = e.Code
		e.write(r)
	} else {
		r.double("ok", 1)
	}
	if r.end(); len(r.b) > maxFrameBytes {
		e := refuse(codeTooLarge, "the answer has %d bytes, and drivers read %d at most", len(r.b), maxFrameBytes)
		code, more = e.Code, false
		r.undo(all)
		r.begin()
		e.write(r)
		r.end()
	}
	setLength(r.b)
	c.s.counters.count(name, m, size, len(r.b))
	if c.s.o.Observe != nil {
		c.s.o.Observe(Observation{Command: name, Code: code, Took: time.Since(start), BytesIn: size, BytesOut: len(r.b)})
	}
	if cap(r.b) <= keepAnswer {
		c.out = *r
	}
	if m.silent {
		return false, nil
	}
	if more {
		r.b[frameHead] |= flagMore
		m.id = id // each further answer is one to the answer before
	}
	out := r.b
	if !unpacked[name] {
		out = pack(r.b, c.packer)
	}
	return more, c.write(out)
}
