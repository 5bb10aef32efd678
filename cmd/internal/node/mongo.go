package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"time"

	"github.com/prometheus/procfs"

	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm/plan"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/protocol/mongo"
)

var replicaSetPattern = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

func (c Config) validateMongo() error {
	if _, _, err := net.SplitHostPort(c.MongoAddr); err != nil && c.MongoAddr != "" {
		return fmt.Errorf("--mongo-addr %q: want HOST:PORT, for example 127.0.0.1:27017", c.MongoAddr)
	}
	advertised := cmp.Or(c.AdvertiseMongoAddr, c.MongoAddr)
	host, port, err := net.SplitHostPort(advertised)
	switch {
	case c.MongoReplicaSet == "" && c.AdvertiseMongoAddr != "":
		return errors.New("--advertise-mongo-addr needs --mongo-replica-set NAME: only a replica set tells drivers its addresses")
	case c.MongoReplicaSet == "":
		return nil
	case !replicaSetPattern.MatchString(c.MongoReplicaSet):
		return fmt.Errorf("--mongo-replica-set %q: use 1 to 64 letters, digits and any of . _ -", c.MongoReplicaSet)
	case c.MongoAddr == "":
		return errors.New("--mongo-replica-set needs --mongo-addr HOST:PORT")
	case err != nil || port == "":
		return fmt.Errorf("--advertise-mongo-addr %q: want HOST:PORT, for example db1.example.com:27017", advertised)
	case host == "" || net.ParseIP(host).IsUnspecified():
		return fmt.Errorf("%q is a wildcard address that drivers cannot dial: set --advertise-mongo-addr HOST:PORT", advertised)
	}
	return nil
}

// serveMongo serves MongoDB's port, if it has an address.
func (n *Node) serveMongo() {
	if n.listeners.mongo == nil {
		return
	}
	log := n.log.Named("mongo")
	n.mongo = mongo.NewServer(mongo.Options{
		Engine: n.engine,
		Admit: func(nc net.Conn) error {
			return router.AsError(n.admit(nc))
		},
		Unavailable: n.unavailable,
		CPUTime:     func() time.Duration { return time.Duration(n.load().CPUMicros) * time.Microsecond },
		Host:        n.measureHost,
		Logins:      n.logins,
		SCRAMSHA1:   n.cfg.MongoSCRAMSHA1,
		Logger:      log,
		Version:     Version,
		MaxConns:    n.files.mongo,
		Running:     n.running,
		PlanCaches:  n.planCaches,
		Observe:     n.metrics.observeMongo,
		Trace:       n.protocolTracing(),

		ReplicaSet:       n.cfg.MongoReplicaSet,
		Address:          cmp.Or(n.cfg.AdvertiseMongoAddr, n.MongoAddr()),
		HeartbeatTimeout: 2 * n.cfg.ElectionTimeout,
	})
	for kind, handle := range n.mongo.PeerHandlers() {
		n.peers.Handle(kind, func(ctx context.Context, _ placement.NodeID, body []byte) ([]byte, error) { return handle(ctx, body) })
	}
	n.bg.Go(func() {
		if err := n.mongo.Serve(n.listeners.mongo); err != nil && !errors.Is(err, wire.ErrServerClosed) {
			n.die(fmt.Errorf("port for MongoDB's clients failed: %w", err))
		}
	})
}

// measureHost leaves out the figures that the system does not report.
func (n *Node) measureHost() mongo.Host {
	h := mongo.Host{MemoryBytes: uint64(physicalMemory()), MemoryLimitBytes: uint64(machineMemory())}
	if p, err := procfs.Self(); err == nil {
		if s, err := p.Stat(); err == nil {
			h.ResidentBytes, h.VirtualBytes = uint64(s.ResidentMemory()), uint64(s.VirtualMemory())
		}
	}
	if s, err := vfs.SpaceOf(n.cfg.FS, n.cfg.DataDir); err == nil {
		h.DiskBytes, h.DiskUsedBytes = s.TotalBytes, s.TotalBytes-min(s.FreeBytes, s.TotalBytes)
	}
	return h
}

// planCaches returns the plan caches of the node's replicas by shard group.
func (n *Node) planCaches() map[string]*plan.Cache {
	caches := map[string]*plan.Cache{}
	for _, g := range n.host.Groups() {
		caches[g.ID().String()] = g.Machine().Plans()
	}
	return caches
}

// MongoAddr is where MongoDB's clients connect; empty: nowhere.
func (n *Node) MongoAddr() string {
	if n.listeners.mongo == nil {
		return ""
	}
	return n.listeners.mongo.Addr().String()
}

// portMongo is the door's label in metrics.
const portMongo = "mongo"

// commandAwaits says that a command may wait for news.
func commandAwaits(name string) bool {
	return name == "hello" || name == "isMaster" || name == "ismaster" || name == "getMore"
}

// observeMongo counts one answered command.
func (m *metrics) observeMongo(o mongo.Observation) {
	if !commandAwaits(o.Command) {
		m.load(o.Took)
	}
	known, ok := m.commands.Load(o.Command)
	if !ok {
		known, _ = m.commands.LoadOrStore(o.Command, m.ofKind(portMongo, o.Command))
	}
	c := known.(*kindMetrics)
	c.count(o.Took, o.BytesIn, o.BytesOut)
	if o.Code == 0 {
		c.ok.Inc()
		return
	}
	m.requests.WithLabelValues(portMongo, o.Command, mongo.CodeName(o.Code)).Inc()
}
