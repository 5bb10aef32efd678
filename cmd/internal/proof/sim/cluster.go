package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/crypt"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/shardgroup"
)

// ClusterOptions shape a cluster. The zero value works.
type ClusterOptions struct {
	Features   []engine.Feature // in addition to the standard ones
	Nodes      int              // zero means 3
	Spares     int              // machines beside them that ask to join
	Shards     int              // shard groups; zero means 1
	Replicas   int              // of each group; zero means all nodes, at most 5
	Partitions int              // a prime; zero means 7
	// Zones puts every machine into a zone of its own, named after it.
	Zones bool
	// Regions has the region of each machine, by its name.
	Regions map[string]string
	// Encrypted gives the first two of every three machines a data key of their own.
	Encrypted bool
	// Host may change what every node's host is opened with.
	Host func(*shardgroup.Config)
	// Log hears what the nodes say. Nil: nobody does.
	Log hclog.Logger
	// Seed makes every choice of network and drives. Raft's are its own.
	Seed uint64
	// Net is a network that the cluster shares with others; Prefix then tells their
	// machines apart. Nil: it has its own.
	Net    *Network
	Prefix string
}

func (o ClusterOptions) withDefaults() ClusterOptions {
	if o.Nodes == 0 {
		o.Nodes = 3
	}
	if o.Shards == 0 {
		o.Shards = 1
	}
	if o.Replicas == 0 {
		o.Replicas = min(o.Nodes, 5)
	}
	if o.Partitions == 0 {
		o.Partitions = 7
	}
	if o.Host == nil {
		o.Host = func(*shardgroup.Config) {}
	}
	if o.Log == nil {
		o.Log = hclog.NewNullLogger()
	}
	if o.Net == nil {
		o.Net = NewNetwork(rand.New(rand.NewPCG(o.Seed, 1)))
	}
	return o
}

// Cluster is machines, a network between them, and clients. It belongs to one
// synctest bubble.
type Cluster struct {
	login []client.Option // of Dial; set before the load begins

	o      ClusterOptions
	Net    *Network
	Nodes  []*Node
	copies *vault
	log    hclog.Logger
	begun  time.Time
	filled atomic.Bool // a disk has been filled

	mu      sync.Mutex
	closed  bool      // guarded by mu
	notes   []string  // guarded by mu; what happened, for the report
	fatals  []string  // guarded by mu; processes that ended themselves
	halts   []string  // guarded by mu; replicas that stopped for good
	undone  []error   // guarded by mu; what the operator asked for in vain
	healed  time.Time // guarded by mu; the last time that everything was
	replays int       // groups whose log was replayed in full

	disksAtHalt map[string]*disk // guarded by mu; nil: no replica has halted
	taken       map[string]int   // guarded by mu; steps by which nodes and replicas came and went
	reaper      *reaper          // guarded by mu; nil: nobody dies at them

	bg sync.WaitGroup // lives of processes
}

// NewCluster makes machines that are off.
func NewCluster(o ClusterOptions) *Cluster {
	o = o.withDefaults()
	c := &Cluster{
		o: o, log: o.Log, begun: time.Now(),
		Net: o.Net, copies: newVault(rand.New(rand.NewPCG(o.Seed, 5))),
	}
	for i := range o.Nodes + o.Spares {
		c.Nodes = append(c.Nodes, &Node{
			c: c, ID: fmt.Sprintf("%sn%d", o.Prefix, i+1), Drive: NewDrive(rand.New(rand.NewPCG(o.Seed, uint64(100+i)))),
			joins: i >= o.Nodes,
		})
		if o.Encrypted && i%3 != 2 {
			c.Nodes[i].Drive.keys = crypt.NewKeyring()
		}
	}
	return c
}

// since is the virtual time that has passed.
func (c *Cluster) since() time.Duration { return time.Since(c.begun) }

// note remembers something for the report of a failure.
func (c *Cluster) note(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.notes = append(c.notes, fmt.Sprintf("%8.3fs  %s", c.since().Seconds(), fmt.Sprintf(format, args...)))
}

func (c *Cluster) fatal(n *Node, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fatals = append(c.fatals, n.ID+": "+err.Error())
}

func (c *Cluster) stuck(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.undone = append(c.undone, err)
}

func (c *Cluster) halted(n *Node, h *shardgroup.HaltError) {
	c.note("%s halts a replica: %v", n.ID, h)
	disks := c.copyDisks()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.disksAtHalt == nil {
		c.disksAtHalt = disks
	}
	c.halts = append(c.halts, n.ID+": "+h.Error())
}

// failures are the halted replicas, the operator's failed requests and, unless they
// may, the processes that ended themselves.
func (c *Cluster) failures(mayEndItself bool) (all []error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, h := range c.halts {
		all = append(all, fmt.Errorf("a replica halted: %s", h))
	}
	if !mayEndItself {
		for _, f := range c.fatals {
			all = append(all, fmt.Errorf("a process ended itself without a fault of its disk: %s", f))
		}
	}
	return append(all, c.undone...)
}

// Notes are what happened, in order.
func (c *Cluster) Notes() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.notes)
}

func (c *Cluster) closing() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// Node is a machine by its name.
func (c *Cluster) Node(id string) *Node {
	for _, n := range c.Nodes {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// Addrs are the client addresses.
func (c *Cluster) Addrs() []string {
	addrs := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		addrs[i] = clientAddr(n.ID)
	}
	return addrs
}

// Dial connects a client that runs on a machine of its own.
func (c *Cluster) Dial(ctx context.Context, name string, opts ...client.Option) (*client.DB, error) {
	port := c.Net.Join(name)
	return client.Dial(ctx, "idb://"+strings.Join(c.Addrs(), ","),
		slices.Concat([]client.Option{client.WithDialer(port.Dial), client.WithName(name)}, c.login, opts)...)
}

// createAdmin creates the first user, as whom Dial then logs in.
func (c *Cluster) createAdmin(ctx context.Context) error {
	const user, password = "admin", "the password of the simulator"
	db, err := c.Dial(ctx, "admin")
	if err != nil {
		return err
	}
	defer db.Close()
	c.login = []client.Option{client.WithUser(user, password)}
	return db.CreateUser(ctx, user, password, "admin")
}

// dialer is a machine's as MongoDB's driver takes it.
type dialer struct{ port *Port }

func (d dialer) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	return d.port.Dial(ctx, addr)
}

// closeMongoCursors closes the cursors whose clients lost their connection. They hold history until they time out.
func (c *Cluster) closeMongoCursors(ctx context.Context) error {
	for _, n := range c.Nodes {
		if running := n.Running(); running == nil || running.Identity() == nil { // it has served no client
			continue
		}
		o := options.Client().SetHosts([]string{mongoAddr(n.ID)}).SetDirect(true)
		driver, err := mongo.Connect(o.SetDialer(dialer{c.Net.Join(clientMachine)}))
		if err != nil {
			return err
		}
		err = driver.Database("admin").RunCommand(ctx, bson.M{"killAllSessions": bson.A{}}).Err()
		if err := errors.Join(err, driver.Disconnect(ctx)); err != nil {
			return fmt.Errorf("close the cursors of %s: %w", n.ID, err)
		}
	}
	return nil
}

// DialMongo connects MongoDB's driver.
func (c *Cluster) DialMongo(name string) (*mongo.Client, error) {
	var all []string
	for _, n := range c.Nodes {
		all = append(all, mongoAddr(n.ID))
	}
	return mongo.Connect(options.Client().SetHosts(all).SetDialer(dialer{c.Net.Join(name)}).SetServerSelectionTimeout(patience))
}

// Form starts every machine and makes a cluster of them.
func (c *Cluster) Form(ctx context.Context) error {
	for _, n := range c.Nodes {
		n.Start()
	}
	db, err := c.Dial(ctx, "admin")
	if err != nil {
		return err
	}
	defer db.Close()
	for {
		_, err = db.InitCluster(ctx, client.InitRequest{
			Nodes: c.Addrs()[:c.o.Nodes], Shards: uint32(c.o.Shards), Replicas: uint32(c.o.Replicas), Partitions: uint32(c.o.Partitions),
		})
		var e *client.Error
		if err == nil || errors.As(err, &e) && e.Code == api.CodeClusterExists {
			break
		}
		if ctx.Err() != nil {
			return fmt.Errorf("form the cluster: %w", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	return c.AwaitReady(ctx)
}

// AwaitReady waits until every machine of the cluster can do its part.
func (c *Cluster) AwaitReady(ctx context.Context) error {
	for {
		var why error
		for _, n := range c.Nodes {
			if why = n.Ready(); why != nil && !c.outside(n) {
				break
			}
			why = nil
		}
		if why == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("the cluster is not ready: %w", why)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// Heal ends every fault and starts every machine.
func (c *Cluster) Heal() {
	c.Net.Heal()
	for _, n := range c.Nodes {
		n.Resume()
		n.Drive.Repair()
		n.SetClock()
		n.Start()
	}
	c.mu.Lock()
	c.healed = time.Now()
	c.mu.Unlock()
}

func (c *Cluster) wasHealed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.healed.IsZero()
}

// healthyFor is how long nothing has been wrong, at most since a time.
func (c *Cluster) healthyFor(since time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.healed.After(since) {
		since = c.healed
	}
	return time.Since(since)
}

// Close ends every process and joins what it has started.
func (c *Cluster) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	for _, n := range c.Nodes {
		n.Resume()
		n.Drive.Repair()
		n.Kill()
	}
	c.bg.Wait()
}
