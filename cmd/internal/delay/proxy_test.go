package delay

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"time"
)

// echo returns a proxy in front of an echo server, and a connection through it.
func echo(t *testing.T, up, down time.Duration) (*Proxy, net.Conn) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	go func() {
		if c, err := server.Accept(); err == nil {
			defer c.Close()
			_, _ = io.Copy(c, c)
		}
	}()
	p, err := Listen("127.0.0.1:0", server.Addr().String(), up, down)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	c, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return p, c
}

func roundTrip(t *testing.T, c net.Conn, sent []byte) {
	t.Helper()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	go c.Write(sent)
	got := make([]byte, len(sent))
	if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, sent) {
		t.Fatalf("the data did not return intact: %v", err)
	}
}

func TestDelayKeepsOrderAndThroughput(t *testing.T) {
	_, c := echo(t, 20*time.Millisecond, 60*time.Millisecond)
	data := make([]byte, 24<<20) // one chunk per delay would exceed the deadline
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	roundTrip(t, c, data)
	began := time.Now()
	roundTrip(t, c, []byte("x"))
	if took := time.Since(began); took < 80*time.Millisecond {
		t.Errorf("a round trip took only %v", took)
	}
}

func TestCutAndHeal(t *testing.T) {
	p, c := echo(t, 0, 0)
	roundTrip(t, c, []byte("a"))
	p.Cut()
	_, _ = c.Write([]byte("b"))
	_ = c.SetDeadline(time.Now().Add(50 * time.Millisecond))
	got := make([]byte, 1)
	if _, err := c.Read(got); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("a read during the partition: %q, %v", got, err)
	}
	p.Heal()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := c.Read(got); err != nil || got[0] != 'b' {
		t.Fatalf("a read after the partition: %q, %v", got, err)
	}
	p.Cut()
	p.Close()
	if _, err := c.Read(got); err != io.EOF {
		t.Errorf("a read after Close: %v", err)
	}
}
