package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/devlogin"
	"github.com/impossibledb/idb/fsm/vfs"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/admin"
)

// DevConfig of a cluster in one process.
type DevConfig struct {
	// Dir holds one data directory per node.
	Dir string
	// Nodes is 1 or 3. Zero means as many as Dir was made with, or 1.
	Nodes int
	// Port is the first node's client port; its peer and HTTP ports and that for
	// MongoDB's clients follow, and the next node is ten further. Zero: ports that the system chooses.
	Port int
	// Shards is how many shard groups to form. Zero means 3.
	Shards int
	// AutoGroups forms one shard group instead, and lets the cluster add more.
	AutoGroups bool
	// Partitions is a prime. Zero means placement.DefaultPartitions.
	Partitions int
	// Node is what every node starts from; its ID, directory and addresses are
	// set here.
	Node Config
	// Secure encrypts connections and makes a user admin. Dev.URL has what clients need.
	Secure bool
	// TestUserRole, if set, starts a login page whose users have this role, and makes a user admin.
	TestUserRole string
	// Temporary says that Dir is deleted on exit. Clients then continue with the next such cluster on this Port.
	Temporary bool

	now func(node int) func() time.Time // a clock for each node; for tests
}

// addr is the listen address at a distance from Port.
func (c *DevConfig) addr(offset int) string {
	if c.Port == 0 {
		return "127.0.0.1:0"
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(c.Port+offset))
}

// Dev is a whole cluster in one process: real nodes with directories, logs and
// ports of their own, formed and ready.
type Dev struct {
	nodes []*Node
	fatal chan error
	done  chan struct{}
	bg    sync.WaitGroup
	addrs sync.Map // node ID → peer address, both strings

	dir    string // has the files that clients need
	secure bool
	login  *devlogin.Server // nil without test users
}

func (d *Dev) peerAddr(id string) (string, bool) {
	if addr, ok := d.addrs.Load(id); ok {
		return addr.(string), true
	}
	return "", false
}

// DevNodes is how many nodes the cluster in a directory has, or, where there is
// none yet, how many are wanted; 0: any number. Another number than the
// directory's is an error, for the rest of the nodes would be waited for.
func DevNodes(dir string, want int) (int, error) {
	fs := vfs.OS()
	if _, err := vfs.ReadFile(fs, filepath.Join(dir, fileIdentity), maxIdentityBytes); err == nil {
		return 0, fmt.Errorf("data directory %s is that of one node (start it with idb node, or give idb dev another directory)", dir)
	}
	b, err := vfs.ReadFile(fs, filepath.Join(dir, "n1", fileCluster), maxIdentityBytes)
	var id *admin.Identity
	if err == nil {
		id, err = admin.DecodeIdentity(b)
	}
	if err != nil { // there is none, or the start says what is wrong with it
		return max(want, 1), nil
	}
	if has := len(id.Members); want == 0 || want == has {
		return has, nil
	}
	return 0, fmt.Errorf("data directory %s was made with --nodes %d, not %d (leave --nodes out, or give another directory)", dir, len(id.Members), want)
}

// StartDev starts the nodes and forms the cluster if it is new.
func StartDev(ctx context.Context, cfg DevConfig, log hclog.Logger) (_ *Dev, err error) {
	if cfg.Nodes, err = DevNodes(cfg.Dir, cfg.Nodes); err != nil {
		return nil, err
	}
	wantedShards := cfg.Shards
	cfg.Shards = cmp.Or(cfg.Shards, 3)
	if cfg.AutoGroups {
		cfg.Shards = 0
	}
	cfg.Partitions = cmp.Or(cfg.Partitions, placement.DefaultPartitions)
	d := &Dev{dir: cfg.Dir, secure: cfg.Secure, fatal: make(chan error, 1), done: make(chan struct{})}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.Shutdown(context.WithoutCancel(ctx)))
		}
	}()
	var files []certs.Files
	if cfg.Secure {
		if files, err = devFiles(cfg.Dir, cfg.Nodes); err != nil {
			return nil, err
		}
	}
	if cfg.Temporary {
		cfg.Node.devPort = uint32(cfg.Port)
	}
	cfg.Node.placementsLeft = new(atomic.Int32)
	cfg.Node.placementsLeft.Store(int32(cfg.Nodes))
	var addrs []string
	for i := range cfg.Nodes {
		c := cfg.Node
		if cfg.Secure {
			c.TLS = TLS{Files: files[i]}
		}
		c.ID = "n" + strconv.Itoa(i+1)
		c.DataDir = filepath.Join(cfg.Dir, c.ID)
		addr := func(offset int) string { return cfg.addr(10*i + offset) }
		c.ClientAddr, c.PeerAddr, c.HTTPAddr, c.MongoAddr = addr(0), addr(1), addr(2), addr(3)
		c.peerAddr, c.otherPorts = d.peerAddr, "others with --port"
		c.openFiles = openFileLimit() / cfg.Nodes
		if cfg.now != nil {
			c.Now = cfg.now(i)
		}
		n, err := Start(ctx, c, log)
		if err != nil {
			return nil, err
		}
		d.nodes = append(d.nodes, n)
		d.addrs.Store(c.ID, n.info().PeerAddr)
		addrs = append(addrs, n.ClientAddr())
	}
	if cfg.TestUserRole != "" { // The nodes have locked the directory by now.
		d.login, err = devlogin.Start(cfg.Dir, cfg.addr(devLoginOffset))
		if err != nil {
			return nil, fmt.Errorf("the login page of test users: %w", err)
		}
	}
	for _, n := range d.nodes {
		d.bg.Go(func() {
			select {
			case err := <-n.Fatal():
				select {
				case d.fatal <- fmt.Errorf("node %s: %w", n.ID(), err):
				default:
				}
			case <-d.done:
			}
		})
	}
	// A cluster that is formed may have users, and would deny the requests of another init.
	if !d.nodes[0].places.View().Ready {
		_, err = d.nodes[0].init.Init(ctx, &api.ClusterInitRequest{
			Nodes: addrs, Shards: uint32(cfg.Shards), Replicas: uint32(cfg.Nodes), Partitions: uint32(cfg.Partitions),
		})
		var refusal *api.Error
		if err != nil && !(errors.As(err, &refusal) && refusal.Code == api.CodeClusterExists) {
			return nil, err
		}
	}
	if has := len(d.nodes[0].places.View().Groups); wantedShards != 0 && has != 0 && has != wantedShards {
		return nil, fmt.Errorf("data directory %s has %d shard groups, not %d (omit --shards, and use idb cluster groups)", cfg.Dir, has, wantedShards)
	}
	if err := d.awaitReady(ctx); err != nil {
		return d, err
	}
	switch {
	case d.login != nil:
		return d, d.admitTestUsers(ctx, cfg.TestUserRole)
	case cfg.Secure:
		return d, d.makeAdmin(ctx, cfg.Dir)
	}
	return d, nil
}

// awaitReady waits until every node says that it is.
func (d *Dev) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		var why error
		for _, n := range d.nodes {
			if why = n.notReady(); why != nil {
				break
			}
		}
		if why == nil {
			return nil
		}
		select {
		case <-tick.C:
		case err := <-d.fatal:
			return err
		case <-ctx.Done():
			return fmt.Errorf("the cluster is not ready: %w", why)
		}
	}
}

// Addrs are the nodes' client addresses.
func (d *Dev) Addrs() []string {
	addrs := make([]string, len(d.nodes))
	for i, n := range d.nodes {
		addrs[i] = n.ClientAddr()
	}
	return addrs
}

// MongoAddrs are where the nodes listen for MongoDB's clients.
func (d *Dev) MongoAddrs() []string {
	addrs := make([]string, len(d.nodes))
	for i, n := range d.nodes {
		addrs[i] = n.MongoAddr()
	}
	return addrs
}

// Nodes are the cluster's nodes.
func (d *Dev) Nodes() []*Node { return d.nodes }

// Fatal gives the error after which the cluster must end.
func (d *Dev) Fatal() <-chan error { return d.fatal }

// Shutdown ends all nodes at once: there is nobody left to hand leaderships to.
func (d *Dev) Shutdown(ctx context.Context) error {
	close(d.done)
	d.bg.Wait()
	errs := make([]error, len(d.nodes))
	var all sync.WaitGroup
	for _, n := range d.nodes {
		n.stopping.Store(true)
		all.Go(func() { n.drain(ctx) })
	}
	all.Wait() // a write on one node needs the replicas of the others
	for i, n := range d.nodes {
		all.Go(func() { errs[i] = n.close(ctx) })
	}
	all.Wait()
	if d.login != nil {
		errs = append(errs, d.login.Close())
	}
	return errors.Join(errs...)
}
