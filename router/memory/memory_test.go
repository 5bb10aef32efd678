package memory

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

func TestPool(t *testing.T) {
	m := NewPool(100)
	if !m.Try(60) || m.Try(50) || !m.Try(40) {
		t.Fatal("what is taken is not counted")
	}
	turns := make(chan int, 3)
	var wg sync.WaitGroup
	waiting := func(n int) {
		t.Helper()
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
			m.mu.Lock()
			have := len(m.waiters)
			m.mu.Unlock()
			if have == n {
				return
			}
		}
		t.Fatalf("%d requests never waited", n)
	}
	impatient, cancel := context.WithCancel(context.Background())
	for i, ctx := range []context.Context{context.Background(), impatient, context.Background()} {
		wg.Add(1)
		go func() {
			defer wg.Done()
			if m.Wait(ctx, 50) {
				turns <- i
			}
		}()
		waiting(i + 1)
	}
	if m.Release(40); m.Try(1) {
		t.Error("40 of 50 are there, and somebody came first")
	}
	m.Release(20)
	if got := <-turns; got != 0 {
		t.Errorf("%d came before the first", got)
	}
	waiting(2)
	cancel()
	waiting(1)
	m.Release(40)
	if got := <-turns; got != 2 {
		t.Errorf("%d's turn came after it had gone", got)
	}
	wg.Wait()
	m.Release(100)
	if m.free != 100 {
		t.Errorf("%d bytes of 100 are free in the end", m.free)
	}
}

// However requests share, wait, give up and leave out, the pool is never
// overdrawn, nobody waits for ever, and in the end all of it is free.
func TestResponses(t *testing.T) {
	const total = 1000
	m := NewPool(total)
	var wg sync.WaitGroup
	for n := range 32 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			rnd := rand.New(rand.NewPCG(1, uint64(n)))
			for range 200 {
				s := &Response{Pool: m, Max: 300}
				ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rnd.IntN(3))*time.Second)
				var parts sync.WaitGroup
				for range 1 + rnd.IntN(3) {
					size, reserve := int64(1+rnd.IntN(90)), rnd.IntN(2) == 0
					parts.Add(1)
					go func() {
						defer parts.Done()
						if !s.Begin(ctx, 100) {
							return
						}
						for range 5 {
							if !reserve {
								s.Use(size)
							} else if got := s.Reserve(size, size/2+1); got > 0 {
								s.Unreserve(got / 2)
							}
						}
					}()
				}
				parts.Wait()
				cancel()
				s.mu.Lock()
				if s.used > s.held || s.used > s.Max || s.open != 0 {
					t.Errorf("%d used of %d, %d held, %d reservations open", s.used, s.Max, s.held, s.open)
				}
				s.mu.Unlock()
				m.mu.Lock()
				if m.free < 0 || m.free > total {
					t.Errorf("%d of %d are free", m.free, total)
				}
				m.mu.Unlock()
				s.Release()
			}
		}()
	}
	wg.Wait()
	if m.free != total || len(m.waiters) != 0 {
		t.Errorf("%d of %d are free in the end, %d wait", m.free, total, len(m.waiters))
	}
}

func TestGrant(t *testing.T) {
	p := NewPool(100)
	for i, want := range []int64{60, 40, 10, 10} {
		if got := p.Grant(60, 10); got != want {
			t.Errorf("grant %d has %d bytes, want %d", i, got, want)
		}
	}
	if used, _ := p.Usage(); used != 120 {
		t.Errorf("%d bytes are charged", used)
	}
}

func TestAccount(t *testing.T) {
	p := NewPool(256 << 20)
	large, small := &Account{Pool: p}, &Account{Pool: p}
	for i, step := range []struct {
		of    *Account
		bytes int64
		want  error
	}{
		{large, MaxQuery, nil}, {large, 1, ErrQueryLimit},
		{small, 2 * ownBytes, nil}, {small, 1, ErrNodeLimit},
		{large, -MaxQuery, nil}, {small, 1, nil}, {small, -2*ownBytes - 1, nil},
	} {
		if _, err := step.of.Grow(step.bytes); err != step.want {
			t.Errorf("step %d: %v, want %v", i, err, step.want)
		}
	}
	if used, _ := p.Usage(); used != 0 {
		t.Errorf("%d bytes are charged in the end", used)
	}
}
