package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/assist"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/otlp"
	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement/balance"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/shardgroup"
)

// Config is what one node needs to know at start. The zero value of every
// field but ID and DataDir works.
type Config struct {
	// ID names the node in its cluster, for ever: 1 to 32 of [a-z0-9-].
	ID string
	// DataDir holds everything the node keeps. One process at a time.
	DataDir string

	// ClientAddr, PeerAddr and HTTPAddr are where to listen, host:port. Other
	// nodes and clients are told the same addresses, so a wildcard host needs
	// an Advertise* beside it. Zero: 127.0.0.1 and ports 7400, 7401, 7402.
	ClientAddr, PeerAddr, HTTPAddr string
	// HTTPOrigins are the web origins whose pages may call the HTTP API, or "*". Empty: CORS is off.
	HTTPOrigins []string
	// MongoAddr is where to listen for MongoDB's clients, host:port. Empty: nowhere.
	MongoAddr string
	// MongoReplicaSet names the replica set that the node presents itself as a member of. Empty: it is a mongos.
	MongoReplicaSet string
	// MongoSCRAMSHA1 lets MongoDB's clients set and use passwords of SCRAM-SHA-1.
	MongoSCRAMSHA1 bool
	// AdvertiseMongoAddr is the address that drivers learn of this member. Zero: where the node listens.
	AdvertiseMongoAddr string
	// AdvertiseClientAddr, AdvertisePeerAddr and AdvertiseHTTPAddr are what
	// others are told. Zero: where the node listens.
	AdvertiseClientAddr, AdvertisePeerAddr, AdvertiseHTTPAddr string

	// Peers are the peer addresses of other nodes, host:port by node ID. The
	// cluster keeps the addresses of its nodes; these are for when all have
	// moved and none can tell the others. Wrong ones do no harm.
	Peers map[string]string

	// Join has the client addresses, host:port,..., of nodes whose cluster this one
	// wants to be a member of. A node that belongs to a cluster ignores it.
	Join string

	// TLS encrypts the connections of all ports. Zero: they are plain.
	TLS TLS

	// MasterKey encrypts the files in DataDir. Zero: they are plain.
	MasterKey crypt.Master

	// BackupKeyFile has the key for the copies that the cluster makes by itself.
	BackupKeyFile string

	// Model answers questions in the dashboard. Zero: there is none.
	Model assist.Endpoint

	// RebuildRate is how many bytes a second this node sends to build replicas on
	// other nodes. Zero means 64 MiB.
	RebuildRate int64

	// Region and Zone spread replicas: no two in a zone where it can be helped.
	Region, Zone string

	// MaxDocumentBytes is the largest document accepted, canonical encoding.
	// Larger documents cost every replica memory and time. Zero means 16 MiB, the
	// most, and 1 MiB while nodes of an older version are in the cluster.
	MaxDocumentBytes int
	// DiskReserveBytes is kept free on the data disk: below it the node refuses
	// writes and hands its leaderships over. Too small, and the engine may run
	// into a full disk and end the process. Zero means 256 MiB.
	DiskReserveBytes uint64
	// LogBytes is how much disk the log takes, all groups together. It is
	// kept for followers that are behind; those further behind get a snapshot. Zero means 512 MiB; at least 32 MiB.
	LogBytes int64
	// StateCacheBytes is the block cache of the state engine. Zero means 64 MiB.
	StateCacheBytes int64
	// NewestBytes is the memory of documents that were written lately, for gets.
	// Zero means 16 MiB, less than zero none.
	NewestBytes int64
	// MaxClientConns bounds connections on the client port; the limit of open
	// files may leave room for fewer. Zero means 4096.
	MaxClientConns int

	// ElectionTimeout is how long a follower waits for its leader. Shorter
	// fails over faster; below the worst pause of a busy machine it elects for
	// nothing. Zero means 500ms.
	ElectionTimeout time.Duration

	// Balance is how the balancer measures and decides. Only tests set it.
	Balance balance.Options
	// BucketEntries is that of router.Options. Only tests set it.
	BucketEntries uint64

	// SlowQuery is how long a query takes that is logged, without its values. Zero means 1s,
	// less than zero that none is.
	SlowQuery time.Duration

	// Traces follow requests to the disk. Zero: none is followed.
	Traces Traces

	// RecentLog has the newest lines of the node's log, and Settings what the node was started
	// with: for those who look for the cause of something. nil and empty: not known.
	RecentLog func() []byte
	Settings  string

	// openFiles is how many files and connections the node may have open. Zero:
	// as many as the process.
	openFiles int

	// peerAddr, if not nil, knows where other nodes listen, before the cluster
	// is asked: the nodes of one process may get new ports at every start.
	peerAddr func(id string) (addr string, ok bool)
	// plainDial is Dial without this cluster's TLS, if it has any.
	plainDial certs.Dialer
	// otherPorts is the advice when a port is in use; empty: the port's flag.
	otherPorts string
	// devPort is api.HelloReply.DevPort.
	devPort uint32
	// placementsLeft counts the nodes of this process whose placement replica has not started. The last one
	// asks for votes at once, instead of after an election timeout. Nil: the other nodes are elsewhere.
	placementsLeft *atomic.Int32

	// The seams. Zero values are the real thing.
	FS        vfs.FS
	FreeSpace func(dir string) (free uint64, err error)
	Now       func() time.Time
	// Listen opens a port, and Dial connects to one: TCP.
	Listen func(addr string) (net.Listener, error)
	Dial   func(ctx context.Context, addr string) (net.Conn, error)
	// Host, if not nil, may change what the host of the groups is opened with.
	Host func(*shardgroup.Config)
	// Features are added to the standard ones. All nodes of a cluster need the same ones.
	Features []engine.Feature
	// Copies opens the destination of the cluster's copies.
	Copies func(destination string) (backup.Store, error)
}

// Defaults of the three ports.
const (
	DefaultClientAddr = "127.0.0.1:7400"
	DefaultPeerAddr   = "127.0.0.1:7401"
	DefaultHTTPAddr   = "127.0.0.1:7402"
)

func (c Config) withDefaults() Config {
	c.ClientAddr = cmp.Or(c.ClientAddr, DefaultClientAddr)
	c.PeerAddr = cmp.Or(c.PeerAddr, DefaultPeerAddr)
	c.HTTPAddr = cmp.Or(c.HTTPAddr, DefaultHTTPAddr)
	c.DiskReserveBytes = cmp.Or(c.DiskReserveBytes, 256<<20)
	c.LogBytes = cmp.Or(c.LogBytes, 512<<20)
	c.StateCacheBytes = cmp.Or(c.StateCacheBytes, defaultStateCache)
	c.MaxClientConns = cmp.Or(c.MaxClientConns, 4096)
	c.openFiles = cmp.Or(c.openFiles, openFileLimit())
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, 500*time.Millisecond)
	c.SlowQuery = cmp.Or(c.SlowQuery, time.Second)
	c.FS = cmp.Or(c.FS, vfs.OS())
	if c.FreeSpace == nil {
		c.FreeSpace = func(dir string) (uint64, error) {
			s, err := vfs.SpaceOf(c.FS, dir)
			return s.FreeBytes, err
		}
	}
	if c.Copies == nil {
		c.Copies = func(destination string) (backup.Store, error) { return backup.Open(destination, os.Getenv) }
	}
	if c.Listen == nil {
		c.Listen = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	}
	if c.Dial == nil {
		c.Dial = certs.TCP
	}
	return c
}

var nodeIDPattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,31}$`)

func (c Config) validate() error {
	if c.ID == "" {
		return fmt.Errorf("a node name is required: use --id, for example --id n1")
	}
	if !nodeIDPattern.MatchString(c.ID) {
		return fmt.Errorf("node ID %q: use 1 to 32 of a-z, 0-9 and -, starting with a letter or digit", c.ID)
	}
	if c.DataDir == "" {
		return fmt.Errorf("a data directory is required: use --data DIR")
	}
	for _, a := range []struct{ name, listen, advertise string }{
		{"client-addr", c.ClientAddr, c.AdvertiseClientAddr},
		{"peer-addr", c.PeerAddr, c.AdvertisePeerAddr},
		{"http-addr", c.HTTPAddr, c.AdvertiseHTTPAddr},
	} {
		host, _, err := net.SplitHostPort(a.listen)
		if err != nil {
			return fmt.Errorf("--%s %q: want HOST:PORT, for example 127.0.0.1:7400", a.name, a.listen)
		}
		if ip := net.ParseIP(host); a.advertise == "" && (host == "" || ip != nil && ip.IsUnspecified()) {
			return fmt.Errorf("--%s %q is a wildcard address that others cannot dial: also set --advertise-%s HOST:PORT", a.name, a.listen, a.name)
		}
	}
	if err := c.validateMongo(); err != nil {
		return err
	}
	for id, addr := range c.Peers {
		if !nodeIDPattern.MatchString(id) {
			return fmt.Errorf("--peers: %q is no node ID (want NAME=HOST:PORT,..., for example n1=10.0.0.1:7401)", id)
		}
		host, port, err := net.SplitHostPort(addr)
		if err != nil || host == "" || port == "" {
			return fmt.Errorf("--peers: %q of node %s: want HOST:PORT, for example 10.0.0.1:7401", addr, id)
		}
	}
	for _, addr := range c.joinAddrs() {
		if host, port, err := net.SplitHostPort(addr); err != nil || host == "" || port == "" {
			return fmt.Errorf("--join: %q: want HOST:PORT,..., the client addresses of nodes of the cluster", addr)
		}
	}
	if c.Traces.To != "" {
		if err := otlp.Check(c.Traces.To); err != nil {
			return fmt.Errorf("--trace-to: %w", err)
		}
	}
	if err := c.TLS.validate(); err != nil {
		return err
	}
	if c.MaxDocumentBytes != 0 && c.MaxDocumentBytes < 1024 || c.MaxDocumentBytes > api.MaxDocumentBytes {
		return fmt.Errorf("max document size %d bytes: choose 1024 to %d", c.MaxDocumentBytes, api.MaxDocumentBytes)
	}
	if c.LogBytes < 32<<20 {
		return fmt.Errorf("log size %d bytes: choose 32MiB or more", c.LogBytes)
	}
	if c.ElectionTimeout < 50*time.Millisecond || c.ElectionTimeout > time.Minute {
		return fmt.Errorf("election timeout %v: choose 50ms to 1m", c.ElectionTimeout)
	}
	return nil
}

// joinAddrs are the addresses in Join.
func (c Config) joinAddrs() []string {
	if c.Join == "" {
		return nil
	}
	return strings.Split(c.Join, ",")
}

// serverName is how the node presents itself on the wire.
func serverName() string { return "idb " + Version + " " + runtime.GOOS + "/" + runtime.GOARCH }
