package chaos

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

var (
	fanOutFilters = flag.Int("filters", 1000, "distinct filters of BenchmarkLiveFanOut, each with five subscribers")
	fanOutPhase   = flag.Duration("phase", 8*time.Second, "how long BenchmarkLiveFanOut measures each figure")
)

const (
	subscribersPerFilter = 5
	documentsPerFilter   = 5
)

// fanOut writes documents that each match one filter, and follows them.
type fanOut struct {
	writers
	t  testing.TB
	c  *Cluster
	db *client.DB

	following sync.WaitGroup
	mu        sync.Mutex
	delays    []time.Duration // guarded by mu; from sending a write to a subscriber's patch
}

// BenchmarkLiveFanOut prints what live queries cost on three nodes.
func BenchmarkLiveFanOut(b *testing.B) {
	c := start(b, Options{})
	f := &fanOut{t: b, c: c, db: dial(b, c)}
	f.docs, f.n, f.pad = f.db.Collection("messages"), *fanOutFilters*documentsPerFilter, randomText(200)
	ctx := within(b, time.Hour)
	if _, err := f.docs.CreateIndex(ctx, client.Index{Fields: []string{"room"}}); err != nil {
		b.Fatal(err)
	}
	f.unthrottled(ctx) // warms up, and creates the documents
	alone := f.unthrottled(ctx)

	subscribers := *fanOutFilters * subscribersPerFilter
	following, stop := context.WithCancel(ctx)
	defer f.following.Wait()
	defer stop()
	before := f.memory(ctx)
	f.subscribe(following, subscribers, 1, func(i int) int { return i % *fanOutFilters })
	b.Logf("%d subscribers, each with its own connection: %.1f KiB of the servers' heap and stacks each", subscribers, (f.memory(ctx)-before)/float64(subscribers)/1024)

	few := f.paced(ctx)
	loaded := f.unthrottled(ctx)

	const perSet = 500
	idle := 9 * subscribers / perSet
	f.subscribe(following, idle, perSet, func(i int) int { return *fanOutFilters + i })
	b.Logf("with %d more subscriptions that match no write:", idle*perSet)
	many := f.paced(ctx)
	b.Logf("CPU per write with ten times as many subscriptions: a ratio of %.2f", many.perWrite()/few.perWrite())

	stop()
	f.following.Wait()
	again := f.unthrottled(ctx)
	rate := func(s span) float64 { return float64(s.writes) / s.took.Seconds() }
	b.Logf("unthrottled writers keep %.2f of the rate that they had before and after the subscribers", 2*rate(loaded)/(rate(alone)+rate(again)))
}

func (f *fanOut) put(ctx context.Context, i int) {
	_, err := f.docs.Put(ctx, documentID(i), client.D{"room": i % *fanOutFilters, "sent": time.Now().UnixNano(), "pad": f.pad})
	if err != nil {
		f.t.Error(err)
	}
	f.done.Add(1)
}

// subscribe opens sets, and returns when all have their first results.
func (f *fanOut) subscribe(ctx context.Context, sets, queries int, room func(i int) int) {
	opening := make(chan struct{}, 32)
	for i := range sets {
		opening <- struct{}{}
		f.following.Go(func() {
			set := f.db.Live()
			defer set.Close()
			for k := range queries {
				set.Find(f.docs.Name(), client.D{"room": room(i*queries + k)})
			}
			err := f.receive(ctx, set)
			<-opening
			for err == nil {
				err = f.receive(ctx, set)
			}
			if ctx.Err() == nil {
				f.t.Error(err)
			}
		})
	}
	for range cap(opening) {
		opening <- struct{}{}
	}
}

func (f *fanOut) receive(ctx context.Context, set *client.LiveSet) error {
	changed, err := set.Next(ctx)
	for _, q := range changed {
		if err = errors.Join(err, q.Err()); q.Reset() {
			continue
		}
		for _, p := range q.Patches() {
			field, _ := doc.Field(p.Document.Body(), "sent")
			sent, _ := field.Int()
			f.mu.Lock()
			f.delays = append(f.delays, time.Since(time.Unix(0, sent)))
			f.mu.Unlock()
		}
	}
	return err
}

func (f *fanOut) measure(do func()) span {
	s, err := f.during(f.c, func() error {
		do()
		return f.c.Died()
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return s
}

func (f *fanOut) unthrottled(ctx context.Context) span {
	s := f.measure(func() {
		var writing sync.WaitGroup
		for range 64 {
			writing.Go(func() {
				for began := time.Now(); time.Since(began) < *fanOutPhase && !f.t.Failed(); {
					f.put(ctx, rand.IntN(f.n))
				}
			})
		}
		writing.Wait()
	})
	f.t.Logf("unthrottled: %s; %d patches", s, len(f.takeDelays()))
	return s
}

// paced sends 500 writes a second, however long they take, and prints the delays.
func (f *fanOut) paced(ctx context.Context) span {
	const gap = time.Second / 500
	pause(ctx, 4*time.Second) // the previous phase's deliveries end
	f.takeDelays()
	s := f.measure(func() {
		var writing sync.WaitGroup
		began := time.Now()
		for i := range int(*fanOutPhase / gap) {
			pause(ctx, time.Until(began.Add(time.Duration(i)*gap)))
			writing.Go(func() { f.put(ctx, i%f.n) })
		}
		writing.Wait()
	})
	pause(ctx, time.Second)
	delays := f.takeDelays()
	if len(delays) == 0 {
		f.t.Fatal("no patch has arrived")
	}
	slices.Sort(delays)
	f.t.Logf("%s; %d patches, from sending the write to the subscriber: p50 %s, p99 %s, at most %s", s, len(delays),
		delays[len(delays)/2].Round(time.Millisecond), delays[len(delays)*99/100].Round(time.Millisecond), delays[len(delays)-1].Round(time.Millisecond))
	return s
}

func (f *fanOut) takeDelays() (delays []time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delays, f.delays = f.delays, nil
	return delays
}

// memory returns the bytes of all nodes' live objects and goroutine stacks.
func (f *fanOut) memory(ctx context.Context) (bytes float64) {
	for _, n := range f.c.Nodes {
		s, err := n.Sample(ctx)
		page, errPage := n.fetch(ctx, "/metrics")
		stacks, ok := metric(page, "go_memstats_stack_inuse_bytes")
		if err != nil || errPage != nil || !ok {
			f.t.Fatal(n.ID, err, errPage, ok)
		}
		bytes += float64(s.HeapBytes) + stacks
	}
	return bytes
}
