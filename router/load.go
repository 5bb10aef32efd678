package router

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/placement/balance"
	"github.com/impossibledb/idb/router/topk"
)

// Loads counts the requests that local replicas serve, by partition and by locality of origin. Package balance
// compares the counts of all nodes.
type Loads struct {
	// OnSample receives a random sample of the served documents, each of which stands for weight requests. It
	// must copy id to keep it. It may be nil.
	OnSample func(c placement.CollectionID, id string, write bool, weight uint64)

	start uint64 // identifies this process
	parts atomic.Pointer[[]atomic.Pointer[partitionLoad]]
	nodes atomic.Pointer[nodeLocalities]
	hot   hotDocuments

	mu         sync.Mutex
	localities []string // guarded by mu; only grows
}

// partitionLoad is allocated when a partition serves its first request.
type partitionLoad struct {
	reads, writes atomic.Uint64
	from          [balance.MaxLocations]atomic.Uint64 // indexed like Loads.localities
}

// nodeLocalities maps nodes to localities at one catalog version.
type nodeLocalities struct {
	catalog uint64
	several bool                       // false: there is one locality, so origins are not tracked
	of      map[placement.NodeID]uint8 // index in Loads.localities, plus 1
}

// Served counts one document that was read or written.
func (l *Loads) Served(v *placement.View, p placement.PartitionID, c placement.CollectionID, id string, locality uint8, write bool) {
	reads, writes := uint64(1), uint64(0)
	if write {
		reads, writes = 0, 1
	}
	l.Add(v, p, locality, reads, writes)
	if l.hot.served(p, c, id) && l.OnSample != nil {
		l.OnSample(c, id, write, hotEvery)
	}
}

func (l *Loads) Add(v *placement.View, p placement.PartitionID, locality uint8, reads, writes uint64) {
	parts := l.parts.Load()
	if parts == nil {
		made := make([]atomic.Pointer[partitionLoad], v.Partitions()) // the partition count never changes
		l.parts.CompareAndSwap(nil, &made)
		parts = l.parts.Load()
	}
	if int(p) >= len(*parts) {
		return
	}
	n := (*parts)[p].Load()
	if n == nil {
		(*parts)[p].CompareAndSwap(nil, new(partitionLoad))
		n = (*parts)[p].Load()
	}
	if writes > 0 {
		n.writes.Add(writes)
	} else {
		n.reads.Add(reads)
	}
	if locality != 0 {
		n.from[locality-1].Add(reads + writes)
	}
}

func (l *Loads) nodeLocalities(v *placement.View) *nodeLocalities {
	if w := l.nodes.Load(); w != nil && w.catalog >= v.Catalog {
		return w
	}
	return l.locate(v)
}

// LocalityOf returns the locality of a connection's requests, or 0 if it is not tracked.
func (l *Loads) LocalityOf(v *placement.View, conn *wire.ConnInfo) uint8 {
	if w := l.nodeLocalities(v); w.several {
		return w.of[nearOf(conn)]
	}
	return 0
}

func (l *Loads) locate(v *placement.View) *nodeLocalities {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &nodeLocalities{catalog: v.Catalog, of: make(map[placement.NodeID]uint8, len(v.Nodes))}
	first := ""
	for i := range v.Nodes {
		name := balance.LocationOf(&v.Nodes[i])
		if i == 0 {
			first = name
		}
		w.several = w.several || name != first
		at := slices.Index(l.localities, name)
		if at < 0 && name != "" && len(l.localities) < balance.MaxLocations {
			at, l.localities = len(l.localities), append(slices.Clone(l.localities), name)
		}
		w.of[v.Nodes[i].ID] = uint8(at + 1)
	}
	l.nodes.Store(w)
	return w
}

// nearKey is the context key of the node nearest to a request's client.
type nearKey struct{}

// Near records in a context that the request comes from node n, or from a client near it.
func (r *Router) Near(ctx context.Context, n placement.NodeID) context.Context {
	if !r.Loads.nodeLocalities(r.Opts.Placement.View()).several {
		return ctx
	}
	return context.WithValue(ctx, nearKey{}, n)
}

// WithLocality is Near for a request that arrived on a connection.
func (r *Router) WithLocality(ctx context.Context, conn *wire.ConnInfo) context.Context {
	if !r.Loads.nodeLocalities(r.Opts.Placement.View()).several {
		return ctx
	}
	return context.WithValue(ctx, nearKey{}, nearOf(conn))
}

// nearOf returns the node nearest to a connection's client, or "" if the client named none.
func nearOf(conn *wire.ConnInfo) placement.NodeID {
	if conn == nil {
		return ""
	}
	if conn.Peer {
		if from, ok := conn.Identity.(interface{ From() placement.NodeID }); ok {
			return from.From()
		}
	}
	return placement.NodeID(conn.Near())
}

// Locality returns the locality of a request's origin. A request without a connection comes from this node.
func (r *Router) Locality(ctx context.Context, v *placement.View) uint8 {
	w := r.Loads.nodeLocalities(v)
	if !w.several {
		return 0
	}
	n, ok := ctx.Value(nearKey{}).(placement.NodeID)
	if !ok {
		n = r.Opts.Self
	}
	return w.of[n]
}

// Load returns this node's report for package balance.
func (r *Router) Load() *balance.Report {
	l := &r.Loads
	out := &balance.Report{Node: r.Opts.Self, Start: l.start}
	v := r.Opts.Placement.View()
	sizes := map[placement.PartitionID]fsm.PartitionSize{}
	for i := range v.Groups {
		id := v.Groups[i].ID
		leader, _ := r.Locate(v, id, 0) // nil unless this node leads the group
		machine, ok := MachineOf(leader)
		if !ok {
			continue
		}
		if timed, ok := leader.(interface{ ApplyTime() time.Duration }); ok && v.AutoGroups {
			out.Applying = append(out.Applying, balance.Applying{Group: id, Total: timed.ApplyTime()})
		}
		for p, s := range machine.PartitionSizes() {
			if v.Owner(p) == id {
				sizes[p] = s
			}
		}
	}
	l.mu.Lock()
	out.Locations = slices.Clone(l.localities)
	l.mu.Unlock()
	parts := l.parts.Load()
	for p := range placement.PartitionID(v.Partitions()) {
		size, led := sizes[p]
		var n *partitionLoad
		if parts != nil {
			n = (*parts)[p].Load()
		}
		if !led && n == nil {
			continue
		}
		s := balance.PartitionStats{Partition: p, Led: led, Documents: size.Documents, Bytes: size.Bytes}
		if n != nil {
			s.Reads, s.Writes = n.reads.Load(), n.writes.Load()
			for i := range out.Locations {
				s.From = append(s.From, n.from[i].Load())
			}
		}
		out.Partitions = append(out.Partitions, s)
	}
	out.Hot = l.hot.report()
	return out
}

// hotDocuments finds frequently accessed documents in a sample of requests.
type hotDocuments struct {
	count atomic.Uint64
	next  atomic.Uint64 // the count at which the next request is sampled

	mu      sync.Mutex
	random  uint64 // random state; mu guards it and the fields below
	sampled uint64
	sketch  topk.Sketch[hotDocument]
}

type hotDocument struct {
	partition  placement.PartitionID
	collection placement.CollectionID
	id         string
}

const (
	hotEvery  = 16   // mean sampling interval, in requests
	hotMemory = 4096 // samples after which all counts are halved
	hotShare  = 50   // share, in thousandths, from which a document is reported
)

// served counts a request, and reports whether it was sampled.
func (h *hotDocuments) served(p placement.PartitionID, c placement.CollectionID, id string) bool {
	n := h.count.Add(1)
	if next := h.next.Load(); n < next || !h.next.CompareAndSwap(next, math.MaxUint64) {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	// A random interval prevents aliasing with periodic clients.
	h.random = h.random*6364136223846793005 + 1442695040888963407
	h.next.Store(n + 1 + h.random>>33%(2*hotEvery-1))
	if h.sampled++; h.sampled >= hotMemory {
		h.sampled /= 2
		h.sketch.Halve()
	}
	h.sketch.Add(hotDocument{p, c, strings.Clone(id)}, 1) // do not retain the request's buffer, which may be large
	return true
}

// report returns the hot documents, with their share of this node's requests.
func (h *hotDocuments) report() (out []balance.Hot) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, x := range h.sketch.Entries {
		if share := 1000 * x.Count() / max(h.sampled, 1); share >= hotShare && h.sampled >= 100 {
			out = append(out, balance.Hot{Partition: x.Key.partition, Collection: x.Key.collection, ID: x.Key.id, Share: min(share, 1000)})
		}
	}
	slices.SortFunc(out, func(a, b balance.Hot) int { return int(b.Share) - int(a.Share) })
	return out[:min(len(out), balance.MaxHot)]
}
