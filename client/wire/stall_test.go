package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
)

// Peers that stand still, in virtual time and with the real timeouts: none of
// these tests takes longer than its computing.

// bubble runs a server over in-memory connections.
func bubble(t *testing.T, o ServerOptions, test func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{}))) {
	synctest.Test(t, func(t *testing.T) {
		o.Hello = func(*ConnInfo, *api.Hello) (api.HelloReply, *api.Error) { return api.HelloReply{}, nil }
		s := NewServer(o)
		defer s.Close()
		test(t, s, func() (net.Conn, <-chan struct{}) {
			near, far := net.Pipe()
			ended := make(chan struct{})
			go func() {
				_ = s.ServeConn(far)
				close(ended)
			}()
			return near, ended
		})
	})
}

func greet(t *testing.T, nc net.Conn) {
	t.Helper()
	writeFrame(t, nc, helloFrame())
	if f, err := ReadFrame(nc, api.MaxFrameBytes); err != nil || f.Flags != FlagResponse {
		t.Fatalf("hello: %+v, %v", f, err)
	}
}

// within fails the test unless the connection ends between least and most.
func within(t *testing.T, ended <-chan struct{}, least, most time.Duration) {
	t.Helper()
	began := time.Now()
	select {
	case <-ended:
		if took := time.Since(began); took < least {
			t.Errorf("dropped after %v already, %v are granted", took, least)
		}
	case <-time.After(most):
		t.Errorf("still there after %v", most)
	}
}

func TestSilentStrangerIsDropped(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, ended := connect()
		defer nc.Close()
		within(t, ended, 5*time.Second, 7*time.Second)
	})
}

// TestStrangersMayDoLittle: who has to log in is dropped if that does not come, and sends no large frames
// before.
func TestStrangersMayDoLittle(t *testing.T) {
	var known atomic.Bool
	o := ServerOptions{Handler: echo, Stranger: func(*ConnInfo) bool { return !known.Load() }}
	bubble(t, o, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		idle, ended := connect()
		defer idle.Close()
		greet(t, idle)
		within(t, ended, 30*time.Second, 32*time.Second)

		large := Frame{Kind: api.KindWrite, Request: 2, Body: make([]byte, 40<<10)}
		for _, in := range []bool{false, true} {
			known.Store(in)
			nc, ended := connect()
			greet(t, nc)
			sent := AppendFrame(nil, &large)
			go func() { _, _ = nc.Write(sent) }() // fails where nobody reads all of it
			f, err := ReadFrame(nc, api.MaxFrameBytes)
			if refused := f.Flags&FlagError != 0; err != nil || refused == in {
				t.Errorf("logged in: %t; a large frame gets flags %x, %v", in, f.Flags, err)
			}
			_ = nc.Close()
			<-ended
		}
	})
}

func TestSlowHelloIsDropped(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, ended := connect()
		defer nc.Close()
		hello := helloFrame()
		go dribble(nc, ended, AppendFrame(nil, &hello), time.Second)
		within(t, ended, 5*time.Second, 7*time.Second)
	})
}

// dribble writes a byte at a time until the connection ends.
func dribble(nc net.Conn, ended <-chan struct{}, b []byte, pause time.Duration) {
	ticks := time.NewTicker(pause)
	defer ticks.Stop()
	for i := range b {
		if _, err := nc.Write(b[i : i+1]); err != nil {
			return
		}
		select {
		case <-ticks.C:
		case <-ended:
			return
		}
	}
}

func TestHalfAFrameIsDropped(t *testing.T) {
	for name, cut := range map[string]int{"in the length": 2, "in the head": 12, "before the body": FrameOverhead, "in the body": FrameOverhead + 3} {
		t.Run(name, func(t *testing.T) {
			bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
				nc, ended := connect()
				defer nc.Close()
				greet(t, nc)
				if _, err := nc.Write(AppendFrame(nil, &Frame{Kind: api.KindGet, Request: 2, Body: make([]byte, 100)})[:cut]); err != nil {
					t.Fatal(err)
				}
				within(t, ended, 10*time.Second, 14*time.Second)
			})
		})
	}
}

func TestDribbledFrameIsDropped(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, ended := connect()
		defer nc.Close()
		greet(t, nc)
		go dribble(nc, ended, AppendFrame(nil, &Frame{Kind: api.KindGet, Request: 2, Body: make([]byte, 10_000)}), 2*time.Second)
		within(t, ended, 60*time.Second, 64*time.Second)
	})
}

// Slow is not still: a frame a second, each in two pieces, goes on for ever.
func TestSlowPeerIsServed(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, _ := connect()
		defer nc.Close()
		greet(t, nc)
		for i := range 200 {
			f := AppendFrame(nil, &Frame{Kind: api.KindGet, Request: uint64(i + 2), Body: []byte("slow")})
			for _, piece := range [][]byte{f[:i%len(f)], f[i%len(f):]} {
				if _, err := nc.Write(piece); err != nil {
					t.Fatalf("frame %d: %v", i, err)
				}
				<-time.After(4 * time.Second)
			}
			if got, err := ReadFrame(nc, api.MaxFrameBytes); err != nil || string(got.Body) != "slow" {
				t.Fatalf("frame %d: %v", i, err)
			}
		}
		if s.Stats().Dropped != 0 {
			t.Error("dropped")
		}
	})
}

func TestIdlePeerIsKept(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, _ := connect()
		c := NewConn(nc, ConnOptions{})
		defer c.Close()
		if _, err := c.Handshake(context.Background(), api.Hello{}); err != nil {
			t.Fatal(err)
		}
		<-time.After(24 * time.Hour)
		if body, err := c.Call(context.Background(), api.KindGet, []byte("still here")); err != nil || string(body) != "still here" {
			t.Errorf("%q, %v", body, err)
		}
	})
}

func TestPeerThatNeverReadsIsDropped(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo, MaxConnBytes: 2 << 20}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, ended := connect()
		defer nc.Close()
		greet(t, nc)
		go func() { // asks and asks
			for i := uint64(2); ; i++ {
				if _, err := nc.Write(AppendFrame(nil, &Frame{Kind: api.KindGet, Request: i, Body: make([]byte, 100_000)})); err != nil {
					return
				}
			}
		}()
		synctest.Wait()
		// The server has stopped reading: what it holds for this peer is bounded.
		if st := s.Stats(); st.AnswerBytes < 512<<10 || st.AnswerBytes > 5<<20 || st.RequestBytes > 3<<20 {
			t.Errorf("held for a peer that does not read: %+v", st)
		}
		within(t, ended, 10*time.Second, 14*time.Second)
		if st := s.Stats(); st.AnswerBytes != 0 || st.RequestBytes != 0 || st.InFlight != 0 || st.Dropped != 1 {
			t.Errorf("left behind: %+v", st)
		}
	})
}

func TestSlowReaders(t *testing.T) {
	for _, tc := range []struct {
		name        string
		pace        int // bytes a second, of 8 MiB
		least, most time.Duration
	}{
		{"drop by drop", 10 << 10, 10 * time.Second, 14 * time.Second},
		{"too slow in all", 50 << 10, 60 * time.Second, 64 * time.Second},
		{"slow", 200 << 10, 0, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble(t, ServerOptions{Handler: echo}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
				nc, ended := connect()
				defer nc.Close()
				greet(t, nc)
				writeFrame(t, nc, Frame{Kind: api.KindGet, Request: 2, Body: make([]byte, 8<<20)})
				read := make(chan int64, 1)
				go func() {
					n := int64(0)
					for n < (FrameOverhead + 8<<20) {
						got, err := io.CopyN(io.Discard, nc, min(int64(tc.pace), (FrameOverhead+8<<20)-n))
						n += got
						if err != nil {
							break
						}
						<-time.After(time.Second)
					}
					read <- n
				}()
				if tc.most == 0 {
					if n := <-read; n < (FrameOverhead+8<<20) || s.Stats().Dropped != 0 {
						t.Errorf("dropped after %d bytes", n)
					}
					return
				}
				within(t, ended, tc.least, tc.most)
				<-read
			})
		})
	}
}

// When too much waits for slow clients in all, they are dropped sooner.
func TestMemoryShortensPatience(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo, MaxAnswerBytes: 1 << 20}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, ended := connect()
		defer nc.Close()
		greet(t, nc)
		writeFrame(t, nc, Frame{Kind: api.KindGet, Request: 2, Body: make([]byte, 2<<20)})
		within(t, ended, time.Second, 5*time.Second)
	})
}

// Each of many connections asks for one large response. Their buffers together stay bounded: the rest of the
// responses wait if they are small enough, and are refused otherwise.
func TestBuffersOfAllConnectionsAreBounded(t *testing.T) {
	const clients, limit = 40, 1 << 20
	for _, tc := range []struct{ size, refused int }{{512 << 10, 0}, {2 << 20, clients - 2}} {
		shared := make([]byte, tc.size)
		var buffered atomic.Int64
		handler := HandlerFunc(func(_ context.Context, _ *Request, resp *Responder) {
			if resp.Reply(shared) == nil {
				buffered.Add(int64(tc.size))
			}
		})
		bubble(t, ServerOptions{Handler: handler, MaxAnswerBytes: limit}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
			var conns []net.Conn
			for range clients {
				nc, _ := connect()
				defer nc.Close()
				greet(t, nc)
				writeFrame(t, nc, Frame{Kind: api.KindGet, Request: 2})
				synctest.Wait()
				conns = append(conns, nc)
			}
			if most := int64(4*limit + tc.size); buffered.Load() > most {
				t.Errorf("responses of %d bytes: %d bytes are in buffers, want at most %d", tc.size, buffered.Load(), most)
			}
			var readers sync.WaitGroup
			var refused atomic.Int64
			for _, nc := range conns {
				readers.Go(func() {
					f, err := ReadFrame(nc, api.MaxFrameBytes)
					var e api.Error
					if err == nil && f.Flags&FlagError != 0 && api.Decode(f.Body, &e) == nil && e.Code == api.CodeOverloaded {
						refused.Add(1)
					} else if err != nil || len(f.Body) != tc.size {
						t.Errorf("a response of %d bytes has %d: %v", tc.size, len(f.Body), err)
					}
				})
			}
			readers.Wait()
			if refused.Load() != int64(tc.refused) {
				t.Errorf("%d responses of %d bytes were refused, want %d", refused.Load(), tc.size, tc.refused)
			}
		})
	}
}

// A client that leaves without reading must not keep its part of the bound.
func TestClosedConnectionFreesItsBuffers(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo, MaxAnswerBytes: 1 << 20}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		request := Frame{Kind: api.KindGet, Request: 2, Body: make([]byte, 5<<20)}
		for _, reads := range []bool{false, true, true} {
			nc, ended := connect()
			greet(t, nc)
			writeFrame(t, nc, request)
			synctest.Wait()
			if reads {
				if f, err := ReadFrame(nc, api.MaxFrameBytes); err != nil || len(f.Body) != len(request.Body) {
					t.Errorf("the response has %d bytes: %v", len(f.Body), err)
				}
			}
			_ = nc.Close()
			<-ended
		}
	})
}

// A server that says nothing at all is given up; one that answers pings is
// waited for as long as the caller wishes.
func TestKeepAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		go func() { _, _ = io.Copy(io.Discard, far) }()
		c := NewConn(near, ConnOptions{})
		began := time.Now()
		_, err := c.Call(context.Background(), api.KindGet, nil)
		if took := time.Since(began); !errors.Is(err, ErrPeerSilent) || took > 11*time.Second {
			t.Errorf("%v after %v", err, took)
		}
		_ = c.Close()
	})
	slow := HandlerFunc(func(_ context.Context, req *Request, resp *Responder) {
		<-time.After(time.Hour)
		_ = resp.Reply(req.Body)
	})
	bubble(t, ServerOptions{Handler: slow}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, _ := connect()
		c := NewConn(nc, ConnOptions{})
		defer c.Close()
		if _, err := c.Handshake(context.Background(), api.Hello{}); err != nil {
			t.Fatal(err)
		}
		if body, err := c.Call(context.Background(), api.KindGet, []byte("late")); err != nil || string(body) != "late" {
			t.Errorf("%q, %v", body, err)
		}
	})
}

// A caller whose server does not read waits no longer than its context.
func TestServerThatNeverReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		c := NewConn(near, ConnOptions{KeepAlive: -1, MaxQueued: 1000})
		unsent := 0
		failed := make(chan error, 10)
		for range 10 {
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
			defer cancel()
			go func() {
				_, err := c.Call(ctx, api.KindWrite, make([]byte, 600))
				failed <- err
			}()
			synctest.Wait()
		}
		began := time.Now()
		for range 10 {
			var lost *api.ConnError
			err := <-failed
			if !errors.As(err, &lost) || !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
			if !lost.Sent {
				unsent++
			}
		}
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("waited %v", took)
		}
		if unsent == 0 {
			t.Error("calls that found the queue full say that they were sent")
		}
		_ = c.Close()
	})
}

// A frame that was still queued when the connection ended was not sent, and
// its caller may be told so for certain.
func TestQueuedIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		c := NewConn(near, ConnOptions{KeepAlive: -1})
		failed := [2]chan error{make(chan error, 1), make(chan error, 1)}
		for i := range failed {
			go func() {
				_, err := c.Call(context.Background(), api.KindWrite, make([]byte, 100))
				failed[i] <- err
			}()
			synctest.Wait() // the first is being written, to nobody
		}
		_ = c.Close()
		for i, want := range []api.Code{api.CodeOutcomeUnknown, api.CodeUnavailable} {
			if err := <-failed[i]; api.CodeOf(err) != want {
				t.Errorf("call %d: %v (%v), want %v", i, err, api.CodeOf(err), want)
			}
		}
	})
}

// A handler that streams to a slow client stops when its time is up.
func TestStreamEndsInTime(t *testing.T) {
	ended := make(chan error, 1)
	handler := HandlerFunc(func(ctx context.Context, _ *Request, resp *Responder) {
		for {
			if err := resp.Send(make([]byte, 100_000)); err != nil {
				ended <- err
				return
			}
		}
	})
	bubble(t, ServerOptions{Handler: handler}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
		ended = make(chan error, 1)
		nc, _ := connect()
		defer nc.Close()
		greet(t, nc)
		began := time.Now()
		writeFrame(t, nc, Frame{Kind: api.KindScan, Request: 2, Timeout: 3000})
		if err := <-ended; err != context.DeadlineExceeded || time.Since(began) != 3*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if st := s.Stats(); st.AnswerBytes > 4<<20 {
			t.Errorf("%d bytes were queued", st.AnswerBytes)
		}
	})
}

// Requests whose answers wait for room are open: they are counted, and their
// IDs are in use.
func TestWaitingAnswersAreOpen(t *testing.T) {
	bubble(t, ServerOptions{Handler: echo, MaxQueued: 1000}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, _ := connect()
		defer nc.Close()
		greet(t, nc)
		var frames []byte
		for id := uint64(2); id < 12; id++ {
			frames = AppendFrame(frames, &Frame{Kind: api.KindGet, Request: id, Body: make([]byte, 300)})
		}
		if _, err := nc.Write(frames); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		ss := s.open()[0]
		ss.mu.Lock()
		open := len(ss.open)
		ss.mu.Unlock()
		if st := s.Stats(); st.InFlight == 0 || int64(open) != st.InFlight {
			t.Errorf("%d are open, %d in service", open, st.InFlight)
		}
		for range 10 {
			if f, err := ReadFrame(nc, api.MaxFrameBytes); err != nil || len(f.Body) != 300 {
				t.Fatalf("%+v, %v", f, err)
			}
		}
	})
}

// Requests end in time also without anyone who asks, and one timer serves all.
func TestDeadlinesInOrder(t *testing.T) {
	type end struct {
		id    uint64
		after time.Duration
	}
	ends := make(chan end, 10)
	var began time.Time
	handler := HandlerFunc(func(ctx context.Context, req *Request, _ *Responder) {
		<-ctx.Done()
		ends <- end{req.ID, time.Since(began)}
	})
	bubble(t, ServerOptions{Handler: handler}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		ends = make(chan end, 10)
		nc, _ := connect()
		defer nc.Close()
		greet(t, nc)
		go func() { _, _ = io.Copy(io.Discard, nc) }()
		began = time.Now()
		for _, ms := range []uint32{3000, 1000, 2000, 500, 500} {
			writeFrame(t, nc, Frame{Kind: api.KindGet, Request: uint64(ms) + uint64(time.Since(began)/time.Millisecond) + 1, Timeout: ms})
			<-time.After(time.Millisecond)
		}
		for _, want := range []time.Duration{503, 504, 1001, 2002, 3000} {
			if got := <-ends; got.after.Milliseconds() != int64(want) {
				t.Errorf("ended after %v, want %d ms", got.after, want)
			}
		}
	})
}

// thinLine sends so many bytes a second.
type thinLine struct {
	net.Conn
	speed time.Duration
}

func (l thinLine) Write(b []byte) (int, error) {
	<-time.After(time.Duration(len(b)) * time.Second / l.speed)
	return l.Conn.Write(b)
}

// A server says nothing while a large request is on its way to it, and a ping comes behind that. The
// request arrives all the same. A server that stops in the middle of it is given up.
func TestLargeRequestOverThinLine(t *testing.T) {
	handler := HandlerFunc(func(_ context.Context, _ *Request, resp *Responder) { _ = resp.Reply(nil) })
	bubble(t, ServerOptions{Handler: handler}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		for _, size := range []int{1 << 20, 16 << 20} {
			nc, _ := connect()
			c := NewConn(thinLine{nc, time.Duration(size / 16)}, ConnOptions{KeepAlive: time.Second})
			defer c.Close()
			if _, err := c.Handshake(context.Background(), api.Hello{}); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Call(context.Background(), api.KindWrite, make([]byte, size)); err != nil {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer far.Close()
		go func() { _, _ = io.CopyN(io.Discard, far, 4<<20) }()
		c := NewConn(thinLine{near, 1 << 20}, ConnOptions{KeepAlive: time.Second})
		defer c.Close()
		began := time.Now()
		_, err := c.Call(context.Background(), api.KindWrite, make([]byte, 16<<20))
		if took := time.Since(began); !errors.Is(err, ErrPeerSilent) || took < 4*time.Second || took > 8*time.Second {
			t.Errorf("%v after %v", err, took)
		}
	})
}

// TestHeldBackIsNoSilence: a server that works long on large requests, and reads no more of them
// meanwhile, is not taken for dead.
func TestHeldBackIsNoSilence(t *testing.T) {
	slow := HandlerFunc(func(_ context.Context, r *Request, w *Responder) {
		<-time.After(30 * time.Second)
		_ = w.Reply(r.Body[:1])
	})
	bubble(t, ServerOptions{Handler: slow, MaxConnBytes: 1 << 20}, func(t *testing.T, _ *Server, connect func() (net.Conn, <-chan struct{})) {
		nc, _ := connect()
		c := NewConn(nc, ConnOptions{KeepAlive: time.Second})
		defer c.Close()
		if _, err := c.Handshake(t.Context(), api.Hello{}); err != nil {
			t.Fatal(err)
		}
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				if _, err := c.Call(t.Context(), api.KindGet, make([]byte, 900<<10)); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
	})
}

// Many connections with one large request each wait, for longer than a stalled one is kept.
func TestLargeFramesWait(t *testing.T) {
	const size, clients = 1 << 20, 20
	var serving, most atomic.Int32
	handler := HandlerFunc(func(_ context.Context, _ *Request, resp *Responder) {
		most.Store(max(most.Load(), serving.Add(1)))
		time.Sleep(30 * time.Second)
		serving.Add(-1)
		_ = resp.Reply(nil)
	})
	bubble(t, ServerOptions{Handler: handler, MaxRequestBytes: 3 * size}, func(t *testing.T, s *Server, connect func() (net.Conn, <-chan struct{})) {
		var all sync.WaitGroup
		for range clients {
			nc, _ := connect()
			greet(t, nc)
			all.Go(func() {
				defer nc.Close()
				_, _ = nc.Write(AppendFrame(nil, &Frame{Kind: api.KindWrite, Request: 1, Body: make([]byte, size)}))
				if f, err := ReadFrame(nc, api.MaxFrameBytes); err != nil || f.Flags != FlagResponse {
					t.Errorf("%+v, %v", f, err)
				}
			})
		}
		all.Wait()
		half, ended := connect()
		greet(t, half)
		_, _ = half.Write(AppendFrame(nil, &Frame{Kind: api.KindWrite, Request: 1, Body: make([]byte, size)})[:size/2])
		<-ended
		if left := s.Stats().RequestBytes; most.Load() > 4 || left != 0 {
			t.Errorf("%d requests at once; %d bytes stay counted", most.Load(), left)
		}
	})
}
