package wire

import (
	"net"

	"github.com/impossibledb/idb/client/api"
)

// directBytes bounds a direct write, and what the socket may hold before it. Together they are below the smallest
// send buffer, so the write does not block.
const directBytes = 1 << 10

// isUrgent reports whether a frame gains nothing by waiting for others. Every strict read waits for a leadership
// confirmation, and a connection carries one at a time. Reads in one round belong to large clusters, whose many
// connections carry few requests each. Raft's messages do gain: they share writes and fsyncs.
func (f *outgoing) isUrgent() bool {
	return (f.Kind == api.KindConfirm || f.Kind == api.KindValidatedRead) && f.Flags&FlagError == 0
}

// writeDirectly writes in the sender's goroutine, which saves waking a thread. The caller has set busy. The writer
// takes over frames that are queued meanwhile, and a failure, whose callbacks may need the sender's locks.
func (o *outbox) writeDirectly(buf []byte) {
	err := o.write(buf)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.broken = err
	o.recycleLocked(buf)
	if err == nil && len(o.queued) == 0 {
		o.setIdleLocked()
		return
	}
	o.wake <- struct{}{} // never blocks: no other goroutine signals while busy is set
}

// canWriteDirectly reports whether a connection is known to accept directBytes without blocking.
func canWriteDirectly(nc net.Conn) bool {
	switch c := nc.(type) {
	case *net.TCPConn:
		bytes, known := unacknowledged(c)
		return known && bytes <= directBytes
	case interface{ NetConn() net.Conn }: // TLS
		return canWriteDirectly(c.NetConn())
	}
	return false
}
