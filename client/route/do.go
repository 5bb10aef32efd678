package route

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

// Exchange encodes one request and decodes its response. Its methods are called from the goroutine that called Do.
type Exchange interface {
	// Place returns the request's partition in this view. If ok is false, any node accepts the request and routes it.
	Place(v *View) (partition uint32, ok bool)
	// Append appends the request's body. epoch is that of the topology that routed it. direct requests a rejection
	// instead of forwarding. Both are zero if the server routes the request.
	Append(dst []byte, epoch uint64, direct bool) []byte
	// Read decodes the response. An *api.Error is treated as if the server had rejected the request with it. Any
	// other error (see BadAnswer) means that the response is malformed. lost reports that an earlier attempt may have
	// been received without its response arriving.
	Read(body []byte, lost bool) error
}

// Wide is an Exchange that any node can serve and that involves all groups, if its method Wide returns true. It is
// sent to the node that leads most groups, if there is one.
type Wide interface {
	Exchange
	Wide() bool
}

// Mode determines the consequences of a repeated or lost request.
type Mode uint8

const (
	// Read changes nothing: it may be sent any number of times.
	Read Mode = iota
	// Write changes something, under a request ID that was never sent before.
	Write
	// Repeat is a Write whose request ID may have been sent before, by an
	// earlier call: that attempt may have been received.
	Repeat
)

// Streamer is an Exchange with a streaming response. Begin is called before each attempt, and discards the parts of
// the previous one. Part receives one part. Read is called with nil after the last.
type Streamer interface {
	Exchange
	Begin()
	Part(body []byte) error
}

// requestState is the state of one request across its attempts.
type requestState struct {
	mutates   bool
	attempts  int
	lost      bool // an attempt of this write may have been received, and has no response
	faults    int  // internal errors and malformed responses
	redirects int  // NotLeader rejections
	losses    int  // attempts without a response
	probes    int
	// leaderless reports that the last attempt failed because it did not reach a leader.
	leaderless    bool
	uninitialized int // rejections by nodes without a cluster
	token         uint64
	group         *group
	last          *node // target of the last attempt
	avoid         *node // failed last: prefer another
	rejection     *api.Error
	err           error
	start         time.Time
	wait          backoff
}

// release lets another request probe for the leader.
func (t *requestState) release() {
	if t.token != 0 {
		t.group.release(t.token)
		t.token = 0
	}
}

// responseMargin is the time before its deadline in which a write that has waited for a second is not sent again.
const responseMargin = 100 * time.Millisecond

// tooLate reports whether a request should not be sent any more. A write that is certainly not applied keeps a margin, of
// at most a tenth of the time spent: an attempt that is in flight at the deadline would make its outcome unknown.
func (t *requestState) tooLate(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	if !ok {
		return false
	}
	left := time.Until(deadline)
	if !t.mutates || t.lost {
		return left <= 0 // the context's timer may fire later
	}
	return left < min(responseMargin, time.Since(t.start)/10)
}

// target is the destination of an attempt.
type target struct {
	node   *node
	group  *group // nil: any node
	epoch  uint64
	direct bool
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// maxPooled keeps a rare large document from staying in the pool for ever.
const maxPooled = 1 << 20

// Do sends a request until it succeeds, is rejected permanently, or ctx ends. The error is a *Failure. The Exchange
// of a write must carry the same request ID in every attempt.
func (c *Cluster) Do(ctx context.Context, kind api.Kind, mode Mode, x Exchange) error {
	c.counts.requests.Add(1)
	t := requestState{
		mutates: mode != Read, lost: mode == Repeat, start: time.Now(),
		wait: backoff{min: 4 * time.Millisecond, max: 100 * time.Millisecond},
	}
	err := c.do(ctx, kind, x, &t)
	t.release()
	if err == nil {
		return nil
	}
	return c.failure(err, &t)
}

func (c *Cluster) do(ctx context.Context, kind api.Kind, x Exchange, t *requestState) error {
	retryCtx, stop := c.withRetryDeadline(ctx)
	defer func() { stop() }()
	who := c.identity.Load()
	for first := true; ; first = false {
		p, err := c.pick(retryCtx, x, t)
		if err != nil {
			if e, ok := errors.AsType[*api.Error](err); ok {
				return t.rejected(e)
			}
			return err
		}
		if t.tooLate(ctx) {
			t.release()
			return c.await(ctx, nil, nil, 0)
		}
		t.last = p.node
		l, err := p.node.pick(retryCtx)
		if c.identity.Load() != who {
			return t.rejected(api.Refuse(api.CodeNotLoggedIn, "%v during the request", errLoginChanged))
		}
		if err == nil {
			err = c.attempt(ctx, kind, l, p, x, t)
		}
		pause, err := c.handleResult(ctx, p, err, t)
		if err != nil || pause < 0 {
			return err
		}
		if first { // the first attempt may have run long: restart the retry deadline
			stop()
			retryCtx, stop = c.withRetryDeadline(ctx)
		}
		if t.token != 0 && pause > 0 {
			if t.leaderless {
				// Probes follow the group's backoff, however long this request has been retried.
				pause = t.group.probeDelay()
			} else {
				t.release()
			}
		}
		if pause > 0 {
			if err := c.sleep(retryCtx, pause); err != nil {
				return err
			}
		}
	}
}

// withRetryDeadline returns the context that limits retries: ctx if it has a deadline, and otherwise one with the
// timeout Options.Patience.
func (c *Cluster) withRetryDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok || c.opt.Patience <= 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.opt.Patience)
}

// attempt sends the request once, and decodes the response.
func (c *Cluster) attempt(
	ctx context.Context, kind api.Kind, l *wire.Conn, p target, x Exchange, t *requestState,
) error {
	p.node.busy.Add(1)
	buf := buffers.Get().(*[]byte)
	*buf = x.Append((*buf)[:0], p.epoch, p.direct)
	t.attempts++
	c.counts.attempts.Add(1)
	var response []byte
	var err error
	if s, ok := x.(Streamer); ok {
		s.Begin()
		err = l.Stream(ctx, kind, *buf, s.Part)
	} else {
		response, err = l.Call(ctx, kind, *buf)
	}
	if cap(*buf) <= maxPooled {
		buffers.Put(buf)
	}
	p.node.busy.Add(-1)
	if err != nil {
		return err
	}
	return x.Read(response, t.lost)
}

// handleResult decides what follows an attempt. A negative pause ends the request, with the returned error. Otherwise
// the request is retried after the pause.
func (c *Cluster) handleResult(ctx context.Context, p target, err error, t *requestState) (time.Duration, error) {
	if err == nil {
		if p.group != nil {
			p.group.markReachable(p.node, p.direct)
		}
		return -1, nil
	}
	t.leaderless = false
	rejection, rejected := err.(*api.Error) // a rejection is never wrapped; a wrapped one is a decoding error
	if !rejected {
		return c.handleNoResponse(ctx, p, err, t)
	}
	c.clock.Observe(rejection.Now)
	t.rejection, t.err, t.avoid = rejection, nil, nil
	switch classify(rejection.Code, t.mutates, t.lost) {
	case failFinal:
		// Only a group's leader returns these errors about a document.
		if p.group != nil && p.direct && Decisive(rejection.Code) && rejection.Code >= api.CodeNotFound {
			p.group.markReachable(p.node, true)
		}
		return -1, errFinal
	case failUnknown:
		return -1, errUnknown
	case retryAmbiguous:
		t.lost = t.mutates
	}
	switch rejection.Code {
	case api.CodeNotLeader:
		t.avoid, t.leaderless = p.node, true
		if p.group != nil {
			p.group.markNotLeader(p.node, rejection.Leader)
		}
		// A newer map may have other groups and nodes, and the watch is slow while maps change often.
		if v := c.view.Load(); v != nil && v.Topology.Epoch < rejection.Epoch {
			c.refreshShared(ctx, p.node, rejection.Epoch)
		}
		if t.redirects++; rejection.Leader != "" && rejection.Leader != p.node.id && t.redirects%3 != 0 &&
			c.known(rejection.Leader) {
			return 0, nil
		}
	case api.CodeStaleEpoch:
		t.release()
		if v := c.view.Load(); v == nil || v.Topology.Epoch <= max(p.epoch, rejection.Epoch) {
			c.refreshShared(ctx, p.node, max(rejection.Epoch, p.epoch))
			if v := c.view.Load(); v != nil && v.Topology.Epoch > p.epoch {
				return 0, nil
			}
		} else {
			return 0, nil
		}
	case api.CodeUnavailable, api.CodeOutcomeUnknown, api.CodeShuttingDown:
		t.avoid, t.leaderless = p.node, true
		if p.group != nil {
			p.group.markNotLeader(p.node, rejection.Leader)
		}
	case api.CodeNotInitialised:
		t.avoid = p.node
		// One node without a cluster may be new. If all are without one, retries cannot help.
		if t.uninitialized++; c.view.Load() == nil && t.uninitialized > c.nodeCount() {
			return -1, errFinal
		}
	case api.CodeInternal:
		t.avoid = p.node
		if t.faults++; t.faults >= internalTries {
			if t.lost {
				return -1, errUnknown
			}
			return -1, errFinal
		}
	case api.CodeWrongCluster:
		return -1, errFinal
	}
	pause := t.wait.next()
	if advice := time.Duration(rejection.RetryAfterMillis) * time.Millisecond; advice > pause {
		pause = min(advice, time.Second)
	}
	return pause, nil
}

// handleNoResponse is handleResult for an attempt without a readable response.
func (c *Cluster) handleNoResponse(ctx context.Context, p target, err error, t *requestState) (time.Duration, error) {
	if errors.Is(err, ErrClosed) {
		return -1, err
	}
	if _, ok := errors.AsType[*responseError](err); ok {
		t.lost, t.err = t.mutates, err
		if t.faults++; t.faults >= internalTries {
			return -1, errGarbled
		}
		return t.wait.next(), nil
	}
	if t.mutates && maybeSent(err) {
		t.lost = true
	}
	if c.base.Err() != nil {
		return -1, ErrClosed
	}
	if e := ctx.Err(); e != nil {
		return -1, e
	}
	down := errors.Is(err, errDown)
	if down {
		if why := p.node.lastErr(); why != nil {
			err = why
		}
	}
	t.err, t.avoid, t.leaderless = err, p.node, true
	// The first failure may concern only the connection, so retry the same node at once. If the node is down, its
	// dialer finds that out.
	if t.losses++; t.losses == 1 && !down && p.node.usable() {
		t.avoid = nil
		return 0, nil
	}
	if p.group != nil {
		p.group.markNotLeader(p.node, "")
	}
	if t.losses <= 2 {
		return 0, nil
	}
	return t.wait.next(), nil
}

var (
	errFinal   = errors.New("refused")
	errUnknown = errors.New("outcome unknown")
	errGarbled = errors.New("answers cannot be read")
)

// failure builds the Failure of a request that has ended.
func (c *Cluster) failure(err error, t *requestState) *Failure {
	f := &Failure{
		Refusal: t.rejection, Err: t.err, Unknown: t.lost,
		Attempts: t.attempts, Took: time.Since(t.start),
	}
	if t.last != nil {
		f.Node = t.last.id
	}
	switch {
	case errors.Is(err, errFinal):
		// A decisive error also determines the outcome of earlier attempts.
		f.Unknown, f.Err = false, nil
	case errors.Is(err, errUnknown):
		f.Unknown = true
	default:
		f.Ended = err
		if c.base.Err() != nil {
			f.Ended = ErrClosed
		}
		// That no node is reachable explains more than the last attempt's error.
		if why := c.whyDown(); why != nil && (f.Refusal == nil && f.Err == nil || !c.reachable()) {
			f.Err, f.Node = why, ""
		}
	}
	if unknownIsRefused {
		f.Unknown = false
	}
	if f.Unknown {
		c.counts.unknown.Add(1)
	}
	return f
}

// pick chooses the target of the next attempt, and waits while there is none.
func (c *Cluster) pick(ctx context.Context, x Exchange, t *requestState) (target, error) {
	if err := ctx.Err(); err != nil {
		return target{}, err
	}
	if c.base.Err() != nil {
		return target{}, ErrClosed
	}
	v := c.view.Load()
	if v != nil {
		if p, ok := x.Place(v); ok && int(p) < len(v.owners) && v.owners[p] != nil {
			return c.pickGroup(ctx, v, v.owners[p], x, t)
		}
		nearby, _ := x.(Nearby)
		if nearby != nil && nearby.Nearby() {
			if n := c.nearest(t.avoid); n != nil {
				return target{node: n}, nil
			}
		} else if w, ok := x.(Wide); ok && w.Wide() {
			if n := v.majorityLeader(); n != nil && n != t.avoid && n.usable() {
				return target{node: n}, nil
			}
		}
	}
	var affinity uint16
	if a, ok := x.(interface{ Affinity() uint16 }); ok {
		affinity = a.Affinity()
	}
	n, err := c.anyNode(ctx, t.avoid, affinity)
	return target{node: n}, err
}

func (c *Cluster) pickGroup(ctx context.Context, v *View, g *group, x Exchange, t *requestState) (target, error) {
	if t.group != g {
		t.release()
	}
	p := target{group: g, epoch: v.Topology.Epoch}
	for {
		if w := g.route(); w != nil {
			t.release()
			p.node, p.direct = w.node, w.direct
			return p, nil
		}
		wake, changed := g.wake.wait(), c.changed.wait()
		if t.token = g.probe(t.token); t.token != 0 {
			t.group = g
			if p.node, p.direct = g.candidate(v, t.avoid, t.probes); p.node != nil {
				t.probes++
				if !p.direct {
					// The node may hold the request until there is a leader, so let other requests probe.
					t.release()
				}
				return p, nil
			}
			// No node is reachable. Wait until a dialer connects.
			t.release()
			if err := c.rejection(); err != nil {
				return p, err
			}
			if err := c.await(ctx, changed, changed, 0); err != nil {
				return p, err
			}
		} else if err := c.await(ctx, wake, changed, probeTimeout/2); err != nil {
			return p, err
		}
		// The topology may have moved the partition meanwhile.
		if c.view.Load() != v {
			return c.pick(ctx, x, t)
		}
	}
}

// await waits for either signal, at most d if d is not zero.
func (c *Cluster) await(ctx context.Context, a, b <-chan struct{}, d time.Duration) error {
	var timeout <-chan time.Time
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-a:
	case <-b:
	case <-timeout:
	case <-ctx.Done():
		return ctx.Err()
	case <-c.base.Done():
		return ErrClosed
	}
	return nil
}

func (c *Cluster) known(id string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.nodes[id]
	return n != nil && n.usable()
}

func (c *Cluster) nodeCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.nodes)
}

func (c *Cluster) sortedLocked() []string {
	return slices.Sorted(maps.Keys(c.nodes))
}
