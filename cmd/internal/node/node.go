package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/cmd/internal/sink"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/feature"
	"github.com/impossibledb/idb/router/feature/cdc"
	"github.com/impossibledb/idb/router/feature/plugins"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
	"github.com/impossibledb/idb/router/protocol/httpapi"
	"github.com/impossibledb/idb/router/protocol/mongo"
	"github.com/impossibledb/idb/router/protocol/native"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/shardgroup/transport"
	"github.com/impossibledb/idb/txn/hlc"
)

// Node is one running node. It belongs to no cluster until it is adopted by
// one, and from then on to that one for ever.
type Node struct {
	cfg     Config
	self    placement.NodeID
	log     hclog.Logger
	started time.Time

	files   files
	dir     *dataDir
	clocks  *clocks
	links   links
	clock   *hlc.Clock // over the time of day that clocks has
	metrics *metrics
	queries *queryHistory
	history *metricHistory

	peers      *transport.Peers
	host       *shardgroup.Host
	places     *placement.Service
	engine     *engine.Engine
	native     *native.Server
	reconciler atomic.Pointer[admin.Reconciler] // nil until in a cluster
	adopter    *admin.Adopter
	init       *admin.Initialiser
	clients    *wire.Server
	http       *httpServer
	own        ownClients
	inside     *inside // for own
	balancing  balancing
	running    *running.Set
	recorder   recorder
	rewrites   nodeFiles
	tracer     trace.Tracer
	logins     *auth.Logins
	mongo      *mongo.Server // nil: this node has no port for MongoDB's clients
	portsOpen  atomic.Bool   // mongo is set; other nodes can send requests before that

	plugins *plugins.Service

	listeners ports
	httpAPI   *httpapi.Server
	httpPort  *httpPort                      // listeners.http, bounded
	identity  atomic.Pointer[admin.Identity] // of the cluster; nil until adopted
	recovery  *placement.Recovery            // the last one that this node took part in; nil: none

	mu        sync.Mutex
	strangers map[placement.NodeID]string // guarded by mu; peer addresses of nodes that are being adopted
	joined    bool                        // guarded by mu; part of the placement group, reconciling
	closed    bool                        // guarded by mu

	fatal    chan error // of capacity 1
	stopping atomic.Bool
	ending   sync.Once      // close
	ended    error          // of close; read after ending
	bg       sync.WaitGroup // the goroutines that serve clients
	keepers  sync.WaitGroup // the job runner, which ends before the engine

	stopBackground context.CancelFunc // ends the goroutines of bg and keepers; nil until the node serves
}

// ports are the listeners, open from the start so that a port that is
// taken is known before anything else happens.
type ports struct {
	client, peer, http net.Listener
	mongo              net.Listener // nil: closed
}

func listen(cfg Config) (p ports, err error) {
	for _, l := range []struct {
		to   *net.Listener
		name string
		addr string
	}{{&p.client, "client", cfg.ClientAddr}, {&p.peer, "peer", cfg.PeerAddr}, {&p.http, "http", cfg.HTTPAddr}, {&p.mongo, "mongo", cfg.MongoAddr}} {
		if l.to == &p.mongo && l.addr == "" {
			continue
		}
		*l.to, err = cfg.Listen(l.addr)
		if err == nil {
			continue
		}
		p.close()
		advice := cmp.Or(cfg.otherPorts, "another with --"+l.name+"-addr")
		if errors.Is(err, syscall.EADDRINUSE) {
			return ports{}, fmt.Errorf("%s port %s is in use (stop what uses it, perhaps another idb, or choose %s)", l.name, l.addr, advice)
		}
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = op.Err
		}
		return ports{}, fmt.Errorf("cannot listen on %s address %s: %w (choose %s)", l.name, l.addr, err, advice)
	}
	return p, nil
}

func (p ports) close() {
	for _, l := range []net.Listener{p.client, p.peer, p.http, p.mongo} {
		if l != nil {
			_ = l.Close()
		}
	}
}

// Start opens the data directory and serves. A node that belongs to a cluster
// takes its place in it; a new one waits to be adopted. What it returns is
// listening but perhaps not ready: /readyz tells. A failure after Start comes
// out of Fatal.
func Start(ctx context.Context, cfg Config, log hclog.Logger) (_ *Node, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := cfg.encrypt(); err != nil {
		return nil, err
	}
	log = cmp.Or(log, hclog.NewNullLogger())
	dir, err := openDataDir(cfg.FS, cfg.DataDir, cfg.ID)
	if err != nil {
		return nil, err
	}
	cfg.FS = dir.fs
	n := &Node{
		cfg: cfg, self: placement.NodeID(cfg.ID), log: log.Named("node").With("node", cfg.ID), started: time.Now(),
		files: cfg.share(),
		dir:   dir, fatal: make(chan error, 1),
		strangers: make(map[placement.NodeID]string),
		running:   running.New(cfg.ID),
	}
	n.inside = newInside()
	n.rewrites = nodeFiles{n: n, turn: router.NewTurn()}
	cfg.TLS.logReloads(n.log)
	n.own.dial, n.own.view = n.dialOwn, func() *placement.View { return n.places.View() }
	n.clocks = newClocks(n, cfg.Now)
	n.clock = hlc.NewClockOver(n.clocks.agreed.Now, n.clocks.elapsed)
	defer func() {
		if err != nil {
			n.close(context.Background())
		}
	}()
	if len(dir.strangers) > 0 {
		n.log.Warn("ignoring unknown files in the data directory", "files", dir.strangers)
	}
	if dir.open != nil {
		n.log.Warn("the data directory is readable by other users, and its mode could not be changed (run chmod -R go= as its owner)", "error", dir.open)
	}
	if err := wasm.CompilerError(); err != nil {
		n.log.Warn("plugins run in an interpreter, which is slower and allows fewer nested calls", "reason", err)
	}

	if err := dir.unlock(ctx, cfg.MasterKey); err != nil {
		return nil, err
	}
	if err := n.readIdentity(); err != nil {
		return nil, err
	}
	if n.listeners, err = listen(cfg); err != nil {
		return nil, err
	}
	if n.files.clients < cfg.MaxClientConns {
		n.log.Warn("the open file limit reduces the number of client connections (raise LimitNOFILE or ulimit -n)",
			"open_files", n.files.limit, "connections", n.files.clients, "wanted", cfg.MaxClientConns)
	}
	if cfg.MasterKey.IsSet() {
		if err := dir.encrypt(ctx, cfg.MasterKey); err != nil {
			return nil, err
		}
	}
	n.httpPort = &httpPort{Listener: n.listeners.http, most: n.files.http}
	n.metrics = newMetrics(n)
	if err := n.wire(log); err != nil {
		return nil, err
	}
	if n.identity.Load() == nil && n.host.Begun() {
		return nil, fmt.Errorf("data directory %s: its %s file is missing, and the node has replicas (put it back; that of another node of this cluster is the same)", cfg.DataDir, fileCluster)
	}
	if err := n.dir.begin(); err != nil {
		return nil, err
	}
	// The peers first: a group that starts while nobody hears its voters loses
	// its first election.
	n.peers.Start()
	n.clocks.start()
	if id := n.identity.Load(); id != nil {
		if err := n.wanted(); err != nil {
			return nil, err
		}
		if err := n.host.Recover(); err != nil {
			return nil, err
		}
		if err := n.StartPlacement(id); err != nil {
			return nil, err
		}
	}
	n.serve()
	n.log.Info("started", "version", Version, "data", cfg.DataDir, "clients", n.info().ClientAddr, "peers", n.info().PeerAddr, "http", n.info().HTTPAddr)
	return n, nil
}

// wire makes the parts and introduces them to each other. Nothing is served yet.
func (n *Node) wire(log hclog.Logger) (err error) {
	n.peers, err = transport.New(transport.Options{
		NodeID: n.self, Incarnation: n.dir.id.Incarnation,
		ClusterID: n.clusterID,
		Build:     Version, Level: uint32(placement.LatestLevel),
		ClusterLevel: n.inForce,
		Listener:     n.listeners.peer,
		Dial:         n.cfg.Dial,
		Admit:        n.cfg.TLS.admitNode,
		Resolve:      n.resolve,
		AltAddress:   n.given,
		Address:      n.info().PeerAddr,
		Lost:         n.lost,
		OnLost:       n.die,
		Logger:       log,
		MaxConns:     n.files.peers, MaxRefused: refused(n.files.peers),
		Observe: n.metrics.observe, Trace: n.tracing(),
	})
	if err != nil {
		return err
	}
	throttle := &jobs.Throttle{Foreground: func() (uint64, uint64) { return n.metrics.answered.Load(), n.metrics.micros.Load() }}
	keys := n.dir.keyFile.Keyring()
	host := shardgroup.Config{
		NodeID: n.self, Incarnation: n.dir.id.Incarnation,
		Dir: n.cfg.DataDir, FS: n.cfg.FS, Keys: keys,
		StartCount: n.dir.life(), Placed: n.placed(), Spare: n.dir.spare,
		Peers: n.peers, Clock: n.clock, ClockSettled: n.clocks.agreed.Settled(), Logger: log,
		OnFatal: n.die,
		OnHalt: func(h *shardgroup.HaltError) {
			n.log.Error("a replica has stopped and is no longer serving", "error", h)
		},
		OnIndexBuilt:  func() { n.kick(); n.engine.Jobs.Wake() },
		OnLeader:      func(placement.GroupID, placement.NodeID, uint64) { n.kick(); n.engine.Jobs.Wake() },
		BuildPause:    func(step time.Duration) time.Duration { return throttle.Rest(step, 0, 0) },
		Timing:        shardgroup.Timing{Heartbeat: n.cfg.ElectionTimeout},
		RoundTrip:     n.links.roundTrip,
		CacheBytes:    n.cfg.StateCacheBytes,
		MaxOpenTables: n.files.tables,
		NewestBytes:   n.cfg.NewestBytes,
		DiskReserve:   n.cfg.DiskReserveBytes,
		LogBytes:      n.cfg.LogBytes,
		SnapshotRate:  n.cfg.RebuildRate,
		FreeSpace:     func() (uint64, error) { return n.cfg.FreeSpace(n.cfg.DataDir) },
		Retention:     n.Retention,
		AuditLimits:   func() (uint64, time.Duration) { return n.places.View().Settings.AuditLimits() },
		Locate:        n.locate,
		Trace:         n.cfg.Traces.To != "",
	}
	if n.cfg.Host != nil {
		n.cfg.Host(&host)
	}
	if n.host, err = shardgroup.OpenHost(host); err != nil {
		return err
	}
	recovery, err := n.host.Recovery()
	if err != nil {
		return err
	}
	n.recovery = recovery
	n.places = placement.NewService(placement.Options{
		Self: n.self, Peers: n.peers, SeenNodes: n.peers.Heard, RoundTrip: n.links.roundTrip, Logger: log.Named("placement"),
		FS: keys.FS(n.cfg.FS), Path: filepath.Join(n.cfg.DataDir, fileTopology), Cluster: n.clusterID(), WatchLeader: true,
		Observe: func(time uint64) { n.clock.Observe(hlc.Timestamp(time)) }, Now: n.clock.Now,
	})
	n.cfg.TLS.places = n.places
	n.logins = auth.NewLogins(n.places.View)
	n.engine = engine.New(engine.Options{
		Router: router.Options{
			Self: n.self, Placement: n.places, Groups: router.FromHost(n.host), Peers: n.peers, RoundTrip: n.links.roundTrip,
			Clock: n.clock, Settled: n.clocks.agreed.Settled(), Logger: log.Named("router"), SlowQuery: max(n.cfg.SlowQuery, 0),
			MaxDocument: n.cfg.MaxDocumentBytes, Status: n.status, Running: n.running, BucketEntries: n.cfg.BucketEntries,
		},
		Admin: admin.ServiceOptions{
			Init: func(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, error) {
				return n.init.Init(ctx, req)
			},
			Support: support{n},
			Files:   &n.rewrites,
			Members: admin.NewOperator(admin.OperatorOptions{Placement: n.places, Identity: n.Identity, StatusOf: local{n}.StatusOf}),
		},
		Jobs:       jobs.Options{LeadsCluster: n.leadsCluster, Throttle: throttle},
		TimeOfDay:  n.clocks.day,
		Features:   n.features(),
		Logins:     n.logins,
		ScratchDir: filepath.Join(n.cfg.DataDir, dirScratch),

		EncryptScratch: keys != nil,
		DiskReserve:    n.cfg.DiskReserveBytes,
		Connections:    n.connections,
	})
	n.history = openMetricHistory(n)
	n.queries = openQueryHistory(n)
	n.plugins, _ = engine.ServiceOf[*plugins.Service](n.engine)
	n.native = native.NewServer(n.engine)
	n.host.SetResolver(n.engine.Commits)
	n.adopter = admin.NewAdopter(n)
	n.init = admin.NewInitialiser(admin.InitOptions{
		Self: n.self, Cluster: reach{n}, Placement: n.places, Logger: log.Named("init"),
	})
	n.clients = wire.NewServer(wire.ServerOptions{
		Handler:  n.native,
		Hello:    n.hello,
		Stranger: n.native.Stranger,
		Logger:   log.Named("clients"),
		MaxConns: n.files.clients, MaxRefused: refused(n.files.clients),
		Observe: n.metrics.observe, Trace: n.tracing(),
	})

	n.peers.Handle(api.KindPlacement, n.places.HandlePlacement)
	n.peers.Handle(api.KindPlacementWait, n.places.HandleWait)
	n.peers.Handle(api.KindAdopt, n.adopter.Handle)
	n.peers.Handle(api.KindReplica, n.serveReplica)
	n.peers.HandleInline(api.KindClock, n.clocks.handle)
	for kind, handle := range n.engine.PeerHandlers() {
		n.peers.Handle(kind, func(ctx context.Context, from placement.NodeID, body []byte) ([]byte, error) {
			return handle(n.engine.Near(ctx, from), body)
		})
	}
	n.peers.HandleClient(n.native)
	return nil
}

func (n *Node) serve() {
	ctx, stop := context.WithCancel(context.Background())
	n.stopBackground = stop
	n.bg.Go(func() { n.cfg.TLS.closeRevoked(ctx) })
	n.bg.Go(func() { n.renegotiate(ctx) })
	n.bg.Go(func() { n.warnOpen(ctx) })
	n.keepers.Go(func() { n.engine.Jobs.Run(ctx) })
	n.bg.Go(func() { n.restOwn(ctx) })
	n.bg.Go(func() { n.places.AgeAudit(ctx, func() bool { return local{n}.Leads(0) }) })
	supervise := func(work string, loop func(context.Context)) {
		n.bg.Go(func() { n.engine.Supervise(ctx, work, loop) })
	}
	supervise("the balancer", n.balance)
	supervise("the history of metrics", n.history.run)
	n.bg.Go(func() { n.rewrites.finish(ctx) })
	n.bg.Go(func() { n.reassign(ctx) })
	supervise("the history of queries", n.queries.run)
	supervise("the expiry of session records", n.engine.ExpireRecords)
	supervise("the maintenance of plugins", n.plugins.Run)
	supervise("the purge of dropped collections", func(ctx context.Context) { n.engine.ReclaimCollections(ctx, n.host.DiskFullSince) })
	if n.cfg.Traces.To != "" {
		supervise("the export of traces", n.sendTraces)
	}
	if n.cfg.Join != "" && n.identity.Load() == nil {
		n.bg.Go(func() { n.join(ctx) })
	}
	n.bg.Go(func() {
		if err := n.clients.Serve(n.listeners.client); err != nil && !errors.Is(err, wire.ErrServerClosed) {
			n.die(fmt.Errorf("client port failed: %w", err))
		}
	})
	n.bg.Go(func() { _ = n.clients.Serve(n.inside) }) // it ends when the clients' server does
	n.serveMongo()
	n.portsOpen.Store(true)
	gate := n.gate()
	n.httpAPI = httpapi.New(httpapi.Options{
		Engine: n.engine, Gate: gate, Native: n.clients, Origins: n.cfg.HTTPOrigins, KnownHost: n.knownHost, Version: Version,
		Trace: n.protocolTracing(), Connect: n.own.get,
	})
	n.http = serveHTTP(n.httpPort, n.cfg.TLS, n.metrics, n.ready, gate, n.httpAPI, n.scim(gate), n.dashboard(gate))
}

// die reports the one error that ends the process.
func (n *Node) die(err error) {
	select {
	case n.fatal <- err:
	default:
	}
}

// Fatal gives the error after which the process must end: its disk failed or
// stalled, or a port did. Nothing is served any more, and there is no orderly
// end: what the disk still does cannot be trusted.
func (n *Node) Fatal() <-chan error { return n.fatal }

// Ready says why this node cannot do its part in the cluster; nil if it can.
func (n *Node) Ready() error { return n.notReady() }

// Host is what runs the node's groups, for checkers that compare replicas.
func (n *Node) Host() *shardgroup.Host { return n.host }

// Placement is the newest state of the placement group that this node has seen.
func (n *Node) Placement() *placement.View { return n.places.View() }

// Groups are this node's replicas, the placement group first.
func (n *Node) Groups() []api.GroupStatus { return n.groupStatus() }

// Close ends the node at once, without handing anything over, and joins every
// goroutine.
func (n *Node) Close() error {
	n.stopping.Store(true)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return n.close(ctx)
}

// ID is the node's name.
func (n *Node) ID() string { return n.cfg.ID }

// ClientAddr is where clients connect.
func (n *Node) ClientAddr() string { return n.info().ClientAddr }

// HTTPAddr is where /healthz, /readyz and /metrics are.
func (n *Node) HTTPAddr() string { return n.info().HTTPAddr }

// info is how the node presents itself.
func (n *Node) info() api.NodeInfo {
	addr := func(advertise string, l net.Listener) string {
		if advertise != "" {
			return advertise
		}
		return l.Addr().String()
	}
	return api.NodeInfo{
		ID:         n.cfg.ID,
		ClientAddr: addr(n.cfg.AdvertiseClientAddr, n.listeners.client),
		PeerAddr:   addr(n.cfg.AdvertisePeerAddr, n.listeners.peer),
		HTTPAddr:   addr(n.cfg.AdvertiseHTTPAddr, n.listeners.http),
		Region:     n.cfg.Region, Zone: n.cfg.Zone,
		Incarnation: n.dir.id.Incarnation,
		Level:       uint32(placement.LatestLevel),
	}
}

// hello accepts a client.
func (n *Node) hello(info *wire.ConnInfo, h *api.Hello) (api.HelloReply, *api.Error) {
	if no := n.admit(info.Conn); no != nil {
		return api.HelloReply{}, no
	}
	who, _ := certs.Of(info.Conn)
	if httpapi.CrossOrigin(info.Conn) {
		who = certs.Identity{}
	}
	n.native.Accept(info, who.Client)
	n.engine.Auth.Certified(who.Client, info.Remote)
	id := n.clusterID()
	replaces := h.DevPort != 0 && h.DevPort == n.cfg.devPort
	if replaces && !n.places.View().Ready {
		return api.HelloReply{}, api.Refuse(api.CodeUnavailable, "idb dev is starting (retry)")
	}
	if h.ClusterID != "" && id != "" && h.ClusterID != id && !replaces {
		return api.HelloReply{}, &api.Error{Code: api.CodeWrongCluster, Message: fmt.Sprintf(
			"node %s belongs to cluster %s, not %s (check the address)", n.self, id, h.ClusterID)}
	}
	if h.ClusterID != "" && id == "" {
		return api.HelloReply{}, &api.Error{Code: api.CodeNotInitialised, Message: fmt.Sprintf(
			"node %s belongs to no cluster, not to %s (it is new, or its data directory was replaced)", n.self, h.ClusterID)}
	}
	v := n.places.View()
	reply := api.HelloReply{
		Server: serverName(), NodeID: n.cfg.ID, ClusterID: id,
		Now:           uint64(n.clock.Now()),
		MaxDocument:   uint32(cmp.Or(n.cfg.MaxDocumentBytes, v.Level.Form().MaxBytes())),
		TopologyEpoch: uint64(v.Epoch),
		DevPort:       n.cfg.devPort,
	}
	if v.Epoch != 0 && v.Level < placement.Level2 { // a node that has just joined knows no map yet
		reply.Version = 1 // documents of doc.Form2 are not stored yet
	}
	return reply, nil
}

// renegotiate has clients speak the newer protocol when the cluster level allows it.
func (n *Node) renegotiate(ctx context.Context) {
	if _, err := n.places.WaitFor(ctx, func(v *placement.View) bool { return v.Level >= placement.Level2 }); err == nil {
		n.clients.Renegotiate()
	}
}

// locate is where a document belongs, if its collection is known here.
func (n *Node) locate(c placement.CollectionID, id string) (placement.PartitionID, bool) {
	v := n.places.View()
	known, ok := unique.Owner(v.State, c)
	if !ok {
		return 0, false
	}
	if unique.IsEntries(c) {
		return unique.Partition(known.Hash(), id, v.Partitions()), true
	}
	return placement.PartitionID(api.Partition(known.Hash(), known.Options.Separator, id, v.Partitions())), true
}

// Retention is how much history a collection keeps. Not ok: this node does not
// know the collection.
func (n *Node) Retention(id placement.CollectionID) (shardgroup.Retention, bool) {
	v := n.places.View()
	c, ok := unique.Owner(v.State, id)
	if !ok {
		return shardgroup.Retention{}, false // perhaps newer than this view
	}
	seconds := cmp.Or(c.Options.RetentionSeconds, v.Settings.RetentionSeconds)
	r := shardgroup.Retention{Versions: c.Options.RetentionVersions, Forever: seconds == api.RetainForever}
	if !r.Forever {
		const most = 200 * 365 * 24 * 3600 // what a Duration holds, with room
		r.Age = time.Duration(min(seconds, most)) * time.Second
	}
	return r, true
}

// Shutdown hands leaderships over, lets what has begun end, and closes. When
// ctx ends first it closes at once, which is safe too.
func (n *Node) Shutdown(ctx context.Context) error {
	if n.stopping.Swap(true) {
		return errors.New("node: already stopping")
	}
	if len(n.places.View().Nodes) > 1 {
		n.handOver(ctx)
	}
	n.drain(ctx) // the reconciler still runs: catalog changes wait for it in the groups that nobody took over
	return n.close(ctx)
}

const (
	// readGrace is how long a port waits for all its requests at a shutdown.
	readGrace = 2 * time.Second
	// writeGrace is how long all ports together wait for running writes. Too short leaves a large write partly
	// done; too long gets the process killed by its supervisor (scripts/deploy).
	writeGrace = 20 * time.Second
	// auditGrace is how much of writeGrace a shutdown may spend on audit events, which need a quorum.
	auditGrace = 2 * time.Second
)

// drain stops accepting connections, waits for the running requests, and records the queued audit events.
func (n *Node) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, writeGrace)
	defer cancel()
	briefly := func(drain func(context.Context) error) {
		ctx, cancel := context.WithTimeout(ctx, readGrace)
		defer cancel()
		_ = drain(ctx) // close cancels the reads that are left
	}
	ports := []func(context.Context) error{n.clients.FinishWrites}
	if n.mongo != nil {
		briefly(n.mongo.Drain)
		ports = append(ports, n.mongo.FinishWrites)
	}
	n.own.close()
	briefly(n.clients.Drain)
	if n.http != nil {
		ports = append(ports, n.httpAPI.FinishWrites)
	}
	var all sync.WaitGroup
	for _, finish := range ports {
		all.Go(func() {
			if errors.Is(finish(ctx), context.DeadlineExceeded) {
				n.log.Warn("shutdown cancels running writes, which may be partly done", "waited", writeGrace)
			}
		})
	}
	all.Wait()
	flush, cancel := context.WithTimeout(ctx, auditGrace)
	defer cancel()
	if !n.engine.Auth.FlushEvents(flush) {
		n.log.Warn("the last audit events may be lost, because the placement group did not record them in time")
	}
}

// handOver gives every leadership to somebody else, in parallel. A group that
// cannot be handed over elects a leader by itself.
func (n *Node) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second+4*n.links.roundTrip())
	defer cancel()
	n.host.HandOver(ctx)
}

// close ends what was started, in reverse. It is called with a half-made node
// too, and more than once: by whoever ends one node of a Dev, and by its
// Shutdown.
func (n *Node) close(ctx context.Context) error {
	n.ending.Do(func() { n.ended = n.closeOnce(ctx) })
	return n.ended
}

func (n *Node) closeOnce(ctx context.Context) (err error) {
	n.clocks.stop()
	n.stopReconciler()
	if n.stopBackground != nil {
		n.stopBackground()
	}
	if n.mongo != nil {
		err = errors.Join(err, n.mongo.Close())
	}
	n.own.close()
	if n.clients != nil {
		dismiss, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		_ = n.clients.Dismiss(dismiss) // a client that misses it repeats its requests
		cancel()
		err = errors.Join(err, n.clients.Close())
	}
	if n.http != nil {
		n.httpAPI.Drain()
		quick, cancel := context.WithTimeout(ctx, time.Second)
		n.http.close(quick)
		cancel()
		n.httpAPI.Close()
	}
	n.keepers.Wait()
	if n.engine != nil {
		n.engine.Close()
	}
	n.bg.Wait()
	if n.stopping.Load() && ctx.Err() == nil { // a graceful shutdown
		_ = n.history.save(ctx) // a failure loses only the last minutes
		_ = n.queries.save(ctx, false)
	}
	if n.places != nil {
		n.places.Close()
	}
	if n.host != nil {
		err = errors.Join(err, n.host.Close())
	}
	if n.peers != nil {
		err = errors.Join(err, n.peers.Close())
	}
	n.clocks.bg.Wait()
	n.listeners.close()
	return errors.Join(err, n.dir.Close())
}

// features returns the standard features, the node's scheduled backups, and those of its configuration.
func (n *Node) features() []engine.Feature {
	openSink := func(c cdc.SinkConfig) (cdc.Destination, error) { return sink.Open(c, os.Getenv) }
	all := feature.All(feature.Options{OpenSink: openSink, DialLink: n.dialLink, DialPlugin: sink.Dial})
	all = append(all, engine.Feature{Name: "backups", Start: func(*engine.Engine) engine.Parts {
		return engine.Parts{Tasks: []engine.TaskKind{{Name: "backup", List: n.backupJobs}}}
	}})
	return append(all, n.cfg.Features...)
}
