package chaos

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/impossibledb/idb/client"
)

var outage = flag.Duration("outage", 2*time.Second, "how long the destinations of sinks are down")

// gate is a listener that can drop all its connections, and then closes new ones at once.
type gate struct {
	net.Listener
	mu    sync.Mutex
	down  bool
	conns []net.Conn

	muted, lost atomic.Bool // responses are discarded; one was
}

type gateConn struct {
	net.Conn
	gate *gate
}

func (c gateConn) Write(b []byte) (int, error) {
	if c.gate.muted.Load() {
		c.gate.lost.Store(true)
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func newGate(t *testing.T) *gate {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return &gate{Listener: l}
}

func (g *gate) Accept() (net.Conn, error) {
	for {
		conn, err := g.Listener.Accept()
		if err != nil {
			return nil, err
		}
		g.mu.Lock()
		down := g.down
		g.conns = append(g.conns, conn)
		g.mu.Unlock()
		if !down {
			return gateConn{conn, g}, nil
		}
		conn.Close()
	}
}

func (g *gate) set(down bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, conn := range g.conns {
		conn.Close()
	}
	g.down, g.conns = down, nil
	g.muted.Store(false)
}

// arrivals checks the events of one destination as they come.
type arrivals struct {
	t    *testing.T
	name string

	mu         sync.Mutex
	ids        map[string][]string // of each document's versions
	duplicates int
}

func (a *arrivals) add(event []byte) {
	var e struct {
		ID, Subject string
		Data        struct {
			Document struct {
				Version int `json:"_version"`
			}
		}
	}
	if json.Unmarshal(event, &e) != nil {
		return // its connection was dropped
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	switch ids, version := a.ids[e.Subject], e.Data.Document.Version; {
	case version == len(ids)+1:
		a.ids[e.Subject] = append(ids, e.ID)
	case version > len(ids):
		a.t.Errorf("%s: version %d of %s follows version %d", a.name, version, e.Subject, len(ids))
	case ids[version-1] != e.ID:
		a.t.Errorf("%s: version %d of %s came as %s and as %s", a.name, version, e.Subject, ids[version-1], e.ID)
	default:
		a.duplicates++
	}
}

func (a *arrivals) count() (n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, ids := range a.ids {
		n += len(ids)
	}
	return n
}

// TestSinksOutlastOutage takes a webhook receiver and a Kafka broker down during writes, and meanwhile kills
// the node that runs their sinks. It stays dead.
func TestSinksOutlastOutage(t *testing.T) {
	c := start(t, Options{Shards: 2})
	db, ctx := dial(t, c), within(t, *outage+3*time.Minute)
	await := func(what string, ok func() bool) {
		t.Helper()
		for ; !ok(); pause(ctx, 50*time.Millisecond) {
			if ctx.Err() != nil {
				list, err := db.Consumers(t.Context())
				t.Fatalf("timed out waiting for %s: %+v, %v", what, list, err)
			}
		}
	}
	hook := &arrivals{t: t, name: "webhook", ids: map[string][]string{}}
	topic := &arrivals{t: t, name: "Kafka", ids: map[string][]string{}}
	hookGate, kafkaGate := newGate(t), newGate(t)
	receiver := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var event json.RawMessage
		if json.NewDecoder(r.Body).Decode(&event) == nil {
			hook.add(event)
		}
	})}
	go receiver.Serve(hookGate)
	defer receiver.Close()
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(4, "orders"), kfake.ListenFn(func(string, string) (net.Listener, error) { return kafkaGate, nil }))
	if err != nil {
		t.Fatal(err)
	}
	defer broker.Close()

	if _, err := db.CreateCollection(ctx, "orders", client.CollectionOptions{RetentionSeconds: 5}); err != nil { // only leases retain more
		t.Fatal(err)
	}
	for name, sink := range map[string]client.SinkSpec{
		"hook":  {Destination: "http://" + hookGate.Addr().String(), Secret: "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"},
		"topic": {Destination: "kafka://" + kafkaGate.Addr().String() + "/orders"},
	} {
		await("cluster level 4", func() bool {
			return db.CreateConsumer(ctx, client.Consumer{Name: name, Collection: "orders", Sink: &sink}) == nil
		})
	}
	writing, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	written := 0
	writer.Go(func() {
		for ; writing.Err() == nil; pause(writing, 10*time.Millisecond) {
			if _, err := db.Collection("orders").Put(ctx, fmt.Sprint("o", written%20), client.D{"n": written}); err != nil {
				t.Error(err)
				return
			}
			written++
		}
	})
	sinks := func(ok func(client.ConsumerInfo) bool) func() bool {
		return func() bool {
			list, err := db.Consumers(ctx)
			return err == nil && ok(list[0]) && ok(list[1])
		}
	}
	await("the first deliveries", sinks(func(i client.ConsumerInfo) bool { return i.Delivered >= 40 }))

	// Each destination processes events whose acknowledgement is lost, so they have to be repeated.
	hookGate.muted.Store(true)
	kafkaGate.muted.Store(true)
	await("lost responses", func() bool { return hookGate.lost.Load() && kafkaGate.lost.Load() })
	hookGate.set(true)
	kafkaGate.set(true)
	end := time.Now().Add(*outage)
	pause(ctx, *outage/2)
	await("the node that runs the sinks", func() bool {
		jobs, _, _ := db.Jobs(ctx)
		i := slices.IndexFunc(jobs, func(j client.JobInfo) bool { return j.ID == "sink-hook" && len(j.Tasks) == 1 })
		if i >= 0 {
			c.Nodes[slices.IndexFunc(c.Nodes, func(n *Node) bool { return n.ID == jobs[i].Tasks[0].Node })].Kill()
		}
		return i >= 0
	})
	await("both sinks to report the outage", sinks(func(i client.ConsumerInfo) bool { return i.State == "retrying" && i.Pending > 0 }))
	pause(ctx, time.Until(end))
	hookGate.set(false)
	kafkaGate.set(false)
	await("the recovery", sinks(func(i client.ConsumerInfo) bool { return i.State == "active" }))
	stop()
	writer.Wait()
	await("the last commits", sinks(func(i client.ConsumerInfo) bool {
		return i.Delivered == uint64(written) && i.Pending+i.DeadLetters == 0
	}))

	reader, err := kgo.NewClient(kgo.SeedBrokers(kafkaGate.Addr().String()), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	for topic.count() < written && ctx.Err() == nil && !t.Failed() {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { topic.add(r.Value) })
	}
	for _, a := range []*arrivals{hook, topic} {
		if a.count() != written || a.duplicates == 0 {
			t.Errorf("%s has %d of %d changes, and %d duplicates", a.name, a.count(), written, a.duplicates)
		}
		t.Logf("%s: %d changes in order and %d duplicates, after an outage of %s", a.name, a.count(), a.duplicates, *outage)
	}
}
