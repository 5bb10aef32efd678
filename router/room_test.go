package router

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

func TestRoom(t *testing.T) {
	m := NewRoom(100)
	if !m.try(60) || m.try(50) || !m.try(40) {
		t.Fatal("what is taken is not counted")
	}
	turns := make(chan int, 3)
	var wg sync.WaitGroup
	waiting := func(n int) {
		t.Helper()
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
			m.Mu.Lock()
			have := len(m.Waiting)
			m.Mu.Unlock()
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
			if m.take(ctx, 50) {
				turns <- i
			}
		}()
		waiting(i + 1)
	}
	if m.give(40); m.try(1) {
		t.Error("40 of 50 are there, and somebody came first")
	}
	m.give(20)
	if got := <-turns; got != 0 {
		t.Errorf("%d came before the first", got)
	}
	waiting(2)
	cancel()
	waiting(1)
	m.give(40)
	if got := <-turns; got != 2 {
		t.Errorf("%d's turn came after it had gone", got)
	}
	wg.Wait()
	m.give(100)
	if m.Free != 100 {
		t.Errorf("%d bytes of 100 are free in the end", m.Free)
	}
}

// However requests share, wait, give up and leave out, the room is never
// overdrawn, nobody waits for ever, and in the end all of it is free.
func TestShares(t *testing.T) {
	const total = 1000
	m := NewRoom(total)
	var wg sync.WaitGroup
	for n := range 32 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			rnd := rand.New(rand.NewPCG(1, uint64(n)))
			for range 200 {
				s := &Share{Room: m, Most: 300}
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
				if s.used > s.held || s.used > s.Most || s.open != 0 {
					t.Errorf("%d used of %d, %d held, %d reservations open", s.used, s.Most, s.held, s.open)
				}
				s.mu.Unlock()
				m.Mu.Lock()
				if m.Free < 0 || m.Free > total {
					t.Errorf("%d of %d are free", m.Free, total)
				}
				m.Mu.Unlock()
				s.Release()
			}
		}()
	}
	wg.Wait()
	if m.Free != total || len(m.Waiting) != 0 {
		t.Errorf("%d of %d are free in the end, %d wait", m.Free, total, len(m.Waiting))
	}
}
