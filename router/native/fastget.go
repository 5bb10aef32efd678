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
)

// fastGet is a get on the short way: of the newest version of one document of a
// group that this node leads. It waits in no goroutine for the confirmation
// that all reads of its moment share. Then a goroutine for every 32 of them reads
// their documents from one state of the machine:
//
//	StartWire, StartWire, … → | leadership confirmation | → one snapshot, one write per client
//
// Whatever is not as expected on the short way (another leader, a moved
// partition, a client that does not take its answers) hands the request over to
// ServeWire, which does it all again and has the words for it.
type fastGet struct {
	r     *Server
	group router.Group
	view  *placement.View
	resp  *wire.Responder
	start time.Time
	req   api.GetRequest
	key   fsm.ReadKey
	ids   [1]string
	place uint8 // where it comes from
}

var fastGets = sync.Pool{New: func() any { return new(fastGet) }}

func (x *fastGet) release() {
	*x = fastGet{}
	fastGets.Put(x)
}

// maxFastGetBytes is the longest get request that is looked at on the goroutine that
// reads the connection: one ID takes less.
const maxFastGetBytes = 2 << 10

// readsAtOnce is how many reads one goroutine does for those that were
// confirmed together. With fewer the goroutines cost more than they win on
// other processors.
const readsAtOnce = 32

// StartWire takes gets that are fit for the short way.
func (r *Server) StartWire(_ context.Context, req *wire.Request, resp *wire.Responder) wire.Start {
	if req.Kind != api.KindGet || len(req.Body) > maxFastGetBytes {
		return wire.StartApart
	}
	x := fastGets.Get().(*fastGet)
	x.req.IDs = x.ids[:0]
	if err := api.Decode(req.Body, &x.req); err != nil || r.Auth.Authorize(r.session(req.Conn).Principal(), req.Kind, &x.req) != nil || !r.routeFastGet(x) {
		x.release()
		return wire.StartApart
	}
	x.r, x.resp, x.start = r, resp, time.Now()
	x.place = r.Loads.LocalityOf(x.view, req.Conn)
	// Once it has joined, x may be answered and released at any time.
	if !x.group.Join(x, answerFastGets) {
		x.release()
		return wire.StartApart
	}
	return wire.StartTaken
}

// routeFastGet finds where to read, if x is fit for the short way.
func (r *Server) routeFastGet(x *fastGet) bool {
	q := &x.req
	if len(q.IDs) != 1 || q.AtVersion != 0 || q.AtTime != 0 || q.MaxBytes != 0 {
		return false
	}
	x.view = r.Opts.Placement.View()
	x.group, x.key = r.replicaOf(x.view, q.Collection, q.IDs[0])
	return x.group != nil
}

// replicaOf finds this node's replica of a document. Nil: there is none, or the read needs ServeWire,
// which words errors and records audited reads.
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

// absent says that a read has found no document.
func absent(err error) bool {
	var none *fsm.Error
	return errors.As(err, &none) && none.Code == api.CodeNotFound
}

// answerFastGets answers the readings of one confirmation, in one goroutine for
// every 32 reads (readsAtOnce).
func answerFastGets(reads []any, snapshot func([]fsm.ReadKey) fsm.Snapshot, err error) {
	for part := range slices.Chunk(reads, readsAtOnce) {
		first := part[0].(*fastGet)
		first.resp.Spawn(func() { read(part, snapshot, err) })
	}
}

// read does readings of one group.
func read(reads []any, snapshot func([]fsm.ReadKey) fsm.Snapshot, err error) {
	xs := make([]*fastGet, len(reads))
	for i, x := range reads {
		xs[i] = x.(*fastGet)
	}
	if err != nil {
		for _, x := range xs {
			x.handOver()
		}
		return
	}
	// In order, so that one seek helps the next.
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
	var out wire.Replies
	// Its own error comes again, in words, from those that were not visited. What a
	// transaction is about to write goes the long way, which asks its home.
	_ = s.Visit(0, func(i int, d api.Document, err error) {
		if !xs[i].reply(&out, d, err) {
			xs[i].handOver()
		}
		xs[i] = nil
	})
	s.Close()
	for _, x := range xs {
		if x != nil {
			x.handOver()
		}
	}
	out.Flush()
}

func (x *fastGet) handOver() {
	resp := x.resp
	x.release()
	resp.Handover()
}

// reply answers with a document, or that there is none. False: it is another
// error, or the client is slow.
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
	x.r.Loads.Served(x.view, x.key.Partition, x.key.Collection, x.key.ID, x.place, false)
	x.release()
	return true
}
