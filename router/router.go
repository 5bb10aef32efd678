package router

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/workers"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
)

// Peers carries requests to other nodes, client kinds included. A refusal is an
// *api.Error; no answer is an *api.ConnError.
type Peers interface {
	Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte) ([]byte, error)
}

// Options of a Router. Self, Placement, Groups, Peers, Clock and Status are
// needed.
type Options struct {
	Self      placement.NodeID
	Placement *placement.Service
	Groups    Groups
	Peers     Peers
	Clock     *hlc.Clock
	// RoundTrip extends the timeouts of requests to other nodes.
	RoundTrip placement.RoundTrip
	// Settled is closed when Clock knows the time of day. nil: it always does.
	Settled <-chan struct{}
	Logger  hclog.Logger // nil: none

	// MaxDocument is how many bytes a document may have. Zero means what the
	// cluster level's form has by default: 1 MiB, and 16 MiB from level 2 on.
	MaxDocument int

	// Status is this node's own.
	Status func(ctx context.Context) api.NodeStatus
	// Running has the queries that this node answers; nil: the router makes one.
	Running *running.Set

	// SlowQuery is how long a query takes that is logged, without its values. Zero: none is.
	SlowQuery time.Duration

	// Only tests set what follows; nodes run with the defaults.

	// Patience is how long a request without a deadline is routed again while
	// it is refused for passing reasons. Too short shows elections to clients;
	// too long keeps them waiting for a group that is gone. Zero means 10s.
	Patience time.Duration
	// AttemptTimeout bounds one request to another node, plus a millisecond per
	// item. Too short repeats work on a busy node; too long waits for a paused
	// one after another leads. Zero means 2s.
	AttemptTimeout time.Duration
	// StatusTimeout bounds the wait for each node in a cluster status. Zero means 1s.
	StatusTimeout time.Duration
	// AnswerMemory is how many bytes of documents the answers in the making may
	// hold, all requests together, and once more those of writes that return
	// documents; past it requests wait, or have documents left out. Too little
	// makes large answers wait for each other. Zero means 64 MiB; it is at least
	// 4 MiB and the largest document.
	AnswerMemory int64
	// ScanChunk is how many bytes of documents one group is asked for at a
	// time. Zero means 256 KiB.
	ScanChunk int
	// FindDocs is how many documents a group looks at for one request of a query.
	// Zero means 20,000.
	FindDocs int
	// AnyPlan, if it is not 0, has queries carried out by any plan that can serve them, as
	// the number has it, and not by the cheapest.
	AnyPlan uint64
}

func (o Options) withDefaults() Options {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.Running == nil {
		o.Running = running.New(string(o.Self))
	}
	if o.Patience <= 0 {
		o.Patience = 10 * time.Second
	}
	if o.AttemptTimeout <= 0 {
		o.AttemptTimeout = 2 * time.Second
	}
	if o.StatusTimeout <= 0 {
		o.StatusTimeout = time.Second
	}
	if o.ScanChunk <= 0 {
		o.ScanChunk = 256 << 10
	}
	if o.AnswerMemory <= 0 {
		o.AnswerMemory = 64 << 20
	}
	// No request may need more than there is.
	o.AnswerMemory = max(o.AnswerMemory, HistoryBytes+int64(cmp.Or(o.MaxDocument, api.MaxDocumentBytes)))
	return o
}

// HistoryBytes is the size of documents after which a page of a document's history ends.
const HistoryBytes = 4 << 20

// Router finds the leaders of shard groups and calls them, on this node or on another. The packages below
// it (auth, commit, exec, mutate, feed) embed it. What it remembers of leaders is only a hint.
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

	handlers map[api.Kind]PeerHandler // written only while the node starts
	clocks   *LeaderCall[*GroupOnly, clockResponse]

	mu      sync.RWMutex
	leaders map[placement.GroupID]placement.NodeID // guarded by mu; of groups that have no replica here
}

// New returns a router. It starts no goroutine.
func New(o Options) *Router {
	o = o.withDefaults()
	r := &Router{
		Opts: o, Log: o.Logger, Memory: memory.NewBudget(o.AnswerMemory),
		Workers:  workers.New(func(f func()) { f() }),
		handlers: map[api.Kind]PeerHandler{}, leaders: map[placement.GroupID]placement.NodeID{},
	}
	r.Background, r.stop = context.WithCancel(context.Background())
	r.Loads.start = uint64(time.Now().UnixNano())
	r.Handle(api.KindLoad, func(context.Context, []byte) ([]byte, error) { return r.Load().Append(nil), nil })
	r.clocks = NewLeaderCall(r, api.KindGroupClock, groupClock)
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

// Send passes on one part of a streamed answer.
type Send func(part api.Message) error

// NewRequestID names a write that the node makes itself.
func (r *Router) NewRequestID() (id api.RequestID) {
	id.Time = uint64(r.Opts.Clock.Now())
	_, _ = rand.Read(id.Random[:]) // never fails
	return id
}

// ReadyView refuses while this node knows no cluster.
func (r *Router) ReadyView() (*placement.View, *api.Error) {
	v := r.Opts.Placement.View()
	if v.ClusterID == "" {
		return nil, api.Refuse(api.CodeNotInitialised, "node %s belongs to no cluster yet (run idb cluster init)", r.Opts.Self)
	}
	return v, nil
}

// Parallel runs f for 0 … n-1 and returns when all are done. One is run in
// place, for it is the common case.
func (r *Router) Parallel(n int, f func(i int)) {
	if n == 1 {
		f(0)
		return
	}
	var all sync.WaitGroup
	for i := 1; i < n; i++ {
		all.Add(1)
		r.Workers.Run(func() {
			defer all.Done()
			f(i)
		})
	}
	if n > 0 {
		f(0)
	}
	all.Wait()
}

// Micros is the time since start, for costs.
func Micros(start time.Time) uint64 { return uint64(time.Since(start).Microseconds()) }

// Plural words a number of things.
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}
