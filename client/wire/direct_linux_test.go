package wire

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

func socketPair(t *testing.T) (near, far *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if near, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr)); err == nil {
		far, err = l.AcceptTCP()
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []net.Conn{near, far} {
		_ = c.SetDeadline(time.Now().Add(30 * time.Second))
		t.Cleanup(func() { _ = c.Close() })
	}
	return near, far
}

// Confirmations need no writer until the peer stops reading. Their sender does not wait then, and they stay in order.
func TestDirectWritesNeverBlock(t *testing.T) {
	const frames = 20_000
	near, far := socketPair(t)
	if !canWriteDirectly(tls.Client(near, nil)) {
		t.Error("an idle TLS connection has no room")
	}
	o := newOutbox(near, 0, func(error) {})
	for n := range uint64(frames) {
		if _, err := o.send(&Frame{Kind: api.KindConfirm, Request: n, Body: make([]byte, 900)}); err != nil {
			t.Fatal(err)
		}
	}
	if o.written.Load() == 0 {
		t.Error("no frame was written directly")
	}
	go o.run()
	defer o.fail(net.ErrClosed)
	in := frameReader{src: far, max: 1 << 20}
	for n := range uint64(frames) {
		var f Frame
		if err := in.next(&f); err != nil || f.Request != n {
			t.Fatalf("frame %d has the number %d: %v", n, f.Request, err)
		}
	}
}

func TestWriterReportsFailedDirectWrite(t *testing.T) {
	near, _ := socketPair(t)
	failed := make(chan error, 1)
	o := newOutbox(near, 0, func(err error) { failed <- err })
	_ = near.CloseWrite()
	if _, err := o.send(&Frame{Kind: api.KindConfirm}); err != nil || len(failed) > 0 {
		t.Fatalf("the sender has handled the failure: %v", err)
	}
	go o.run()
	select {
	case <-failed:
	case <-time.After(30 * time.Second):
		t.Fatal("the failure is not reported")
	}
}
