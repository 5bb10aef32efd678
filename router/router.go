package router

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/workers"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
)

// Peers sends peer and client requests to other nodes. A rejection is an *api.Error. A missing response is an
// *api.ConnError.
type Peers interface {
	Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte) ([]byte, error)
}

// Options configures a Router. Self, Placement, Groups, Peers, Clock and Status are required.
type Options struct {
	Self      placement.NodeID
	Placement *placement.Service
	Groups    Groups
	Peers     Peers
	Clock     *hlc.Clock
	// RoundTrip extends the timeouts of requests to other nodes.
	RoundTrip placement.RoundTrip
	// Settled is closed when Clock is synchronized. Nil means that it always is.
	Settled <-chan struct{}
	Logger  hclog.Logger // nil: none

	// MaxDocument is the maximum document size in bytes. Zero means the default of the cluster level: 1 MiB,
	// and 16 MiB from level 2.
	MaxDocument int

	// Status returns this node's status.
	Status func(ctx context.Context) api.NodeStatus
	// Running tracks the queries of this node. If it is nil, the router creates one.
	Running *running.Set

	// SlowQuery is the duration from which a query is logged, without its values. Zero disables the log.
	SlowQuery time.Duration

	// Only tests set the fields below.

	// RetryTimeout is how long a request without a deadline is retried after transient errors. Too short exposes
	// elections to clients; too long keeps them waiting for a lost group. Zero means 10s.
	RetryTimeout time.Duration
	// AttemptTimeout bounds one request to another node, plus a millisecond per
	// item. Too short repeats work on a busy node; too long waits for a paused
	// one after another leads. Zero means 2s.
	AttemptTimeout time.Duration
	// StatusTimeout bounds the wait for each node in a cluster status. Zero means 1s.
	StatusTimeout time.Duration
	// ResponseMemory is the memory budget in bytes for the documents in all pending responses. Writes that return documents
	// have a second budget of this size. Above it, requests wait or omit documents. Too little serializes large
	// responses. Zero means 64 MiB. The minimum is 4 MiB plus the maximum document size.
	ResponseMemory int64
	// ScanChunk is the size in bytes of one scan batch from a shard group. Zero means 256 KiB.
	ScanChunk int
	// FindDocs is the number of documents that a group examines per query request. Zero means 20,000.
	FindDocs int
	// BucketEntries is how many entries a value of a global index has in one partition before it can be spread.
	// Zero means 100,000.
	BucketEntries uint64
	// AnyPlan, if not 0, selects an arbitrary valid query plan instead of the cheapest.
	AnyPlan uint64
}

func (o Options) withDefaults() Options {
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	if o.Running == nil {
		o.Running = running.New(string(o.Self))
	}
	o.RetryTimeout = cmp.Or(max(o.RetryTimeout, 0), 10*time.Second)
	o.AttemptTimeout = cmp.Or(max(o.AttemptTimeout, 0), 2*time.Second)
	o.StatusTimeout = cmp.Or(max(o.StatusTimeout, 0), time.Second)
	o.BucketEntries = cmp.Or(o.BucketEntries, 100_000)
	o.ScanChunk = cmp.Or(max(o.ScanChunk, 0), 256<<10)
	o.ResponseMemory = cmp.Or(max(o.ResponseMemory, 0), 64<<20)
	// The largest request must fit the budget.
	o.ResponseMemory = max(o.ResponseMemory, HistoryBytes+int64(cmp.Or(o.MaxDocument, api.MaxDocumentBytes)))
	return o
}

// HistoryBytes is the size of documents after which a page of a document's history ends.
const HistoryBytes = 4 << 20

// Router finds the leaders of shard groups and calls them, on this node or on another. The components in its
// subpackages (auth, commit, exec, mutate, feed) embed it. Its leader cache is only a hint.
type Router struct {
	Opts Options
	Log  hclog.Logger

	Memory  memory.Budget
	Workers *workers.Pool[func()]
	Loads   Loads

	// Background ends with Close. It is for work that outlives its request.
	Background context.Context
	stop       context.CancelFunc
	bg         sync.WaitGroup
	panics     atomic.Uint64

	handlers map[api.Kind]PeerHandler // written only while the node starts
	clocks   *LeaderCall[*GroupOnly, clockResponse]
	closed   atomic.Uint64 // see NoteClosed

	mu      sync.RWMutex
	leaders map[placement.GroupID]placement.NodeID // guarded by mu; for groups without a local replica
}

// New returns a router. It starts no goroutine.
func New(o Options) *Router {
	o = o.withDefaults()
	r := &Router{
		Opts: o, Log: o.Logger, Memory: memory.NewBudget(o.ResponseMemory),
		Workers:  workers.New(func(f func()) { f() }),
		handlers: map[api.Kind]PeerHandler{}, leaders: map[placement.GroupID]placement.NodeID{},
	}
	r.Background, r.stop = context.WithCancel(context.Background())
	r.Loads.start = uint64(time.Now().UnixNano())
	r.Handle(api.KindLoad, func(context.Context, []byte) ([]byte, error) { return r.Load().Append(nil), nil })
	r.clocks = NewLeaderCall(r, api.KindGroupClock, r.groupClock)
	return r
}

// Go runs f in the background until Close, which waits for it. It returns false after Close.
func (r *Router) Go(f func(ctx context.Context)) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.Background.Err() != nil {
		return false
	}
	r.bg.Go(func() { f(r.Background) })
	return true
}

// Close ends background work and waits for it.
func (r *Router) Close() {
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()
	r.bg.Wait()
	r.Workers.Close()
}

// WithShare makes the reads of a request charge their large documents. The caller releases the share when the
// response has left.
func (r *Router) WithShare(ctx context.Context) (context.Context, *memory.Share) {
	share := &memory.Share{Pool: r.Memory.Documents, Groups: len(r.Opts.Placement.View().Groups)}
	return headroom.WithGate(ctx, share), share
}

// BeginTrace begins the span of a client's request, and adds it to the context. The span is nil if the request is
// not traced. traceparent and collection may be empty.
type BeginTrace func(ctx context.Context, traceparent, name, collection string) (context.Context, *trace.Span)

// Send delivers one part of a streamed response.
type Send func(part api.Message) error

// NewRequestID names a write that the node makes itself.
func (r *Router) NewRequestID() (id api.RequestID) {
	id.Time = uint64(r.Opts.Clock.Now())
	_, _ = rand.Read(id.Random[:]) // never fails
	return id
}

// ReadyView returns the current view, or an error while this node belongs to no cluster.
func (r *Router) ReadyView() (*placement.View, *api.Error) {
	v := r.Opts.Placement.View()
	if v.ClusterID == "" {
		return nil, api.Refuse(api.CodeNotInitialised, "node %s belongs to no cluster yet (run idb cluster init)", r.Opts.Self)
	}
	return v, nil
}

// Parallel runs f for 0 … n-1 and waits for all calls. The common case, n = 1, uses no other goroutine.
// If a call panics, so does Parallel, after the others have returned.
func (r *Router) Parallel(n int, f func(i int)) {
	if n == 1 {
		f(0)
		return
	}
	var all sync.WaitGroup
	var panicked atomic.Pointer[relayed]
	call := func(i int) {
		defer all.Done()
		defer func() {
			if p := recover(); p != nil {
				panicked.Store(withStack(p))
			}
		}()
		f(i)
	}
	all.Add(n)
	for i := 1; i < n; i++ {
		r.Workers.Run(func() { call(i) })
	}
	if n > 0 {
		call(0)
	}
	all.Wait()
	if p := panicked.Load(); p != nil {
		panic(p)
	}
}

// Micros is the time since start, for costs.
func Micros(start time.Time) uint64 { return uint64(time.Since(start).Microseconds()) }

// Plural formats a count with its noun.
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}
