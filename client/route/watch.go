package route

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// pollGrace is how long after the end of its wait a node may respond to a poll.
const pollGrace = 5 * time.Second

// watch long-polls one node after another for a newer topology. While no node is reachable, it dials the configured
// addresses again.
func (c *Cluster) watch() {
	wait := backoff{min: 50 * time.Millisecond, max: 2 * time.Second}
	var avoid *node
	for c.base.Err() == nil {
		if !c.reachable() {
			_ = c.bootstrap(c.base)
		}
		// Limit the wait: the nodes may have new addresses, which only a bootstrap can discover.
		ctx, cancel := context.WithTimeout(c.base, c.opt.DialTimeout)
		n, err := c.anyNode(ctx, avoid, 0)
		if err != nil {
			<-ctx.Done() // a rejected login fails at once
		}
		cancel()
		if err != nil {
			continue
		}
		began := time.Now()
		_ = c.watchAt(n)
		if avoid = n; time.Since(began) > wait.max {
			wait.reset()
		}
		if c.sleep(c.base, wait.next()) != nil {
			return
		}
	}
}

// watchAt polls one node until it fails.
func (c *Cluster) watchAt(n *node) error {
	conn, err := n.pick(c.base)
	if err != nil {
		return err
	}
	throttle := backoff{min: 50 * time.Millisecond, max: 2 * time.Second}
	for {
		began := time.Now()
		ctx, cancel := context.WithTimeout(c.base, c.opt.Poll+pollGrace)
		err := c.poll(ctx, conn, c.opt.Poll)
		cancel()
		if err != nil {
			return err
		}
		if n.currentState() == nodeGone {
			return nil
		}
		// Repeated immediate responses mean that the node does not hold polls, or that changes are very frequent.
		// Back off in both cases.
		if time.Since(began) > time.Second {
			throttle.reset()
		} else if err := c.sleep(c.base, throttle.next()); err != nil {
			return err
		}
	}
}

// poll requests the topology from one node, which waits up to wait for a newer one.
func (c *Cluster) poll(ctx context.Context, conn *wire.Conn, wait time.Duration) error {
	var request api.TopologyRequest
	if v := c.view.Load(); v != nil && wait > 0 {
		request = api.TopologyRequest{
			HaveEpoch:   v.Topology.Epoch,
			HaveCatalog: v.Topology.Catalog,
			WaitMillis:  uint32(wait / time.Millisecond),
		}
	}
	var t api.Topology
	if err := conn.Do(ctx, api.KindTopology, &request, &t); err != nil {
		return err
	}
	c.install(&t)
	return nil
}

// refresh requests the topology from the nodes, beginning with first unless that is nil, until one has an epoch of at
// least want. It returns early if a node is uninitialized and no cluster is known.
func (c *Cluster) refresh(ctx context.Context, first *node, want uint64) error {
	var avoid *node
	var last error
	wait := backoff{min: 10 * time.Millisecond, max: 100 * time.Millisecond}
	for try := 0; try <= 2*max(1, c.nodeCount()); try++ {
		n, err := first, error(nil)
		if n == nil || !n.usable() {
			if n, err = c.anyNode(ctx, avoid, 0); err != nil {
				return errors.Join(last, err)
			}
		}
		first = nil
		var conn *wire.Conn
		if conn, last = n.pick(ctx); last == nil {
			last = c.poll(ctx, conn, 0)
		}
		if last == nil {
			if v := c.view.Load(); v != nil && v.Topology.Epoch >= want {
				return nil
			}
		}
		avoid = n
		if rejection, ok := errors.AsType[*api.Error](last); ok && rejection.Code == api.CodeNotInitialised && !c.knowsCluster() {
			return last
		}
		if err := c.sleep(ctx, wait.next()); err != nil {
			return errors.Join(last, err)
		}
	}
	return last
}

// singleFlight lets concurrent callers share one call.
type singleFlight struct {
	mu   sync.Mutex
	done chan struct{} // nil: no call is in flight
}

// refreshTimeout limits how long a request waits for a newer topology before it is retried anyway.
const refreshTimeout = time.Second

// refreshShared fetches a topology with at least the epoch want, beginning with the node first. Concurrent callers
// share one fetch.
func (c *Cluster) refreshShared(ctx context.Context, first *node, want uint64) {
	c.refreshing.mu.Lock()
	done := c.refreshing.done
	if done == nil {
		done = make(chan struct{})
		c.refreshing.done = done
		if !c.start(func() {
			ctx, cancel := context.WithTimeout(c.base, refreshTimeout)
			_ = c.refresh(ctx, first, want)
			cancel()
			c.refreshing.mu.Lock()
			c.refreshing.done = nil
			c.refreshing.mu.Unlock()
			close(done)
		}) {
			c.refreshing.done = nil
			close(done)
		}
	}
	c.refreshing.mu.Unlock()
	select {
	case <-done:
	case <-ctx.Done():
	case <-c.base.Done():
	}
}

// Refresh fetches the topology now. It is how a caller sees a change that it
// has just made.
func (c *Cluster) Refresh(ctx context.Context) error { return c.refresh(ctx, nil, 0) }
