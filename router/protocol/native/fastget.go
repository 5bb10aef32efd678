package native

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// fastGet is the fast path for reading the newest version of one document at the local leader. Concurrent reads share one
// leadership confirmation and wait without goroutines. Then one goroutine per 32 reads serves them from one snapshot:
//
//	StartWire, StartWire, … → | leadership confirmation | → one snapshot, one write per client
//
// Anything unexpected (a leader change, a moved partition, a slow client) falls back to ServeWire, which
// repeats the request and reports errors.
type fastGet struct {
	r        *Server
	group    router.Group
	view     *placement.View
	resp     *wire.Responder
	start    time.Time
	req      api.GetRequest
	key      fsm.ReadKey
	ids      [1]string
	locality uint8 // of the client
}

var fastGets = sync.Pool{New: func() any { return new(fastGet) }}

func (x *fastGet) release() {
	*x = fastGet{}
	fastGets.Put(x)
}

// maxFastGetBytes bounds the get requests that the connection's reader goroutine decodes. One ID needs less.
const maxFastGetBytes = 2 << 10

// readsAtOnce is the number of confirmed reads per goroutine. With fewer, goroutines cost more than the
// parallelism gains.
const readsAtOnce = 32

// StartWire accepts the gets that qualify for the fast path.
func (r *Server) StartWire(ctx context.Context, req *wire.Request, resp *wire.Responder) (start wire.Start) {
	defer func() {
		if p := recover(); p != nil {
			_ = r.Panicked("the fast path of a get", p) // ServeWire responds
			start = wire.StartApart
		}
	}()
	if req.Kind != api.KindGet || len(req.Body) > maxFastGetBytes || r.Auth.IsLimited(r.session(req.Conn).Principal()) {
		return wire.StartApart
	}
	x := fastGets.Get().(*fastGet)
	x.req.IDs = x.ids[:0]
	if err := api.Decode(req.Body, &x.req); err != nil || r.Auth.Authorize(r.session(req.Conn).Principal(), req.Kind, &x.req) != nil || !r.routeFastGet(x) {
		x.release()
		return wire.StartApart
	}
	if c, _ := x.view.Collection(x.req.Collection); c.Policy(api.PolicyAccess) != nil { // the fast path applies no rules
		if rules, e := auth.ReadRules(ctx, r.session(req.Conn).Principal(), x.view, c.Name, c); e != nil || rules.LimitsReads() {
			x.release()
			return wire.StartApart
		}
	}
	r.session(req.Conn).ObserveGet(x.req.Collection, x.key.ID)
	x.r, x.resp, x.start = r, resp, time.Now()
	x.locality = r.Loads.LocalityOf(x.view, req.Conn)
	// After Join, x may be served and released at any time.
	if !x.group.Join(x, serveFastGets) {
		x.release()
		return wire.StartApart
	}
	return wire.StartTaken
}

// routeFastGet finds the replica to read, and reports whether x qualifies for the fast path.
func (r *Server) routeFastGet(x *fastGet) bool {
	q := &x.req
	if len(q.IDs) != 1 || q.AtVersion != 0 || q.AtTime != 0 || q.MaxBytes != 0 {
		return false
	}
	x.view = r.Opts.Placement.View()
	x.group, x.key = r.replicaOf(x.view, q.Collection, q.IDs[0])
	return x.group != nil
}

// replicaOf returns the local replica of a document. It returns nil if there is none, or if ServeWire must
// report an error or record an audited read.
func (r *Server) replicaOf(v *placement.View, collection, id string) (router.Group, fsm.ReadKey) {
	c, ok := v.Collection(collection)
	if v.ClusterID == "" || !ok || c.Audit.Audited&api.AuditReads != 0 || router.CheckID(collection, id) != nil {
		return nil, fsm.ReadKey{}
	}
	p := router.PartitionOf(v, c, id)
	group, ok := r.Opts.Groups.Group(v.Owner(p))
	if !ok {
		return nil, fsm.ReadKey{}
	}
	return group, fsm.ReadKey{Partition: p, Epoch: v.Epoch, Collection: c.ID, ID: id}
}

// absent reports whether a read found no document.
func absent(err error) bool {
	var none *fsm.Error
	return errors.As(err, &none) && none.Code == api.CodeNotFound
}

// serveFastGets serves the reads of one confirmation, in one goroutine per readsAtOnce.
func serveFastGets(reads []any, snapshot func([]fsm.ReadKey) fsm.Snapshot, err error) {
	for part := range slices.Chunk(reads, readsAtOnce) {
		first := part[0].(*fastGet)
		first.resp.Spawn(func() { read(part, snapshot, err) })
	}
}

// read serves reads of one group from one snapshot.
func read(reads []any, snapshot func([]fsm.ReadKey) fsm.Snapshot, err error) {
	xs := make([]*fastGet, len(reads))
	for i, x := range reads {
		xs[i] = x.(*fastGet)
	}
	var out wire.Replies
	server := xs[0].r
	// The reads that are left fall back to ServeWire, which reports their errors.
	defer func() {
		if p := recover(); p != nil {
			_ = server.Panicked("the fast path of a get", p)
		}
		for _, x := range xs {
			if x != nil {
				x.handOver()
			}
		}
		out.Flush()
	}()
	if err != nil {
		return
	}
	// Sorted keys make the seeks cheaper.
	slices.SortFunc(xs, func(a, b *fastGet) int {
		if a.key.Partition != b.key.Partition {
			return int(a.key.Partition) - int(b.key.Partition)
		}
		return strings.Compare(a.key.ID, b.key.ID)
	})
	keys := make([]fsm.ReadKey, len(xs))
	for i, x := range xs {
		keys[i] = x.key
	}
	s := snapshot(keys)
	defer s.Close()
	// A document with an intent is left too, because it needs the coordinator partition.
	_ = s.Visit(0, func(i int, d api.Document, err error) {
		if xs[i].reply(&out, d, err) {
			xs[i] = nil
		}
	})
}

func (x *fastGet) handOver() {
	resp := x.resp
	x.release()
	resp.Handover()
}

// reply sends a document or NotFound. It returns false for other errors and for a slow client.
func (x *fastGet) reply(out *wire.Replies, d api.Document, err error) bool {
	reply := api.GetReply{Now: uint64(x.r.Opts.Clock.Now())}
	reply.Cost = api.Cost{Groups: 1, Keys: 1, WaitMicros: router.Micros(x.start)}
	results := [1]api.GetResult{}
	reply.Results = results[:]
	switch {
	case err == nil:
		if x.req.NoBody {
			d.Body = nil
		}
		results[0].Doc = d
		reply.Cost.Docs, reply.Cost.Bytes = 1, uint64(len(d.Body))
	case absent(err):
		results[0].Error = x.r.ToReadError(err, router.Subject{Collection: x.req.Collection, ID: x.req.IDs[0]})
	default:
		return false
	}
	if !out.Reply(x.resp, &reply) {
		return false
	}
	x.r.Loads.Served(x.view, x.key.Partition, x.key.Collection, x.key.ID, x.locality, false)
	x.release()
	return true
}
