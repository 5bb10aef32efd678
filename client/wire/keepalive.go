package wire

import (
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// ErrPeerSilent is returned when a server with pending requests has sent nothing for too long.
var ErrPeerSilent = errors.New("wire: no sign of life from the server")

// armLocked starts keepAlive, which runs as long as requests are in flight.
func (c *Conn) armLocked() {
	c.seen, c.written, c.pinged = c.in.received.Load(), c.out.written.Load(), false
	c.bg.Add(1)
	c.timer = time.AfterFunc(c.o.KeepAlive, c.keepAlive)
}

// keepAlive checks whether any bytes have arrived since its last run. Progress in sending a large request counts too:
// the server cannot respond before it has the whole request, and a ping would queue after it.
func (c *Conn) keepAlive() {
	c.mu.Lock()
	if c.err != nil || c.inUse == 0 {
		c.timer = nil
		c.mu.Unlock()
		c.bg.Done()
		return
	}
	received, written := c.in.received.Load(), c.out.written.Load()
	sending := written != c.written && c.out.backlog.Load() > 0
	silent := received == c.seen && !sending
	if silent && c.pinged {
		c.timer = nil
		c.mu.Unlock()
		c.fail(ErrPeerSilent)
		c.bg.Done()
		return
	}
	c.seen, c.written, c.pinged = received, written, silent
	c.timer.Reset(c.o.KeepAlive)
	c.mu.Unlock()
	if silent {
		_, _ = c.out.send(&Frame{Kind: api.KindPing, Request: pingID}) // a failure is seen by the reader
	}
}
