package mongo

import (
	"cmp"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/running"
)

// Logger is what the server needs of the house's logger.
type Logger interface {
	Debug(event string, facts ...any)
	Warn(event string, facts ...any)
}

// Options are the settings of a server.
type Options struct {
	// Engine runs the commands.
	Engine *engine.Engine
	// Logins check passwords. Nil: there are no users.
	Logins *auth.Logins
	// SCRAMSHA1 allows that mechanism, and gives new passwords its credentials.
	SCRAMSHA1 bool
	Logger    Logger
	// Admit refuses a connection for what it shows of itself. Nil: none.
	Admit func(net.Conn) error
	// Unavailable returns why the node can serve no request, or nil. Meanwhile hello fails, so that
	// drivers select another node. Nil: the node is always available.
	Unavailable func() error
	// CPUTime returns how much the process has used. Nil: the node is never too busy to be preferred by drivers.
	CPUTime func() time.Duration
	// Host measures the machine and the process. Nil: all figures are 0.
	Host func() Host
	// Version is the product's, for buildInfo.
	Version string

	// ReplicaSet names the replica set that the node presents itself as a member of. Empty: it is a mongos.
	ReplicaSet string
	// Address is the host:port at which drivers reach this node.
	Address string
	// HeartbeatTimeout is how long a member may take to respond. Too short changes the primary when a node
	// is busy; too long keeps drivers at a paused one. Zero means 1s.
	HeartbeatTimeout time.Duration

	// MaxConns is how many connections there may be; more are closed. Zero means 4096.
	MaxConns int
	// MaxMemory bounds, in bytes, what cursors hold between two commands. Without an Engine it also bounds
	// large commands. Zero means 256 MiB.
	MaxMemory int64
	// Running has the queries that this node answers; nil: nobody sees those of this server.
	Running *running.Set
	// PlanCaches returns the plan caches of the node's replicas by shard group. Nil: it has none.
	PlanCaches func() map[string]*plan.Cache
	// MaxCursors is how many cursors may be open; a command that needs one more is
	// rejected. Zero means 100,000.
	MaxCursors int
	// CursorTimeout closes cursors that nobody has asked for so long. Too short ends
	// the loops of slow programs. Zero means 10 minutes.
	CursorTimeout time.Duration
	// FrameTimeout is how long a client may take to send or to take one message; large ones have
	// more time while they come on (slowest). Too short drops honest clients on thin lines; too long
	// lets dribbling ones hold memory. Zero means 60s.
	FrameTimeout time.Duration
	// StrangerTimeout is how long a client that has not logged in may be silent while the cluster has
	// users. Drivers' monitors never log in, and say hello every ten seconds, or as their programs
	// want. Too short has them connect again and again. Zero means 5 minutes.
	StrangerTimeout time.Duration

	// Observe is told of every answered command; nil: nobody.
	Observe func(Observation)
	// Trace is called for the commands that read or write documents. Nil traces nothing.
	Trace router.BeginTrace
}

// Host describes a node's machine and process. A figure that the system does not report is 0.
type Host struct {
	MemoryBytes      uint64 // of the machine
	MemoryLimitBytes uint64 // that, or less in a container
	ResidentBytes    uint64
	VirtualBytes     uint64
	DiskBytes        uint64 // of the volume with the data directory
	DiskUsedBytes    uint64
}

// Observation is one answered command.
type Observation struct {
	Command  string // "unknown" for those that there are not
	Code     int32  // MongoDB's; 0: done
	Took     time.Duration
	BytesIn  int
	BytesOut int
}

func (o Options) withDefaults() Options {
	o.MaxConns = cmp.Or(max(o.MaxConns, 0), 4096)
	o.MaxMemory = cmp.Or(max(o.MaxMemory, 0), 256<<20)
	o.MaxCursors = cmp.Or(max(o.MaxCursors, 0), 100_000)
	o.CursorTimeout = cmp.Or(max(o.CursorTimeout, 0), 10*time.Minute)
	o.FrameTimeout = cmp.Or(max(o.FrameTimeout, 0), time.Minute)
	o.StrangerTimeout = cmp.Or(max(o.StrangerTimeout, 0), 5*time.Minute)
	o.HeartbeatTimeout = cmp.Or(max(o.HeartbeatTimeout, 0), time.Second)
	if o.Admit == nil {
		o.Admit = func(net.Conn) error { return nil }
	}
	if o.Host == nil {
		o.Host = func() Host { return Host{} }
	}
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	return o
}

// Server serves MongoDB's clients. Each connection has a goroutine that serves command after
// command. While one takes long, another looks whether its client has left, which ends a read.
//
// Life of a server: NewServer, Serve, Drain and FinishWrites to let go of the work in hand, Close.
type Server struct {
	o       Options
	process doc.ObjectID // names this process to drivers
	frames  *memory.Pool // for large commands
	cursors *cursors
	set     *replicaSet // nil: the node is a mongos

	sessions  sessionList
	filters   indexFilters
	settings  querySettings
	counters  counters
	latencies latencies
	profiler  profiler
	cpu       cpuMeter

	ids atomic.Int32 // of messages

	accepted, refused, dropped atomic.Uint64
	inFlight                   atomic.Int64

	writing        atomic.Int64 // the commands of inFlight that write
	unacknowledged atomic.Int64 // when the last write without a response ended, in Unix nanoseconds
	finishing      atomic.Bool  // FinishWrites was called

	listeners wire.Listeners

	mu       sync.Mutex
	conns    map[*conn]struct{}
	draining bool
	closed   bool

	// leaving is closed by Drain: hellos that wait answer at once, so that drivers go
	// to other nodes.
	leaving chan struct{}
	ctx     context.Context // of everything that is served; ends with Close
	stop    context.CancelFunc
	bg      sync.WaitGroup // connections and the sweeper
}

// NewServer makes a server. It must be closed.
func NewServer(o Options) *Server {
	o = o.withDefaults()
	frames := memory.NewPool(o.MaxMemory)
	if o.Engine != nil {
		frames = o.Engine.Memory.Messages
	}
	s := &Server{
		o: o, process: doc.NewObjectID(),
		frames:  frames,
		cursors: newCursors(o.MaxCursors, int(o.MaxMemory), o.CursorTimeout),
		conns:   make(map[*conn]struct{}), leaving: make(chan struct{}),
	}
	s.counters.began, s.profiler.of = time.Now(), map[string]*profile{}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.bg.Go(s.sweep)
	if o.ReplicaSet != "" {
		s.set = newReplicaSet(s)
		s.bg.Go(s.set.run)
	}
	return s
}

// PeerHandlers returns the handlers of the requests that the servers of other nodes send.
func (s *Server) PeerHandlers() map[api.Kind]router.PeerHandler {
	handlers := map[api.Kind]router.PeerHandler{api.KindMongoProfile: s.profiler.serve}
	if s.set != nil {
		handlers[api.KindMongoHeartbeat] = s.set.serve
	}
	return handlers
}

// sweep closes cursors that nobody uses.
func (s *Server) sweep() {
	for router.Pause(s.ctx, max(min(s.o.CursorTimeout/4, engine.InteractiveTimeout/4), time.Millisecond)) {
		now := time.Now()
		s.cursors.expire(now)
		s.sessions.expire(now)
		s.o.Engine.ExpireInteractives(s.ctx, now)
	}
}

// Serve accepts connections until the server is closed or drained, when it returns
// nil, or until the listener fails. It closes the listener.
func (s *Server) Serve(l net.Listener) error {
	return s.listeners.Serve(l, s.o.Logger, s.start)
}

func (s *Server) start(nc net.Conn) {
	c := newConn(s, nc)
	s.mu.Lock()
	full := len(s.conns) >= s.o.MaxConns
	if full {
		s.refused.Add(1)
	}
	if full || s.closed || s.draining {
		s.mu.Unlock()
		_ = nc.Close()
		return
	}
	s.conns[c] = struct{}{}
	c.id = s.accepted.Add(1)
	s.bg.Add(1)
	s.mu.Unlock()
	go func() {
		defer s.bg.Done()
		c.run()
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	}()
}

// Drain stops accepting connections, tells drivers that this node leaves, and waits
// until the commands in service are answered, or for ctx.
func (s *Server) Drain(ctx context.Context) error {
	s.mu.Lock()
	if !s.draining {
		s.draining = true
		close(s.leaving)
	}
	s.mu.Unlock()
	s.listeners.Close()
	for s.inFlight.Load() > 0 {
		if !router.Pause(ctx, 5*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// queueGap is how long after an unacknowledged write FinishWrites expects another one. Their clients do not
// wait, so a connection may have many in its buffers.
const queueGap = 500 * time.Millisecond

// FinishWrites waits until no write runs, or for ctx. Call it after Drain. Later writes are rejected, unless
// they are unacknowledged: their clients would not learn of it.
func (s *Server) FinishWrites(ctx context.Context) error {
	s.finishing.Store(true)
	for s.writing.Load() > 0 || time.Since(time.Unix(0, s.unacknowledged.Load())) < queueGap {
		if !router.Pause(ctx, 5*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

func (s *Server) endWrite(silent bool) {
	if silent {
		s.unacknowledged.Store(time.Now().UnixNano())
	}
	s.writing.Add(-1)
}

// Close ends every connection, cancels the commands in service and waits for every
// goroutine of the server.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.listeners.Close()
	s.stop() // each connection's context ends, and with it the connection
	s.bg.Wait()
	s.cursors.close()
	return nil
}

// Stats are a server's state in numbers.
type Stats struct {
	Conns    int
	MaxConns int
	Refused  uint64 // connections beyond the limit
	Dropped  uint64 // connections that broke a rule or stood still
	InFlight int64  // commands in service
	Cursors  int
}

// Stats gives the server's numbers.
func (s *Server) Stats() Stats {
	s.mu.Lock()
	conns := len(s.conns)
	s.mu.Unlock()
	return Stats{
		Conns: conns, MaxConns: s.o.MaxConns, Refused: s.refused.Load(), Dropped: s.dropped.Load(),
		InFlight: s.inFlight.Load(), Cursors: s.cursors.len(),
	}
}
