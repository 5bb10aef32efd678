package admin

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
)

// Files are the files of a node.
type Files interface {
	// Encryption says how many bytes are under which key.
	Encryption() (api.NodeEncryption, error)
	// Barrier and AwaitBarrier are those of shardgroup.Host.
	Barrier(ctx context.Context) (shardgroup.Barrier, error)
	AwaitBarrier(ctx context.Context, b shardgroup.Barrier) error
	// Rewrite replaces every file that can hold user data. An *api.Error fails the job; after any other
	// error it is tried again.
	Rewrite(ctx context.Context, b shardgroup.Barrier) error
	// Rotate is Rewrite under a new data key, of which it creates one for each ID. On a node without
	// encryption it does nothing.
	Rotate(ctx context.Context, id string) error
}

const (
	// encryptionTimeout allows a node to read the header of each file.
	encryptionTimeout = 8 * time.Second
	// rewritePoll is how long a request waits for a node's rewrite to end.
	rewritePoll = 500 * time.Millisecond
	// rewriteAbandoned ends a rewrite that no job polls. It is long enough for another node to resume the job.
	rewriteAbandoned = 30 * time.Second
)

// Encryption serves KindEncryption.
func (r *Service) Encryption(ctx context.Context, req *api.EncryptionRequest) *api.EncryptionReply {
	nodes := []placement.Node{{ID: r.Opts.Self}}
	if all := r.Opts.Placement.View().Nodes; !req.Here && len(all) > 0 {
		nodes = all
	}
	ctx, cancel := context.WithTimeout(ctx, encryptionTimeout)
	defer cancel()
	reply := &api.EncryptionReply{Nodes: make([]api.NodeEncryption, len(nodes))}
	r.Parallel(len(nodes), func(i int) {
		status, err := r.encryptionOf(ctx, nodes[i].ID)
		if err != nil {
			status = api.NodeEncryption{Error: err.Error()}
		}
		status.Node = string(nodes[i].ID)
		reply.Nodes[i] = status
	})
	return reply
}

func (r *Service) encryptionOf(ctx context.Context, node placement.NodeID) (none api.NodeEncryption, _ error) {
	if node == r.Opts.Self {
		if r.opts.Files == nil {
			return none, nil
		}
		return r.opts.Files.Encryption()
	}
	body, err := r.Opts.Peers.Call(ctx, node, api.KindEncryption, api.Append(nil, &api.EncryptionRequest{Here: true}))
	if err != nil {
		return none, err
	}
	var reply api.EncryptionReply
	if err := api.Decode(body, &reply); err != nil || len(reply.Nodes) != 1 {
		return none, errors.New("its response is malformed")
	}
	return reply.Nodes[0], nil
}

// Phases of a rewrite.
const (
	phaseBarrier uint8 = 1 // log an entry in each group that the node leads
	phaseAwait   uint8 = 2 // apply the log up to the barrier
	phaseRewrite uint8 = 3 // start the rewrite, or wait for it a little longer
	phaseRotate  uint8 = 4 // the same, under a new data key
)

// rewriteMessage is the request and the response of KindRewrite. A response repeats the phase if the node has
// not finished it.
type rewriteMessage struct {
	phase   uint8
	id      string
	barrier shardgroup.Barrier
}

func (m *rewriteMessage) Fields(c *router.Codec) {
	c.Version()
	router.Byte(c, &m.phase)
	router.Text(c, &m.id, 256)
	router.List(c, (*[]shardgroup.GroupIndex)(&m.barrier), 2, 1<<16, func(c *router.Codec, g *shardgroup.GroupIndex) {
		router.Uvarint(c, &g.Group)
		router.Uvarint(c, &g.Index)
	})
}

// Barrier returns a position in every group's log that follows all earlier commits, and that all replicas
// have applied. So a node may cut its log there, and no follower needs a snapshot.
func (r *Service) Barrier(ctx context.Context, v *placement.View) (shardgroup.Barrier, error) {
	if r.opts.Files == nil {
		return nil, nil
	}
	var barrier shardgroup.Barrier
	for _, n := range v.Nodes {
		reply, err := r.callRewrite(ctx, n.ID, &rewriteMessage{phase: phaseBarrier})
		if err != nil {
			return nil, err
		}
		barrier = append(barrier, reply.barrier...)
	}
	for _, g := range append(router.GroupIDs(v), 0) {
		if barrier.Index(g) == 0 {
			return nil, api.Refuse(api.CodeUnavailable, "%s has no leader", g)
		}
	}
	for _, n := range v.Nodes {
		if _, err := r.callRewrite(ctx, n.ID, &rewriteMessage{phase: phaseAwait, barrier: barrier}); err != nil {
			return nil, err
		}
	}
	return barrier, nil
}

// Rewrite returns when a node has rewritten its files. A call with the ID of an interrupted one waits for
// the same rewrite.
func (r *Service) Rewrite(ctx context.Context, node placement.NodeID, id string, barrier shardgroup.Barrier, rotate bool) error {
	request := &rewriteMessage{phase: phaseRewrite, id: id, barrier: barrier}
	if rotate {
		request.phase = phaseRotate
	}
	for {
		reply, err := r.callRewrite(ctx, node, request)
		if err != nil || reply.phase == 0 {
			return err
		}
	}
}

func (r *Service) callRewrite(ctx context.Context, node placement.NodeID, request *rewriteMessage) (*rewriteMessage, error) {
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	body, err := router.Encode(request)
	if err != nil {
		return nil, err
	}
	if node == r.Opts.Self {
		body, err = r.serveRewrite(ctx, body)
	} else {
		body, err = r.Opts.Peers.Call(ctx, node, api.KindRewrite, body)
	}
	if err != nil {
		return nil, rewriteError(node, err)
	}
	reply := new(rewriteMessage)
	return reply, router.Decode(body, reply)
}

// rewriteError makes an error transient, unless it has a code.
func rewriteError(node placement.NodeID, err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e
	}
	return api.Refuse(api.CodeUnavailable, "node %s cannot rewrite its files now: %v", node, err)
}

func (r *Service) serveRewrite(ctx context.Context, body []byte) ([]byte, error) {
	var request, reply rewriteMessage
	if e := router.Malformed(router.Decode(body, &request), "request to rewrite files"); e != nil {
		return nil, e
	}
	var err error
	switch {
	case r.opts.Files == nil:
	case request.phase == phaseBarrier:
		reply.barrier, err = r.opts.Files.Barrier(ctx)
	case request.phase == phaseAwait:
		err = r.opts.Files.AwaitBarrier(ctx, request.barrier)
	case request.phase == phaseRewrite || request.phase == phaseRotate:
		reply.phase, err = r.pollRewrite(ctx, &request)
	default:
		err = api.Refuse(api.CodeUnsupported, "a rewrite has no phase %d", request.phase)
	}
	if err != nil {
		return nil, rewriteError(r.Opts.Self, err)
	}
	return router.Encode(&reply)
}

// rewrites are those of this node, by ID. They outlive their requests, so a job that changes its node loses
// no work.
type rewrites struct {
	mu   sync.Mutex
	byID map[string]*rewrite // guarded by mu
}

type rewrite struct {
	abandon *time.Timer
	done    chan struct{}
	err     error // set before done is closed
}

// pollRewrite returns the request's phase while the rewrite runs, and then 0.
func (r *Service) pollRewrite(ctx context.Context, request *rewriteMessage) (uint8, error) {
	w := r.startRewrite(request)
	w.abandon.Reset(rewriteAbandoned)
	select {
	case <-w.done:
		r.forgetRewrite(w)
		return 0, w.err
	case <-time.After(rewritePoll):
		return request.phase, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (r *Service) startRewrite(request *rewriteMessage) *rewrite {
	r.rewrites.mu.Lock()
	defer r.rewrites.mu.Unlock()
	if w := r.rewrites.byID[request.id]; w != nil {
		return w
	}
	ctx, cancel := context.WithCancel(r.Background)
	w := &rewrite{done: make(chan struct{})}
	w.abandon = time.AfterFunc(rewriteAbandoned, func() {
		cancel()
		r.forgetRewrite(w)
	})
	r.rewrites.byID[request.id] = w
	started := r.Go(func(context.Context) {
		defer close(w.done)
		defer cancel()
		if request.phase == phaseRotate {
			w.err = r.opts.Files.Rotate(ctx, request.id)
		} else {
			w.err = r.opts.Files.Rewrite(ctx, request.barrier)
		}
	})
	if !started {
		w.err = errors.New("it is shutting down")
		close(w.done)
	}
	return w
}

func (r *Service) forgetRewrite(w *rewrite) {
	r.rewrites.mu.Lock()
	defer r.rewrites.mu.Unlock()
	w.abandon.Stop()
	maps.DeleteFunc(r.rewrites.byID, func(_ string, other *rewrite) bool { return other == w })
}
