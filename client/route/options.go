package route

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/wire"
)

// Options configure a Cluster. Addrs is required; zero means the default in
// every other field.
type Options struct {
	// Addrs are client addresses of some nodes of the cluster, host:port. The
	// other nodes are learned from them.
	Addrs []string
	// ClusterID is the expected cluster. Empty means the first that responds.
	ClusterID string
	// Name identifies the client in the servers' logs. Empty means "idb-go".
	Name string
	// Region is the client's. Its nodes get the requests that any node can serve. Empty: the nearest is measured.
	Region string
	// Dial opens a connection. Nil means TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Login authenticates a connection after its hello. Nil means anonymous.
	Login func(context.Context, *wire.Conn) error
	// ConnsPerNode is how many connections carry the requests to one node. One
	// is enough for most loads; more help when many cores send large documents.
	// Zero means 2.
	ConnsPerNode int
	// DialTimeout bounds one attempt to connect, hello included. Too short never
	// connects over a slow network; too long makes a vanished node cost more.
	// Zero means 2s.
	DialTimeout time.Duration
	// Silence is how long a node with pending requests may send nothing before it is pinged. After the same time
	// again, its connection is closed and its requests are retried elsewhere. Too short drops busy nodes; too long
	// delays the failover from a stopped node. Zero means 1s.
	Silence time.Duration
	// Patience is the retry deadline of a request whose context has no deadline. It does not interrupt an attempt.
	// Zero means no limit.
	Patience time.Duration
	// Poll is how long a node may hold a request for a newer topology.
	// Zero means 30s.
	Poll time.Duration
	// Trace returns the span that a request belongs to. Nil disables tracing.
	Trace func(ctx context.Context) (trace.Context, bool)
	// Logger receives connection and topology events at debug level. Nil discards them.
	Logger *slog.Logger
}

func (o Options) withDefaults() Options {
	o.Name = cmp.Or(o.Name, "idb-go")
	if o.Dial == nil {
		var d net.Dialer
		o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return d.DialContext(ctx, "tcp", addr)
		}
	}
	o.ConnsPerNode = cmp.Or(o.ConnsPerNode, 2)
	o.DialTimeout = cmp.Or(o.DialTimeout, 2*time.Second)
	o.Silence = cmp.Or(o.Silence, time.Second)
	o.Poll = cmp.Or(o.Poll, 30*time.Second)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return o
}

func (o Options) validate() error {
	if len(o.Addrs) == 0 {
		return errors.New("no address given: name at least one node as host:port")
	}
	for _, a := range o.Addrs {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return errors.New("address " + a + " is not host:port")
		}
	}
	if o.ConnsPerNode < 0 || o.ConnsPerNode > 64 {
		return errors.New("connections per node must be 1 to 64")
	}
	return nil
}
