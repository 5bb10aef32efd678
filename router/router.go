package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/client/workers"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/running"
	"github.com/impossibledb/idb/txn/hlc"
)

// Peers carries requests to other nodes, client kinds included. A refusal is an
// *api.Error; no answer is an *api.ConnError.
type Peers interface {
	Call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte) ([]byte, error)
}

// Options of a Router. Self, Placement, Groups, Peers, Clock and Status are
// needed.
type Options struct {
	Self      placement.NodeID
	Placement *placement.Service
	Groups    Groups
	Peers     Peers
	Clock     *hlc.Clock
	// RoundTrip extends the timeouts of requests to other nodes.
	RoundTrip placement.RoundTrip
	// Settled is closed when Clock knows the time of day. nil: it always does.
	Settled <-chan struct{}
	Logger  hclog.Logger // nil: none

	// MaxDocument is how many bytes a document may have. Zero means what the
	// cluster level's form has by default: 1 MiB, and 16 MiB from level 2 on.
	MaxDocument int

	// Status is this node's own.
	Status func(ctx context.Context) api.NodeStatus
	// Init forms a cluster (router/admin). nil refuses.
	Init func(ctx context.Context, req *api.ClusterInitRequest) (*api.ClusterInitReply, error)
	// Aggregate runs a pipeline (router/pipeline). nil refuses.
	Aggregate func(ctx context.Context, run *running.Query, req *api.AggregateRequest, send func(api.Message) error) (*api.AggregatePage, *api.Error)
	// Running has the queries that this node answers; nil: the router makes one.
	Running *running.Set
	// Logins check passwords.
	Logins *Logins
	// Members changes nodes and replicas (router/admin). nil refuses.
	Members Members
	// Support tells of this node. nil refuses.
	Support Support

	// SlowQuery is how long a query takes that is logged, without its values. Zero: none is.
	SlowQuery time.Duration

	// Only tests set what follows; nodes run with the defaults.

	// Patience is how long a request without a deadline is routed again while
	// it is refused for passing reasons. Too short shows elections to clients;
	// too long keeps them waiting for a group that is gone. Zero means 10s.
	Patience time.Duration
	// AttemptTimeout bounds one request to another node, plus a millisecond per
	// item. Too short repeats work on a busy node; too long waits for a paused
	// one after another leads. Zero means 2s.
	AttemptTimeout time.Duration
	// StatusTimeout bounds the wait for each node in a cluster status. Zero means 1s.
	StatusTimeout time.Duration
	// AnswerMemory is how many bytes of documents the answers in the making may
	// hold, all requests together, and once more those of writes that return
	// documents; past it requests wait, or have documents left out. Too little
	// makes large answers wait for each other. Zero means 64 MiB; it is at least
	// 4 MiB and the largest document.
	AnswerMemory int64
	// ScanChunk is how many bytes of documents one group is asked for at a
	// time. Zero means 256 KiB.
	ScanChunk int
	// FindDocs is how many documents a group looks at for one request of a query.
	// Zero means 20,000.
	FindDocs int
	// AnyPlan, if it is not 0, has queries carried out by any plan that can serve them, as
	// the number has it, and not by the cheapest.
	AnyPlan uint64
}

func (o Options) withDefaults() Options {
	if o.Logger == nil {
		o.Logger = hclog.NewNullLogger()
	}
	if o.Running == nil {
		o.Running = running.New(string(o.Self))
	}
	if o.Patience <= 0 {
		o.Patience = 10 * time.Second
	}
	if o.AttemptTimeout <= 0 {
		o.AttemptTimeout = 2 * time.Second
	}
	if o.StatusTimeout <= 0 {
		o.StatusTimeout = time.Second
	}
	if o.ScanChunk <= 0 {
		o.ScanChunk = 256 << 10
	}
	if o.AnswerMemory <= 0 {
		o.AnswerMemory = 64 << 20
	}
	// No request may need more than there is.
	o.AnswerMemory = max(o.AnswerMemory, historyBytes+int64(cmp.Or(o.MaxDocument, api.MaxDocumentBytes)))
	return o
}

// Router answers client requests, from the client port and, forwarded, from
// other nodes. It holds no state that matters: what it remembers of leaders is
// a hint.
type Router struct {
	opts Options
	log  hclog.Logger

	room     *room // for documents that are read
	returned *room // for those that writes return: apart, as they wait for a log

	mu      sync.RWMutex
	leaders map[placement.GroupID]placement.NodeID // guarded by mu; of groups that have no replica here

	tasks  *workers.Pool[func()]
	txns   txnDrivers
	counts txnCounts
	cuts   cutter
	owners lockOwners

	queries queryLog
	events  events
	loads   loads
	parts   atomic.Pointer[mapParts] // nil: no read has needed them
}

// New makes a router. It starts nothing; coordinators of transactions outlive
// their requests, and Close ends them.
func New(o Options) *Router {
	o = o.withDefaults()
	r := &Router{opts: o, log: o.Logger, room: newRoom(o.AnswerMemory), returned: newRoom(o.AnswerMemory), leaders: make(map[placement.GroupID]placement.NodeID)}
	r.tasks = workers.New(func(f func()) { f() })
	r.txns.tasks = r.tasks
	r.txns.drivers = make(map[*txnDriver]struct{})
	r.owners.init()
	r.loads.start = uint64(time.Now().UnixNano())
	r.queries.slow = o.SlowQuery
	r.cuts.lanes = make(map[string]*cutLane)
	r.txns.ctx, r.txns.cancel = context.WithCancel(context.Background())
	r.events.send, r.events.now = r.sendEvents, func() uint64 { return uint64(o.Clock.Now()) }
	r.events.settled = o.Settled
	if o.Logins != nil {
		o.Logins.record = r.event
	}
	return r
}

// Send passes on one part of a streamed answer.
type Send func(part api.Message) error

// Serve answers one request. Parts of a stream go to send, before the last
// one, which is returned; nil is an empty answer. An error is always an
// *api.Error. body must not change while the answer is used.
func (r *Router) Serve(ctx context.Context, kind api.Kind, body []byte, send Send) (api.Message, error) {
	return r.serve(ctx, nil, kind, body, send)
}

// serve is Serve for a request that came over a client's connection; nil: none.
func (r *Router) serve(ctx context.Context, conn *wire.ConnInfo, kind api.Kind, body []byte, send Send) (api.Message, error) {
	ctx = r.signed(ctx, conn, kind)
	switch kind {
	case api.KindWrite:
		return on(r, conn, kind, body, func(req *api.WriteRequest) (api.Message, error) { return answer(r.writeAudited(ctx, conn, req)) })
	case api.KindGet:
		return on(r, conn, kind, body, func(req *api.GetRequest) (api.Message, error) { return answer(r.get(ctx, req)) })
	case api.KindScan:
		return streamed(r, conn, kind, body, send, func(req *api.ScanRequest, send Send) (api.Message, error) {
			return answer(r.scanFor(ctx, conn, req, send))
		})
	case api.KindCount:
		return on(r, conn, kind, body, func(req *api.CountRequest) (api.Message, error) { return answer(r.countFor(ctx, conn, req)) })
	case api.KindFind:
		return streamed(r, conn, kind, body, send, func(req *api.FindRequest, send Send) (api.Message, error) {
			return answer(r.find(ctx, conn, req, send))
		})
	case api.KindAggregate:
		return streamed(r, conn, kind, body, send, func(req *api.AggregateRequest, send Send) (api.Message, error) {
			return answer(r.aggregate(r.asCaller(ctx, conn), conn, req, send))
		})
	case api.KindChanges:
		return on(r, conn, kind, body, func(req *api.ChangesRequest) (api.Message, error) {
			return answer(r.changesFor(ctx, conn, req))
		})
	case api.KindWatch:
		return on(r, conn, kind, body, func(req *api.WatchRequest) (api.Message, error) { return answer(r.watchFor(ctx, conn, req)) })
	case api.KindHold:
		return on(r, conn, kind, body, func(req *api.HoldRequest) (api.Message, error) { return answer(r.holdFor(ctx, conn, req)) })
	case api.KindHistory:
		return on(r, conn, kind, body, func(req *api.HistoryRequest) (api.Message, error) { return answer(r.history(ctx, req)) })
	case api.KindTopology:
		return on(r, conn, kind, body, func(req *api.TopologyRequest) (api.Message, error) { return answer(r.topology(ctx, req)) })
	case api.KindCreateCollection:
		return on(r, conn, kind, body, func(req *api.CreateCollectionRequest) (api.Message, error) {
			return answer(r.createCollection(ctx, req))
		})
	case api.KindCollection:
		return on(r, conn, kind, body, func(req *api.CollectionRequest) (api.Message, error) { return answer(r.collectionInfo(ctx, req)) })
	case api.KindDropCollection:
		return on(r, conn, kind, body, func(req *api.DropCollectionRequest) (api.Message, error) { return answer(r.dropCollection(ctx, req)) })
	case api.KindCreateIndex, api.KindChangeIndex, api.KindIndexes:
		return r.serveIndexes(ctx, conn, kind, body)
	case api.KindSettings:
		return on(r, conn, kind, body, func(req *api.SettingsRequest) (api.Message, error) { return answer(r.settings(ctx, conn, req)) })
	case api.KindLeaders:
		return on(r, conn, kind, body, func(req *api.LeadersRequest) (api.Message, error) { return answer(r.placeLeaders(ctx, req)) })
	case api.KindClusterInit:
		return on(r, conn, kind, body, func(req *api.ClusterInitRequest) (api.Message, error) { return answer(r.clusterInit(ctx, req)) })
	case api.KindMembers:
		return on(r, conn, kind, body, func(req *api.MembersRequest) (api.Message, error) { return answer(r.members(ctx, req)) })
	case api.KindCopies:
		return on(r, conn, kind, body, func(req *api.CopiesRequest) (api.Message, error) { return answer(r.copies(ctx, conn, req)) })
	case api.KindJoin:
		return on(r, conn, kind, body, func(req *api.JoinRequest) (api.Message, error) { return answer(r.join(ctx, req)) })
	case api.KindCheck:
		return on(r, conn, kind, body, func(req *api.CheckRequest) (api.Message, error) { return answer(r.check(ctx, req)) })
	case api.KindCommit:
		return on(r, conn, kind, body, func(req *api.CommitRequest) (api.Message, error) { return answer(r.commitAudited(ctx, conn, req)) })
	case api.KindLock:
		return on(r, conn, kind, body, func(req *api.LockRequest) (api.Message, error) { return answer(r.lock(ctx, conn, req)) })
	case api.KindUnlock:
		return on(r, conn, kind, body, func(req *api.UnlockRequest) (api.Message, error) {
			r.unlock(ctx, req)
			return nil, nil
		})
	case api.KindEvaluate:
		return on(r, conn, kind, body, func(req *api.EvaluateRequest) (api.Message, error) { return answer(r.evaluate(ctx, req)) })
	case api.KindTxnList:
		return on(r, conn, kind, body, func(req *api.TxnListRequest) (api.Message, error) { return answer(r.listTxns(ctx, req)) })
	case api.KindTxnAbort:
		return on(r, conn, kind, body, func(req *api.TxnAbortRequest) (api.Message, error) { return answer(r.abortTxn(ctx, req)) })
	case api.KindQueries:
		return on(r, conn, kind, body, func(req *api.QueriesRequest) (api.Message, error) { return answer(r.listQueries(ctx, req), nil) })
	case api.KindRunning:
		return on(r, conn, kind, body, func(req *api.RunningRequest) (api.Message, error) { return answer(r.listRunning(ctx, req), nil) })
	case api.KindReport:
		return on(r, conn, kind, body, func(req *api.ReportRequest) (api.Message, error) { return answer(r.report(ctx, req)) })
	case api.KindRecord:
		return on(r, conn, kind, body, func(req *api.RecordRequest) (api.Message, error) { return answer(r.record(ctx, conn, req)) })
	case api.KindAccess:
		return on(r, conn, kind, body, func(req *api.AccessRequest) (api.Message, error) { return answer(r.access(ctx, conn, req)) })
	case api.KindAudit:
		return on(r, conn, kind, body, func(req *api.AuditRequest) (api.Message, error) { return answer(r.audit(ctx, req)) })
	case api.KindSetAudit:
		return on(r, conn, kind, body, func(req *api.SetAuditRequest) (api.Message, error) { return answer(r.setAudit(ctx, req)) })
	case api.KindLogin:
		return on(r, conn, kind, body, func(req *api.LoginRequest) (api.Message, error) { return answer(r.login(ctx, conn, req)) })
	case api.KindClusterStatus:
		if no := r.allow(conn, kind, nil); no != nil {
			r.refused(conn, kind, nil, no, "")
			return nil, no
		}
		s := r.clusterStatus(ctx)
		for i := range s.Nodes {
			r.hideHot(conn, &s.Nodes[i].Status)
		}
		return answer(s, nil)
	case api.KindNodeStatus:
		status := r.opts.Status(ctx)
		if r.Stranger(conn) {
			status = api.NodeStatus{Node: status.Node, Ready: status.Ready}
		}
		r.hideHot(conn, &status)
		return &status, nil
	case api.KindPing:
		return nil, nil
	}
	return nil, refuse(api.CodeUnsupported, "request kind %d is not known here (upgrade the server)", kind)
}

// ServeWire serves the client port, and what other nodes forward.
func (r *Router) ServeWire(ctx context.Context, req *wire.Request, resp *wire.Responder) {
	conn := clientOf(req)
	ctx = r.nearConn(ctx, req.Conn)
	message, err := r.serve(ctx, conn, req.Kind, req.Body, func(part api.Message) error { return resp.SendMessage(part) })
	if err != nil {
		_ = resp.Fail(r.refusal(err)) // a client that is gone needs no answer
		return
	}
	_ = resp.ReplyMessage(message)
}

// clientOf is the client's connection that a request came over. It is nil for another node's: that
// node knows its clients.
func clientOf(req *wire.Request) *wire.ConnInfo {
	if req.Conn != nil && req.Conn.Peer {
		return nil
	}
	return req.Conn
}

// refusal is an error as a client gets it, with the time: what was in a
// transaction's way may be younger than the client's clock, and the next attempt
// reads at that.
func (r *Router) refusal(err error) *api.Error {
	timed := *r.wireError(err, subject{}) // which may be shared
	timed.Now = uint64(r.opts.Clock.Now())
	return &timed
}

// on reads a request and serves it, if its caller may ask for that.
func on[M any, P interface {
	*M
	api.Message
}](r *Router, conn *wire.ConnInfo, kind api.Kind, body []byte, serve func(P) (api.Message, error)) (api.Message, error) {
	req := P(new(M))
	if err := api.Decode(body, req); err != nil {
		return nil, err
	}
	if no := r.allow(conn, kind, req); no != nil {
		r.refused(conn, kind, req, no, "")
		return nil, no
	}
	r.meddled(conn, req)
	if no := r.recordRead(conn, kind, req); no != nil {
		return nil, no
	}
	reply, err := serve(req)
	if conn == nil {
		return reply, err
	}
	if e, ok := err.(*api.Error); ok {
		if e.Code == api.CodeNotAllowed {
			r.refused(conn, kind, req, e, e.Message)
		}
		if q, ok := any(req).(*api.CommitRequest); ok {
			e = redactCommit(r.scopeOf(conn), q, e)
		}
		return nil, e
	}
	r.redactReply(conn, req, reply)
	return reply, err
}

// answer makes a message and a refusal what Serve returns: a nil *api.Error
// is no error.
func answer[M any, P interface {
	*M
	api.Message
}](m *M, e *api.Error) (api.Message, error) {
	if e != nil {
		return nil, e
	}
	return P(m), nil
}

// ready refuses while this node knows no cluster.
func (r *Router) ready() (*placement.View, *api.Error) {
	v := r.opts.Placement.View()
	if v.ClusterID == "" {
		return nil, refuse(api.CodeNotInitialised, "node %s belongs to no cluster yet (run idb cluster init)", r.opts.Self)
	}
	return v, nil
}

// blindTurns is how many attempts trust a replica here that knows of no leader.
// By then (about 60 ms) most elections are not over, but a question to another
// replica costs little.
const blindTurns = 5

// locate finds who leads a group: its replica here, if this node leads it,
// else the node to ask. turn counts attempts: where no leader is known, each
// asks another replica.
func (r *Router) locate(v *placement.View, id placement.GroupID, turn int) (Group, placement.NodeID) {
	if g, ok := r.opts.Groups.Group(id); ok {
		leader, _, known := g.Leader()
		if known && leader == r.opts.Self {
			return g, leader
		}
		if known {
			return nil, leader
		}
		// A replica that knows no leader: there is none yet, or it has stopped
		// or is cut off, and then the others know better.
		if turn < blindTurns {
			return nil, ""
		}
	}
	r.mu.RLock()
	leader := r.leaders[id]
	r.mu.RUnlock()
	if leader != "" {
		return nil, leader
	}
	if g, ok := v.Group(id); ok && len(g.Replicas) > 0 {
		if turn == 0 && g.Preferred != "" {
			return nil, g.Preferred
		}
		return nil, g.Replicas[turn%len(g.Replicas)]
	}
	return nil, ""
}

// learn remembers who leads a group, for groups without a replica here.
// An empty node forgets.
func (r *Router) learn(id placement.GroupID, node placement.NodeID) {
	r.mu.RLock()
	known := r.leaders[id]
	r.mu.RUnlock()
	if known == node {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if node == "" {
		delete(r.leaders, id)
		return
	}
	r.leaders[id] = node
}

// patience says how long a request goes on being routed again, and spaces the
// attempts.
type patience struct {
	until time.Time // zero until the first wait
	delay time.Duration
}

// wait pauses before the next attempt and answers false when the time is up.
func (p *patience) wait(ctx context.Context, most time.Duration) bool {
	if p.until.IsZero() {
		p.until = time.Now().Add(most)
		if d, ok := ctx.Deadline(); ok {
			p.until = d
		}
	}
	p.delay = min(max(2*p.delay, 2*time.Millisecond), 100*time.Millisecond)
	if time.Until(p.until) < p.delay {
		return false
	}
	return pause(ctx, p.delay)
}

// pause waits; false: ctx has ended first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// call asks another node, for a time in which a healthy one answers: if its
// process is paused, another leads soon. items is how much is asked of it; a large
// document takes a second on a slow network.
func (r *Router) call(ctx context.Context, node placement.NodeID, kind api.Kind, body []byte, items int) ([]byte, error) {
	timeout := r.opts.RoundTrip.Extend(r.opts.AttemptTimeout, 10) // the request may wait for a lock, and commit
	ctx, cancel := context.WithTimeout(ctx, timeout+time.Duration(items)*time.Millisecond+time.Duration(len(body)/8)*time.Microsecond)
	defer cancel()
	answer, err := r.opts.Peers.Call(ctx, node, kind, body)
	if err == nil {
		return answer, nil
	}
	var refusal *api.Error
	var lost *api.ConnError
	if !errors.As(err, &refusal) && !errors.As(err, &lost) {
		err = &api.ConnError{Err: err} // there is no connection
	}
	return nil, fmt.Errorf("node %s: %w", node, err)
}

// collection finds a collection for reading.
func (r *Router) collection(ctx context.Context, name string) (*placement.View, *placement.Collection, *api.Error) {
	if _, e := r.ready(); e != nil {
		return nil, nil, e
	}
	v, c, err := r.opts.Placement.Lookup(ctx, name)
	if err != nil {
		return nil, nil, r.wireReadError(err, subject{collection: name})
	}
	return v, c, nil
}

// readable is collection for what only reads: the entries of unique values can
// be read as a collection of their own, "users#", to be compared with what
// documents hold.
func (r *Router) readable(ctx context.Context, name string) (*placement.View, *placement.Collection, *api.Error) {
	of, number, entries := unique.Named(name)
	v, c, e := r.collection(ctx, of)
	if e != nil || !entries {
		return v, c, e
	}
	unheld := !slices.ContainsFunc(c.Indexes, func(x placement.Index) bool { return x.ID == number && x.Holds() })
	if number == 0 && len(c.Options.Unique) == 0 || number != 0 && unheld {
		return nil, nil, refuse(api.CodeCollectionNotFound, "%s: the collection %s has no such unique fields or index", name, of)
	}
	return v, entriesOfIndex(c, number), nil
}

// entriesOfIndex are the entries of an index of the collection as a collection of their own. An index of 0
// stands for the unique fields.
func entriesOfIndex(c *placement.Collection, x placement.IndexID) *placement.Collection {
	id := unique.Entries(c.ID)
	if x != 0 {
		id = unique.IndexEntries(x)
	}
	return &placement.Collection{
		ID: id, Name: unique.Name(c.Name, 0), Options: api.CollectionOptions{RetentionSeconds: c.Options.RetentionSeconds, Separator: unique.Separator},
	}
}

// partitionOf is where a document lives.
func partitionOf(v *placement.View, c *placement.Collection, id string) placement.PartitionID {
	return placement.PartitionID(api.Partition(c.Name, c.Options.Separator, id, v.Partitions()))
}

// parallel runs f for 0 … n-1 and returns when all are done. One is run in
// place, for it is the common case.
func (r *Router) parallel(n int, f func(i int)) {
	if n == 1 {
		f(0)
		return
	}
	var all sync.WaitGroup
	for i := 1; i < n; i++ {
		all.Add(1)
		r.tasks.Run(func() {
			defer all.Done()
			f(i)
		})
	}
	if n > 0 {
		f(0)
	}
	all.Wait()
}

// micros is the time since start, for costs.
func micros(start time.Time) uint64 { return uint64(time.Since(start).Microseconds()) }

// plural words a number of things.
func plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}
