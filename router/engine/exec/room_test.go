package exec

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/memory"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn/hlc"
)

// held is the heap that is in use, garbage left out.
func held() int64 {
	runtime.GC()
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return int64(s.HeapAlloc)
}

const (
	heavy       = 24       // requests at once
	heavyMemory = 16 << 20 // that they may take
	heavySlack  = 8 << 20
	heavyDoc    = 60_000 // the tests' limit is 64 KiB
	heavyDocs   = 120
)

// gated is a group whose readers and writers stop when they have their
// documents, until the gate is open.
type gated struct {
	FakeReplica
	gate    chan struct{}
	stopped *atomic.Int64
}

func (g gated) Snapshot(ctx context.Context, at hlc.Timestamp, f fsm.Footprint) (fsm.Snapshot, error) {
	return g.BeginSnapshot(at, f)(ctx)
}

func (g gated) BeginSnapshot(at hlc.Timestamp, f fsm.Footprint) func(context.Context) (fsm.Snapshot, error) {
	return func(ctx context.Context) (fsm.Snapshot, error) {
		s, err := g.FakeReplica.Snapshot(ctx, at, f)
		return gatedReader{s, g}, err
	}
}

type gatedReader struct {
	fsm.Snapshot
	g gated
}

func (r gatedReader) Visit(version uint64, fn func(int, api.Document, error)) error {
	err := r.Snapshot.Visit(version, fn)
	r.g.stopped.Add(1)
	<-r.g.gate
	return err
}

func (r gatedReader) History(key fsm.ReadKey, before uint64, limit int, noBody bool) ([]api.Document, bool, error) {
	docs, more, err := r.Snapshot.History(key, before, limit, noBody)
	r.g.stopped.Add(1)
	<-r.g.gate
	return docs, more, err
}

func (g gated) ProposeMany(_ context.Context, cs []fsm.Command) []shardgroup.Outcome {
	out := make([]shardgroup.Outcome, len(cs))
	for i, c := range cs {
		out[i].Result.Wire.Version = 1
		if c.Write.Item.ReturnDoc {
			out[i].Result.Wire.Doc = make([]byte, heavyDoc)
		}
	}
	g.stopped.Add(1)
	<-g.gate
	return out
}

func (g gated) Propose(ctx context.Context, c fsm.Command) (fsm.Result, error) {
	out := g.ProposeMany(ctx, []fsm.Command{c})
	return out[0].Result, out[0].Err
}

// heavyCluster has 7 MB of documents, one with 5 MB of versions, and a router with little
// memory for answers over a gated group.
func heavyCluster(t *testing.T) (r *FakeNode, ids []string, gate chan struct{}, stopped *atomic.Int64) {
	c := NewFakeCluster(t, 1, 1)
	for i := range heavyDocs {
		ids = append(ids, fmt.Sprintf("d%d", i))
	}
	Fill(t, c, "docs", ids, heavyDoc)
	for range 80 {
		Fill(t, c, "docs", []string{"often"}, heavyDoc)
	}
	// Fill the block cache before the heap is measured: under the race detector, Pebble may keep it there.
	if _, err := c.Get("n1", &api.GetRequest{Collection: "docs", IDs: ids}); err != nil {
		t.Fatal(err)
	}
	n := c.Nodes["n1"]
	gate, stopped = make(chan struct{}), new(atomic.Int64)
	o := n.Router.Opts
	o.ResponseMemory = heavyMemory
	o.Groups = GroupsFunc(func() router.Group {
		g, _ := n.Group(1)
		return gated{g.(FakeReplica), gate, stopped}
	})
	return NewFakeNode(o), ids, gate, stopped
}

// What a node holds for answers is bounded, however many large ones are asked
// for at once. Without the bound the cases would hold 100 MiB and more.
func TestAnswerMemory(t *testing.T) {
	for name, x := range map[string]struct {
		kind api.Kind
		req  func(r *FakeNode, ids []string) api.Message
	}{
		"get": {api.KindGet, func(r *FakeNode, ids []string) api.Message {
			return &api.GetRequest{Collection: "docs", IDs: ids}
		}},
		"get of one": {api.KindGet, func(r *FakeNode, ids []string) api.Message {
			return &api.GetRequest{Collection: "docs", IDs: ids[:1]}
		}},
		"history": {api.KindHistory, func(*FakeNode, []string) api.Message {
			return &api.HistoryRequest{Collection: "docs", ID: "often", Limit: 100}
		}},
		"write": {api.KindWrite, func(r *FakeNode, ids []string) api.Message {
			q := &api.WriteRequest{Collection: "docs", Number: 1}
			for i, id := range ids {
				q.Items = append(q.Items, api.WriteItem{
					Op: api.OpUpdate, ID: id, ReturnDoc: true, Body: []byte{0x81, 0xa4, '$', 's', 'e', 't', 0x81, 0xa1, 'n', 1},
					RequestID: api.RequestID{Time: uint64(r.Opts.Clock.Now()), Random: [16]byte{byte(i + 1)}},
				})
			}
			return q
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r, ids, gate, stopped := heavyCluster(t)
			body := api.Append(nil, x.req(r, ids))
			before := held()
			var wg sync.WaitGroup
			var answered atomic.Int64
			for range heavy {
				wg.Add(1)
				go func() {
					defer wg.Done()
					ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
					defer cancel()
					reply, err := r.Serve(ctx, x.kind, append([]byte(nil), body...), nil)
					if err != nil {
						t.Error(err)
						return
					}
					if g, ok := reply.(*api.GetReply); ok {
						came := 0
						for _, res := range g.Results {
							if res.Error == nil {
								came++
							} else if res.Error.Code != api.CodeFrameTooLarge {
								t.Error(res.Error)
							}
						}
						if came == 0 {
							t.Error("an answer without any document")
						}
					}
					answered.Add(1)
				}()
			}
			Until(t, "the room to be full", func() bool {
				room := r.Memory.Reads
				if x.kind == api.KindWrite {
					room = r.Memory.Writes
				}
				_, waiting := room.Usage()
				return stopped.Load() > 0 && int(stopped.Load())+waiting >= heavy
			})
			if took := held() - before; took > heavyMemory+heavySlack {
				t.Errorf("%d requests hold %d MiB, %d are granted", heavy, took>>20, heavyMemory>>20)
			}
			close(gate)
			wg.Wait()
			if answered.Load() != heavy {
				t.Errorf("%d of %d were answered", answered.Load(), heavy)
			}
			for _, room := range []*memory.Pool{r.Memory.Reads, r.Memory.Writes} {
				if used, _ := room.Usage(); used != 0 {
					t.Errorf("%d of %d bytes are used in the end", used, heavyMemory)
				}
			}
		})
	}
}

// asking counts the bytes of documents that may be on their way from other
// nodes.
type asking struct {
	*FakeHost
	most, now *atomic.Int64
}

func (a asking) Call(ctx context.Context, to placement.NodeID, kind api.Kind, body []byte) ([]byte, error) {
	if kind == api.KindVotedGet {
		d := router.ReadPeer(body)
		d.Uvarint()
		readVote(&d.Reader)
		var q api.GetRequest
		if err := api.Decode(d.B, &q); err != nil {
			return nil, err
		}
		now := a.now.Add(int64(q.MaxBytes))
		defer a.now.Add(-int64(q.MaxBytes))
		for old := a.most.Load(); now > old && !a.most.CompareAndSwap(old, now); old = a.most.Load() {
		}
		if q.MaxBytes == 0 {
			a.most.Store(1 << 40)
		}
	}
	return a.FakeHost.Call(ctx, to, kind, body)
}

// What other nodes are asked for is counted before it comes, and documents that
// had no room in one answer come with the next.
func TestForwardedAnswerMemory(t *testing.T) {
	c := NewFakeCluster(t, 2, 1)
	var ids []string
	for i := range 120 {
		ids = append(ids, fmt.Sprintf("d%d", i))
	}
	Fill(t, c, "docs", ids, heavyDoc)
	c.Groups[1].SetLeader("n1")
	n := c.Nodes["n2"]
	o := n.Router.Opts
	o.ResponseMemory = heavyMemory
	a := asking{n, new(atomic.Int64), new(atomic.Int64)}
	o.Peers = a
	r := NewFakeNode(o)
	body := api.Append(nil, &api.GetRequest{Collection: "docs", IDs: ids})
	var wg sync.WaitGroup
	for range 16 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			reply, err := r.Serve(context.Background(), api.KindGet, append([]byte(nil), body...), nil)
			if err != nil {
				t.Error(err)
				return
			}
			came := 0
			for _, res := range reply.(*api.GetReply).Results {
				if res.Error == nil {
					came++
				} else if res.Error.Code != api.CodeFrameTooLarge {
					t.Error(res.Error)
				}
			}
			if came == 0 {
				t.Error("no document came")
			}
		}()
	}
	wg.Wait()
	if got := a.most.Load(); got > heavyMemory || got < 4<<20 {
		t.Errorf("at most %d bytes were asked for at once, %d are granted", got, heavyMemory)
	}
	reply, err := r.Serve(context.Background(), api.KindGet, body, nil)
	if err != nil {
		t.Fatal(err)
	}
	came := 0
	for _, res := range reply.(*api.GetReply).Results {
		if res.Error == nil {
			came++
		}
	}
	if came != len(ids) {
		t.Errorf("%d of %d documents came to a request that was alone", came, len(ids))
	}
	if used, _ := r.Memory.Reads.Usage(); used != 0 {
		t.Errorf("%d of %d bytes are used in the end", used, heavyMemory)
	}
}

// An answer fits in a frame, however long the IDs are that were asked for, and whether they exist.
func TestAnswerWithLongIDs(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	name := strings.Repeat("c", api.MaxCollectionBytes)
	ids := make([]string, api.MaxItems)
	for i := range ids {
		ids[i] = fmt.Sprintf("%0*d", api.MaxIDBytes, i)
	}
	Fill(t, c, name, ids[:330], heavyDoc)
	reply, err := c.Get("n1", &api.GetRequest{Collection: name, IDs: ids})
	if err != nil {
		t.Fatal(err)
	}
	docs, left := 0, 0
	for _, r := range reply.Results {
		switch {
		case r.Error == nil:
			docs++
		case r.Error.Code == api.CodeFrameTooLarge:
			left++
		}
	}
	if n := len(api.Append(nil, reply)); n > api.MaxFrameBytes-1<<10 || docs < 150 || docs+left != 330 {
		t.Errorf("the answer has %d bytes, with %d documents of 330; it has left out %d", n, docs, left)
	}
}
